//! Flink's command lines, and what is left of a command that is interrupted.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use perennial_commands::args::{definition, examples};
use perennial_tests::{Cluster, Process, Submission, send_signal, wait_for};
use rustix::process::Signal;
use serde_json::Value;

use crate::bad_input::refused;
use crate::savepoints::path_in;
use crate::{LIMIT, artifact, binary, cluster};

/// Runs a job attached, and interrupts the command once the job runs. Gives what it said.
fn interrupted(cluster: &mut Cluster, flags: &[&str]) -> Result<(Submission, String)> {
    let command: Command = cluster.cli(&[&["run", "-c", "idle"], flags, &[artifact()]].concat());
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
#[ignore = "slow: real processes"]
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
        (&["job", "list"], &[job]),
        (&["list", "-o", "yaml"], &["jid: ", "state: RUNNING"]),
        (&["list", "-o", "wide"], &["RESTARTS", job]),
        (&["tm", "list", "-o", "name"], &["tm-1"]),
        (&["tm", "list", "-o", "wide"], &["CPUS", job]),
        (&["tm", "get", "tm-1"], &["Slots           2, "]),
        (&["tm", "logs", "tm-1"], &["TaskManager starting"]),
        (&["job", "get", job], &["RUNNING", "exactly_once", "RECORDS OUT"]),
        (&["job", "get", job, "-o", "wide"], &["TASKMANAGER", "tm-1"]),
        (&["job", "logs", job], &["tm-1  ", "jm-1  "]),
        (&["job", "metrics", job, "-o", "json"], &["\"numRestarts\": 0", ".numRecordsOut\""]),
        (&["job", "exceptions", job], &["has had no failures"]),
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
#[ignore = "slow: real processes"]
fn flinks_command_lines_are_taken() -> Result<()> {
    let savepoints = tempfile::tempdir()?;
    let directory = savepoints.path().display().to_string();
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let endpoint = cluster.endpoints();
    let binary = cluster.binary().display().to_string();
    let out = cluster.dir().join("out").display().to_string();
    let mut start = |options: &[&str]| -> Result<Submission> {
        let flags = [&["run", "-m", &endpoint, "-d", "-c", "exactly_once"], options, &[artifact()]].concat();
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
    ensure!(cluster.run_cli(&["tm", "list"])?.contains("LAST HEARTBEAT"));
    let version = listed.pointer("/0/version").and_then(Value::as_str).context("no version")?;
    for args in [&["--version"][..], &["tm", "list"], &["tm", "get", "tm-1"], &["status", "--wait-available", "2min"]] {
        ensure!(!version.is_empty() && cluster.run_cli(args)?.contains(version), "{args:?} lacks {version}");
    }
    ensure!(cluster.run_cli(&["config", "explain", "heartbeat.timeout"])?.contains("Default:  5 s"));
    refused(&cluster, &["config", "explain", "heartbeat.timeot"], &["hint: perennial config explain heartbeat.timeout"])
}

/// Runs the example of every command that offers `--endpoints`, with an invalid address: a command that uses the flag reports it.
#[test]
#[ignore = "slow: real processes"]
fn every_command_that_offers_endpoints_uses_them() -> Result<()> {
    let directory = tempfile::tempdir()?;
    std::fs::write(directory.path().join("job.yaml"), "name: a\nsql: revenue.sql\n")?;
    std::fs::write(directory.path().join("revenue.sql"), "SHOW JOBS")?;
    let mut root = definition();
    root.build();
    let mut pending = vec![&root];
    while let Some(command) = pending.pop() {
        pending.extend(command.get_subcommands());
        let is_offered = command.get_arguments().any(|flag| flag.get_id() == "endpoints" && !flag.is_hide_set());
        if !is_offered || command.is_subcommand_required_set() || command.is_hide_set() {
            continue;
        }
        let example = examples(command).into_iter().next().with_context(|| command.get_name().to_owned())?;
        let mut words: Vec<&str> = example.split(' ').skip(1).collect();
        let name = words.iter().position(|word| *word == command.get_name()).context("no command")?;
        words.insert(name + 1, "--endpoints=no address");
        let output = Command::new(binary()).env_clear().current_dir(&directory).args(words).output()?;
        let text = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(2) && text.contains("`no address` is not an address"),
            "{example}: {text}"
        );
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_missing_file_has_one_exit_code() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for line in [
        "run missing",
        "info missing",
        "sql missing",
        "sql -i missing",
        "deploy -f missing",
        "config check missing",
        "config show --config missing",
        "savepoint inspect missing",
        "snapshot inspect missing",
        "backup verify missing",
        "tls renew --dir missing",
        "chaos run --job missing",
        "chaos run --compose missing",
        "chaos check missing",
        "chaos replay missing",
    ] {
        // The variable is no error for the commands that do not use it.
        let mut command = Command::new(binary());
        command.env_clear().env("PERENNIAL_ENDPOINTS", "127.0.0.1:0").env("TMPDIR", directory.path());
        let output = command.current_dir(&directory).args(line.split(' ')).output()?;
        ensure!(output.status.code() == Some(5) && output.stderr.starts_with(b"error: "), "{line}: {output:?}");
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn scripts_get_json_and_can_close_the_pipe() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 2).start()?;
    let json = |line: &[&str], code| -> Result<Value> {
        let output = cluster.cli(line).output()?;
        ensure!(output.status.code() == Some(code), "{output:?}");
        Ok(serde_json::from_slice(&output.stdout)?)
    };
    let finished = json(&["run", "-o", "json", "-c", "trivial", artifact()], 0)?;
    ensure!(finished.get("state") == Some(&"FINISHED".into()), "{finished}");
    let failing =
        ["run", "-o", "json", "-D", "restart-strategy.type=none", "-c", "failing", artifact(), "--how", "error"];
    let failed = json(&failing, 8)?;
    ensure!(failed.get("failure").is_some_and(Value::is_string), "{failed}");

    let submitted = json(&["run", "-d", "-o", "json", "-c", "idle", artifact()], 0)?;
    let job = submitted.get("job").and_then(Value::as_str).context("no job id")?;
    let savepoints = cluster.dir().join("savepoints").display().to_string();
    let cancelled = json(&["cancel", "-o", "json", "-s", &savepoints, job], 0)?;
    ensure!(cancelled.get("savepoint").is_some_and(Value::is_string), "{cancelled}");

    let mut watch = cluster.cli(&["status", "--watch"]).stdout(Stdio::piped()).spawn()?;
    BufReader::new(watch.stdout.take().context("no pipe")?).lines().next().context("no line")??;
    let ended = wait_for("the watch to end", LIMIT, || watch.try_wait()?.context("it runs"));
    watch.kill()?;
    ensure!(ended?.success());
    Ok(())
}
