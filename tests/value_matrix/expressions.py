"""Literals, explicit and implicit casts, and arithmetic at the ends of each type."""

import functools
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

from conversions import Context
from matrix import Batch, Cell, Column, Group, Route, declare, edges_for, receive, select
from shell import Shell
from sql_types import DECLARABLE, DOUBLE, FLOAT, TYPES, Edge, SqlType
from values import parse_json

EXACT_NUMBERS = [sql_type for sql_type in TYPES if sql_type.family == "number" and sql_type not in (FLOAT, DOUBLE)]


def evaluate(expression: str, result: SqlType, shell: Shell, batch: Batch) -> None:
    query, mode = select(batch)
    receive(batch, shell.run(f"SELECT id, {expression} AS v FROM ({query})", mode), result)


class Literals(Route):
    """The other routes rely on these expressions, and on the way in which a result is printed."""

    def groups(self) -> Iterator[Group]:
        for sql_type in TYPES:
            cells = [Cell(self.name, sql_type, "", edge, Context()) for edge in sql_type.edges]
            yield Group(cells, functools.partial(evaluate, "v", sql_type))


def conversions(route: Route, is_cast: bool) -> Iterator[tuple[SqlType, list[Cell]]]:
    targets = {Column(target.name, target.family): target for target in DECLARABLE}
    for source, column, is_related in route.pairs(TYPES, list(targets)):
        context = Context(targets[column], is_cast)
        yield targets[column], [Cell(route.name, source, column.name, edge, context) for edge in edges_for(source, column, is_related)]


class Casts(Route):
    def groups(self) -> Iterator[Group]:
        for target, cells in conversions(self, is_cast=True):
            yield Group(cells, functools.partial(evaluate, f"CAST(v AS {target.name})", target))


class CommonTypes(Route):
    """The implicit cast to the type of `CASE`, `COALESCE` or `UNION`."""

    def groups(self) -> Iterator[Group]:
        for source in DECLARABLE:
            for other in (other for other in DECLARABLE if other.family == source.family):
                floats = {source, other} & {FLOAT, DOUBLE}
                is_float = floats == {FLOAT} and "Decimal" not in (source.variant, other.variant)
                target = (FLOAT if is_float else DOUBLE) if floats else None
                cells = [Cell(self.name, source, other.name, edge, Context(target)) for edge in source.edges]
                yield Group(cells, functools.partial(evaluate, f"COALESCE(v, CAST(NULL AS {other.name}))", target or source))


class Assignments(Route):
    """The implicit cast of `INSERT`, also of a total."""

    def __init__(self, name: str, home: Path) -> None:
        super().__init__(name, refuses=("IntervalMonths", "IntervalMillis"))
        self.home = home / "assignments"

    def groups(self) -> Iterator[Group]:
        for target, cells in conversions(self, is_cast=False):
            yield Group(cells, functools.partial(self.insert, "SELECT id, v FROM ({})", target))
            if target in EXACT_NUMBERS and cells[0].sql_type in EXACT_NUMBERS:
                totals = [Cell(self.name, cell.sql_type, f"a total as {target.name}", cell.edge, cell.context) for cell in cells]
                yield Group(totals, functools.partial(self.insert, "SELECT id, SUM(v) FROM ({}) GROUP BY id", target))

    def insert(self, template: str, target: SqlType, shell: Shell, batch: Batch) -> None:
        path = self.home / str(min(batch))
        table = declare(f"id INT, v {target.name}", f"'connector' = 'filesystem', 'path' = '{path}', 'format' = 'json'")
        shell.run(f"{table} INSERT INTO t {template.format(select(batch)[0])}", "batch")
        receive(batch, [parse_json(line) for part in path.glob("part-*") for line in part.read_bytes().splitlines()], target)


class Arithmetic(Route):
    """Each query multiplies the value by a factor. A result of `DECIMAL(38, 10)` gives up fractional digits, and keeps so many."""

    QUERIES = (
        ("SELECT id, v + v AS v FROM ({0})", 2, 9),
        ("SELECT id, -v AS v FROM ({0})", -1, 10),
        ("SELECT id, (v - v) - v AS v FROM ({0})", -1, 8),
        ("SELECT id, v * CAST(100 AS TINYINT) AS v FROM ({0})", 100, 6),
        ("SELECT id, SUM(v) AS v FROM ({0} UNION ALL {0}) GROUP BY id", 2, 10),
        ("SELECT id, AVG(v) AS v FROM ({0} UNION ALL {0}) GROUP BY id", 1, 10),
    )

    def groups(self) -> Iterator[Group]:
        for sql_type in EXACT_NUMBERS:
            numbers = [(edge.sql, edge.value) for edge in sql_type.edges if isinstance(edge.value, Decimal)]
            for template, factor, digits in self.QUERIES:
                rounded = SqlType("", "Decimal", "number", [], digits)
                for mode in ("streaming", "batch") if "GROUP" in template else ("streaming",):
                    name = f"{template.removeprefix('SELECT id, ').partition(' AS v')[0]} in {mode} mode"
                    cells = [Cell(self.name, sql_type, name, Edge(sql, number * factor), Context(rounded)) for sql, number in numbers]
                    yield Group(cells, functools.partial(self.compute, template, mode))

    def compute(self, template: str, mode: str, shell: Shell, batch: Batch) -> None:
        last = {row["id"]: row for row in shell.run(template.format(select(batch)[0]), mode)}
        receive(batch, list(last.values()), next(iter(batch.values())).sql_type)


def routes(home: Path) -> Iterator[Route]:
    yield Literals("literals", is_total=True)
    yield Casts("CAST")
    yield CommonTypes("common type")
    yield Assignments("INSERT", home)
    yield Arithmetic("arithmetic")
