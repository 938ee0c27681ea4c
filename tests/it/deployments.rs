//! `perennial deploy`: each change of a job file is applied once or not at all, and the output stays exact.

use std::fs;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Process, Submission, verify_exactly_once, wait_for};
use serde_json::{Value, json};

use crate::bad_input::refused;
use crate::savepoints::path_in;
use crate::{LIMIT, cluster};

/// At the slow rates of these tests the input outlasts them. The last version reads the rest quickly.
const COUNT: usize = 100_000;

const SECRET: &str = "hunter2";

const DEPLOY: [&str; 4] = ["deploy", "job.yaml", "-o", "json"];

/// Another rate makes another version.
fn job_file(cluster: &Cluster, parallelism: u32, rate: u32) -> String {
    format!(
        "name: counter
artifact: {}
entry: exactly_once
arguments: [--keys, 10, --count, {COUNT}, --rate, {rate}, --password, {SECRET}, --out, '{}/parts']
parallelism: {parallelism}
options:
  execution.checkpointing.interval: 100ms
",
        cluster.artifact().display(),
        cluster.dir().display()
    )
}

fn write(cluster: &Cluster, text: &str) -> Result<()> {
    Ok(fs::write(cluster.dir().join("job.yaml"), text)?)
}

/// Applies a file, which must succeed with this action and revision. Returns the deployment's job.
fn deploy(cluster: &Cluster, text: &str, action: &str, revision: u64) -> Result<Submission> {
    write(cluster, text)?;
    let answer: Value = serde_json::from_str(&cluster.run_cli(&DEPLOY)?)?;
    for (field, expected) in [("action", json!(action)), ("revision", json!(revision)), ("outcome", json!("deployed"))]
    {
        ensure!(answer.get(field) == Some(&expected), "{field} is not {expected}: {answer}");
    }
    job_in(&answer)
}

fn job_in(answer: &Value) -> Result<Submission> {
    let job = answer.get("job").and_then(Value::as_str).with_context(|| format!("no job in {answer}"))?;
    Ok(Submission { job: job.to_owned() })
}

fn status(cluster: &Cluster) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.run_cli(&["deployment", "get", "counter", "-o", "json"])?)?)
}

/// Upgrades to a version that reaches the end of the input, and checks the output of all versions.
fn finish(cluster: &mut Cluster, revision: u64) -> Result<()> {
    let job = deploy(cluster, &job_file(cluster, 2, 1_000_000), "upgrade", revision)?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    let output = verify_exactly_once(&cluster.dir().join("parts"))?;
    ensure!(output.indices.len() == COUNT, "{} of {COUNT} records", output.indices.len());
    Ok(())
}

#[test]
fn a_job_is_started_rescaled_upgraded_suspended_and_deleted() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let first = deploy(&cluster, &job_file(&cluster, 1, 200), "start", 1)?;
    assert_eq!(deploy(&cluster, &job_file(&cluster, 1, 200), "unchanged", 1)?, first);
    assert_eq!(deploy(&cluster, &job_file(&cluster, 2, 200), "rescale", 2)?, first);
    assert_eq!(cluster.job(&first)?["vertices"][0]["parallelism"], 2);

    let text = job_file(&cluster, 2, 201);
    let second = deploy(&cluster, &format!("{text}upgrade-mode: savepoint\n"), "upgrade", 3)?;
    assert_ne!(second, first);
    let upgraded = status(&cluster)?;
    cluster.run_cli(&[
        "savepoint",
        "inspect",
        upgraded["history"][2]["savepoint"].as_str().context("no savepoint")?,
    ])?;

    deploy(&cluster, &format!("{text}state: suspended\n"), "suspend", 4)?;
    cluster.wait_state(&second, "CANCELED", LIMIT)?;
    deploy(&cluster, &text, "start", 5)?;
    finish(&mut cluster, 6)?;

    for shown in [
        cluster.run_cli(&["deployment", "list"])?,
        cluster.run_cli(&["deployment", "get", "counter", "-o", "yaml"])?,
        cluster.rest("/v1/cluster/deployments")?.to_string(),
        cluster.rest("/v1/cluster/deployments/counter")?.to_string(),
    ] {
        assert!(shown.contains("counter") && !shown.contains(SECRET), "{shown}");
    }
    assert!(cluster.processes().all(|process| !process.log().contains(SECRET)));
    cluster.run_cli(&["deployment", "delete", "counter"])?;
    assert_eq!(cluster.rest_of(0, "/v1/cluster/deployments/counter")?.0, 404);
    refused(&cluster, &["deployment", "delete", "counter"], &["does not exist", "hint:"])
}

#[test]
fn a_wrong_file_changes_nothing_and_a_broken_version_is_rolled_back() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let good = job_file(&cluster, 2, 200);
    let first = deploy(&cluster, &good, "start", 1)?;
    for (from, to, expected) in [
        ("parallelism", "paralelism", ["job.yaml:5", "did you mean `parallelism`?"]),
        ("artifact: ", "artifact: missing", ["job.yaml:2", "build it first"]),
        ("exactly_once", "exactly", ["job.yaml:3", "exactly_once"]),
        ("--keys, 10", "--keys, ten", ["job.yaml:4", "keys"]),
        // That job has no operator for the state of `counts`.
        ("exactly_once", "running_sums", ["counts", "nothing was changed"]),
    ] {
        write(&cluster, &good.replace(from, to))?;
        refused(&cluster, &DEPLOY, &expected)?;
    }
    let dry_run = ["deploy", "job.yaml", "--dry-run"];
    refused(&cluster, &dry_run, &["counts"])?;
    write(&cluster, &(good.replace("exactly_once", "running_sums") + "allowNonRestoredState: true\n"))?;
    let plan = cluster.run_cli(&dry_run)?;
    assert!(["upgrade", "restored", "dropped"].iter().all(|word| plan.contains(word)), "{plan}");
    assert_eq!(cluster.state_and_restarts(&first)?, ("RUNNING".to_owned(), 0));

    // The sink cannot create a directory below a file.
    write(&cluster, &good.replace("/parts'", "/job.yaml/parts'"))?;
    refused(&cluster, &DEPLOY, &["revision 2 of counter was rolled back", "job.yaml/parts"])?;
    let restored = deploy(&cluster, &good, "unchanged", 1)?;
    cluster.wait_state(&restored, "RUNNING", LIMIT)?;
    finish(&mut cluster, 3)
}

#[test]
fn a_submitted_job_becomes_a_deployment_through_its_savepoint() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let out = cluster.dir().join("parts").display().to_string();
    let args = ["--keys", "10", "--count", &COUNT.to_string(), "--rate", "200", "--out", &out];
    let job = cluster.submit_with("exactly_once", 2, &["-D", "execution.checkpointing.interval=100ms"], &args)?;
    wait_for("some output", LIMIT, || verify_exactly_once(out.as_ref())?.indices.pop().context("there is none"))?;
    let savepoint = path_in(&cluster.run_cli(&["stop", "-p", "savepoints", &job.job])?)?;
    let initial = format!("initial-savepoint: {}\n", savepoint.display());
    deploy(&cluster, &(job_file(&cluster, 2, 200) + &initial), "start", 1)?;
    write(&cluster, &(job_file(&cluster, 2, 200).replace("exactly_once", "running_sums") + &initial))?;
    refused(&cluster, &DEPLOY, &["allow-non-restored-state: true"])?;
    // The field stays in the file, and must not take the next version back in time.
    deploy(&cluster, &(job_file(&cluster, 2, 201) + &initial), "upgrade", 2)?;
    finish(&mut cluster, 3)
}

#[test]
fn an_upgrade_outlives_its_client_and_its_leader() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(2, 1).prepare()?;
    (0..3).try_for_each(|index| cluster.start_jobmanager(index))?;
    cluster.start_taskmanager(0)?;
    cluster.leader(LIMIT)?;
    let first = deploy(&cluster, &job_file(&cluster, 1, 200), "start", 1)?;

    // The upgrade cannot proceed until the second TaskManager starts.
    write(&cluster, &job_file(&cluster, 2, 201))?;
    let start_client = |name: &str| -> Result<Process> {
        let client = Process::start(name, cluster.cli(&DEPLOY), &cluster.dir().join(format!("{name}.log")))?;
        client.wait_said(&["revision 2: reserving slots"], LIMIT)?;
        Ok(client)
    };
    start_client("killed")?.kill()?;
    let mut waiting = start_client("waiting")?;
    assert_eq!(cluster.job_state(&first)?, "RUNNING");
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.jobmanager(leader)?.kill()?;
    cluster.start_jobmanager(leader)?;
    cluster.start_taskmanager(1)?;

    assert!(waiting.wait(LIMIT)?.success(), "{}", waiting.log());
    let upgraded = status(&cluster)?;
    assert_eq!(upgraded["revision"], 2);
    assert_ne!(job_in(&upgraded)?, first);
    finish(&mut cluster, 3)
}
