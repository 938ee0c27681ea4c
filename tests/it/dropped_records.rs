//! Late and skipped records in `status`, `job explain`, the web UI, and the last line of a command that waits.

use std::fs;

use anyhow::{Context, Result, ensure};
use perennial_tests::wait_for;
use serde_json::Value;

use crate::{LIMIT, cluster};

#[test]
#[ignore = "slow: real processes"]
fn a_job_that_drops_its_input_degrades_the_cluster_under_any_leader() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 2).start()?;
    let job = cluster.submit("odd", 2, &["--how", "newest-first"])?.job;
    let mut late = 0;
    for kills_leader in [true, false] {
        let (leader, _) = cluster.leader(LIMIT)?;
        late = wait_for("the late records in `status`", LIMIT, || {
            let status: Value = serde_json::from_slice(&cluster.cli(&["status", "-o", "json"]).output()?.stdout)?;
            let reasons = status["reasons"].as_array().context("no reasons")?;
            let is_reason = |reason: &Value| reason["kind"] == "dropped-records" && reason["verdict"] == "degraded";
            ensure!(reasons.iter().any(is_reason), "{status:#}");
            status["bad-records"][0]["counts"]["late"].as_u64().filter(|count| *count > late).context("no new count")
        })?;
        for path in ["/ui/jobs".to_owned(), format!("/ui/jobs/{job}")] {
            wait_for(&path, LIMIT, || {
                let (_, page) = cluster.rest_of(leader, &path)?;
                ensure!(page.contains("late records dropped"), "{page}");
                Ok(())
            })?;
        }
        if kills_leader {
            // A script that waits for the cluster may be about to deploy the corrected job.
            let status = cluster.run_cli(&["status", "--wait-healthy", "60s"])?;
            ensure!(status.contains("drops much of its input") && status.contains("since its tasks last"), "{status}");
            cluster.jobmanager(leader)?.kill()?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_statement_ends_with_its_counts_and_only_if_it_has_some() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 2).start()?;
    let input = cluster.dir().join("numbers.json");
    let tables = format!(
        "CREATE TABLE numbers (n INT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json', \
         'json.ignore-parse-errors' = 'true'); CREATE TABLE nowhere (n INT) WITH ('connector' = 'blackhole');",
        input.display()
    );
    let (insert, select) = ("INSERT INTO nowhere SELECT * FROM numbers", "SELECT * FROM numbers");
    for (rows, has_counts) in [("{\"n\":1}\n", false), ("{\"n\":1}\noops\n{\"n\":\"x\"}\noops\n", true)] {
        fs::write(&input, rows)?;
        for (flag, statement) in [("--wait", insert), ("--local", insert), ("--local", select)] {
            let output = cluster.cli(&["sql", flag, "-e", &format!("{tables} {statement}")]).output()?;
            let last = str::from_utf8(&output.stderr)?.lines().last().unwrap_or_default();
            let is_told = last.ends_with(": 2 unreadable records skipped, 1 invalid field read as null");
            ensure!(output.status.success() && is_told == has_counts, "{flag} {statement}: {output:?}");
        }
    }
    Ok(())
}
