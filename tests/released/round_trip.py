#!/usr/bin/env python3
"""Upgrades the sample jobs of released binaries to today's binary and back, and compares their output with an uninterrupted run.

    tests/released/round_trip.py TODAY RELEASED... --state-mb 50

The cluster is today's, on free ports of 127.0.0.1. Exits with 1 if a round trip fails; the logs are then kept.
"""

import argparse
import json
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

sys.path.append(str(Path(__file__).resolve().parents[2] / "crates/perennial-cluster"))
from local_cluster import LocalCluster

T = TypeVar("T")

TIMEOUT_SECONDS = 300
# The first half of the input builds the state in at least this time, so that the job can be stopped before its input ends.
FILL_SECONDS = 5
# Enough for a job to compact its runs.
CHECKPOINTS_BEFORE_RETURN = 12
CHECKPOINTS_MAX = 600


@dataclass(frozen=True)
class Sample:
    name: str
    # A lower bound of what a new key adds to today's checkpoints. Zero if the state has a fixed size: five seconds of event time.
    bytes_per_key: int = 0
    # The state grows only with `--delay`, which the first releases lack, so today's job builds it.
    needs_delay: bool = False
    arguments: tuple[str, ...] = ()
    # Records that the source vertices emit for each generated number, after filters and fan-out.
    emitted_share: float = 1


SAMPLES = [
    Sample("exactly_once", 18),
    Sample("running_sums", 26, arguments=("--every", "2")),
    Sample("event_timers", 50, needs_delay=True),
    Sample("window_count", 50, needs_delay=True, emitted_share=2),
    Sample("join", emitted_share=2 / 7 + 2 / 11),
    Sample("broadcast_rules"),
]


class Failure(Exception):
    """A step of a round trip failed."""


def wait_for(what: str, probe: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        if result := probe():
            return result
        time.sleep(0.1)
    raise Failure(f"timed out waiting for {what}")


class Cluster(LocalCluster):
    def get(self, path: str) -> Any:
        with urllib.request.urlopen(f"http://{self.endpoints[0]}{path}", timeout=TIMEOUT_SECONDS) as response:
            return json.load(response)

    def command(self, *words: str) -> None:
        result = subprocess.run(
            [self.binary, *words], env=self.environment, capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS, check=False
        )
        if result.returncode != 0:
            raise Failure(f"`{words[0]}` exited with {result.returncode}: {result.stderr.strip()[-600:]}")


class Deployment:
    """The versions of one sample job, which share their state and their output directory."""

    def __init__(self, cluster: Cluster, name: str, sample: Sample, records: int, keys: int) -> None:
        self.cluster = cluster
        self.name = name
        self.sample = sample
        self.records = records
        self.output = cluster.directory / name
        self.arguments = [*sample.arguments, "--count", str(records), "--keys", str(keys), "--out", str(self.output)]
        self.job = ""

    def deploy(self, artifact: Path, *arguments: str, parallelism: int = 2) -> None:
        spec = {
            "name": self.name,
            "artifact": str(artifact),
            "entry": self.sample.name,
            "arguments": [*self.arguments, *arguments],
            "parallelism": parallelism,
            # A restart would hide a failed restore.
            "options": {"execution.checkpointing.interval": "200ms", "restart-strategy.type": "none"},
        }
        file = self.cluster.directory / "job.yaml"
        file.write_text(json.dumps(spec))
        self.cluster.command("deploy", str(file))
        self.job = max(self.cluster.get("/jobs/overview")["jobs"], key=lambda job: job["start-time"])["jid"]

    def details(self, *expected: str) -> Any:
        details = self.cluster.get(f"/jobs/{self.job}")
        if details["state"] not in expected:
            raise Failure(f"job {self.job} is {details['state']}")
        return details

    def fill(self, artifact: Path, *arguments: str) -> None:
        """Processes half of the input, and stops the job."""
        half = self.records // 2
        self.deploy(artifact, "--rate", str(half // FILL_SECONDS), *arguments)
        emitted = half * self.sample.emitted_share
        wait_for("the input", lambda: sum(it["metrics"]["write-records"] for it in self.sources()) >= emitted)
        self.cluster.command("stop", self.job)

    def sources(self) -> list[Any]:
        return [vertex for vertex in self.details("RUNNING")["vertices"] if vertex["name"].startswith("Source")]

    def await_state(self, bytes_min: int) -> int:
        """Returns the size of a checkpoint that has at least so many bytes."""

        def size() -> int | None:
            self.details("RUNNING")
            latest = self.cluster.get(f"/jobs/{self.job}/checkpoints")["latest"]["completed"]
            if not latest:
                return None
            seen.add(latest["id"])
            taken = max(seen) - min(seen)
            is_ready = taken >= CHECKPOINTS_BEFORE_RETURN and latest["state_size"] >= bytes_min
            if not is_ready and taken > CHECKPOINTS_MAX:
                raise Failure(f"the checkpoint has only {latest['state_size']} bytes")
            return int(latest["state_size"]) if is_ready else None

        seen: set[int] = set()
        return wait_for(f"a checkpoint of {bytes_min} bytes", size)

    def finish(self, artifact: Path, parallelism: int = 2) -> tuple[int, int]:
        """Processes the remaining input. Returns the number of committed lines, and a hash that ignores their order."""
        self.deploy(artifact, parallelism=parallelism)
        wait_for("the end of the job", lambda: self.details("RUNNING", "FINISHED")["state"] == "FINISHED")
        count = digest = 0
        for part in self.output.rglob("part-*"):
            lines = part.read_bytes().splitlines()
            count += len(lines)
            digest += sum(map(hash, lines))
        if count == 0:
            raise Failure("the job wrote no output")
        shutil.rmtree(self.output)
        return count, digest


def upgrade(deployment: Deployment, released: Path) -> None:
    """Starts the released job, builds its state, and leaves today's job running."""
    today = deployment.cluster.binary
    slowly = ["--rate", str(max(1, deployment.records // (10 * TIMEOUT_SECONDS)))]
    if deployment.sample.needs_delay:
        delay = ["--delay", str(deployment.records)]
        deployment.deploy(released, *slowly)
        deployment.fill(today, *delay)
        deployment.deploy(today, *slowly, *delay)
    else:
        deployment.fill(released)
        deployment.deploy(released, *slowly)
        deployment.deploy(today, *slowly)


def check_sample(cluster: Cluster, sample: Sample, args: argparse.Namespace) -> bool:
    """Prints a line for each release. Returns whether all outputs were exact."""
    state_bytes = int(args.state_mb * 1e6) if sample.bytes_per_key else 0
    # With an even number of keys, each key gets its records from one of the two sources, and so in order.
    half = (state_bytes // sample.bytes_per_key // 2 + 1) * 2 if state_bytes else 20_000
    keys = args.keys or (half if state_bytes else 4)
    expected = Deployment(cluster, sample.name, sample, 2 * half, keys).finish(args.released[-1])
    is_exact = True
    for number, released in enumerate(args.released):
        deployment = Deployment(cluster, f"{sample.name}-{number}", sample, 2 * half, keys)
        started = time.monotonic()
        try:
            upgrade(deployment, released)
            size = deployment.await_state(0 if args.keys else state_bytes)
            found = deployment.finish(released, args.return_parallelism)
            if found != expected:
                raise Failure(f"the output differs: {found[0]} lines, expected {expected[0]}")
            outcome = f"exact: {found[0]} lines, {size / 1e6:.2f} MB of state"
        except Failure as failure:
            is_exact = False
            outcome = f"FAILED: {failure}"
        print(f"{sample.name:16} {released}  {time.monotonic() - started:3.0f} s  {outcome}", flush=True)
        cluster.command("deployment", "delete", deployment.name)
    return is_exact


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("today", type=lambda path: Path(path).resolve())
    parser.add_argument("released", type=lambda path: Path(path).resolve(), nargs="+")
    parser.add_argument("--state-mb", type=float, default=50, help="least checkpoint size")
    parser.add_argument("--job", action="append", choices=[sample.name for sample in SAMPLES], help="default: all")
    parser.add_argument("--keys", type=int, help="an even number; few keys make long lists, and the size is then not checked")
    parser.add_argument("--return-parallelism", type=int, choices=[1, 2, 3], default=2, help="rescales at the return")
    parser.add_argument("-D", dest="options", action="append", default=[], metavar="KEY=VALUE", help="an option of the cluster")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    directory = Path(tempfile.mkdtemp(prefix="round-trip-"))
    is_exact = False
    try:
        with closing(Cluster(args.today, directory, 1, 1, ["taskmanager.numberOfTaskSlots=3", *args.options])) as cluster:
            results = [check_sample(cluster, sample, args) for sample in SAMPLES if not args.job or sample.name in args.job]
        is_exact = all(results)
    finally:
        if is_exact:
            shutil.rmtree(directory)
        else:
            print(f"logs are kept in {directory}", file=sys.stderr)
    return 0 if is_exact else 1


if __name__ == "__main__":
    sys.exit(main())
