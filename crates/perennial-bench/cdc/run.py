#!/usr/bin/env python3
"""Measures change capture: latency, memory, and changes per CPU-second beside Debezium. Needs the database's server, Java and Maven."""

import argparse
import itertools
import os
import random
import select
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
COLUMNS = "id BIGINT, customer INT, total DECIMAL(10, 2), note VARCHAR(40), created TIMESTAMP(3)"
TIMEOUT_SECONDS = 900
# A row with a negative id is a marker. Readers print it, which shows that they have read all earlier changes.
MARKERS = itertools.count(-1, -1)


@dataclass
class Database:
    """A server with the empty table `orders`."""

    client: subprocess.Popen[bytes]
    # A table whose column `n` has the numbers from {first} to {last}.
    series: str
    source_options: str
    debezium_properties: list[str]

    def sql(self, statements: str) -> None:
        assert self.client.stdin
        self.client.stdin.write(f"{statements}; SELECT 'done';\n".encode())
        await_line(self.client, "done")

    def insert(self, first: int, count: int) -> None:
        numbers = self.series.format(first=first, last=first + count - 1)
        self.sql(f"INSERT INTO orders SELECT n, n % 1000, n % 9999 / 100.0, MD5(CONCAT(n)), NOW() FROM {numbers}")

    def mark(self) -> str:
        marker = next(MARKERS)
        self.sql(f"INSERT INTO orders (id) VALUES ({marker})")
        return f"[{marker}]"


@contextmanager
def running(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        try:
            yield process
        finally:
            process.kill()


def await_line(process: subprocess.Popen[bytes], text: str) -> None:
    assert process.stdout
    while select.select([process.stdout], [], [], TIMEOUT_SECONDS)[0] and (line := process.stdout.readline()):
        if text in line.decode():
            return
    raise SystemExit(f"process {process.pid} did not print {text}")


@contextmanager
def postgres(directory: Path, port: int) -> Iterator[Database]:
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    user = "postgres" if os.getuid() == 0 else None
    if user:
        shutil.chown(directory, user)

    def run(program: str, *arguments: str) -> None:
        command = [str(programs / program), "-D", "data", *arguments]
        subprocess.run(command, cwd=directory, user=user, check=True, stdout=subprocess.DEVNULL)

    run("initdb", "-A", "trust", "-U", "postgres", "-E", "UTF8", "--no-locale")
    run("pg_ctl", "start", "-l", "log", "-o", f"-F -h 127.0.0.1 -p {port} -k {directory} -c wal_level=logical")
    try:
        with running([str(programs / "psql"), "-XqAt", "-vON_ERROR_STOP=1", f"postgresql://postgres@127.0.0.1:{port}"]) as client:
            database = Database(
                client,
                "generate_series({first}, {last}) n",
                "'connector' = 'postgres-cdc', 'username' = 'postgres', 'database-name' = 'postgres', 'slot.name' = 'orders'",
                [
                    "connector.class=io.debezium.connector.postgresql.PostgresConnector",
                    "plugin.name=pgoutput",
                    "database.user=postgres",
                    "database.dbname=postgres",
                ],
            )
            database.sql(f"CREATE TABLE orders ({COLUMNS}, PRIMARY KEY (id)); ALTER TABLE orders REPLICA IDENTITY FULL")
            yield database
    finally:
        run("pg_ctl", "stop", "-m", "immediate")


@contextmanager
def mysql(directory: Path, port: int) -> Iterator[Database]:
    """The server that `tests/run programs` installs."""
    programs = HERE.parents[2] / os.environ.get("CARGO_TARGET_DIR", "target") / "tools/mysql/bin"
    common = ["--no-defaults", "--user=root", f"--socket={directory}/socket"]
    server = [str(programs / "mysqld"), *common, f"--datadir={directory}/data", f"--log-error={directory}/log"]
    subprocess.run([*server, "--initialize-insecure"], check=True)
    server += ["--bind-address=127.0.0.1", f"--port={port}", "--mysqlx=OFF", "--default-time-zone=+00:00"]
    server += ["--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--binlog-row-metadata=FULL"]
    server += ["--sync-binlog=0", "--innodb-flush-log-at-trx-commit=2", "--cte-max-recursion-depth=10000000"]
    with running(server):
        subprocess.run([programs / "mysqladmin", *common, "--silent", "--wait=20", "create", "shop"], check=True)
        with running([str(programs / "mysql"), *common, "-BNn", "shop"]) as client:
            database = Database(
                client,
                "(WITH RECURSIVE r (n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM r WHERE n < {last}) TABLE r) numbers",
                "'connector' = 'mysql-cdc', 'username' = 'root', 'database-name' = 'shop', 'jdbc.properties.useSSL' = 'false'",
                [
                    "connector.class=io.debezium.connector.mysql.MySqlConnector",
                    "database.user=root",
                    "database.password=",
                    "database.server.id=2",
                    "database.ssl.mode=disabled",
                    "database.include.list=shop",
                    "schema.history.internal=io.debezium.relational.history.MemorySchemaHistory",
                ],
            )
            database.sql(f"CREATE TABLE orders ({COLUMNS}, PRIMARY KEY (id))")
            yield database


DATABASES: dict[str, Callable[[Path, int], AbstractContextManager[Database]]] = {"mysql": mysql, "postgres": postgres}


def perennial_command(binary: str, database: Database, port: int) -> list[str]:
    script = f"""
        CREATE TABLE orders ({COLUMNS}, PRIMARY KEY (id) NOT ENFORCED)
            WITH ({database.source_options}, 'hostname' = '127.0.0.1', 'port' = '{port}', 'table-name' = 'orders');
        CREATE TABLE everything ({COLUMNS}) WITH ('connector' = 'blackhole');
        CREATE TABLE markers (id BIGINT) WITH ('connector' = 'print');
        EXECUTE STATEMENT SET BEGIN
            INSERT INTO everything SELECT * FROM orders;
            INSERT INTO markers SELECT id FROM orders WHERE id < 0;
        END;"""
    return [binary, "sql", "--local", "--execute", script]


def debezium_command(directory: str, database: Database, port: int) -> list[str]:
    fetch = ["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={directory}/jars"]
    subprocess.run(fetch, cwd=HERE, check=True)
    properties = [
        "name=bench",
        "topic.prefix=bench",
        "database.hostname=127.0.0.1",
        f"database.port={port}",
        "offset.storage=org.apache.kafka.connect.storage.MemoryOffsetBackingStore",
        "tombstones.on.delete=false",
    ]
    java = ["java", "-XX:+UseSerialGC", "-Xms1g", "-cp", f"{directory}/jars/*", str(HERE / "Capture.java")]
    return java + properties + database.debezium_properties


@contextmanager
def caught_up(database: Database, command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    """A reader that has printed a marker of its snapshot, and one of the log."""
    marker = database.mark()
    with running(command) as reader:
        await_line(reader, marker)
        await_line(reader, database.mark())
        yield reader


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory_mb(pid: int, field: str) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].split()[0]) * 1024 / 1e6


def changes_per_cpu_second(name: str, database: Database, command: list[str]) -> float:
    """The median of three rounds, after two that warm the reader up. Each inserts, updates and deletes 200,000 rows."""
    rows, per_transaction, rates = 200_000, 100, []
    with caught_up(database, command) as reader:
        for _ in range(5):
            before = cpu_seconds(reader.pid)
            for first in range(0, rows, per_transaction):
                database.insert(first, per_transaction)
                where = f"WHERE id >= {first} AND id < {first + per_transaction}"
                database.sql(f"UPDATE orders SET total = total + 1 {where}; DELETE FROM orders {where}")
            await_line(reader, database.mark())
            rates.append(round(3 * rows / (cpu_seconds(reader.pid) - before)))
    print(f"{name}: changes per CPU-second in each round: {rates}")
    return statistics.median(rates[2:])


def measure_latency(database: Database, command: list[str]) -> None:
    milliseconds = []
    with caught_up(database, command) as reader:
        for _ in range(1000):
            time.sleep(random.uniform(0, 0.04))
            start = time.monotonic()
            await_line(reader, database.mark())
            milliseconds.append((time.monotonic() - start) * 1000)
    percentiles = statistics.quantiles(milliseconds, n=100)
    print(f"from sending an INSERT to its printed row: p50 {percentiles[49]:.1f} ms, p99 {percentiles[98]:.1f} ms")


def measure_memory(database: Database, command: list[str]) -> None:
    rows = 5_000_000
    with caught_up(database, command) as reader:
        print(f"idle: {memory_mb(reader.pid, 'VmRSS'):.0f} MB")
        database.insert(0, rows)
        await_line(reader, database.mark())
        print(f"one transaction of {rows:,} rows: peak {memory_mb(reader.pid, 'VmHWM'):.0f} MB")
    database.insert(rows, rows)
    with caught_up(database, command) as reader:
        print(f"a snapshot of {2 * rows:,} rows: peak {memory_mb(reader.pid, 'VmHWM'):.0f} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="a release build of `perennial`")
    parser.add_argument("database", choices=DATABASES)
    parser.add_argument("measurement", choices=["latency", "memory", "cpu"])
    arguments = parser.parse_args()
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory() as directory, DATABASES[arguments.database](Path(directory), port) as database:
        command = perennial_command(arguments.binary, database, port)
        if arguments.measurement == "latency":
            measure_latency(database, command)
        elif arguments.measurement == "memory":
            measure_memory(database, command)
        else:
            theirs = changes_per_cpu_second("Debezium", database, debezium_command(directory, database, port))
            print(f"ratio of the medians: {changes_per_cpu_second('Perennial', database, command) / theirs:.1f}")


if __name__ == "__main__":
    main()
