//! The timing history of elections and take-overs.

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, wait_for};
use rustix::process::Signal;
use serde_json::Value;

use crate::{LIMIT, checkpoints, cluster};

/// What member `asked` says of past leaderships, newest first.
fn history(cluster: &Cluster, asked: usize) -> Result<Vec<Value>> {
    let (status, body) = cluster.rest_of(asked, "/v1/cluster/leaderships")?;
    ensure!(status == 200, "{status}: {body}");
    let answer: Value = serde_json::from_str(&body)?;
    answer.get("leaderships").and_then(Value::as_array).cloned().with_context(|| format!("no list in {body}"))
}

/// The leader is killed while a job runs: the next one's take-over is on record with its cause and its phases in order,
/// and any member and the command line show it.
#[test]
#[ignore = "slow: real processes"]
fn a_take_over_is_on_record_with_its_cause_and_phases() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(2, 1).start()?;
    let job = cluster.submit_with("idle", 2, &["-D", "execution.checkpointing.interval=0"], &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let first = history(&cluster, 0)?.first().cloned().context("a first leadership")?;
    let old = usize::try_from(first["leader"].as_u64().context("its leader")?)? - 1;

    cluster.jobmanager(old)?.kill()?;
    let asked = (old + 1) % 3;
    let newest = wait_for("the take-over to be recorded", LIMIT, || {
        let newest = history(&cluster, asked)?.into_iter().next().context("a leadership")?;
        ensure!(newest["epoch"].as_u64() > first["epoch"].as_u64(), "the old one: {newest}");
        let has_ended = |phase: &str| newest["phases-ms"][phase].is_number();
        ensure!(has_ended("taskmanagers-attached") && has_ended("jobs-adopted"), "not recorded yet: {newest}");
        Ok(newest)
    })?;
    assert_eq!(newest["cause"], "process-gone", "{newest}");
    assert_eq!(newest["jobs-adopted"], 1, "{newest}");
    assert_eq!(newest["jobs-restarted"], 0, "{newest}");
    assert_eq!(newest["taskmanagers"], 2, "{newest}");
    let phase = |name: &str| newest["phases-ms"][name].as_f64().with_context(|| format!("no phase {name}: {newest}"));
    let phases = [phase("elected")?, phase("first-commit")?, phase("taskmanagers-attached")?, phase("jobs-adopted")?];
    assert!(phases[..3].is_sorted() && phases[1] <= phases[3], "{newest}");
    assert!(newest["phases-ms"]["first-checkpoint"].is_null(), "{newest}");

    let other = (old + 2) % 3;
    wait_for("the other member to show the same", LIMIT, || {
        ensure!(history(&cluster, other)?.first() == Some(&newest));
        Ok(())
    })?;
    let endpoint = cluster.endpoints().split(',').nth(asked).unwrap().to_owned();
    let printed = cluster.run_cli(&["--endpoints", &endpoint, "raft", "history", "-o", "json"])?;
    let printed: Vec<Value> = serde_json::from_str(&printed)?;
    assert_eq!(printed.first(), Some(&newest), "the command line");
    Ok(())
}

/// The lost TaskManager never registers with the new leader, so one phase stays open.
#[test]
#[ignore = "slow: real processes"]
fn a_take_over_is_on_record_while_a_lost_taskmanager_is_still_awaited() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 1).start()?;
    let job = cluster.submit("idle", 1, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let (old, epoch) = cluster.leader(LIMIT)?;
    // Paused, the leader cannot react to the loss of the TaskManager.
    cluster.jobmanager(old)?.signal(Signal::STOP)?;
    cluster.kill_whole_taskmanager(0)?;
    cluster.jobmanager(old)?.kill()?;
    let await_phase = |cluster: &Cluster, phase: &str| {
        wait_for(phase, LIMIT, || {
            let newest = history(cluster, (old + 1) % 3)?.into_iter().next().context("a leadership")?;
            ensure!(newest["epoch"].as_u64() > Some(epoch) && newest["phases-ms"][phase].is_number(), "{newest}");
            Ok(())
        })
    };
    await_phase(&cluster, "elected")?;
    cluster.start_taskmanager(0)?;
    await_phase(&cluster, "taskmanagers-attached")
}

/// How the tasks of an ended job went, and how many checkpoints there were of one that runs, is known whoever leads.
#[test]
#[ignore = "slow: real processes"]
fn what_happened_is_known_to_the_next_leader() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 4).start()?;
    let ended = cluster.submit("trivial", 2, &[])?;
    cluster.wait_state(&ended, "FINISHED", LIMIT)?;
    let out = cluster.dir().join("out");
    let running = checkpoints::submit(&cluster, &out, &["-D", "execution.checkpointing.interval=200ms"])?;
    cluster.wait_state(&running, "RUNNING", LIMIT)?;
    checkpoints::more(&mut cluster, 5)?;
    let vertices = |cluster: &Cluster| -> Result<Value> {
        let job = cluster.rest(&format!("/jobs/{}", ended.job))?;
        Ok(job.get("vertices").context("a job has vertices")?.clone())
    };
    let completed = |cluster: &Cluster| -> Result<u64> {
        let checkpoints = cluster.rest(&format!("/jobs/{}/checkpoints", running.job))?;
        checkpoints.pointer("/counts/completed").and_then(Value::as_u64).context("checkpoints are counted")
    };
    let (before, count) = (vertices(&cluster)?, completed(&cluster)?);
    ensure!(before.to_string().contains("\"FINISHED\":2") && count >= 5, "{count} checkpoints, {before}");
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.jobmanager(leader)?.kill()?;
    wait_for("the next leader to know as much", LIMIT, || {
        let (after, now) = (vertices(&cluster)?, completed(&cluster)?);
        ensure!(after == before && now >= count, "{now} checkpoints, {after}");
        Ok(())
    })
}
