//! What this machine can do, and why a scenario is skipped on it.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result, bail, ensure};
use perennial_cluster::{Disk, Socket};
use perennial_commands::args::{ChaosBackend, ChaosRun};
use perennial_commands::output;

use crate::backend::Script;
use crate::scenario::{DiskFault, Fault, Scenario, Step, Target};
use crate::shell::has;

/// A table of faults and backends.
pub(crate) fn table() -> String {
    let backend = |backend| Script::of(backend).map_or(Ok(()), Script::check);
    let tried = [
        ("kill, stop, pause, crash points", Ok(())),
        ("network", network()),
        ("scripts", program("bash")),
        ("power cuts, full disks", disks()),
        ("slow and failing disks", strace()),
        ("clocks", program("cc")),
        ("jobs from a crate", program("cargo")),
        ("backend compose", backend(ChaosBackend::Compose)),
        ("backend kubernetes", backend(ChaosBackend::Kubernetes)),
    ];
    let row = |(what, tried): (&str, Result<()>)| {
        [what.to_owned(), tried.map_or_else(|why| format!("no: {why:#}"), |()| "yes".to_owned())]
    };
    output::table(["WHAT", "WORKS HERE"], tried.map(row))
}

/// Fails with the reason why a scenario cannot run.
pub(crate) fn admit(scenario: &Scenario, options: &ChaosRun) -> Result<()> {
    let (file, script) = (&scenario.file, Script::of(options.backend));
    if script.is_some() || !options.cluster.is_empty() {
        ensure!(!needs_processes(scenario), "it needs the backend proc");
    }
    if let Some(script) = script {
        ensure!(!scenario.faults().any(parts_a_container), "a container cannot lose or pause a part of its processes");
        script.check()?;
    }
    ensure!(!file.cluster.released || options.released.is_some(), "it needs --released BINARY");
    for need in &file.needs {
        match need.as_str() {
            "processes" => {}
            "root" => root()?,
            name => program(name)?,
        }
    }
    for fault in scenario.faults() {
        match fault {
            Fault::Skew(..) => program("cc")?,
            Fault::Network { .. } => network()?,
            Fault::PowerOff(_) => {
                ensure!(file.cluster.disks, "`power-off` needs `disks: true` in the scenario's cluster")
            }
            Fault::Disk(_, DiskFault::Full) => {
                ensure!(file.cluster.disks, "`fill-disk` needs `disks: true` in the scenario's cluster")
            }
            Fault::Disk(..) => strace()?,
            _ => {}
        }
    }
    if file.cluster.disks { disks() } else { Ok(()) }
}

fn needs_processes(scenario: &Scenario) -> bool {
    let (cluster, load) = (&scenario.file.cluster, &scenario.file.load);
    let is_local = |step: &&Step| {
        matches!(
            step,
            Step::Fault(Fault::PowerOff(_) | Fault::Skew(..) | Fault::Network { .. } | Fault::Crash, _)
                | Step::Release(..)
                | Step::Refused(_)
                | Step::Arm(..)
                | Step::Fault(Fault::Throttle(_) | Fault::Disk(..) | Fault::Damage(_), _)
                | Step::Use { .. }
        )
    };
    let is_set_up = cluster.disks || cluster.released || !cluster.wrapper.is_empty() || cluster.before.is_some();
    let says_so = scenario.file.needs.iter().any(|need| need == "processes");
    is_set_up
        || says_so
        || load.files.is_some()
        || scenario.file.expect.bounds_usage()
        || cluster.latency.is_some()
        || scenario.all_steps().iter().any(is_local)
}

fn parts_a_container(fault: &Fault) -> bool {
    use Target::{Executor, TaskManager, TaskManagers};
    matches!(
        fault,
        Fault::Kill(TaskManager | TaskManagers)
            | Fault::Pause(TaskManager | TaskManagers | Executor)
            | Fault::Stop(Executor)
    )
}

pub(crate) fn program(name: &str) -> Result<()> {
    ensure!(has(name), "{name} is not installed");
    Ok(())
}

pub(crate) fn strace() -> Result<()> {
    program("strace").and_then(|()| root())
}

fn root() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "it needs root");
    Ok(())
}

/// The proxy asks the kernel which process has dialled.
pub(crate) fn network() -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Socket::between(listener.local_addr()?.port(), 0).map(drop).context("the kernel does not say who holds a socket")
}

pub(crate) fn disks() -> Result<()> {
    match Disk::unavailable(tempfile::tempdir()?.path()) {
        Some(why) => bail!(why),
        None => Ok(()),
    }
}
