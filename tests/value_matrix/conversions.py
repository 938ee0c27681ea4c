"""The documented conversions: the only ways in which a cell may give another value back. docs/sql-values.md has the same list."""

import contextlib
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from decimal import ROUND_DOWN, ROUND_HALF_UP, Decimal

from sql_types import SqlType
from values import DAY, OFFSET, UNIT_NANOS, Number, Temporal, Value, decimals, readings, same, single

SAME = "same"


@dataclass(frozen=True)
class Context:
    """What a cell's route permits."""

    # The type to which the user has asked to convert the value.
    target: SqlType | None = None
    is_cast: bool = False
    # The store's type.
    column: str = ""
    format: str = ""
    # The value has been read from a text.
    is_parsed: bool = False


def text(sent: Value, got: Value, context: Context) -> bool:
    if sent is None or got is None:
        return False
    if isinstance(sent, str) and isinstance(got, str):
        # Only a column that parses text can spell it in another way.
        return "json" in context.column and any(same(a, b) for a in [sent, *readings(sent)] for b in readings(got))
    if "json" in context.column and context.target is None and isinstance(got, str) and isinstance(sent, bool | Decimal | list):
        # JSON has these types itself.
        return False
    parsed = replace(context, is_parsed=True)
    if isinstance(sent, str) and any(not isinstance(value, str) and explain(value, got, parsed) for value in readings(sent)):
        return True
    if isinstance(got, str) and any(not isinstance(value, str) and explain(sent, value, context) for value in readings(got)):
        return True
    if isinstance(sent, str) and isinstance(got, Temporal) and context.is_cast and sent.isdigit():
        return any(same(value, got) for start in (f"{sent:0>4}-01-01", f"{sent:0>2}:00") for value in readings(start))
    # The bytes of a text are that text.
    with contextlib.suppress(UnicodeDecodeError):
        if isinstance(sent, bytes) != isinstance(got, bytes):
            return (
                explain(sent.decode() if isinstance(sent, bytes) else sent, got.decode() if isinstance(got, bytes) else got, context)
                is not None
            )
    return isinstance(got, str) and is_cast_of_collection(sent, got, context)


def is_cast_of_collection(sent: Value, got: str, context: Context) -> bool:
    """`CAST` separates the parts of a collection with `, ` and quotes nothing."""
    if not context.is_cast or not isinstance(sent, list | dict):
        return False
    is_map = got.startswith("{")
    parts = got[1:-1].split(", ") if sent else []
    items = [sent[part.partition("=")[0]] for part in parts] if is_map and isinstance(sent, dict) else sent
    texts = [part.partition("=")[2] if is_map else part for part in parts]
    pairs = zip(items.values() if isinstance(items, dict) else items, texts, strict=False)
    return len(parts) == len(sent) and all(part == "NULL" if item is None else explain(item, part, context) for item, part in pairs)


def booleans(sent: Value, got: Value, _: Context) -> bool:
    return any(isinstance(flag, bool) and same(Decimal(flag), number) for flag, number in ((sent, got), (got, sent)))


def casts(value: Value, target: SqlType, is_cast: bool) -> Iterator[Value]:
    """What the manual says that `CAST` makes of a value that is in range."""
    if isinstance(value, Number):
        for number in (number for number in decimals(value) if number.is_finite()):
            if target.variant == "Decimal":
                yield number.quantize(Decimal(1).scaleb(-target.digits), ROUND_HALF_UP)
            elif target.variant in ("Float", "Double"):
                with contextlib.suppress(OverflowError):
                    if abs(float(number)) != float("inf"):
                        yield single(float(number)) if target.variant == "Float" else float(number)
            elif target.family == "number" and is_cast:
                yield number.to_integral_value(ROUND_DOWN)
        if target.variant == "Boolean":
            yield not same(value, Decimal(0))
    elif isinstance(value, Temporal) and target.family == "time":
        nanos = value.nanos - value.nanos % (DAY if target.variant == "Date" else 10 ** (9 - target.digits))
        if target.variant == "Time":
            yield Temporal("time", nanos % DAY)
        elif value.kind != "time" or is_cast:
            yield Temporal("timestamp", nanos)


def declared_types(sent: Value, got: Value, context: Context) -> bool:
    return context.target is not None and any(same(value, got) for value in casts(sent, context.target, context.is_cast))


def padding(sent: Value, got: Value, context: Context) -> bool:
    if not re.match(r"(char|binary)\(", context.column):
        return False
    if isinstance(sent, str) and isinstance(got, str):
        return sent.rstrip(" ") == got.rstrip(" ")
    if isinstance(got, bytes) and got.endswith(b"\0"):
        return explain(sent, got[:-1], context) is not None
    return isinstance(sent, bytes) and isinstance(got, str) and sent.rstrip(b" ") == got.encode()


def time_zones(sent: Value, got: Value, context: Context) -> bool:
    """The servers of the matrix run in UTC."""
    if not isinstance(sent, Temporal) or not isinstance(got, Temporal) or (sent.kind == "instant") == (got.kind == "instant"):
        return False
    is_file = "avro" in context.format or context.format == "parquet"
    is_zoneless = {sent.kind, got.kind} & {"date", "time"} or context.is_parsed
    in_utc = Temporal("timestamp", sent.nanos + (-OFFSET if sent.kind == "instant" else OFFSET))
    return bool(is_file or is_zoneless) and (same(in_utc, got) or declared_types(in_utc, got, context))


def stored_numbers(sent: Value, got: Value, context: Context) -> bool:
    def is_stored_as(value: Value, stored: Value) -> bool:
        if isinstance(value, Temporal) and isinstance(stored, Decimal | bool):
            column_unit = re.search(r"micros|us|ns", context.column)
            unit = DAY if value.kind == "date" else UNIT_NANOS[column_unit[0] if column_unit else "ms"]
            return value.nanos - OFFSET * (value.kind == "instant") == stored * unit
        if isinstance(value, Decimal) and isinstance(stored, bytes) and context.column.startswith("decimal"):
            return value.as_tuple().digits == Decimal(int.from_bytes(stored, signed=True)).as_tuple().digits
        return False

    return context.format in ("avro", "parquet") and (is_stored_as(sent, got) or is_stored_as(got, sent))


def empty_csv_fields(sent: Value, got: Value, context: Context) -> bool:
    def is_empty(value: Value) -> bool:
        return value in (None, "", b"", [], [None], [""])

    return context.format == "csv" and is_empty(sent) and is_empty(got)


CONVERSIONS: dict[str, Callable[[Value, Value, Context], bool]] = {
    "Declared types": declared_types,
    "Booleans": booleans,
    "Padding": padding,
    "Time zones": time_zones,
    "Stored numbers": stored_numbers,
    "Empty CSV fields": empty_csv_fields,
    "Text": text,
}


def explain(sent: Value, got: Value, context: Context) -> str | None:
    """`SAME`, or the conversion that has made `got` of `sent`. `None` is a fault."""
    if same(sent, got):
        return SAME
    parts: list[tuple[str, Value, Value]] = []
    if isinstance(sent, list) and isinstance(got, list) and len(sent) == len(got):
        parts = [("", a, b) for a, b in zip(sent, got, strict=True)]
    elif isinstance(sent, dict) and isinstance(got, dict) and sent.keys() == got.keys():
        parts = [(key, sent[key], got[key]) for key in sent]
    if parts:
        target = context.target
        found = [explain(a, b, replace(context, target=target.part(key) if target and target.parts else None)) for key, a, b in parts]
        return None if None in found else next(name for name in found if name != SAME)
    return next((name for name, applies in CONVERSIONS.items() if applies(sent, got, context)), None)
