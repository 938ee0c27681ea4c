//! The history server: what there was to know of jobs when their cluster is gone.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Endpoint, Process, wait_for};
use serde_json::Value;

use crate::bad_input::refused;
use crate::{LIMIT, cluster};

/// An answer without the time at which it was given.
fn timeless(mut answer: Value) -> Value {
    if let Some(fields) = answer.as_object_mut() {
        fields.remove("now");
    }
    answer
}

/// What an endpoint answers, as JSON.
fn ask(of: Endpoint, path: &str) -> Result<Value> {
    let (status, body) = of.request("GET", path, LIMIT)?;
    ensure!(status == 200, "{path}: {status} {body}");
    Ok(serde_json::from_str(&body)?)
}

/// A history server of these archives, once it answers. What it logs is in this file.
pub(crate) fn serve(binary: &Path, archives: &str, log: &Path) -> Result<(Process, Endpoint)> {
    let mut command = Command::new(binary);
    command.arg("history-server");
    for option in [
        format!("historyserver.archive.fs.dir={archives}"),
        "historyserver.archive.fs.refresh-interval=50ms".to_owned(),
        "historyserver.web.address=127.0.0.1".to_owned(),
        "historyserver.web.port=0".to_owned(),
    ] {
        command.arg("-D").arg(option);
    }
    let mut server = Process::start("history-server", command, log)?;
    let port = wait_for("the history server to be ready", LIMIT, || {
        server.check_alive()?;
        let log = server.log();
        let ready = log.lines().find_map(|line| line.strip_prefix("History server ready: REST http://127.0.0.1:"));
        Ok(ready.context("not yet")?.parse()?)
    })?;
    Ok((server, Endpoint::at(port)))
}

/// One job ends, the leader dies, another job ends under the next one: both are archived once, and answered for as before when no process of the
/// cluster is left.
#[test]
#[ignore = "slow: real processes"]
fn a_history_server_shows_jobs_whose_cluster_is_gone() -> Result<()> {
    let archives = tempfile::tempdir()?;
    let place = archives.path().display().to_string();
    let files = || -> Result<Vec<String>> {
        let names = std::fs::read_dir(archives.path())?.map(|entry| Ok(entry?.file_name().display().to_string()));
        names.collect()
    };
    let archived = |job: &str| {
        wait_for("an archive", LIMIT, || {
            ensure!(files()?.iter().any(|file| file == job), "{:?}", files()?);
            Ok(())
        })
    };
    let mut cluster =
        cluster().jobmanagers(3).taskmanagers(1, 4).config("jobmanager.archive.fs.dir", &place).start()?;
    let out = cluster.dir().join("out").display().to_string();
    let args = ["--keys", "10", "--count", "1000", "--out", &out];
    let finished = cluster.submit_with("exactly_once", 2, &["-D", "execution.checkpointing.interval=100ms"], &args)?;
    cluster.wait_state(&finished, "FINISHED", LIMIT)?;
    archived(&finished.job)?;
    let written = std::fs::metadata(archives.path().join(&finished.job))?.modified()?;
    let cancelled = cluster.submit("idle", 1, &[])?;
    cluster.wait_state(&cancelled, "RUNNING", LIMIT)?;
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.take_jobmanager(leader)?.kill()?;
    let successor = format!("★ {}", cluster.jobmanager(cluster.leader(LIMIT)?.0)?.name());
    cluster.run_cli(&["cancel", &cancelled.job])?;
    cluster.wait_state(&cancelled, "CANCELED", LIMIT)?;
    archived(&cancelled.job)?;
    ensure!(std::fs::metadata(archives.path().join(&finished.job))?.modified()? == written, "it was written again");

    let about = format!("/jobs/{}", cancelled.job);
    let vertex = cluster.rest(&about)?.pointer("/vertices/0/id").and_then(Value::as_str).map(str::to_owned);
    let vertex = format!("{about}/vertices/{}", vertex.context("a vertex")?);
    let paths =
        [about.clone(), format!("{about}/plan"), format!("{about}/exceptions"), format!("{about}/config"), vertex];
    let before = paths.iter().map(|path| cluster.rest(path)).collect::<Result<Vec<_>>>()?;
    let binary = cluster.binary().to_owned();
    drop(cluster);

    let log = tempfile::NamedTempFile::new()?;
    let (mut server, server_at) = serve(&binary, &place, log.path())?;
    let listed = ask(server_at, "/v1/jobs/overview")?;
    let states = |listed: &Value| -> Vec<String> {
        let jobs = listed["jobs"].as_array().cloned().unwrap_or_default();
        let mut states: Vec<_> = jobs.iter().filter_map(|job| Some(job["state"].as_str()?.to_owned())).collect();
        states.sort();
        states
    };
    ensure!(states(&listed) == ["CANCELED", "FINISHED"], "{listed}");
    for (path, before) in paths.iter().zip(&before) {
        let after = ask(server_at, path)?;
        ensure!(timeless(after.clone()) == timeless(before.clone()), "{path} was {before}\nand is {after}");
    }
    let checkpoints = ask(server_at, &format!("/jobs/{}/checkpoints", finished.job))?;
    ensure!(checkpoints.pointer("/counts/completed").and_then(Value::as_u64) > Some(0), "{checkpoints}");
    ensure!(server_at.request("GET", &format!("/jobs/{}", "7".repeat(32)), LIMIT)?.0 == 404);

    // Its pages know what the cluster's did.
    for (path, shows) in [
        ("/".to_owned(), "exactly_once"),
        (format!("/ui/jobs/{}", finished.job), "FINISHED"),
        (format!("/ui/jobs/{}?tab=checkpoints", finished.job), "checkpoint 1: completed"),
        (format!("/ui/jobs/{}?tab=timeline", cancelled.job), &successor),
    ] {
        let (status, page) = server_at.request("GET", &path, LIMIT)?;
        ensure!(status == 200 && page.contains(shows), "{path} does not show {shows}: {status} {page}");
    }
    ensure!(server_at.request("GET", "/ui/cluster", LIMIT)?.0 == 404);

    // Archives come and go while it runs.
    std::fs::remove_file(archives.path().join(&finished.job))?;
    wait_for("the job to be forgotten", LIMIT, || {
        let listed = ask(server_at, "/jobs/overview")?;
        ensure!(states(&listed) == ["CANCELED"], "{listed}");
        Ok(())
    })?;
    ensure!(server.terminate(LIMIT)?.success(), "{}", server.log());
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_history_server_without_archives_says_what_to_set() -> Result<()> {
    let cluster = cluster().prepare()?;
    refused(&cluster, &["history-server"], &["historyserver.archive.fs.dir is not set", "hint:"])?;
    refused(
        &cluster,
        &["history-server", "-D", "historyserver.archive.fs.dir=here"],
        &["`here` is not an absolute path"],
    )
}
