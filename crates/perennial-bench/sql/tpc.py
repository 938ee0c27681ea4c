#!/usr/bin/env python3
"""Runs TPC-H or TPC-DS in batch mode, and compares each result and its order with DuckDB's.

    pip install duckdb-extensions duckdb-extension-tpch duckdb-extension-tpcds
    crates/perennial-bench/sql/tpc.py target/release/perennial tpch --scale 0.1 --runs 3

DuckDB generates the data and has the queries. Both engines read the same CSV files. Rows that tie in the ORDER BY may come in any
order, and a LIMIT may keep any of them. The exit code is 1 if a result differs or a query fails in only some runs.
"""

import argparse
import json
import re
import resource
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from pathlib import Path

import duckdb  # type: ignore[import-not-found, unused-ignore]
from duckdb_extensions import import_extension  # type: ignore[import-not-found, import-untyped, unused-ignore]

Value = str | float | None
Row = tuple[Value, ...]

# Flink's quotients and averages of decimals have 6 digits after the point, and DuckDB's are floats.
TOLERANCE = 1e-5
EQUAL = "equal"


@dataclass
class Expected:
    """The rows without the LIMIT, in groups that tie in the ORDER BY, and the number of rows with it."""

    ties: list[list[Row]]
    count: int


class Reference:
    """DuckDB over the generated files."""

    def __init__(self, suite: str, scale: float, folder: Path) -> None:
        import_extension(suite)
        generator = duckdb.connect()
        generator.sql(f"LOAD {suite}; CALL {'dbgen' if suite == 'tpch' else 'dsdgen'}(sf = {scale})")
        self.queries: list[tuple[int, str]] = generator.sql(f"SELECT query_nr, query FROM {suite}_queries()").fetchall()
        # In Flink, null is the least value.
        self.db = duckdb.connect(config={"threads": 1, "default_null_order": "nulls_first_on_asc_last_on_desc"})
        self.declarations: dict[str, str] = {}
        for (table,) in generator.sql("SHOW TABLES").fetchall():
            columns = {name: kind for name, kind, *_ in generator.sql(f"DESCRIBE {table}").fetchall()}
            path = folder / f"{table}.csv"
            generator.sql(f"COPY {table} TO '{path}' (HEADER false)")
            self.db.sql(f"CREATE TABLE {table} AS FROM read_csv('{path}', header = false, columns = {columns})")
            declared = ", ".join(f"`{name}` {kind.replace('VARCHAR', 'STRING')}" for name, kind in columns.items())
            options = f"'connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv', 'csv.null-literal' = ''"
            self.declarations[table] = f"CREATE TABLE `{table}` ({declared}) WITH ({options});"

    def rows(self, query: str) -> list[Row]:
        return [tuple(map(plain, row)) for row in self.db.sql(query).fetchall()]

    def expected(self, query: str) -> Expected:
        count = len(self.rows(query))
        unlimited = query[: outer_clause(query, "LIMIT")]
        if outer_clause(unlimited, r"ORDER\s+BY") is None:
            return Expected([self.rows(unlimited)], count)
        # Breaking ties by all columns in both directions reverses each group of ties, and leaves the groups in place.
        positions = range(1, len(self.db.sql(query).columns) + 1)
        forward = self.rows(unlimited + "".join(f", {position} ASC" for position in positions))
        backward = self.rows(unlimited + "".join(f", {position} DESC" for position in positions))
        ties: list[list[Row]] = [[]]
        unmatched: Counter[Row] = Counter()
        for one, other in zip(forward, backward, strict=True):
            ties[-1].append(one)
            for row, change in ((one, 1), (other, -1)):
                unmatched[row] += change
                if unmatched[row] == 0:
                    del unmatched[row]
            if not unmatched:
                ties.append([])
        return Expected(ties, count)


def outer_clause(query: str, keyword: str) -> int | None:
    """The position of a keyword outside all brackets."""
    for found in re.finditer(rf"\b{keyword}\b", query, re.IGNORECASE):
        before = query[: found.start()]
        if before.count("(") == before.count(")"):
            return found.start()
    return None


def plain(value: object) -> Value:
    if isinstance(value, int | float | Decimal):
        return float(value)
    if isinstance(value, date):
        return value.isoformat()
    return None if value is None else str(value)


def is_close(ours: Row, theirs: Row) -> bool:
    def matches(one: Value, other: Value) -> bool:
        if isinstance(one, float) and isinstance(other, float):
            return abs(one - other) <= TOLERANCE * max(1, abs(other))
        return one == other

    return len(ours) == len(theirs) and all(map(matches, ours, theirs))


def compare(rows: list[Row], expected: Expected) -> str:
    if len(rows) != expected.count:
        return f"different: {len(rows)} rows instead of {expected.count}"
    groups = iter(expected.ties)
    candidates: list[Row] = []
    for number, row in enumerate(rows, 1):
        candidates = candidates or list(next(groups))
        match = next((candidate for candidate in candidates if is_close(row, candidate)), None)
        if match is None:
            return f"different: row {number} is {row} instead of {candidates[0]}"
        candidates.remove(match)
    return EQUAL


def in_flink_dialect(suite: str, query: str) -> str:
    """Flink has other quotes, reserves VALUE, does not group by an alias, and gives an integer as the average of integers."""
    query = re.sub(r"\b(AS|BY)\s+value\b", r"\1 `value`", query.replace('"', "`"))
    query = re.sub(r"GROUP BY\s+supplier_no", "GROUP BY l_suppkey", query)
    return re.sub(r"\bavg\(", "avg(1e0 * ", query, flags=re.IGNORECASE) if suite == "tpcds" else query


def run(program: Path, script: Path, expected: Expected, timeout: float) -> str:
    command: list[str | Path] = [program, "sql", "-o", "json", "-f", script]
    try:
        ended = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        return f"failed: no end after {timeout:.0f} s"
    if ended.returncode != 0:
        return "failed: " + ended.stderr.partition("\n")[0]
    rows = []
    for line in ended.stdout.splitlines():
        (_, kind), *fields = json.loads(line, object_pairs_hook=list)
        if kind != "+I":
            return f"different: a change of the kind {kind}"
        rows.append(tuple(plain(value) for _, value in fields))
    return compare(rows, expected)


def child_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("suite", choices=["tpch", "tpcds"])
    parser.add_argument("--scale", type=float, default=0.01)
    parser.add_argument("--runs", type=int, default=1, help="of each query; run N has the parallelism N")
    parser.add_argument("--timeout", type=float, default=120, help="seconds for one run")
    parser.add_argument("--keep", type=Path, help="a folder that keeps the data and the scripts")
    parser.add_argument("-q", "--queries", help="numbers, separated by commas")
    args = parser.parse_args()
    verdicts: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as temporary:
        folder = (args.keep or Path(temporary)).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        reference = Reference(args.suite, args.scale, folder)
        for number, text in reference.queries:
            if args.queries and str(number) not in args.queries.split(","):
                continue
            # DuckDB rounds a float there, and Flink a decimal.
            query = text.strip().rstrip(";").replace(",2) ratio", ",6) ratio")
            expected = reference.expected(query)
            tables = [ddl for name, ddl in reference.declarations.items() if re.search(rf"\b{name}\b", query, re.IGNORECASE)]
            script = folder / f"q{number}.sql"
            outcomes = set()
            started = child_cpu_seconds()
            for parallelism in range(1, args.runs + 1):
                settings = f"SET 'execution.runtime-mode' = 'batch'; SET 'parallelism.default' = '{parallelism}';"
                script.write_text("\n".join([settings, *tables, in_flink_dialect(args.suite, query) + ";\n"]))
                outcomes.add(run(args.program.resolve(), script, expected, args.timeout))
            kinds = {outcome.partition(":")[0] for outcome in outcomes}
            verdicts[kinds.pop() if len(kinds) == 1 else "unstable"] += 1
            seconds = (child_cpu_seconds() - started) / args.runs
            print(f"q{number}: {'; '.join(sorted(outcomes))} ({expected.count} rows, {seconds:.2f} s of CPU)", flush=True)
    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common()))
    return 0 if set(verdicts) <= {EQUAL, "failed"} else 1


if __name__ == "__main__":
    sys.exit(main())
