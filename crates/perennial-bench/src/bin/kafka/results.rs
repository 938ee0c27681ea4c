//! How soon committed results are there on a cluster of real processes, and how long none come when some are killed.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use perennial_bench::stats::{Samples, ms, unix_us};
use perennial_kafka::settings::Settings;
use perennial_tests::{Cluster, ClusterBuilder, KafkaBroker, Report, Submission, binary_under_test, wait_for};

use crate::jobs::{INPUT, OUTPUT};
use crate::load::Load;
use crate::topic::{self, PATIENCE};
use crate::track::{Track, Watch};

/// Subtasks of the job. There is one slot more, for those of a TaskManager that is gone.
const PARALLELISM: u32 = 2;

/// From the first result to the stretch without a kill.
const WARM_UP: Duration = Duration::from_secs(5);

/// From a kill to the start of the process in its place, and from there to the next kill.
const AWAY: Duration = Duration::from_secs(3);

/// Most of all results but one in a hundred may be so old.
const AGE_MAX: Duration = Duration::from_millis(400);

/// The longest that results may stand still when a TaskManager is lost, beyond a checkpoint.
const STANDSTILL_MAX: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(crate) struct Options {
    /// The binary under test; by default `perennial` beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Records per second.
    #[arg(long, default_value_t = 10_000)]
    rate: u64,
    /// Time between checkpoints, in milliseconds.
    #[arg(long, default_value_t = 200)]
    interval_ms: u64,
    /// Seconds without a kill, for the age of results.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// How many times the leading JobManager is killed, and a TaskManager with its executors.
    #[arg(long, default_value_t = 5)]
    kills: usize,
}

/// What is killed.
#[derive(Clone, Copy)]
enum Victim {
    Leader,
    TaskManager,
}

/// A stretch of time, in µs since 1970.
type Stretch = (u64, u64);

pub(crate) fn run(options: &Options) -> Result<Report> {
    let binary = binary_under_test(options.binary.clone())?;
    let mut cluster = ClusterBuilder::new(binary).jobmanagers(3).taskmanagers(PARALLELISM as usize + 1, 1).start()?;
    let broker = KafkaBroker::start(&cluster.dir().join("kafka"))?;
    let properties =
        [("bootstrap.servers", broker.address()), ("isolation.level", "read_committed"), ("linger.ms", "0")];
    let settings = Settings::new(properties)?;
    // Readers make no topics.
    let mut brokers = topic::cluster(&settings).making_topics();
    for topic in [INPUT, OUTPUT] {
        brokers.persist(PATIENCE, |brokers| brokers.partitions(topic))?;
    }
    let interval = options.interval_ms.to_string();
    let arguments = ["--brokers", broker.address(), "--interval-ms", &interval];
    let job = cluster.submit_artifact(&std::env::current_exe()?, "results", PARALLELISM, &arguments)?;
    cluster.wait_state(&job, "RUNNING", PATIENCE)?;

    let (load, watch) = (Load::start(&settings, options.rate)?, Watch::start(&settings)?);
    wait_for("the first results", PATIENCE, || {
        ensure!(watch.count() > 0, "there are none");
        Ok(())
    })?;
    sleep(WARM_UP);
    let quiet = stretch(|| {
        sleep(Duration::from_secs(options.seconds));
        Ok(())
    })?;
    let mut kill =
        |victim| (0..options.kills).map(|_| stretch(|| strike(&mut cluster, &job, victim))).collect::<Result<Vec<_>>>();
    let (leaders, taskmanagers) = (kill(Victim::Leader)?, kill(Victim::TaskManager)?);
    let records = load.end()?;
    wait_for("all results", PATIENCE, || {
        ensure!(watch.count() >= records, "{} of {records} are there", watch.count());
        Ok(())
    })?;
    Ok(judge(options, watch.end()?, records, quiet, [&leaders, &taskmanagers]))
}

/// Does something and says when.
fn stretch(act: impl FnOnce() -> Result<()>) -> Result<Stretch> {
    let from = unix_us();
    act()?;
    Ok((from, unix_us()))
}

/// Kills a process, and starts another one in its place a little later.
fn strike(cluster: &mut Cluster, job: &Submission, victim: Victim) -> Result<()> {
    match victim {
        Victim::Leader => {
            let (leader, _) = cluster.leader(PATIENCE)?;
            cluster.take_jobmanager(leader)?.kill()?;
            sleep(AWAY);
            cluster.start_jobmanager(leader)?;
        }
        Victim::TaskManager => {
            let placed = cluster.placed(job)?;
            let name = placed.first().and_then(|task| task.taskmanager.strip_prefix("tm-")?.parse::<usize>().ok());
            let index = name.context("a task runs on a TaskManager")? - 1;
            cluster.kill_whole_taskmanager(index)?;
            sleep(AWAY);
            cluster.start_taskmanager(index)?;
        }
    }
    cluster.wait_ready()?;
    sleep(AWAY);
    Ok(())
}

fn judge(
    options: &Options,
    track: Track,
    records: u64,
    quiet: Stretch,
    [leaders, taskmanagers]: [&[Stretch]; 2],
) -> Report {
    let mut report = Report::default();
    let ages = track.ages(quiet.0, quiet.1);
    let what = format!(
        "from a record's append to its committed result, {} records/s, a checkpoint every {} ms",
        options.rate, options.interval_ms
    );
    report.row(what, format!("p99 ≤ {} ms", ms(AGE_MAX)), ages.to_string(), ages.p99() <= AGE_MAX);
    let usual = track.standstill(quiet.0, quiet.1);
    report.information("longest time without results, nothing killed", format!("{} ms", ms(usual)));
    let interval = Duration::from_millis(options.interval_ms);
    let rows = [
        ("leading JobManager", leaders, Duration::ZERO),
        ("TaskManager with its executors", taskmanagers, STANDSTILL_MAX),
    ];
    for (victim, kills, most) in rows {
        let pauses: Samples = kills.iter().map(|(from, to)| track.standstill(*from, *to)).collect();
        let beyond = pauses.longest().saturating_sub(usual + interval);
        report.row(
            format!("longest time without results, {victim} killed {} times", kills.len()),
            format!("≤ {} ms beyond the usual and a checkpoint", ms(most)),
            format!("{} ms beyond; in all {pauses}", ms(beyond)),
            beyond <= most,
        );
    }
    let wrong = track.wrong(records);
    report.row(
        format!("results of {records} records that are missing or there twice"),
        "0",
        wrong.to_string(),
        wrong == 0,
    );
    report
}
