//! Commands about jobs: what runs, with what, at which parallelism.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use perennial_types::{ClaimMode, JobId};

use super::Output;
use super::cluster::Address;
use crate::job_name::JobName;

/// Commands about one job.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List jobs, as `list` does
    List(List),
    /// Show a job with its vertices; with `-o wide`, also every subtask
    Get {
        /// Job name, id or unique id prefix
        #[arg(value_name = "JOB")]
        job: JobName,
        #[command(flatten)]
        output: Output,
    },
    /// Diagnose what slows down or blocks a job, and suggest fixes
    Explain {
        /// Job name, id or unique id prefix
        #[arg(value_name = "JOB")]
        job: JobName,
        #[command(flatten)]
        output: Output,
    },
    /// Print the log lines about a job from all JobManagers and TaskManagers, in order of time
    Logs {
        /// Job name, id or unique id prefix
        #[arg(value_name = "JOB")]
        job: JobName,
    },
    /// Show the failures of a job, as `exceptions` does
    Exceptions {
        /// Job name, id or unique id prefix
        #[arg(value_name = "JOB")]
        job: JobName,
        #[command(flatten)]
        output: Output,
    },
    /// Show the metrics of a job, its tasks and their operators, under Flink's names
    Metrics {
        /// Job name, id or unique id prefix
        #[arg(value_name = "JOB")]
        job: JobName,
        #[command(flatten)]
        output: Output,
    },
}

/// Options of `run`.
#[derive(Debug, Args)]
pub struct Run {
    /// Return when the job is accepted, without waiting for its end
    #[arg(short, long)]
    pub detached: bool,
    /// Deployment target, accepted for Flink's scripts; the job always runs on the addressed cluster
    #[arg(short, long, value_parser = ["remote"], hide = true)]
    pub target: Option<String>,
    /// Cancel the job if this command is interrupted; otherwise the job keeps running
    #[arg(long = "shutdownOnAttachedExit", conflicts_with = "detached")]
    pub cancel_on_exit: bool,
    #[command(flatten)]
    pub restore: Restore,
    #[command(flatten)]
    pub output: Output,
    #[command(flatten)]
    pub choice: JobChoice,
}

/// Which job of an artifact, with what.
#[derive(Debug, Args)]
pub struct JobChoice {
    /// Name of the job; needed if the artifact has several
    #[arg(short = 'c', long = "job-classname", visible_aliases = ["class", "job"], value_name = "NAME")]
    pub job: Option<String>,
    /// Parallelism of operators that do not set their own
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub parallelism: Option<u32>,
    /// Files to distribute with the job, which opens them by name: paths, or URLs with http://, https:// or s3://
    #[arg(long, value_delimiter = ',', value_name = "FILE")]
    pub files: Vec<String>,
    /// Executable of the job
    #[arg(value_name = "ARTIFACT")]
    pub artifact: PathBuf,
    /// Arguments of the job; write `--` before them if the first is also a flag of this command
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    pub args: Vec<String>,
}

/// What a job starts from; what is not said here is what the options `execution.state-recovery.*` say.
#[derive(Debug, Args)]
pub struct Restore {
    /// Directory of the savepoint or retained checkpoint to start from
    #[arg(short = 's', long = "fromSavepoint", value_name = "PATH")]
    pub from: Option<String>,
    /// Skip state of operators that are no longer in the job, instead of failing
    #[arg(short = 'n', long = "allowNonRestoredState")]
    pub allow_non_restored: bool,
    /// Ownership of the restored files: with NO_CLAIM you keep them, with CLAIM the job deletes them when it no longer
    /// needs them
    #[arg(long = "claimMode", visible_alias = "restoreMode", value_name = "MODE")]
    pub claim: Option<ClaimMode>,
}

/// Options of `standalone-job`: the same for every JobManager of the group.
#[derive(Debug, Args)]
pub struct StandaloneJob {
    /// Name of the job; needed if the artifact has several
    #[arg(short = 'j', long = "job-classname", visible_alias = "class", value_name = "NAME")]
    pub job: Option<String>,
    /// Id of the job. By default, a stable id derived from the cluster id
    #[arg(long, visible_alias = "jobid", value_name = "ID")]
    pub job_id: Option<JobId>,
    /// Executable of the job, then files to distribute with it: paths, or URLs with http://,
    /// https:// or s3://. By default, the files in /opt/perennial/usrlib or /opt/flink/usrlib
    #[arg(long, value_delimiter = ',', value_name = "FILE")]
    pub jars: Vec<String>,
    #[command(flatten)]
    pub address: Address,
    #[command(flatten)]
    pub restore: Restore,
    /// Parallelism of operators that do not set their own
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub parallelism: Option<u32>,
    /// Arguments of the job
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    pub args: Vec<String>,
}

/// Options of `info`.
#[derive(Debug, Args)]
pub struct Info {
    #[command(flatten)]
    pub choice: JobChoice,
    #[command(flatten)]
    pub output: Output,
}

/// Options of `list`.
#[derive(Debug, Args)]
pub struct List {
    /// Only running and restarting jobs
    #[arg(short, long, conflicts_with = "all")]
    pub running: bool,
    /// Only jobs that wait for slots
    #[arg(short, long, conflicts_with = "all")]
    pub scheduled: bool,
    /// Also jobs that have ended
    #[arg(short, long)]
    pub all: bool,
    /// Allow a stale read of jobs from one member, even without a leader, and show its age
    #[arg(long)]
    pub stale: bool,
    #[command(flatten)]
    pub output: Output,
}

/// Options of `cancel`.
#[derive(Debug, Args)]
pub struct Cancel {
    /// Job name, id or unique id prefix
    #[arg(value_name = "JOB", required_unless_present = "with_savepoint")]
    pub job: Option<JobName>,
    /// Take a savepoint first, in this directory or execution.checkpointing.savepoint-dir. Unlike with `stop`, the job
    /// may write more output after the savepoint
    #[arg(short = 's', long = "withSavepoint", value_name = "DIR", num_args = 0..=1)]
    pub with_savepoint: Option<Option<String>>,
    #[command(flatten)]
    pub output: Output,
}

/// Options of `rescale`.
#[derive(Debug, Args)]
pub struct Rescale {
    /// Job name, id or unique id prefix
    #[arg(value_name = "JOB")]
    pub job: JobName,
    /// New parallelism of every vertex, except non-parallel ones
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(required_unless_present = "withdraw")]
    pub parallelism: Option<u32>,
    /// Withdraw a rescale that waits for slots, so that the job keeps its earlier parallelism
    #[arg(long, conflicts_with = "parallelism")]
    pub withdraw: bool,
    /// Return without waiting until the job runs at the new parallelism
    #[arg(short, long)]
    pub detached: bool,
    #[command(flatten)]
    pub output: Output,
}
