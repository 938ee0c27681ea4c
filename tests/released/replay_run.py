"""Runs one variant of a scenario in its own network, mount and process namespaces, so that its servers end with it."""

import os
import pickle
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from replay_compare import Outcome, difference, is_success
from replay_corpus import CORPUS, Recording, Step

UNSHARE = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", *(["--map-root-user"] if os.geteuid() else [])]
WRONG_USAGE = 2
# Only a step that is broken takes this long.
TIMEOUT_SECONDS = 120
# The flags repeat the defaults, so that they change no result.
WITH_FLAGS = {
    "plain": r"perennial\1",
    "before": r"perennial -m 127.0.0.1:8081 --configDir conf -D parallelism.default=1\1",
    "after": r"perennial\1 -m 127.0.0.1:8081 --config conf/config.yaml -D parallelism.default=1",
}


@dataclass
class Run:
    binary: Path
    artifact: Path
    steps: list[Step]
    variant: str
    expected: Recording


def with_flags(command: str, variant: str) -> str:
    return re.sub(r"(?<![^ (])perennial(?= )((?: [a-z][a-z-]*(?![^ )]))*)", WITH_FLAGS[variant], command)


def can_isolate() -> bool:
    return subprocess.run([*UNSHARE, "ip", "link", "set", "lo", "up"], capture_output=True, check=False).returncode == 0


def run_isolated(run: Run) -> dict[str, Outcome]:
    """The outcomes by step key. They end at a timeout or a missing variable, because later steps depend on it."""
    with tempfile.TemporaryDirectory(prefix="replay-") as directory:
        # On a tmpfs, a busy disk causes no elections or timeouts.
        setup = 'ip link set lo up && mount -t tmpfs tmpfs "$0" && cd "$0" && exec "$@"'
        command = [*UNSHARE, "sh", "-c", setup, directory, sys.executable, "-B", str(Path(__file__).resolve())]
        outcomes: dict[str, Outcome] = pickle.loads(subprocess.check_output(command, input=pickle.dumps(run)))
        return outcomes


def execute(command: str, variables: dict[str, str]) -> Outcome:
    status = Path("http-status")
    status.unlink(missing_ok=True)
    # Background processes would keep pipes open.
    with tempfile.TemporaryFile("w+", errors="replace") as stdout, tempfile.TemporaryFile("w+", errors="replace") as stderr:
        shell = ["bash", "-uo", "pipefail", "-c", f'source "$0"; {command}', str(CORPUS / "functions.sh")]
        process = subprocess.Popen(shell, env=variables, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, start_new_session=True)
        code: int | None = None
        try:
            code = process.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        if code == 0 and status.exists():
            code = int(status.read_text())
        stdout.seek(0)
        stderr.seek(0)
        return Outcome(code, stdout.read(), stderr.read())


def run_step(run: Run, step: Step, variables: dict[str, str], query_deadline: float) -> Outcome:
    deadline, pause = time.monotonic() + TIMEOUT_SECONDS, 0.05
    while True:
        outcome = execute(with_flags(step.command, run.variant), variables)
        if outcome.code == WRONG_USAGE:
            return outcome
        if step.until is not None and not (is_success(outcome.code) and re.search(step.until, outcome.stdout)):
            if time.monotonic() > deadline:
                return Outcome(None, outcome.stdout, outcome.stderr)
        elif not (step.is_query and time.monotonic() < query_deadline and is_broken(run, step, outcome)):
            return outcome
        time.sleep(pause)
        pause = min(pause * 1.5, 1)


def is_broken(run: Run, step: Step, outcome: Outcome) -> bool:
    return step.key in run.expected and difference(step, run.variant, run.expected[step.key], outcome) is not None


def run_steps(run: Run) -> dict[str, Outcome]:
    home = Path.cwd()
    shutil.copytree(CORPUS / "files", home, dirs_exist_ok=True)
    with (home / "conf/config.yaml").open("a") as config:
        config.write(f"io.tmp.dirs: {home}/tmp\n")
    (home / "bin").mkdir()
    (home / "bin/perennial").symlink_to(run.binary)
    (home / "my-job").symlink_to(run.artifact)
    variables = {
        "PATH": f"{home}/bin:{os.environ['PATH']}",
        "HOME": str(home),
        "TMPDIR": str(home),
        # A network namespace does not hide the socket of this machine's Docker engine.
        "DOCKER_HOST": f"unix://{home}/docker.sock",
    }
    outcomes, has_failed = {}, False
    for step in run.steps:
        # Metrics and health lag behind, so queries are retried. Once the run has failed, that would only delay the report.
        outcome = outcomes[step.key] = run_step(run, step, variables, time.monotonic() + (3 if has_failed else TIMEOUT_SECONDS))
        has_failed |= is_broken(run, step, outcome)
        kept = {name: match[match.lastindex or 0] for name, regex in step.keep.items() if (match := re.search(regex, outcome.stdout))}
        if outcome.code is None or len(kept) < len(step.keep) or (step.until is not None and not is_success(outcome.code)):
            break
        variables |= kept
    return outcomes


if __name__ == "__main__":
    if os.getpid() != 1:
        sys.exit("scenarios use the default ports, so only replay.py may start this program")
    pickle.dump(run_steps(pickle.load(sys.stdin.buffer)), sys.stdout.buffer)
