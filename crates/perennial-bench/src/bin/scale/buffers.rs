//! The memory of a slot when every channel of a wide job is full.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, Report, usage_of};
use serde_json::Value;

use crate::Size;
use crate::job::{Load, Shape};
use crate::meter::{megabytes, number};
use crate::running::{Job, TIMEOUT, footprint};

const SLOT_MEGABYTES_MAX: f64 = 64.0;

/// The run is aborted when the machine has less memory available.
const AVAILABLE_KIB_MIN: u64 = 2 << 20;

/// Back-pressure is full when the sources emit nothing for this long.
const STALL_TIME: Duration = Duration::from_secs(5);

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn measure(cluster: ClusterBuilder, size: Size, fast_for: Duration, report: &mut Report) -> Result<()> {
    let cluster = cluster.start()?;
    let watermark_interval = Some(Duration::from_secs(1));
    let shape = Shape { parallelism: size.parallelism(), load: Load::BlocksAfter(fast_for), watermark_interval };
    let job = Job::submit(&cluster, shape)?;
    let deadline = Instant::now() + fast_for + TIMEOUT;
    let mut peak_kib = watch_memory(&cluster, fast_for)?;
    let mut emitted = 0;
    loop {
        ensure!(Instant::now() < deadline, "the sources did not stall; they have emitted {emitted} records");
        let kib = watch_memory(&cluster, STALL_TIME)?;
        let grows = kib > peak_kib + peak_kib / 100;
        peak_kib = peak_kib.max(kib);
        // Nobody watches the memory during a query, which may take seconds on a busy machine.
        if grows {
            continue;
        }
        let now =
            job.details(&cluster)?.pointer("/vertices/0/metrics/write-records").and_then(Value::as_u64).unwrap_or(0);
        if now > 0 && now == emitted {
            break;
        }
        emitted = now;
    }
    job.wait_running(&cluster)?;
    report.information("records of 1 KB until the sources stalled", emitted.to_string());
    report.information("largest executor", footprint(&cluster.executors())?);
    let slot = megabytes(peak_kib) / f64::from(size.slots);
    let bar = format!("≤ {SLOT_MEGABYTES_MAX} MB");
    report.row("its peak anonymous memory ÷ slots", bar, format!("{slot:.1} MB"), slot <= SLOT_MEGABYTES_MAX);
    let (restarts, _) = job.attempts(&cluster)?;
    report.row("restarts", "0", restarts.to_string(), restarts == 0);
    Ok(())
}

/// The most anonymous memory of any executor during `time`, in KiB. Fails before the machine runs out of memory.
fn watch_memory(cluster: &Cluster, time: Duration) -> Result<u64> {
    let start = Instant::now();
    let mut peak_kib = 0;
    while start.elapsed() < time {
        let usages = cluster.executors().into_iter().filter_map(|pid| usage_of(pid).ok());
        peak_kib = usages.map(|usage| usage.anonymous_kib).fold(peak_kib, u64::max);
        ensure!(
            number(&std::fs::read_to_string("/proc/meminfo")?, "MemAvailable:") >= AVAILABLE_KIB_MIN,
            "aborted, because the machine is almost out of memory; the largest executor has {:.0} MB",
            megabytes(peak_kib)
        );
        std::thread::sleep(SAMPLE_INTERVAL);
    }
    Ok(peak_kib)
}
