#!/usr/bin/env python3
"""Measures the time from a row's creation to the printed aggregate of its key, through an exchange, at a tenth of a bounded run's rate.

Several builds alternate, at the rate of the first. Creation times are rounded down to milliseconds, which adds up to 1 ms.
"""

import argparse
import itertools
import re
import statistics
import subprocess
import time
from datetime import UTC, datetime

FULL_RATE_ROWS = 4_000_000
SECONDS = 6

# Mini-batches let `print` skip changes as other sinks do. Only a sample is printed, so that the reader keeps up.
SCRIPT = """
SET 'parallelism.default' = '2'; SET 'table.local-time-zone' = 'UTC'; SET 'table.exec.mini-batch.enabled' = 'true';
CREATE TABLE events (k INT) WITH ('connector' = 'datagen', {options},
  'fields.k.min' = '1', 'fields.k.max' = '10000');
CREATE TABLE results (created STRING) WITH ('connector' = 'print');
INSERT INTO results SELECT CAST(MAX(created) AS STRING) FROM (SELECT k, CURRENT_TIMESTAMP AS created FROM events)
GROUP BY k HAVING MOD(COUNT(*) + k, 200) = 0;"""


def command(program: str, options: str) -> list[str]:
    return [program, "sql", "--local", "--execute", SCRIPT.format(options=options)]


def latencies_ms(program: str, rate: int) -> list[float]:
    """Without the first quarter, in which the job warms up. The input is unbounded, because a bounded job buffers its updates."""
    end = time.time() + SECONDS
    with subprocess.Popen(command(program, f"'rows-per-second' = '{rate}'"), stdout=subprocess.PIPE, text=True) as job:
        lines = list(itertools.takewhile(lambda line: line[0] < end, ((time.time(), line) for line in job.stdout or ())))
        job.kill()
    if time.time() < end:
        raise SystemExit(f"the job of {program} failed")
    rows_seen = [(at, row[1]) for at, line in lines[len(lines) // 4 :] if (row := re.search(r"\+[IU]\[(.+)]", line))]
    return [(at - datetime.fromisoformat(created).replace(tzinfo=UTC).timestamp()) * 1000 for at, created in rows_seen]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", help="release builds of perennial")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    start = time.monotonic()
    subprocess.check_output(command(arguments.programs[0], f"'rows-per-second' = '{10**9}', 'number-of-rows' = '{FULL_RATE_ROWS}'"))
    rate = round(FULL_RATE_ROWS / (time.monotonic() - start) / 10)
    samples: dict[str, list[float]] = {program: [] for program in arguments.programs}
    for program in arguments.programs * arguments.rounds:
        samples[program] += latencies_ms(program, rate)
    for program, latencies in samples.items():
        percentiles = statistics.quantiles(latencies, n=100)
        print(f"{program}, {rate:,} rows/s: p50 {percentiles[49]:.1f} ms, p99 {percentiles[98]:.1f} ms of {len(latencies):,} rows")


if __name__ == "__main__":
    main()
