"""Writes the same orders with pyarrow, pandas, DuckDB and Spark. Needs pyarrow, pandas, duckdb, pyspark and Java.

With a file as its argument it writes nothing, and checks that pyarrow reads these orders from the file. That needs pyarrow alone.
"""

import datetime
import decimal
import pathlib
import shutil
import sys
import tempfile

import pyarrow as pa
import pyarrow.parquet as pq

here = pathlib.Path(__file__).parent
at = datetime.datetime(2026, 12, 21, 12, 30, 0, 123456)
orders = pa.table(
    {
        "id": pa.array([1, 2, 3], pa.int64()),
        "product": ["Kaffee ☕", "Tea", ""],
        "price": pa.array([decimal.Decimal("-19.90"), None, decimal.Decimal("1200.05")], pa.decimal128(10, 2)),
        "quantity": pa.array([7, None, 2**32 - 1], pa.uint32()),
        "weight": [0.5, None, 1e300],
        "is_paid": [True, False, None],
        "day": pa.array([datetime.date(1969, 12, 31), datetime.date(2026, 12, 21), None]),
        "at": pa.array([at, None, datetime.datetime(1969, 12, 31, 23, 59, 59)], pa.timestamp("us")),
        "tags": [["new", None], [], None],
        "lines": pa.array(
            [[{"name": "a", "counts": [1, 2]}, {"name": "b", "counts": []}], None, [{"name": "c", "counts": None}]],
            pa.list_(pa.struct([("name", pa.string()), ("counts", pa.list_(pa.int32()))])),
        ),
        "ratings": pa.array([[("x", 1), ("y", None)], [], None], pa.map_(pa.string(), pa.int8())),
        "not_read": ["?"] * 3,
    }
)


def check(file):
    found = pq.read_table(file)
    assert found.schema.field("at").type == pa.timestamp("us", "UTC"), found.schema
    found = found.set_column(found.column_names.index("at"), "at", found["at"].cast(pa.timestamp("us")))
    expected = orders.drop_columns("not_read").to_pylist()
    assert found.to_pylist() == expected, f"{found.to_pylist()}\nare not\n{expected}"
    print(f"pyarrow {pa.__version__} reads the same {len(expected)} orders")


def write():
    import duckdb
    from pyspark.sql import SparkSession

    pq.write_table(orders, here / "pyarrow.parquet", compression="zstd", data_page_version="2.0", row_group_size=2)
    orders.to_pandas().to_parquet(here / "pandas.parquet", schema=orders.schema)
    duckdb.sql(f"COPY orders TO '{here}/duckdb.parquet' (FORMAT parquet, COMPRESSION zstd)")
    builder = SparkSession.builder.master("local").config("spark.ui.enabled", "false")
    spark = builder.config("spark.sql.session.timeZone", "UTC").getOrCreate()
    with tempfile.TemporaryDirectory() as out:
        table = spark.read.parquet(str(here / "pandas.parquet"))
        table.withColumn("at", table["at"].cast("timestamp")).write.mode("overwrite").parquet(out)
        shutil.copy(next(pathlib.Path(out).glob("part-*.parquet")), here / "spark.parquet")


if len(sys.argv) > 1:
    check(sys.argv[1])
else:
    write()
