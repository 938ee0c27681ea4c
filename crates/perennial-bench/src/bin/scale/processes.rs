//! A wide job with event time on real processes: checkpoints before and after the leader is killed.

use std::time::{Duration, Instant};

use anyhow::Result;
use perennial_tests::{Cluster, ClusterBuilder, Report};

use crate::Size;
use crate::job::{Load, Shape};
use crate::meter::Meter;
use crate::running::{Job, TIMEOUT, footprint};

const CHECKPOINTS: usize = 3;
const STEADY_TIME: Duration = Duration::from_secs(5);

pub(crate) fn measure(
    cluster: ClusterBuilder,
    size: Size,
    watermark_interval: Duration,
    report: &mut Report,
) -> Result<()> {
    let mut cluster = cluster.jobmanagers(3).start()?;
    let shape =
        Shape { parallelism: size.parallelism(), load: Load::Light, watermark_interval: Some(watermark_interval) };
    let job = Job::start(&cluster, shape)?;
    checkpoints("checkpoints", &cluster, &job, report)?;
    let meter = Meter::among(cluster.executors());
    report.information("all executors, one second", meter.rate(STEADY_TIME)?.to_string());
    report.information("largest executor", footprint(&meter.senders)?);
    let (restarts, attempts) = job.attempts(&cluster)?;
    report.row("restarts", "0", restarts.to_string(), restarts == 0);

    let (leader, _) = cluster.leader(TIMEOUT)?;
    let mut leader = cluster.take_jobmanager(leader)?;
    report.information("leader", footprint(&[leader.pid()])?);
    leader.kill()?;
    let killed = Instant::now();
    job.wait_running(&cluster)?;
    report.information("leader killed: all tasks adopted after", format!("{:.1} s", killed.elapsed().as_secs_f64()));
    checkpoints("leader killed: checkpoints", &cluster, &job, report)?;
    job.report_adoption(&cluster, &attempts, report)
}

/// A checkpoint that fails ends the run with its error.
fn checkpoints(what: &str, cluster: &Cluster, job: &Job, report: &mut Report) -> Result<()> {
    let mut durations = Vec::new();
    for _ in 0..CHECKPOINTS {
        let start = Instant::now();
        job.checkpoint(cluster)?;
        durations.push(format!("{:.1} s", start.elapsed().as_secs_f64()));
    }
    report.row(what, "complete", durations.join(", "), true);
    Ok(())
}
