//! Commands about deployments: jobs that are described by a file.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;

/// Options of `deploy`.
#[derive(Debug, Args)]
pub struct Deploy {
    /// YAML file with the job's name, artifact or SQL script, arguments, parallelism and options
    #[arg(value_name = "FILE", required_unless_present = "file_flag")]
    pub file: Option<PathBuf>,
    /// The same as FILE, as in `kubectl apply -f`
    #[arg(short = 'f', long = "file", value_name = "FILE", conflicts_with = "file")]
    pub file_flag: Option<PathBuf>,
    #[command(flatten)]
    pub change: Change,
}

/// Options of the commands that create a revision.
#[derive(Debug, Args)]
pub struct Change {
    /// Start from this savepoint or checkpoint instead of the latest state. If the job fails, the latest state is restored
    #[arg(long, value_name = "PATH")]
    pub from_savepoint: Option<String>,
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
    /// End the change in progress; the previous version keeps running, or restarts from its last checkpoint
    Abort {
        /// Name of the deployment
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Deploy an earlier version again, with the latest state or from a savepoint
    Rollback(Rollback),
    /// Cancel a deployment's job and remove the deployment. The checkpoints of suspended, failed and replaced jobs
    /// are kept; to keep the state of a running job, suspend or `stop` it first
    Delete {
        /// Name of the deployment
        #[arg(value_name = "NAME")]
        name: String,
        /// Also delete all checkpoints that the deployment's jobs have retained. Savepoints are kept
        #[arg(long)]
        delete_state: bool,
        /// Also drop the PostgreSQL replication slots of a SQL job. Its savepoints and backups then lack the changes that followed them
        #[arg(long)]
        drop_slots: bool,
    },
}

/// Options of `deployment rollback`.
#[derive(Debug, Args)]
pub struct Rollback {
    /// Name of the deployment
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Revision of the version, as `deployment get` lists it. By default the version before the current one
    #[arg(long, value_name = "N")]
    pub to_revision: Option<u64>,
    /// Drop the state of operators that the version does not have, instead of refusing it
    #[arg(long)]
    pub allow_non_restored_state: bool,
    /// Let exactly-once sinks write again what they have committed since the savepoint
    #[arg(long, requires = "from_savepoint")]
    pub accept_inexact_output: bool,
    #[command(flatten)]
    pub change: Change,
}
