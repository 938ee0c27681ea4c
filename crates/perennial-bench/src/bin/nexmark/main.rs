//! Nexmark: queries over the persons, auctions and bids of an auction house, whose records are structs with text. Each is a job, a plain loop and
//! a job of Flink's. All of them have to give the same results; then they are timed.
//!
//! This binary is all programs of the measurement but Flink and Kafka: it starts itself as a job (`nexmark job …`) and as a loop
//! (`nexmark by-hand …`).

mod digest;
mod event;
mod generated;
mod kafka;
mod latency;
mod length;
mod options;
mod peer;
mod queries;
mod query;
mod slots;
mod sql;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use perennial_bench::processor::own_seconds;

use crate::event::{EVENTS_PER_SECOND, Generator};
use crate::options::Options;
use crate::query::Query;

/// Nexmark beside the same work by hand, and beside Flink, which needs a JDK and Maven. Exit code 1 when results are wrong or a bar is missed.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Processor time for events that the job makes itself.
    Generated(Options),
    /// Processor time for events as JSON from Kafka, with results to Kafka exactly once.
    Kafka(Options),
    /// CPU time of `perennial sql`, which must be next to this binary, for events as JSON from Kafka.
    Sql(Options),
    /// Time from a bid to its result, through an exchange.
    Latency,
    /// How much sooner two slots are through than one.
    Slots(Options),
    /// How long the code of each query is.
    Length,
    /// Runs a query over events that it makes, in this process.
    #[command(hide = true)]
    Job { query: String, events: u64, slots: u32 },
    /// Runs a query from Kafka to Kafka, in this process.
    #[command(hide = true)]
    KafkaJob(kafka::Job),
    /// Runs a query as a plain loop.
    #[command(hide = true)]
    ByHand { query: String, events: u64 },
}

fn main() -> Result<ExitCode> {
    let report = match Cli::parse().what {
        What::Generated(options) => generated::run(&options)?,
        What::Kafka(options) => kafka::run(&options)?,
        What::Sql(options) => sql::run(&options)?,
        What::Latency => latency::run()?,
        What::Slots(options) => slots::run(&options)?,
        What::Length => length::run(),
        What::Job { query, events, slots } => return timed(|| generated::job(&query, events, slots)),
        What::KafkaJob(job) => return timed(|| job.run()),
        What::ByHand { query, events } => {
            let generator = Generator::new(EVENTS_PER_SECOND);
            return timed(|| Query::named(&query).map(|query| query.work.by_hand(&mut generator.events(events))));
        }
    };
    Ok(report.finish())
}

/// Does the work of a process that is measured, and prints its processor time.
fn timed(work: impl FnOnce() -> Result<()>) -> Result<ExitCode> {
    work()?;
    println!("{}", own_seconds());
    Ok(ExitCode::SUCCESS)
}
