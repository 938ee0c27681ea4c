//! What this machine can do, and why a scenario is skipped on it.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result, bail, ensure};
use perennial_cluster::{Disk, Socket, SyncInterceptor};
use perennial_commands::args::{ChaosBackend, ChaosRun};
use perennial_commands::output;

use crate::backend::{Compose, Script};
use crate::scenario::{DiskFault, Fault, Link, Scenario, Setup, Step, Target};
use crate::shell::has;

/// A table of faults and backends.
pub(crate) fn table() -> String {
    let backend = |backend| Script::of(backend).map_or(Ok(()), Script::check);
    let tried = [
        ("killing, stopping, pausing and crashing processes", Ok(())),
        ("network faults", network()),
        ("shell scripts", program("bash")),
        ("power cuts, full disks", disks()),
        ("slow and failing disks", strace()),
        ("lost writes", seccomp()),
        ("clock jumps, slow name lookups", program("cc")),
        ("building a job from a Rust crate", program("cargo")),
        ("--backend compose", Compose::check(None)),
        ("--backend kubernetes", backend(ChaosBackend::Kubernetes)),
    ];
    let row = |(what, tried): (&str, Result<()>)| {
        [what.to_owned(), tried.map_or_else(|why| format!("no: {why:#}"), |()| "yes".to_owned())]
    };
    output::table(["TEST FEATURE", "AVAILABLE ON THIS MACHINE"], tried.map(row))
}

/// Fails with the reason why a scenario cannot run.
pub(crate) fn admit(scenario: &Scenario, options: &ChaosRun) -> Result<()> {
    let (file, script) = (&scenario.file, Script::of(options.backend));
    if Compose::is_chosen(options) {
        let is_running = !options.cluster.is_empty();
        fits_compose(scenario, options.compose.is_some(), is_running)?;
        if !is_running {
            Compose::check(options.compose.as_deref())?;
        }
    } else if script.is_some() || !options.cluster.is_empty() {
        ensure!(
            !needs_processes(scenario),
            "the scenario needs --backend proc, which runs the cluster as local processes"
        );
        let is_network = |step: &&Step| matches!(step, Step::Fault(Fault::Network { .. }, _) | Step::Release(..));
        ensure!(
            !needs_own_cluster(scenario) && !scenario.all_steps().iter().any(is_network),
            "the scenario needs --backend proc or compose, because it injects network faults or must start its \
             own cluster"
        );
    }
    if let Some(script) = script {
        ensure!(
            !scenario.faults().any(parts_a_container),
            "this backend cannot kill or pause only some processes of a container"
        );
        script.check()?;
    }
    ensure!(
        !file.cluster.released || options.released.is_some(),
        "the scenario needs --released BINARY, the binary of an earlier Perennial release"
    );
    for need in &file.needs {
        match need.as_str() {
            "processes" => {}
            "root" => root()?,
            name => program(name)?,
        }
    }
    for fault in scenario.faults() {
        match fault {
            Fault::Skew(..) | Fault::Dns(..) => program("cc")?,
            Fault::Network { .. } if !Compose::is_chosen(options) => network()?,
            Fault::PowerOff(_) => {
                ensure!(file.cluster.disks, "`power-off` needs `disks: true` in the scenario's cluster")
            }
            Fault::Disk(_, DiskFault::Full) => {
                ensure!(file.cluster.disks, "`fill-disk` needs `disks: true` in the scenario's cluster")
            }
            Fault::Disk(_, DiskFault::LosingWrites) => seccomp()?,
            Fault::Disk(..) => strace()?,
            _ => {}
        }
    }
    if file.cluster.disks { disks() } else { Ok(()) }
}

fn fits_compose(scenario: &Scenario, has_file: bool, is_running: bool) -> Result<()> {
    let cluster = &scenario.file.cluster;
    ensure!(!needs_processes(scenario), "the scenario needs --backend proc, which runs the cluster as local processes");
    ensure!(
        !scenario.faults().any(|fault| matches!(fault, Fault::Kill(Target::TaskManager | Target::TaskManagers))),
        "killing only the TaskManager process is not supported in a container, where its job processes would die \
         too; use the step `kill machine`"
    );
    ensure!(
        !has_file || (cluster.options.is_empty() && cluster.slots == Setup::default().slots),
        "the scenario sets the cluster's options or slots, which is not supported with your own Compose file; use \
         --backend compose without --compose"
    );
    let leaves_fault = scenario.all_steps().iter().any(|step| matches!(step, Step::Forget(_)));
    ensure!(
        !is_running || !(needs_own_cluster(scenario) || leaves_fault),
        "the scenario needs a temporary cluster; add --backend compose to test a copy of the running project"
    );
    Ok(())
}

/// Whether it deletes data, or needs processes that were started for it.
fn needs_own_cluster(scenario: &Scenario) -> bool {
    let needs =
        |step: &&Step| matches!(step, Step::Fault(Fault::Crash, _) | Step::Arm(..) | Step::Refused(_) | Step::Wipe(_));
    scenario.file.load.files.is_some() || scenario.all_steps().iter().any(needs)
}

fn needs_processes(scenario: &Scenario) -> bool {
    let cluster = &scenario.file.cluster;
    let is_local = |step: &&Step| {
        matches!(
            step,
            Step::Fault(
                Fault::PowerOff(_)
                    | Fault::Skew(..)
                    | Fault::Throttle(_)
                    | Fault::Disk(..)
                    | Fault::Damage(_)
                    | Fault::Readdress(_)
                    | Fault::Dns(..)
                    | Fault::Foreign(_)
                    | Fault::Network { link: Link::Limited(_), .. },
                _
            ) | Step::Use { .. }
        )
    };
    let is_set_up = cluster.disks || cluster.released || !cluster.wrapper.is_empty() || cluster.before.is_some();
    let says_so = scenario.file.needs.iter().any(|need| need == "processes");
    is_set_up
        || says_so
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

pub(crate) fn seccomp() -> Result<()> {
    SyncInterceptor::with_writes().map(drop)
}

fn root() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "root privileges are required");
    Ok(())
}

/// The proxy asks the kernel which process has dialled.
pub(crate) fn network() -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Socket::between(listener.local_addr()?.port(), 0)
        .map(drop)
        .context("the kernel does not report which process owns a socket, which is required to inject network faults")
}

pub(crate) fn disks() -> Result<()> {
    match Disk::unavailable(tempfile::tempdir()?.path()) {
        Some(why) => bail!(why),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{BUILT_IN, find};

    #[test]
    fn most_scenarios_fit_compose_as_the_manual_says() {
        let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/README.md");
        let manual = std::fs::read_to_string(manual).unwrap();
        let mut count = 0;
        for (name, text) in BUILT_IN {
            let fits = fits_compose(&Scenario::parse(name, text).unwrap(), false, false).is_ok();
            let row = manual.lines().find(|line| line.starts_with(&format!("| `{name}` |"))).unwrap();
            assert_eq!(row.ends_with("| any |") || row.contains("`compose`"), fits, "{row}");
            count += usize::from(fits);
        }
        assert!(count >= 40, "{count}");
    }

    #[test]
    fn compose_refuses_the_faults_of_local_processes() {
        for step in [
            "limit 5mbit between leader and all",
            "slow-dns leader by 1s",
            "mute-dns all",
            "try lose-writes leader",
            "foreign-member follower",
        ] {
            let scenario = Scenario::parse("x", &format!("about: x\nsteps: [{step}]")).unwrap();
            assert!(
                fits_compose(&scenario, false, false).unwrap_err().to_string().contains("--backend proc"),
                "{step}"
            );
        }
    }

    #[test]
    fn a_running_project_loses_no_volume_and_no_member() {
        for step in ["wipe", "forget"] {
            let loss = Scenario::parse("x", &format!("about: x\nsteps: [kill jm-1, {step} jm-1]")).unwrap();
            assert!(fits_compose(&loss, true, false).is_ok() && fits_compose(&loss, true, true).is_err());
        }
        assert!(find("leader-alone").unwrap().iter().all(|it| fits_compose(it, true, true).is_ok()));
    }
}
