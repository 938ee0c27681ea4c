//! Flink's command lines, and what is left of a command that is interrupted.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Process, Submission, send_signal, wait_for};
use rustix::process::Signal;
use serde_json::Value;

use crate::bad_input::refused;
use crate::savepoints::path_in;
use crate::{ARTIFACT, LIMIT, cluster};

/// Runs a job attached, and interrupts the command once the job runs. Gives what it said.
fn interrupted(cluster: &mut Cluster, flags: &[&str]) -> Result<(Submission, String)> {
    let command: Command = cluster.cli(&[&["run", "-c", "idle"], flags, &[ARTIFACT]].concat());
    let log = tempfile::NamedTempFile::new()?;
    let mut process = Process::start("run", command, log.path())?;
    let job = wait_for("the job to run", LIMIT, || {
        process.check_alive()?;
        let said = process.log();
        let running = said.lines().find_map(|line| line.strip_prefix("job ")?.strip_suffix(" is RUNNING"));
        Ok(running.context("not yet")?.to_owned())
    })?;
    send_signal(process.pid(), Signal::INT)?;
    ensure!(process.wait(LIMIT)?.code() == Some(130), "{}", process.log());
    Ok((Submission { job }, process.log()))
}

#[test]
fn an_interrupted_run_leaves_its_job_and_says_how_to_follow_it() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let (job, said) = interrupted(&mut cluster, &[])?;
    ensure!(
        said.contains(&format!("the job keeps running; perennial list shows it, perennial cancel {} ends it", job.job)),
        "{said}"
    );
    ensure!(cluster.job_state(&job)? == "RUNNING", "{}", cluster.job(&job)?);
    let (other, _) = interrupted(&mut cluster, &["-sae"])?;
    cluster.wait_state(&other, "CANCELED", LIMIT)?;
    ensure!(cluster.job_state(&job)? == "RUNNING", "{}", cluster.job(&job)?);
    Ok(())
}

/// What is read of a running job and its TaskManager, for people, programs and scripts.
fn shown_in_every_form(cluster: &Cluster, job: &Submission) -> Result<()> {
    let job = job.job.as_str();
    for (line, parts) in [
        (&["list", "-o", "name"][..], &[job][..]),
        (&["list", "-o", "yaml"], &["jid: ", "state: RUNNING"]),
        (&["list", "-o", "wide"], &["RESTARTS", job]),
        (&["tm", "list", "-o", "name"], &["tm-1"]),
        (&["tm", "list", "-o", "wide"], &["PROCESSORS", job]),
        (&["tm", "get", "tm-1"], &["Slots           2, "]),
        (&["tm", "logs", "tm-1"], &["TaskManager starting"]),
        (&["job", "get", job], &["RUNNING", "exactly_once", "RECORDS OUT"]),
        (&["job", "get", job, "-o", "wide"], &["TASKMANAGER", "tm-1"]),
        (&["job", "logs", job], &["tm-1  ", "jm-1  "]),
        (&["job", "metrics", job, "-o", "json"], &["\"numRestarts\": 0", ".numRecordsOut\""]),
        (&["job", "exceptions", job], &["Nothing has failed"]),
        (&["config", "list", "heartbeat", "-o", "name"], &["heartbeat.timeout"]),
    ] {
        let told = cluster.run_cli(line)?;
        for part in parts {
            ensure!(told.contains(part), "perennial {line:?}: `{part}` is not in:\n{told}");
        }
    }
    for line in
        [&["tm", "get", "tm-9"][..], &["tm", "logs", "tm-9"], &["tm", "logs", "a b"], &["job", "get", &"1".repeat(32)]]
    {
        let refused = cluster.cli(line).output()?;
        let text = String::from_utf8_lossy(&refused.stderr).into_owned();
        ensure!(refused.status.code() == Some(5) && text.contains("hint: perennial"), "{line:?}: {text}");
    }
    let file = cluster.dir().join("config.yaml").display().to_string();
    std::fs::write(&file, "rest:\n  port: 8081\n")?;
    ensure!(cluster.run_cli(&["config", "check", &file])?.contains("nothing is wrong, options set: 1"));
    std::fs::write(&file, "rest.prot: 8081\n")?;
    refused(cluster, &["config", "check", &file], &["rest.prot", "rest.port", "hint:"])
}

/// As they stand in scripts for Flink.
#[test]
fn flinks_command_lines_are_taken() -> Result<()> {
    let savepoints = tempfile::tempdir()?;
    let directory = savepoints.path().display().to_string();
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let endpoint = cluster.endpoints();
    let binary = cluster.binary().display().to_string();
    let out = cluster.dir().join("out").display().to_string();
    let mut start = |options: &[&str]| -> Result<Submission> {
        let flags = [&["run", "-m", &endpoint, "-d", "-c", "exactly_once"], options, &[ARTIFACT]].concat();
        // The job's arguments follow the artifact.
        let mut command = Command::new(&binary);
        command.args(flags).args(["--keys", "9", "--rate", "1000", "--out", &out]).stdin(Stdio::null());
        let answer = command.output()?;
        let said = String::from_utf8_lossy(&answer.stdout).into_owned();
        let job = said.lines().find_map(|line| line.strip_prefix("Job has been submitted with JobID "));
        let job = job.with_context(|| format!("{said}{}", String::from_utf8_lossy(&answer.stderr)))?.to_owned();
        let job = Submission { job };
        cluster.wait_state(&job, "RUNNING", LIMIT)?;
        Ok(job)
    };
    let first = start(&["-D", "execution.checkpointing.interval=1h"])?;
    let second = {
        let told = Command::new(&binary).args(["checkpoint", "-full", "-m", &endpoint, &first.job]).output()?;
        let told = String::from_utf8_lossy(&told.stdout).into_owned();
        ensure!(told.contains("Checkpoint(FULL)"), "{told}");
        let told = Command::new(&binary).args(["cancel", "-m", &endpoint, "-s", &directory, &first.job]).output()?;
        let told = String::from_utf8_lossy(&told.stdout).into_owned();
        ensure!(told.contains(&format!("Cancelled job {}.", first.job)), "{told}");
        start(&[
            "-D",
            "execution.checkpointing.interval=1h",
            "-cm",
            "no_claim",
            "-s",
            &path_in(&told)?.display().to_string(),
        ])?
    };
    shown_in_every_form(&cluster, &second)?;
    let told = cluster.run_cli(&["stop", "-type", "native", "-detached", "-p", &directory, &second.job])?;
    ensure!(told.contains("with a NATIVE savepoint.") && told.contains("in detached mode, triggerId: "), "{told}");
    cluster.wait_state(&second, "FINISHED", LIMIT)?;
    refused(&cluster, &["run-application", "-t", "yarn-application", "x.jar"], &["standalone-job", "hint:"])?;

    let listed: Value = serde_json::from_str(&cluster.run_cli(&["tm", "list", "-o", "json"])?)?;
    ensure!(listed.pointer("/0/slots").and_then(Value::as_u64) == Some(2), "{listed}");
    ensure!(cluster.run_cli(&["tm", "list"])?.contains("LAST HEARD"));
    ensure!(cluster.run_cli(&["config", "explain", "heartbeat.timeout"])?.contains("Default:  5 s"));
    refused(&cluster, &["config", "explain", "heartbeat.timeot"], &["hint: perennial config explain heartbeat.timeout"])
}
