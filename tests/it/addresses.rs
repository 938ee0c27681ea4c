//! IP addresses change or disappear. Each test runs in a network namespace of its own.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, needs, wait_for};

use crate::{LIMIT, checkpoints, cluster};

const JOBMANAGER: &str = "192.0.2.1";
const OLD: &str = "192.0.2.2";
const NEW: &str = "192.0.2.3";

/// Set in the process that has the namespace.
const IN_NAMESPACE: &str = "PERENNIAL_TEST_IN_NAMESPACE";

/// Starts the calling test again in a new namespace, where it runs `test`.
fn in_namespace(test: fn() -> Result<()>) -> Result<()> {
    if std::env::var_os(IN_NAMESPACE).is_some() {
        ip("link set lo up")?;
        return test();
    }
    let path = std::env::var("PATH")? + ":/usr/sbin:/sbin";
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net"]).env("PATH", &path).env(IN_NAMESPACE, "1");
        command
    };
    if !unshare().args(["ip", "link", "set", "lo", "up"]).status().is_ok_and(|status| status.success()) {
        needs::leave_out("`ip` and the right to create a network namespace");
        return Ok(());
    }
    let thread = std::thread::current();
    let name = thread.name().context("the test's thread has no name")?;
    let output = unshare().arg(std::env::current_exe()?).args(["--ignored", "--exact", name]).output()?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success() && printed.contains("1 passed"), "{printed}");
    Ok(())
}

fn ip(arguments: &str) -> Result<()> {
    ensure!(Command::new("ip").args(arguments.split(' ')).status()?.success(), "ip {arguments}");
    Ok(())
}

/// Makes this the address from which the JobManager is reached.
fn route_from(address: &str) -> Result<()> {
    ip(&format!("address add {address}/32 dev lo"))?;
    ip(&format!("route replace local {JOBMANAGER} dev lo src {address} table local"))
}

fn await_status(cluster: &Cluster, holds: impl Fn(&str) -> bool) -> Result<()> {
    wait_for("the status", LIMIT, || {
        let status = String::from_utf8(cluster.cli(&["status"]).output()?.stdout)?;
        ensure!(holds(&status), "{status}");
        Ok(())
    })
}

#[test]
#[ignore = "slow: real processes"]
fn a_job_resumes_after_its_taskmanagers_get_a_new_address() -> Result<()> {
    in_namespace(|| {
        ip(&format!("address add {JOBMANAGER}/32 dev lo"))?;
        route_from(OLD)?;
        let builder = cluster().taskmanagers(2, 1).config("taskmanager.host", "");
        let builder = builder.config("jobmanager.bind-host", "0.0.0.0").config("taskmanager.bind-host", "0.0.0.0");
        let mut cluster = builder.config("jobmanager.rpc.address", JOBMANAGER).prepare()?;
        cluster.set_config("jobmanager.raft.peers", &cluster.peers().replace("127.0.0.1", JOBMANAGER));
        cluster.start_all()?;
        await_status(&cluster, |status| status.matches(OLD).count() == 2)?;
        let out = cluster.dir().join("out");
        let job = checkpoints::submit(&cluster, &out, &["-D", "execution.checkpointing.interval=200ms"])?;
        checkpoints::more(&mut cluster, 2)?;

        route_from(NEW)?;
        ip(&format!("address del {OLD}/32 dev lo"))?;
        await_status(&cluster, |status| status.matches(NEW).count() == 2)?;
        checkpoints::more(&mut cluster, 2)?;
        checkpoints::judge(&mut cluster, &job, &out)
    })
}

#[test]
#[ignore = "slow: real processes"]
fn an_idle_cluster_is_degraded_while_a_taskmanager_is_unreachable_for_its_peers() -> Result<()> {
    in_namespace(|| {
        ip(&format!("address add {OLD}/32 dev lo"))?;
        let builder = cluster().taskmanagers(2, 1).config("resourcemanager.link-probe-interval", "100 ms");
        let mut cluster = builder.config("taskmanager.host", OLD).config("taskmanager.bind-host", OLD).prepare()?;
        cluster.start_jobmanager(0)?;
        cluster.start_taskmanager(0)?;
        cluster.set_config("taskmanager.data.port", "6200");
        cluster.start_taskmanager(1)?;
        await_status(&cluster, |status| status.starts_with("healthy") && status.matches(OLD).count() == 2)?;

        ip(&format!("address del {OLD}/32 dev lo"))?;
        let reasons = "tm-1 cannot receive records from tm-2; tm-2 cannot receive records from tm-1";
        await_status(&cluster, |status| status.starts_with("degraded") && status.contains(reasons))?;
        ip(&format!("address add {OLD}/32 dev lo"))?;
        await_status(&cluster, |status| status.starts_with("healthy"))
    })
}
