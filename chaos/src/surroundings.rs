//! What surrounds a cluster holds nothing up: clients that leak connections, and a container's daemon that does not read the log.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use perennial_tests::{Cluster, ClusterBuilder, Report, Submission, wait_for};
use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;

use crate::interrupt;
use crate::scene::{ALL, LIMIT};

/// Open files that a JobManager is allowed.
const FILES: u32 = 1024;

/// Silent connections to each port of each JobManager.
const SILENT: usize = 3000;

/// How long they stay.
const SILENCE: Duration = Duration::from_secs(20);

/// Time in which a JobManager answers a client, and a job completes a checkpoint.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Pause between two looks at the cluster.
const PAUSE: Duration = Duration::from_millis(200);

/// The processes, by the names of their logs.
const PROCESSES: [&str; 5] = ["jm-1", "jm-2", "jm-3", "tm-1", "tm-2"];

#[derive(Args)]
pub(crate) struct Options {
    /// Only these; all by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Fault>,
    /// How long nobody reads the logs.
    #[arg(long, default_value_t = 600)]
    unread_seconds: u64,
}

/// What the surroundings do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Fault {
    /// Thousands of connections to each JobManager say nothing.
    Connections,
    /// Nobody reads the standard error of any process.
    Logs,
}

pub(crate) fn run(binary: &Path, options: &Options) -> Result<Report> {
    interrupt::listen()?;
    let mut report = Report::default();
    for fault in if options.only.is_empty() { Fault::value_variants() } else { &options.only } {
        let cluster = ClusterBuilder::new(binary).jobmanagers(ALL.len()).taskmanagers(2, 1).prepare()?;
        match fault {
            Fault::Connections => connections(cluster, &mut report)?,
            Fault::Logs => logs(cluster, Duration::from_secs(options.unread_seconds), &mut report)?,
        }
    }
    Ok(report)
}

fn connections(mut cluster: Cluster, report: &mut Report) -> Result<()> {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most })?;
    let job = start(&mut cluster, &["prlimit".to_owned(), format!("--nofile={FILES}:{FILES}")])?;
    for (port, address_of) in
        [("REST", Cluster::rest_address as fn(&Cluster, usize) -> _), ("RPC", Cluster::rpc_address)]
    {
        let before = cluster.leader(LIMIT)?;
        let mut silent = Vec::new();
        for member in ALL {
            let address: SocketAddr = address_of(&cluster, member)?.parse()?;
            for _ in 0..SILENT {
                silent.push(TcpStream::connect_timeout(&address, LIMIT).with_context(|| address.to_string())?);
            }
        }
        watch(&cluster, &job, before, SILENCE, &format!("{} silent connections to {port}", silent.len()), report)?;
    }
    Ok(())
}

fn logs(mut cluster: Cluster, unread: Duration, report: &mut Report) -> Result<()> {
    let pipes = PROCESSES.iter().map(|name| full_pipe(&cluster.dir().join(format!("{name}.log"))));
    let mut pipes = pipes.collect::<Result<Vec<_>>>()?;
    let job = start(&mut cluster, &[])?;
    let when = format!("logs unread for {} s", unread.as_secs());
    watch(&cluster, &job, cluster.leader(LIMIT)?, unread, &when, report)?;
    let mut read = Vec::new();
    let told = wait_for("a log to say how many lines are lost", LIMIT, || {
        for pipe in &mut pipes {
            // Reading ends with an error when the pipe is empty.
            _ = pipe.read_to_end(&mut read);
        }
        let read = String::from_utf8_lossy(&read);
        read.lines().find(|line| line.contains("nobody has read them")).map(str::to_owned).context("none does")
    });
    let holds = told.is_ok();
    report.row(format!("{when}: lost lines"), "counted", told.unwrap_or_else(|error| format!("{error:#}")), holds);
    Ok(())
}

/// Makes a named pipe that has no room left.
fn full_pipe(path: &Path) -> Result<File> {
    mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR)?;
    let mut pipe = File::options().read(true).write(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(path)?;
    loop {
        match pipe.write(b"\n") {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(pipe),
            written => _ = written?,
        }
    }
}

/// Starts the processes, each JobManager under `wrapper`, and a job that takes ten checkpoints a second.
fn start(cluster: &mut Cluster, wrapper: &[String]) -> Result<Submission> {
    ALL.into_iter().try_for_each(|member| cluster.start_jobmanager_under(member, wrapper))?;
    (0..cluster.taskmanager_count()).try_for_each(|index| cluster.start_taskmanager(index))?;
    cluster.wait_ready()?;
    let job = cluster.submit_with(
        "keyed_count",
        2,
        &["-D", "execution.checkpointing.interval=100ms"],
        &["--rate", "1000"],
    )?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    Ok(job)
}

/// Asks each JobManager again and again for so long. Adds rows: nothing has noticed since `before` was the leader.
fn watch(
    cluster: &Cluster,
    job: &Submission,
    before: (usize, u64),
    length: Duration,
    when: &str,
    report: &mut Report,
) -> Result<()> {
    let path = format!("/jobs/{}/checkpoints", job.job);
    let completed = |member| -> Result<u64> {
        let (status, body) = cluster.request("GET", member, &path, ANSWER_LIMIT)?;
        ensure!(status == 200, "{status}: {body}");
        serde_json::from_str::<Value>(&body)?.pointer("/counts/completed").and_then(Value::as_u64).context(body)
    };
    let (begun, mut asked, mut failed) = (Instant::now(), 0, 0);
    let (mut newest, mut longest) = ((0, begun), Duration::ZERO);
    while begun.elapsed() < length {
        interrupt::check()?;
        for member in ALL {
            asked += 1;
            match completed(member) {
                Ok(count) if count > newest.0 => newest = (count, Instant::now()),
                Ok(_) => {}
                Err(_) => failed += 1,
            }
            longest = longest.max(newest.1.elapsed());
        }
        std::thread::sleep(PAUSE);
    }
    let (changes, restarts) = (cluster.leader(LIMIT)?.1 - before.1, cluster.restarts(job)?);
    let seen = format!("{changes}, {restarts}");
    report.row(format!("{when}: changes of leader, restarts"), "0, 0", seen, (changes, restarts) == (0, 0));
    report.row(format!("{when}: requests that fail"), "0", format!("{failed} of {asked}"), failed == 0);
    let (bar, seen) =
        (format!("≤ {} s", ANSWER_LIMIT.as_secs()), format!("{} ms; {} in all", longest.as_millis(), newest.0));
    report.row(format!("{when}: longest time without a checkpoint"), bar, seen, longest <= ANSWER_LIMIT);
    Ok(())
}
