//! Sessions and queries of the gateway through failovers and at their limits.

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, wait_for};
use serde_json::{Value, json};

use super::client::Session;
use super::{cluster, kill_leader, refusal};
use crate::LIMIT;

const SLOT_TIMEOUT: &str = "sql-gateway.query.slot-timeout";

const ENDLESS: &str = "CREATE TABLE numbers (n BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '100')";

fn wait_state(cluster: &Cluster, job: &str, states: &[&str]) -> Result<()> {
    wait_for("the job's state", LIMIT, || {
        let job = cluster.rest(&format!("/jobs/{job}"))?;
        ensure!(job.get("state").and_then(Value::as_str).is_some_and(|state| states.contains(&state)), "{job}");
        Ok(())
    })
}

#[test]
#[ignore = "slow: real processes"]
fn a_session_and_its_query_outlive_leaders_but_not_the_taskmanager() -> Result<()> {
    // More than the sink buffers.
    const ROWS: usize = 100_000;
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 2).start()?;
    let session = Session::open(&cluster, "")?;
    session.run(&format!(
        "CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1000000', 'fields.n.kind' = 'sequence', \
         'fields.n.start' = '1', 'fields.n.end' = '{ROWS}'); {ENDLESS}"
    ))?;
    let mut cursor = session.start("SELECT n FROM t")?;
    for rows in [0, 1, ROWS / 2, ROWS] {
        session.read(&mut cursor, rows)?;
        // This response is lost.
        session.get(cursor.next.as_ref().context("the result has ended")?)?;
        kill_leader(&mut cluster)?;
    }
    session.read(&mut cursor, usize::MAX)?;
    ensure!(cursor.rows.iter().cloned().eq((1..=ROWS).map(|n| json!([n]))), "{} rows", cursor.rows.len());
    wait_state(&cluster, &cursor.job, &["FINISHED", "CANCELED"])?;
    ensure!(session.run("SHOW JOBS")?.matches("SELECT n FROM t").count() == 1);

    let mut cursor = session.start("SELECT n FROM numbers")?;
    session.read(&mut cursor, 1)?;
    let said = refusal(cluster.run_cli(&["stop", &cursor.job, "-p", &cluster.dir().display().to_string()]))?;
    ensure!(said.contains("has no savepoints"), "{said}");
    cluster.kill_whole_taskmanager(0)?;
    cluster.start_taskmanager(0)?;
    ensure!(refusal(session.finish(cursor))?.contains("the query has failed"));
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn limits_refuse_statements_and_end_queries_but_no_insert() -> Result<()> {
    let builder = cluster().taskmanagers(1, 2).config("sql-gateway.session.max-num", "1");
    let builder = builder.config("sql-gateway.query.max-num", "1").config(SLOT_TIMEOUT, "2 min");
    let mut cluster = builder.start()?;
    let session = Session::open(&cluster, "")?;
    ensure!(refusal(Session::open(&cluster, ""))?.contains("429"));
    for (statement, expected) in [
        ("SELECT\n  nothing", "<statement>:2:3"),
        ("SELECT 1; SELECT 2", "only one statement"),
        ("EXECUTE STATEMENT SET BEGIN INSERT INTO t VALUES (1);", "<EOF>"),
        ("SELECT 1, 'a", "<statement>:1:11"),
        ("SELECT 1 / 0", "division by zero"),
        (&format!("SELECT '{}'", "x".repeat(300_000)), "limits a statement to 256 KiB"),
    ] {
        let said = refusal(session.start(statement).and_then(|cursor| session.finish(cursor)))?;
        ensure!(said.contains(expected), "{said}");
    }
    session.run(ENDLESS)?;
    ensure!(session.run("SELECT 'a' FROM numbers LIMIT 2")? == r#"[["a"],["a"]]"#);
    ensure!(session.run("SELECT * FROM numbers LIMIT 0")? == "[]");

    let mut insert = session.start("CREATE TABLE sink WITH ('connector' = 'blackhole') AS SELECT * FROM numbers")?;
    session.read(&mut insert, 1)?;
    let mut query = session.start("SELECT * FROM numbers")?;
    session.read(&mut query, 1)?;
    ensure!(refusal(session.run("SELECT 1"))?.contains("sql-gateway.query.max-num"));
    for cursor in [&insert, &query] {
        session.call("POST", &format!("{}/cancel", cursor.operation), &json!({}))?;
    }
    wait_state(&cluster, &query.job, &["CANCELED"])?;

    let mut unread = session.start("SELECT * FROM numbers")?;
    session.read(&mut unread, 1)?;
    restart_with(&mut cluster, "sql-gateway.query.idle-timeout")?;
    wait_state(&cluster, &unread.job, &["CANCELED"])?;
    ensure!(refusal(session.finish(unread))?.contains("was not read for"));
    restart_with(&mut cluster, SLOT_TIMEOUT)?;
    let said = refusal(session.run("SET 'parallelism.default' = '3'; SELECT * FROM numbers"))?;
    ensure!(said.contains("no free slots"), "{said}");
    restart_with(&mut cluster, "sql-gateway.session.idle-timeout")?;
    wait_for("the session to expire", LIMIT, || Session::open(&cluster, ""))?;
    ensure!(refusal(session.get(&session.path))?.contains("404"));
    wait_state(&cluster, &insert.job, &["RUNNING"])
}

#[test]
#[ignore = "slow: real processes"]
fn results_have_the_warnings_that_the_shell_prints() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 1).start()?;
    let session = Session::open(&cluster, "")?;
    let said = session.run(&format!("{ENDLESS}; EXPLAIN SELECT * FROM numbers a, numbers b"))?;
    ensure!(said.contains("warning: "), "{said}");
    let said = session
        .run("USE CATALOG cluster; CREATE MATERIALIZED TABLE once WITH ('connector' = 'blackhole') AS SELECT 1 AS n")?;
    ensure!(said.contains("is deployed") && said.contains("is not refreshed"), "{said}");
    Ok(())
}

/// A short timeout from the start would expire at any slow step of the test.
fn restart_with(cluster: &mut Cluster, timeout: &str) -> Result<()> {
    cluster.set_config(timeout, "100 ms");
    kill_leader(cluster)?;
    cluster.remove_config(timeout);
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn an_idempotency_key_joins_only_equal_statements() -> Result<()> {
    let cluster = cluster().start()?;
    let session = Session::open(&cluster, "")?;
    let (endpoint, path) = (cluster.endpoint(0)?, format!("{}/statements", session.path));
    let handle = |statement: &str| -> Result<String> {
        let request = json!({ "statement": statement }).to_string();
        let (status, _, body) =
            endpoint.send_with("POST", &path, ("idempotency-key", "k"), request.as_bytes(), LIMIT)?;
        ensure!(status == 200, "{status} {body}");
        Ok(body)
    };
    let first = handle("SHOW TABLES")?;
    ensure!(handle("SHOW TABLES")? == first);
    ensure!(handle("SHOW VIEWS")? != first);
    Ok(())
}
