# Publishes the archive, the Debian package and the image of a tag, such as v0.2.0.
# CONTRIBUTING.md lists the steps of a release.
name: Release

on:
  push:
    tags: ['v[0-9]+.[0-9]+.[0-9]+']

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  checks:
    uses: ./.github/workflows/ci.yml

  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The binary needs the glibc that it was linked against, or a newer one. Debian 12 has 2.36, like the image; the runner's is newer.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - name: Check that the tag is the version
        run: |
          package=$(cargo pkgid --locked -p perennial-cli)
          version=${package##*[#@]}
          [[ $GITHUB_REF_NAME == "v$version" ]] || { echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has $version" && exit 1; }

      - name: Extract the release notes
        run: |
          mkdir -p target/packages
          awk -v version="${GITHUB_REF_NAME#v}" '$1 == "##" { inside = $2 == version; next } inside' CHANGELOG.md >target/notes.md
          grep -q . target/notes.md || { echo "CHANGELOG.md has no section for $GITHUB_REF_NAME" && exit 1; }

      - name: Compile
        run: |
          # The build script asks git for the commit, and the workspace belongs to the runner's user.
          git config --global --add safe.directory "$PWD"
          cargo build --release --locked

      - name: Build the archive and the Debian package
        run: |
          deploy/package.sh
          cd target/packages
          sha256sum perennial* >SHA256SUMS

      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            target/packages
            target/notes.md
          if-no-files-found: error

  publish:
    needs: [checks, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v4
        with:
          name: release
          path: target

      - name: Build the image from the binary in the archive
        run: |
          (cd target/packages && sha256sum --check SHA256SUMS)
          tar -xzf target/packages/*.tar.gz -C deploy/docker --strip-components=2 --wildcards '*/bin/perennial'
          docker build --tag perennial:release --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" deploy/docker

      - name: Run a failover in the image
        run: docker run --rm perennial:release perennial demo --once

      - name: Push the image
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for tag in "${GITHUB_REF_NAME#v}" latest; do
            docker tag perennial:release "ghcr.io/${GITHUB_REPOSITORY,,}:$tag"
            docker push "ghcr.io/${GITHUB_REPOSITORY,,}:$tag"
          done

      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "Perennial ${GITHUB_REF_NAME#v}" --notes-file target/notes.md target/packages/*
