"""PostgreSQL, Kafka and a cluster on loopback, each ended with the test."""

import contextlib
import glob
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "crates/perennial-cluster"))
from local_cluster import LocalCluster

ROOT = Path(__file__).resolve().parents[2]
START_SECONDS = 120
STATEMENT_SECONDS = 400


def free_port():
    """Below the range of outgoing connections, which could take the port before the server starts."""
    while True:
        port = 20000 + int.from_bytes(os.urandom(2), "little") % 10000
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port


def kill(pid):
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def start_kafka(directory, cleanup):
    """Returns the broker's address."""
    cleanup.callback(lambda: [kill(int(file.read_text())) for file in directory.glob("pid")])
    environment = os.environ | {"KAFKA_OPTS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
    return subprocess.run(
        [ROOT / "deploy/kafka/start", directory], env=environment, stdout=subprocess.PIPE, text=True, check=True
    ).stdout.split()[-1]


class Postgres:
    """Every role but `postgres` needs its password."""

    def __init__(self, cleanup):
        self.programs, self.port = Path(max(glob.glob("/usr/lib/postgresql/*/bin"))), free_port()
        data = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        as_owner = []
        if os.getuid() == 0:
            shutil.chown(data, "postgres")
            as_owner = ["setpriv", "--reuid", "postgres", "--regid", "postgres", "--clear-groups"]

        def run(program, *arguments):
            subprocess.run([*as_owner, self.programs / program, "-D", data, *arguments], cwd="/", stdout=subprocess.DEVNULL, check=True)

        run("initdb", "-N", "-U", "postgres", "-A", "trust", "--locale=C.UTF-8")
        (data / "pg_hba.conf").write_text("host all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n")
        settings = (
            f"-p {self.port} -h 127.0.0.1 -k {data} -c fsync=off -c wal_level=logical "
            "-c max_connections=300 -c max_replication_slots=128 -c max_wal_senders=128"
        )
        run("pg_ctl", "-w", "-o", settings, "-l", data / "log", "start")
        cleanup.callback(run, "pg_ctl", "-m", "immediate", "stop")

    def command(self, sql, database):
        return [self.programs / "psql", f"postgresql://postgres@127.0.0.1:{self.port}/{database}", "-Atqc", sql]

    def run(self, sql, database="postgres"):
        return subprocess.run(self.command(sql, database), stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()

    def start(self, sql):
        return subprocess.Popen(self.command(sql, "postgres"), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


class Cluster(LocalCluster):
    """One JobManager and one TaskManager, with the default options."""

    def __init__(self, binary, home, cleanup):
        super().__init__(binary, home, 1, 1, ["taskmanager.numberOfTaskSlots=8"])
        cleanup.callback(self.close)

    def kill_executors(self):
        for pid in self.executors("tm-1"):
            kill(pid)

    def restart_jobmanager(self):
        self.restart("jm-1", signal.SIGKILL)

    def request(self, method, path, body=None):
        """The status and the JSON of the response. Waits for a JobManager that starts."""
        data, deadline = None if body is None else json.dumps(body).encode(), time.monotonic() + START_SECONDS
        while True:
            request = urllib.request.Request(f"http://{self.endpoints[0]}{path}", data, {"Content-Type": "application/json"}, method=method)
            try:
                response = urllib.request.urlopen(request, timeout=60)
            except urllib.error.HTTPError as refusal:
                response = refusal
            except OSError:
                response = None
            if response is not None and response.status != 503:
                return response.status, json.loads(response.read() or "null")
            if time.monotonic() > deadline:
                raise TimeoutError(f"the JobManager does not answer {method} {path}")
            time.sleep(0.1)

    def open_session(self):
        return "/v2/sessions/" + self.request("POST", "/v2/sessions", {})[1]["sessionHandle"]

    def execute(self, session, statement, options=None):
        """Whether the statement has succeeded, and the lines that it has printed."""
        body = {"statement": statement, "executionConfig": options or {}}
        path = f"{session}/operations/{self.request('POST', f'{session}/statements', body)[1]['operationHandle']}/result/0"
        lines, deadline = [], time.monotonic() + STATEMENT_SECONDS
        while path:
            status, page = self.request("GET", path)
            if status != 200:
                return False, page["errors"][0].splitlines()
            if time.monotonic() > deadline:
                raise TimeoutError(statement)
            lines += [" ".join(map(str, row["fields"])) for row in page.get("results", {}).get("data", [])]
            path = page.get("nextResultUri")
        return True, lines

    def run_locally(self, script):
        """The changes of the script's query; `None` if it fails."""
        done = subprocess.run(
            [self.binary, "sql", "--local", "-o", "json", "-f", "-"], input=script, capture_output=True, text=True, timeout=120, check=False
        )
        return None if done.returncode else [json.loads(line) for line in done.stdout.splitlines()]
