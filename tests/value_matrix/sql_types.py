"""Every SQL type with its edge values."""

import base64
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

from values import Temporal, Value, interval, single, temporal


@dataclass(frozen=True)
class Edge:
    # An expression of the type.
    sql: str
    value: Value


@dataclass(eq=False)
class SqlType:
    name: str
    # The variant of `DataType` in the product.
    variant: str
    # Types of one family get all of each other's edge values, and others only the first.
    family: str
    # The first is an ordinary value, which no route of the type may refuse.
    edges: list[Edge]
    # Of the fraction.
    digits: int = 0
    # Of an array, a map or a row.
    parts: dict[str, "SqlType"] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if not self.is_interval:
            self.edges.append(Edge(f"CAST(NULL AS {self.name})", None))

    @property
    def is_interval(self) -> bool:
        """No column can be declared as an interval."""
        return self.family == "interval"

    def part(self, key: str) -> "SqlType":
        return self.parts.get(key) or self.parts[""]

    def decode(self, data: Any) -> Value:
        """The value of parsed JSON or of a field of CSV, in the documented spelling of this type."""
        if isinstance(data, list) and self.parts:
            return [self.part("").decode(item) for item in data]
        if isinstance(data, dict) and self.parts:
            return {key: self.part(key).decode(item) for key, item in data.items()}
        if data is None or self.family == "text":
            unchanged: Value = data
            return unchanged
        match self.variant:
            case "Boolean":
                return {"true": True, "false": False}[str(data).lower()]
            case "Float":
                return single(float(data))
            case "Double":
                return float(data)
            case "Bytes":
                return base64.b64decode(data, validate=True)
            case "Date" | "Time" | "Timestamp":
                return temporal(data)
            case "TimestampLtz":
                return Temporal("instant", temporal(data).nanos)
        return interval(data) if self.is_interval else Decimal(data)


def quote(text: str) -> str:
    escaped = "".join(char if " " <= char <= "~" and char not in "\\'" else f"\\+{ord(char):06X}" for char in text)
    return f"'{text}'" if escaped == text else f"U&'{escaped}'"


def cast_from_texts(name: str, variant: str, family: str, texts: list[str], digits: int = 0) -> SqlType:
    sql_type = SqlType(name, variant, family, [], digits)
    sql_type.edges[:0] = [Edge(f"CAST({quote(text)} AS {name})", sql_type.decode(text)) for text in texts]
    return sql_type


def integer(name: str, variant: str, bits: int, *more: int) -> SqlType:
    return cast_from_texts(name, variant, "number", [str(number) for number in (12, -(2 ** (bits - 1)), 2 ** (bits - 1) - 1, *more)])


def timestamp(name: str, variant: str, digits: int, *texts: str) -> SqlType:
    return cast_from_texts(f"{name}({digits})", variant, "time", ["2024-02-29 10:11:12", *texts], digits)


def array(element: SqlType, *lists: list[int]) -> SqlType:
    """The lists have indexes of the element's edges."""
    edges = [[element.edges[index] for index in indexes] for indexes in lists]
    arrays = [Edge(f"ARRAY[{', '.join(edge.sql for edge in items)}]", [edge.value for edge in items]) for items in edges]
    empty = Edge(f"ARRAY_SLICE({arrays[0].sql}, 9)", [])
    return SqlType(f"ARRAY<{element.name}>", "Array", "array", [*arrays, empty], parts={"": element})


BOOLEAN = cast_from_texts("BOOLEAN", "Boolean", "boolean", ["true", "false"])
INT = integer("INT", "Int", 32, 1)
DOUBLE = cast_from_texts(
    "DOUBLE", "Double", "number", ["1.5", "0.1", "0.30000000000000004", "-1.7976931348623157E308", "4.9E-324", "NaN", "-Infinity"]
)
FLOAT = cast_from_texts("FLOAT", "Float", "number", ["1.5", "0.1", "3.4028235E38", "1.4E-45", "NaN", "Infinity"])
NARROW_DECIMAL = cast_from_texts("DECIMAL(5, 2)", "Decimal", "number", ["1.50", "-999.99", "100.00"], 2)
WIDE_DECIMAL = cast_from_texts("DECIMAL(38, 10)", "Decimal", "number", ["1.5", "9" * 28 + "." + "9" * 10, "-0.0000000001", "1.005"], 10)
# Texts that a column of another type parses.
LITERALS = ("12", "1.005", "1e400", "2024-02-30", "2024-02-29 10:11:12.1234567")
STRING = cast_from_texts(
    "STRING",
    "String",
    "text",
    [
        *("a", "", " ", "abc  ", "é🌊", "a,b;\"c'\\", "a\r\nb\n", "a\0b", "NULL", "null", "\\x41", "../a=%2F", "__DEFAULT_PARTITION__"),
        *(*LITERALS, '{"a": 0.10000000000000000001}', "x" * 70),
    ],
)
BYTES = SqlType("BYTES", "Bytes", "bytes", [Edge(f"x'{data.hex()}'", data) for data in (b"ab", b"", b"\0\xff\n", b"\\x41", b"a\r")])
NANOSECONDS = timestamp("TIMESTAMP", "Timestamp", 9, "2024-02-29 10:11:12.123456789", "1969-12-31 23:59:59.999999", "9999-12-31 00:00:00")
MILLISECONDS = timestamp("TIMESTAMP", "Timestamp", 3, "0001-01-02 00:00:00", "1969-12-31 23:59:59.999", "9999-12-30 23:59:59.999")
ROW = "ROW<a INT, b STRING>"

TYPES = [
    BOOLEAN,
    integer("TINYINT", "TinyInt", 8),
    integer("SMALLINT", "SmallInt", 16),
    INT,
    integer("BIGINT", "BigInt", 64, 2**53 + 1),
    FLOAT,
    DOUBLE,
    NARROW_DECIMAL,
    WIDE_DECIMAL,
    STRING,
    BYTES,
    cast_from_texts("DATE", "Date", "time", ["2024-02-29", "0001-01-01", "1582-10-10", "9999-12-31"]),
    cast_from_texts("TIME(3)", "Time", "time", ["10:11:12", "00:00:00", "23:59:59.999"], 3),
    MILLISECONDS,
    NANOSECONDS,
    timestamp("TIMESTAMP_LTZ", "TimestampLtz", 6, "1970-01-01 05:29:59.999999", "2038-01-19 08:44:08", "9999-12-30 00:00:00.5"),
    SqlType("INTERVAL YEAR TO MONTH", "IntervalMonths", "interval", [Edge("INTERVAL '-99-11' YEAR TO MONTH", Decimal(-1199))]),
    SqlType(
        "INTERVAL DAY TO SECOND", "IntervalMillis", "interval", [Edge("INTERVAL '99 00:00:00.001' DAY TO SECOND", Decimal(8553600001))]
    ),
    array(STRING, [0, 4], [1], [3, 5, 8], [0, -1]),
    array(WIDE_DECIMAL, [0], [1, 3], [-1]),
    array(NANOSECONDS, [0], [1]),
    SqlType(
        "MAP<STRING, DOUBLE>",
        "Map",
        "map",
        [
            Edge("MAP['a', 1.5E0]", {"a": 1.5}),
            Edge("MAP['', CAST('NaN' AS DOUBLE), 'A', CAST(NULL AS DOUBLE), 'a', 1E-1]", {"": float("nan"), "A": None, "a": 0.1}),
        ],
        parts={"": DOUBLE},
    ),
    SqlType(
        "MULTISET<STRING>",
        "Multiset",
        "multiset",
        [Edge("(SELECT COLLECT(x) FROM (VALUES ('a'), (''), ('a')) AS t (x))", {"a": Decimal(2), "": Decimal(1)})],
        parts={"": INT},
    ),
    SqlType(
        ROW,
        "Row",
        "row",
        [
            Edge(f"CAST(ROW(1, 'a') AS {ROW})", {"a": Decimal(1), "b": "a"}),
            Edge(f"CAST(ROW(2, 'a;b') AS {ROW})", {"a": Decimal(2), "b": "a;b"}),
            Edge(f"CAST(ROW(CAST(NULL AS INT), CAST(NULL AS STRING)) AS {ROW})", {"a": None, "b": None}),
        ],
        parts={"a": INT, "b": STRING},
    ),
]
DECLARABLE = [sql_type for sql_type in TYPES if not sql_type.is_interval]
