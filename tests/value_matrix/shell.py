"""The product's SQL shell. Unlike a script, it continues after an error, so a failing cell costs no new process."""

import os
import pty
import select
import signal
import subprocess
import tty
from pathlib import Path
from typing import Any

from values import ZONE, parse_json

PROMPT = b"sql> "
STATEMENT_SECONDS = 120
# Each statement of a session makes the later ones slower, so the shell is replaced after so many.
STATEMENTS_MAX = 30
SETTINGS = f"SET 'table.local-time-zone' = 'GMT{ZONE}'; SET 'restart-strategy.type' = 'none'; SET 'parallelism.default' = '1';"

Row = dict[str, Any]


class Refused(Exception):
    """A statement has ended with an error."""


class Shell:
    def __init__(self, binary: Path, home: Path) -> None:
        self.binary, self.home = binary, home
        self.start()

    def start(self) -> None:
        self.terminal, child_terminal = pty.openpty()
        tty.setraw(child_terminal)
        # With this terminal the shell edits no lines, and without its home directory it saves no history.
        environment = {"TERM": "dumb", "HOME": str(self.home / "missing"), "TMPDIR": str(self.home)}
        command = [str(self.binary), "sql", "--local", "-o", "json"]
        self.process = subprocess.Popen(command, stdin=child_terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment)
        os.close(child_terminal)
        self.output = b""
        self.sql, self.statement_count = "", 0
        self.read_until(PROMPT)
        self.run(SETTINGS)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self.terminal)

    def send(self, sql: str, mode: str = "streaming") -> None:
        if self.statement_count == STATEMENTS_MAX:
            self.close()
            self.start()
        self.statement_count += 1
        self.output = b""
        self.sql = f"SET 'execution.runtime-mode' = '{mode}'; {sql.rstrip(';')};\n"
        data = self.sql.encode()
        while data:
            data = data[os.write(self.terminal, data) :]

    def read_until(self, marker: bytes) -> None:
        """Also returns at the prompt."""
        assert self.process.stdout
        while marker not in self.output and not self.output.endswith(PROMPT):
            if not select.select([self.process.stdout], [], [], STATEMENT_SECONDS)[0]:
                raise TimeoutError(f"{self.sql}\n{self.output.decode()}")
            chunk = os.read(self.process.stdout.fileno(), 1 << 16)
            if not chunk:
                raise EOFError(f"the shell has exited: {self.sql}\n{self.output.decode()}")
            self.output += chunk

    def interrupt(self) -> None:
        """Ends a query that is still running."""
        if not self.output.endswith(PROMPT):
            self.process.send_signal(signal.SIGINT)
            self.read_until(PROMPT)

    def rows(self) -> list[Row]:
        """The changes that the statements have printed so far."""
        output = self.output.decode()
        if "panicked" in output or "internal error" in output:
            raise RuntimeError(f"{self.sql}\n{output}")
        lines = output.split("\n")[:-1]
        if error := next((line for line in lines if line.startswith("error: ")), None):
            raise Refused(error)
        return [row for row in (parse_json(line) for line in lines if line.startswith('{"op"')) if "id" in row]

    def run(self, sql: str, mode: str = "streaming") -> list[Row]:
        self.send(sql, mode)
        self.read_until(PROMPT)
        return self.rows()
