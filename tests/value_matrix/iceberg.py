"""Tables of Iceberg in a Hadoop catalog, read by PyIceberg."""

import io
import json
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fastavro  # type: ignore[import-not-found, unused-ignore]
import formats
import pyarrow as pa  # type: ignore[import-not-found, import-untyped, unused-ignore]
import pyarrow.parquet as pq  # type: ignore[import-not-found, import-untyped, unused-ignore]
from matrix import Column, Route, Sink
from pyiceberg.table import StaticTable  # type: ignore[import-not-found, unused-ignore]
from values import Value


def field(id: int, name: str, kind: Any) -> Any:
    return {"id": id, "name": name, "type": kind, "required": False}


def list_of(element: str) -> Any:
    return {"type": "list", "element-id": 4, "element": element, "element-required": False}


def map_of(value: str) -> Any:
    return {"type": "map", "key-id": 4, "key": "string", "value-id": 5, "value": value, "value-required": False}


FAMILIES: dict[str, list[Any]] = {
    "boolean": ["boolean"],
    "number": ["int", "long", "float", "double", "decimal(9, 2)", "decimal(38, 10)"],
    "string": ["string"],
    "bytes": ["binary", "fixed[2]"],
    "uuid": ["uuid"],
    "time": ["date", "time", "timestamp", "timestamptz"],
    "array": [list_of("string"), list_of("decimal(38, 10)"), list_of("timestamp")],
    "map": [map_of("double")],
    "multiset": [map_of("int")],
    "row": [{"type": "struct", "fields": [field(4, "a", "int"), field(5, "b", "string")]}],
}


class Iceberg(Sink):
    def __init__(self, home: Path, is_partitioned: bool) -> None:
        nested = ("Array", "Map", "Multiset", "Row") if is_partitioned else ()
        name = "iceberg, partitioned by the value" if is_partitioned else "iceberg"
        super().__init__(name, ["iceberg sink"], nested)
        self.home, self.is_partitioned = home / f"iceberg-{is_partitioned}", is_partitioned
        kinds = [(family, kind) for family, kinds in FAMILIES.items() for kind in kinds if isinstance(kind, str) or not is_partitioned]
        self.columns = [Column(json.dumps(kind), family) for family, kind in kinds]

    def options(self, column: str, batch: int) -> str:
        """Creates a table for the batch."""
        table = self.home / "db" / str(batch)
        partition = [{"source-id": 3, "field-id": 1000, "name": "v", "transform": "identity"}] if self.is_partitioned else []
        fields = [field(1, "batch", "int"), field(2, "id", "int"), field(3, "v", json.loads(column))]
        metadata = {
            "format-version": 2,
            "table-uuid": str(uuid.uuid4()),
            "location": f"file://{table}",
            "last-sequence-number": 0,
            "last-updated-ms": 0,
            "last-column-id": 5,
            "last-partition-id": 1000,
            "current-schema-id": 0,
            "schemas": [{"type": "struct", "schema-id": 0, "fields": fields}],
            "default-spec-id": 0,
            "partition-specs": [{"spec-id": 0, "fields": partition}],
            "default-sort-order-id": 0,
            "sort-orders": [{"order-id": 0, "fields": []}],
        }
        (table / "metadata").mkdir(parents=True)
        (table / "metadata/v1.metadata.json").write_text(json.dumps(metadata))
        (table / "metadata/version-hint.text").write_text("1")
        return f"'connector' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = '{self.home}', 'catalog-database' = 'db', 'catalog-table' = '{batch}'"

    def read(self) -> Iterator[tuple[int, Value]]:
        for hint in self.home.glob("db/*/metadata/version-hint.text"):
            table = StaticTable.from_metadata(str(hint.with_name(f"v{hint.read_text().strip()}.metadata.json")))
            for task in table.scan().plan_files():
                rows = pq.ParquetFile(task.file.file_path.removeprefix("file://")).read()
                for id, value in zip(rows["id"].to_pylist(), rows["v"], strict=True):
                    yield id, formats.from_arrow(value)
                    if self.is_partitioned:
                        # PyIceberg reads a double of a manifest with the precision of a float.
                        is_double = pa.types.is_float64(value.type)
                        partition = partitions(hint.parent)[task.file.file_path] if is_double else task.file.partition[0]
                        yield id, formats.from_arrow(pa.scalar(partition, value.type))


def partitions(metadata: Path) -> dict[str, Any]:
    """The partition of each data file."""
    entries = (entry for path in metadata.glob("*.avro") for entry in fastavro.reader(io.BytesIO(path.read_bytes())))
    return {entry["data_file"]["file_path"]: entry["data_file"]["partition"]["v"] for entry in entries if "data_file" in entry}


def routes(home: Path) -> Iterator[Route]:
    return (Iceberg(home, is_partitioned) for is_partitioned in (False, True))
