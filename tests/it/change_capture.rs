//! Change capture on a cluster, under random transactions and faults. With `PERENNIAL_RUNS` above 1, the tables are larger too.

mod migrations;
mod mysql;
mod postgres;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use perennial_test_seeds::{runs_or, seed_or};
use perennial_tests::{Cluster, ClusterBuilder, wait_for};
use serde_json::Value;

use crate::binary;

/// Also covers the snapshot of the long form in an unoptimized build.
const LIMIT: Duration = Duration::from_secs(300);

/// A server with the empty tables `items (k VARCHAR PRIMARY KEY, grp INT, version BIGINT)`, whose key is not ordered by its bytes, and
/// `totals (grp INT PRIMARY KEY, n BIGINT, total BIGINT)`.
trait Database: Send {
    /// Runs statements, and returns a line for each row.
    fn sql(&mut self, statements: &str) -> String;
    /// Kills the server and starts it again.
    fn crash(&mut self);
    /// The options that capture `items`.
    fn source_options(&self) -> String;
    /// The options that write `totals`.
    fn sink_options(&self) -> String;
    /// Makes the log have the old rows of a table.
    fn log_old_rows(&mut self, table: &str);
    /// The number of replication slots, or of connections that read the binary log.
    fn reader_count(&mut self) -> String;
    /// Removes the log that a stopped job needs.
    fn discard_log(&mut self);

    /// The options that capture another table through the same reader.
    fn source_options_for(&self, table: &str) -> String {
        self.source_options().replace("'table-name' = 'items'", &format!("'table-name' = '{table}'"))
    }
}

fn is_long_form() -> bool {
    runs_or(1) > 1
}

/// Declares a table with the column `item`, which writes a changelog to the directory of its name.
fn changelog_table(cluster: &Cluster, name: &str) -> String {
    let path = cluster.dir().join(name);
    format!(
        "CREATE TABLE {name} (item STRING) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');",
        path.display()
    )
}

/// The changes in each committed file of a changelog: a row with 1 if it is added, or with -1.
fn committed_changes(directory: &Path) -> Result<Vec<Vec<(String, i64)>>> {
    let mut files = Vec::new();
    for file in fs::read_dir(directory)? {
        let file = file?;
        if !file.file_name().to_string_lossy().starts_with("part-") {
            continue;
        }
        let mut changes = Vec::new();
        for line in fs::read_to_string(file.path())?.lines() {
            let change: Value = serde_json::from_str(line)?;
            let row = |(path, sign)| Some((change.pointer(path)?.as_str()?.to_owned(), sign));
            changes.extend([("/before/item", -1), ("/after/item", 1)].into_iter().filter_map(row));
        }
        files.push(changes);
    }
    Ok(files)
}

/// Waits until a changelog adds up to exactly these lines.
fn await_changelog(directory: &Path, lines: &str) -> Result<()> {
    wait_for("the changelog to equal its tables", LIMIT, || {
        let mut surplus = BTreeMap::from_iter(lines.lines().map(|line| (line.to_owned(), -1)));
        committed_changes(directory)?
            .into_iter()
            .flatten()
            .for_each(|(row, sign)| *surplus.entry(row).or_default() += sign);
        surplus.retain(|_, count| *count != 0);
        ensure!(surplus.is_empty(), "{} rows differ, such as {:?}", surplus.len(), surplus.first_key_value());
        Ok(())
    })
}

/// Calls `write` every 100 ms while `test` runs.
pub(crate) fn under_load<T>(mut write: impl FnMut() + Send, test: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_running, stopped) = channel::<()>();
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                write();
            }
        });
        test()
    })
}

/// Kills a TaskManager that has tasks, preferably `first`, and starts it again.
pub(crate) fn lose_taskmanager(cluster: &mut Cluster, first: usize) -> Result<()> {
    let is_busy = |index: &usize| !cluster.executors_on(*index).is_empty();
    let index = [first, 1 - first].into_iter().find(is_busy).context("no executor")?;
    cluster.kill_whole_taskmanager(index)?;
    cluster.start_taskmanager(index).map(drop)
}

pub(crate) fn kill_leader(cluster: &mut Cluster) -> Result<()> {
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.jobmanager(leader)?.kill()?;
    cluster.start_jobmanager(leader).map(drop)
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    LoseTaskManager,
    CrashDatabase,
    KillLeader,
    Rescale,
    Upgrade,
}

/// How often the long form injects each fault. The short form injects each once.
const FAULTS: [(Fault, usize); 5] = [
    (Fault::LoseTaskManager, 10),
    (Fault::CrashDatabase, 3),
    (Fault::KillLeader, 20),
    (Fault::Rescale, 4),
    (Fault::Upgrade, 3),
];

/// The faults of earlier rounds race with the snapshot. This round waits for its end.
const FIRST_STREAM_ROUND: usize = 2;

/// Transactions change so many keys, spread over the table. The other rows have version 0, and prolong the snapshot.
const CHANGED_KEYS: usize = 2000;

fn key(number: usize) -> String {
    format!("'{}{number}'", "aBcDeF_".chars().nth(number % 7).unwrap_or('a'))
}

/// Gives each row that it writes a new version, so that no row enters the table twice.
struct Writer {
    random: Rng,
    version: usize,
}

impl Writer {
    /// Each statement changes one of these tables, which have the columns of `items`.
    fn transaction(&mut self, tables: &[impl AsRef<str>]) -> String {
        let statements = String::from_iter((0..self.random.usize(1..6)).map(|_| {
            let table = self.random.choice(tables).map_or("items", AsRef::as_ref);
            self.statement().replace("items", table)
        }));
        format!("BEGIN; {statements} {};\n", if self.random.u8(..10) == 0 { "ROLLBACK" } else { "COMMIT" })
    }

    fn statement(&mut self) -> String {
        self.version += 1;
        let [a, b] = [(); 2].map(|()| key(self.random.usize(..CHANGED_KEYS)));
        let (version, group) = (self.version, self.random.u8(..10));
        match self.random.u8(..6) {
            0 => format!("DELETE FROM items WHERE k = {a};"),
            1 => {
                format!("DELETE FROM items WHERE k = {b}; UPDATE items SET k = {b}, version = {version} WHERE k = {a};")
            }
            2 | 3 => format!("DELETE FROM items WHERE k = {a}; INSERT INTO items VALUES ({a}, {group}, {version});"),
            _ => format!("UPDATE items SET grp = {group}, version = {version} WHERE k IN ({a}, {b});"),
        }
    }
}

fn script(database: &dyn Database, changes: &Path) -> String {
    format!(
        "SET 'execution.checkpointing.interval' = '200 ms';
        CREATE TABLE items (k STRING PRIMARY KEY NOT ENFORCED, grp INT, version BIGINT) WITH ({});
        CREATE TABLE totals (grp INT PRIMARY KEY NOT ENFORCED, n BIGINT, total BIGINT) WITH ({});
        CREATE TABLE changes (item STRING) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');
        EXECUTE STATEMENT SET BEGIN
            INSERT INTO totals SELECT grp, COUNT(*), SUM(version) FROM items GROUP BY grp;
            INSERT INTO changes SELECT k || '/' || CAST(version AS STRING) FROM items WHERE version > 0;
        END;",
        database.source_options(),
        database.sink_options(),
        changes.display()
    )
}

/// The rows that the committed changelog leaves. Each row may be added once, and retracted once if it was added.
fn remaining_rows(changes: &Path) -> Result<BTreeSet<String>> {
    let mut counts = BTreeMap::<String, (u32, u32)>::new();
    for (row, sign) in committed_changes(changes)?.into_iter().flatten() {
        let (added, retracted) = counts.entry(row).or_default();
        *(if sign > 0 { added } else { retracted }) += 1;
    }
    let wrong = counts.iter().find(|(_, counts)| !matches!(counts, (1, 0 | 1)));
    ensure!(wrong.is_none(), "a row with its additions and retractions: {wrong:?}");
    Ok(counts.into_iter().filter(|(_, (_, retracted))| *retracted == 0).map(|(row, _)| row).collect())
}

fn deploy(cluster: &Cluster, name: &str) -> Result<String> {
    fs::write(
        cluster.dir().join("job.yaml"),
        format!("name: totals\nsql: totals.sql\nparallelism: 2\noptions: {{pipeline.name: {name}}}\n"),
    )?;
    let answer: Value = serde_json::from_str(&cluster.run_cli(&["deploy", "job.yaml", "-o", "json"])?)?;
    answer.get("job").and_then(Value::as_str).map(str::to_owned).context(answer)
}

fn stays_exact_under_faults(mut database: impl Database) -> Result<()> {
    let (rows, rounds) = (if is_long_form() { 500_000 } else { 100_000 }, usize::try_from(runs_or(1))?);
    for first in (0..rows).step_by(10_000) {
        let row = |number| format!("({}, {}, {})", key(number), number % 10, u8::from(number < CHANGED_KEYS));
        database
            .sql(&format!("INSERT INTO items VALUES {}", Vec::from_iter((first..first + 10_000).map(row)).join(",")));
    }
    let mut cluster = ClusterBuilder::new(binary()).jobmanagers(3).taskmanagers(2, 3).start()?;
    let changes = cluster.dir().join("changes");
    fs::write(cluster.dir().join("totals.sql"), script(&database, &changes))?;
    let database = Mutex::new(database);
    let database = || database.lock().unwrap_or_else(PoisonError::into_inner);
    let totals = || database().sql("SELECT grp, n, total FROM totals ORDER BY grp");

    let mut writer = Writer { random: Rng::with_seed(seed_or(1)), version: 1 };
    let write = || _ = database().sql(&String::from_iter((0..20).map(|_| writer.transaction(&["items"]))));
    under_load(write, || {
        let mut job = deploy(&cluster, "first")?;
        for round in 0..rounds {
            if round == FIRST_STREAM_ROUND {
                wait_for("the end of the snapshot", LIMIT, || {
                    let counted: usize = database().sql("SELECT SUM(n) FROM totals").parse()?;
                    ensure!(counted > rows - CHANGED_KEYS, "it has {counted} rows");
                    Ok(())
                })?;
            }
            for (fault, _) in FAULTS.into_iter().filter(|(_, count)| round < *count) {
                wait_for("a checkpoint", LIMIT, || cluster.run_cli(&["checkpoint", &job]))?;
                let before = totals();
                wait_for("progress", LIMIT, || (totals() != before).then_some(()).context("the sink is unchanged"))?;
                println!("{fault:?} at {} of about {rows} rows", database().sql("SELECT SUM(n) FROM totals"));
                match fault {
                    Fault::LoseTaskManager => lose_taskmanager(&mut cluster, round % 2)?,
                    Fault::CrashDatabase => database().crash(),
                    Fault::KillLeader => kill_leader(&mut cluster)?,
                    Fault::Rescale => {
                        _ = cluster.run_cli(&["rescale", &job, "-p", if round % 2 == 0 { "3" } else { "1" }])?
                    }
                    Fault::Upgrade => job = deploy(&cluster, &format!("round-{round}"))?,
                }
            }
        }
        anyhow::Ok(())
    })?;

    let expected = database().sql("SELECT grp, COUNT(*), SUM(version) FROM items GROUP BY grp ORDER BY grp");
    let items = database().sql("SELECT CONCAT(k, '/', version) FROM items WHERE version > 0");
    let items = BTreeSet::from_iter(items.lines().map(str::to_owned));
    wait_for("both sinks to equal the table", LIMIT, || {
        let totals = totals();
        ensure!(totals == expected, "{totals}\ninstead of\n{expected}");
        let remaining = remaining_rows(&changes)?;
        ensure!(remaining == items, "they differ in {:?}", remaining.symmetric_difference(&items).next());
        Ok(())
    })
}
