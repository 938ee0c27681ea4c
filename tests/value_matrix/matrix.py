"""Cells, the isolation of those that fail, and their verdicts."""

import itertools
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from conversions import Context, explain
from shell import Refused, Row, Shell
from sql_types import DECLARABLE, LITERALS, STRING, TYPES, Edge, SqlType
from values import Value

REFUSED = "refused"
FAULT = "FAULT"

ids = itertools.count(1)


@dataclass(eq=False)
class Cell:
    """One value on its way from one type to another."""

    route: str
    sql_type: SqlType
    # The other type, such as that of the store's column.
    column: str
    edge: Edge
    context: Context
    # Everything that has arrived, even from a statement that failed afterwards.
    results: list[Value] = field(default_factory=list)
    error: str | None = None

    def verdict(self) -> str:
        found = [explain(self.edge.value, result, self.context) for result in self.results]
        if None in found or not found and self.error is None:
            return FAULT
        return REFUSED if self.error is not None else str(found[0])

    def __str__(self) -> str:
        return f"{self.route}: {self.sql_type.name} and {self.column or 'itself'}: {self.edge.sql:.90} gives {self.results!r:.150}"


# The cells of one statement, by an id that no other row has.
Batch = dict[int, Cell]


@dataclass
class Group:
    """Cells that are tried in one statement, and one by one if that fails."""

    cells: list[Cell]
    attempt: Callable[[Shell, Batch], None]
    is_divisible: bool = True

    def run(self, shell: Shell) -> None:
        if self.succeeds(shell, self.cells) or not self.is_divisible or len(self.cells) == 1:
            return
        first, *others, last = self.cells
        error = re.sub(r"\d+", "", str(first.error))
        for cell in (first, last):
            self.succeeds(shell, [cell])
        # If null gets the same error as the ordinary value, the types are refused and not their values.
        if last.edge.value is not None or any(re.sub(r"\d+", "", str(cell.error)) != error for cell in (first, last)):
            for cell in others:
                self.succeeds(shell, [cell])

    def succeeds(self, shell: Shell, cells: list[Cell]) -> bool:
        error = None
        try:
            self.attempt(shell, {next(ids): cell for cell in cells})
        except Refused as refusal:
            error = str(refusal)
        for cell in cells:
            cell.error = error
        return error is None


@dataclass(frozen=True)
class Column:
    """A type of a store. Without a family, it takes any type."""

    name: str
    family: str


def are_related(sql_type: SqlType, family: str) -> bool:
    """Text can spell a value of any type, and JSON an array or a number."""
    return family in (sql_type.family, "", "text") or sql_type.family in {"json": ("text", "array", "number")}.get(family, ("text",))


def edges_for(sql_type: SqlType, column: Column, is_related: bool) -> list[Edge]:
    if sql_type is STRING and column.family in ("boolean", "number", "time", "array", "map", "multiset", "row"):
        return [edge for edge in sql_type.edges if edge.value in ("a", "", None) or edge.value in LITERALS]
    return sql_type.edges if is_related else sql_type.edges[:1]


class Route:
    """A way for values through the product. Each of its types must have a cell that gives a value back."""

    is_exhaustive = False

    def __init__(self, name: str, covers: Iterable[str] = (), refuses: Iterable[str] = (), is_total: bool = False) -> None:
        self.name = name
        # No cell may be refused.
        self.is_total = is_total
        self.cells: list[Cell] = []
        # Connectors and formats, each with `source` or `sink`.
        self.covers = set(covers)
        # The variants and names of the types that the route does not support.
        self.refuses = set(refuses)

    def pairs(self, types: Sequence[SqlType], columns: Sequence[Column]) -> Iterator[tuple[SqlType, Column, bool]]:
        """The pairs to try, and whether with all edge values or only the first.

        Unless the matrix is exhaustive, each type meets only one type of each unrelated family, on either side.
        """
        for sql_type in types:
            if not self.supports(sql_type):
                yield sql_type, columns[0], False
                continue
            relatives = [other for other in types if other.family == sql_type.family]
            for column in columns:
                others = [other for other in columns if other.family == column.family]
                is_related = are_related(sql_type, column.family)
                if (
                    is_related
                    or self.is_exhaustive
                    or (relatives.index(sql_type) - others.index(column)) % min(len(relatives), len(others)) == 0
                ):
                    yield sql_type, column, is_related

    def supports(self, sql_type: SqlType) -> bool:
        return self.refuses.isdisjoint((sql_type.variant, sql_type.name))

    def groups(self) -> Iterator[Group]:
        raise NotImplementedError

    def finish(self) -> None:
        """Called when all groups have run."""


def select(batch: Batch) -> tuple[str, str]:
    """A query with the columns `id` and `v`, and the mode in which it only inserts."""
    if any("SELECT" in cell.edge.sql for cell in batch.values()):
        return " UNION ALL ".join(f"SELECT {id} AS id, {cell.edge.sql} AS v" for id, cell in batch.items()), "batch"
    return f"SELECT * FROM (VALUES {', '.join(f'({id}, {cell.edge.sql})' for id, cell in batch.items())}) AS t (id, v)", "streaming"


def declare(columns: str, options: str, suffix: str = "") -> str:
    return f"DROP TABLE IF EXISTS t; CREATE TABLE t ({columns}) {suffix} WITH ({options});"


def receive(batch: Batch, rows: list[Row], sql_type: SqlType) -> None:
    for row in rows:
        batch[int(row["id"])].results.append(sql_type.decode(row["v"]))


class Sink(Route):
    """Writes the edge values of each type to each column, and then reads the store without the product.

    A table has the columns `batch`, `id` and `v`.
    """

    columns: Sequence[Column] = (Column("", ""),)
    # Follows the columns in `CREATE TABLE`, inside and outside their brackets.
    constraint = ""
    suffix = ""
    format = ""

    def __init__(self, name: str, covers: Iterable[str] = (), refuses: Iterable[str] = ()) -> None:
        super().__init__(name, covers, (*refuses, "IntervalMonths", "IntervalMillis"))
        self.written: Batch = {}
        self.successes: list[Batch] = []

    def options(self, column: str, batch: int) -> str:
        raise NotImplementedError

    def read(self) -> Iterator[tuple[int, Value]]:
        """The id and the value of each row in the store."""
        raise NotImplementedError

    def groups(self) -> Iterator[Group]:
        for sql_type, column, is_related in self.pairs(TYPES, self.columns):
            context = Context(column=column.name, format=self.format)
            edges = edges_for(sql_type, column, is_related)
            yield Group([Cell(self.name, sql_type, column.name, edge, context) for edge in edges], self.write)

    def write(self, shell: Shell, batch: Batch) -> None:
        self.written |= batch
        first, cell = next(iter(batch.items()))
        (query, mode), options = select(batch), self.options(cell.column, first)
        table = declare(f"batch INT, id INT, v {cell.sql_type.name}{self.constraint}", options, self.suffix)
        shell.run(f"{table} INSERT INTO t SELECT {first}, id, v FROM ({query})", mode)
        self.successes.append(batch)

    def finish(self) -> None:
        rows = list(self.read())
        for id, value in rows:
            self.written[id].results.append(value)
        # A failed batch may have written a row, which must not stand in for the row of a later statement.
        arrived = {id for id, _ in rows}
        for batch in self.successes:
            for id in batch.keys() - arrived:
                batch[id].results.clear()


class RoundTrip(Route):
    """Reads with the product what a sink has written."""

    def __init__(self, sink: Sink, covers: Iterable[str], options: Callable[[Batch], str]) -> None:
        super().__init__(f"{sink.name}, read back", covers, sink.refuses, is_total=True)
        self.sink, self.options = sink, options

    def groups(self) -> Iterator[Group]:
        for written in filter(None, self.sink.successes):
            cells = {id: Cell(self.name, cell.sql_type, cell.column, cell.edge, cell.context) for id, cell in written.items()}
            yield Group(list(cells.values()), self.reader(cells), is_divisible=False)

    def reader(self, batch: Batch) -> Callable[[Shell, Batch], None]:
        def read(shell: Shell, _: Batch) -> None:
            sql_type = next(iter(batch.values())).sql_type
            table = declare(f"batch INT, id INT, v {sql_type.name}{self.sink.constraint}", self.options(batch), self.sink.suffix)
            receive(batch, shell.run(f"{table} SELECT id, v FROM t"), sql_type)

        return read


class Source(Route):
    """Reads the edge values of each column, which another client has stored, as each type."""

    format = ""
    # A row has the index of its value as `id`.
    stored: dict[Column, list[Edge]]

    def options(self, column: Column, index: int | None) -> str:
        """Of a table that has only the value with this index, or else all."""
        raise NotImplementedError

    def groups(self) -> Iterator[Group]:
        for sql_type, column, is_related in self.pairs(DECLARABLE, list(self.stored)):
            context = Context(sql_type, column=column.name, format=self.format)
            cells = [Cell(self.name, sql_type, column.name, edge, context) for edge in self.stored[column][: None if is_related else 1]]
            yield Group(cells, self.reader(column, cells))

    def reader(self, column: Column, cells: list[Cell]) -> Callable[[Shell, Batch], None]:
        def read(shell: Shell, batch: Batch) -> None:
            index = cells.index(next(iter(batch.values()))) if len(batch) == 1 else None
            table = declare(f"id INT, v {cells[0].sql_type.name}", self.options(column, index))
            receive(dict(enumerate(cells)), shell.run(f"{table} SELECT id, v FROM t"), cells[0].sql_type)

        return read
