//! `perennial-stress`: long runs that start no ordinary cluster, and so are no scenarios of `perennial chaos`. It is also an artifact,
//! with jobs whose connectors `perennial chaos` tests.
//!
//! Every run starts its own processes on 127.0.0.1, prints a table of what was asked and what was seen, and ends with exit code
//! 1 when something does not hold.

mod group;
mod interrupt;
mod jobs;
mod kills;
mod load;
mod many_jobs;
mod node;
mod power_cuts;
mod requests;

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
    /// Kill members of a metadata group with SIGKILL while it is written to: no acknowledged write is lost.
    Kills(kills::Options),
    /// Take away what the disks of members had not made durable: no acknowledged write is lost. Needs root.
    PowerCuts(power_cuts::Options),
    /// One member of a metadata group, as `kills` and `power-cuts` start it.
    #[command(hide = true)]
    Node(node::Options),
    /// Kill the leader of hundreds of jobs: the next one adopts them all within seconds.
    ManyJobs(many_jobs::Options),
}

fn main() -> Result<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if JobRegistry::is_cluster_role(&arguments) || arguments.first().is_some_and(|first| first == "-c") {
        return Ok(jobs::registry().run_with(&arguments));
    }
    let cli = Cli::parse();
    let binary = || perennial_tests::binary_under_test(cli.binary.clone());
    let report = match cli.run {
        Run::Kills(options) => kills::run(&options)?,
        Run::PowerCuts(options) => power_cuts::run(binary, &options)?,
        Run::Node(options) => return node::run(options),
        Run::ManyJobs(options) => many_jobs::run(&binary()?, &options)?,
    };
    Ok(report.finish())
}

/// A duration for a table.
fn ms(duration: Duration) -> String {
    format!("{} ms", duration.as_millis())
}
