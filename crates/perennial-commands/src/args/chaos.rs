//! Options of `chaos`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use perennial_types::{ByteSize, parse_duration};

use super::Output;

/// What to do with scenarios.
#[derive(Debug, Subcommand)]
pub enum ChaosCommand {
    /// Run scenarios, check their invariants, and write a report for each
    #[command(after_help = "Example:\n  perennial chaos run --job bounded.sql")]
    Run(Box<ChaosRun>),
    /// Search for failures with random clusters, workloads and faults, and shrink the first to a small scenario
    #[command(after_help = "Example:\n  perennial chaos explore --duration 10min --job bounded.sql")]
    Explore(Box<ChaosExplore>),
    /// List the built-in scenarios, or print one as a template
    #[command(after_help = "Example:\n  perennial chaos list leader-paused")]
    List {
        /// The scenario to print
        #[arg(value_name = "SCENARIO")]
        scenario: Option<String>,
    },
    /// Validate scenario files without running them
    #[command(after_help = "Example:\n  perennial chaos validate mine.yaml")]
    Validate {
        /// Files, or directories of them
        #[arg(required = true, value_name = "SCENARIO")]
        scenarios: Vec<String>,
    },
    /// Re-evaluate stored runs
    #[command(after_help = "Example:\n  perennial chaos check chaos-runs/tour-42")]
    Check {
        /// Directories of runs
        #[arg(required = true, value_name = "RUN")]
        runs: Vec<PathBuf>,
        /// How the verdicts are printed.
        #[command(flatten)]
        output: Output,
    },
    /// Inject network faults into this network namespace; the compose backend runs it in sidecar containers
    #[command(hide = true)]
    NetworkRelay,
    /// Regenerate the reports of stored runs
    #[command(after_help = "Example:\n  perennial chaos report chaos-runs/tour-42")]
    Report {
        /// Directories of runs
        #[arg(required = true, value_name = "RUN")]
        runs: Vec<PathBuf>,
        /// How the verdicts are printed.
        #[command(flatten)]
        output: Output,
    },
    /// Run a stored run again, with its scenario, job and seed
    #[command(after_help = "Example:\n  perennial chaos replay chaos-runs/tour-42")]
    Replay {
        /// Directory of the run
        #[arg(value_name = "RUN")]
        run: PathBuf,
        /// How the verdicts are printed.
        #[command(flatten)]
        output: Output,
    },
    /// Show which faults and backends work on this machine
    #[command(after_help = "Example:\n  perennial chaos doctor")]
    Doctor,
}

/// Options of `chaos run`.
#[derive(Debug, Clone, Args)]
pub struct ChaosRun {
    /// Built-in scenarios, `quick` or `all` of them, files, or directories of files. By default `tour`, or `job-recovery` for --job on local processes and temporary Compose projects
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    /// A fault to inject in place of a scenario, such as "kill leader for 1s". May be repeated
    #[arg(long = "fault", value_name = "STEP", conflicts_with = "scenarios")]
    pub faults: Vec<String>,
    /// The job and how it is judged.
    #[command(flatten)]
    pub workload: ChaosWorkload,
    /// Script that prints what your sink has committed, one result per line. The sink must be empty before the run. A SQL job then writes to its real sinks
    #[arg(long, value_name = "SCRIPT", requires = "job")]
    pub committed: Option<String>,
    /// Script that prints the expected contents of that sink. By default, the results of the job without faults
    #[arg(long, value_name = "SCRIPT", requires = "committed")]
    pub expected: Option<String>,
    /// Where the cluster is started
    #[arg(long, value_enum, default_value_t = ChaosBackend::Proc, value_name = "BACKEND")]
    pub backend: ChaosBackend,
    /// Test the cluster of this compose file: its running project, or a temporary copy if there is none or with --backend compose
    #[arg(long, value_name = "FILE", conflicts_with = "cluster", group = "injector")]
    pub compose: Option<PathBuf>,
    /// Use the running cluster with these JobManagers instead of starting one
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,…", conflicts_with_all = ["backend", "parallel"])]
    pub cluster: Vec<String>,
    /// Program that kills and starts the processes of that cluster. Without it, you are prompted to do so
    #[arg(long, value_name = "PROGRAM", requires = "cluster", group = "injector")]
    pub driver: Option<PathBuf>,
    /// Do not ask for confirmation before injecting faults into a running cluster
    #[arg(long, requires = "injector")]
    pub yes: bool,
    /// The address at which tasks reach this machine. By default, the one on the route to the cluster
    #[arg(long, value_name = "IP")]
    pub listen: Option<IpAddr>,
    /// The binary of an earlier release, for scenarios that upgrade
    #[arg(long, value_name = "FILE")]
    pub released: Option<PathBuf>,
    /// Seed for all random choices. By default, a new one
    #[arg(long, value_name = "N")]
    pub seed: Option<u32>,
    /// Number of seeds to run each scenario with
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub seeds: u32,
    /// Number of scenarios to run in parallel
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub parallel: u32,
    /// Report pauses and elections without checking their limits, for busy machines
    #[arg(long)]
    pub untimed: bool,
    /// Directory for evidence and reports
    #[arg(long, default_value = "chaos-runs", value_name = "DIR")]
    pub out: PathBuf,
    /// How the verdicts are printed.
    #[command(flatten)]
    pub output: Output,
}

/// Options of `chaos explore`.
#[derive(Debug, Clone, Args)]
pub struct ChaosExplore {
    /// Time after which no further run starts
    #[arg(long, default_value = "10min", value_name = "DURATION", value_parser = parse_duration)]
    pub duration: Duration,
    /// Maximum number of runs
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub runs: Option<u32>,
    /// Seed of the first run; each further run takes the next. By default, a new one
    #[arg(long, value_name = "N")]
    pub seed: Option<u32>,
    /// Number of runs in parallel
    #[arg(long, default_value_t = 4, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub parallel: u32,
    /// Continue after a failure
    #[arg(long)]
    pub keep_going: bool,
    /// Write to temporary copies of a SQL job's sinks, and check their final rows
    #[arg(long, requires = "job")]
    pub write_sinks: bool,
    /// Time for shrinking the first failure; 0 disables it
    #[arg(long, default_value = "10min", value_name = "DURATION", value_parser = parse_duration)]
    pub shrink: Duration,
    /// Resident memory that a process may use
    #[arg(long, default_value = "128mb", value_name = "SIZE")]
    pub max_memory: ByteSize,
    /// Disk space that a machine may use, without artifacts
    #[arg(long, default_value = "256mb", value_name = "SIZE")]
    pub max_disk: ByteSize,
    /// Directory for the runs that did not pass
    #[arg(long, default_value = "chaos-runs", value_name = "DIR")]
    pub out: PathBuf,
    /// How the verdicts are printed.
    #[command(flatten)]
    pub output: Output,
    /// The job and how it is judged.
    #[command(flatten)]
    pub workload: ChaosWorkload,
}

/// The job under test, and how its results are compared.
#[derive(Debug, Clone, Args)]
pub struct ChaosWorkload {
    /// Test your own job: a .sql script, an executable, or the directory of a crate, which is then compiled
    #[arg(long, value_name = "ARTIFACT")]
    pub job: Option<PathBuf>,
    /// Name of that job in its artifact
    #[arg(short = 'c', long = "job-classname", default_value = "chaos", value_name = "NAME", requires = "job")]
    pub name: String,
    /// Records per second. By default, the scenario's rate, lowered for a SQL job so that its input lasts
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub rate: Option<u64>,
    /// Compare only the last result of each key. The key is the first N comma-separated fields of a result
    #[arg(long, requires = "job", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub upsert_key: Option<u16>,
    /// Accept this relative error in floating-point numbers, such as 1e-9
    #[arg(long, requires = "job", value_name = "FRACTION", value_parser = tolerance)]
    pub tolerance: Option<f64>,
    /// Accept duplicate results, but no lost or wrong ones
    #[arg(long, requires = "job")]
    pub at_least_once: bool,
    /// Script that checks the results in the file `$RESULTS`, instead of comparing them with a run without faults
    #[arg(long, requires = "job", value_name = "SCRIPT")]
    pub check: Option<String>,
    /// Arguments of your job
    #[arg(last = true, value_name = "ARGS", requires = "job")]
    pub args: Vec<String>,
}

fn tolerance(text: &str) -> anyhow::Result<f64> {
    let fraction = text.parse()?;
    anyhow::ensure!((0.0..1.0).contains(&fraction), "expected a number that is at least 0 and less than 1");
    Ok(fraction)
}

/// Where a cluster is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ChaosBackend {
    /// As processes of this machine
    Proc,
    /// As containers of docker compose
    Compose,
    /// As pods in a new namespace of the cluster that kubectl reaches
    Kubernetes,
}
