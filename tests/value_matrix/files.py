"""Files in each format, and the values of partitions."""

import json
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import fastavro  # type: ignore[import-not-found, unused-ignore]
import formats
import pyarrow as pa  # type: ignore[import-not-found, import-untyped, unused-ignore]
import pyarrow.parquet as pq  # type: ignore[import-not-found, import-untyped, unused-ignore]
from matrix import Batch, Column, RoundTrip, Route, Sink, Source
from sql_types import Edge
from values import Value, parse_json

NOT_IN_PARTITIONS = ("Bytes", "Array", "Map", "Multiset", "Row")
NULL_LITERAL = r"\N"


def logical(stored: str, name: str, **details: int) -> Any:
    return {"type": stored, "logicalType": name, **details}


# Each type with its family, and with values as they are stored.
AVRO_COLUMNS: dict[str, tuple[str, Any, list[Any]]] = {
    "boolean": ("boolean", "boolean", [True]),
    "int": ("number", "int", [12, -(2**31)]),
    "long": ("number", "long", [12, 2**63 - 1, 2**53 + 1]),
    "float": ("number", "float", [1.5, 0.1, float("nan")]),
    "double": ("number", "double", [1.5, 0.30000000000000004, 1e300, float("-inf")]),
    "decimal": ("number", logical("bytes", "decimal", precision=20, scale=3), [b"\x05\xdc", b"\x03\xed", b"\x80" * 8]),
    "string": ("text", "string", ["a", "", "12", "1.005", "2024-02-30"]),
    "bytes": ("bytes", "bytes", [b"ab", b"\xff"]),
    "date": ("time", logical("int", "date"), [19782, -719162, 3_000_000]),
    "time-millis": ("time", logical("int", "time-millis"), [36_672_000, 86_400_000]),
    "timestamp-millis": ("time", logical("long", "timestamp-millis"), [1_709_201_472_000, -1, 2**62]),
    "local-timestamp-micros": ("time", logical("long", "local-timestamp-micros"), [1_709_201_472_000_000, -1]),
    "array": ("array", {"type": "array", "items": ["null", "double"]}, [[1.5], [], [None, 1e300]]),
    "map": ("map", {"type": "map", "values": ["null", "double"]}, [{"a": 1.0, "b": None}, {"": 1e300}]),
    "record": ("row", formats.avro_record("nested", {"a": "long", "b": "string"}), [{"a": 1, "b": "a"}, {"a": 2**31, "b": None}]),
}
PARQUET_COLUMNS: list[tuple[str, Any, list[Any]]] = [
    ("boolean", pa.bool_(), [True]),
    ("number", pa.int32(), [12, -(2**31)]),
    ("number", pa.uint32(), [12, 2**32 - 1]),
    ("number", pa.uint64(), [12, 2**64 - 1]),
    ("number", pa.float32(), [1.5, 0.1, float("nan")]),
    ("number", pa.float64(), [1.5, 0.30000000000000004, 1e300]),
    ("number", pa.decimal128(38, 3), [Decimal("1.5"), Decimal("1.005"), Decimal("-" + "9" * 35)]),
    ("text", pa.string(), ["a", "", "12", "1e400"]),
    ("bytes", pa.binary(), [b"ab", b"\xff"]),
    ("time", pa.date32(), [19782, -719162, 3_000_000]),
    ("time", pa.time64("us"), [36_672_000_000, 86_399_999_999]),
    ("time", pa.timestamp("ns"), [1_709_201_472_000_000_000, -1]),
    ("time", pa.timestamp("ms", "UTC"), [1_709_201_472_000, -1, 2**62]),
    ("array", pa.list_(pa.float64()), [[1.5], [], [None, 1e300]]),
    ("map", pa.map_(pa.string(), pa.int64()), [[("a", 1), ("b", 2)], [("", 2**53 + 1)]]),
    ("row", pa.struct([("a", pa.int64()), ("b", pa.string())]), [{"a": 1, "b": "a"}, {"a": 2**31, "b": None}]),
]
JSON_COLUMNS = {
    "boolean": ["true"],
    "number": ["12", "-129", "1.005", "9007199254740993", "9223372036854775808", "1e39", "1e400", "1e-400"],
    "time": ['"2024-02-29"', '"2024-02-30"', '"23:59:59.9999"', '"2024-02-29 10:11:12.123456789"', '"2024-02-29 10:11:12-01:30"'],
    "array": ["[1.5]", "[]", "[null, 1e300]", '["2024-02-29 10:11:12"]'],
    "map": ['{"a": 1, "b": 2}', '{"": 2147483648}'],
}


def location(path: Path, format: str) -> str:
    return f"'connector' = 'filesystem', 'path' = '{path}', 'format' = '{format}'"


class Files(Sink):
    def __init__(self, home: Path, format: str, variant: str = "", options: str = "") -> None:
        refuses = {
            "csv": formats.NOT_IN_CSV,
            "raw": (*formats.NOT_IN_RAW, "Boolean", "TinyInt", "SmallInt", "Int", "BigInt", "Float", "Double"),
        }
        super().__init__(f"files, {format}{variant}", ["filesystem sink", f"{format} sink"], refuses.get(format, ()))
        self.home, self.format_name, self.extra = home / self.name.replace(" ", "-"), format, options
        # With a literal for null, CSV has no excuse for changing a value.
        self.null = NULL_LITERAL if NULL_LITERAL in options else ""
        self.format = "" if self.null else format
        self.suffix = "PARTITIONED BY (batch, id)" if format == "raw" else ""

    def options(self, column: str, batch: int) -> str:
        return location(self.home / str(batch), self.format_name) + self.extra

    def read(self) -> Iterator[tuple[int, Value]]:
        for part in self.home.glob("**/part-*"):
            sql_type = self.written[int(part.relative_to(self.home).parts[0])].sql_type
            match self.format_name:
                case "json" | "debezium-json":
                    rows = (row.get("after", row) for row in map(parse_json, part.read_bytes().splitlines()))
                    yield from ((int(row["id"]), sql_type.decode(row["v"])) for row in rows)
                case "csv":
                    yield from ((id, formats.from_csv(v, sql_type, self.null)) for id, v in formats.csv_rows(part.read_bytes()))
                case "avro":
                    yield from ((int(row["id"]), row["v"]) for row in formats.avro_file(part))
                case "parquet":
                    table = pq.ParquetFile(part).read()
                    yield from zip(table["id"].to_pylist(), map(formats.from_arrow, table["v"]), strict=True)
                case "raw":
                    yield int(part.parent.name.removeprefix("id=")), formats.from_raw(part.read_bytes().removesuffix(b"\n"), sql_type)

    def read_back(self) -> Route:
        def options(batch: Batch) -> str:
            return self.options("", min(batch))

        return RoundTrip(self, ["filesystem source", f"{self.format_name} source"], options)


class AvroSchemas(Files):
    """With `avro.schema`, a file has other types than the table."""

    columns = tuple(Column(name, family) for name, (family, _, _) in AVRO_COLUMNS.items())

    def __init__(self, home: Path) -> None:
        super().__init__(home, "avro", " with a declared schema")

    def options(self, column: str, batch: int) -> str:
        schema = formats.avro_record("row", {"batch": "int", "id": "int", "v": AVRO_COLUMNS[column][1]})
        return f"{super().options(column, batch)}, 'avro.schema' = '{json.dumps(schema)}'"


class Partitions(Files):
    def __init__(self, home: Path) -> None:
        super().__init__(home, "json", " partitioned by the value")
        self.refuses |= set(NOT_IN_PARTITIONS)
        self.suffix = "PARTITIONED BY (v)"

    def read(self) -> Iterator[tuple[int, Value]]:
        for part in self.home.glob("*/v=*/part-*"):
            text = part.parent.name.removeprefix("v=")
            for id in (int(parse_json(line)["id"]) for line in part.read_bytes().splitlines()):
                yield id, None if text == "__DEFAULT_PARTITION__" else self.written[id].sql_type.decode(unquote(text))


class ForeignFiles(Source):
    """Files of other programs."""

    def __init__(self, home: Path, format: str) -> None:
        super().__init__(f"files of others, {format}", ["filesystem source", f"{format} source"], ["Bytes"] if format == "json" else [])
        self.home, self.format, self.stored = home / f"foreign-{format}", format, {}

    def options(self, column: Column, index: int | None) -> str:
        directory = self.home / str(list(self.stored).index(column))
        return location(directory if index is None else directory / str(index), self.format)

    def store(self, column: Column, value: Value, shown: Any) -> tuple[int, Path]:
        """The id and the file of a further value."""
        edges = self.stored.setdefault(column, [])
        edges.append(Edge(str(shown), value))
        directory = self.home / str(list(self.stored).index(column))
        directory.mkdir(parents=True, exist_ok=True)
        return len(edges) - 1, directory / str(len(edges) - 1)


def foreign_files(home: Path) -> list[Route]:
    avro, parquet, texts = (ForeignFiles(home, format) for format in ("avro", "parquet", "json"))
    for name, (family, schema, items) in AVRO_COLUMNS.items():
        for item in items:
            stored = formats.from_avro(item, schema)
            id, path = avro.store(
                Column(name, family), formats.from_arrow(pa.scalar(item, pa.float32())) if name == "float" else stored, item
            )
            with path.open("wb") as file:
                fastavro.writer(file, formats.avro_record("row", {"id": "int", "v": schema}), [{"id": id, "v": item}])
    for family, kind, items in PARQUET_COLUMNS:
        for item in items:
            values = pa.array([item], kind)
            id, path = parquet.store(Column(str(kind), family), formats.from_arrow(values[0]), item)
            pq.write_table(pa.table({"id": [id], "v": values}), path)
    for family, items in JSON_COLUMNS.items():
        for item in items:
            id, path = texts.store(Column(family, family), parse_json(item), item)
            path.write_text(f'{{"id": {id}, "v": {item}}}\n')
    return [avro, parquet, texts]


def routes(home: Path) -> Iterator[Route]:
    for sink in (
        *(Files(home, format) for format in ("json", "debezium-json", "csv", "avro", "parquet", "raw")),
        Files(home, "csv", " with a literal for null", f", 'csv.null-literal' = '{NULL_LITERAL}'"),
        Files(home, "parquet", " in milliseconds", ", 'parquet.timestamp.time.unit' = 'millis'"),
        Partitions(home),
    ):
        yield from (sink, sink.read_back())
    yield AvroSchemas(home)
    yield from foreign_files(home)
