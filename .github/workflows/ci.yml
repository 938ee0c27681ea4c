# Runs all parts of `.ci/run full` as parallel jobs, as root on Debian 12. That script defines all checks.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  schedule:
    - cron: '17 2 * * *'

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        part: >-
          ${{ fromJSON(github.event_name == 'schedule'
          && '["nightly release scenarios", "nightly long-scenarios", "nightly planted-bugs", "nightly simulations properties"]'
          || '["fast", "crates", "clusters", "scripts", "docs"]') }}
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 90 }}
    env:
      PERENNIAL_TEST_MISSING: kubernetes
    container:
      image: rust:1.95-bookworm
      # Tests mount disks, create network namespaces and start a Docker engine. The init process reaps orphaned executors.
      options: --privileged --init
    steps:
      - name: Prepare the container
        run: |
          # The compose tests need an engine that shares their network and files. The runner's engine does not.
          if mountpoint -q /var/run/docker.sock; then umount /var/run/docker.sock && rm /var/run/docker.sock; fi
          # The workspace belongs to the runner's user.
          git config --global --add safe.directory '*'
          rustup component add clippy rustfmt
          # Without zstd, the cache is compressed with gzip, which takes minutes.
          apt-get update -q && apt-get install -qy --no-install-recommends zstd

      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests/released/compile reads the sources of the last release
          persist-credentials: false

      # .ci/run builds in a second checkout below ~/.cache, where unchanged files keep their modification times.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/perennial-*
            /usr/local/cargo/registry
          key: ci-${{ matrix.part }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tests/programs.sh') }}-${{ github.sha }}
          restore-keys: ci-${{ matrix.part }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tests/programs.sh') }}-

      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest

      # tests/run installs MySQL from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - run: .ci/run ${{ matrix.part }}

      - name: Keep the evidence of failed scenarios
        if: failure() && github.event_name == 'schedule'
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.part }}
          path: ~/.cache/perennial-ci/target/nightly
