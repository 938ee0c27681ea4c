"""Checks that fastavro, pyarrow and DuckDB read the files of ../round_trip.rs with the right values and logical types.

other_readers.py DIRECTORY
"""

import json
import struct
import sys
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import duckdb
import fastavro
import pyarrow.parquet

# For each file: what makes a Python value of the JSON, and the types in Arrow and DuckDB.
# Python has neither nanoseconds nor years above 9999, so `timestamp_ns` and `far_date` are left out.
# So is `legacy_timestamp`: DuckDB reads the deprecated TIMESTAMP_MILLIS without a time zone.
TYPES: dict[str, tuple[Callable[[Any], Any], str, str]] = {
    "bool": (bool, "bool", "BOOLEAN"),
    "int8": (int, "int8", "TINYINT"),
    "int32": (int, "int32", "INTEGER"),
    "int64": (int, "int64", "BIGINT"),
    "uint64": (int, "uint64", "UBIGINT"),
    "float": (lambda number: struct.unpack("f", struct.pack("f", number))[0], "float", "FLOAT"),
    "double": (float, "double", "DOUBLE"),
    "decimal4": (Decimal, "decimal128(4, 2)", "DECIMAL(4,2)"),
    "decimal28": (Decimal, "decimal128(28, 2)", "DECIMAL(28,2)"),
    "date": (date.fromisoformat, "date32[day]", "DATE"),
    "time_ms": (time.fromisoformat, "time32[ms]", "TIME"),
    "time_us": (time.fromisoformat, "time64[us]", "TIME"),
    "timestamp_ms": (datetime.fromisoformat, "timestamp[ms, tz=UTC]", "TIMESTAMP WITH TIME ZONE"),
    "timestamp_us": (datetime.fromisoformat, "timestamp[us, tz=UTC]", "TIMESTAMP WITH TIME ZONE"),
    "local_us": (datetime.fromisoformat, "timestamp[us]", "TIMESTAMP"),
    "string": (str, "string", "VARCHAR"),
    "address": (str, "string", "VARCHAR"),
    "uuid": (UUID, "extension<arrow.uuid>", "UUID"),
    "enum": (str, "string", "VARCHAR"),
    "bytes": (bytes, "binary", "BLOB"),
    "list": (list, "list<element: struct<value: int32> not null>", 'STRUCT("value" INTEGER)[]'),
    "map": (dict, "map<string, int64 ('value')>", "MAP(VARCHAR, BIGINT)"),
}


def differences(path: Path) -> list[str]:
    convert, arrow_type, duckdb_type = TYPES[path.name]
    text = path.with_suffix(".json").read_text()
    expected = []
    while text:
        row, end = json.JSONDecoder().raw_decode(text)
        expected.append(None if row["value"] is None else convert(row["value"]))
        text = text[end:]
    with path.with_suffix(".avro").open("rb") as file:
        avro: list[Any] = list(fastavro.reader(file))
    column = pyarrow.parquet.read_table(path.with_suffix(".parquet"))["value"]
    table = duckdb.read_parquet(str(path.with_suffix(".parquet")))
    checks = {
        "fastavro's values": [row["value"] for row in avro] == expected,
        "pyarrow's values": column.to_pylist(maps_as_pydicts="strict") == expected,
        "DuckDB's values": [value for (value,) in table.fetchall()] == expected,
        f"pyarrow's type {column.type}": str(column.type) == arrow_type,
        f"DuckDB's type {table.types[0]}": str(table.types[0]) == duckdb_type,
    }
    return [f"{path.name}: {what}" for what, is_right in checks.items() if not is_right]


if wrong := [line for name in TYPES for line in differences(Path(sys.argv[1]) / name)]:
    sys.exit("\n".join(wrong))
print(f"{len(TYPES)} types have the same values and logical types in all three readers")
