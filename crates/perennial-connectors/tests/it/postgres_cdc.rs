//! Change capture from real servers. Each case has a table with the columns `k` and `v`, and a slot of the table's name.

mod exactness;
mod failures;
mod slots;
mod tables;
mod upgrades;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use perennial::Collected;
use perennial::prelude::*;
use perennial::testing::{Savepoint, TestJob};
use perennial_connectors::{ChangeKind, PostgresCdcSource, PostgresCdcSources};
use perennial_test_servers::postgres::Server;

type Change = (ChangeKind, String, String);
type Source = PostgresCdcSource<Change>;

#[track_caller]
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

const PLAIN: &str =
    "CREATE TABLE @ (k int PRIMARY KEY, v text); ALTER TABLE @ REPLICA IDENTITY FULL; INSERT INTO @ VALUES (1, 'a');";

const PARTITIONED: &str = "CREATE TABLE @ (k int PRIMARY KEY, v text) PARTITION BY LIST (k); ALTER TABLE @ REPLICA IDENTITY FULL;
    CREATE TABLE @_1 PARTITION OF @ FOR VALUES IN (1); ALTER TABLE @_1 REPLICA IDENTITY FULL; INSERT INTO @ VALUES (1, 'a');";

/// Runs statements in which `@` is the table.
fn sql(server: &Server, table: &str, statements: &str) -> String {
    server.sql(&statements.replace('@', table))
}

fn source_at(address: &str, table: &str, on_row: impl Fn() + Send + Sync + 'static) -> Source {
    let source = PostgresCdcSource::new(address, "public", table, ["k", "v"], move |row| {
        on_row();
        Ok((row.kind(), row.require(0)?, row.get(1)?.unwrap_or_default()))
    });
    source.with_slot(table)
}

fn source(server: &Server, table: &str) -> Source {
    source_at(&server.address(), table, || ())
}

/// A source that takes as many milliseconds for each row as the returned number says, at first one.
fn throttled(server: &Server, table: &str) -> (Source, Arc<AtomicU64>) {
    let delay = Arc::new(AtomicU64::new(1));
    let shared = Arc::clone(&delay);
    (
        source_at(&server.address(), table, move || {
            thread::sleep(Duration::from_millis(shared.load(Ordering::Relaxed)))
        }),
        delay,
    )
}

/// Only the test and each start trigger checkpoints. Restarts never run out, so a job ends only with a permanent failure.
fn env() -> StreamExecutionEnvironment {
    let env = crate::env(1);
    env.enable_checkpointing(Duration::from_secs(3600))
        .set_option("restart-strategy.type", "fixed-delay")
        .set_option("restart-strategy.fixed-delay.attempts", "1000000")
        .set_option("restart-strategy.fixed-delay.delay", "10 ms");
    env
}

type Rows = BTreeMap<String, String>;

/// A job, and the table that its committed changes add up to.
struct Replica {
    job: TestJob,
    changes: Collected<Change>,
    rows: Rows,
}

impl Replica {
    fn start(source: Source) -> Self {
        let env = env();
        let changes = env.read_postgres_changes(source).uid("source").collect();
        Self { job: TestJob::start(&env).unwrap(), changes, rows: Rows::new() }
    }

    /// Creates a table, and reads its snapshot.
    fn of_new(server: &Server, table: &str, definition: &str) -> Self {
        sql(server, table, definition);
        let mut replica = Self::start(source(server, table));
        replica.catch_up(server, table);
        replica
    }

    fn stop(mut self) -> (Savepoint, Rows) {
        let savepoint = self.job.stop().unwrap();
        apply(&mut self.rows, self.changes.take());
        (savepoint, self.rows)
    }

    fn restore(saved: &(Savepoint, Rows), source: Source) -> Self {
        Self::restore_in(&env(), saved, source)
    }

    fn restore_in(env: &StreamExecutionEnvironment, (savepoint, rows): &(Savepoint, Rows), source: Source) -> Self {
        let changes = env.read_postgres_changes(source).uid("source").collect();
        Self { job: TestJob::start_from(savepoint, env).unwrap(), changes, rows: rows.clone() }
    }

    #[track_caller]
    fn checkpoint_until(&mut self, what: &str, mut condition: impl FnMut(&Rows) -> bool) {
        wait_until(what, || {
            self.job.checkpoint().map_err(crate::text_of).unwrap();
            apply(&mut self.rows, self.changes.take());
            condition(&self.rows)
        });
    }

    #[track_caller]
    fn catch_up(&mut self, server: &Server, table: &str) {
        let lines = sql(server, table, "SELECT k, v FROM @");
        let expected: Rows =
            lines.lines().map(|line| line.split_once('|').unwrap()).map(|(k, v)| (k.into(), v.into())).collect();
        self.checkpoint_until(table, |rows| *rows == expected);
    }

    #[track_caller]
    fn assert_fails(self, expected: &str) {
        wait_until(expected, || self.job.has_ended());
        let error = crate::text_of(self.job.wait().unwrap_err());
        assert!(error.contains(expected) && !error.contains("secret"), "`{expected}` is not in: {error}");
    }
}

fn apply(rows: &mut Rows, changes: Vec<Change>) {
    let mut updated = None;
    for (kind, key, value) in changes {
        assert_eq!(updated.as_ref(), (kind == ChangeKind::UpdateAfter).then_some(&key), "half of an update");
        updated = (kind == ChangeKind::UpdateBefore).then(|| key.clone());
        if kind.is_retraction() {
            assert_eq!(rows.remove(&key), Some(value), "{key} is retracted, but absent");
        } else {
            assert_eq!(rows.insert(key.clone(), value), None, "{key} is added twice");
        }
    }
    assert_eq!(updated, None, "a checkpoint splits an update");
}
