//! The command line. The doc comments are the help.

#![expect(missing_docs, reason = "a field that is a group of options has no help of its own")]

mod access;
mod backup;
mod chaos;
mod cluster;
mod demo;
mod deploy;
mod examples;
mod help;
mod jobs;
mod snapshots;
mod sql;
mod unused;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use perennial_types::config::options;

use crate::job_name::JobName;
use crate::words::{options_before_command, with_help_flag, with_job_output, with_ours};

pub use access::{TlsCommand, TokenCommand};
pub use backup::BackupCommand;
pub use chaos::{ChaosBackend, ChaosCommand, ChaosExplore, ChaosRun, ChaosWorkload};
pub use cluster::{
    AutopilotCommand, DebugCommand, EndpointCommand, JobManager, LogCommand, MaintenanceCommand, MemberCommand,
    RaftCommand, RecoverCommand, SnapshotCommand, Status, TaskManagersCommand,
};
pub use demo::{Demo, DemoCommand};
pub use deploy::{Change, Deploy, DeploymentCommand, Rollback};
pub use help::{GROUPS, examples};
pub use jobs::{Cancel, Info, JobChoice, JobCommand, List, Rescale, Restore, Run, StandaloneJob};
pub use snapshots::{SavepointCommand, SavepointType, SnapshotWait, Stop, TakeCheckpoint, TakeSavepoint};
pub use sql::Sql;

/// Distributed stream processing with Flink's architecture. JobManagers form a Raft group, so jobs keep running when
/// one fails
#[derive(Debug, Parser)]
#[command(name = "perennial", version, disable_help_subcommand = true, max_term_width = 110)]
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
        CommandLine::read(arguments)?.into_cli()
    }
}

/// A valid command line: `sql`, or one of the commands of the exhaustive enum [`Command`].
#[derive(Debug)]
pub struct CommandLine {
    matches: clap::ArgMatches,
    words: Vec<OsString>,
    global: Global,
}

impl CommandLine {
    /// Reads the words after the program's name. A request for help is an error too.
    pub fn read(arguments: Vec<OsString>) -> Result<Self, clap::Error> {
        let mut definition = definition();
        let words = with_job_output(with_ours(with_help_flag(arguments, &definition), commands()), &definition);
        let program = std::iter::once(OsString::from("perennial"));
        let matches = definition.try_get_matches_from_mut(program.chain(words.clone()))?;
        let mut global = Global::from_arg_matches(&matches)?;
        let earlier = options_before_command(&words, &definition);
        global.options = if earlier.ends_with(&global.options) { earlier } else { [earlier, global.options].concat() };
        Ok(Self { matches, words, global })
    }

    /// A warning for each flag that the command ignores.
    pub fn warnings(&self) -> Vec<String> {
        unused::warnings(&self.matches, &self.words)
    }

    /// The options of `sql`, if that is the command.
    pub fn sql(&self) -> Option<(Sql, Global)> {
        let options = Sql::from_arg_matches(self.matches.subcommand_matches("sql")?).ok()?;
        Some((options, self.global.clone()))
    }

    /// Any other command.
    pub fn into_cli(self) -> Result<Cli, clap::Error> {
        let mut cli = Cli { global: self.global, command: Command::from_arg_matches(&self.matches)? };
        // A probe must check the local process, although its environment or a wrapper script names the whole cluster.
        if matches!(cli.command, Command::Client(ClientCommand::Health { .. }))
            && (!unused::is_on_command_line(&self.matches, "endpoints")
                || unused::is_in_front("endpoints", &self.words))
        {
            cli.global.endpoints.clear();
        }
        Ok(cli)
    }
}

pub(crate) fn commands() -> clap::Command {
    Cli::command().subcommand(Sql::command().display_order(6))
}

/// The commands with their complete help.
pub fn definition() -> clap::Command {
    help::complete(unused::hide(commands().version(perennial_base::version::full())))
}

const GLOBAL: &str = "Global flags";

/// Options of every command.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// JobManager REST endpoints, as host:port, or as http://host/path of a reverse proxy; one reachable endpoint is
    /// enough
    #[arg(
        short = 'm',
        long,
        visible_alias = "jobmanager",
        global = true,
        help_heading = GLOBAL,
        env = "PERENNIAL_ENDPOINTS",
        value_delimiter = ',',
        value_name = "HOST:PORT,…"
    )]
    pub endpoints: Vec<String>,
    /// Configuration file. By default, config.yaml or flink-conf.yaml in $FLINK_CONF_DIR, in conf, or in ../conf
    /// relative to the executable
    #[arg(long, global = true, help_heading = GLOBAL, env = "PERENNIAL_CONFIG", value_name = "FILE", conflicts_with = "config_dir")]
    pub config: Option<PathBuf>,
    /// Directory with the configuration file, config.yaml or flink-conf.yaml
    #[arg(long = "configDir", global = true, help_heading = GLOBAL, env = "PERENNIAL_CONF_DIR", value_name = "DIR")]
    pub config_dir: Option<PathBuf>,
    /// Set an option, overriding the configuration file and the environment. May be repeated
    #[arg(short = 'D', global = true, help_heading = GLOBAL, value_name = "KEY=VALUE")]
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
    /// Test a job under injected faults; reports lost, duplicated or delayed records
    Chaos {
        #[command(subcommand)]
        command: ChaosCommand,
    },
}

/// The processes of a cluster.
#[derive(Debug, Subcommand)]
pub enum Process {
    /// Run a JobManager: a member of the Raft group that coordinates the cluster and stores its metadata
    #[command(name = "jobmanager")]
    JobManager(JobManager),
    /// Run a TaskManager, which offers slots and supervises job executors
    #[command(name = "taskmanager")]
    TaskManager,
    /// Run a JobManager for a single job, and exit when the job ends (application mode)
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
            Self::TaskManager | Self::HistoryServer => (None, None),
        };
        let host = host.map(|host| format!("{}={host}", options::JOBMANAGER_RPC_ADDRESS.key));
        host.into_iter().chain(port.map(|port| format!("{}={port}", options::REST_PORT.key))).collect()
    }
}

/// Commands about the metadata of JobManagers.
#[derive(Debug, Subcommand)]
pub enum MetadataCommand {
    /// Back up or restore a cluster with its artifacts, checkpoints and savepoints
    Backup {
        #[command(subcommand)]
        command: BackupCommand,
    },
    /// Save, inspect or restore only the cluster's metadata
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Recover a JobManager group from permanent quorum loss (disaster recovery)
    Recover {
        #[command(subcommand)]
        command: RecoverCommand,
    },
}

/// Commands of users and operators.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Start a local multi-process cluster and run a sample job on it
    #[command(display_order = 0)]
    Demo(Demo),
    /// Create a Rust job from a template; it reads from and writes to Kafka, and has a test
    New(New),
    /// Submit a job and wait until it ends
    Run(Run),
    /// Start, upgrade, rescale or suspend a job to match a file; a version that fails is rolled back
    Deploy(Deploy),
    /// List, show, abort, roll back and delete the deployments that `deploy` has created
    #[command(visible_alias = "deployments")]
    Deployment {
        #[command(subcommand)]
        command: DeploymentCommand,
    },
    /// List jobs; by default, those that have not ended
    List(List),
    /// Explain what replaces Flink's command
    #[command(hide = true)]
    RunApplication {
        /// Arguments of Flink's command
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
        args: Vec<String>,
    },
    /// Cancel a job; it first commits its output, or else retains its last checkpoint
    Cancel(Cancel),
    /// Change the parallelism of a running job; it continues from a fresh checkpoint
    Rescale(Rescale),
    /// Take a savepoint of a running job, or list and inspect savepoints and checkpoints
    #[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
    Savepoint {
        #[command(subcommand)]
        command: Option<SavepointCommand>,
        #[command(flatten)]
        take: TakeSavepoint,
    },
    /// Stop a job with a savepoint, from which it can be resumed
    Stop(Stop),
    /// Trigger a checkpoint of a job
    Checkpoint(TakeCheckpoint),
    /// List jobs, or show a job's tasks, bottlenecks, logs, exceptions and metrics
    Job {
        #[command(subcommand)]
        command: JobCommand,
    },
    /// Show the failures of a job with their causes, newest first
    Exceptions {
        /// Job name, id or unique id prefix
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
    /// Show the health of the cluster, its JobManagers, TaskManagers and jobs; exit code 9 if it is degraded or unavailable
    Status(Status),
    /// Check one JobManager, not the cluster: the local one, unless -m follows the command; exit code 0 if it knows a
    /// leader
    Health {
        /// Check only that the process answers, with or without a leader: for probes that restart it
        #[arg(long)]
        live: bool,
    },
    /// List, add, promote, replace and remove members of the JobManager group
    Member {
        #[command(subcommand)]
        command: MemberCommand,
    },
    /// Put a JobManager into maintenance mode, in which it does not become leader
    Maintenance {
        #[command(subcommand)]
        command: MaintenanceCommand,
    },
    /// Transfer the leadership of the JobManager group, or show its health and history
    Raft {
        #[command(subcommand)]
        command: RaftCommand,
    },
    /// Query the status of individual JobManagers
    Endpoint {
        #[command(subcommand)]
        command: EndpointCommand,
    },
    /// Create tokens for clients of the cluster
    Token {
        #[command(subcommand)]
        command: TokenCommand,
    },
    /// Create TLS certificates for a cluster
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
    /// Collect diagnostics for troubleshooting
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
    /// Create a SQL job with functions in Rust, instead of a DataStream job
    #[arg(long)]
    pub sql: bool,
    /// Perennial repository or checkout to depend on. By default, the bundled sources are copied into the crate
    #[arg(long, value_name = "URL|DIR")]
    pub perennial: Option<String>,
}

/// Shells that completions are made for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// `source <(perennial completion bash)`, in ~/.bashrc
    Bash,
    /// `source <(perennial completion zsh)`, in ~/.zshrc after compinit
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
    /// Human-readable table
    Table,
    /// Table with additional columns
    Wide,
    /// JSON for programs
    Json,
    /// YAML
    Yaml,
    /// Only names or ids, one per line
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
    /// Validate a configuration file, ignoring environment and flags; exit code 2 if it is invalid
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
