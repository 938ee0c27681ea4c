//! Commands about savepoints and checkpoints.

use clap::{Args, Subcommand, ValueEnum};
use perennial_types::RequestId;

use super::{JobChoice, Output};
use crate::job_name::JobName;

/// Options of `savepoint` with a job.
#[derive(Debug, Args)]
pub struct TakeSavepoint {
    /// Job name, id or unique id prefix
    #[arg(value_name = "JOB", required_unless_present = "dispose")]
    pub job: Option<JobName>,
    /// Delete the savepoint or retained checkpoint at this location instead
    #[arg(short = 'd', long, value_name = "PATH", conflicts_with_all = ["job", "directory", "detached", "trigger_id"])]
    pub dispose: Option<String>,
    /// Directory or URI for the savepoint. By default, execution.checkpointing.savepoint-dir, else cluster storage
    #[arg(value_name = "DIR")]
    pub directory: Option<String>,
    #[command(flatten)]
    pub wait: SnapshotWait,
}

/// Options of `stop`.
#[derive(Debug, Args)]
pub struct Stop {
    /// Job name, id or unique id prefix
    #[arg(value_name = "JOB")]
    pub job: JobName,
    /// Directory or URI for the savepoint. By default, execution.checkpointing.savepoint-dir, else cluster storage
    #[arg(short = 'p', long = "savepointPath", value_name = "DIR")]
    pub directory: Option<String>,
    /// Drain the job first, so that windows and timers fire; for jobs that will not be resumed
    #[arg(short, long)]
    pub drain: bool,
    #[command(flatten)]
    pub wait: SnapshotWait,
}

/// Options of `checkpoint`.
#[derive(Debug, Args)]
pub struct TakeCheckpoint {
    /// Job name, id or unique id prefix
    #[arg(value_name = "JOB")]
    pub job: JobName,
    /// Take a full checkpoint, even if checkpoints are incremental
    #[arg(long)]
    pub full: bool,
    #[command(flatten)]
    pub wait: SnapshotWait,
}

/// How a snapshot is asked for, and whether it is waited for.
#[derive(Debug, Args)]
pub struct SnapshotWait {
    /// Return once the request is persisted, without waiting for the result
    #[arg(long)]
    pub detached: bool,
    /// Flink's savepoint format; both formats are the same here
    #[arg(
        long = "type",
        value_name = "TYPE",
        ignore_case = true,
        default_value = "canonical",
        hide_default_value = true
    )]
    pub form: SavepointType,
    /// Id of the request, 32 hexadecimal digits; with the id of an earlier request, wait for that request
    #[arg(long, value_name = "ID")]
    pub trigger_id: Option<RequestId>,
    #[command(flatten)]
    pub output: Output,
}

/// Forms of a savepoint in Flink, of which this has one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum SavepointType {
    /// The only savepoint format, which can be restored at any parallelism
    #[default]
    Canonical,
    /// The same as canonical
    Native,
}

/// Commands about savepoints.
#[derive(Debug, Subcommand)]
pub enum SavepointCommand {
    /// List the retained checkpoints and savepoints of the cluster, with their sizes and owners
    List {
        #[command(flatten)]
        output: Output,
    },
    /// Copy a savepoint or checkpoint to a directory of this machine
    Get {
        /// Source location, such as cluster:/JOB/savepoint-1
        #[arg(value_name = "PATH")]
        path: String,
        /// Target directory; must be empty or not exist
        #[arg(value_name = "DIR")]
        directory: String,
    },
    /// Check a savepoint or checkpoint and show its contents; needs no cluster, unless it is stored there
    Inspect {
        /// Directory of the savepoint or checkpoint
        #[arg(value_name = "PATH")]
        path: String,
        #[command(flatten)]
        output: Output,
    },
    /// Show which state would go to which operator of a job, without running it; needs no cluster, unless it is stored there
    Check {
        /// Directory of the savepoint or checkpoint
        #[arg(value_name = "PATH")]
        path: String,
        /// Skip state of operators that are no longer in the job, instead of failing
        #[arg(short = 'n', long = "allowNonRestoredState")]
        allow_non_restored: bool,
        #[command(flatten)]
        choice: JobChoice,
        #[command(flatten)]
        output: Output,
    },
}
