"""The matrix of values: every SQL type's edge values through every format, source, sink and cast, paired with every type of a store.

Each cell gives the same value back, or an error, or one of the conversions that the manual lists. Stores are read and filled by their own
clients.
"""

import argparse
import contextlib
import queue
import re
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "servers"))

import databases
import expressions
import files
import iceberg
import kafka
import opensearch
from conversions import CONVERSIONS, SAME
from matrix import FAULT, REFUSED, Cell, Group, Route
from shell import Shell
from sql_types import TYPES

ROOT = Path(__file__).resolve().parents[2]
# They store nothing, and read nothing that is stored.
WITHOUT_VALUES = {"datagen", "print", "blackhole"}

PARTS: dict[str, Callable[[Path, ExitStack], Iterator[Route]]] = {
    "expressions": lambda home, _: expressions.routes(home),
    "files": lambda home, _: files.routes(home),
    "iceberg": lambda home, _: iceberg.routes(home),
    "kafka": kafka.routes,
    "postgres": lambda _, servers: databases.routes(databases.PostgreSql(servers)),
    "mysql": lambda _, servers: databases.routes(databases.MySql(servers)),
    "opensearch": lambda _, servers: opensearch.routes(servers),
}


def all_routes(parts: list[str], home: Path, cleanup: ExitStack) -> Iterator[Route]:
    """Each server runs only for its own routes. A route may use the results of those before it."""
    for part in parts:
        servers = cleanup.enter_context(ExitStack())
        yield from PARTS[part](home, servers)
        servers.close()


def gaps(routes: list[Route], verdicts: Counter[str]) -> Iterator[str]:
    """What the product has and the matrix lacks. A test keeps the reference equal to the product's connectors and formats."""
    variants = (ROOT / "crates/perennial-sql-expr/src/types.rs").read_text().partition("pub enum DataType {")[2].partition("\n}")[0]
    for variant in set(re.findall(r"^    (\w+)", variants, re.MULTILINE)) - {"Null"} - {sql_type.variant for sql_type in TYPES}:
        yield f"the type {variant} has no edge values"
    reference = (ROOT / "docs/sql-reference.md").read_text().partition("## Connectors")[2].partition("## Session options")[0]
    covered = {name for route in routes for name in route.covers}
    for heading in re.findall(r"^### (.+)", reference, re.MULTILINE):
        names = heading.split(", ")
        if WITHOUT_VALUES.isdisjoint(names) and all(covered.isdisjoint({f"{name} sink", f"{name} source"}) for name in names):
            yield f"`{heading}` has no route"
    table = (ROOT / "docs/sql-values.md").read_text().partition("## Conversions")[2].partition("\n## ")[0]
    for name in set(re.findall(r"^\| ([^|]+) \|", table, re.MULTILINE)[2:]) ^ CONVERSIONS.keys():
        yield f"the conversion `{name}` is not in both the manual and the matrix"
    for name in CONVERSIONS.keys() - verdicts.keys():
        yield f"no cell needs the conversion `{name}`"


def problems(route: Route, cells: list[Cell]) -> Iterator[str]:
    """Refusing everything is no way to pass."""
    yield from (str(cell) for cell in cells if cell.verdict() == FAULT)
    for sql_type in dict.fromkeys(cell.sql_type for cell in cells):
        own = [cell for cell in cells if cell.sql_type is sql_type]
        is_passing = any(cell.error is None and cell.edge.value is not None for cell in own)
        if route.supports(sql_type) and not is_passing:
            yield f"{route.name}: no value of {sql_type.name} passes: {own[0].error}"
        elif is_passing and not route.supports(sql_type):
            yield f"{route.name}: {sql_type.name} passes, although the route skips its edge values"
    if route.is_total:
        yield from (f"{cell}: {cell.error}" for cell in cells if cell.error is not None)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=lambda path: Path(path).resolve())
    parser.add_argument("--only", nargs="+", choices=list(PARTS), default=list(PARTS))
    parser.add_argument("--exhaustive", action="store_true", help="also pair all types of unrelated families")
    parser.add_argument("--parallel", type=int, default=4, help="statements at a time")
    parser.add_argument("--verbose", action="store_true", help="also print the cells that are refused or converted")
    options = parser.parse_args()
    Route.is_exhaustive = options.exhaustive
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    routes, found, totals = [], [], Counter[str]()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        shells = queue.Queue[Shell]()
        pool = ThreadPoolExecutor(options.parallel)
        cleanup.callback(pool.shutdown, wait=False, cancel_futures=True)
        for _ in range(options.parallel):
            shells.put(cleanup.enter_context(contextlib.closing(Shell(options.binary, Path(directory)))))

        def run(group: Group) -> list[Cell]:
            shell = shells.get()
            try:
                group.run(shell)
            finally:
                shells.put(shell)
            return group.cells

        for route in all_routes(options.only, Path(directory), cleanup):
            start = time.monotonic()
            cells = route.cells = [cell for cells in pool.map(run, route.groups()) for cell in cells]
            route.finish()
            verdicts = Counter(cell.verdict() for cell in cells)
            for cell in cells if options.verbose else []:
                if cell.verdict() not in (SAME, FAULT):
                    print(f"  {cell.verdict()}: {cell} {cell.error or ''}")
            print(f"{route.name}: {summary(verdicts)} in {time.monotonic() - start:.0f} s", flush=True)
            routes.append(route)
            totals += verdicts
            for problem in problems(route, cells):
                found.append(problem)
                print(f"  FAILED {problem}", flush=True)
    for gap in gaps(routes, totals) if options.only == list(PARTS) else []:
        found.append(gap)
        print(f"FAILED {gap}")
    print(f"{summary(totals)}; {len(found)} problems")
    return 1 if found else 0


def summary(verdicts: Counter[str]) -> str:
    converted = sum(verdicts[name] for name in CONVERSIONS)
    return f"{verdicts.total()} cells: {verdicts[SAME]} same, {converted} converted, {verdicts[REFUSED]} refused, {verdicts[FAULT]} changed"


sys.exit(main())
