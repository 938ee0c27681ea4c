#!/usr/bin/env python3
"""Counts the work from the loss of a TaskManager to the first commit of the restarted job, and compares it between sizes of state.

Each size gets one cluster and one bulk load. The job has two subtasks and two spare slots. Its output is verified to be exactly once.

workloads:
  keyed       SQL deduplication of keys of 100 bytes. In all SQL workloads, each change adds a key
  timers      the same in event time: each key has a row and a timer. 3,000 megabytes are 6 million timers
  windows     each key is in an open tumbling window of SQL
  panes       the Rust job window_count, with much smaller keys in panes and sessions. Its bulk load ends with an upgrade

cases, each of which kills a busy TaskManager with its executors, and moves its files away:
  bulk        as soon as the bulk load is committed. The input is idle until the fault, which adds to the pause
  steady      after the cluster has settled, as in the cases below
  twice       right after the first commit of `steady`, which it implies
  savepoint   right after a savepoint
  jobmanager  together with a JobManager

events, of which only the pause is measured, each --rounds times after the cluster has settled:
  killed      as in `steady`
  silent      the busy TaskManager and its executors are stopped by a signal
  drained     `tm drain`
  upgraded    `deploy` of a new version
  rescaled    `deploy` with three subtasks and with two, in turn

phases, from the timestamps of the REST API; usage is interpolated between samples:
  detection   until the first task is SCHEDULED again; includes cancelling
  scheduling  until the first task is DEPLOYING; includes starting the spare's executor
  deploying   until the first task is INITIALIZING
  restoring   until the last task is RUNNING
  checkpoint  until the sink commits a file of the restarted job

columns:
  state       the size of the last checkpoint before the fault
  first       the new bytes of the first checkpoint after it
  elapsed     from the fault to the first commit
  pause       the longest time between two commits, until the next fault or until the job has caught up after --seconds.
              It can be less than `elapsed`, because a restore commits the files of the restored checkpoint
  cpu         user and system time, including the work on new input
  read        bytes from read(2) and its variants, cached or not; without mapped files and recv(2)
  written     bytes of file pages made dirty; 0 if TMPDIR is a tmpfs
  sent        TCP payload, by process only; without Unix sockets, and without a connection's bytes after its last sample

The foreground is everything but the executors' threads named `state`. It includes what such a thread does after its last sample, and
what JobManagers and TaskManagers do for background downloads and repairs. Hashed bytes cannot be seen from outside.
"""

import argparse
import contextlib
import itertools
import signal
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import Any, TypeVar, get_args

from run import FILES_PER_SECOND, Cluster, running_job, subtasks
from usage import Account, Metric, Sampler, Usage
from workloads import SCRIPTS, PanesLoad, SqlLoad

T = TypeVar("T")

CASES = "bulk", "steady", "twice", "savepoint", "jobmanager"
EVENTS = "killed", "silent", "drained", "upgraded", "rescaled"
PHASES = "detection", "scheduling", "deploying", "restoring", "checkpoint"
FOREGROUND = "JobManagers", "TaskManagers", "survivor's executor", "spare's executor"
BACKGROUND = "survivor's state threads", "spare's state threads"
USAGE_COLUMNS = "cpu ms", "read MB", "written MB", "sent MB"
SUMMARY_COLUMNS = "state MB", "first MB", "elapsed s", "pause s", *USAGE_COLUMNS, "all cpu ms", "all written"
TASKMANAGERS = [f"tm-{number}" for number in range(1, 5)]
# What a settled cluster uses at most in a second.
SETTLED_STATE_CPU_NS = 150e6
SETTLED_SENT_BYTES = 20e6
# The limits also apply to the mean of this many seconds, which span the gap between the upload of a run and its prefetching.
SETTLED_SECONDS = 8


def print_row(label: str, cells: Iterable[float | str]) -> None:
    print(f"{label:40}" + "".join(f"{cell:>12}" if isinstance(cell, str) else f"{cell:z12.2f}" for cell in cells), flush=True)


@dataclass
class Recovery:
    # The fault, and the end of each phase.
    boundaries: list[float]
    sampler: Sampler
    survivors: set[str]
    state_bytes: int
    first_checkpoint_bytes: int
    pause: float = 0

    def group(self, account: Account) -> str:
        if account.part == "member":
            return "TaskManagers" if account.member in TASKMANAGERS else "JobManagers"
        owner = "survivor" if account.member in self.survivors else "spare"
        return f"{owner}'s state threads" if account.part == "state" else f"{owner}'s executor"

    def total(self, usage: Usage, *groups: str) -> list[float]:
        amounts = [(metric, amount) for (account, metric), amount in usage.items() if self.group(account) in groups]
        return [sum(amount for metric, amount in amounts if metric == column) / 1e6 for column in get_args(Metric)]

    def summary(self) -> list[float]:
        fault, *_, commit = self.boundaries
        usage = self.sampler.between(fault, commit)
        cpu, _, written, _ = self.total(usage, *FOREGROUND, *BACKGROUND)
        sizes = self.state_bytes / 1e6, self.first_checkpoint_bytes / 1e6
        return [*sizes, commit - fault, self.pause, *self.total(usage, *FOREGROUND), cpu, written]

    def report(self, title: str) -> None:
        print(f"\n{title}: {self.state_bytes / 1e6:.1f} MB of state, longest pause {self.pause:.2f} s")
        spans = [*itertools.pairwise(self.boundaries), (self.boundaries[0], self.boundaries[-1])]
        for phase, (start, end) in zip((*PHASES, "all phases"), spans, strict=True):
            print_row(f"  {phase}, {end - start:.3f} s", USAGE_COLUMNS)
            usage = self.sampler.between(start, end)
            for group in FOREGROUND:
                print_row(f"    {group}", self.total(usage, group))
            print_row("    = foreground", self.total(usage, *FOREGROUND))
            for group in BACKGROUND:
                if any(total := self.total(usage, group)):
                    print_row(f"    + {group}", total[:-1])


@dataclass
class Benchmark:
    cluster: Cluster
    load: SqlLoad | PanesLoad
    arguments: argparse.Namespace
    settle_seconds: int

    def under_load(self, action: Callable[[], T]) -> T:
        with ThreadPoolExecutor(1) as background:
            result = background.submit(action)
            self.load.run_until(result.done)
            return result.result()

    def commits(self, written_after: float = 0) -> list[float]:
        """A commit renames a file, which sets its ctime."""
        return sorted(part.st_ctime for part in self.load.parts.values() if part.st_mtime > written_after)

    def state_bytes(self) -> int:
        return int(self.cluster.get(f"{running_job(self.cluster.get)}/checkpoints")["latest"]["completed"]["state_size"])

    def settle(self, seconds: int) -> None:
        """Replaces the lost TaskManagers, and waits at most so long until downloads and compactions have died down."""
        for name in TASKMANAGERS:
            if name not in self.cluster.pids:
                self.cluster.start(name)
        self.load.run_until(lambda: self.cluster.get("/overview")["taskmanagers"] == len(TASKMANAGERS))
        self.load.run_for(self.arguments.seconds)
        self.wait_for_background_work(seconds)
        self.load.run_for(self.arguments.seconds)

    def wait_for_background_work(self, seconds: int) -> None:
        """Each second's input is one file. The source's state has all file names, and must not grow with the size of the keyed state."""
        loads: deque[float] = deque(maxlen=SETTLED_SECONDS)
        for _ in range(seconds):
            sampler, start = Sampler(self.cluster, without=[]), time.time()
            with sampler.running(0.1):
                self.load.write(self.load.keys_per_file, batches=FILES_PER_SECOND)
                time.sleep(1)
            self.load.read()
            usage = sampler.between(start, start + 1)
            cpu = sum(usage[Account(name, "state"), "cpu"] for name in TASKMANAGERS)
            sent = sum(amount for (_, metric), amount in usage.items() if metric == "sent")
            loads.append(max(cpu / SETTLED_STATE_CPU_NS, sent / SETTLED_SENT_BYTES))
            if max(loads[-1], fmean(loads)) < 1:
                return
        print(f"\nthe cluster has not settled within {seconds} s", flush=True)

    def restart_after(self, job: str, fault: float) -> tuple[list[float], Any] | None:
        """The ends of the first four phases and the first new checkpoint, once there is one."""
        get = self.cluster.get
        vertices = [get(f"{job}/vertices/{vertex['id']}/subtasktimes") for vertex in get(job)["vertices"]]
        tasks = [task["timestamps"] for vertex in vertices for task in vertex["subtasks"]]
        states = "SCHEDULED", "DEPLOYING", "INITIALIZING", "RUNNING"
        scheduled, deploying, initializing, running = ([task[state] / 1000 for task in tasks] for state in states)
        history = get(f"{job}/checkpoints")["history"]
        new = [it for it in history if it["status"] == "COMPLETED" and it["trigger_timestamp"] / 1000 >= min(deploying)]
        if min(running) < fault or not new:
            return None
        return [min(scheduled), min(deploying), min(initializing), max(running)], min(new, key=lambda it: it["id"])

    def recover(self, *also_lost: str) -> Recovery:
        cluster, load = self.cluster, self.load
        job, victims = running_job(cluster.get), [cluster.busy_taskmanager(), *also_lost]
        survivors = {task["taskmanager-id"] for task in subtasks(cluster.get)} - set(victims)
        state_bytes = self.state_bytes()
        sampler = Sampler(cluster, without=victims)
        with sampler.running(self.arguments.sample / 1000):
            fault = time.time()
            self.under_load(lambda: cluster.kill(*victims))
            # Requests would add to the work of the JobManagers, so they wait for new output.
            load.run_until(lambda: bool(self.commits(written_after=fault)))
            while not (restart := self.restart_after(job, fault)):
                load.catch_up()
            ends, checkpoint = restart
            # A restore also commits files, those of the restored checkpoint.
            triggered = checkpoint["trigger_timestamp"] / 1000
            load.run_until(lambda: self.commits(written_after=fault)[-1] >= triggered)
        commit = next(commit for commit in self.commits(written_after=fault) if commit >= triggered)
        return Recovery([fault, *ends, commit], sampler, survivors, state_bytes, checkpoint["checkpointed_size"])

    def run_case(self, case: str, is_repeated: bool) -> Recovery:
        if case not in ("bulk", "twice"):
            self.settle(self.settle_seconds)
        if case == "savepoint":
            self.under_load(lambda: self.cluster.command("savepoint", running_job(self.cluster.get).removeprefix("/jobs/")))
        also_lost = [self.under_load(lambda: self.cluster.jobmanager(self.arguments.jobmanager))] if case == "jobmanager" else []
        recovery = self.recover(*also_lost)
        if not is_repeated:
            self.load.run_for(self.arguments.seconds)
            self.load.catch_up()
        recovery.pause = max(later - earlier for earlier, later in itertools.pairwise(self.commits()) if later > recovery.boundaries[0])
        return recovery

    def longest_pause(self, event: str, number: int) -> float:
        """Measures one round of an event. The next `settle` replaces a TaskManager that the event has taken out of service."""
        cluster = self.cluster
        self.settle(self.settle_seconds)
        busy = cluster.busy_taskmanager()
        actions: dict[str, Callable[[], object]] = {
            "killed": lambda: cluster.kill(busy),
            "silent": lambda: cluster.send(busy, signal.SIGSTOP),
            "drained": lambda: cluster.command("tm", "drain", busy),
            "upgraded": lambda: cluster.deploy(2, version=2 + number),
            "rescaled": lambda: cluster.deploy(3 - number % 2, version=1),
        }
        with ThreadPoolExecutor(1) as background:
            pause = self.load.longest_pause(background.submit(actions[event]), self.arguments.seconds)
        if event in ("silent", "drained"):
            self.under_load(lambda: cluster.kill(busy))
        # Otherwise all rounds together would fill the disk.
        self.under_load(cluster.delete_lost_files)
        return pause


def cluster_options(arguments: argparse.Namespace, megabytes: int) -> list[str]:
    options = ["web.checkpoints.history=100"]
    if arguments.spilled:
        options += [f"taskmanager.memory.managed.size={arguments.spilled}"]
    if arguments.external:
        options += [f"execution.checkpointing.{key}={Path.cwd() / 'external' / key}" for key in ("dir", "savepoint-dir")]
        options += ["execution.checkpointing.incremental=true"]
    if arguments.logs:
        options += [f"env.log.dir={arguments.logs / f'{arguments.workload}-{megabytes}'}"]
    return [*options, *arguments.options]


def measure(arguments: argparse.Namespace, megabytes: int) -> dict[str, list[float]]:
    """The summary of each case."""
    has_twice = "twice" in arguments.cases
    summaries = {}
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory), contextlib.ExitStack() as cleanup:
        cluster = Cluster(arguments.binary, len(TASKMANAGERS), cluster_options(arguments, megabytes), cleanup)
        load = PanesLoad(arguments.rate) if arguments.workload == "panes" else SqlLoad(arguments.workload, arguments.rate)
        # The state grows while the cluster settles, and has to stay near its nominal size.
        settle_seconds = min(arguments.settle, megabytes * load.keys_per_megabyte // arguments.rate // 2)
        benchmark = Benchmark(cluster, load, arguments, settle_seconds)
        load.start(cluster, megabytes)
        # Otherwise a short bulk load ends while the spares still download the program.
        keys_per_file, load.keys_per_file = load.keys_per_file, 0
        benchmark.settle(arguments.settle)
        load.keys_per_file = keys_per_file
        start = time.monotonic()
        load.bulk_load(cluster, megabytes)
        print(f"\n{megabytes} MB: loaded in {time.monotonic() - start:.0f} s", flush=True)
        for case in CASES:
            is_repeated = has_twice and case == "steady"
            if case in arguments.cases or is_repeated:
                recovery = benchmark.run_case(case, is_repeated)
                recovery.report(f"{megabytes} MB, {case}")
                summaries[case] = recovery.summary()
        for event in (event for event in EVENTS if event in arguments.events):
            pauses = [benchmark.longest_pause(event, number) for number in range(arguments.rounds)]
            print_row(f"{event} at {benchmark.state_bytes() / 1e6:.0f} MB: pauses in s", sorted(pauses))
        load.verify()
    return summaries


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=lambda path: Path(path).resolve(), help="a release build of perennial")
    parser.add_argument("--megabytes", type=int, nargs="+", default=[30, 3000], help="the sizes of the bulk load")
    parser.add_argument("--workload", choices=[*SCRIPTS, "panes"], default="keyed")
    parser.add_argument("--cases", nargs="*", choices=CASES, default=CASES)
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=[], help="only for the SQL workloads")
    parser.add_argument("--rounds", type=int, default=5, help="how often each event is measured")
    parser.add_argument("--spilled", nargs="?", const="32mb", metavar="SIZE", help="limit a slot's memory for state, by default to 32mb")
    parser.add_argument("--external", action="store_true", help="write incremental checkpoints, and savepoints, to a directory")
    parser.add_argument("--jobmanager", choices=["follower", "leader"], default="follower", help="the JobManager that is lost")
    parser.add_argument("--rate", type=int, default=10_000, help="new keys per second")
    parser.add_argument("--seconds", type=float, default=2, help="the time after a recovery, and again after the spares are replaced")
    parser.add_argument("--settle", type=int, default=180, metavar="SECONDS", help="the longest wait for background work before a fault")
    parser.add_argument("--sample", type=float, default=20, metavar="MS", help="the time between two samples")
    parser.add_argument("--logs", type=lambda path: Path(path).resolve(), metavar="DIRECTORY", help="keep the logs of the processes here")
    parser.add_argument("-D", dest="options", action="append", default=[], metavar="KEY=VALUE", help="an option of the cluster")
    arguments = parser.parse_args()
    if min(*arguments.megabytes, arguments.rate, arguments.sample) <= 0:
        parser.error("--megabytes, --rate and --sample must be positive")
    if arguments.events and arguments.workload == "panes":
        parser.error("--events needs a SQL workload")
    results = {megabytes: measure(arguments, megabytes) for megabytes in sorted(set(arguments.megabytes))}
    smallest, largest = results[min(results)], results[max(results)]
    print("\nThe output was exact. Usage is that of the foreground; `all` adds the state threads.")
    for case in smallest:
        print_row(case, SUMMARY_COLUMNS)
        for megabytes, summaries in results.items():
            print_row(f"  {megabytes} MB", summaries[case])
        if len(results) > 1:
            print_row("  ratio", (large / small if small > 0 else "-" for small, large in zip(smallest[case], largest[case], strict=True)))


if __name__ == "__main__":
    main()
