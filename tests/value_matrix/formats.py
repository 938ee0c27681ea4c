"""Readers of the formats that share no code with the product."""

import io
import re
import struct
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import fastavro  # type: ignore[import-not-found, unused-ignore]
import pyarrow as pa  # type: ignore[import-not-found, import-untyped, unused-ignore]
from sql_types import SqlType
from values import DAY, OFFSET, UNIT_NANOS, Single, Temporal, Value

# Python's times have no nanoseconds.
fastavro.read.LOGICAL_READERS.clear()
fastavro.write.LOGICAL_WRITERS.clear()

NOT_IN_CSV = ("Map", "Multiset")
NOT_IN_RAW = ("Decimal", "Date", "Time", "Timestamp", "TimestampLtz", "Array", "Map", "Multiset", "Row")


def from_avro(data: Any, schema: Any) -> Value:
    if data is None:
        return None
    if isinstance(schema, list):
        return from_avro(data, schema[-1])
    details = schema if isinstance(schema, dict) else {"type": schema}
    kind, _, unit = str(details.get("logicalType", details["type"])).rpartition("-")
    match kind or unit:
        case "record":
            return {field["name"]: from_avro(data[field["name"]], field["type"]) for field in details["fields"]}
        case "array":
            return [from_avro(item, details["items"]) for item in data]
        case "map":
            return {key: from_avro(item, details["values"]) for key, item in data.items()}
        case "int" | "long":
            return Decimal(data)
        case "float":
            return Single(data)
        case "decimal":
            return Decimal(int.from_bytes(data, signed=True)).scaleb(-details["scale"])
        case "date":
            return Temporal("date", data * DAY)
        case "time":
            return Temporal("time", data * UNIT_NANOS[unit])
        case "timestamp":
            return Temporal("instant", data * UNIT_NANOS[unit] + OFFSET)
        case "local-timestamp":
            return Temporal("timestamp", data * UNIT_NANOS[unit])
    unchanged: Value = data
    return unchanged


def avro_message(message: bytes, schema: Any) -> Any:
    return from_avro(fastavro.schemaless_reader(io.BytesIO(message), schema), schema)


def avro_file(path: Path) -> Iterator[Any]:
    reader = fastavro.reader(io.BytesIO(path.read_bytes()))
    return (from_avro(record, reader.writer_schema) for record in reader)


def avro_record(name: str, fields: dict[str, Any]) -> Any:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": ["null", schema]} for key, schema in fields.items()]}


def avro_schema(sql_type: SqlType) -> Any:
    """As Flink derives it."""
    match sql_type.variant:
        case "TinyInt" | "SmallInt" | "Int":
            return "int"
        case "BigInt":
            return "long"
        case "Decimal":
            return {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": sql_type.digits}
        case "Date":
            return {"type": "int", "logicalType": "date"}
        case "Time":
            return {"type": "int", "logicalType": "time-millis"}
        case "Timestamp" | "TimestampLtz":
            return {"type": "long", "logicalType": "timestamp-" + {3: "millis", 6: "micros", 9: "nanos"}[sql_type.digits]}
        case "Array":
            return {"type": "array", "items": ["null", avro_schema(sql_type.part(""))]}
        case "Map" | "Multiset":
            return {"type": "map", "values": ["null", avro_schema(sql_type.part(""))]}
        case "Row":
            return avro_record("nested", {key: avro_schema(part) for key, part in sql_type.parts.items()})
    return sql_type.variant.lower()


def from_arrow(scalar: Any) -> Value:
    kind = scalar.type
    if not scalar.is_valid:
        return None
    if pa.types.is_map(kind):
        return {entry["key"].as_py(): from_arrow(entry["value"]) for entry in scalar.values}
    if pa.types.is_struct(kind):
        return {key: from_arrow(item) for key, item in scalar.items()}
    if pa.types.is_nested(kind):
        return [from_arrow(item) for item in scalar.values]
    if pa.types.is_date(kind):
        return Temporal("date", scalar.value * DAY)
    if pa.types.is_time(kind):
        return Temporal("time", scalar.value * UNIT_NANOS[kind.unit])
    if pa.types.is_timestamp(kind):
        nanos = scalar.value * UNIT_NANOS[kind.unit]
        return Temporal("instant", nanos + OFFSET) if kind.tz else Temporal("timestamp", nanos)
    if pa.types.is_integer(kind):
        return Decimal(scalar.as_py())
    unchanged: Value = scalar.as_py()
    return Single(scalar.as_py()) if pa.types.is_float32(kind) else unchanged


def csv_rows(data: bytes) -> Iterator[tuple[int, str]]:
    """The id, and the last field with its quotes, which Python's reader would drop."""
    rows = re.findall(r'\d+,(\d+),("(?:[^"]|"")*"|[^,"\r\n]*)(?:\n|\Z)', data.decode())
    return ((int(id), field) for id, field in rows)


def from_csv(field: str, sql_type: SqlType, null: str) -> Value:
    if field == null:
        return None
    return from_unquoted(field[1:-1].replace('""', '"') if field.startswith('"') else field, sql_type, null)


def from_unquoted(field: str, sql_type: SqlType, null: str) -> Value:
    def element(text: str, part: SqlType) -> Value:
        return None if text == null else part.decode(text)

    if sql_type.variant == "Array":
        return [element(item, sql_type.part("")) for item in field.split(";") if field]
    if sql_type.variant == "Row":
        return {key: element(item, part) for (key, part), item in zip(sql_type.parts.items(), field.split(";"), strict=True)}
    return sql_type.decode(field)


def from_raw(message: bytes | None, sql_type: SqlType) -> Value:
    if message is None or sql_type.variant == "Bytes":
        return message
    match sql_type.variant:
        case "String":
            return message.decode()
        case "Boolean":
            return {b"\0": False, b"\1": True}[message]
        case "Float":
            return Single(*struct.unpack(">f", message))
        case "Double":
            return float(*struct.unpack(">d", message))
    return Decimal(int.from_bytes(message, signed=True))
