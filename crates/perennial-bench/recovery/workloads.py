"""The jobs of count.py, with their bulk loads."""

import time
from collections import Counter
from pathlib import Path

from run import KEYS_PER_MEGABYTE, SCRIPT, Cluster, Load

# The source keeps the name of each file in its state.
BULK_FILES = 30
# A listing of the directory may show a file before its predecessor.
WATERMARK_DELAY_FILES = 3

# A marker's time is the number of its file, in seconds, and only markers advance the watermark. All other keys wait for the year 2096.
# So each row of output needs a timer to fire. With a second reader, the watermark would stop whenever one of them gets no file.
EVENT_TIME_TABLES = f"""
CREATE TABLE events (
  k STRING,
  is_marker BOOLEAN,
  ts AS TO_TIMESTAMP_LTZ(
    CASE WHEN is_marker THEN CAST(SPLIT_INDEX(k, '-', 0) AS BIGINT) * 1000 + 1000 ELSE 4000000000000 + MOD(HASH_CODE(k), 500000) END, 3),
  WATERMARK FOR ts AS CASE WHEN is_marker THEN ts - INTERVAL '{WATERMARK_DELAY_FILES}' SECOND ELSE TO_TIMESTAMP_LTZ(0, 3) END)
WITH ('connector' = 'filesystem', 'path' = '{{directory}}/in', 'format' = 'csv', 'source.monitor-interval' = '100ms',
  'scan.parallelism' = '1', 'scan.watermark.emit.strategy' = 'on-event');
CREATE TABLE markers (k STRING)
WITH ('connector' = 'filesystem', 'path' = '{{directory}}/out', 'format' = 'csv', 'sink.rolling-policy.rollover-interval' = '1ms');"""

SCRIPTS = {
    "keyed": SCRIPT,
    "timers": f"""{EVENT_TIME_TABLES}
INSERT INTO markers SELECT k FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts) AS n FROM events) WHERE n = 1;""",
    "windows": f"""{EVENT_TIME_TABLES}
INSERT INTO markers SELECT k FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' SECOND))
GROUP BY k, window_start, window_end HAVING COUNT(*) = 1;""",
}


class SqlLoad(Load):
    def __init__(self, name: str, rate: int) -> None:
        super().__init__(0, rate, SCRIPTS[name])
        # In event time, a checkpoint has about five times the bytes of each key.
        self.keys_per_megabyte //= 1 if name == "keyed" else 5

    def start(self, cluster: Cluster, megabytes: int) -> None:
        cluster.deploy(2, version=1)

    def bulk_load(self, cluster: Cluster, megabytes: int) -> None:
        """Returns as soon as the load is committed. Adds no files meanwhile."""
        for file in range(min(megabytes, BULK_FILES)):
            self.write(self.keys_per_megabyte, batches=len(range(file, megabytes, BULK_FILES)))
        expected = set(self.pending)
        for _ in range(WATERMARK_DELAY_FILES + 1):
            self.write(0)
        self.wait_for_bulk_load(expected)

    def verify(self) -> None:
        self.catch_up()


class PanesLoad(Load):
    """The sample job `window_count`, which generates its input: number i has key i and happens at i ms."""

    def __init__(self, rate: int) -> None:
        super().__init__(0, 0)
        self.rate = rate

    def deploy(self, cluster: Cluster, megabytes: int, rate: int) -> None:
        """The watermark's delay sets the size of the state."""
        delay = megabytes * KEYS_PER_MEGABYTE // 1000
        arguments = ["--keys", 10**12, "--delay", delay, "--rate", rate, "--out", Path("out").resolve()]
        cluster.deploy(2, 1, {"artifact": str(cluster.binary), "entry": "window_count", "arguments": list(map(str, arguments))})

    def start(self, cluster: Cluster, megabytes: int) -> None:
        self.deploy(cluster, megabytes, self.rate)

    def bulk_load(self, cluster: Cluster, megabytes: int) -> None:
        """Upgrades the job to a high rate until its first window closes, and then back."""
        for rate in min(megabytes * KEYS_PER_MEGABYTE // 5, 200_000), self.rate:
            self.deploy(cluster, megabytes, rate)
            self.catch_up()

    def write(self, keys: int, batches: int = 1) -> None:
        """The job reads no files."""

    def check(self, part: Path) -> None:
        """The output is too large to check during a measurement."""

    def catch_up(self) -> None:
        now = time.time()
        self.run_until(lambda: any(part.st_mtime > now for part in self.parts.values()))

    def verify(self) -> None:
        """All lines must be there once, up to the highest number in the newest part."""
        newest = max(self.parts, key=lambda part: self.parts[part].st_mtime)
        end = max(int(line.split(",")[1]) for line in Path("out", newest).read_text().split())
        # A number's last window closes 2,500 numbers later.
        self.run_for(2 + 5000 / self.rate)
        self.catch_up()
        lines = Counter(line for part in self.parts for line in Path("out", part).read_text().split() if int(line.split(",")[1]) <= end)
        for number in (number for number in range(end + 1) if number // 700 % 3 != number % 3):
            second = number - number % 1000
            windows = [("session", number), ("tumbling", second), *(("sliding", start) for start in range(second, number - 2500, -1000))]
            for line in (f"{kind},{number},{start},1" for kind, start in windows):
                if (times := lines.pop(line, 0)) != 1:
                    raise SystemExit(f"the output has {line} {times} times")
        if lines:
            raise SystemExit(f"the output has the wrong line {next(iter(lines))}")
