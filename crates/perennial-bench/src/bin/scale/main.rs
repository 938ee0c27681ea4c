//! What wide jobs and large clusters cost: packets, bytes, threads, memory and CPU time.

mod buffers;
mod job;
mod meter;
mod packets;
mod processes;
mod running;
mod simulated;

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use perennial::prelude::JobRegistry;
use perennial_tests::{ClusterBuilder, Report, binary_under_test};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Measures a job with two shuffles that uses every slot of a cluster. Needs `ss` of iproute2. Exit code 1 when a bar is missed.
#[derive(Parser)]
struct Cli {
    /// The binary under test; by default `perennial` beside this program.
    #[arg(long, global = true)]
    binary: Option<PathBuf>,
    /// Number of TaskManagers. Each subcommand has its own default.
    #[arg(long, global = true)]
    taskmanagers: Option<NonZeroU32>,
    /// Slots of each TaskManager. Each subcommand has its own default.
    #[arg(long, global = true)]
    slots: Option<NonZeroU32>,
    /// An option of the cluster. `heartbeat.timeout` is 60 s unless set here, because all processes share one machine.
    #[arg(short = 'D', global = true, value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Keep the logs and data of the cluster in this new directory.
    #[arg(long, global = true)]
    directory: Option<PathBuf>,
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand, Clone, Copy)]
enum What {
    /// Packets of a checkpoint and of a watermark round, in a quarter of the slots and in all (4 × 16 slots).
    Packets,
    /// Checkpoints and a killed leader, with real processes and event time (32 × 8 slots).
    Processes {
        /// Milliseconds between watermarks.
        #[arg(long, default_value_t = 1000)]
        watermark_millis: u64,
    },
    /// Memory of a slot under full back-pressure, with real processes (32 × 8 slots).
    Buffers {
        /// Seconds at full speed before the sink blocks.
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
    /// The leader's cost of deployment, checkpoint, restart and failover, with simulated TaskManagers (200 × 8 slots).
    Simulated,
}

/// The size of a cluster.
#[derive(Clone, Copy)]
struct Size {
    taskmanagers: u32,
    slots: u32,
}

impl Size {
    fn parallelism(self) -> u32 {
        self.taskmanagers * self.slots
    }
}

impl Cli {
    fn size(&self) -> Size {
        let (taskmanagers, slots) = match self.what {
            What::Packets => (4, 16),
            What::Processes { .. } | What::Buffers { .. } => (32, 8),
            What::Simulated => (200, 8),
        };
        Size {
            taskmanagers: self.taskmanagers.map_or(taskmanagers, NonZeroU32::get),
            slots: self.slots.map_or(slots, NonZeroU32::get),
        }
    }

    fn cluster(&self, size: Size) -> Result<ClusterBuilder> {
        let mut builder = ClusterBuilder::new(binary_under_test(self.binary.clone())?)
            .attended()
            .taskmanagers(size.taskmanagers as usize, size.slots)
            .config("heartbeat.timeout", "60 s");
        for option in &self.options {
            let (key, value) = option.split_once('=').with_context(|| format!("`{option}` is not KEY=VALUE"))?;
            builder = builder.config(key, value);
        }
        if let Some(directory) = &self.directory {
            builder = builder.directory(&std::path::absolute(directory)?);
        }
        Ok(builder)
    }
}

fn main() -> Result<ExitCode> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    if JobRegistry::is_cluster_role(&arguments) {
        return Ok(JobRegistry::new().job(job::NAME, job::build).run_with(&arguments));
    }
    let cli = Cli::parse();
    // Each simulated TaskManager has three connections.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;

    let size = cli.size();
    let cluster = cli.cluster(size)?;
    let mut report = Report::default();
    report.information("TaskManagers × slots", format!("{} × {}", size.taskmanagers, size.slots));
    let measured = match cli.what {
        What::Packets => packets::measure(cluster, size, &mut report),
        What::Processes { watermark_millis } => {
            processes::measure(cluster, size, Duration::from_millis(watermark_millis), &mut report)
        }
        What::Buffers { seconds } => buffers::measure(cluster, size, Duration::from_secs(seconds), &mut report),
        What::Simulated => simulated::measure(cluster, size, &mut report),
    };
    // The rows before an error are printed too.
    let code = report.finish();
    measured.map(|()| code)
}
