//! A running job gets another parallelism, and what it has counted is counted once.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Submission, verify_exactly_once, wait_for, write_atomically};
use serde_json::Value;

use crate::{LIMIT, cluster, fast_tier, stall_tolerant_cluster, sustainable_rate};

const KEYS: u64 = 1000;

/// Starts the job whose output shows whether each record counted once.
fn submit(cluster: &Cluster, parallelism: u32, out: &Path, options: &[&str]) -> Result<Submission> {
    let (out, keys) = (out.display().to_string(), KEYS.to_string());
    cluster.submit_with(
        "exactly_once",
        parallelism,
        options,
        &["--keys", &keys, "--rate", sustainable_rate(), "--out", &out],
    )
}

const EVERY_200_MS: [&str; 2] = ["-D", "execution.checkpointing.interval=200ms"];

/// Parallelism of each vertex, and how many tasks run.
fn shape(cluster: &Cluster, job: &Submission) -> Result<(Vec<u64>, u64)> {
    let details = cluster.job(job)?;
    let vertices = details.pointer("/vertices").and_then(Value::as_array).context("a job has vertices")?;
    let parallelism = vertices.iter().filter_map(|vertex| vertex.pointer("/parallelism")?.as_u64()).collect();
    let running = vertices.iter().filter_map(|vertex| vertex.pointer("/tasks/RUNNING")?.as_u64()).sum();
    Ok((parallelism, running))
}

/// Rescales and waits, as a user does; every vertex of the job can have any parallelism.
fn rescale(cluster: &Cluster, job: &Submission, parallelism: u64) -> Result<Value> {
    let told = cluster.run_cli(&["rescale", &job.job, "-p", &parallelism.to_string(), "-o", "json"])?;
    wait_for("every task to run", LIMIT, || {
        let (has, running) = shape(cluster, job)?;
        let is_there = has.iter().all(|at| *at == parallelism) && running == has.iter().sum::<u64>();
        ensure!(is_there, "{has:?}, {running} run");
        Ok(())
    })?;
    serde_json::from_str(&told).with_context(|| told.clone())
}

/// Lines that are there for good.
fn lines(out: &Path) -> Result<usize> {
    let mut lines = 0;
    for entry in std::fs::read_dir(out)? {
        let path = entry?.path();
        if !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.')) {
            lines += std::fs::read_to_string(path)?.lines().count();
        }
    }
    Ok(lines)
}

fn more_lines(out: &Path) -> Result<()> {
    let before = lines(out)?;
    wait_for("more output", LIMIT, || {
        let now = lines(out)?;
        ensure!(now > before + 5000, "{now} lines after {before}");
        Ok(())
    })
}

/// Cancels the job and judges what it has finished.
fn judge(cluster: &mut Cluster, job: &Submission, out: &Path) -> Result<()> {
    cluster.run_cli(&["cancel", &job.job])?;
    cluster.wait_state(job, "CANCELED", LIMIT)?;
    let counted = verify_exactly_once(out)?;
    ensure!(counted.keys.len() as u64 == KEYS, "{} keys", counted.keys.len());
    Ok(())
}

/// Up to the slots of other TaskManagers, where every subtask of the source has something to read, and down again; no restart is counted, and
/// the output is exact.
#[test]
fn a_job_is_rescaled_up_and_down_while_it_works() -> Result<()> {
    let _exclusive = fast_tier();
    let mut cluster = stall_tolerant_cluster().taskmanagers(3, 1).start()?;
    let out = cluster.dir().join("out");
    let job = submit(&cluster, 1, &out, &EVERY_200_MS)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more_lines(&out)?;
    for (parallelism, executors) in [(3, 3), (1, 1), (2, 2), (3, 3)] {
        let told = rescale(&cluster, &job, parallelism)?;
        ensure!(told.pointer("/vertices/0/now").and_then(Value::as_u64) == Some(parallelism), "{told}");
        more_lines(&out)?;
        wait_for("executors that are not needed to end", LIMIT, || {
            let found = cluster.executors().len();
            ensure!(found == executors, "{found} executors at parallelism {parallelism}");
            Ok(())
        })?;
    }
    ensure!(cluster.job_state(&job)? == "RUNNING" && cluster.restarts(&job)? == 0, "it has restarted");
    judge(&mut cluster, &job, &out)
}

/// The leader dies in the middle of a rescale, at each step of it; the next one finishes what it began.
#[test]
#[ignore = "slow: real processes"]
fn the_next_leader_finishes_a_rescale() -> Result<()> {
    let points = tempfile::tempdir()?;
    let mut cluster =
        cluster().jobmanagers(3).taskmanagers(3, 1).environment("PERENNIAL_CRASH_POINTS", points.path()).start()?;
    let out = cluster.dir().join("out");
    let job = submit(&cluster, 3, &out, &EVERY_200_MS)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let mut parallelism = 3;
    for point in ["rescale-wanted", "rescale-stopping", "rescale-stopped", "rescale-reshaped", "placed"] {
        more_lines(&out)?;
        let (leader, _) = cluster.leader(LIMIT)?;
        write_atomically(points.path().join(point), "1")?;
        parallelism = parallelism % 3 + 1;
        // The wish is recorded before, or found again under its name.
        rescale(&cluster, &job, parallelism).with_context(|| point.to_owned())?;
        ensure!(cluster.jobmanager(leader)?.check_alive().is_err(), "the leader did not die at {point}");
        drop(cluster.take_jobmanager(leader)?);
        cluster.start_jobmanager(leader)?;
        cluster.wait_ready()?;
    }
    more_lines(&out)?;
    ensure!(cluster.job_state(&job)? == "RUNNING", "{}", cluster.job(&job)?);
    judge(&mut cluster, &job, &out)
}

/// What cannot be is refused with the reason, and the job does not notice.
#[test]
#[ignore = "slow: real processes"]
fn a_rescale_that_cannot_be_is_refused_and_one_without_slots_given_up() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).config("slot.request.timeout", "2s").start()?;
    let refused = |cluster: &Cluster, job: &str, parallelism: &str, code: i32, text: &str| -> Result<()> {
        let answer = cluster.cli(&["rescale", job, "-p", parallelism]).output()?;
        let told = String::from_utf8_lossy(&answer.stderr).into_owned();
        ensure!(answer.status.code() == Some(code) && told.contains(text), "{:?}: {told}", answer.status);
        Ok(())
    };
    let out = cluster.dir().join("out");
    let job = submit(&cluster, 2, &out, &EVERY_200_MS)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    refused(&cluster, &job.job, "0", 2, "0 is not in")?;
    refused(&cluster, &job.job, "200", 6, "above the max parallelism 128")?;
    refused(&cluster, &"0".repeat(32), "2", 5, "no job")?;
    refused(&cluster, &job.job, "3", 6, "keeps its parallelism: the new parallelism needs 1 slot")?;
    ensure!(cluster.job_state(&job)? == "RUNNING" && shape(&cluster, &job)?.0.iter().all(|at| *at == 2), "it changed");
    let history = cluster.exceptions(&job)?.to_string();
    ensure!(history.contains("RescaleGivenUp"), "{history}");
    rescale(&cluster, &job, 1)?;
    ensure!(cluster.restarts(&job)? == 0, "it has restarted");
    judge(&mut cluster, &job, &out)?;
    refused(&cluster, &job.job, "2", 6, "is CANCELED")?;

    let job = submit(&cluster, 1, &cluster.dir().join("without"), &["-D", "execution.checkpointing.interval=0"])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    refused(&cluster, &job.job, "2", 6, "execution.checkpointing.interval")
}
