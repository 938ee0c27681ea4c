#!/usr/bin/env python3
"""Measures the Iceberg sink: CPU time beside the Parquet file sink, and 1,000 commits. Needs `tests/run programs` first."""

import argparse
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

ROWS = 3_000_000
COMMITS = 1000
SPEED_MIN = 0.85
COLUMNS = "id BIGINT, region INT, page STRING, weight DOUBLE, amount DECIMAL(10, 2), ts TIMESTAMP(3)"
GENERATED = """'connector' = 'datagen', 'fields.region.min' = '1', 'fields.region.max' = '12', 'fields.page.length' = '20'"""


def iceberg(uri: str, name: str) -> str:
    return f"'connector' = 'iceberg', 'catalog-type' = 'rest', 'uri' = '{uri}', 'catalog-table' = '{name}'"


def command(binary: str, interval: str, source: str, sink: str) -> list[str]:
    script = f"""SET 'parallelism.default' = '1'; SET 'execution.checkpointing.interval' = '{interval}';
        CREATE TABLE orders ({COLUMNS}) WITH ({GENERATED}, {source});
        CREATE TABLE stored ({COLUMNS}) {sink};
        INSERT INTO stored SELECT * FROM orders"""
    return [binary, "sql", "--local", "-e", script]


def cpu_seconds(binary: str, sink: str) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    source = f"'number-of-rows' = '{ROWS}', 'rows-per-second' = '1000000000'"
    subprocess.run(command(binary, "1 s", source, sink), check=True, capture_output=True, timeout=600)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def compare(binary: str, uri: str, directory: str) -> bool:
    """The best of three alternating runs counts."""
    ratios: list[float] = []
    for name, clause in [("plain", ""), ("partitioned", "PARTITIONED BY (region)")]:
        sinks = [iceberg(uri, name), f"'connector' = 'filesystem', 'path' = '{directory}/{name}', 'format' = 'parquet'"]
        rounds = [[cpu_seconds(binary, f"{clause} WITH ({sink})") for sink in sinks] for _ in range(3)]
        table, files = (ROWS / min(times) for times in zip(*rounds, strict=True))
        ratios.append(table / files)
        print(f"{name}: {table:,.0f} rows per CPU-second, {table / files:.0%} of the file sink's {files:,.0f}")
    return min(ratios) >= SPEED_MIN


def snapshots(url: str, update: dict[str, Any] | None = None) -> list[dict[str, Any]]:
    body = json.dumps({"requirements": [], "updates": [update]}).encode() if update else None
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"}), timeout=60) as response:
            return list(json.load(response)["metadata"]["snapshots"])
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return []
        raise


def commit_often(binary: str, uri: str, expires: bool) -> None:
    """Checkpoints follow each other at once and wait for the previous commit, so the time between snapshots bounds a commit's."""
    name = "expired" if expires else "kept"
    url = f"{uri}/v1/namespaces/default_database/tables/{name}"
    arguments = command(binary, "10 ms", "'rows-per-second' = '10000'", f"WITH ({iceberg(uri, name)})")
    seen: dict[int, dict[str, Any]] = {}
    deadline = time.monotonic() + 600
    with subprocess.Popen(arguments, stderr=subprocess.DEVNULL) as job:
        try:
            while len(seen) <= COMMITS:
                if job.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"the job has made only {len(seen)} commits")
                time.sleep(0.5)
                current = sorted(snapshots(url), key=lambda snapshot: snapshot["sequence-number"])
                seen.update((snapshot["sequence-number"], snapshot) for snapshot in current)
                if expires and current[:-10]:
                    snapshots(url, {"action": "remove-snapshots", "snapshot-ids": [old["snapshot-id"] for old in current[:-10]]})
        finally:
            job.kill()
    for first in [1, 451, 901]:
        numbers = range(first, first + 100)
        gap = statistics.median(seen[n + 1]["timestamp-ms"] - seen[n]["timestamp-ms"] for n in numbers)
        size = max(os.path.getsize(seen[n]["manifest-list"].removeprefix("file://")) for n in numbers)
        print(f"snapshots {name}, 100 commits from {first}: one every {gap:.0f} ms, manifest list at most {size} bytes")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    binary = parser.parse_args().binary
    launcher = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parents[3] / "target"), "tools/iceberg")
    with tempfile.TemporaryDirectory() as directory:
        java = ["java", "-cp", ".:*", "Launcher", f"file://{directory}/warehouse"]
        # The catalog exits when its input is closed.
        with subprocess.Popen(java, cwd=launcher, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as catalog:
            assert catalog.stdout
            uri = catalog.stdout.readline().strip()
            is_fast = compare(binary, uri, directory)
            for expires in [True, False]:
                commit_often(binary, uri, expires)
    return 0 if is_fast else 1


if __name__ == "__main__":
    sys.exit(main())
