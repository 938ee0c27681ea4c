//! `perennial-stress`: long runs that are no scenarios of `perennial chaos`: with the servers of others, with a metadata group alone, and
//! at great sizes.
//!
//! Every run starts its own processes on 127.0.0.1, prints a table of what was asked and what was seen, and ends with exit code
//! 1 when something does not hold.

mod assault;
mod compose;
mod cycles;
mod golden;
mod group;
mod interrupt;
mod kafka;
mod kills;
mod load;
mod many_checkpoints;
mod many_jobs;
mod node;
mod postgres;
mod power_cuts;
mod probes;
mod recovery;
mod requests;
mod slow_sink;
mod strikes;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Parser, Subcommand};
use perennial::JobRegistry;

/// Longest wait for what takes milliseconds on a quiet machine.
const LIMIT: Duration = Duration::from_secs(30);

/// Long runs against real Perennial clusters.
#[derive(Parser)]
struct Cli {
    /// The binary under test; by default `perennial` beside this program.
    #[arg(long, global = true)]
    binary: Option<PathBuf>,
    #[command(subcommand)]
    run: Run,
}

#[derive(Subcommand)]
enum Run {
    /// Submit, run and finish a job again and again: memory stays flat, nothing leaks.
    Cycles(cycles::Options),
    /// A source at full speed before a slow sink: memory stays bounded, the rate follows the sink, nothing is lost.
    SlowSink(slow_sink::Options),
    /// Kill members of a metadata group with SIGKILL while it is written to: no acknowledged write is lost.
    Kills(kills::Options),
    /// Take away what the disks of members had not made durable: no acknowledged write is lost. Needs root.
    PowerCuts(power_cuts::Options),
    /// One member of a metadata group, as `kills` and `power-cuts` start it.
    #[command(hide = true)]
    Node(node::Options),
    /// Kill the leader of hundreds of jobs: the next one adopts them all within seconds.
    ManyJobs(many_jobs::Options),
    /// Kill processes and the broker at random, while a job counts windows from one topic of Kafka into another: each result is there once.
    Kafka(kafka::Options),
    /// Do the same with PostgreSQL, while a job replaces rows and counts how often: the table is what it has to be.
    Postgres(postgres::Options),
    /// Lose executors and machines of a job with a large state: its output goes on within fractions of a second.
    Recovery(recovery::Options),
    /// Take 10,000 checkpoints in one run: their numbers rise, and what is on the disks stays as much.
    ManyCheckpoints(many_checkpoints::Options),
    /// Run jobs whole, and with kills and restores at other parallelisms: both outputs are equal.
    Golden(golden::Options),
    /// Build the image, run the compose files, cut off their JobManagers and destroy their containers: the job goes on. Needs a Docker engine.
    Compose(compose::Options),
}

fn main() -> Result<ExitCode> {
    // A cluster starts this program for the jobs in it.
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if JobRegistry::is_cluster_role(&arguments) {
        let jobs = JobRegistry::new().job(kafka::JOB, kafka::build).job(postgres::JOB, postgres::build);
        return Ok(jobs.run_with(&arguments));
    }
    let cli = Cli::parse();
    let binary = || perennial_tests::binary_under_test(cli.binary.clone());
    let report = match cli.run {
        Run::Cycles(options) => cycles::run(&binary()?, &options)?,
        Run::SlowSink(options) => slow_sink::run(&binary()?, &options)?,
        Run::Kills(options) => kills::run(&options)?,
        Run::PowerCuts(options) => power_cuts::run(binary, &options)?,
        Run::Node(options) => return node::run(options),
        Run::ManyJobs(options) => many_jobs::run(&binary()?, &options)?,
        Run::Kafka(options) => kafka::run(&binary()?, &options)?,
        Run::Postgres(options) => postgres::run(&binary()?, &options)?,
        Run::Recovery(options) => recovery::run(&binary()?, &options)?,
        Run::ManyCheckpoints(options) => many_checkpoints::run(&binary()?, &options)?,
        Run::Golden(options) => golden::run(&binary()?, &options)?,
        Run::Compose(options) => compose::run(&binary()?, &options)?,
    };
    Ok(report.finish())
}

/// A duration for a table.
fn ms(duration: Duration) -> String {
    format!("{} ms", duration.as_millis())
}
