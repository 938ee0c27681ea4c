//! Records per second with checkpoints and without, in turns.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial_bench::stats::median;
use perennial_tests::{Report, Submission, wait_for};
use serde_json::{Value, json};

use crate::{Bench, LIMIT, SLOTS};

/// What checkpoints may cost.
const LOSS_MAX: f64 = 0.03;

/// Records of each key before the window: its state is there then, and the tables have grown.
const WARM_UP_RECORDS: u64 = 10;

/// Measures one run of one job, interval by interval with a checkpoint and without: two runs differ by more than a third on a quiet machine, by
/// where their tables happen to lie in memory, and what else a machine has to do changes every few seconds.
pub(super) fn measure(bench: &mut Bench, report: &mut Report) -> Result<()> {
    let keys = bench.options.keys * u64::from(SLOTS);
    let directory = format!("execution.checkpointing.dir=file://{}", bench.directory().display());
    let keys_text = keys.to_string();
    let flags = ["-D", &directory, "-D", "execution.checkpointing.interval=0"];
    let job = bench.cluster.submit_with("keyed_count", SLOTS, &flags, &["--keys", &keys_text])?;
    wait_for("every key to be counted some times", LIMIT, || {
        let counted = counted(bench, &job)?;
        ensure!(counted >= keys * WARM_UP_RECORDS, "{counted} records were counted");
        Ok(())
    })?;
    let (mut without, mut with, mut kept) = (Vec::new(), Vec::new(), Vec::new());
    let mut last = next_change(bench, &job)?;
    for round in 0..bench.options.rounds {
        let (mut alone, mut beside) = (Seen::default(), Seen::default());
        // Both are equally far from the middle, so what changes steadily meets both alike. Neither is always the first.
        for in_the_middle in [false, true, true, false] {
            let checkpoint = in_the_middle == (round % 2 == 0);
            if checkpoint {
                let (status, answer) = bench.cluster.post(&format!("/jobs/{}/checkpoints", job.job), &json!({}))?;
                ensure!(status == 202, "{status}: {answer}");
            }
            let next = next_change(bench, &job)?;
            let seen = if checkpoint { &mut beside } else { &mut alone };
            seen.records += next.1 - last.1;
            seen.time += next.0 - last.0;
            last = next;
        }
        without.push(alone.rate());
        with.push(beside.rate());
        kept.push(beside.rate() / alone.rate());
    }
    let taken = bench.cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let taken = taken.pointer("/counts/completed").and_then(Value::as_u64).context("checkpoints are counted")?;
    let wanted = 2 * bench.options.rounds as u64;
    ensure!(taken == wanted, "{taken} of {wanted} checkpoints were completed");
    bench.end(&job)?;
    report.information(
        format!("keyed count, {} keys in each of {SLOTS} slots: without, with checkpoints", bench.options.keys),
        format!("{:.1}, {:.1} M records/s", median(without) / 1e6, median(with) / 1e6),
    );
    kept.sort_by(f64::total_cmp);
    let loss = 1.0 - median(kept.clone());
    let quartile = |at: usize| kept.get(kept.len() * at / 4).map_or(0.0, |kept| (1.0 - kept) * 100.0);
    let seen = format!("{:.1} % (quartiles {:.1}, {:.1})", loss * 100.0, quartile(3), quartile(1));
    report.row("loss of throughput, median of the rounds", format!("≤ {} %", LOSS_MAX * 100.0), seen, loss <= LOSS_MAX);
    Ok(())
}

/// What was counted in some intervals.
#[derive(Default)]
struct Seen {
    records: u64,
    time: Duration,
}

impl Seen {
    /// Records per second.
    fn rate(&self) -> f64 {
        self.records as f64 / self.time.as_secs_f64()
    }
}

/// Waits for the next news of the counters, which come once an interval.
///
/// They are asked for only when they are due: who asks all the time takes a fifth of two processors from the job.
fn next_change(bench: &Bench, job: &Submission) -> Result<(Instant, u64)> {
    let before = counted(bench, job)?;
    std::thread::sleep(Duration::from_millis(bench.options.interval_ms) * 3 / 4);
    wait_for("news of the counters", LIMIT, || {
        let now = counted(bench, job)?;
        ensure!(now != before, "they stand at {now}");
        std::thread::sleep(Duration::from_millis(5));
        Ok((Instant::now(), now))
    })
}

/// Records that the counting vertex, the last of the job, has read.
fn counted(bench: &Bench, job: &Submission) -> Result<u64> {
    let job = bench.cluster.job(job)?;
    let vertices = job.get("vertices").and_then(Value::as_array).context("a job has vertices")?;
    let last = vertices.last().context("a job has a vertex")?;
    last.pointer("/metrics/read-records").and_then(Value::as_u64).context("a vertex counts its records")
}
