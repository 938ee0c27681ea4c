//! Clusters of a release had the deployment `sums`. The fixtures are backups and JobManagers' directories, without the artifact.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Submission, wait_for};
use serde_json::{Value, json};

use super::{JOBS, Release, cluster_in, ensure_kept, items, releases_with, text_at};
use crate::LIMIT;
use crate::golden::sorted_lines;
use crate::programs::artifact;

fn deployment(cluster: &Cluster) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.run_cli(&["deployment", "get", "sums", "-o", "json"])?)?)
}

fn history(deployment: &Value) -> Result<&[Value]> {
    Ok(items(deployment.get("history").context("the deployment has no history")?)?)
}

/// Waits for the end of a job, and checks its output. A job that started over would write the same lines, so this also checks that it
/// has restored a checkpoint in the directory `predecessor`.
fn ensure_continued(cluster: &mut Cluster, job: &Submission, predecessor: &str, out: &Path) -> Result<()> {
    let [(name, _, expected), ..] = JOBS;
    cluster.wait_state(job, "FINISHED", LIMIT)?;
    let checkpoints = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let restored = text_at(&checkpoints, "/latest/restored/external_path")?;
    ensure!(restored.contains(&format!("{predecessor}/chk-")), "{name} has restored {restored}");
    ensure!(sorted_lines(out)? == expected(), "{name} has written other lines from {restored}");
    Ok(())
}

/// Deploys today's artifact at another parallelism, and returns the deployment.
fn deploy(cluster: &Cluster, out: &Path) -> Result<Value> {
    let [(name, arguments, _), ..] = JOBS;
    let directory = out.display().to_string();
    let words: Vec<&str> = arguments.split(' ').chain(["--out", directory.as_str()]).collect();
    let spec = format!(
        "name: sums\nartifact: {}\nentry: {name}\narguments: {}\nparallelism: 3\noptions:\n  execution.checkpointing.interval: 100ms\n",
        json!(artifact()),
        json!(words)
    );
    fs::write(cluster.dir().join("sums.yaml"), spec)?;
    cluster.run_cli(&["deploy", "sums.yaml"])?;
    deployment(cluster)
}

/// Starts a cluster in which `sums` is suspended and a job with a packed checkpoint runs, and continues both.
fn continue_both(cluster: &mut Cluster, release: &Release) -> Result<()> {
    let [(name, arguments, _), ..] = JOBS;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;
    let suspended = release.said("deployment")?;
    ensure_kept(&suspended, &deployment(cluster)?)?;

    // The job cannot run without its artifact. Its checkpoint is retained.
    let backups = release.said("backups")?;
    let old = Submission { job: text_at(&backups, "/0/jobs/0/id")? };
    cluster.run_cli(&["cancel", &old.job])?;
    cluster.wait_state(&old, "CANCELED", LIMIT)?;
    cluster.start_taskmanager(0)?;
    cluster.wait_ready()?;

    let out = cluster.dir().join("out-job");
    let (directory, checkpoint) = (out.display().to_string(), text_at(&backups, "/0/jobs/0/checkpoint")?);
    let words: Vec<&str> = arguments.split(' ').chain(["--out", directory.as_str()]).collect();
    let flags = ["-D", "execution.checkpointing.interval=100ms", "--fromSavepoint", &checkpoint];
    let job = cluster.submit_with(name, 3, &flags, &words)?;
    ensure_continued(cluster, &job, &format!("cluster:/{}", old.job), &out)?;

    let out = cluster.dir().join("out-deployment");
    let resumed = deploy(cluster, &out)?;
    let (newest, earlier) = history(&resumed)?.split_last().context("the deployment has no revisions")?;
    ensure_kept(&Value::from(history(&suspended)?), &Value::from(earlier))?;
    ensure_kept(&json!({ "number": earlier.len() + 1, "action": "start", "outcome": "deployed" }), newest)?;
    let job = Submission { job: text_at(newest, "/job")? };
    ensure_continued(cluster, &job, &format!("cluster:/{}", text_at(&suspended, "/job")?), &out)
}

#[test]
#[ignore = "slow: real processes"]
fn deployments_and_packs_of_a_release_are_continued() -> Result<()> {
    for release in releases_with("deployments.tar.gz")? {
        let data = release.unpacked("deployments")?;
        continue_both(&mut cluster_in(data.path()).prepare()?, &release)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_backup_of_a_release_is_restored() -> Result<()> {
    for release in releases_with("backup.tar.gz")? {
        let (files, work) = (release.unpacked("backup")?, tempfile::tempdir()?);
        let data = work.path().join("data");
        let mut cluster = cluster_in(&data).prepare()?;
        let (backup, data) = (files.path().display().to_string(), data.display().to_string());
        let listed = cluster.run_cli(&["backup", "list", &backup, "-o", "json"])?;
        ensure_kept(&release.said("backups")?, &serde_json::from_str(&listed)?)?;

        let restore = ["backup", "restore", &backup, "--skip-damaged", "--data-dir", &data, "--name", "jm-1"];
        let output = cluster.cli(&restore).output()?;
        let warnings = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{warnings}");
        let artifact = text_at(&release.said("deployment")?, "/history/0/artifact")?;
        let mut skipped = warnings.lines().filter(|line| line.contains("skipped"));
        ensure!(skipped.all(|line| line.contains(&artifact)), "more than the artifact was skipped: {warnings}");
        continue_both(&mut cluster, &release)?;
    }
    Ok(())
}

/// The deployment was upgraded after the backup. Only a file in its checkpoint directory names the job that has the newest state.
#[test]
#[ignore = "slow: real processes"]
fn a_restored_deployment_finds_the_newest_job_of_a_release() -> Result<()> {
    for release in releases_with("successor.tar.gz")? {
        let files = release.unpacked("successor")?;
        let data = files.path().join("data");
        let mut cluster = cluster_in(&data).prepare()?;
        // The stored path of the checkpoint directory begins with `/proc/self/cwd`.
        for process in ["jm-1", "tm-1"] {
            fs::create_dir(cluster.dir().join(process))?;
            symlink(files.path().join("external"), cluster.dir().join(process).join("external"))?;
        }
        let (backup, data) = (files.path().join("backup").display().to_string(), data.display().to_string());
        cluster.run_cli(&["backup", "restore", &backup, "--skip-damaged", "--data-dir", &data, "--name", "jm-1"])?;
        cluster.start_all()?;
        cluster.wait_ready()?;
        cluster.run_cli(&["backup", "take-over"])?;

        let newest = format!("external/{}", text_at(&release.said("successor")?, "/job")?);
        wait_for("a revision that names the newest job", LIMIT, || {
            let found = deployment(&cluster)?;
            ensure!(found.to_string().contains(&newest), "{found}");
            Ok(())
        })?;
        let out = files.path().join("out");
        let job = Submission { job: text_at(&deploy(&cluster, &out)?, "/job")? };
        ensure_continued(&mut cluster, &job, &newest, &out)?;
    }
    Ok(())
}

/// Stateless upgrades have retained the checkpoints of three jobs. The first job was cancelled, so its output is uncommitted; the others
/// have taken a final checkpoint. The log has no snapshot, so without sled the JobManager applies every command again.
#[test]
#[ignore = "slow: real processes"]
fn the_log_of_a_release_has_retained_jobs_and_final_checkpoints() -> Result<()> {
    for release in releases_with("revisions.tar.gz")? {
        let (data, recorded) = (release.unpacked("revisions")?, release.said("revisions")?);
        fs::remove_dir_all(data.path().join("meta/state"))?;
        let cluster = cluster_in(data.path()).taskmanagers(0, 1).start()?;
        ensure_kept(&recorded["deployment"], &deployment(&cluster)?)?;
        ensure_kept(&recorded["uploads"], &cluster.rest("/jars")?["files"])?;
        let jobs = cluster.run_cli(&["list", "-a", "-o", "json"])?;
        ensure!(!jobs.contains(&text_at(&recorded, "/forgotten")?), "{jobs}");

        let list =
            || -> Result<Value> { Ok(serde_json::from_str(&cluster.run_cli(&["savepoint", "list", "-o", "json"])?)?) };
        let listed = list()?;
        ensure_kept(&recorded["snapshots"], &listed)?;
        let is_uncommitted = |snapshot: &&Value| snapshot.pointer("/uncommitted-sinks/0").is_some();
        ensure!(items(&listed["snapshots"])?.iter().filter(is_uncommitted).count() == 1, "{listed}");

        // The checkpoint with uncommitted output goes only by name.
        let uncommitted = items(&listed["snapshots"])?.iter().find(is_uncommitted).cloned().unwrap_or_default();
        let uncommitted = text_at(&uncommitted, "/location")?;
        crate::bad_input::refused(&cluster, &["deployment", "delete", "sums", "--delete-state"], &[&uncommitted])?;
        cluster.run_cli(&["savepoint", "--dispose", &uncommitted])?;
        let listed = list()?;
        ensure!(items(&listed["snapshots"])?.is_empty(), "{listed}");
    }
    Ok(())
}
