//! How control traffic between executors grows with the parallelism. No records cross the network, and idle traffic is subtracted.

use std::time::Duration;

use anyhow::{Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, Report};

use crate::Size;
use crate::job::{Load, Shape};
use crate::meter::{Cost, Meter};
use crate::running::{Job, footprint};

const GROWTH_MAX: f64 = 5.0;
const CHECKPOINTS: u32 = 10;
const IDLE_TIME: Duration = Duration::from_secs(5);
const WATERMARK_ROUNDS: u32 = 15;

/// A second, so that the cost of a second is that of a round.
const WATERMARK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn measure(cluster: ClusterBuilder, size: Size, report: &mut Report) -> Result<()> {
    ensure!(
        size.taskmanagers > 1 && size.slots.is_multiple_of(4),
        "needs several TaskManagers with a multiple of 4 slots"
    );
    let cluster = cluster.start()?;
    let narrow = packets(&cluster, size.parallelism() / 4, report)?;
    let wide = packets(&cluster, size.parallelism(), report)?;
    for ((what, narrow), wide) in ["checkpoint", "watermark round"].into_iter().zip(narrow).zip(wide) {
        ensure!(narrow >= 1.0 && wide >= 1.0, "no packets of a {what} were seen");
        let growth = wide / narrow;
        let what = format!("packets of a {what}, parallelism × 4");
        report.row(what, format!("≤ {GROWTH_MAX} ×"), format!("{growth:.1} ×"), growth <= GROWTH_MAX);
    }
    Ok(())
}

/// The packets of a checkpoint and of a watermark round.
fn packets(cluster: &Cluster, parallelism: u32, report: &mut Report) -> Result<[f64; 2]> {
    let mut row = |what: &str, seen: String| report.information(format!("parallelism {parallelism}: {what}"), seen);
    let start = |watermark_interval| {
        let job = Job::start(cluster, Shape { parallelism, load: Load::NoRecords, watermark_interval })?;
        // After a checkpoint every channel is open.
        job.checkpoint(cluster)?;
        anyhow::Ok((job, Meter::among(cluster.executors())))
    };

    let (job, meter) = start(None)?;
    row("largest executor", footprint(&meter.senders)?);
    let idle = meter.rate(IDLE_TIME)?;
    row("idle second", idle.to_string());
    let ((), checkpoints) = meter.measure(|| (0..CHECKPOINTS).try_for_each(|_| job.checkpoint(cluster)))?;
    let describe = |cost: Cost| format!("{} ({:.0} packets with idle traffic)", cost.without(idle), cost.packets);
    let checkpoint = checkpoints.per(CHECKPOINTS.into());
    row("checkpoint", describe(checkpoint));
    job.cancel(cluster)?;

    let (job, meter) = start(Some(WATERMARK_INTERVAL))?;
    std::thread::sleep(2 * WATERMARK_INTERVAL);
    let round = meter.rate(WATERMARK_ROUNDS * WATERMARK_INTERVAL)?;
    row("watermark round", describe(round));
    job.cancel(cluster)?;
    Ok([checkpoint, round].map(|cost| cost.without(idle).packets))
}
