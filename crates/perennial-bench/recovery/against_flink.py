#!/usr/bin/env python3
"""Compares Perennial with Flink and ZooKeeper when a TaskManager or the leader is killed: the pause in output, and the restarted tasks."""

import argparse
import contextlib
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from flink_cluster import FlinkCluster, download_jars
from run import Cluster, Load, subtasks

# Two run the job, and one is a spare.
TASKMANAGERS = 3

TUNED = {
    "heartbeat.interval": "200ms",
    "heartbeat.timeout": "5s",
    "heartbeat.rpc-failure-threshold": "1",
    "high-availability.zookeeper.client.session-timeout": "2s",
    "high-availability.zookeeper.client.connection-timeout": "2s",
    "restart-strategy.type": "fixed-delay",
    "restart-strategy.fixed-delay.attempts": "1000",
    "restart-strategy.fixed-delay.delay": "0s",
    "state.backend.type": "rocksdb",
    "execution.checkpointing.incremental": "true",
    "execution.state-recovery.from-local": "true",
}
ENGINES = "perennial", "flink", "flink-tuned"


def measure(cluster: Cluster | FlinkCluster, submit: Callable[[], None], leader: Callable[[], str], load: Load, seconds: float) -> None:
    events: dict[str, Callable[[], None]] = {
        "no fault": lambda: None,
        "TaskManager killed": lambda: cluster.kill(cluster.busy_taskmanager()),
        "leader killed": lambda: cluster.kill(leader()),
    }
    submit()
    print("  submitted", flush=True)
    load.wait_for_bulk_load(load.pending)
    with ThreadPoolExecutor(1) as background:
        # Warms the engine up.
        load.longest_pause(background.submit(events["no fault"]), 2 * seconds)
        for name, event in events.items():
            before = subtasks(cluster.get)
            pause = load.longest_pause(background.submit(event), seconds)
            # A new leader of Flink numbers the attempts from 0 again, so start times are compared.
            restarted = sum(old["start-time"] != new["start-time"] for old, new in zip(before, subtasks(cluster.get), strict=True))
            print(f"  {name}: {pause:.1f} s, {restarted} of {len(before)} tasks restarted", flush=True)


def run(engine: str, binary: Path, jars: Path, load: Load, seconds: float) -> None:
    with contextlib.ExitStack() as cleanup:
        if engine == "perennial":
            cluster = Cluster(binary, TASKMANAGERS, [], cleanup)
            measure(cluster, lambda: cluster.deploy(2, version=1), lambda: cluster.jobmanager("leader"), load, seconds)
        else:
            flink = FlinkCluster(jars, TASKMANAGERS, TUNED if engine == "flink-tuned" else {}, cleanup)
            measure(flink, flink.submit, lambda: "jm-0", load, seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=lambda path: Path(path).resolve(), help="a release build of perennial")
    parser.add_argument("--engines", nargs="+", choices=ENGINES, default=ENGINES)
    parser.add_argument("--megabytes", type=int, default=1, help="the size of the initial state")
    parser.add_argument("--rate", type=int, default=10_000, help="new keys per second")
    parser.add_argument("--seconds", type=float, default=10, help="the time between two events")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as jars:
        if set(arguments.engines) != {"perennial"}:
            print("fetching Flink with Maven", flush=True)
            download_jars(Path(jars))
        for engine in arguments.engines:
            print(engine, flush=True)
            with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
                run(engine, arguments.binary, Path(jars), Load(arguments.megabytes, arguments.rate), arguments.seconds)


if __name__ == "__main__":
    main()
