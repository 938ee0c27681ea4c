//! Commands about deployments: jobs that are described by a file.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;

/// Options of `deploy`.
#[derive(Debug, Args)]
pub struct Deploy {
    /// YAML file with the job's name, artifact, arguments, parallelism and options
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Return when the change is accepted, without waiting for its outcome
    #[arg(short, long)]
    pub detached: bool,
    /// Show the plan and check that the state is compatible, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub output: Output,
}

/// Commands about existing deployments.
#[derive(Debug, Subcommand)]
pub enum DeploymentCommand {
    /// List deployments with their current jobs
    List {
        #[command(flatten)]
        output: Output,
    },
    /// Show a deployment and the outcomes of its revisions
    Get {
        /// Name of the deployment
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        output: Output,
    },
    /// Cancel a deployment's job and remove the deployment. By default its checkpoints are deleted too; to keep its
    /// state, `stop` the job first
    Delete {
        /// Name of the deployment
        #[arg(value_name = "NAME")]
        name: String,
    },
}
