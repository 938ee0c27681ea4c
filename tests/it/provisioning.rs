//! The leader starts and releases TaskManagers, with the example script and with a mock of the Kubernetes API server.

mod api_server;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Submission, runs, verify_exactly_once, wait_for};
use serde_json::Value;

use self::api_server::{ApiServer, DEPLOYMENT};
use crate::{LIMIT, cluster};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/provisioning/local");
const COMMAND: &str = "resourcemanager.provider.command";
const IDLE_TIMEOUT: &str = "resourcemanager.taskmanager-timeout";

/// A cluster whose TaskManagers the script starts. They are not children of the test, so the script has to stop them too.
struct Scripted(Cluster);

impl Drop for Scripted {
    fn drop(&mut self) {
        (0..self.0.jobmanager_count()).for_each(|index| drop(self.0.take_jobmanager(index)));
        let all = [("PERENNIAL_TASKMANAGERS", "0"), ("PERENNIAL_RELEASE", "tm-1\ntm-2\ntm-3")];
        _ = Command::new("timeout").args(["60", SCRIPT]).arg(self.0.dir()).arg("true").envs(all).status();
    }
}

/// Waits until exactly so many TaskManagers are registered, and returns their pids.
fn taskmanagers(cluster: &Cluster, count: usize) -> Result<Vec<u32>> {
    wait_for(&format!("{count} TaskManagers"), LIMIT, || {
        let answer = cluster.rest("/v1/taskmanagers")?;
        let all = answer.get("taskmanagers").and_then(Value::as_array).context("no list")?;
        ensure!(all.len() == count, "{answer}");
        let names = all.iter().filter_map(|taskmanager| taskmanager.get("id")?.as_str());
        names.map(|name| Ok(fs::read_to_string(cluster.dir().join(format!("{name}.pid")))?.trim().parse()?)).collect()
    })
}

fn wait_until_job_says(cluster: &Cluster, job: &Submission, text: &str) -> Result<()> {
    wait_for(text, LIMIT, || {
        let details = cluster.job(job)?.to_string();
        ensure!(details.contains(text), "{details}");
        Ok(())
    })
}

/// The failure is in what the job waits for, in the verdict and in the log.
fn wait_until_reported(cluster: &mut Cluster, job: &Submission, failure: &str) -> Result<()> {
    wait_until_job_says(cluster, job, failure)?;
    let output = cluster.cli(&["status", "-o", "json"]).output()?;
    let status: Value = serde_json::from_slice(&output.stdout)?;
    let reasons = status.get("reasons").and_then(Value::as_array).context("no reasons")?;
    let reason = reasons.iter().find(|reason| reason.get("kind").is_some_and(|kind| kind == "provisioning"));
    ensure!(!output.status.success() && reason.is_some_and(|reason| reason.to_string().contains(failure)), "{status}");
    cluster.jobmanager(0)?.wait_said(&[failure], LIMIT)
}

/// The failure has ended, and the log has it once.
fn wait_until_recovered(cluster: &mut Cluster) -> Result<()> {
    let jobmanager = cluster.jobmanager(0)?;
    jobmanager.wait_said(&["provisioning of TaskManagers works again"], LIMIT)?;
    let log = jobmanager.log();
    ensure!(log.matches("provisioning of TaskManagers fails").count() == 1 && !log.contains("failed with"), "{log}");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn taskmanagers_follow_a_job_through_a_failover_and_rescales() -> Result<()> {
    let builder = cluster().jobmanagers(3).taskmanagers(0, 2).config(IDLE_TIMEOUT, "1 s");
    let mut scripted = Scripted(builder.config("slotmanager.number-of-slots.max", "6").prepare()?);
    let cluster = &mut scripted.0;
    let command = format!(
        "exec '{SCRIPT}' '{}' '{}' taskmanager -D jobmanager.raft.peers={} -D taskmanager.host=127.0.0.1 \
         -D taskmanager.bind-host=127.0.0.1",
        cluster.dir().display(),
        cluster.binary().display(),
        cluster.peers()
    );
    cluster.set_config(COMMAND, &command);
    cluster.start_all()?;
    cluster.wait_ready()?;
    cluster.run_cli(&["status", "--wait-healthy", "60s"])?;
    taskmanagers(cluster, 0)?;

    let too_large = cluster.submit("idle", 7, &[])?;
    wait_until_job_says(cluster, &too_large, "exceeds slotmanager.number-of-slots.max")?;
    let out = cluster.dir().join("out").display().to_string();
    let checkpoints = ["-D", "execution.checkpointing.interval=200ms"];
    let job = cluster.submit_with("exactly_once", 4, &checkpoints, &["--rate", "1000", "--out", &out])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let first = taskmanagers(cluster, 2)?;

    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.take_jobmanager(leader)?.kill()?;
    ensure!(taskmanagers(cluster, 2)? == first);
    cluster.run_cli(&["rescale", &job.job, "-p", "6"])?;
    let all = taskmanagers(cluster, 3)?;
    cluster.run_cli(&["rescale", &job.job, "-p", "2"])?;
    ensure!(taskmanagers(cluster, 1)?.iter().all(|pid| first.contains(pid)));
    ensure!(cluster.restarts(&job)? == 0, "{}", cluster.exceptions(&job)?);

    cluster.run_cli(&["cancel", &job.job])?;
    taskmanagers(cluster, 0)?;
    verify_exactly_once(Path::new(&out))?;
    wait_for("the processes to end", LIMIT, || {
        ensure!(!all.iter().any(|pid| runs(*pid)));
        Ok(())
    })
}

#[test]
#[ignore = "slow: real processes"]
fn the_script_counts_foreign_taskmanagers_and_replaces_unregistered_ones() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let apply = |count: &str, registered: &str, replace: &str, release: &str| -> Result<Vec<(String, u32)>> {
        let mut script = Command::new(SCRIPT);
        script.arg(dir.path()).args(["sh", "-c", "exec sleep 600"]).env("PERENNIAL_SLOTS", "1");
        script.env("PERENNIAL_TASKMANAGERS", count).env("PERENNIAL_RELEASE", release);
        script.env("PERENNIAL_REGISTERED", registered).env("PERENNIAL_REPLACE_UNREGISTERED", replace);
        ensure!(script.status()?.success());
        let pid = |name: &str| fs::read_to_string(dir.path().join(format!("{name}.pid"))).ok()?.trim().parse().ok();
        Ok(["tm-1", "tm-2", "tm-3"].into_iter().filter_map(|name| Some((name.to_owned(), pid(name)?))).collect())
    };
    let foreign = apply("1", "tm-1", "false", "")?;
    let started = apply("2", "tm-1", "false", "")?;
    let kept = apply("2", "tm-1\ntm-2", "true", "")?;
    let replaced = apply("2", "tm-1", "true", "")?;
    apply("0", "", "false", "tm-1\ntm-2\ntm-3")?;
    ensure!(foreign.is_empty() && matches!(&started[..], [(name, _)] if name == "tm-2"), "{foreign:?} {started:?}");
    ensure!(kept == started && replaced.len() == 1 && replaced != started, "{kept:?} {replaced:?}");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_failing_command_is_reported_and_a_job_cannot_replace_it() -> Result<()> {
    let command = "test -e ../fixed || { echo no capacity >&2; exit 1; }";
    let mut cluster = cluster().taskmanagers(0, 2).config(COMMAND, command).start()?;
    let job = cluster.submit_with("idle", 4, &["-D", &format!("{COMMAND}=touch ../replaced")], &[])?;
    wait_until_reported(&mut cluster, &job, "no capacity")?;
    fs::write(cluster.dir().join("fixed"), "")?;
    wait_until_recovered(&mut cluster)?;
    ensure!(!cluster.dir().join("replaced").exists());
    Ok(())
}

/// A JobManager that scales the mock's Deployment. The test starts the pods: up to two TaskManagers with two slots each.
fn on_kubernetes(api: &ApiServer) -> Result<Cluster> {
    let mut cluster = cluster()
        .taskmanagers(2, 2)
        .config("resourcemanager.provider.kubernetes-deployment", DEPLOYMENT)
        .config(IDLE_TIMEOUT, "200 ms")
        .environment("KUBECONFIG", api.kubeconfig())
        .environment("HTTPS_PROXY", Path::new(""))
        .environment("https_proxy", Path::new(""))
        .prepare()?;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;
    Ok(cluster)
}

/// Submits a job that fills one more pod, and starts that pod once it is requested.
fn run_on_new_pod(cluster: &mut Cluster, api: &ApiServer, index: usize) -> Result<Submission> {
    let job = cluster.submit("idle", 2, &[])?;
    api.wait_until(|state| state.replicas == index as u64 + 1)?;
    cluster.start_taskmanager(index)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    Ok(job)
}

#[test]
#[ignore = "slow: real processes"]
fn the_deployment_shrinks_only_when_the_idle_pod_is_sure_to_go() -> Result<()> {
    let api = ApiServer::start()?;
    let mut cluster = on_kubernetes(&api)?;
    let first = run_on_new_pod(&mut cluster, &api, 0)?;
    run_on_new_pod(&mut cluster, &api, 1)?;
    api.state().are_pods_unready = true;
    cluster.run_cli(&["cancel", &first.job])?;
    api.wait_until(|state| state.costs.contains_key("tm-2"))?;
    api.state().is_rolling = true;
    api.wait_for_retry()?;
    api.state().are_pods_unready = false;
    api.wait_for_retry()?;
    api.wait_for_retry()?;
    ensure!(api.state().replicas == 2);
    api.state().is_rolling = false;
    api.wait_until(|state| state.replicas == 1)?;
    ensure!(api.state().deleted.as_deref() == Some("tm-1"));
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn the_pod_of_a_lost_taskmanager_is_deleted_by_name() -> Result<()> {
    let api = ApiServer::start()?;
    api.state().pods = vec!["tm-1".to_owned(), "tm-2".to_owned()];
    let mut cluster = on_kubernetes(&api)?;
    run_on_new_pod(&mut cluster, &api, 0)?;
    let other = run_on_new_pod(&mut cluster, &api, 1)?;
    cluster.kill_whole_taskmanager(0)?;
    api.wait_until(|state| state.pods == ["tm-2"])?;
    ensure!(cluster.state_and_restarts(&other)? == ("RUNNING".to_owned(), 0));
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn jobs_keep_running_while_the_api_server_is_down() -> Result<()> {
    let mut api = ApiServer::start()?;
    let mut cluster = on_kubernetes(&api)?;
    let running = run_on_new_pod(&mut cluster, &api, 0)?;
    api.stop();
    let waiting = cluster.submit("idle", 2, &[])?;
    wait_until_reported(&mut cluster, &waiting, "cannot reach the API server")?;
    api.serve()?;
    api.wait_until(|state| state.replicas == 2)?;
    ensure!(cluster.state_and_restarts(&running)? == ("RUNNING".to_owned(), 0));
    wait_until_recovered(&mut cluster)
}

#[test]
#[ignore = "slow: real processes"]
fn an_exceeded_quota_is_reported() -> Result<()> {
    let api = ApiServer::start()?;
    api.state().exceeds_quota = true;
    let mut cluster = on_kubernetes(&api)?;
    let job = cluster.submit("idle", 4, &[])?;
    wait_until_reported(&mut cluster, &job, "Deployment workers: exceeded quota")?;
    api.wait_until(|state| state.replicas == 2)?;
    api.state().exceeds_quota = false;
    wait_until_job_says(&cluster, &job, "Deployment workers has 0 of 2 pods ready")?;
    wait_until_recovered(&mut cluster)
}

#[test]
#[ignore = "slow: real processes"]
fn without_permissions_jobs_use_the_taskmanagers_that_exist() -> Result<()> {
    let api = ApiServer::start()?;
    api.state().is_forbidden = true;
    let mut cluster = on_kubernetes(&api)?;
    let job = cluster.submit("idle", 2, &[])?;
    wait_until_reported(&mut cluster, &job, "access is forbidden (HTTP 403)")?;
    cluster.start_taskmanager(0)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    api.state().is_forbidden = false;
    wait_until_recovered(&mut cluster)
}

#[test]
#[ignore = "slow: real processes"]
fn a_second_writer_of_the_replicas_is_overruled_and_reported() -> Result<()> {
    let api = ApiServer::start()?;
    let mut cluster = on_kubernetes(&api)?;
    let job = cluster.submit("idle", 4, &[])?;
    api.wait_until(|state| state.replicas == 2)?;
    api.state().replicas = 7;
    api.wait_until(|state| state.replicas == 2)?;
    wait_until_reported(&mut cluster, &job, "another writer set its replicas to 7")
}
