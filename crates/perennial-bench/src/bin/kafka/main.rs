//! Reading, writing and jobs with Apache Kafka: beside rdkafka, beside Flink, and while processes are killed or hang.
//!
//! Every part starts a broker of its own; both sides of a comparison use it in turns. What is measured runs in processes of
//! its own, and only their processor time counts. Ends with exit code 1 when a bar is missed.

mod client;
mod clients;
mod engines;
mod hang;
mod jobs;
mod load;
mod results;
mod topic;
mod track;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use perennial::JobRegistry;

/// Reading, writing and jobs with Apache Kafka. Exit code 1 when a bar is missed.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Reading and writing, by the client and in a job, beside rdkafka. Needs a C compiler and `make`.
    Clients(clients::Options),
    /// Jobs from Kafka to Kafka, exactly once, beside Flink. Needs a JDK and Maven.
    Engines(engines::Options),
    /// How soon committed results are there, and how long none come when processes are killed.
    Results(results::Options),
    /// How many records two brokers get while a third one hangs.
    Hang(hang::Options),
    /// Reads or writes with the client.
    #[command(hide = true)]
    Client(client::Task),
    /// Runs a job in this process.
    #[command(hide = true)]
    Job {
        /// As a job's program takes them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
}

fn main() -> Result<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if JobRegistry::is_cluster_role(&arguments) {
        return Ok(jobs::registry().run_with(&arguments));
    }
    let report = match Cli::parse().what {
        What::Clients(options) => clients::run(&options)?,
        What::Engines(options) => engines::run(&options)?,
        What::Results(options) => results::run(&options)?,
        What::Hang(options) => hang::run(&options)?,
        What::Client(task) => return client::run(&task),
        What::Job { arguments } => return Ok(jobs::run(&arguments)),
    };
    Ok(report.finish())
}
