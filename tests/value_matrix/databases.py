"""PostgreSQL and MySQL as sinks, scans, lookups and change capture. Their own clients fill and read them."""

import functools
from collections.abc import Iterator
from contextlib import ExitStack
from decimal import Decimal

import local_servers
from conversions import Context
from matrix import Batch, Cell, Column, Group, Route, Sink, Source, declare, receive, select
from shell import Shell
from sql_types import DECLARABLE, MILLISECONDS, NARROW_DECIMAL, STRING, Edge, SqlType, cast_from_texts
from values import Value, parse_json, postgres_array, same, single, temporal

NOT_IN_JDBC = ("Map", "Multiset", "Row")
UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"

# For each family its types, and for each type the literals of its edge values. The first one is ordinary.
Catalog = dict[str, dict[str, list[str]]]

# Different keys that a column may take for the same.
TWINS = [
    (STRING, ["a", "A"]),
    (STRING, ["a", "á"]),
    (STRING, ["a", "a "]),
    (NARROW_DECIMAL, ["1.21", "1.24"]),
    (MILLISECONDS, ["2024-02-29 10:11:12.1", "2024-02-29 10:11:12.2"]),
]


class Database:
    name: str
    catalog: Catalog
    key_columns: list[Column]
    refuses: tuple[str, ...]
    jdbc: str
    cdc: str

    def run(self, sql: str) -> list[str]:
        raise NotImplementedError

    def create(self, table: str, columns: str) -> str:
        return f"CREATE TABLE {table} ({columns});"

    def shown(self, column: str) -> str:
        """An expression for the text of `v`, in hexadecimal digits."""
        raise NotImplementedError

    def parse(self, text: str, column: Column) -> Value:
        """A value that the model lacks, such as infinity as a date, stays text."""
        try:
            match column.family:
                case "number" if column.name.startswith(("real", "float")):
                    return single(float(text))
                case "number":
                    return float(text) if column.name.startswith("double") else Decimal(text)
                case "boolean":
                    return Decimal(text) if text.isdigit() else text == "true"
                case "time":
                    return temporal(text)
                case "bytes":
                    return bytes.fromhex(text.removeprefix("\\x"))
                case "json":
                    document: Value = parse_json(text)
                    # JSON's null is not that of SQL.
                    return text if document is None else document
                case "array":
                    return self.parse_items(postgres_array(text), column.name.removesuffix("[]"))
        except ValueError:
            pass
        return text

    def parse_items(self, items: Value, element: str) -> Value:
        if isinstance(items, list):
            return [self.parse_items(item, element) for item in items]
        family = next(family for family, types in self.catalog.items() if element in types)
        return self.parse(items, Column(element, family)) if isinstance(items, str) else None

    def columns(self) -> list[Column]:
        return [Column(name, family) for family, types in self.catalog.items() for name in types]

    def rows(self, table: str, column: Column) -> Iterator[tuple[int, Value]]:
        for line in self.run(f"SELECT concat(id, ' ', coalesce({self.shown(column.name)}, 'null')) FROM {table} ORDER BY id"):
            id, _, digits = line.partition(" ")
            yield int(id), None if digits == "null" else self.parse(bytes.fromhex(digits).decode(), column)


class PostgreSql(Database):
    name = "postgres"
    refuses = NOT_IN_JDBC

    def __init__(self, cleanup: ExitStack) -> None:
        self.server = local_servers.Postgres(cleanup)
        self.run("CREATE EXTENSION citext; CREATE TYPE label AS ENUM ('a', 'b'); ALTER DATABASE postgres SET timezone = 'UTC'")
        self.jdbc = f"'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:{self.server.port}/postgres', 'username' = 'postgres'"
        self.cdc = f"'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'port' = '{self.server.port}', 'username' = 'postgres'"
        self.cdc += ", 'database-name' = 'postgres', 'slot.name' = 'matrix'"
        self.key_columns = [Column("citext", "text"), Column("varchar(1)", "text"), Column("numeric(5, 1)", "number")]
        self.key_columns += [Column("text", "text"), Column("timestamp(0)", "time"), Column("date", "time")]
        self.catalog = {
            "boolean": {"boolean": ["true", "false"]},
            "number": {
                "smallint": ["12", "-32768"],
                "bigint": ["12", "9223372036854775807", "-2147483649"],
                "numeric(5, 1)": ["1.5", "-9999.9"],
                "numeric": ["12.00", "1.005", "1e40", "1e-50", "'NaN'"],
                "real": ["1.5", "0.1", "'-Infinity'"],
                "double precision": ["1.5", "0.30000000000000004", "1e300", "'NaN'"],
            },
            "text": {"text": ["'a'", "''", "'é🌊\"\\'", "'12'", "'1.005'", "'2024-02-30'", "'2024-02-29 10:11:12.123456'"]},
            "short text": {"varchar(3)": ["'a '"], "char(3)": ["'a'"], "name": ["'a'"], "label": ["'a'"], "uuid": [f"'{UUID}'"]},
            "bytes": {"bytea": ["'ab'", "''", "'\\x00ff'"]},
            "time": {
                "date": ["'2024-02-29'", "'0044-03-15 BC'", "'10000-01-01'", "'infinity'"],
                "time(0)": ["'10:11:12'", "'24:00:00'"],
                "time": ["'10:11:12'", "'23:59:59.999999'"],
                "timestamp(0)": ["'2024-02-29 10:11:12'"],
                "timestamp": ["'2024-02-29 10:11:12'", "'1969-12-31 23:59:59.999999'", "'0044-03-15 10:00:00 BC'", "'-infinity'"],
                "timestamptz": ["'2024-02-29 22:11:12+00'", "'1969-12-31 23:59:59.999999+00'"],
                "interval": ["'10:11:12'", "'1 day 10:11:12'", "'-00:00:01'"],
            },
            "json": {"jsonb": ['\'["a", "b"]\'', "'{\"a\": 1.10}'"], "json": ["'[1.5]'"]},
            "array": {
                "text[]": ["'{a,b}'", "'{}'", "ARRAY['', NULL, 'NULL', 'a,\"\\']", "'{{a},{b}}'"],
                "numeric(5, 1)[]": ["'{1.5}'", "'{NULL}'"],
                "timestamp[]": ["'{2024-02-29 10:11:12}'", "'{infinity}'"],
            },
        }

    def run(self, sql: str) -> list[str]:
        return self.server.run(sql)

    def create(self, table: str, columns: str) -> str:
        return f"CREATE TABLE {table} ({columns}); ALTER TABLE {table} REPLICA IDENTITY FULL;"

    def shown(self, column: str) -> str:
        return "encode(convert_to(v::text, 'UTF8'), 'hex')"


class MySql(Database):
    name = "mysql"
    refuses = (*NOT_IN_JDBC, "Array")

    def __init__(self, cleanup: ExitStack) -> None:
        self.server = local_servers.MySql(cleanup)
        login = "'username' = 'etl', 'password' = 'etl'"
        self.jdbc = f"'connector' = 'jdbc', 'url' = 'jdbc:mysql://127.0.0.1:{self.server.port}/shop?sslMode=DISABLED', {login}"
        self.cdc = f"'connector' = 'mysql-cdc', 'hostname' = '127.0.0.1', 'port' = '{self.server.port}', {login}"
        self.cdc += ", 'database-name' = 'shop', 'jdbc.properties.sslMode' = 'DISABLED'"
        self.key_columns = [
            Column("varchar(9)", "text"),
            Column("varchar(9) COLLATE utf8mb4_bin", "text"),
            Column("decimal(5, 1)", "number"),
        ]
        self.key_columns += [Column("varchar(30) COLLATE utf8mb4_0900_bin", "text"), Column("datetime", "time"), Column("date", "time")]
        self.catalog = {
            "boolean": {"tinyint(1)": ["1", "0", "12"]},
            "number": {
                "tinyint": ["12", "-128"],
                "bigint": ["12", "-9223372036854775808"],
                "bigint unsigned": ["12", "18446744073709551615"],
                "bit(8)": ["12", "255"],
                "year": ["2024"],
                "decimal(5, 1)": ["1.5", "-9999.9"],
                "decimal(65, 20)": ["12", "1.005", "1e40"],
                "float": ["1.5", "0.1", "16777216"],
                "double": ["1.5", "0.30000000000000004", "1e300"],
                "double(5, 1)": ["1.5"],
            },
            "text": {"text": ["'a'", "''", "'é🌊'", "'12'", "'1.005'", "'2024-02-30'", "'2024-02-29 10:11:12.123456'"]},
            "short text": {
                "varchar(3)": ["'a '"],
                "char(3)": ["'a'"],
                "varchar(9) CHARSET latin1": ["'é€'"],
                "enum('b', 'a')": ["'a'"],
                "set('b', 'a', 'c', 'd')": ["'a,b'"],
            },
            "bytes": {"blob": ["'ab'", "''", "x'00ff'"], "binary(4)": ["'ab'"]},
            "time": {
                "date": ["'2024-02-29'", "'0000-00-00'", "'2024-00-00'", "'9999-12-31'"],
                "time": ["'10:11:12'", "'-00:00:01'", "'838:59:59'"],
                "time(6)": ["'10:11:12'", "'23:59:59.999999'"],
                "datetime": ["'2024-02-29 10:11:12'"],
                "datetime(6)": ["'2024-02-29 10:11:12'", "'1969-12-31 23:59:59.999999'", "'0000-00-00 00:00:00'"],
                "timestamp(3)": ["'2024-02-29 22:11:12'", "'2038-01-19 03:14:07.999'"],
            },
            "json": {"json": ['\'["a", "b"]\'', '\'{"a": 1.10, "b": 18446744073709551615}\'']},
        }

    def run(self, sql: str) -> list[str]:
        return self.server.run(f"SET sql_mode = 'STRICT_ALL_TABLES'; {sql}")

    def shown(self, column: str) -> str:
        kind = column.partition("(")[0]
        text = {"bit": "v + 0", "float": "v + 0e0", "blob": "hex(v)", "binary": "hex(v)", "timestamp": "concat(v, '+00')"}.get(kind, "v")
        return f"hex(CAST({text} AS CHAR))"


class Writes(Sink):
    def __init__(self, database: Database, name: str, columns: list[Column], key: str = "") -> None:
        super().__init__(f"{database.name}, {name}", ["jdbc sink"], database.refuses)
        self.database, self.columns = database, columns
        self.tables = {column.name: f"{name}_{index}" for index, column in enumerate(columns)}
        self.constraint = key and f"{key} NOT ENFORCED"
        database.run("".join(database.create(table, f"batch int, id int, v {column}{key}") for column, table in self.tables.items()))

    def options(self, column: str, batch: int) -> str:
        return f"{self.database.jdbc}, 'table-name' = '{self.tables[column]}', 'sink.delivery-guarantee' = 'at-least-once'"

    def read(self) -> Iterator[tuple[int, Value]]:
        for column in self.columns:
            yield from self.database.rows(self.tables[column.name], column)


class Keys(Writes):
    """The cell of a key that another has replaced has no result."""

    def groups(self) -> Iterator[Group]:
        for sql_type, texts in TWINS:
            edges = cast_from_texts(sql_type.name, sql_type.variant, sql_type.family, texts).edges[:-1]
            for column in self.columns:
                cells = [Cell(self.name, sql_type, column.name, edge, Context(column=column.name)) for edge in edges]
                yield Group(cells, self.write, is_divisible=False)


class Reads(Source):
    def __init__(self, database: Database, name: str, connector: str, options: str, stored: dict[Column, list[Edge]]) -> None:
        super().__init__(f"{database.name}, {name}", [f"{connector} source"], database.refuses)
        self.connection, self.stored = options, stored

    def options(self, column: Column, index: int | None) -> str:
        return f"{self.connection}, 'table-name' = '{table_of(list(self.stored).index(column), index)}'"


def table_of(column: int, index: int | None) -> str:
    return f"stored_{column}" if index is None else f"stored_{column}_{index}"


def fill(database: Database) -> dict[Column, list[Edge]]:
    """Creates a table for each column with all its values, and one for each value."""
    stored = {}
    for number, column in enumerate(database.columns()):
        literals = [*database.catalog[column.family][column.name], "NULL"]
        rows = [f"({index}, {literal})" for index, literal in enumerate(literals)]
        tables = {table_of(number, index): row for index, row in enumerate(rows)} | {table_of(number, None): ", ".join(rows)}
        columns = f"id int PRIMARY KEY, v {column.name}"
        database.run("".join(f"{database.create(table, columns)} INSERT INTO {table} VALUES {rows};" for table, rows in tables.items()))
        values = (value for _, value in database.rows(table_of(number, None), column))
        stored[column] = [Edge(literal, value) for literal, value in zip(literals, values, strict=True)]
    return stored


class Lookups(Route):
    """Looks up each edge value among a column's values. The result is the found value, or the key if rightly no row was found."""

    def __init__(self, scans: Reads) -> None:
        super().__init__(scans.name.replace("scan", "lookup"), scans.covers, scans.refuses)
        self.scans = scans

    def groups(self) -> Iterator[Group]:
        for sql_type in filter(self.supports, DECLARABLE):
            for column in self.scans.stored:
                if column.family.endswith(sql_type.family):
                    context = Context(sql_type, column=column.name)
                    cells = [Cell(self.name, sql_type, column.name, edge, context) for edge in sql_type.edges[:-1]]
                    yield Group(cells, functools.partial(self.look_up, column))

    def look_up(self, column: Column, shell: Shell, batch: Batch) -> None:
        table = declare(f"id INT, v {next(iter(batch.values())).sql_type.name}", self.scans.options(column, None))
        keys = f"(SELECT *, PROCTIME() AS now FROM ({select(batch)[0]})) AS k"
        rows = shell.run(f"{table} SELECT k.id, t.id AS found FROM {keys} JOIN t FOR SYSTEM_TIME AS OF k.now ON k.v = t.v")
        stored = [edge.value for edge in self.scans.stored[column]]
        for id, cell in batch.items():
            found = [stored[int(row["found"])] for row in rows if row["id"] == id]
            is_missed = not found and any(same(cell.edge.value, value) for value in stored)
            cell.results = [] if is_missed else found or [cell.edge.value]


class Log(Route):
    """Reads from the log all cells that the snapshot has passed, as the columns of one table."""

    def __init__(self, database: Database, snapshots: Reads) -> None:
        super().__init__(f"{database.name}, log of changes", snapshots.covers, snapshots.refuses, is_total=True)
        self.database, self.snapshots = database, snapshots

    def groups(self) -> Iterator[Group]:
        pairs: dict[tuple[SqlType, str], list[Cell]] = {}
        for cell in (cell for cell in self.snapshots.cells if cell.error is None):
            pairs.setdefault((cell.sql_type, cell.column), []).append(Cell(self.name, cell.sql_type, cell.column, cell.edge, cell.context))
        yield Group([cell for cells in pairs.values() for cell in cells], functools.partial(self.capture, list(pairs.values())), False)

    def capture(self, columns: list[list[Cell]], shell: Shell, _: Batch) -> None:
        stored = ", ".join(f"v{index} {cells[0].column}" for index, cells in enumerate(columns))
        self.database.run(f"{self.database.create('log', f'id int PRIMARY KEY, {stored}')} INSERT INTO log (id) VALUES (-1)")
        declared = ", ".join(f"v{index} {cells[0].sql_type.name}" for index, cells in enumerate(columns))
        table = declare(f"id INT, {declared}", f"{self.database.cdc}, 'table-name' = 'log'")
        shell.send(f"{table} SELECT * FROM t")
        shell.read_until(b'"id":-1,')
        count = max(map(len, columns))
        rows = (f"({id}, {', '.join(cells[id].edge.sql if id < len(cells) else 'NULL' for cells in columns)})" for id in range(count))
        self.database.run(f"INSERT INTO log VALUES {', '.join(rows)}; INSERT INTO log (id) VALUES (-2)")
        shell.read_until(b'"id":-2,')
        shell.interrupt()
        for row in shell.rows():
            for index, cells in enumerate(columns):
                if 0 <= row["id"] < len(cells):
                    receive(dict(enumerate(cells)), [{"id": row["id"], "v": row[f"v{index}"]}], cells[0].sql_type)


def routes(database: Database) -> Iterator[Route]:
    yield Writes(database, "appends", database.columns())
    yield Keys(database, "upserts", database.key_columns, ", PRIMARY KEY (batch, v)")
    stored = fill(database)
    scans = Reads(database, "scan", "jdbc", database.jdbc, stored)
    yield from (scans, Lookups(scans))
    snapshots = Reads(database, "snapshot", f"{database.name}-cdc", f"{database.cdc}, 'scan.startup.mode' = 'snapshot'", stored)
    yield from (snapshots, Log(database, snapshots))
