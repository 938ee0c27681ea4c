//! `REBUILD` replaces the rows of materialized tables. `PERENNIAL_RUNS` repeats the cascade, with other times for its faults.

use std::fs;
use std::ops::Range;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use perennial_test_seeds::runs_or;
use perennial_test_servers::{kafka, postgres};
use perennial_tests::{Cluster, wait_for, write_atomically};
use perennial_types::JobId;
use serde_json::Value;

use super::client::Session;
use super::{cluster, kill_leader, refusal};
use crate::LIMIT;

const ROWS: u64 = 6000;
const READ_INTERVAL: Duration = Duration::from_millis(10);

/// A session with the connection `shop`, and the table `numbers` over the directory `in`.
fn open(cluster: &Cluster, server: &postgres::Server) -> Result<Session> {
    fs::create_dir(cluster.dir().join("in"))?;
    let session = Session::open(cluster, "")?;
    session.run(&format!(
        "USE CATALOG cluster; SET 'parallelism.default' = '2'; SET 'execution.checkpointing.interval' = '500 ms';
         CREATE CONNECTION shop WITH ('connector' = 'jdbc', 'url' = 'jdbc:{}', 'username' = 'postgres', 'password' = 'secret');
         CREATE TABLE numbers (n BIGINT) WITH ({})",
        server.address().replace("postgres:secret@", ""),
        in_directory(cluster, "in")
    ))?;
    Ok(session)
}

fn in_directory(cluster: &Cluster, name: &str) -> String {
    let path = cluster.dir().join(name);
    format!(
        "'connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'source.monitor-interval' = '100 ms'",
        path.display()
    )
}

fn feed(cluster: &Cluster, numbers: Range<u64>) -> Result<()> {
    let path = cluster.dir().join(format!("in/{}", numbers.start));
    write_atomically(&path, String::from_iter(numbers.map(|n| format!("{n}\n"))))?;
    Ok(())
}

fn wait_for_result(server: &postgres::Server, query: &str, expected: &str) -> Result<()> {
    let mut connection = server.session();
    wait_for("the table to equal its query", 2 * LIMIT, || {
        let found = connection.sql(query);
        ensure!(found == expected, "{found} instead of {expected}");
        Ok(())
    })
}

/// The successive results of a query while `change` runs.
fn results_during(server: &postgres::Server, query: &str, change: impl FnOnce() -> Result<()>) -> Result<Vec<String>> {
    let mut connection = server.session();
    let mut results = vec![connection.sql(query)];
    let (running, ended) = sync_channel::<()>(0);
    thread::scope(|scope| {
        let reader = scope.spawn(move || {
            while ended.recv_timeout(READ_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                results.push(connection.sql(query));
            }
            results.push(connection.sql(query));
            results.dedup();
            results
        });
        let changed = change();
        drop(running);
        changed.and(reader.join().map_err(|_| anyhow!("the reader has failed")))
    })
}

/// Waits until a revision of a table has submitted its first job.
fn wait_for_backfill(cluster: &Cluster, table: &str, revision: u64) -> Result<()> {
    wait_for("the backfill", 2 * LIMIT, || {
        let status = cluster.rest(&format!("/cluster/deployments/{table}"))?;
        ensure!(status.pointer(&format!("/history/{}/job", revision - 1)).is_some_and(Value::is_string), "{status}");
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL and Apache Kafka; tests/run runs it"]
fn a_cascade_survives_its_leaders_and_readers_see_only_old_or_new_rows() -> Result<()> {
    let rebuilds = runs_or(1);
    let (server, broker) = (postgres::Server::start(), &kafka::broker().address);
    server.sql("CREATE TABLE totals (k bigint PRIMARY KEY, total bigint); CREATE VIEW report AS TABLE totals");
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 6).start()?;
    let session = open(&cluster, &server)?;
    feed(&cluster, 0..ROWS)?;
    // Each version has other keys, and other values for the keys that it shares with the last.
    let query = |version: u64| format!("SELECT n % 50 + {version} AS k, n * {version} AS v FROM numbers");
    let expected = |version: u64, rows: u64| {
        let input = format!("WITH numbers (n) AS (SELECT generate_series(0, {}))", rows - 1);
        server.sql(&format!("{input} SELECT k, sum(v + 1) FROM ({}) AS a GROUP BY k ORDER BY k", query(version)))
    };
    session.run(&format!(
        "CREATE MATERIALIZED TABLE a WITH ('connector' = 'kafka', 'topic' = '{}', 'format' = 'csv',
           'properties.bootstrap.servers' = '{broker}', 'sink.delivery-guarantee' = 'exactly-once') AS {};
         CREATE MATERIALIZED TABLE b WITH ({}) AS SELECT k, v + 1 AS v FROM a;
         CREATE MATERIALIZED TABLE c (PRIMARY KEY (k) NOT ENFORCED) USING CONNECTION shop
           WITH ('table-name' = 'totals', 'sink.delivery-guarantee' = 'exactly-once') AS SELECT k, SUM(v) AS total FROM b GROUP BY k",
        JobId::random(),
        query(1),
        in_directory(&cluster, "b")
    ))?;
    let report = "SELECT * FROM report ORDER BY k";
    wait_for_result(&server, report, &expected(1, ROWS))?;
    for version in 2..2 + rebuilds {
        let seen = results_during(&server, report, || {
            let cursor = session.start(&format!("ALTER MATERIALIZED TABLE a REBUILD CASCADE AS {}", query(version)))?;
            for table in ["a", "b", "c"] {
                wait_for_backfill(&cluster, table, version)?;
                // Any delay is valid: it only moves the fault to another step.
                thread::sleep(Duration::from_millis(version * 170 % 900));
                kill_leader(&mut cluster)?;
            }
            let result = session.finish(cursor)?;
            ensure!(result.matches("is deployed").count() == 3, "{result}");
            Ok(())
        })?;
        ensure!(seen == [expected(version - 1, ROWS), expected(version, ROWS)], "{seen:?}");
    }
    feed(&cluster, ROWS..ROWS + 10)?;
    wait_for_result(&server, report, &expected(1 + rebuilds, ROWS + 10))
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_rebuild_erases_no_row_of_another_writer_and_a_failed_one_changes_nothing() -> Result<()> {
    let server = postgres::Server::start();
    server.sql("CREATE TABLE totals (k bigint PRIMARY KEY, total bigint CHECK (total >= 0), note text)");
    let cluster = cluster().jobmanagers(1).taskmanagers(1, 2).config("client.timeout", "2 min").start()?;
    let session = open(&cluster, &server)?;
    let define = |clause: &str, key: &str, total: &str| {
        format!(
            "CREATE OR ALTER MATERIALIZED TABLE t (PRIMARY KEY (k) NOT ENFORCED) USING CONNECTION shop
             WITH ('table-name' = 'totals') {clause} AS SELECT {key} AS k, {total} AS total FROM numbers GROUP BY {key}"
        )
    };
    let rows = "SELECT string_agg(concat(k, ':', total, note), ' ' ORDER BY k) FROM totals";
    feed(&cluster, 0..6)?;
    session.run(&define("", "n % 3", "SUM(n)"))?;
    wait_for_result(&server, rows, "0:3 1:5 2:7")?;
    let error = refusal(session.run(&define("", "n % 2", "SUM(n)")))?;
    ensure!(error.contains("add REBUILD"), "{error}");

    let error = refusal(session.run(&define("REBUILD", "n % 2", "-SUM(n)")))?;
    ensure!(error.contains("rolled back") && error.contains("check constraint"), "{error}");
    feed(&cluster, 6..7)?;
    wait_for_result(&server, rows, "0:9 1:5 2:7")?;

    server.sql("UPDATE totals SET note = '!' WHERE k = 1");
    session.run(&define("REBUILD", "n % 2", "SUM(n)"))?;
    ensure!(server.sql(rows) == "0:12 1:9!", "{}", server.sql(rows));
    let repeated = session.run(&define("", "n % 2", "SUM(n)"))?;
    ensure!(repeated.contains("up to date"), "{repeated}");

    server.sql("INSERT INTO totals VALUES (100, 1)");
    let error = refusal(session.run("ALTER MATERIALIZED TABLE t REBUILD"))?;
    ensure!(error.contains("rows of another writer"), "{error}");
    ensure!(server.sql(rows) == "0:12 1:9! 100:1", "{}", server.sql(rows));

    let empty = "USE CATALOG cluster; ALTER MATERIALIZED TABLE t REBUILD FORCE AS SELECT n AS k, n AS total FROM numbers WHERE n > 6";
    cluster.run_cli(&["sql", "-e", empty]).context("a rebuild without rows")?;
    ensure!(server.sql(rows).is_empty(), "{}", server.sql(rows));
    feed(&cluster, 7..9)?;
    wait_for_result(&server, rows, "7:7 8:8")
}

/// The long idle timeout keeps the backfill from finishing.
#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_long_backfill_keeps_no_checkpoint_pending_and_can_be_aborted() -> Result<()> {
    let server = postgres::Server::start();
    server.sql("CREATE TABLE copies (n bigint PRIMARY KEY)");
    let cluster = cluster().jobmanagers(1).taskmanagers(1, 2).start()?;
    let session = open(&cluster, &server)?;
    feed(&cluster, 1..3)?;
    session.run(&format!(
        "CREATE TABLE timed (n BIGINT, ts AS TO_TIMESTAMP_LTZ(n, 3), WATERMARK FOR ts AS ts)
           WITH ({}, 'scan.watermark.idle-timeout' = '1 h');
         CREATE MATERIALIZED TABLE t (PRIMARY KEY (n) NOT ENFORCED) USING CONNECTION shop WITH ('table-name' = 'copies')
           AS SELECT n FROM timed",
        in_directory(&cluster, "in")
    ))?;
    let cursor = session.start("ALTER MATERIALIZED TABLE t REBUILD AS SELECT -n AS n FROM timed")?;
    wait_for("a declined checkpoint", 2 * LIMIT, || {
        let status = cluster.rest("/cluster/deployments/t")?;
        let job = status.pointer("/history/1/job").and_then(Value::as_str).context("no backfill")?;
        let checkpoints = cluster.rest(&format!("/jobs/{job}/checkpoints"))?.to_string();
        ensure!(checkpoints.contains("the backfill is still reading"), "{checkpoints}");
        Ok(())
    })?;
    cluster.run_cli(&["deployment", "abort", "t"])?;
    let error = refusal(session.finish(cursor))?;
    ensure!(error.contains("rolled back: a user has aborted"), "{error}");
    feed(&cluster, 3..4)?;
    wait_for_result(&server, "SELECT array_agg(n ORDER BY n) FROM copies", "{1,2,3}")
}
