#!/usr/bin/env python3
"""Keeps the demo, `cargo test --workspace` and `cargo test -p CRATE` on one build of each dependency.

.ci/features.py check      fails if one of them compiles a dependency with other features than the workspace's tests
.ci/features.py update     rewrites the list of features in perennial-workspace-hack
"""

import argparse
import json
import os
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
MANIFEST = ROOT / "crates/perennial-workspace-hack/Cargo.toml"
MARKER = "# `.ci/features.py update` writes the rest of this file.\n"
DEMO_ALIAS = tomllib.loads((ROOT / ".cargo/config.toml").read_text())["alias"]["demo"]
DEMO = ("build", *DEMO_ALIAS.removeprefix("run ").partition(" -- ")[0].split())
WORKSPACE = ("test", "--workspace", "--all-targets")


class Library(NamedTuple):
    name: str
    version: str
    # Cargo resolves features separately for build scripts and macros.
    for_host: bool

    def is_ours(self) -> bool:
        return self.name.startswith("perennial")


Features = dict[Library, list[str]]


def cargo(*arguments: str) -> str:
    # The unit graph is unstable. Nothing is compiled here, so the variable invalidates no build.
    environment = os.environ | {"RUSTC_BOOTSTRAP": "1"}
    return subprocess.run(["cargo", "-q", *arguments], cwd=ROOT, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


def features_of(*command: str) -> Features:
    """Returns the libraries that a Cargo command compiles."""
    found: Features = {}
    # With an explicit target, only the units for the host have no platform.
    for unit in json.loads(cargo(*command, "--unit-graph", "-Zunstable-options", "--target=x86_64-unknown-linux-gnu"))["units"]:
        if unit["mode"] == "build" and {"lib", "rlib", "proc-macro"} & set(unit["target"]["kind"]):
            source, _, package = unit["pkg_id"].partition("#")
            name, _, version = package.rpartition("@")
            found[Library(name or Path(source).name, version, unit["platform"] is None)] = unit["features"]
    return found


def differences(workspace: Features, *command: str) -> set[Library]:
    return {library for library, features in features_of(*command).items() if workspace.get(library) != features}


def demo_differences(workspace: Features) -> set[Library]:
    """The demo leaves out SQL, S3 and Kubernetes on purpose, so our own crates may differ."""
    return {library for library in differences(workspace, *DEMO) if not library.is_ours()}


def package_differences(workspace: Features) -> dict[str, set[Library]]:
    """Returns the differing dependencies of each package that has tests."""
    found = {}
    for package in json.loads(cargo("metadata", "--no-deps", "--format-version=1"))["packages"]:
        name = package["name"]
        if name not in ("perennial-derive", "perennial-test-seeds", "perennial-test-servers", "perennial-workspace-hack"):
            found[name] = {library for library in differences(workspace, "test", "--all-targets", "-p", name) if library.name != name}
    return found


def write_manifest(workspace: Features, for_demo: set[Library], for_tests: set[Library]) -> None:
    pinned = sorted(for_demo | for_tests)
    sections = {False: "", True: ""}
    optional = set()
    for library in pinned:
        major, minor, *_ = library.version.split(".")
        version = f"0.{minor}" if major == "0" else major
        key, fields = library.name, f'version = "{version}", default-features = false, features = {json.dumps(workspace[library])}'
        if any(other.name == library.name and other.version != library.version for other in pinned):
            key, fields = f"{library.name}-{version.replace('.', '_')}", f'package = "{library.name}", {fields}'
        if library not in for_demo:
            optional.add(f'    "dep:{key}",\n')
            fields += ", optional = true"
        sections[library.for_host] += f"{key} = {{ {fields} }}\n"
    head = MANIFEST.read_text().partition(MARKER)[0] + MARKER
    features = f"[features]\n# The demo does not need these.\ndefault = [\n{''.join(sorted(optional))}]\n"
    MANIFEST.write_text(f"{head}{sections[False]}\n[build-dependencies]\n{sections[True]}\n{features}")


def update() -> None:
    for_demo: set[Library] = set()
    for_tests: set[Library] = set()
    write_manifest({}, for_demo, for_tests)
    workspace = features_of(*WORKSPACE)
    # A pinned feature may bring in further libraries, whose features differ in turn.
    while new := demo_differences(workspace) - for_demo:
        for_demo |= new
        write_manifest(workspace, for_demo, for_tests)
    while new := {library for found in package_differences(workspace).values() for library in found if not library.is_ours()} - for_tests:
        for_tests |= new
        write_manifest(workspace, for_demo, for_tests)


def check() -> int:
    workspace = features_of(*WORKSPACE)
    builds = {"the demo": demo_differences(workspace)} | package_differences(workspace)
    for build, libraries in builds.items():
        for library in sorted(libraries):
            fix = "add a dev-dependency with these features" if library.is_ours() else "run `.ci/features.py update`"
            print(f"{build} compiles {library.name} again. The workspace has {json.dumps(workspace.get(library))}: {fix}", file=sys.stderr)
    if any(builds.values()):
        return 1
    print(f"{len(builds)} builds share their dependencies with the workspace's tests")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["check", "update"])
    if parser.parse_args().action == "update":
        update()
    return check()


if __name__ == "__main__":
    sys.exit(main())
