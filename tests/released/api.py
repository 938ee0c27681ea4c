#!/usr/bin/env python3
"""Compares the public interface with that of the last release, which api.txt lists.

    tests/released/api.py check BINARY     fails if something released is removed or changed, and the changelog does not name it
    tests/released/api.py record BINARY    rewrites api.txt, for a new release

BINARY is `perennial`, built from this checkout.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from rust_api import Api

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
BASELINE = HERE / "api.txt"
PUBLIC_CRATES = ["perennial", "perennial_connectors", "perennial_formats"]
# The crates that define what the public ones re-export. A missing one is a KeyError with its name.
REEXPORTED_CRATES = [f"perennial_{name}" for name in ("kafka", "rpc", "runtime", "state", "storage", "types")]
PACKAGES_WITH_BINARIES = ["perennial-cli"]


def output(*command: str | Path) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def rust_lines() -> set[str]:
    with tempfile.TemporaryDirectory() as directory:
        wrapper = {
            "RUSTDOC": str(HERE / "rustdoc-json"),
            "API_JSON_DIR": directory,
            "API_CRATES": " ".join(PUBLIC_CRATES + REEXPORTED_CRATES),
        }
        # The same packages and features as in .ci/run, so that no dependency is checked again.
        command = ["cargo", "doc", "--quiet", "--workspace", "--all-features", "--no-deps", "--locked"]
        command += ["--lib", "--examples"]
        subprocess.run(command, cwd=ROOT, check=True, env=os.environ | wrapper)
        return Api(Path(directory), PUBLIC_CRATES).lines()


def package_lines() -> set[str]:
    lines: set[str] = set()
    for package in json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]:
        if package["name"] in PACKAGES_WITH_BINARIES:
            # A program with required features is built only for tests.
            offered = (target for target in package["targets"] if "required-features" not in target)
            lines.update(f"binary {target['name']}" for target in offered if "bin" in target["kind"])
        if package["name"].replace("-", "_") in PUBLIC_CRATES:
            lines.update(f"feature {package['name']}/{feature}" for feature in package["features"])
    return lines


def command_lines(completions: str) -> set[str]:
    """Reads the completions for bash: every subcommand, flag and alias, and no help text. They spell `a-b` like `a b`."""
    lines: set[str] = set()
    for command, words in re.findall(r'^\s*(perennial\w*)\)\n\s*opts="(.*)"', completions, re.MULTILINE):
        name = command.replace("__subcmd__", " ")
        lines.update(f"cli {name} {word}" for word in words.split() if re.fullmatch(r"[-a-z][-\w]*", word))
    return lines


def route_lines(page: str) -> set[str]:
    """Reads docs/rest-api.md, which a test keeps equal to the router. Operations that answer 404 are listed there with `no`."""
    return {f"route {route}" for route in re.findall(r"^\| `([A-Z]+ /[^`]*)` \| (?!no\b)", page, re.MULTILINE)}


def option_lines(page: str) -> set[str]:
    """Reads docs/configuration.md, whose tables a test keeps equal to the declared options."""
    tables = re.findall(r"^\| Option \|.*\n((?:\|.*\n)+)", page, re.MULTILINE)
    return {f"option {key}" for key in re.findall(r"^\| `([^`]+)`", "".join(tables), re.MULTILINE)}


def current_lines(binary: Path) -> set[str]:
    return (
        command_lines(output(binary, "completion", "bash"))
        | route_lines((ROOT / "docs/rest-api.md").read_text())
        | option_lines((ROOT / "docs/configuration.md").read_text())
        | package_lines()
        | rust_lines()
    )


def paths_of(lines: set[str], *kinds: str) -> set[str]:
    return {line.split()[1] for line in lines if line.split()[0] in kinds}


def announced_names(changelog: str) -> set[str]:
    """Returns what the changelog has in backticks before its first released section, whose heading names a commit."""
    return set(re.findall(r"`([^`\n]+)`", re.split(r"^## .*\(", changelog, maxsplit=1, flags=re.MULTILINE)[0]))


def is_announced(line: str, names: set[str], kept_paths: set[str]) -> bool:
    """A Rust item is named without its crate, and a member with its type. The name of a removed type also covers its members."""
    kind, subject = line.split(" ", 1)
    if kind in ("binary", "cli", "feature", "option", "route"):
        return subject in names
    path = subject.split()[0]
    parent, _, item = path.rpartition("::")
    is_member = parent.rpartition("::")[2][:1].isupper()
    if any(f"::{path}".endswith(f"::{name}") and (name != item or not is_member) for name in names):
        return True
    return "::" in parent and parent not in kept_paths and is_announced(f"{kind} {parent}", names, kept_paths)


def breaks(released: set[str], current: set[str], announced: set[str]) -> list[str]:
    """Returns a message for each incompatible difference. A removed, changed or newly required item is accepted if it is announced."""
    kept_paths = {line.split()[1] for line in current}
    # A required trait item may get a default.
    lost = (line for line in released - current if not line.startswith("required "))
    found = [f"removed or changed: {line}" for line in lost if not is_announced(line, announced, kept_paths)]
    # A type that is no longer exhaustive has lost that line.
    exhaustive, traits = paths_of(released & current, "exhaustive"), paths_of(released, "trait")
    for path in paths_of(current, "field", "variant") - paths_of(released, "field", "variant"):
        if path.rpartition("::")[0] in exhaustive:
            found.append(f"new member of an exhaustive type: {path}")
    for path in paths_of(current - released, "required"):
        if path.rpartition("::")[0] in traits and not is_announced(f"required {path}", announced, kept_paths):
            found.append(f"new required trait item: {path}")
    # By name, because a released type may be exported under one more path.
    known = {path.rpartition("::")[2] for path in paths_of(released, "struct", "enum")}
    with_members = {path.rpartition("::")[0] for path in paths_of(current, "field", "variant")}
    for path in paths_of(current - released, "exhaustive") & paths_of(current, "struct", "enum") & with_members:
        if path.rpartition("::")[2] not in known:
            found.append(f"new type without #[non_exhaustive]: {path}")
    return sorted(found)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["check", "record"])
    parser.add_argument("binary", type=Path)
    arguments = parser.parse_args()
    current = current_lines(arguments.binary.resolve())
    if arguments.action == "record":
        BASELINE.write_text("".join(f"{line}\n" for line in sorted(current, key=lambda line: (line.split()[1:], line))))
        return 0
    released = set(BASELINE.read_text().splitlines())
    if found := breaks(released, current, announced_names((ROOT / "CHANGELOG.md").read_text())):
        print(*found, "CONTRIBUTING.md says under 'Compatibility checks' what to do about these", sep="\n", file=sys.stderr)
        return 1
    print(f"compatible with the last release: {len(released)} lines checked, {len(current - released)} new")
    return 0


if __name__ == "__main__":
    sys.exit(main())
