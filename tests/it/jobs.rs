//! Jobs through their lives.

use std::fs;

use anyhow::{Context, Result, ensure};
use perennial_tests::{verify_exactly_once, wait_for};
use serde_json::Value;

use crate::bad_input::refused;
use crate::{LIMIT, cluster, fast_tier, stall_tolerant_cluster};

/// A cancelled job ends CANCELED, its executors are gone and its slots are free.
#[test]
fn cancel_frees_slots_and_ends_executors() -> Result<()> {
    let _exclusive = fast_tier();
    let mut cluster = stall_tolerant_cluster().taskmanagers(2, 1).start()?;
    let job = cluster.submit("idle", 2, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let output = cluster.run_cli(&["cancel", &job.job])?;
    assert!(output.contains(&format!("Cancelled job {}.", job.job)), "{output}");
    cluster.wait_state(&job, "CANCELED", LIMIT)?;
    wait_for("executors to end and slots to be free", LIMIT, || {
        ensure!(cluster.executors().is_empty(), "executors run");
        let known = cluster.rest("/v1/taskmanagers")?;
        let all = known.get("taskmanagers").and_then(Value::as_array).context("a list")?;
        ensure!(all.iter().all(|tm| tm.get("freeSlots") == tm.get("slotsNumber")), "{known}");
        Ok(())
    })
}

/// A job with many subtasks keeps its JobMaster busy, so that it hears late of the cancellation.
#[test]
#[ignore = "slow: real processes"]
fn a_read_after_an_acknowledged_cancellation_shows_it() -> Result<()> {
    let cluster = cluster().start()?;
    for _ in 0..3 {
        let job = cluster.submit("idle", 20_000, &[])?;
        let (status, body) = cluster.request("PATCH", 0, &format!("/v1/jobs/{}", job.job), LIMIT)?;
        ensure!(status == 202, "{status}: {body}");
        let listed = cluster.rest("/v1/jobs?stale=false")?;
        let mut all = listed["jobs"].as_array().context("a list")?.iter();
        ensure!(all.all(|job| job["status"] == "CANCELLING" || job["status"] == "CANCELED"), "{listed}");
    }
    Ok(())
}

/// A user's error fails the job with its message, in the job's REST answer and on the attached command line (exit code 8).
#[test]
fn a_users_error_is_what_the_user_sees() -> Result<()> {
    let _exclusive = fast_tier();
    let cluster = stall_tolerant_cluster().start()?;
    let artifact = cluster.artifact().display().to_string();
    let output = cluster.cli(&["run", "--job-classname", "failing", &artifact]).output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(8), "{text}");
    assert!(text.contains("record 100 is not welcome"), "{text}");
    Ok(())
}

/// A job finds the files that `run --files` names, when it is planned and where it runs. Without them it is refused, with how to send them.
#[test]
#[ignore = "slow: real processes"]
fn a_job_finds_the_files_that_were_sent_with_it() -> Result<()> {
    let cluster = cluster().start()?;
    let [skipped, out] = ["skipped", "out"].map(|name| cluster.dir().join(name));
    fs::write(&skipped, "1\n")?;
    let [artifact, skipped, out_text] = [cluster.artifact(), &skipped, &out].map(|path| path.display().to_string());
    let args = ["--", "--keys", "3", "--count", "30", "--skip", "skipped", "--out", &out_text];
    let run = [&["--job-classname", "exactly_once", &artifact][..], &args].concat();
    refused(&cluster, &[&["run"][..], &run].concat(), &["no file `skipped` is attached to the job", "--files"])?;
    cluster.run_cli(&[&["run", "--files", &skipped][..], &run].concat())?;
    let counted = verify_exactly_once(&out)?;
    ensure!(counted.keys == [(0, 10), (2, 10)].into(), "{:?}", counted.keys);
    Ok(())
}

/// A panic in user code fails its job with the panic's message; the TaskManager and another job go on.
#[test]
#[ignore = "slow: real processes"]
fn a_panic_fails_one_job_only() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let bystander = cluster.submit("idle", 1, &[])?;
    cluster.wait_state(&bystander, "RUNNING", LIMIT)?;
    let artifact = cluster.artifact().display().to_string();
    let output = cluster.cli(&["run", "--job-classname", "failing", &artifact, "--", "--how", "panic"]).output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(8), "{text}");
    assert!(text.contains("panicked"), "{text}");
    assert_eq!(cluster.job_state(&bystander)?, "RUNNING");
    Ok(())
}

/// What `print()` prints is in the TaskManager's log.
#[test]
#[ignore = "slow: real processes"]
fn printed_records_reach_the_taskmanagers_log() -> Result<()> {
    let mut cluster = cluster().start()?;
    let input = cluster.dir().join("input.txt");
    fs::write(&input, "perennial streams never run dry\n")?;
    let job = cluster.submit("wordcount", 1, &["--input", input.to_str().unwrap()])?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    wait_for("the words in the taskmanager's log", LIMIT, || {
        let log = cluster.taskmanager(0)?.log();
        ensure!(log.contains("perennial") && log.contains("streams"), "{log}");
        Ok(())
    })
}

/// Two jobs of one artifact run side by side, and both are listed, as a table and as JSON.
#[test]
#[ignore = "slow: real processes"]
fn listings_show_running_and_ended_jobs() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let running = cluster.submit("idle", 1, &[])?;
    let ended = cluster.submit("trivial", 1, &[])?;
    cluster.wait_state(&running, "RUNNING", LIMIT)?;
    cluster.wait_state(&ended, "FINISHED", LIMIT)?;
    let table = cluster.run_cli(&["list", "-a"])?;
    assert!(table.contains(&running.job) && table.contains(&ended.job), "{table}");
    let table = cluster.run_cli(&["list"])?;
    assert!(table.contains(&running.job) && !table.contains(&ended.job), "{table}");
    let json: Value = serde_json::from_str(&cluster.run_cli(&["list", "-a", "-o", "json"])?)?;
    assert_eq!(json.as_array().context("a list of jobs")?.len(), 2, "{json}");
    Ok(())
}
