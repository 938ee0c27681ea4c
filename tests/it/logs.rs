//! Logs and what jobs print, read through REST.

use anyhow::{Context, Result, ensure};
use perennial_tests::{Process, wait_for};
use serde_json::Value;

use crate::{LIMIT, cluster};

/// A TaskManager's log and what its tasks print are read at every JobManager, though only the leader talks with it; each JobManager
/// shows its own log. No name leads out of the directory.
#[test]
#[ignore = "slow: real processes"]
fn every_jobmanager_shows_the_logs_of_every_process() -> Result<()> {
    let mut cluster = cluster().jobmanagers(2).taskmanagers(1, 1).start()?;
    let input = cluster.dir().join("input");
    std::fs::write(&input, "to be or not to be\n")?;
    let job = cluster.submit("wordcount", 1, &["--input", &input.display().to_string()])?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    let text = |member: usize, path: &str| -> Result<String> {
        let (status, body) = cluster.rest_of(member, path)?;
        ensure!(status == 200, "{path} at {member}: {status}: {body}");
        Ok(body)
    };
    for member in 0..2 {
        wait_for("the words in the TaskManager's output", LIMIT, || {
            let printed = text(member, "/taskmanagers/tm-1/stdout")?;
            ensure!(printed.lines().any(|line| line.contains("not") && line.contains('1')), "{printed}");
            ensure!(!printed.contains("job="), "the lines are as they were printed: {printed}");
            Ok(())
        })?;
        ensure!(text(member, "/taskmanagers/tm-1/log")?.contains("TaskManager starting"), "no beginning");
        ensure!(text(member, "/jobmanager/log")?.contains("JobManager started"), "no beginning");
        text(member, "/jobmanager/stdout")?;
        for process in ["/jobmanager", "/taskmanagers/tm-1"] {
            let listed: Value = serde_json::from_str(&text(member, &format!("{process}/logs"))?)?;
            let logs = listed.get("logs").and_then(Value::as_array).context("no logs")?;
            let names: Vec<&str> = logs.iter().filter_map(|log| log.get("name")?.as_str()).collect();
            let log = names.iter().find(|name| name.ends_with(".log")).context("no log")?;
            ensure!(names.len() == 2, "{names:?}");
            ensure!(text(member, &format!("{process}/logs/{log}"))?.contains("start"), "{log} is empty");
            for name in ["..%2Fresource-id", "%2Fetc%2Fpasswd", "..", ".perennial-taskmanager-tm-1.lock", "nothing"] {
                let (status, body) = cluster.rest_of(member, &format!("{process}/logs/{name}"))?;
                ensure!(status == 404, "{process} gives {name}: {status}: {body}");
            }
        }
    }
    let (status, body) = cluster.rest_of(0, "/taskmanagers/tm-9/log")?;
    ensure!(status == 404 && body.contains("TaskManager tm-9 not found"), "{status}: {body}");
    Ok(())
}

/// A log is followed whoever is asked, also while its process is killed and started again.
#[test]
#[ignore = "slow: real processes"]
fn a_log_is_followed_through_a_restart() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 1).start()?;
    let asked = cluster.endpoints_of(&[0])?;
    let follow = |words: &[&str]| {
        let log = cluster.dir().join(format!("{}.tail", words.join("-")));
        Process::start("tail", cluster.cli(&[&["--endpoints", &asked, "log", "tail"], words].concat()), &log)
    };
    let (log, output) = (follow(&["jm-3", "-n", "1"])?, follow(&["tm-1", "--stdout"])?);
    wait_for("the newest line of the log", LIMIT, || {
        ensure!(log.log().lines().count() >= 1, "nothing yet");
        Ok(())
    })?;
    let started = || log.log().matches("JobManager started").count();
    ensure!(started() == 0, "more than was asked for: {}", log.log());
    cluster.jobmanager(2)?.kill()?;
    cluster.start_jobmanager(2)?;
    wait_for("what it logs when it is back", LIMIT, || {
        ensure!(started() == 1, "{}", log.log());
        Ok(())
    })?;
    let input = cluster.dir().join("input");
    std::fs::write(&input, "followed\n")?;
    cluster.submit("wordcount", 1, &["--input", &input.display().to_string()])?;
    wait_for("what a job prints", LIMIT, || {
        ensure!(output.log().contains("followed"), "{}", output.log());
        Ok(())
    })
}
