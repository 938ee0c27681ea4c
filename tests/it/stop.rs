//! Jobs that are stopped with a savepoint: what they have written is whole, and another run goes on from there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use perennial_examples::window_count;
use perennial_tests::{Cluster, Submission, verify_exactly_once, wait_for, write_atomically};
use serde_json::{Value, json};

use crate::bad_input::refused;
use crate::golden::sorted_lines;
use crate::savepoints::path_in;
use crate::{LIMIT, cluster};

const COUNT: u64 = 400_000;

/// Records per second of a job that the test stops before its input ends.
const SLOW: &str = "20000";

/// Records per second of a job that runs to the end of its input.
const FAST: &str = "200000";

fn exactly_once(cluster: &Cluster, flags: &[&str], rate: &str, out: &Path) -> Result<Submission> {
    let (out, count) = (out.display().to_string(), COUNT.to_string());
    let args = ["--keys", "100", "--rate", rate, "--count", &count, "--out", &out];
    cluster.submit_with("exactly_once", 2, flags, &args)
}

fn stop(cluster: &Cluster, job: &Submission, savepoints: &Path, flags: &[&str]) -> Result<PathBuf> {
    let directory = savepoints.display().to_string();
    path_in(&cluster.run_cli(&[&["stop", "-p", &directory], flags, &[&job.job]].concat())?)
}

/// All that a stopped job has written is finished, and what goes on from its savepoint writes the rest: also when the leader dies while the
/// savepoint is taken, so that the tasks go on and are stopped again, and between the savepoint and the end of the job.
#[test]
#[ignore = "slow: real processes"]
fn a_stopped_job_is_finished_and_goes_on_elsewhere() -> Result<()> {
    let places = tempfile::tempdir()?;
    let (points, savepoints) = (places.path().join("points"), places.path().join("savepoints"));
    std::fs::create_dir_all(&points)?;
    let mut cluster =
        cluster().jobmanagers(3).taskmanagers(2, 2).environment("PERENNIAL_CRASH_POINTS", &points).start()?;
    let out = cluster.dir().join("out");
    let mut from: Option<String> = None;
    for point in [None, Some("requested-acknowledged"), Some("requested-completed"), Some("notified")] {
        // Where the leader is to die, there are no other checkpoints but the first.
        let interval = if point.is_none() { "100ms" } else { "1h" };
        let interval = format!("execution.checkpointing.interval={interval}");
        let mut flags = vec!["-D", interval.as_str()];
        flags.extend(from.iter().flat_map(|from| ["-s", from.as_str()]));
        let job = exactly_once(&cluster, &flags, SLOW, &out)?;
        cluster.wait_state(&job, "RUNNING", LIMIT)?;
        if let Some(point) = point {
            write_atomically(points.join(point), "1")?;
        }
        let path = stop(&cluster, &job, &savepoints, &[])?;
        // Flink's promise: when the stop is over, so is the job.
        ensure!(cluster.job_state(&job)? == "FINISHED", "{}", cluster.job(&job)?);
        let written = verify_exactly_once(&out)?;
        ensure!(written.hidden.is_empty() && !written.indices.is_empty(), "{:?}", written.hidden);
        ensure!((written.indices.len() as u64) < COUNT, "it was over before it was stopped");
        refused(&cluster, &["stop", &job.job], &["ended already: FINISHED", "hint:"])?;
        from = Some(path.display().to_string());
        for at in 0..3 {
            if cluster.jobmanager(at).is_ok_and(|process| process.check_alive().is_err()) {
                cluster.start_jobmanager(at)?;
            }
        }
        cluster.wait_ready()?;
    }
    let from = from.context("it was stopped")?;
    let job = exactly_once(&cluster, &["-D", "execution.checkpointing.interval=100ms", "-s", &from], FAST, &out)?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    let all = verify_exactly_once(&out)?;
    ensure!(all.indices.len() as u64 == COUNT && all.hidden.is_empty(), "{} {:?}", all.indices.len(), all.hidden);
    Ok(())
}

/// Windows that are open stay in the savepoint, unless the job is drained: then they fire, and nothing is left.
#[test]
#[ignore = "slow: real processes"]
fn open_windows_are_kept_by_a_stop_and_fired_by_a_drain() -> Result<()> {
    const COUNT: u64 = 160_000;
    let savepoints = tempfile::tempdir()?;
    let mut cluster = cluster().taskmanagers(2, 3).start()?;
    let submit = |cluster: &Cluster, name: &str, parallelism: u32, from: Option<&Path>| -> Result<_> {
        let (out, count) = (cluster.dir().join(name), COUNT.to_string());
        let from = from.map(|from| from.display().to_string());
        let mut flags =
            vec!["-D", "execution.checkpointing.interval=100ms", "-D", "pipeline.auto-watermark-interval=20ms"];
        flags.extend(from.iter().flat_map(|from| ["-s", from.as_str()]));
        let args = ["--keys", "10", "--rate", "20000", "--count", &count, "--out", &out.display().to_string()];
        Ok((cluster.submit_with("window_count", parallelism, &flags, &args)?, out))
    };
    let has_written = |out: &Path| {
        wait_for("some windows", LIMIT, || {
            ensure!(!sorted_lines(out)?.is_empty(), "none yet");
            Ok(())
        })
    };
    let keyed_states = |cluster: &Cluster, path: &Path| -> Result<usize> {
        let inspected = cluster.run_cli(&["savepoint", "inspect", &path.display().to_string(), "-o", "json"])?;
        let inspected: Value = serde_json::from_str(&inspected)?;
        let states = inspected["states"].as_array().context("states")?;
        Ok(states.iter().filter(|state| !state["version"].is_null()).count())
    };
    let (job, out) = submit(&cluster, "stopped", 2, None)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    has_written(&out)?;
    let path = stop(&cluster, &job, savepoints.path(), &[])?;
    ensure!(keyed_states(&cluster, &path)? > 0);
    let (drained, drained_out) = submit(&cluster, "drained", 2, None)?;
    let (job, out) = submit(&cluster, "stopped", 3, Some(&path))?;
    cluster.wait_state(&drained, "RUNNING", LIMIT)?;
    has_written(&drained_out)?;
    let path = stop(&cluster, &drained, savepoints.path(), &["--drain"])?;
    ensure!(cluster.job_state(&drained)? == "FINISHED", "{}", cluster.job(&drained)?);
    ensure!(keyed_states(&cluster, &path)? == 0, "what has ended keeps no state");
    // Each line is one that the whole run has too, but for those of the windows that were cut short.
    let (expected, lines) = (window_count::expected(COUNT, 10), sorted_lines(&drained_out)?);
    let whole: BTreeSet<&String> = expected.iter().collect();
    let cut = lines.iter().filter(|line| !whole.contains(line)).count();
    ensure!(cut > 0 && cut < lines.len() / 2, "{cut} of {}", lines.len());
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    ensure!(sorted_lines(&out)? == expected, "stopped and gone on with, it has written other lines");
    Ok(())
}

/// A stop that cannot be changes nothing, and one that can is over when its job is.
#[test]
#[ignore = "slow: real processes"]
fn a_stop_is_refused_at_once_or_carried_out() -> Result<()> {
    let savepoints = tempfile::tempdir()?;
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let out = cluster.dir().join("out");
    let job = exactly_once(&cluster, &["-D", "execution.checkpointing.interval=100ms"], SLOW, &out)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    refused(&cluster, &["stop", "-p", "/proc/nowhere", &job.job], &["/proc/nowhere", "hint:"])?;
    ensure!(cluster.job_state(&job)? == "RUNNING", "{}", cluster.job(&job)?);
    let trigger = "ab".repeat(16);
    let body =
        json!({ "targetDirectory": savepoints.path().display().to_string(), "drain": false, "triggerId": trigger });
    let answer = cluster.post(&format!("/v1/jobs/{}/stop", job.job), &body)?;
    ensure!(answer.0 == 202 && answer.1.contains(&trigger), "{answer:?}");
    wait_for("the stop to be over", LIMIT, || {
        let status = cluster.rest(&format!("/v1/jobs/{}/savepoints/{trigger}", job.job))?;
        ensure!(status["status"]["id"] == "COMPLETED" && status["operation"]["location"].is_string(), "{status}");
        Ok(())
    })?;
    ensure!(cluster.job_state(&job)? == "FINISHED", "{}", cluster.job(&job)?);
    ensure!(verify_exactly_once(&out)?.hidden.is_empty());
    Ok(())
}
