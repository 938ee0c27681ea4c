"""The objects of a catalog, their statements, and their rows in the reference database. Every relation has a key and a value."""

import json
import sqlite3
from dataclasses import dataclass, field
from pathlib import Path

# The sinks for insert-only results and for updating ones. `rolled` files are published only when their job stops.
APPEND_SINKS = ("files", "files", "rolled", "kafka", "kafka")
UPSERT_SINKS = ("postgres", "postgres", "upsert-kafka")
# A `jdbc` table is read only once, so no chain continues from it.
READABLE_SINKS = ("files", "kafka", "upsert-kafka")


@dataclass
class Relation:
    name: str
    column: str = "v"
    is_updating: bool = False


@dataclass
class Query:
    form: str
    input: Relation
    number: int
    # The database of the table that the form `rate` joins.
    rates: str
    column: str = "v"
    # The name that the input's value had when the query was written.
    read: str = field(init=False)

    def __post_init__(self):
        self.read = self.input.column

    @property
    def is_updating(self):
        return self.input.is_updating or self.form == "sum"

    def text(self, source):
        """Valid in Perennial and in SQLite. `source` stands for the input."""
        value, name = f"x.{self.read}", self.column
        return {
            "map": f"SELECT x.k, {value} + {self.number} AS {name} FROM {source} AS x",
            "filter": f"SELECT x.k, {value} AS {name} FROM {source} AS x WHERE x.k <> {self.number}",
            "sum": f"SELECT x.k % {self.number} AS k, SUM({value}) AS {name} FROM {source} AS x GROUP BY x.k % {self.number}",
            "rate": f"SELECT x.k, {value} * r.rate AS {name} FROM {source} AS x JOIN {self.rates}.rates AS r ON x.k % 2 = r.k",
        }[self.form]


@dataclass
class View(Relation):
    query: Query | None = None


@dataclass
class Table(Relation):
    query: Query | None = None
    sink: str = ""
    # The directory, topic or database table.
    output: str = ""
    slot: str = ""
    is_suspended: bool = False
    # Whether a statement has said that it may differ from its query.
    is_excused: bool = False
    # The generation of each output that a rebuild has moved it to.
    generations: dict[str, str] = field(default_factory=dict)

    @property
    def location(self):
        return self.generations.get(self.output, self.output)


def evaluate(query, rows, rates):
    """The sorted result of a query over these rows of its input."""
    database = sqlite3.connect(":memory:")
    database.execute(f"CREATE TABLE input (k INTEGER, {query.read} INTEGER)")
    database.executemany("INSERT INTO input VALUES (?, ?)", rows)
    database.execute(f"ATTACH ':memory:' AS {query.rates}")
    database.execute(f"CREATE TABLE {query.rates}.rates (k INTEGER, rate INTEGER)")
    database.executemany(f"INSERT INTO {query.rates}.rates VALUES (?, ?)", rates[query.rates])
    return ordered(database.execute(query.text("input")))


def ordered(rows):
    return sorted(map(tuple, rows), key=repr)


def in_files(directory, column, pattern):
    rows = []
    for file in Path(directory).glob(pattern):
        try:
            # The last line of a file in progress may be incomplete.
            rows += [json.loads(line) for line in file.read_text().split("\n")[:-1]]
        except FileNotFoundError:
            continue
    return ordered((row.get("k"), row.get(column)) for row in rows)


def net(changes, column):
    """The rows that remain of a changelog."""
    rows = []
    for change in changes:
        row = change["k"], change[column]
        if change["op"].startswith("+"):
            rows.append(row)
        else:
            rows.remove(row)
    return ordered(rows)
