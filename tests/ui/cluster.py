"""The cluster that the pages are about, as REST knows it."""

import json
import time
from typing import NamedTuple
from urllib.request import urlopen


class Server(NamedTuple):
    """Where a JobManager or a history server answers, and its process. A proxy may have it below a path."""

    port: int
    pid: int
    below: str = ""

    def url(self, path):
        return f"http://127.0.0.1:{self.port}{self.below}{path}"

    def get(self, path):
        with urlopen(self.url(path), timeout=10) as answer:
            return json.load(answer)

    def jobs(self):
        """An id for each state that some job is in."""
        return {job["state"]: job["jid"] for job in self.get("/jobs/overview")["jobs"]}

    def running(self, name: str) -> str:
        """The id of the running job with this name."""
        return next(job["jid"] for job in self.get("/jobs/overview")["jobs"] if (job["name"], job["state"]) == (name, "RUNNING"))

    def leader(self):
        """The name of the member that leads, if one does."""
        return next((member["name"] for member in self.get("/cluster/members")["members"] if member["leader"]), None)


def wait(what, condition, seconds=30):
    """Waits until the condition gives something, and returns it."""
    end = time.monotonic() + seconds
    while not (found := condition()):
        if time.monotonic() > end:
            raise TimeoutError(f"after {seconds} s there is still not: {what}")
        time.sleep(0.05)
    return found
