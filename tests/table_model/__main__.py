"""The model test of materialized tables: a table equals its query, or a statement has said otherwise and named the table.

Each seed builds chains of tables and views over files, Kafka, PostgreSQL and change capture, and changes them at random, between
restarts and slow or failing commits. After each step, every table that no statement has named is compared with its query in SQLite.
"""

import argparse
import contextlib
import os
import queue
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from history import History, Violation
from servers import Cluster, Postgres, start_kafka


def passes(seed, history, steps):
    start = time.monotonic()
    try:
        history.play(steps)
        print(f"seed {seed}: {history.comparisons} comparisons passed in {time.monotonic() - start:.0f} s", flush=True)
        return True
    except Violation as violation:
        print("\n".join([*history.log, f"seed {seed} FAILED: {violation}"]), flush=True)
        return False
    finally:
        history.clean_up()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=lambda path: Path(path).resolve())
    parser.add_argument("--parallel", type=int, default=1, help="seeds at a time, each on its own cluster")
    parser.add_argument("--steps", type=int, default=12)
    parser.add_argument("--timeout", type=float, default=90, help="seconds until a table has to equal its query")
    options = parser.parse_args()
    first = int(os.environ.get("PERENNIAL_SEED", "1"))
    seeds = range(first, first + int(os.environ.get("PERENNIAL_RUNS", "3")))
    if not seeds:
        parser.error("PERENNIAL_RUNS must be at least 1")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        home = Path(directory)
        postgres, broker = Postgres(cleanup), start_kafka(home / "kafka", cleanup)
        clusters = queue.Queue()
        for number in range(options.parallel):
            clusters.put(Cluster(options.binary, home / f"cluster-{number}", cleanup))

        def run(seed):
            cluster = clusters.get()
            try:
                return passes(seed, History(seed, home, cluster, postgres, broker, options.timeout), options.steps)
            finally:
                clusters.put(cluster)

        with ThreadPoolExecutor(options.parallel) as pool:
            failed = list(pool.map(run, seeds)).count(False)
    print(f"{len(seeds) - failed} passed, {failed} failed")
    return 1 if failed else 0


sys.exit(main())
