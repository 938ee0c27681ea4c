//! Application mode: a group of JobManagers that is there for one job.

use std::io::{Read, Write};
use std::net::TcpListener;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, verify_exactly_once, wait_for};
use serde_json::Value;

use crate::checkpoints::kill_executor;
use crate::{LIMIT, artifact, cluster};

/// What REST says of the application's only job, when it is there.
fn only_job(cluster: &Cluster) -> Result<(String, String)> {
    let overview = cluster.rest("/v1/jobs/overview")?;
    let jobs = overview.get("jobs").and_then(Value::as_array).context("no jobs")?;
    ensure!(jobs.len() == 1, "{} jobs", jobs.len());
    let text = |key: &str| overview.pointer(&format!("/jobs/0/{key}")).and_then(Value::as_str).map(str::to_owned);
    Ok((text("jid").context("no jid")?, text("state").context("no state")?))
}

/// Runs an application on one JobManager and one slot until it has finished.
pub(crate) fn run_to_end(builder: ClusterBuilder, words: &[&str]) -> Result<()> {
    let mut cluster = builder.taskmanagers(1, 1).application(words).prepare()?;
    cluster.start_jobmanager(0)?;
    cluster.start_taskmanager(0)?;
    let ended = cluster.jobmanager(0)?.wait(LIMIT)?;
    let log = cluster.jobmanager(0)?.log();
    ensure!(ended.code() == Some(0) && log.contains("ended FINISHED"), "{ended}:\n{log}");
    Ok(())
}

/// The leader dies in the middle, the job is not planned again and its output is exact; every member ends with the job and says
/// how. A member that is started again finds the end in its log and runs nothing, alone or with all others. A file that comes with the job is
/// there for whoever leads and for each executor.
#[test]
#[ignore = "slow: real processes"]
fn an_application_runs_once_whoever_leads_and_its_cluster_ends_with_it() -> Result<()> {
    let out = std::env::temp_dir().join(format!("perennial-application-{}", std::process::id()));
    let out_text = out.display().to_string();
    let skipped = out.with_extension("skipped");
    std::fs::write(&skipped, "3\n7\n")?;
    let words = [
        "--job-classname=exactly_once",
        "--jars",
        &format!("{},file://{}", artifact(), skipped.display()),
        "--skip",
        &skipped.file_name().context("it has one")?.to_string_lossy(),
        "--keys",
        "10",
        "--rate",
        "20000",
        "--count",
        "60000",
        "--out",
        &out_text,
    ];
    let builder = cluster().jobmanagers(3).taskmanagers(1, 1).config("execution.checkpointing.interval", "200ms");
    let mut cluster = builder.application(&words).start()?;
    let job = wait_for("the application's job to run", LIMIT, || {
        let (job, state) = only_job(&cluster)?;
        ensure!(state == "RUNNING", "it is {state}");
        Ok(job)
    })?;
    let (leader, _) = cluster.leader(LIMIT)?;
    let mut killed = cluster.take_jobmanager(leader)?;
    killed.kill()?;
    // What was laid down for the first executor goes with it.
    kill_executor(&cluster)?;
    let members: Vec<usize> = (0..3).filter(|member| *member != leader).collect();
    for member in &members {
        let ended = cluster.jobmanager(*member)?.wait(LIMIT)?;
        let log = cluster.jobmanager(*member)?.log();
        ensure!(ended.code() == Some(0), "member {member} ended with {ended}:\n{log}");
        ensure!(log.contains(&format!("Job with JobID {job} ended FINISHED.")), "{log}");
    }
    let counted = verify_exactly_once(&out)?;
    ensure!(counted.indices.len() == 48_000, "{} records", counted.indices.len());
    ensure!(!counted.keys.contains_key(&3) && counted.keys.len() == 8, "keys {:?}", counted.keys);
    let planned = |cluster: &mut Cluster, member: usize| -> Result<usize> {
        Ok(cluster.jobmanager(member)?.log().matches("the application's job is submitted").count())
    };
    let before = members.iter().map(|member| planned(&mut cluster, *member)).sum::<Result<usize>>()?;
    ensure!(before + killed.log().matches("the application's job is submitted").count() == 1, "it was planned twice");

    let alone = *members.first().context("two are left")?;
    cluster.start_jobmanager(alone)?;
    ensure!(cluster.jobmanager(alone)?.wait(LIMIT)?.code() == Some(0), "{}", cluster.jobmanager(alone)?.log());
    // An id that is chosen only now makes no second job.
    cluster.set_config("pipeline.job-id", &"7".repeat(32));
    for member in 0..3 {
        cluster.start_jobmanager(member)?;
    }
    for member in 0..3 {
        let ended = cluster.jobmanager(member)?.wait(LIMIT)?;
        ensure!(ended.code() == Some(0), "member {member} ended with {ended}");
        ensure!(!cluster.jobmanager(member)?.log().contains("JobID 7777777777"), "another job ran");
    }
    ensure!(verify_exactly_once(&out)?.indices.len() == 48_000, "nothing ran again");
    std::fs::remove_dir_all(&out)?;
    std::fs::remove_file(&skipped)?;
    Ok(())
}

/// Service managers start what has ended, and so would have its cluster end again and again. Words and options are those of Flink's
/// operator, which looks for the job under an id of its own choice.
#[test]
#[ignore = "slow: real processes"]
fn an_application_may_stay_when_it_has_ended_and_does_not_run_again() -> Result<()> {
    const ID: &str = "0123456789abcdef0123456789abcdef";
    let builder = cluster()
        .taskmanagers(1, 1)
        .config("execution.shutdown-on-application-finish", "false")
        .config("$internal.pipeline.job-id", ID)
        .config("pipeline.classpaths", &format!("file://{}", artifact()));
    let mut cluster = builder.application(&["--job-classname", "trivial", "--allowNonRestoredState"]).start()?;
    for starts in 1..=2 {
        wait_for("the JobManager to stay", LIMIT, || {
            cluster.check_alive()?;
            let log = cluster.jobmanager(0)?.log();
            ensure!(log.matches("the application has ended, its JobManager stays").count() == starts, "{log}");
            Ok(())
        })?;
        wait_for("the result to be served", LIMIT, || {
            let (job, state) = only_job(&cluster)?;
            ensure!(job == ID && state == "FINISHED", "job {job} is {state}");
            Ok(())
        })?;
        cluster.jobmanager(0)?.kill()?;
        cluster.start_jobmanager(0)?;
    }
    ensure!(cluster.jobmanager(0)?.log().matches("the application's job is submitted").count() == 1, "it ran again");
    Ok(())
}

/// An application that cannot be planned ends its JobManager, with the builder's words.
#[test]
#[ignore = "slow: real processes"]
fn an_application_that_cannot_be_planned_ends_with_the_reason() -> Result<()> {
    let words = ["--job-classname", "no_such_job", "--jars", artifact()];
    let mut cluster = cluster().application(&words).prepare()?;
    cluster.start_jobmanager(0)?;
    let ended = cluster.jobmanager(0)?.wait(LIMIT)?;
    let log = cluster.jobmanager(0)?.log();
    ensure!(ended.code() == Some(1) && log.contains("has no job `no_such_job`"), "{ended}:\n{log}");
    Ok(())
}

/// The program of an application may lie at an address; nothing of it stays beside the artifact store.
#[test]
#[ignore = "slow: real processes"]
fn an_application_is_fetched_from_an_http_address() -> Result<()> {
    let server = TcpListener::bind("127.0.0.1:0")?;
    let address = format!("http://{}/apps/job", server.local_addr()?);
    let program = std::fs::read(artifact())?;
    std::thread::spawn(move || -> Result<()> {
        let (mut stream, _) = server.accept()?;
        let mut request = [0; 4096];
        let length = stream.read(&mut request)?;
        ensure!(request.get(..length).is_some_and(|request| request.starts_with(b"GET /apps/job HTTP/1.1\r\n")));
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", program.len())?;
        Ok(stream.write_all(&program)?)
    });
    let words = ["--job-classname", "trivial", "--jars", &address];
    run_to_end(cluster(), &words)
}
