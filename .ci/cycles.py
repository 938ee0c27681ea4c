#!/usr/bin/env python3
"""`.ci/cycles.py SRC LIMIT` prints the largest import cycle among a crate's files, and fails if it has more than LIMIT files.

A file depends on the files that define what it names, whichever module re-exports that. A type's file also depends on every file with
an `impl` block for the type, and so do its users. `mod` declarations, re-exports, comments and tests are no dependencies.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

Name = tuple[str, ...]
TEXT = re.compile(r"""//[^\n]*|'(?:\\.|")'|r(#+)".*?"\1|"(?:\\.|[^"\\])*\"""", re.DOTALL)
TESTS = re.compile(r"^#\[cfg\(test\)\]\n[^;{]*(?:;|\{.*?^\})", re.DOTALL | re.MULTILINE)
USE = re.compile(r"\b(pub(?:\([^)]*\))? )?use ([^;]+);")
IMPL = re.compile(r"^impl(?:<.*?>)? (?:.* for )?([\w:]+)", re.MULTILINE)
PATH = re.compile(r"(?<![\w.])(?:\w+(?:::\w+)+|[A-Z]\w*|\w+(?=\())")


def imports(tree: str) -> Iterator[tuple[str, str]]:
    """Each name that a `use` declaration binds, with its path."""
    while group := re.search(r"([\w:]*)\{([^{}]*)\}", tree):
        paths = [group[1] + path.strip() for path in group[2].split(",") if path.strip()]
        tree = tree.replace(group[0], ",".join(paths))
    for item in tree.split(","):
        path, _, alias = item.partition(" as ")
        path = path.removesuffix("::self")
        yield alias or path.split("::")[-1], path


def dependencies(sources: dict[Name, str]) -> dict[Name, set[Name]]:
    bound = {module: dict(item for _, tree in USE.findall(code) for item in imports(tree)) for module, code in sources.items()}

    def resolve(module: Name, path: str) -> Name:
        """The module that defines a path; `module` itself for its own names and those of other crates."""
        first, _, rest = path.partition("::")
        inner = {"crate": (), "super": module[:-1], "self": module}.get(first, (*module, first))
        if inner in sources:
            return resolve(inner, rest)
        imported = bound[module].get(first, first)
        return module if imported.split("::")[0] == first else resolve(module, f"{imported}::{rest}")

    graph: dict[Name, set[Name]] = {module: set() for module in sources}
    for module, code in sources.items():
        used = [path for public, tree in USE.findall(code) if not public for _, path in imports(tree)]
        graph[module].update(resolve(module, path) for path in used + PATH.findall(USE.sub("", code)))
        for implemented in IMPL.findall(code):
            graph[resolve(module, implemented)].add(module)
    return graph


def largest_cycle(graph: dict[Name, set[Name]]) -> set[Name]:
    reachable = {module: set(direct) for module, direct in graph.items()}
    for via in graph:
        for targets in reachable.values():
            if via in targets:
                targets.update(reachable[via])
    return max(({other for other in reachable[module] if module in reachable[other]} for module in graph), key=len)


def main() -> None:
    root, limit = Path(sys.argv[1]), int(sys.argv[2])
    sources: dict[Name, str] = {}
    for file in sorted(root.rglob("*.rs")):
        module = () if file == root / "lib.rs" else file.relative_to(root).with_suffix("").parts
        if file.stem != "tests":
            sources[module] = TESTS.sub("", TEXT.sub("", file.read_text()))
    cycle = sorted("/".join(module) + ".rs" for module in largest_cycle(dependencies(sources)))
    print(f"the largest import cycle in {root} has {len(cycle)} files, and may have {limit}: {', '.join(cycle)}")
    sys.exit(len(cycle) > limit)


if __name__ == "__main__":
    main()
