"""The judge's own model of values, their equality and their texts. It shares no code with the product."""

import contextlib
import datetime
import decimal
import json
import math
import re
import struct
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Literal, TypeAlias

decimal.DefaultContext.prec = 1000
decimal.setcontext(decimal.DefaultContext)

SECOND = 10**9
DAY = 86_400 * SECOND
UNIT_NANOS = {"ms": 10**6, "millis": 10**6, "us": 1000, "micros": 1000, "ns": 1, "nanos": 1}
# The session's time zone differs from UTC and from the servers', so that a value in the wrong one shows.
ZONE = "+05:30"
OFFSET = 19_800 * SECOND

TemporalKind: TypeAlias = Literal["date", "time", "timestamp", "instant"]


@dataclass(frozen=True)
class Temporal:
    kind: TemporalKind
    # Since 1970 or since midnight. An instant has its local time in the session's zone.
    nanos: int


@dataclass(frozen=True)
class Single:
    """A 32-bit float."""

    number: float


Number: TypeAlias = Decimal | float | Single
# A row is a dictionary of its fields, a multiset one of its counts, and an interval its months or milliseconds.
Value: TypeAlias = "bool | Number | str | bytes | Temporal | list[Value] | dict[str, Value] | None"


def single(number: float) -> Single:
    """Raises `OverflowError` if the number is too large."""
    return Single(struct.unpack(">f", struct.pack(">f", number))[0])


def decimals(number: Number) -> set[Decimal]:
    """A float stands for its exact value, and for the shortest decimal that selects it."""
    if isinstance(number, Decimal):
        return {number}
    if isinstance(number, float):
        return {Decimal(number), Decimal(repr(number))}
    for digits in range(9):
        text = f"{number.number:.{digits}e}"
        with contextlib.suppress(OverflowError):
            if single(float(text)) == number:
                break
    return decimals(number.number) | {Decimal(text)}


def is_nan(number: Number) -> bool:
    return math.isnan(number.number if isinstance(number, Single) else number)


def same(a: Value, b: Value) -> bool:
    """Numbers are equal across their types, and a date equals its midnight."""
    if isinstance(a, Number) and isinstance(b, Number):
        return is_nan(a) and is_nan(b) or not decimals(a).isdisjoint(decimals(b))
    if isinstance(a, Temporal) and isinstance(b, Temporal):
        return a.nanos == b.nanos and (a.kind == "time") == (b.kind == "time")
    if isinstance(a, list) and isinstance(b, list):
        return len(a) == len(b) and all(map(same, a, b))
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(same(a[key], b[key]) for key in a)
    return type(a) is type(b) and a == b


def parse_json(text: str | bytes) -> Any:
    return json.loads(text, parse_int=Decimal, parse_float=Decimal)


TEMPORAL = re.compile(
    r"(?:(\d{4}|\+\d{6,})-(\d\d)-(\d\d))?[ T]?(?:(\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?(Z|[+-]\d\d(?::\d\d)?(?::\d\d)?)?)?"
)


def temporal(text: str) -> Temporal:
    """Raises `ValueError` unless the text is a date, a time or both in ISO 8601's order."""
    match = TEMPORAL.fullmatch(text)
    if not match or not (match[1] or match[4]):
        raise ValueError(text)
    year, month, day, hour, minute, second, fraction, offset = match.groups()
    # Python's dates end in 9999, but the calendar repeats itself every 400 years.
    cycles, year_of_cycle = divmod(int(year or 1970) - 1600, 400)
    date = datetime.date(1600 + year_of_cycle, int(month or 1), int(day or 1))
    nanos = ((date - datetime.date(1970, 1, 1)).days + cycles * 146_097) * DAY
    if not hour:
        return Temporal("date", nanos)
    nanos += (int(hour) * 3600 + int(minute) * 60 + int(second or 0)) * SECOND + int((fraction or "").ljust(9, "0"))
    if not year:
        return Temporal("time", nanos)
    if not offset:
        return Temporal("timestamp", nanos)
    seconds = sum(int(part) * unit for part, unit in zip(re.findall(r"\d\d", offset), (3600, 60, 1), strict=False))
    return Temporal("instant", nanos + OFFSET + (seconds if offset[0] == "-" else -seconds) * SECOND)


def interval(text: str) -> Decimal:
    """Months of `+1-02`, or milliseconds of `+1 10:00:00.000`."""
    match = re.fullmatch(r"([+-])(\d+)(?:-(\d\d)| (.+))", text)
    if not match:
        raise ValueError(text)
    length = int(match[2]) * 12 + int(match[3]) if match[3] else (int(match[2]) * DAY + temporal(match[4]).nanos) // 10**6
    return Decimal(f"{match[1]}{length}")


def postgres_array(text: str) -> Value:
    def token(match: re.Match[str]) -> str:
        if match[1] is not None:
            return json.dumps(re.sub(r"\\(.)", r"\1", match[1], flags=re.DOTALL))
        return {"{": "[", "}": "]", ",": ",", "NULL": "null"}.get(match[0]) or json.dumps(match[0])

    if not text.startswith("{"):
        raise ValueError(text)
    array: Value = json.loads(re.sub(r'"((?:[^"\\]|\\.)*)"|[{},]|[^{},"]+', token, text, flags=re.DOTALL))
    return array


def readings(text: str) -> list[Value]:
    """All values that the text spells."""
    flags = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}
    found: list[Value] = []
    readers: list[Callable[[], Value]] = [
        lambda: Decimal(text),
        lambda: flags[text.strip().lower()],
        lambda: temporal(text.strip()),
        lambda: interval(text),
        lambda: bytes.fromhex(text[2:] if text.startswith("\\x") else "not hexadecimal"),
        lambda: parse_json(text),
        lambda: postgres_array(text),
    ]
    for read in readers:
        with contextlib.suppress(ValueError, KeyError, ArithmeticError):
            found.append(read())
    return found
