//! A cluster of a release had the suspended deployment `sums` and a running job, both with packed checkpoints. The fixtures are a
//! backup of it and its JobManager's directory, without the artifact.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Submission};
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
/// has restored a checkpoint of the job `predecessor`.
fn ensure_continued(cluster: &mut Cluster, job: &Submission, predecessor: &str, out: &Path) -> Result<()> {
    let [(name, _, expected), ..] = JOBS;
    cluster.wait_state(job, "FINISHED", LIMIT)?;
    let checkpoints = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let restored = text_at(&checkpoints, "/latest/restored/external_path")?;
    ensure!(restored.starts_with(&format!("cluster:/{predecessor}/")), "{name} has restored {restored}");
    ensure!(sorted_lines(out)? == expected(), "{name} has written other lines from {restored}");
    Ok(())
}

/// Starts the cluster, and continues the job and the deployment with today's artifact at another parallelism.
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
    ensure_continued(cluster, &job, &old.job, &out)?;

    let out = cluster.dir().join("out-deployment");
    let directory = out.display().to_string();
    let words: Vec<&str> = arguments.split(' ').chain(["--out", directory.as_str()]).collect();
    let spec = format!(
        "name: sums\nartifact: {}\nentry: {name}\narguments: {}\nparallelism: 3\noptions:\n  execution.checkpointing.interval: 100ms\n",
        json!(artifact()),
        json!(words)
    );
    fs::write(cluster.dir().join("sums.yaml"), spec)?;
    cluster.run_cli(&["deploy", "sums.yaml"])?;
    let resumed = deployment(cluster)?;
    let (newest, earlier) = history(&resumed)?.split_last().context("the deployment has no revisions")?;
    ensure_kept(&Value::from(history(&suspended)?), &Value::from(earlier))?;
    ensure_kept(&json!({ "number": earlier.len() + 1, "action": "start", "outcome": "deployed" }), newest)?;
    let job = Submission { job: text_at(newest, "/job")? };
    ensure_continued(cluster, &job, &text_at(&suspended, "/job")?, &out)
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
