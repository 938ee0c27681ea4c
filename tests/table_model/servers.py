"""A cluster on loopback, which ends with the test."""

import json
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "crates/perennial-cluster"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "servers"))
from local_cluster import LocalCluster
from local_servers import Postgres, kill, start_kafka

__all__ = ["Cluster", "Postgres", "start_kafka"]

START_SECONDS = 120
STATEMENT_SECONDS = 400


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
