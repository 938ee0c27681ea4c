"""A standalone Flink cluster with ZooKeeper, in the working directory."""

import contextlib
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from run import TIMEOUT_SECONDS, fetch, subtasks

SOURCES = Path(__file__).resolve().parent

# Flink's start scripts open these packages too.
OPENED_PACKAGES = "java.lang", "java.util", "java.util.concurrent", "java.util.concurrent.atomic", "java.net", "java.io", "java.nio"

# The start scripts would derive these sizes. The heap is larger than the default, so that it holds 300 MB of keys.
TASKMANAGER_RESOURCES = {
    "taskmanager.cpu.cores": "1",
    "taskmanager.numberOfTaskSlots": "1",
    "taskmanager.memory.task.heap.size": "1920m",
    "taskmanager.memory.task.off-heap.size": "0b",
    "taskmanager.memory.framework.heap.size": "128m",
    "taskmanager.memory.framework.off-heap.size": "128m",
    "taskmanager.memory.managed.size": "512m",
    "taskmanager.memory.network.min": "128m",
    "taskmanager.memory.network.max": "128m",
    "taskmanager.memory.jvm-metaspace.size": "256m",
    "taskmanager.memory.jvm-overhead.min": "192m",
    "taskmanager.memory.jvm-overhead.max": "192m",
}


def download_jars(directory: Path) -> None:
    pom = SOURCES.parent / "flink" / "pom.xml"
    goal = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={directory}"]
    subprocess.run(["mvn", "-q", "-B", "-f", str(pom), *goal], check=True, stdout=subprocess.DEVNULL)


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as probes:
        return [probes.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if is_done():
                return
        time.sleep(0.5)
    raise SystemExit(f"timed out waiting for {what}")


class FlinkCluster:
    """One ZooKeeper server, two JobManagers, and TaskManagers with one slot each. jm-0 leads until it is killed."""

    def __init__(self, jars: Path, taskmanagers: int, options: dict[str, str], cleanup: contextlib.ExitStack) -> None:
        zookeeper, *self.rest_ports = free_ports(3)
        self.java = ["java", "-Xmx2g", *(f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in OPENED_PACKAGES), "-cp", f"{jars}/*"]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.cleanup = cleanup
        self.options = options | {
            "execution.checkpointing.interval": "200ms",
            "execution.checkpointing.dir": Path("checkpoints").resolve().as_uri(),
            "parallelism.default": "2",
        }
        hosts = (
            "rest.address",
            "rest.bind-address",
            "jobmanager.rpc.address",
            "jobmanager.bind-host",
            "taskmanager.host",
            "taskmanager.bind-host",
        )
        self.options |= dict.fromkeys(hosts, "127.0.0.1")
        high_availability = {
            "high-availability.type": "zookeeper",
            "high-availability.zookeeper.quorum": f"127.0.0.1:{zookeeper}",
            "high-availability.storageDir": Path("ha").resolve().as_uri(),
        }
        self.start_zookeeper(zookeeper)
        for index, port in enumerate(self.rest_ports):
            self.start_jobmanager(f"jm-{index}", port, high_availability)
        for name in (f"tm-{index}" for index in range(taskmanagers)):
            own = high_availability | TASKMANAGER_RESOURCES | {"taskmanager.resource-id": name}
            self.start_member(name, "taskexecutor.TaskManagerRunner", own)
        wait_until("the TaskManagers", lambda: self.get("/overview")["taskmanagers"] == taskmanagers)

    def start_zookeeper(self, port: int) -> None:
        # The tick is that of Flink's zoo.cfg, which limits sessions to 40 s. Only the lower limit of 4 s is lifted.
        settings = ["tickTime=2000", "minSessionTimeout=500", "clientPortAddress=127.0.0.1", f"clientPort={port}", "dataDir=zookeeper"]
        Path("zoo.cfg").write_text("\n".join(settings))
        self.start("zookeeper", "zookeeper.FlinkZooKeeperQuorumPeer", "--zkConfigFile", "zoo.cfg", "--peerId", "1")

    def start_jobmanager(self, name: str, rest_port: int, own: dict[str, str]) -> None:
        self.start_member(name, "entrypoint.StandaloneSessionClusterEntrypoint", own | {"rest.port": str(rest_port)})
        wait_until(name, lambda: bool(fetch(f"127.0.0.1:{rest_port}", "/overview")))

    def write_config(self, name: str, own: dict[str, str]) -> None:
        Path(name).mkdir()
        options = self.options | own | {"io.tmp.dirs": str(Path(name).resolve())}
        Path(name, "config.yaml").write_text("".join(f"{key}: {value}\n" for key, value in options.items()))

    def start_member(self, name: str, main_class: str, own: dict[str, str]) -> None:
        self.write_config(name, own)
        self.start(name, main_class, "--configDir", name)

    def start(self, name: str, main_class: str, *arguments: str) -> None:
        command = [*self.java, "-Dzookeeper.admin.enableServer=false", f"org.apache.flink.runtime.{main_class}", *arguments]
        self.processes[name] = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.cleanup.callback(self.kill, name)

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()
        shutil.rmtree(name, ignore_errors=True)

    def submit(self) -> None:
        self.write_config("client", {"execution.target": "remote", "rest.port": str(self.rest_ports[0])})
        # Flink closes its files only when it checks them, by default once a minute.
        rollover = "'sink.rolling-policy.rollover-interval'"
        Path("flink.sql").write_text(
            Path("job.sql").read_text().replace(rollover, f"'sink.rolling-policy.check-interval' = '20ms', {rollover}")
        )
        command = [*self.java, str(SOURCES / "Submit.java"), "client", "flink.sql"]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)
        if done.returncode != 0:
            raise SystemExit(f"Flink refuses the job: {done.stderr}")

    def get(self, path: str) -> Any:
        return fetch(f"127.0.0.1:{self.rest_ports[-1]}", path)

    def busy_taskmanager(self) -> str:
        return str(subtasks(self.get)[-1]["taskmanager-id"])
