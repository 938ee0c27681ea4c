//! The metadata of a cluster goes back in time: a backup is restored, a member that lagged is all that is left, a machine is put back to a
//! snapshot. Jobs go on from the newest checkpoint there is, exactly once, and production notices nothing of its copies.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, Submission, verify_exactly_once, wait_for};
use serde_json::Value;

use crate::checkpoint_files::files;
use crate::checkpoints::{judge, kill_executor, more, submit};
use crate::{LIMIT, cluster};

const INTERVAL: &str = "execution.checkpointing.interval=200ms";

/// A cluster is there and has a TaskManager: its jobs run again within this time, plus the start of their executor.
const AGAIN: Duration = Duration::from_secs(10);

fn with_checkpoints_at(directory: &Path) -> ClusterBuilder {
    cluster().taskmanagers(1, 2).config("execution.checkpointing.dir", &directory.display().to_string())
}

/// The data directory of a JobManager.
fn data_of(cluster: &Cluster, index: usize) -> Result<PathBuf> {
    let address = cluster.rpc_address(index)?;
    let port = address.rsplit(':').next().context("a port")?;
    Ok(cluster.dir().join(format!("jm-{}", index + 1)).join(format!("jobmanager-{port}")))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        match from.is_dir() {
            true => copy(&from, &to)?,
            false => _ = fs::copy(&from, &to)?,
        }
    }
    Ok(())
}

/// Restores a metadata snapshot as `docs/disaster-recovery.md` says.
fn restore(cluster: &Cluster, backup: &Path, artifacts: &Path) -> Result<()> {
    let (data, file) = (data_of(cluster, 0)?, backup.display().to_string());
    let peers = format!("jm-1={}", cluster.rpc_address(0)?);
    let to = data.display().to_string();
    cluster.run_cli(&["snapshot", "restore", &file, "--data-dir", &to, "--name", "jm-1", "--peers", &peers])?;
    copy(artifacts, &data.join("blobs"))?;
    Ok(fs::remove_file(data.join("blobs/owner"))?)
}

/// Waits until the job completes checkpoints, and fails if that takes longer than it may.
fn runs_again(cluster: &mut Cluster, job: &Submission, since: Instant) -> Result<()> {
    let earlier = executor_starts(cluster)?.len();
    cluster.wait_state(job, "RUNNING", LIMIT)?;
    more(cluster, 1)?;
    let took = since.elapsed();
    // The limit is for the cluster's waits. A start hashes the artifact, which takes seconds beside busy CPUs.
    let start = executor_starts(cluster)?.get(earlier).copied().unwrap_or_default();
    println!("a checkpoint is complete after {took:?}");
    ensure!(took <= AGAIN + start, "it took {took:?}, of which {start:?} to start the executor");
    more(cluster, 2)
}

/// How long the TaskManager took to start each of its executors.
fn executor_starts(cluster: &mut Cluster) -> Result<Vec<Duration>> {
    let duration = |line: &str| {
        let (_, rest) = line.split_once("elapsed_ms=").with_context(|| line.to_owned())?;
        Ok(Duration::from_millis(rest.split_whitespace().next().unwrap_or_default().parse()?))
    };
    cluster.taskmanager(0)?.log().lines().filter(|line| line.contains("executor started")).map(duration).collect()
}

/// All JobManagers are lost, and last night's backup names a checkpoint that was deleted since.
#[test]
#[ignore = "slow: real processes"]
fn a_restored_backup_goes_on_from_the_newest_checkpoint() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let mut cluster = with_checkpoints_at(&shared.path().join("checkpoints")).start()?;
    let (out, backup, artifacts) =
        (shared.path().join("out"), shared.path().join("backup"), shared.path().join("artifacts"));
    let job = submit(&cluster, &out, &["-D", INTERVAL])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    cluster.run_cli(&["snapshot", "save", &backup.display().to_string()])?;
    copy(&data_of(&cluster, 0)?.join("blobs"), &artifacts)?;
    more(&mut cluster, 5)?;
    cluster.kill_whole_taskmanager(0)?;
    cluster.jobmanager(0)?.kill()?;
    fs::remove_dir_all(data_of(&cluster, 0)?)?;

    restore(&cluster, &backup, &artifacts)?;
    cluster.start_jobmanager(0)?;
    cluster.start_taskmanager(0)?;
    cluster.wait_ready()?;
    runs_again(&mut cluster, &job, Instant::now())?;
    kill_executor(&cluster)?;
    more(&mut cluster, 2)?;
    judge(&mut cluster, &job, &out)
}

/// Somebody tries the backup out while its cluster lives. There not a file is touched, and the copy says why its job does not run. When production is
/// gone for good, an operator says so, and the copy takes over.
#[test]
#[ignore = "slow: real processes"]
fn a_backup_that_is_tried_out_leaves_production_alone() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let checkpoints = shared.path().join("checkpoints");
    let mut production = with_checkpoints_at(&checkpoints).start()?;
    let (out, backup) = (shared.path().join("out"), shared.path().join("backup"));
    let job = submit(&production, &out, &["-D", INTERVAL])?;
    production.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut production, 2)?;
    production.run_cli(&["snapshot", "save", &backup.display().to_string()])?;
    let artifacts = data_of(&production, 0)?.join("blobs");

    let mut copied = with_checkpoints_at(&checkpoints).prepare()?;
    restore(&copied, &backup, &artifacts)?;
    copied.start_jobmanager(0)?;
    copied.start_taskmanager(0)?;
    copied.wait_ready()?;
    let denied = |copied: &Cluster| -> Result<String> {
        let listed = copied.run_cli(&["list"])?;
        ensure!(listed.contains("was seen alive") && listed.contains("perennial backup take-over"), "{listed}");
        Ok(listed)
    };
    wait_for("the copy to say why its job does not run", LIMIT, || denied(&copied))?;
    more(&mut production, 10)?;
    ensure!(copied.executors().is_empty(), "the copy runs something");
    ensure!(production.restarts(&job)? == 0, "production has noticed the copy");
    let id = copied.rest_of(0, "/v1/cluster/members")?.1;
    let id: serde_json::Value = serde_json::from_str(&id)?;
    let id = id["cluster"].as_str().context("a cluster")?.to_owned();
    let theirs = |path: &PathBuf| path.to_string_lossy().contains(&id);
    ensure!(!files(shared.path()).iter().any(theirs), "the copy has written to the storage of production");

    // Production stands still for a while, as for an upgrade. The copy does not take its jobs.
    production.jobmanager(0)?.kill()?;
    copied.jobmanager(0)?.kill()?;
    copied.start_jobmanager(0)?;
    wait_for("the copy to remember", LIMIT, || denied(&copied))?;
    production.start_jobmanager(0)?;
    production.wait_ready()?;
    more(&mut production, 2)?;

    // It is gone for good.
    production.kill_whole_taskmanager(0)?;
    production.jobmanager(0)?.kill()?;
    copied.run_cli(&["backup", "take-over"])?;
    runs_again(&mut copied, &job, Instant::now())?;
    copied.run_cli(&["cancel", &job.job])?;
    copied.wait_state(&job, "CANCELED", LIMIT)?;
    verify_exactly_once(&out).map(drop)
}

/// The machine of the only JobManager is put back to a snapshot, while TaskManagers and tasks run on. It had started more often since than it
/// remembers.
#[test]
#[ignore = "slow: real processes"]
fn the_only_jobmanager_is_put_back_to_a_snapshot() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let mut cluster = with_checkpoints_at(&shared.path().join("checkpoints")).start()?;
    let (out, old) = (shared.path().join("out"), shared.path().join("old"));
    let job = submit(&cluster, &out, &["-D", INTERVAL])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    cluster.jobmanager(0)?.kill()?;
    let data = data_of(&cluster, 0)?;
    copy(&data, &old)?;
    for _ in 0..3 {
        cluster.start_jobmanager(0)?;
        cluster.wait_ready()?;
        more(&mut cluster, 2)?;
        cluster.jobmanager(0)?.kill()?;
    }
    let before = cluster.executors();
    fs::remove_dir_all(&data)?;
    fs::rename(&old, &data)?;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;
    runs_again(&mut cluster, &job, Instant::now())?;
    ensure!(cluster.executors() == before, "its tasks were started anew");
    kill_executor(&cluster)?;
    more(&mut cluster, 2)?;
    judge(&mut cluster, &job, &out)
}

#[test]
#[ignore = "slow: real processes"]
fn an_outdated_log_waits_for_a_newer_checkpoint_that_cannot_be_read() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let (checkpoints, out) = (shared.path().join("checkpoints"), shared.path().join("out"));
    let mut cluster = with_checkpoints_at(&checkpoints).start()?;
    let job = submit(&cluster, &out, &["-D", INTERVAL])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    cluster.jobmanager(0)?.kill()?;
    let newer = checkpoints.join(&job.job).join("chk-99999");
    fs::create_dir(&newer)?;
    // Unlike permissions, a loop also fails for root.
    std::os::unix::fs::symlink("_metadata", newer.join("_metadata"))?;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;
    wait_for("the job to say why it does not run", LIMIT, || {
        let listed = cluster.run_cli(&["list"])?;
        ensure!(listed.contains("chk-99999 cannot be read"), "{listed}");
        Ok(())
    })?;
    fs::remove_file(newer.join("_metadata"))?;
    more(&mut cluster, 3)?;
    judge(&mut cluster, &job, &out)
}

/// One of three is put back: it does not vote a second time, and the others go on with all they have.
#[test]
#[ignore = "slow: real processes"]
fn one_of_three_jobmanagers_is_put_back_to_a_snapshot() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let mut cluster = with_checkpoints_at(&shared.path().join("checkpoints")).jobmanagers(3).start()?;
    let out = shared.path().join("out");
    let job = submit(&cluster, &out, &["-D", INTERVAL])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    let (data, old) = (data_of(&cluster, 2)?, shared.path().join("old"));
    cluster.jobmanager(2)?.kill()?;
    copy(&data, &old)?;
    cluster.start_jobmanager(2)?;
    cluster.wait_ready()?;
    more(&mut cluster, 5)?;
    // The others complete checkpoints without it, and only what it has acknowledged proves the copy outdated.
    wait_for("jm-3 to catch up", LIMIT, || {
        let members: Value =
            serde_json::from_str(&cluster.rest_of(cluster.leader(LIMIT)?.0, "/v1/cluster/members")?.1)?;
        ensure!(members.pointer("/members/2/lag").and_then(Value::as_u64) == Some(0), "{members}");
        Ok(())
    })?;
    cluster.jobmanager(2)?.kill()?;
    fs::remove_dir_all(&data)?;
    fs::rename(&old, &data)?;
    cluster.start_jobmanager(2)?;
    let ended = cluster.jobmanager(2)?.wait(LIMIT)?;
    let log = cluster.jobmanager(2)?.log();
    ensure!(!ended.success() && log.contains("an older copy was restored"), "{ended}: {log}");
    ensure!(log.contains("perennial member replace jm-3"), "{log}");
    cluster.forget_jobmanager(2)?;
    more(&mut cluster, 2)?;
    ensure!(cluster.restarts(&job)? == 0);
    judge(&mut cluster, &job, &out)
}
