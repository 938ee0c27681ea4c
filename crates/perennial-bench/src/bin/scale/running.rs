//! Submitting the job and waiting for it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Placed, Report, Submission, placed_in, restarts_in, usage_of, wait_for};
use serde_json::Value;

use crate::job::{NAME, Shape, UIDS};
use crate::meter::megabytes;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

/// Queries cost the leader CPU time, which is measured.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn poll<T>(what: &str, mut condition: impl FnMut() -> Result<T>) -> Result<T> {
    wait_for(what, TIMEOUT, || condition().inspect_err(|_| std::thread::sleep(POLL_INTERVAL)))
}

pub(crate) struct Job {
    pub(crate) submission: Submission,
    tasks: u64,
}

impl Job {
    pub(crate) fn submit(cluster: &Cluster, shape: Shape) -> Result<Self> {
        let mut flags = format!("run -d -p {} -c {NAME}", shape.parallelism);
        if let Some(interval) = shape.watermark_interval {
            flags += &format!(" -D pipeline.auto-watermark-interval={}ms", interval.as_millis());
        }
        let artifact = std::env::current_exe()?.display().to_string();
        let arguments = shape.arguments();
        let words: Vec<&str> = flags.split(' ').chain([artifact.as_str(), "--"]).chain(arguments.split(' ')).collect();
        let output = cluster.run_cli(&words)?;
        let id = output.split_once("JobID ").and_then(|(_, rest)| rest.split_whitespace().next());
        let job = id.with_context(|| format!("no JobID in: {output}"))?.to_owned();
        Ok(Self { submission: Submission { job }, tasks: u64::from(shape.parallelism) * UIDS.len() as u64 })
    }

    /// Submits the job and waits until all its tasks run.
    pub(crate) fn start(cluster: &Cluster, shape: Shape) -> Result<Self> {
        let job = Self::submit(cluster, shape)?;
        job.wait_running(cluster)?;
        Ok(job)
    }

    pub(crate) fn wait_running(&self, cluster: &Cluster) -> Result<()> {
        poll("all tasks to run", || {
            let overview = cluster.rest("/v1/jobs/overview?stale=false")?;
            let mut jobs = overview.get("jobs").and_then(Value::as_array).into_iter().flatten();
            let job = jobs.find(|job| job["jid"] == self.submission.job).context("the job is not listed")?;
            ensure!(job["state"] == "RUNNING" && job.pointer("/tasks/running") == Some(&self.tasks.into()), "{job}");
            Ok(())
        })
    }

    pub(crate) fn checkpoint(&self, cluster: &Cluster) -> Result<()> {
        cluster.run_cli(&["checkpoint", &self.submission.job]).map(drop)
    }

    pub(crate) fn cancel(self, cluster: &Cluster) -> Result<()> {
        cluster.run_cli(&["cancel", &self.submission.job])?;
        poll("the executors to end", || cluster.executors().is_empty().then_some(()).context("some still run"))
    }

    /// Flink's description of the job, without subtasks.
    pub(crate) fn details(&self, cluster: &Cluster) -> Result<Value> {
        poll("the job's details", || cluster.rest(&format!("/v1/jobs/{}?stale=false", self.submission.job)))
    }

    /// The number of restarts, and the current attempt of each subtask.
    pub(crate) fn attempts(&self, cluster: &Cluster) -> Result<(u64, Vec<Placed>)> {
        let job = poll("the job's subtasks", || cluster.job(&self.submission))?;
        let placed = placed_in(&job)?;
        ensure!(placed.len() as u64 == self.tasks, "the job shows {} of {} tasks", placed.len(), self.tasks);
        Ok((restarts_in(&job)?, placed))
    }

    /// Reports whether the attempts from before the leader was killed still run.
    pub(crate) fn report_adoption(&self, cluster: &Cluster, before: &[Placed], report: &mut Report) -> Result<()> {
        let (_, after) = self.attempts(cluster)?;
        let restarted = before.iter().zip(&after).filter(|(before, after)| before.attempt != after.attempt).count();
        report.row("leader killed: tasks restarted", "0", format!("{restarted} of {}", self.tasks), restarted == 0);
        Ok(())
    }
}

/// The most threads, files and memory that any of these processes has.
pub(crate) fn footprint(pids: &[u32]) -> Result<String> {
    let all = pids.iter().map(|pid| usage_of(*pid)).collect::<Result<Vec<_>>>()?;
    let threads = all.iter().map(|usage| usage.threads).max().unwrap_or(0);
    let files = all.iter().map(|usage| usage.open_files).max().unwrap_or(0);
    let memory = megabytes(all.iter().map(|usage| usage.anonymous_kib).max().unwrap_or(0));
    Ok(format!("{threads} threads, {files} files, {memory:.1} MB"))
}
