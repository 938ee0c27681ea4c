//! Jobs from Kafka to Kafka, exactly once, beside Flink: processor time of the engine's process.

use std::process::Command;

use anyhow::Result;
use clap::Args;
use perennial_bench::flink::{Jobs, Machine};
use perennial_bench::processor::seconds_of;
use perennial_bench::stats::median;
use perennial_kafka::settings::Settings;
use perennial_tests::{KafkaBroker, Report};

use crate::jobs::INPUT;
use crate::topic::{PARTITIONS, fill};

/// The same jobs as a Flink user writes them.
const PEER: &str = include_str!("Peer.java");

/// Heap of a TaskManager with 4 GiB.
const HEAP: &str = "1664m";

/// Records per second of a processor, as a multiple of Flink's.
const TIMES_MIN: f64 = 8.0;

const JOBS: [(&str, &str); 2] = [("pass_through", "values as they are"), ("windows", "count by key in windows of 1 s")];

#[derive(Args)]
pub(crate) struct Options {
    /// Records that a job reads.
    #[arg(long, default_value_t = 10_000_000)]
    records: u64,
    /// Runs of each job in either engine.
    #[arg(long, default_value_t = 4)]
    rounds: usize,
    /// Leaves Flink out: for profiling.
    #[arg(long)]
    product_only: bool,
}

pub(crate) fn run(options: &Options) -> Result<Report> {
    let dir = tempfile::tempdir()?;
    let flink = if options.product_only { None } else { Some(Jobs::fetch(&[("Peer.java", PEER)])?) };
    let broker = KafkaBroker::start(&dir.path().join("kafka"))?;
    let settings = Settings::new([("bootstrap.servers", broker.address())])?;
    let records = options.records.to_string();
    fill(&settings, INPUT, options.records, |number| Some((number % PARTITIONS as u64) as u32))?;

    let mut report = Report::default();
    for (job, title) in JOBS {
        // A quarter of the records only warms up.
        let rate = |seconds: f64| options.records as f64 * 0.75 / seconds / 1e6;
        let start = |jobs: &Jobs| Machine::start(jobs.java(HEAP).args(["Peer", job, broker.address(), &records]));
        let mut flink = flink.as_ref().map(start).transpose()?;
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        // In turns: the speed of a machine may change with time.
        for _ in 0..options.rounds {
            let mut command = Command::new(std::env::current_exe()?);
            command.args([
                "job",
                "--job-classname",
                job,
                "-p",
                "2",
                "--",
                "--brokers",
                broker.address(),
                "--records",
                &records,
            ]);
            ours.push(rate(seconds_of(&mut command)?));
            if let Some(flink) = &mut flink {
                theirs.push(rate(flink.ask("", |line| line.parse().ok())?));
            }
        }
        let ours = median(ours);
        let what = format!("Kafka to Kafka, exactly once: {title}; records per second of a processor");
        // The best of its runs: the first ones warm the virtual machine up.
        let Some(flink) = theirs.into_iter().reduce(f64::max) else {
            report.information(what, format!("{ours:.2} M"));
            continue;
        };
        let times = ours / flink;
        let seen = format!("{times:.1} times ({ours:.2} M, Flink {flink:.2} M)");
        report.row(what, format!("≥ {TIMES_MIN:.0} times Flink's"), seen, times >= TIMES_MIN);
    }
    Ok(report)
}
