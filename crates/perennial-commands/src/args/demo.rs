//! Options of the demonstration.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Options of `demo`.
#[derive(Debug, Args)]
pub struct Demo {
    #[command(subcommand)]
    pub command: Option<DemoCommand>,
    /// Exit after killing the leader once; exit code 0 if no task was affected and all results are correct
    #[arg(long)]
    pub once: bool,
    /// Number of JobManagers to start
    #[arg(long, global = true, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub jobmanagers: u16,
    /// Number of TaskManagers to start
    #[arg(long, global = true, default_value_t = 2, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub taskmanagers: u16,
    /// Count the words in this file instead, without killing the leader
    #[arg(long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// Keep the logs and data of the processes in this directory
    #[arg(long, global = true, value_name = "DIR")]
    pub keep: Option<PathBuf>,
}

/// What else to demonstrate.
#[derive(Debug, Subcommand)]
pub enum DemoCommand {
    /// Kill the leader repeatedly, and measure each failover
    Failover {
        /// Number of kills
        #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        times: u32,
    },
}
