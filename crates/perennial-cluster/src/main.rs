//! `perennial-launcher BINARY DIRECTORY JOBMANAGERS TASKMANAGERS` lets a script control a [`Cluster`], so that scripts and Python
//! benchmarks get the same processes as tests in Rust. `tests/cluster.sh` and `local_cluster.py` are its clients.
//!
//! It prints the REST endpoints, and then reads one command per line. It answers each with one line, which has `NAME=PID` for each
//! started process. The names are `jm-1`, `jm-2`, … and `tm-1`, `tm-2`, ….
//!
//! | Command | Effect |
//! | --- | --- |
//! | `set KEY=VALUE` | sets an option for the processes that start later |
//! | `use BINARY` | sets the binary of the processes that start later |
//! | `start-all` | starts all processes, and waits until the TaskManagers are registered |
//! | `start NAME` | starts a process again, with its ports and its data |
//! | `wait NAME` | waits for the exit of a process that the script has signaled |
//! | `check` | fails if a process has exited, and no `wait` has named it |
//!
//! When the input ends or a command fails, it kills all processes and their executors, and exits. The directory stays.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use perennial_cluster::{Cluster, ClusterBuilder};

/// Longest wait for a process to exit. A JobManager first hands over its leadership.
const EXIT_TIMEOUT: Duration = Duration::from_secs(300);

/// A process of the cluster, by its index.
enum Member {
    JobManager(usize),
    TaskManager(usize),
}

impl Member {
    fn parse(name: &str) -> Result<Self> {
        let index = |prefix| name.strip_prefix(prefix)?.parse::<usize>().ok()?.checked_sub(1);
        let member = index("jm-").map(Self::JobManager).or(index("tm-").map(Self::TaskManager));
        member.with_context(|| format!("`{name}` is neither jm-N nor tm-N"))
    }
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [binary, directory, jobmanagers, taskmanagers] = &arguments[..] else {
        bail!("usage: perennial-launcher BINARY DIRECTORY JOBMANAGERS TASKMANAGERS");
    };
    // Ctrl-C and timeouts signal the script's process group. The launcher has to outlive the script to kill the executors.
    rustix::process::setpgid(None, None).context("cannot start a process group")?;
    let builder = ClusterBuilder::new(binary).directory(Path::new(directory));
    let mut cluster = builder.jobmanagers(jobmanagers.parse()?).taskmanagers(taskmanagers.parse()?, 1).prepare()?;
    writeln!(io::stdout(), "{}", cluster.endpoints())?;
    for line in io::stdin().lines() {
        let line = line?;
        execute(&mut cluster, &line).with_context(|| format!("`{line}` failed"))?;
        let pids: Vec<_> = cluster.processes().map(|process| format!("{}={}", process.name(), process.pid())).collect();
        writeln!(io::stdout(), "{}", pids.join(" "))?;
    }
    Ok(())
}

fn execute(cluster: &mut Cluster, line: &str) -> Result<()> {
    match line.split_once(' ').unwrap_or((line, "")) {
        ("set", option) => {
            let (key, value) = option.split_once('=').context("expected KEY=VALUE")?;
            cluster.set_config(key, value);
        }
        ("use", binary) => cluster.use_binary(Path::new(binary)),
        ("start-all", "") => {
            cluster.start_all()?;
            cluster.wait_ready()?;
        }
        ("start", name) => match Member::parse(name)? {
            Member::JobManager(index) => cluster.start_jobmanager(index)?,
            Member::TaskManager(index) => cluster.start_taskmanager(index)?,
        },
        ("wait", name) => {
            let mut process = match Member::parse(name)? {
                Member::JobManager(index) => cluster.take_jobmanager(index)?,
                Member::TaskManager(index) => cluster.take_taskmanager(index)?,
            };
            process.wait(EXIT_TIMEOUT)?;
        }
        ("check", "") => cluster.check_alive()?,
        _ => bail!("there is no such command"),
    }
    Ok(())
}
