//! What checkpoints cost that the cluster keeps. Three JobManagers and their TaskManagers share one disk.
//!
//! Whatever is compared is measured in turns, so that both meet whatever else the machine does.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use perennial_bench::stats::{Samples, ms, ratio};
use perennial_tests::{Cluster, Report, Submission, wait_for};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::ballast::{self, RECORDS_A_BYTE, VALUE_BYTES};
use crate::group::{Group, LIMIT, agreed_leader, ensure_on_disk};
use crate::member::Member;
use crate::product::Product;

/// Checkpoints of the small state in each place, and the pause after each.
const SMALL_TIMES: usize = 50;
const SMALL_PAUSE: Duration = Duration::from_millis(100);

/// From one checkpoint of the large state to the next.
const INTERVAL: Duration = Duration::from_secs(10);

/// Time without a checkpoint before each interval.
const BETWEEN: Duration = Duration::from_secs(2);

/// Pause of the client between two commits.
const COMMIT_PAUSE: Duration = Duration::from_millis(5);

/// How many times as long a small checkpoint may take as in a directory, and a commit as without a job.
const TIMES_MAX: f64 = 2.0;

/// The part of its records that checkpoints may cost a job.
const LOSS_MAX: f64 = 0.03;

#[derive(Args)]
pub(crate) struct Options {
    /// Size of the large state, in megabytes.
    #[arg(long, default_value_t = 1000)]
    megabytes: u64,
    /// Percent of the large state that changes between two checkpoints.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100))]
    changing: u64,
    /// Have each checkpoint write all of the large state, and not only what has changed.
    #[arg(long)]
    full: bool,
    /// Have the checkpoints of the large state in a directory, for comparison.
    #[arg(long)]
    directory: bool,
    /// Checkpoints of the large state. If 1 % changes, one of 51 has all state.
    #[arg(long, default_value_t = 51)]
    rounds: usize,
}

pub(crate) fn run(binary: &Path, runtime: &Runtime, options: &Options) -> Result<Report> {
    let _entered = runtime.enter();
    let mut product = Product::start(binary, 2)?;
    ensure_on_disk(product.cluster().dir())?;
    let mut report = Report::default();
    small(product.cluster(), &mut report)?;
    if options.rounds > 0 {
        large(&mut product, runtime, options, &mut report)?;
    }
    Ok(report)
}

/// The time of a checkpoint of 1 MB, in the cluster and in a directory.
fn small(cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let (keys, directory) = (1_000_000 / VALUE_BYTES, directory(cluster));
    let kept = start(cluster, keys, keys, &["--rate", "10000"])?;
    let beside = start(cluster, keys, keys, &["--rate", "10000", "--directory", &directory])?;
    let mut times = [Vec::new(), Vec::new()];
    for number in 1..=SMALL_TIMES {
        for (job, times) in [&kept, &beside].into_iter().zip(&mut times) {
            trigger(cluster, job)?;
            std::thread::sleep(SMALL_PAUSE);
            times.push(completed(cluster, job, number)?);
        }
    }
    for job in [kept, beside] {
        cluster.run_cli(&["cancel", &job.job])?;
        cluster.wait_state(&job, "CANCELED", LIMIT)?;
    }
    let [kept, beside] = times.map(|times| Samples::from_iter(times).p50());
    let times = ratio(kept, beside);
    let seen = format!("{times:.2} times: {} ms, directory {} ms", ms(kept), ms(beside));
    report.row("checkpoint of 1 MB, p50", format!("≤ {TIMES_MAX} times a directory's"), seen, times <= TIMES_MAX);
    Ok(())
}

/// What was seen in some intervals.
#[derive(Default)]
struct Seen {
    commits: Vec<Duration>,
    records: u64,
    time: Duration,
}

impl Seen {
    fn watch(&mut self, cluster: &Cluster, runtime: &Runtime, member: &Member, time: Duration) -> Result<()> {
        let (began, counted) = (Instant::now(), records(cluster)?);
        self.commits.extend(runtime.block_on(commit(member, time))?);
        self.records += records(cluster)? - counted;
        self.time += began.elapsed();
        Ok(())
    }
}

/// Commits and records in intervals with a checkpoint of a large state, and without. The job has one subtask and runs as fast as it can.
fn large(product: &mut Product, runtime: &Runtime, options: &Options, report: &mut Report) -> Result<()> {
    let (leader, before) = agreed_leader(runtime, product)?;
    let member = product.connect(leader)?;
    let idle = Samples::from_iter(runtime.block_on(commit(&member, INTERVAL / 2))?);
    let cluster = product.cluster();
    let (keys, directory) = (options.megabytes * 1_000_000 / VALUE_BYTES, directory(cluster));
    let mut args = Vec::from_iter((!options.full).then_some("--incremental"));
    args.extend(options.directory.then_some(["--directory", directory.as_str()]).into_iter().flatten());
    std::fs::write(progress(cluster), "")?;
    let job = start(cluster, keys, keys * options.changing / 100, &args)?;
    // Nothing builds on a checkpoint that is taken while the table grows.
    wait_for("every key to have state", LIMIT, || {
        let records = records(cluster)?;
        ensure!(records > 2 * keys + RECORDS_A_BYTE, "{records} records are counted");
        Ok(())
    })?;
    trigger(cluster, &job)?;
    report.information("first checkpoint of the large state", format!("{} ms", ms(completed(cluster, &job, 1)?)));
    let (mut without, mut with, mut times) = (Seen::default(), Seen::default(), Vec::new());
    for round in 0..options.rounds {
        without.watch(cluster, runtime, &member, BETWEEN)?;
        trigger(cluster, &job)?;
        // A checkpoint that takes longer than its interval counts to its end.
        times.push(loop {
            with.watch(cluster, runtime, &member, INTERVAL)?;
            if let Some(took) = took(cluster, &job, round + 2)? {
                break took;
            }
        });
    }
    let times = Samples::from_iter(times);
    let (bar, seen) = (format!("≤ {} s", INTERVAL.as_secs()), format!("{} ms", ms(times.longest())));
    report.information("the next checkpoints, p50", format!("{} ms", ms(times.p50())));
    report.row("longest of the next checkpoints", bar, seen, times.longest() <= INTERVAL);
    let [alone, beside] = [&without, &with].map(|seen| seen.records as f64 / seen.time.as_secs_f64());
    let loss = 1.0 - beside / alone;
    let seen = format!("{:.1} %: {:.1} M/s, without {:.1} M/s", loss * 100.0, beside / 1e6, alone / 1e6);
    report.row("fewer records with checkpoints", format!("≤ {} %", LOSS_MAX * 100.0), seen, loss <= LOSS_MAX);
    let [alone, beside] = [without, with].map(|seen| Samples::from_iter(seen.commits));
    report.information("commits without a job", idle.to_string());
    report.information("commits without checkpoints", alone.to_string());
    report.information("commits with checkpoints", beside.to_string());
    let times = ratio(beside.p99(), idle.p99());
    let bar = format!("≤ {TIMES_MAX} times that without a job");
    report.row("p99 of commits with checkpoints", bar, format!("{times:.2} times"), times <= TIMES_MAX);
    let elections = agreed_leader(runtime, product)?.1.term - before.term;
    report.row("changes of leader", "0", elections.to_string(), elections == 0);
    Ok(())
}

/// One commit after the other for so long. Returns how long each took.
async fn commit(member: &Member, window: Duration) -> Result<Vec<Duration>> {
    let (end, mut latencies) = (Instant::now() + window, Vec::new());
    while Instant::now() < end {
        let start = Instant::now();
        member.write().await?;
        latencies.push(start.elapsed());
        tokio::time::sleep(COMMIT_PAUSE).await;
    }
    Ok(latencies)
}

/// Starts the job, and waits until it runs.
fn start(cluster: &mut Cluster, keys: u64, changing: u64, more: &[&str]) -> Result<Submission> {
    let (keys, changing, progress) = (keys.to_string(), changing.to_string(), progress(cluster).display().to_string());
    let args = [&["--keys", &keys, "--changing", &changing, "--progress", &progress], more].concat();
    let job = cluster.submit_artifact(&std::env::current_exe()?, ballast::NAME, 1, &args)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    Ok(job)
}

fn trigger(cluster: &Cluster, job: &Submission) -> Result<()> {
    let (status, answer) = cluster.post(&format!("/jobs/{}/checkpoints", job.job), &json!({}))?;
    ensure!(status == 202, "{status}: {answer}");
    Ok(())
}

/// Waits until a job has completed so many checkpoints. Returns how long the last one took.
fn completed(cluster: &Cluster, job: &Submission, count: usize) -> Result<Duration> {
    wait_for("the checkpoint to be complete", LIMIT * 2, || {
        took(cluster, job, count)?.with_context(|| {
            // Asking all the time would take a processor from the checkpoint.
            std::thread::sleep(SMALL_PAUSE);
            format!("checkpoint {count} is under way")
        })
    })
}

/// How long the last checkpoint took, if a job has completed so many.
fn took(cluster: &Cluster, job: &Submission, count: usize) -> Result<Option<Duration>> {
    let all = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let number = |path| all.pointer(path).and_then(Value::as_u64);
    ensure!(number("/counts/failed") == Some(0), "a checkpoint has failed: {all}");
    let took = number("/latest/completed/end_to_end_duration").map(Duration::from_millis);
    Ok(took.filter(|_| number("/counts/completed") == Some(count as u64)))
}

fn directory(cluster: &Cluster) -> String {
    cluster.dir().join("checkpoints").display().to_string()
}

fn progress(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("progress")
}

/// Records that the job has counted.
fn records(cluster: &Cluster) -> Result<u64> {
    Ok(std::fs::metadata(progress(cluster))?.len() * RECORDS_A_BYTE)
}
