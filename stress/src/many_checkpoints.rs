//! Thousands of checkpoints in one run: their numbers rise, and what is on the disks stays as much.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use perennial_tests::{Cluster, ClusterBuilder, Report, wait_for};
use serde_json::Value;

use crate::LIMIT;
use crate::interrupt;
use perennial_chaos::{Random, SumsShape, fresh_seed, verify_sums};

/// Directories of checkpoints there may be at a time: the one retained, the one being written, one that a dead leader left, and those of
/// a few moments in which nobody deleted.
const DIRECTORIES_MAX: usize = 50;

/// The state of each of the two subtasks is too large to ride in the metadata.
const KEYS: u64 = 10_000;

/// Records of a key from one line of the output to the next.
const EVERY: u64 = 10;

/// Bytes in the stores of all JobManagers together for each byte of state, once the job has ended and its newest checkpoint stays.
const STORED_TIMES_MAX: u64 = 3;

/// Time without a new checkpoint after which none comes any more.
const STANDSTILL: Duration = Duration::from_secs(30);

/// Growth of the metadata of a JobManager from the first third of the run to its end that still counts as bounded.
const METADATA_GROWTH_MAX: u64 = 64 << 20;

#[derive(Args)]
pub(crate) struct Options {
    /// How many checkpoints.
    #[arg(long, default_value_t = 10_000)]
    count: usize,
    /// Time between them, in milliseconds.
    #[arg(long, default_value_t = 10)]
    interval_ms: u64,
    /// How often the leader is killed meanwhile.
    #[arg(long, default_value_t = 5)]
    kills: usize,
    /// Have the checkpoints in a directory instead of the cluster's store.
    #[arg(long)]
    directory: bool,
    /// Choices of an earlier run.
    #[arg(long)]
    seed: Option<u64>,
    /// Leave the directory with all logs and the output.
    #[arg(long)]
    keep: bool,
}

/// Runs and reports.
pub(crate) fn run(binary: &Path, options: &Options) -> Result<Report> {
    interrupt::listen()?;
    let seed = options.seed.unwrap_or_else(fresh_seed);
    println!("seed {seed}");
    let mut random = Random::new(seed);
    let mut cluster = ClusterBuilder::new(binary).jobmanagers(3).taskmanagers(2, 2).start()?;
    let (out, checkpoints) = (cluster.dir().join("out"), cluster.dir().join("checkpoints"));
    let flags = [
        format!("execution.checkpointing.interval={}ms", options.interval_ms),
        match options.directory {
            true => format!("execution.checkpointing.dir=file://{}", checkpoints.display()),
            false => "execution.checkpointing.externalized-checkpoint-retention=RETAIN_ON_CANCELLATION".to_owned(),
        },
    ];
    let flags: Vec<&str> = flags.iter().flat_map(|option| ["-D", option.as_str()]).collect();
    let args = [
        "--keys",
        &KEYS.to_string(),
        "--every",
        &EVERY.to_string(),
        "--rate",
        "20000",
        "--out",
        &out.display().to_string(),
    ];
    let job = cluster.submit_with("running_sums", 2, &flags, &args)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let of_job = checkpoints.join(&job.job);
    let (begun, mut progress, mut most, mut kills) = (Instant::now(), (0, Instant::now()), 0, 0);
    let (mut metadata, mut most_stored) = (None, 0);
    loop {
        interrupt::check()?;
        std::thread::sleep(Duration::from_millis(random.within(200..1000)));
        most = most.max(directories(&of_job)?.len());
        most_stored = most_stored.max(size_at_jobmanagers(&cluster, "blobs")?);
        let completed = cluster.completed_checkpoints()?.len();
        if completed >= options.count {
            break;
        }
        if completed > progress.0 {
            progress = (completed, Instant::now());
        } else if progress.1.elapsed() > STANDSTILL {
            cluster.keep();
            bail!("no checkpoint for {} s after {completed}: {}", STANDSTILL.as_secs(), cluster.job(&job)?);
        }
        if completed > options.count / 3 && metadata.is_none() {
            metadata = Some(size_at_jobmanagers(&cluster, "meta")?);
        }
        // Evenly over the run.
        if kills < options.kills && completed > (kills + 1) * options.count / (options.kills + 1) {
            let (leader, _) = cluster.leader(LIMIT)?;
            cluster.jobmanager(leader)?.kill()?;
            kills += 1;
            cluster.start_jobmanager(leader)?;
            cluster.wait_ready()?;
        }
    }
    let seconds = begun.elapsed().as_secs_f64();
    let mut report = Report::default();
    let completed = cluster.completed_checkpoints()?;
    let seen = format!("{} in {seconds:.0} s, {kills} leaders killed", completed.len());
    report.row("checkpoints completed", options.count.to_string(), seen, completed.len() >= options.count);
    let rising = completed.windows(2).all(|pair| pair.first() < pair.last());
    report.row("their numbers rise", "yes", if rising { "yes" } else { "no" }, rising);
    let (before, after) = (metadata.unwrap_or_default(), size_at_jobmanagers(&cluster, "meta")?);
    let seen = format!("{} MB to {} MB", before >> 20, after >> 20);
    let bar = format!("growth ≤ {} MB", METADATA_GROWTH_MAX >> 20);
    report.row(
        "metadata of the JobManagers, from a third to the end",
        bar,
        seen,
        after <= before + METADATA_GROWTH_MAX,
    );
    let restarts = cluster.restarts(&job)?;
    report.row("restarts", "0", restarts.to_string(), restarts == 0);
    let state = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let state = state.pointer("/latest/completed/state_size").and_then(Value::as_u64).context("no state is known")?;
    cluster.run_cli(&["cancel", &job.job])?;
    cluster.wait_state(&job, "CANCELED", LIMIT)?;
    match options.directory {
        true => judge_directory(&of_job, most, &mut report),
        false => judge_store(&cluster, state, most_stored, &mut report)?,
    }
    let (holds, seen) = verify_sums(&out, SumsShape { keys: KEYS, every: EVERY, parallelism: 2 })
        .map_or_else(|error| (false, format!("{error:#}")), |seen| (true, seen));
    report.row("output", "exact", seen, holds);
    if options.keep || !report.holds() {
        cluster.keep();
    }
    Ok(report)
}

/// Adds rows on the directory of a job that has ended, which had so many checkpoints in it at most.
fn judge_directory(of_job: &Path, most: usize, report: &mut Report) {
    let seen = most.to_string();
    report.row("directories of checkpoints, at most", format!("≤ {DIRECTORIES_MAX}"), seen, most <= DIRECTORIES_MAX);
    let swept = wait_for("the checkpoints of the job to be gone", LIMIT, || {
        let left = directories(of_job)?;
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    });
    let seen = swept.as_ref().map_or_else(|error| format!("{error:#}"), |()| "0".to_owned());
    report.row("directories left once the job has ended", "0", seen, swept.is_ok());
}

/// Adds rows on the stores, which keep the last checkpoint of a job with so many bytes of state, and had so many bytes at most.
fn judge_store(cluster: &Cluster, state: u64, most: u64, report: &mut Report) -> Result<()> {
    let shown = |bytes: u64| format!("{} kB, {:.1} times the state", bytes / 1000, bytes as f64 / state as f64);
    report.information("stores of all JobManagers while the job runs, at most", shown(most));
    let fits = |bytes: u64| bytes > state && bytes <= STORED_TIMES_MAX * state;
    // The row says what is there, whether or not it has come to that.
    _ = wait_for("old files to be gone", LIMIT, || {
        ensure!(fits(size_at_jobmanagers(cluster, "blobs")?));
        Ok(())
    });
    let stored = size_at_jobmanagers(cluster, "blobs")?;
    let bar = format!("≤ {STORED_TIMES_MAX} times the state");
    report.row("stores of all JobManagers with the last checkpoint", bar, shown(stored), fits(stored));
    Ok(())
}

/// Names of the directories of a job's checkpoints.
fn directories(of_job: &Path) -> Result<BTreeSet<String>> {
    let entries = match std::fs::read_dir(of_job) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Bytes in the directories of this name that the JobManagers have.
fn size_at_jobmanagers(cluster: &Cluster, name: &str) -> Result<u64> {
    let mut open: Vec<PathBuf> = (1..=3).map(|n| cluster.dir().join(format!("jm-{n}"))).collect();
    let mut bytes = 0;
    while let Some(directory) = open.pop() {
        for entry in std::fs::read_dir(&directory)? {
            let entry = entry?;
            // What is being replaced may be gone.
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                open.push(entry.path());
            } else if directory.strip_prefix(cluster.dir())?.iter().any(|part| part == name) {
                bytes += metadata.len();
            }
        }
    }
    Ok(bytes)
}
