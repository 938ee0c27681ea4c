//! The Iceberg sink on a cluster, judged by Apache's Java library and DuckDB.

mod captured;
mod evolution;
mod hadoop;
mod model;

use std::any::type_name_of_val;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_test_servers::iceberg::{Catalog, DuckDb, Fault, Java, Reader, Table};
use perennial_tests::{Cluster, Submission, verify_exact, wait_for, write_atomically};
use serde_json::Value;

/// Covers the sink's retries and the job's back-off.
const LIMIT: Duration = Duration::from_secs(180);

/// Declares the catalog `lake`.
fn rest_catalog(catalog: &Catalog) -> String {
    format!("CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = '{}');", catalog.uri())
}

/// Declares the table `input`, which reads the files of [`add_input`], and sets a short checkpoint interval.
fn input_table(cluster: &Cluster, columns: &str) -> Result<String> {
    let path = cluster.dir().join("input");
    fs::create_dir_all(&path)?;
    Ok(format!(
        "SET 'execution.checkpointing.interval' = '300 ms';
        CREATE TABLE input ({columns})
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'source.monitor-interval' = '50 ms');",
        path.display()
    ))
}

fn add_input(cluster: &Cluster, lines: &str) -> Result<()> {
    let directory = cluster.dir().join("input");
    let name = format!("{}.csv", fs::read_dir(&directory)?.count());
    write_atomically(directory.join(name), lines)
}

/// Applies a job file with this script and these further fields. A suspended deployment has no job.
fn deploy(cluster: &Cluster, script: &str, fields: &str) -> Result<Submission> {
    fs::write(cluster.dir().join("job.sql"), script)?;
    fs::write(cluster.dir().join("job.yaml"), format!("name: lake\nsql: job.sql\nparallelism: 2\n{fields}"))?;
    let answer: Value = serde_json::from_str(&cluster.run_cli(&["deploy", "job.yaml", "-o", "json"])?)?;
    Ok(Submission { job: answer.get("job").and_then(Value::as_str).unwrap_or_default().to_owned() })
}

/// The message of a job's last failure.
fn last_failure(cluster: &Cluster, job: &Submission) -> Result<String> {
    let exceptions = cluster.exceptions(job)?;
    let message = exceptions.pointer("/exceptionHistory/entries/0/stacktrace").and_then(Value::as_str);
    Ok(message.with_context(|| exceptions.to_string())?.to_owned())
}

/// Makes the catalog refuse commits until its faults are cleared, and waits until a completed checkpoint has files to commit.
fn hold_commit(catalog: &Catalog, cause: impl FnOnce() -> Result<()>) -> Result<()> {
    const FAULTS: usize = 100;
    catalog.fail_next_commits(&[Fault::Unavailable; FAULTS]);
    cause()?;
    wait_for("a commit", LIMIT, || (catalog.pending_faults() < FAULTS).then_some(()).context("none was tried"))
}

fn ensure_same(reader: &str, rows: &[String], expected: &[String]) -> Result<()> {
    verify_exact(&expected.join("\n"), [(reader, rows.join("\n").as_str())])
}

struct Judges {
    java: Java,
    duckdb: DuckDb,
}

impl Judges {
    fn start() -> Self {
        Self { java: Java::start(), duckdb: DuckDb::start() }
    }

    /// Waits until Java reads exactly these rows, and then asks DuckDB.
    fn await_rows(&self, cluster: &Cluster, job: &Submission, table: &Table, expected: &[String]) -> Result<()> {
        let has_failed = wait_for("the table to be exact", LIMIT, || {
            if cluster.job_state(job)? == "FAILED" {
                return Ok(true);
            }
            ensure!(self.java.exists(table), "{table:?} does not exist");
            ensure_same("Java", &self.java.rows(table, "*"), expected).map(|()| false)
        })?;
        ensure!(!has_failed, "the job has failed: {}", last_failure(cluster, job)?);
        ensure_same("DuckDB", &self.duckdb.rows(table, "*"), expected)
    }
}

/// Checks that partitions and bounds hide none of the table's `rows`. Each column is compared with its value in `rows[sample]`.
fn check_filters(reader: &impl Reader, table: &Table, columns: &[&str], rows: &[String], sample: usize) -> Result<()> {
    let values = columns.iter().zip(rows.get(sample).context("no such row")?.split('|')).enumerate();
    for (index, (column, value)) in values.filter(|(_, (_, value))| *value != "null") {
        let expected = Vec::from_iter(rows.iter().filter(|row| row.split('|').nth(index) == Some(value)).cloned());
        let found = reader.rows_where(table, &columns.join(", "), [column, "=", value]);
        ensure_same(type_name_of_val(reader), &found, &expected)
            .with_context(|| format!("where {column} = {value}"))?;
    }
    Ok(())
}
