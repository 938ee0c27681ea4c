#!/usr/bin/env python3
"""Measures SQL over JSON lines: CPU time beside DuckDB with as many threads, and the busiest subtask with a hot key. Needs `pip install duckdb`."""

import argparse
import contextlib
import json
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from pathlib import Path

import duckdb  # type: ignore[import-not-found, unused-ignore]

TABLES, *QUERIES = Path(__file__).with_name("queries.sql").read_text().split("\n\n-- ")
CHECKED_ROWS = 100_000
MEAN_SPEED_MIN = 0.8
SPEED_MIN = 0.35
BUSIEST_SHARE_MAX = 0.4

# `r(i, n, count)` is the n-th pseudo-random number of row i.
ORDERS = """
SELECT i AS id, r(i, 1, {customers}) AS customer, r(i, 2, 2000)::INT AS product, 'region-' || r(i, 3, 12) AS region,
  ['new', 'paid', 'shipped', 'cancelled'][1 + r(i, 4, 4)] AS status, (1 + r(i, 5, 10))::INT AS quantity,
  (r(i, 6, 50000) / 100)::DECIMAL(10, 2) AS amount, r(i, 7, 20000) / 1000 AS weight,
  'https://shop.example/items/' || r(i, 2, 2000) || '?campaign=' || r(i, 8, 100) AS page,
  TIMESTAMP '2026-01-01' + to_milliseconds(i + r(i, 9, 1000)) AS ts
FROM range({rows}) t(i)"""
CUSTOMERS = "SELECT i AS id, 'Customer ' || i AS name, 'segment-' || r(i, 1, 5) AS segment FROM range({customers}) t(i)"
VISITS = """
SELECT 'user-' || r(i, 1, {visitors}) || '@example.com' AS visitor, 'country-' || r(i, 2, 8) AS country,
  '/items/' || r(i, 3, 2000) AS page, 'https://search.example/?q=' || r(i, 4, 5000) AS referrer, r(i, 5, 100000) AS bytes,
  r(i, 6, 2000)::INT AS millis, TIMESTAMP '2026-01-01' + to_milliseconds(i + r(i, 7, 1000)) AS ts
FROM range({rows}) t(i)"""
VISITORS = "SELECT 'user-' || i || '@example.com' AS visitor, 'tariff-' || r(i, 1, 5) AS tariff FROM range({visitors}) t(i)"
HOT_KEY = """hot-key: BIGINT BIGINT DECIMAL(38,2) DOUBLE BIGINT
SELECT k, COUNT(*), SUM(amount), AVG(weight), COUNT(DISTINCT region)
FROM (SELECT *, IF(MOD(id, 10) = 0, customer, 0) AS k FROM orders) GROUP BY k;"""


@dataclass
class Query:
    name: str
    types: list[str]
    ours: str
    theirs: str

    @staticmethod
    def parse(text: str) -> "Query":
        head, body = text.split("\n", 1)
        name, types = head.split(": ")
        statements = body.strip().rstrip(";").split(";")
        return Query(name, types.split(), statements[0], statements[-1])

    def insert(self) -> str:
        columns = ", ".join(f"c{index} {kind}" for index, kind in enumerate(self.types))
        return f"CREATE TABLE results ({columns}) WITH ('connector' = 'blackhole'); INSERT INTO results {self.ours}"


def generate(rows: int) -> None:
    """Writes the files, and gives DuckDB views of them."""
    duckdb.sql("CREATE OR REPLACE MACRO r(i, n, count) AS (hash(i * 16 + n) % count)::BIGINT")
    for table, template in ("orders", ORDERS), ("customers", CUSTOMERS), ("visits", VISITS), ("visitors", VISITORS):
        select = template.format(rows=rows, customers=rows // 20, visitors=rows // 8)
        columns = {name: kind for name, kind, *_ in duckdb.sql(f"DESCRIBE {select}").fetchall()}
        duckdb.sql(
            f"COPY ({select}) TO '{table}.json'; CREATE OR REPLACE VIEW {table} AS FROM read_ndjson('{table}.json', columns={columns})"
        )


def command(program: Path, parallelism: int, statements: str) -> list[str]:
    Path("query.sql").write_text(f"{TABLES}\nSET 'parallelism.default' = '{parallelism}';\n{statements};\n")
    return [str(program), "sql", "--local", "-o", "json", "-f", "query.sql"]


def comparable(value: object) -> object:
    if isinstance(value, datetime):
        return value.isoformat(" ", "milliseconds")
    return round(float(value), 6) if isinstance(value, (float, Decimal)) else value


def has_equal_results(program: Path, parallelism: int, query: Query) -> bool:
    table: Counter[tuple[object, ...]] = Counter()
    script = f"SET 'table.exec.mini-batch.enabled' = 'true'; {query.ours}"
    for line in subprocess.check_output(command(program, parallelism, script)).splitlines():
        if line.startswith(b'{"op"'):
            kind, *values = json.loads(line).values()
            table[tuple(map(comparable, values))] += 1 if kind[0] == "+" else -1
    return table == Counter(tuple(map(comparable, row)) for row in duckdb.sql(query.theirs).fetchall())


def our_seconds(program: Path, parallelism: int, query: Query) -> float:
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    subprocess.check_output(command(program, parallelism, query.insert()))
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before


def their_seconds(query: Query) -> float:
    before = time.process_time()
    duckdb.sql(f"EXPLAIN ANALYZE {query.theirs}").fetchall()  # computes the rows and discards them, as `blackhole` does
    return time.process_time() - before


def busiest_share(program: Path) -> float:
    """Each of the four slots is one thread, with a subtask of the source and one of the aggregate."""
    nanos: dict[Path, int] = {}
    with subprocess.Popen(command(program, 4, Query.parse(HOT_KEY).insert()), stdout=subprocess.DEVNULL) as job:
        while job.poll() is None:
            with contextlib.suppress(OSError):  # a thread has ended
                nanos |= {file: int(file.read_text().split()[0]) for file in Path(f"/proc/{job.pid}/task").glob("*/schedstat")}
            time.sleep(0.005)
    if job.returncode:
        sys.exit("the query with a hot key failed")
    slots = sorted(nanos.values())[-4:]
    return max(slots) / sum(slots)


def compare(program: Path, parallelism: int, queries: list[Query], rounds: int) -> bool:
    """Prints the speed of each query, and returns whether the goals are met."""
    duckdb.sql(f"SET threads = {parallelism}")
    print(f"parallelism {parallelism}")
    speeds = []
    for query in queries:
        ours, theirs = map(min, zip(*((our_seconds(program, parallelism, query), their_seconds(query)) for _ in range(rounds))))
        speeds.append(theirs / ours)
        print(f"{query.name:16} {ours:5.2f} s, DuckDB {theirs:5.2f} s: {theirs / ours:4.0%} of its speed", flush=True)
    mean = statistics.geometric_mean(speeds)
    print(f"geometric mean: {mean:.0%}\n")
    return mean >= MEAN_SPEED_MIN and min(speeds) >= SPEED_MIN


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=lambda path: Path(path).resolve(), help="a release build of perennial")
    parser.add_argument("--rows", type=int, default=2_000_000)
    parser.add_argument("--rounds", type=int, default=3, help="the best run of each engine counts")
    parser.add_argument("--parallelism", type=int, nargs="+", default=[1, 2])
    args = parser.parse_args()
    queries = [Query.parse(text) for text in QUERIES]
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        generate(CHECKED_ROWS)
        for parallelism in args.parallelism:
            if different := [query.name for query in queries if not has_equal_results(args.program, parallelism, query)]:
                sys.exit(f"at parallelism {parallelism}, results differ from DuckDB's: {', '.join(different)}")
        generate(args.rows)
        are_fast = [compare(args.program, parallelism, queries, args.rounds) for parallelism in args.parallelism]
        share = busiest_share(args.program)
    print(f"90 % of the rows on one key: the busiest of four subtasks has {share:.0%} of the CPU time")
    return int(not all(are_fast) or share > BUSIEST_SHARE_MAX)


if __name__ == "__main__":
    sys.exit(main())
