//! Materialized tables keep their state across changes, failovers and releases. `PERENNIAL_RUNS` is the number of changes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use perennial_test_seeds::runs_or;
use perennial_tests::{Cluster, wait_for};
use serde_json::Value;

use super::client::Session;
use super::{cluster, kill_leader};
use crate::LIMIT;

/// Each version changes a column for later rows only.
const PREAMBLE: &str = "USE CATALOG cluster; SET 'execution.state-recovery.ignore-unclaimed-state' = 'true'";

fn is_broken(version: u64) -> bool {
    version % 5 == 3
}

/// Each row counts the rows before it, so lost state shows. A broken version fails at its first row.
fn query(version: u64) -> String {
    let divisor = u8::from(!is_broken(version));
    format!("AS SELECT n, seen, {version} / (n - n + {divisor}) AS written_by FROM counted")
}

/// The committed rows, sorted.
fn rows(out: &Path) -> Result<Vec<Vec<u64>>> {
    let mut rows = Vec::new();
    for file in fs::read_dir(out)?.flatten().filter(|file| file.file_name().to_string_lossy().starts_with("part-")) {
        for line in fs::read_to_string(file.path())?.lines() {
            rows.push(line.split(',').map(str::parse).collect::<Result<Vec<u64>, _>>()?);
        }
    }
    rows.sort();
    Ok(rows)
}

fn history(cluster: &Cluster) -> Result<Vec<Value>> {
    let status = cluster.rest("/cluster/deployments/totals")?;
    status.get("history").and_then(Value::as_array).cloned().context("no history")
}

#[test]
#[ignore = "slow: real processes"]
fn each_change_is_applied_once_or_rolled_back() -> Result<()> {
    let changes = runs_or(4);
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 2).config("client.timeout", "2 min").start()?;
    let (session, out) = (Session::open(&cluster, "")?, cluster.dir().join("out"));
    session.run(&format!(
        "{PREAMBLE};
         CREATE TABLE numbers (n BIGINT, ts AS PROCTIME()) WITH ('connector' = 'datagen', 'rows-per-second' = '200',
           'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '100000000');
         CREATE VIEW counted AS SELECT n, COUNT(*) OVER (ORDER BY ts ROWS UNBOUNDED PRECEDING) AS seen FROM numbers;
         CREATE MATERIALIZED TABLE totals WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv')
           FRESHNESS = INTERVAL '1' SECOND {}",
        out.display(),
        query(0)
    ))?;
    let alter = |version| format!("ALTER MATERIALIZED TABLE totals {}", query(version));
    let mut revisions = BTreeSet::new();
    for first in (1..changes).step_by(2) {
        let script = format!("{PREAMBLE}; {}", alter(first + 1));
        let shell = cluster.cli(&["sql", "-e", &script]).stderr(Stdio::piped()).spawn()?;
        let cursor = session.start(&alter(first))?;
        // Before the first change is accepted, or during the first or the second rollout.
        let accepted = first + (first / 2 + 1) % 3;
        wait_for("a revision", 2 * LIMIT, || {
            (history(&cluster)?.len() as u64 >= accepted).then_some(()).context("none")
        })?;
        kill_leader(&mut cluster)?;
        let of_gateway = session.finish(cursor).unwrap_or_else(|error| error.to_string());
        let of_shell = String::from_utf8(shell.wait_with_output()?.stderr)?;
        for (version, said) in [(first, of_gateway), (first + 1, of_shell)] {
            let outcome = if is_broken(version) { " of `totals` was rolled back" } else { " of `totals` is deployed" };
            let number =
                said.split_once(outcome).and_then(|(before, _)| before.rsplit(' ').next()?.parse::<u64>().ok());
            revisions.insert((number.with_context(|| format!("version {version}: {said}"))?, version));
        }
        let (_, current) = *revisions.iter().rfind(|(_, version)| !is_broken(*version)).context("no revision")?;
        let definition = session.run("SHOW CREATE MATERIALIZED TABLE totals")?;
        ensure!(definition.contains(&query(current)), "{current}: {definition}");
        let before = rows(&out)?.len();
        wait_for("rows of the defined version", LIMIT, || {
            let rows = rows(&out)?;
            ensure!(
                rows.len() > before && rows.last().and_then(|row| row.last()) == Some(&current),
                "{:?}",
                rows.last()
            );
            Ok(())
        })?;
    }
    ensure!(revisions.iter().map(|(number, _)| *number).eq(2..=changes + 1), "{revisions:?}");
    ensure!(wait_for("the history", LIMIT, || history(&cluster))?.len() as u64 == changes + 1);
    session.run("ALTER MATERIALIZED TABLE totals SUSPEND")?;
    let wrong = rows(&out)?.into_iter().zip(1..).find(|(row, n)| !row.starts_with(&[*n, *n]));
    ensure!(wrong.is_none(), "{wrong:?}");
    Ok(())
}

/// The part files stay in progress for an hour, so only a final commit publishes them.
#[test]
#[ignore = "slow: real processes"]
fn a_suspended_moved_or_dropped_table_has_published_its_rows() -> Result<()> {
    let cluster = cluster().jobmanagers(1).taskmanagers(1, 2).start()?;
    let (session, directory) = (Session::open(&cluster, "")?, cluster.dir().to_owned());
    let [input, first, second] = ["in", "first", "second"].map(|name| directory.join(name));
    fs::create_dir(&input)?;
    let define = |out: &Path| {
        session.run(&format!(
            "CREATE OR ALTER MATERIALIZED TABLE copies WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv',
               'sink.rolling-policy.rollover-interval' = '1 h') FRESHNESS = INTERVAL '1' SECOND AS SELECT n FROM numbers",
            out.display()
        ))
    };
    let write = |number: u64, out: &Path| {
        fs::write(directory.join("new"), format!("{number}\n"))?;
        fs::rename(directory.join("new"), input.join(number.to_string()))?;
        wait_for("the row in a part file", LIMIT, || {
            let mut texts = fs::read_dir(out)?.flatten().flat_map(|file| fs::read_to_string(file.path()));
            texts.any(|text| text == format!("{number}\n")).then_some(()).context("none")
        })
    };
    session.run(&format!(
        "{PREAMBLE}; CREATE TABLE numbers (n BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv',
           'source.monitor-interval' = '100 ms')",
        input.display()
    ))?;
    define(&first)?;
    write(1, &first)?;
    session.run("ALTER MATERIALIZED TABLE copies SUSPEND")?;
    ensure!(rows(&first)? == [[1]]);
    session.run("ALTER MATERIALIZED TABLE copies RESUME")?;
    write(2, &first)?;
    define(&second)?;
    ensure!(rows(&first)? == [[1], [2]]);
    write(3, &second)?;
    session.run("DROP MATERIALIZED TABLE copies")?;
    ensure!(rows(&second)? == [[3]]);
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_table_keeps_the_older_plan_of_its_savepoint() -> Result<()> {
    let cluster = cluster().jobmanagers(1).taskmanagers(1, 2).start()?;
    let savepoint = tempfile::tempdir()?;
    for file in Path::new(env!("CARGO_MANIFEST_DIR")).join("../perennial-sql/tests/parsed-times/0.1.3").read_dir()? {
        let file = file?;
        fs::copy(file.path(), savepoint.path().join(file.file_name()))?;
    }
    let table = "CREATE OR ALTER MATERIALIZED TABLE o WITH ('connector' = 'blackhole') FRESHNESS = INTERVAL '1' SECOND
        AS SELECT COUNT(*) AS n FROM t
        GROUP BY TO_TIMESTAMP_LTZ('2026-01-01 00:00:00.123' || CAST(n AS STRING), 'yyyy-MM-dd HH:mm:ss.SSSSSS')";
    let preamble = "USE CATALOG cluster; SET 'table.local-time-zone' = 'UTC'";
    let script = format!(
        "{preamble}; SET 'execution.state-recovery.path' = '{}';
         CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1',
           'fields.n.kind' = 'sequence', 'fields.n.start' = '100', 'fields.n.end' = '299'); {table}",
        savepoint.path().display()
    );
    cluster.run_cli(&["sql", "-e", &script])?;
    let upgraded =
        Session::open(&cluster, "")?.run(&format!("{preamble}; {}", table.replace("'1' SECOND", "'2' SECOND")))?;
    ensure!(upgraded.contains("revision 2 of `o` is deployed"), "{upgraded}");
    Ok(())
}
