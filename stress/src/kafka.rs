//! Windows from one topic of Kafka into another, while everything is killed: each result is there once.

mod job;
mod topics;

use std::path::Path;

use anyhow::Result;
use clap::Args;
use perennial_tests::{Cluster, KafkaBroker, Report};

use self::job::{KEYS, WINDOW_RECORDS};
use crate::LIMIT;
use crate::assault::{Server, until_end};
use crate::strikes::{Strikes, on_cluster};

pub(crate) use self::job::{NAME as JOB, build};

/// Subtasks of the job. There are two slots more.
const PARALLELISM: u32 = 4;

#[derive(Args)]
pub(crate) struct Options {
    /// Number of records; rounded up to whole windows.
    #[arg(long, default_value_t = 10_000_000)]
    records: u64,
    /// Records per second that the job reads at most.
    #[arg(long, default_value_t = 50_000)]
    rate: u64,
    /// Time between checkpoints, in milliseconds.
    #[arg(long, default_value_t = 1000)]
    interval_ms: u64,
    /// Kill JobManagers alone: the job must not restart.
    #[arg(long)]
    jobmanagers: bool,
    /// Choices of an earlier run.
    #[arg(long)]
    seed: Option<u64>,
    /// Leave the directory with all logs, also when everything holds.
    #[arg(long)]
    keep: bool,
}

/// Runs and reports.
pub(crate) fn run(binary: &Path, options: &Options) -> Result<Report> {
    on_cluster(binary, options.seed, options.keep, |cluster, seed| {
        let mut broker = KafkaBroker::start(&cluster.dir().join("kafka"))?;
        strike_on(cluster, &mut broker, options, seed)
    })
}

impl Server for KafkaBroker {
    const NAME: &str = "the broker";

    fn crash_and_restart(&mut self) -> Result<()> {
        Self::crash_and_restart(self)
    }
}

fn strike_on(cluster: &mut Cluster, broker: &mut KafkaBroker, options: &Options, seed: u64) -> Result<Report> {
    let records = options.records.next_multiple_of(WINDOW_RECORDS);
    topics::fill(broker.address(), records)?;
    println!("{records} records are in the topic");
    let numbers = [("--rate", options.rate), ("--interval-ms", options.interval_ms)];
    let mut args = vec!["--brokers".to_owned(), broker.address().to_owned()];
    args.extend(numbers.iter().flat_map(|(name, number)| [(*name).to_owned(), number.to_string()]));
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let job = cluster.submit_artifact(&std::env::current_exe()?, job::NAME, PARALLELISM, &args)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;

    let strikes = if options.jobmanagers { Strikes::on_jobmanagers(seed) } else { Strikes::new(seed) };
    let mut report = until_end(cluster, &job, strikes, seed, (!options.jobmanagers).then_some(&mut *broker))?;
    if options.jobmanagers {
        let restarts = cluster.restarts(&job)?;
        report.row("restarts", "0", restarts.to_string(), restarts == 0);
    }
    let found = topics::judge(broker.address(), records)?;
    report.information("results", format!("{} of {} windows", found.results, records / WINDOW_RECORDS * KEYS));
    for (what, count) in [("missing", found.missing), ("doubled", found.doubled), ("with a wrong count", found.wrong)] {
        report.row(format!("results {what}"), "0", count.to_string(), count == 0);
    }
    Ok(report)
}
