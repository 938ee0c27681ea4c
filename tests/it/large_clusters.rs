//! The limits and timeouts that a large or overloaded cluster runs into.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Process, descendants};
use rustix::process::Signal;

use crate::{LIMIT, cluster};

/// A TaskManager with the default timeout is the clock: it gives up a paused JobManager, and then fails to attach again.
#[test]
#[ignore = "slow: real processes"]
fn a_raised_heartbeat_timeout_keeps_silent_connections() -> Result<()> {
    let mut cluster = cluster().taskmanagers(2, 1).prepare()?;
    cluster.start_taskmanager(0)?;
    cluster.set_config("heartbeat.timeout", "10 min");
    cluster.start_taskmanager(1)?;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;

    cluster.jobmanager(0)?.signal(Signal::STOP)?;
    cluster.taskmanager(0)?.wait_said(&["reconnecting", "no answer within 2 s"], LIMIT)?;
    let log = cluster.taskmanager(1)?.log();
    ensure!(!log.contains("reconnecting"), "{log}");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn every_process_raises_its_soft_limit_of_open_files() -> Result<()> {
    const LIMITED: &str = "ulimit -Sn 200 && ulimit -Hn 1000 && exec \"$0\" \"$@\"";
    let mut cluster = cluster().taskmanagers(0, 1).prepare()?;
    cluster.start_jobmanager_under(0, &["sh", "-c", LIMITED].map(str::to_owned))?;
    let plain = cluster.command("taskmanager", "tm-1")?;
    let mut command = Command::new("sh");
    command.args(["-c", LIMITED]).arg(plain.get_program()).args(plain.get_args()).current_dir(cluster.dir());
    let taskmanager = Process::start("tm-1", command, &cluster.dir().join("tm-1.log"))?;
    cluster.wait_ready()?;
    let job = cluster.submit("idle", 1, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;

    let executor = descendants(taskmanager.pid()).pop().context("no executor runs")?;
    for pid in [cluster.jobmanager(0)?.pid(), taskmanager.pid(), executor] {
        let limits = fs::read_to_string(format!("/proc/{pid}/limits"))?;
        let soft = limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next());
        ensure!(soft == Some("1000"), "process {pid}: {limits}");
    }
    Ok(())
}
