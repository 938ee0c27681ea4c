//! Commands about the cluster: how it stands, its JobManager group, its TaskManagers.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use perennial_base::telemetry::{self, InitError};

use super::Output;

/// Options of `jobmanager`.
#[derive(Debug, Args)]
pub struct JobManager {
    #[command(flatten)]
    pub address: Address,
    /// Values of --host and --webui-port, as in older scripts of Flink
    #[arg(num_args = 0..=2, value_names = ["HOST", "PORT"], hide = true, conflicts_with = "host")]
    pub host_and_port: Vec<String>,
}

impl JobManager {
    /// A word in the place of HOST that is no address, no qualified name and no name that `resolves`.
    pub fn unknown_word(&self, resolves: impl Fn(&str) -> bool) -> Option<&str> {
        self.host_and_port.first().map(String::as_str).filter(|word| !word.contains(['.', ':']) && !resolves(word))
    }
}

/// Where a JobManager is reached.
#[derive(Debug, Args)]
pub struct Address {
    /// Advertised host of this JobManager, also as -h HOST; sets jobmanager.rpc.address
    #[arg(long, value_name = "HOST")]
    pub host: Option<String>,
    /// REST port; sets rest.port
    #[arg(short = 'r', long = "webui-port", value_name = "PORT")]
    pub port: Option<u16>,
}

/// Options of `status`.
#[derive(Debug, Args)]
pub struct Status {
    /// Allow a stale read of jobs from one member, even without a leader, and show its age
    #[arg(long)]
    pub stale: bool,
    /// Show the status again every second, until Ctrl-C
    #[arg(long, conflicts_with_all = ["wait_healthy", "wait_available"])]
    pub watch: bool,
    /// Wait up to this long, such as 60s, until the cluster is healthy, apart from backups and failed deployments; exit code 7 on timeout
    #[arg(long, value_name = "DURATION", value_parser = perennial_types::parse_duration)]
    pub wait_healthy: Option<Duration>,
    /// Wait up to this long for a leader and a TaskManager; exit code 0 even if the cluster is degraded, 7 on timeout
    #[arg(long, value_name = "DURATION", value_parser = perennial_types::parse_duration, conflicts_with = "wait_healthy")]
    pub wait_available: Option<Duration>,
    #[command(flatten)]
    pub output: Output,
}

/// Commands about members. A member is named as `member list` shows it, by name or by number.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the members of the group, even without a leader
    List {
        #[command(flatten)]
        output: Output,
    },
    /// Add a JobManager as a non-voting learner, and print how to start it
    Add {
        /// Unique name and RPC address of the new member
        #[arg(value_name = "NAME=HOST:PORT")]
        member: String,
    },
    /// Promote a learner to a voting member; refused until it has caught up with the log
    Promote {
        /// Name or number of the member
        #[arg(value_name = "NAME|ID")]
        member: String,
    },
    /// Replace a member that lost its volume or data directory with an empty JobManager of the same name; refused while
    /// that member is running
    Replace {
        /// Name or number of the lost member
        #[arg(value_name = "NAME|ID")]
        member: String,
    },
    /// Permanently remove a member; refused if the group would lose its quorum
    Remove {
        /// Name or number of the member
        #[arg(value_name = "NAME|ID")]
        member: String,
    },
}

/// Commands about members that are to be stopped soon.
#[derive(Debug, Subcommand)]
pub enum MaintenanceCommand {
    /// Enable maintenance mode: the JobManager transfers leadership and keeps its vote. Refused while another member is
    /// in maintenance or unreachable
    Enable {
        /// Name or number of the member
        #[arg(value_name = "NAME|ID")]
        member: String,
    },
    /// Allow a JobManager to lead again; a restart of its process does the same
    Disable {
        /// Name or number of the member
        #[arg(value_name = "NAME|ID")]
        member: String,
    },
    /// Show which members are serving, in maintenance or unreachable
    Status {
        #[command(flatten)]
        output: Output,
    },
}

/// Commands about the leadership.
#[derive(Debug, Subcommand)]
pub enum RaftCommand {
    /// List the members of the group, as `member list` does
    ListPeers {
        #[command(flatten)]
        output: Output,
    },
    /// Transfer the leadership to another member
    #[command(visible_alias = "step-down")]
    TransferLeader {
        /// Name or number of the new leader. By default, the most up-to-date member
        #[arg(value_name = "NAME|ID")]
        to: Option<String>,
    },
    /// Show the group's health and failure tolerance
    Autopilot {
        #[command(subcommand)]
        command: AutopilotCommand,
    },
    /// Show the leader election history, newest first, with the cause and the duration of each failover phase
    History {
        #[command(flatten)]
        output: Output,
    },
}

/// What can be asked of the group's health.
#[derive(Debug, Subcommand)]
pub enum AutopilotCommand {
    /// Show each member's health and last contact with the leader; exit code 9 if the JobManagers or their files are unhealthy, whatever the state of jobs and TaskManagers
    State {
        #[command(flatten)]
        output: Output,
    },
}

/// Commands about what processes log.
#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Temporarily change the log level
    #[command(allow_missing_positional = true)]
    Level {
        /// Name of a JobManager or TaskManager. By default, all of them change
        #[arg(value_name = "NAME")]
        node: Option<String>,
        /// Level error, warn, info, debug or trace, or a filter such as info,perennial_meta=debug
        #[arg(value_name = "LEVEL", value_parser = log_filter)]
        level: String,
        /// Time until the configured level returns
        #[arg(long = "for", value_name = "DURATION", default_value = "10min", value_parser = perennial_types::parse_duration)]
        lasts: Duration,
    },
    /// Print the end of a process's log and follow it until Ctrl-C, even if the process restarts
    Tail {
        /// Name of the JobManager or TaskManager
        #[arg(value_name = "NAME")]
        node: String,
        /// Number of lines to begin with
        #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 10)]
        lines: usize,
        /// Print the jobs' standard output instead of the log
        #[arg(long)]
        stdout: bool,
    },
}

fn log_filter(text: &str) -> Result<String, InitError> {
    telemetry::parse(text).map(|_| text.to_owned())
}

/// Commands for the search for causes.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Create a debug bundle with status, members, configuration, jobs, failures, threads and logs of all processes,
    /// and list its contents
    Bundle {
        /// File to write, which must not exist. By default, perennial-debug-TIME.tar.gz
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
}

/// Commands about single JobManagers.
#[derive(Debug, Subcommand)]
pub enum EndpointCommand {
    /// Show the status of each endpoint; exit code 9 if one is unreachable
    Status {
        /// Show every member of the group instead of the endpoints. The leader reports on members that this machine cannot reach
        #[arg(long)]
        cluster: bool,
        #[command(flatten)]
        output: Output,
    },
}

/// Commands about snapshot files.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save the current metadata to a file, without artifacts, checkpoints and savepoints; `backup create` includes them
    Save {
        /// File to write
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Check a snapshot file and show its contents; needs no cluster
    Inspect {
        /// Snapshot file
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        output: Output,
    },
    /// Create the data directory of a new cluster from a snapshot file; needs no running cluster
    Restore {
        /// Snapshot file
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Directory of the new JobManager (jobmanager.data-dir); must be empty or not exist
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Name of the new JobManager
        #[arg(long, value_name = "NAME")]
        name: String,
        /// All members of the new group; each restores the same file with the same list. By default, this JobManager
        /// alone
        #[arg(long, value_name = "NAME=HOST:PORT,…")]
        peers: Option<String>,
    },
}

/// Commands for the worst.
#[derive(Debug, Subcommand)]
pub enum RecoverCommand {
    /// Make one JobManager the only member of its group after permanent quorum loss; a dry run without
    /// --i-accept-data-loss
    Quorum {
        /// Directory of that JobManager (jobmanager.data-dir); no process may use it
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Proceed, and lose all changes that only the lost members had
        #[arg(long)]
        i_accept_data_loss: bool,
    },
}

/// Commands about TaskManagers.
#[derive(Debug, Subcommand)]
pub enum TaskManagersCommand {
    /// List TaskManagers
    List {
        #[command(flatten)]
        output: Output,
    },
    /// Show a TaskManager's slots, machine and resource usage
    Get {
        /// Name of the TaskManager, as `tm list` shows it
        #[arg(value_name = "NAME")]
        id: String,
        #[command(flatten)]
        output: Output,
    },
    /// Print the log of a TaskManager
    Logs {
        /// Name of the TaskManager, as `tm list` shows it
        #[arg(value_name = "NAME")]
        id: String,
        /// Print the jobs' standard output instead of the log
        #[arg(long)]
        stdout: bool,
    },
    /// Drain a TaskManager before stopping it: its tasks restart elsewhere from their latest checkpoint. Refused if
    /// other TaskManagers lack free slots, or if one of its jobs has checkpointing disabled
    Drain {
        /// Name of the TaskManager, as `tm list` shows it
        #[arg(value_name = "NAME")]
        id: String,
        /// Offer the slots again; a restart of the TaskManager does the same
        #[arg(long)]
        undo: bool,
    },
}
