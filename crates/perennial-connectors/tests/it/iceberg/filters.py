"""Compares PyIceberg's filtered scans with the same filters in Python."""

import json
import operator

import pyarrow.parquet
from pyiceberg import expressions

COMPARISONS = [
    (expressions.EqualTo, operator.eq),
    (expressions.LessThan, operator.lt),
    (expressions.GreaterThan, operator.gt),
]


def text(value):
    if isinstance(value, bytes):
        return value.decode()
    return None if value is None else str(value)


def filters(column, rows):
    """Yields each filter with the ids of the rows that match it."""
    values = {row["id"]: row[column] for row in rows if row[column] is not None}
    yield expressions.NotNull(column), set(values)
    yield expressions.IsNull(column), {row["id"] for row in rows} - set(values)
    for literal in {text(value): value for value in values.values()}.values():
        if text(literal) == "nan":
            yield expressions.IsNaN(column), {key for key, value in values.items() if text(value) == "nan"}
            continue
        for expression, holds in COMPARISONS:
            yield expression(column, literal), {key for key, value in values.items() if holds(value, literal)}


def check_table(table, written):
    rows = sorted(table.scan().to_arrow().to_pylist(), key=lambda row: row["id"])
    assert len(rows) == int(table.current_snapshot().summary["total-records"])
    for row, expected in zip(rows, written):
        assert all(text(row[column]) == text(value) for column, value in expected.items()), (row, expected)
    paths = [task.file.file_path for task in table.scan().plan_files()]
    ids = {path: pyarrow.parquet.read_table(path.removeprefix("file://"))["id"].to_pylist() for path in paths}
    sources = {field.source_id for field in table.spec().fields}
    for field in table.schema().fields[1:]:
        if sources and field.field_id not in sources:
            continue
        if sources and str(field.field_type) == "uuid":
            # PyIceberg compares a UUID partition with the bytes of the literal, so its filters match no such partition.
            for file in (task.file for task in table.scan().plan_files()):
                assert {rows[key][field.name] for key in ids[file.file_path]} == {file.partition[len(sources) - 1]}
            continue
        has_pruned = False
        for condition, matching in filters(field.name, rows):
            scan = table.scan(condition, ("id",))
            planned = {key for task in scan.plan_files() for key in ids[task.file.file_path]}
            assert matching <= planned, (table.name(), condition, matching, planned)
            # Arrow cannot compare UUIDs.
            if isinstance(condition, expressions.EqualTo) and str(field.field_type) != "uuid":
                assert sorted(scan.to_arrow()["id"].to_pylist()) == sorted(matching), (table.name(), condition)
                has_pruned |= any(row[field.name] is not None and row["id"] not in planned for row in rows)
        assert has_pruned or str(field.field_type) == "uuid", (table.name(), field)


def check(catalog, written):
    names = catalog.list_tables("db")
    for name in names:
        check_table(catalog.load_table(name), json.loads(written))
    print(len(names), "tables")
