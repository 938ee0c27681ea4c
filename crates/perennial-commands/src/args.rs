//! The command line. The doc comments are the help.

#![expect(missing_docs, reason = "a field that is a group of options has no help of its own")]

mod access;
mod chaos;
mod cluster;
mod demo;
mod jobs;
mod snapshots;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use perennial_types::config::options;

use crate::job_name::JobName;
use crate::words::with_ours;

pub use access::{TlsCommand, TokenCommand};
pub use chaos::{ChaosBackend, ChaosCommand, ChaosRun};
pub use cluster::{
    AutopilotCommand, DebugCommand, EndpointCommand, JobManager, LogCommand, MaintenanceCommand, MemberCommand,
    RaftCommand, RecoverCommand, SnapshotCommand, Status, TaskManagersCommand,
};
pub use demo::{Demo, DemoCommand};
pub use jobs::{Cancel, Info, JobChoice, JobCommand, List, Rescale, Restore, Run, StandaloneJob};
pub use snapshots::{SavepointCommand, SavepointType, SnapshotWait, Stop, TakeCheckpoint, TakeSavepoint};

/// What every `--help` ends with.
const EXIT_CODES: &str = "Exit codes:
  0 done                                    1 failed
  2 wrong usage                             3 no leader, or no JobManager reached: try again
  4 not allowed, or unusable certificates   5 not found
  6 refused                                 7 timed out; the cluster may still finish it
  8 the job ended FAILED                    9 the cluster answers, but is not well (status)
  10 a scenario was inconclusive (chaos)    11 a scenario could not be carried out (chaos)
  130 interrupted";

/// Distributed stream processing with Flink's architecture. JobManagers form a Raft group: jobs keep running when one
/// of them dies
#[derive(Debug, Parser)]
#[command(name = "perennial", version, after_help = EXIT_CODES, disable_help_subcommand = true, max_term_width = 110)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Reads the words after the program's name. Ends the process when they are wrong, or ask for help.
    pub fn of(arguments: Vec<OsString>) -> Self {
        Self::read(arguments).unwrap_or_else(|error| error.exit())
    }

    /// The same, with an error for words that are wrong or ask for help.
    pub fn read(arguments: Vec<OsString>) -> Result<Self, clap::Error> {
        let arguments = with_ours(arguments, Self::command());
        let words = std::iter::once(OsString::from("perennial")).chain(arguments);
        Self::from_arg_matches(&definition().try_get_matches_from(words)?)
    }
}

/// The commands, each with the exit codes in its help.
pub fn definition() -> clap::Command {
    Cli::command().version(perennial_base::version::full()).mut_subcommands(|command| command.after_help(EXIT_CODES))
}

/// Options of every command.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// JobManagers to ask, as host:port of their REST ports, or as http://host/path of a proxy before them; it is enough if
    /// one of them answers
    #[arg(
        short = 'm',
        long,
        visible_alias = "jobmanager",
        global = true,
        env = "PERENNIAL_ENDPOINTS",
        value_delimiter = ',',
        value_name = "HOST:PORT,…"
    )]
    pub endpoints: Vec<String>,
    /// Configuration file. By default, config.yaml or flink-conf.yaml in $FLINK_CONF_DIR, in conf, or in ../conf of the
    /// program
    #[arg(long, global = true, env = "PERENNIAL_CONFIG", value_name = "FILE", conflicts_with = "config_dir")]
    pub config: Option<PathBuf>,
    /// Directory with the configuration file, config.yaml or flink-conf.yaml
    #[arg(long = "configDir", global = true, env = "PERENNIAL_CONF_DIR", value_name = "DIR")]
    pub config_dir: Option<PathBuf>,
    /// Set an option; wins over the configuration file and the environment. May be repeated
    #[arg(short = 'D', global = true, value_name = "KEY=VALUE")]
    pub options: Vec<String>,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// A process of a cluster.
    #[command(flatten)]
    Process(Process),
    /// What asks a cluster, or needs none.
    #[command(flatten)]
    Client(ClientCommand),
    /// What reads and writes the files of the metadata.
    #[command(flatten)]
    Metadata(MetadataCommand),
    /// Break a cluster under a job, and report whether records were lost, doubled or late
    Chaos {
        #[command(subcommand)]
        command: ChaosCommand,
    },
}

/// The processes of a cluster.
#[derive(Debug, Subcommand)]
pub enum Process {
    /// Run a JobManager: a member of the group that leads the cluster and keeps its metadata
    #[command(name = "jobmanager")]
    JobManager(JobManager),
    /// Run a TaskManager: it offers slots and supervises the executors of jobs
    #[command(name = "taskmanager")]
    TaskManager {
        /// Further words of Flink's scripts, which TaskManagers ignore
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
        ignored: Vec<String>,
    },
    /// Run a JobManager of a group that serves a single job and ends with it (application mode)
    StandaloneJob(StandaloneJob),
    /// Serve the archives of ended jobs, even if their cluster is gone
    HistoryServer,
}

impl Process {
    /// What its own flags set, as `-D` takes it.
    pub fn options(&self) -> Vec<String> {
        let (host, port) = match self {
            Self::JobManager(JobManager { address, host_and_port }) => {
                let mut words = host_and_port.iter().cloned();
                (address.host.clone().or(words.next()), address.port.map(|port| port.to_string()).or(words.next()))
            }
            Self::StandaloneJob(job) => (job.address.host.clone(), job.address.port.map(|port| port.to_string())),
            Self::TaskManager { .. } | Self::HistoryServer => (None, None),
        };
        let host = host.map(|host| format!("{}={host}", options::JOBMANAGER_RPC_ADDRESS.key));
        host.into_iter().chain(port.map(|port| format!("{}={port}", options::REST_PORT.key))).collect()
    }
}

/// Commands about the metadata of JobManagers.
#[derive(Debug, Subcommand)]
pub enum MetadataCommand {
    /// Save the cluster's metadata to a file, inspect the file, or start a new cluster from it
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Recover a JobManager group that has lost its majority for good
    Recover {
        #[command(subcommand)]
        command: RecoverCommand,
    },
}

/// Commands of users and operators.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Start a cluster of real processes on this machine and run a sample job on it
    #[command(display_order = 0)]
    Demo(Demo),
    /// Write a crate to begin a job with: it reads from Kafka and writes to it, and has a test
    New(New),
    /// Submit a job and wait until it ends
    Run(Run),
    /// List jobs; by default, those that have not ended
    List(List),
    /// Explain what takes the place of Flink's command
    #[command(hide = true)]
    RunApplication {
        /// Arguments of Flink's command
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
        args: Vec<String>,
    },
    /// Cancel a job
    Cancel(Cancel),
    /// Change the parallelism of a running job; it continues from a fresh checkpoint
    Rescale(Rescale),
    /// Take a savepoint of a job, which keeps running, or inspect savepoints and checkpoints
    #[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
    Savepoint {
        #[command(subcommand)]
        command: Option<SavepointCommand>,
        #[command(flatten)]
        take: TakeSavepoint,
    },
    /// End a job with a savepoint, from which another run can continue
    Stop(Stop),
    /// Take a checkpoint of a job now, besides its regular ones
    Checkpoint(TakeCheckpoint),
    /// Show one job: its tasks, what holds it up, log, failures and metrics
    Job {
        #[command(subcommand)]
        command: JobCommand,
    },
    /// Show the failures of a job with their causes, newest first
    Exceptions {
        /// Name or id of the job; the first digits of the id are enough
        #[arg(value_name = "JOB")]
        job: JobName,
        #[command(flatten)]
        output: Output,
    },
    /// Show the jobs in an artifact, and the execution plan of one of them
    Info(Info),
    /// Show TaskManagers, their machines and logs, or drain one before it is stopped
    #[command(name = "tm", visible_alias = "taskmanagers")]
    TaskManagers {
        #[command(subcommand)]
        command: TaskManagersCommand,
    },
    /// Show if the cluster is well: its members, leader, TaskManagers and jobs
    Status(Status),
    /// Check if the JobManager on this machine serves, for health checks; exit code 0 if it knows a leader
    Health,
    /// List, add, promote, replace and remove members of the JobManager group
    Member {
        #[command(subcommand)]
        command: MemberCommand,
    },
    /// Keep a JobManager from leading while its machine is worked on
    Maintenance {
        #[command(subcommand)]
        command: MaintenanceCommand,
    },
    /// Transfer the leadership of the JobManager group, or show its health and history
    Raft {
        #[command(subcommand)]
        command: RaftCommand,
    },
    /// Ask single JobManagers for their state
    Endpoint {
        #[command(subcommand)]
        command: EndpointCommand,
    },
    /// Create tokens for clients of the cluster
    Token {
        #[command(subcommand)]
        command: TokenCommand,
    },
    /// Create certificates for a cluster that speaks TLS
    Tls {
        #[command(subcommand)]
        command: TlsCommand,
    },
    /// Show, explain and check options
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Change the log level of running processes, or follow a log
    Log {
        #[command(subcommand)]
        command: LogCommand,
    },
    /// Collect what is needed to look into a problem
    Debug {
        #[command(subcommand)]
        command: DebugCommand,
    },
    /// Write manual pages, one for each command
    Man {
        /// Directory for the files
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Print completions of commands and flags for a shell: `source <(perennial completion bash)`
    #[command(visible_alias = "completions")]
    Completion {
        /// Name of the shell
        #[arg(value_name = "SHELL")]
        shell: Shell,
    },
    /// Show the version
    Version {
        #[command(flatten)]
        output: Output,
    },
}

/// Arguments of `new`.
#[derive(Debug, Args)]
pub struct New {
    /// Directory for the crate; its last part is the name
    #[arg(value_name = "NAME")]
    pub path: PathBuf,
    /// Repository of Perennial, or a checkout of it, from which the crate takes its dependencies; by default, this program
    /// writes the sources that it brings into the crate
    #[arg(long, value_name = "URL|DIR")]
    pub perennial: Option<String>,
}

/// Shells that completions are made for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// `source <(perennial completion bash)`, in ~/.bashrc
    Bash,
    /// `source <(perennial completion zsh)`, in ~/.zshrc behind compinit
    Zsh,
    /// `perennial completion fish | source`, in ~/.config/fish/config.fish
    Fish,
}

/// Form of a listing.
#[derive(Debug, Clone, Copy, Args)]
pub struct Output {
    /// Format of the output
    #[arg(short = 'o', long = "output", value_enum, default_value_t = Format::Table)]
    pub format: Format,
}

/// See [`Output`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Table for people
    Table,
    /// Table with more columns, where there are more
    Wide,
    /// JSON for programs
    Json,
    /// YAML
    Yaml,
    /// Only names or ids, one a line, for scripts
    Name,
}

impl Format {
    /// Whether people read it.
    pub fn is_for_people(self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }
}

/// Commands about options.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show the effective value of every option
    Show {
        /// Also show where each value comes from
        #[arg(long)]
        origin: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Check a configuration file, without environment and flags; exit code 2 if something is wrong
    Check {
        /// Configuration file
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// List options with their defaults and meaning
    List {
        /// Only options with this text in their name or meaning
        #[arg(value_name = "PATTERN")]
        pattern: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Show the meaning, default and value of an option, and where the value comes from
    Explain {
        /// Key of the option, such as heartbeat.timeout
        #[arg(value_name = "KEY")]
        key: String,
    },
}

#[cfg(test)]
mod tests;
