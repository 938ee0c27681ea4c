#!/usr/bin/env python3
"""Measures the longest time between two commits of a file sink under faults of TaskManagers or JobManagers, and changes of the job."""

import argparse
import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "perennial-cluster"))
from local_cluster import LocalCluster

TIMEOUT_SECONDS = 300
KEY_BYTES = 100
KEYS_PER_MEGABYTE = 1_000_000 // KEY_BYTES
FILES_PER_SECOND = 10
# Enough that each subtask has output in each checkpoint.
MARKERS_PER_FILE = 8

# The state is the set of all keys. Only markers reach the output.
SCRIPT = """
CREATE TABLE events (k STRING, arrival AS PROCTIME(), is_marker BOOLEAN)
WITH ('connector' = 'filesystem', 'path' = '{directory}/in', 'format' = 'csv', 'source.monitor-interval' = '100ms');
CREATE TABLE markers (k STRING)
WITH ('connector' = 'filesystem', 'path' = '{directory}/out', 'format' = 'csv', 'sink.rolling-policy.rollover-interval' = '1ms');
INSERT INTO markers SELECT k FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY arrival) AS n FROM events)
WHERE n = 1 AND is_marker;"""


def fetch(address: str, path: str) -> Any:
    with urllib.request.urlopen(f"http://{address}{path}", timeout=TIMEOUT_SECONDS) as response:
        return json.load(response)


def running_job(get: Callable[[str], Any]) -> str:
    """The job's path in the REST API."""
    return next(f"/jobs/{job['id']}" for job in get("/jobs")["jobs"] if job["status"] == "RUNNING")


def subtasks(get: Callable[[str], Any]) -> list[Any]:
    """All subtasks of the running job, in the order of its vertices. `get` calls the REST API of Perennial or Flink."""
    job = running_job(get)
    return [subtask for vertex in get(job)["vertices"] for subtask in get(f"{job}/vertices/{vertex['id']}")["subtasks"]]


class Cluster(LocalCluster):
    """Three JobManagers, and TaskManagers with one slot each, in the working directory."""

    def __init__(self, binary: Path, taskmanagers: int, options: list[str], cleanup: contextlib.ExitStack) -> None:
        super().__init__(binary, Path.cwd(), 3, taskmanagers, options)
        cleanup.callback(self.close)
        self.wait_healthy()

    def command(self, *arguments: str, check: bool = True) -> str:
        command = [str(self.binary), *arguments]
        return subprocess.run(command, env=self.environment, stdout=subprocess.PIPE, text=True, check=check, timeout=TIMEOUT_SECONDS).stdout

    def wait_healthy(self) -> None:
        self.command("status", "--wait-healthy", f"{TIMEOUT_SECONDS}s")

    def deploy(self, parallelism: int, version: int, program: dict[str, object] | None = None) -> None:
        options = {"execution.checkpointing.interval": "200ms", "pipeline.name": f"version-{version}"}
        job = {"name": "recovery", "parallelism": parallelism, "options": options, **(program or {"sql": "job.sql"})}
        Path("job.yaml").write_text(json.dumps(job))
        self.command("deploy", "job.yaml")

    def get(self, path: str) -> Any:
        return fetch(next(address for number, address in enumerate(self.endpoints, 1) if f"jm-{number}" in self.pids), path)

    def busy_taskmanager(self) -> str:
        return str(next(task for task in reversed(subtasks(self.get)) if task["subtask"] == 0)["taskmanager-id"])

    def send(self, name: str, number: signal.Signals) -> None:
        """Signals a process and its executors."""
        for pid in self.pids[name], *self.executors(name):
            os.kill(pid, number)

    def kill(self, *names: str) -> None:
        """Kills all the processes, and moves their files away. Deleting gigabytes would stall the disk that the other members share."""
        for name in names:
            self.send(name, signal.SIGKILL)
        for name in names:
            lost = f"lost-{name}-{self.pids[name]}"
            self.wait(name)
            Path(name).rename(lost)

    def delete_lost_files(self) -> None:
        for lost in self.directory.glob("lost-*"):
            shutil.rmtree(lost)

    def jobmanager(self, role: str) -> str:
        rows = [line.split() for line in self.command("member", "list").splitlines()]
        return next(name for row in rows if role in row for name in row if name in self.pids)

    def replace(self, name: str, seconds: float) -> None:
        """Kills a JobManager with its disk. After `seconds`, replaces it and waits for its repair."""
        self.kill(name)
        time.sleep(seconds)
        self.command("member", "replace", name)
        self.start(name)
        self.wait_healthy()

    def slow_down(self, name: str, seconds: float) -> None:
        """Delays each sync of a JobManager by a second, for at least `seconds` and until the health verdict says so."""
        delay = ["-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=1s"]
        with subprocess.Popen(["strace", "-fqq", "-o", os.devnull, *delay, "-p", str(self.pids[name])]) as tracer:
            try:
                time.sleep(seconds)
                deadline = time.monotonic() + 30
                while f"{name} has a slow disk" not in self.command("status", check=False):
                    if time.monotonic() > deadline:
                        raise SystemExit(f"the health verdict does not name the slow disk of {name}")
                    time.sleep(1)
            finally:
                tracer.terminate()
        self.wait_healthy()

    def upgrade_jobmanagers(self, binary: Path) -> None:
        self.use_binary(binary)
        for name in "jm-1", "jm-2", "jm-3":
            self.restart(name, signal.SIGTERM)
            self.wait_healthy()


class Load:
    """Writes the job's input at a fixed rate, and records when output is committed."""

    def __init__(self, megabytes: int, keys_per_second: int, script: str = SCRIPT) -> None:
        """Writes the job's script and the bulk load to the working directory."""
        self.keys_per_file = keys_per_second // FILES_PER_SECOND
        self.keys_per_megabyte = KEYS_PER_MEGABYTE
        self.files = 0
        self.pending: set[str] = set()
        self.parts: dict[str, os.stat_result] = {}
        self.commits: list[float] = []
        Path("job.sql").write_text(script.format(directory=Path.cwd()))
        Path("in").mkdir()
        Path("out").mkdir()
        for _ in range(megabytes):
            self.write(KEYS_PER_MEGABYTE)

    def write(self, keys: int, batches: int = 1) -> None:
        """Adds one input file. Each batch has `keys` new keys, followed by markers."""
        with open("next", "w") as file:
            for batch in range(batches):
                if keys:
                    file.write((os.urandom(keys * KEY_BYTES // 2).hex("\n", KEY_BYTES // 2) + "\n").replace("\n", ",false\n"))
                markers = [f"{self.files}-{batch * MARKERS_PER_FILE + index}" for index in range(MARKERS_PER_FILE)]
                file.writelines(f"{marker},true\n" for marker in markers)
                self.pending.update(markers)
        Path("next").rename(f"in/{self.files:08}.csv")
        self.files += 1

    def read(self) -> None:
        for part in {name for name in os.listdir("out") if name.startswith("part-")} - self.parts.keys():
            self.parts[part] = Path("out", part).stat()
            self.commits.append(time.monotonic())
            self.check(Path("out", part))

    def check(self, part: Path) -> None:
        for marker in part.read_text().split():
            if marker not in self.pending:
                raise SystemExit(f"the output has a duplicate of {marker}")
            self.pending.remove(marker)

    def run_until(self, is_done: Callable[[], bool]) -> None:
        start, first = time.monotonic(), self.files
        while not is_done():
            elapsed = time.monotonic() - start
            if elapsed > TIMEOUT_SECONDS:
                raise SystemExit(f"timed out, with {len(self.pending)} rows missing from the output")
            if self.files - first <= elapsed * FILES_PER_SECOND:
                self.write(self.keys_per_file)
            self.read()
            time.sleep(0.02)

    def run_for(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.run_until(lambda: time.monotonic() >= end)

    def catch_up(self) -> None:
        """Runs until all input so far is committed."""
        expected = set(self.pending)
        self.run_until(lambda: expected.isdisjoint(self.pending))

    def wait_for_bulk_load(self, expected: set[str]) -> None:
        """Adds no input meanwhile: Flink does not read files in order, so new ones could keep the bulk load waiting."""
        start = time.monotonic()
        while expected := expected & self.pending:
            if time.monotonic() - max([start, *self.commits[-1:]]) > TIMEOUT_SECONDS:
                raise SystemExit(f"the bulk load has stalled, with {len(expected)} rows missing from the output")
            time.sleep(0.05)
            self.read()

    def longest_pause(self, event: Future[Any], seconds: float) -> float:
        """From the last commit until the event has ended, and the input of `seconds` more is committed."""
        first = max(len(self.commits) - 1, 0)
        self.run_until(event.done)
        event.result()
        self.run_for(seconds)
        self.catch_up()
        return max(later - earlier for earlier, later in itertools.pairwise(self.commits[first:]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=lambda path: Path(path).resolve(), help="a release build of perennial")
    parser.add_argument("--megabytes", type=int, default=1, help="the size of the initial state")
    parser.add_argument("--rate", type=int, default=10_000, help="new keys per second")
    parser.add_argument("--seconds", type=float, default=10, help="the time between two events")
    parser.add_argument("-D", dest="options", action="append", default=[], metavar="KEY=VALUE", help="an option of the cluster")
    parser.add_argument("--jobmanagers", action="store_true", help="measure faults of JobManagers instead; needs root and strace")
    parser.add_argument("--previous", type=lambda path: Path(path).resolve(), help="an older release that the cluster starts with")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory), contextlib.ExitStack() as cleanup:
        cluster = Cluster(arguments.previous or arguments.binary, 2 if arguments.jobmanagers else 5, arguments.options, cleanup)
        load, background = Load(arguments.megabytes, arguments.rate), cleanup.enter_context(ThreadPoolExecutor(1))
        load.longest_pause(background.submit(cluster.deploy, 2, version=1), 2 * arguments.seconds)
        events: dict[str, Callable[[], object]] = {
            "no fault": lambda: None,
            "killed": lambda: cluster.kill(cluster.busy_taskmanager()),
            "silent": lambda: cluster.send(cluster.busy_taskmanager(), signal.SIGSTOP),
            "upgraded": lambda: cluster.deploy(2, version=2),
            "drained": lambda: cluster.command("tm", "drain", cluster.busy_taskmanager()),
            "rescaled": lambda: cluster.deploy(1, version=2),
        }
        if arguments.jobmanagers:
            events = {
                "no fault": lambda: None,
                "rolling upgrade": lambda: cluster.upgrade_jobmanagers(arguments.binary),
                "follower lost": lambda: cluster.replace(cluster.jobmanager("follower"), arguments.seconds),
                "leader lost": lambda: cluster.replace(cluster.jobmanager("leader"), arguments.seconds),
                "follower slow": lambda: cluster.slow_down(cluster.jobmanager("follower"), arguments.seconds),
                "leader slow": lambda: cluster.slow_down(cluster.jobmanager("leader"), arguments.seconds),
            }
        for name, event in events.items():
            print(f"{name}: {load.longest_pause(background.submit(event), arguments.seconds):.1f} s", flush=True)


if __name__ == "__main__":
    main()
