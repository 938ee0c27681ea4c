//! A machine vanishes without closing its connections: the leader's, beside etcd's, and a TaskManager's.
//!
//! SIGSTOP to all processes of the machine stands for that: their sockets stay open and nothing answers. The kernel still
//! acknowledges TCP segments, which delays nothing here, because both systems notice the loss by missing heartbeats.
//!
//! Afterwards the processes are killed and started again, as after a reboot. A job runs all the time, also beside etcd.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use perennial_bench::stats::{Samples, ms};
use perennial_rpc::dispatcher::{Ask, DispatcherClient, query};
use perennial_tests::{Report, descendants, send_signal};
use perennial_types::{ExecutionState, JobId, TaskManagerId};
use rustix::process::Signal;
use tokio::runtime::Runtime;

use crate::etcd::{self, Etcd, Timers};
use crate::group::{self, Group, LIMIT, agreed_leader, restore, signal_leader};
use crate::job::{PARALLELISM, ProbedJob};
use crate::product::Product;
use crate::write::first_accepted;

/// From a complete cluster to the next fault, at least.
const SETTLE: Duration = Duration::from_millis(500);

/// Time between two queries for the job's tasks.
const POLL: Duration = Duration::from_millis(10);

#[derive(Args)]
pub(crate) struct Options {
    /// How many times the leader vanishes, in each group.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    leaders: u32,
    /// How many times a TaskManager vanishes with its executor.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    taskmanagers: u32,
}

pub(crate) fn run(binary: &Path, runtime: &Runtime, options: &Options) -> Result<Report> {
    let _entered = runtime.enter();
    // One TaskManager is spare.
    let mut product = Product::start(binary, PARALLELISM as usize + 1)?;
    group::ensure_on_disk(product.cluster().dir())?;
    let (leader, _) = agreed_leader(runtime, &mut product)?;
    let mut job = ProbedJob::start(runtime, &mut product, leader)?;

    let mut report = Report::default();
    let ours = lose_leaders(runtime, &mut product, "Perennial", options.leaders)?;
    report.row(
        "leader SIGSTOP to first accepted write",
        "p50 ≤ 1 s",
        ours.to_string(),
        ours.p50() <= Duration::from_secs(1),
    );
    let (leader, _) = agreed_leader(runtime, &mut product)?;
    job.look(runtime, &mut product, leader)?;
    job.changes().report(&mut report);

    for (timers, kind) in [(Timers::TUNED, "similar timeouts"), (Timers::DEFAULT, "defaults")] {
        let name = format!("etcd {timers}, {kind}");
        let what = format!("{name}: leader SIGSTOP to first accepted write");
        if etcd::is_installed() {
            let theirs = lose_leaders(runtime, &mut Etcd::start(timers)?, &name, options.leaders)?;
            report.information(what, theirs.to_string());
        } else {
            report.unmeasured(what, "measured", etcd::INSTALL);
        }
    }

    let moved = repeat("TaskManager", options.taskmanagers, |pause| {
        sleep(pause);
        lose_taskmanager(runtime, &mut product, job.id())
    })?;
    let what = "TaskManager and executor SIGSTOP to all tasks running elsewhere";
    report.row(what, "max ≤ 10 s", moved.to_string(), moved.longest() <= Duration::from_secs(10));
    Ok(report)
}

/// Measures `rounds` times. Each round gets another pause before its fault, so that faults fall evenly between heartbeats.
fn repeat(name: &str, rounds: u32, mut measure: impl FnMut(Duration) -> Result<Duration>) -> Result<Samples> {
    let round = |round: u32| {
        // Multiples of the golden ratio spread evenly over a second, and over any shorter period.
        let pause = SETTLE + Duration::from_secs_f64((f64::from(round) * 0.618_034).fract());
        let took = measure(pause).with_context(|| format!("{name}, round {round}"))?;
        eprintln!("{name}, round {round} of {rounds}: {} ms", ms(took));
        Ok(took)
    };
    (1..=rounds).map(round).collect()
}

/// The times from stopping the leader to the first write that the other members accept.
fn lose_leaders(runtime: &Runtime, group: &mut dyn Group, name: &str, rounds: u32) -> Result<Samples> {
    repeat(name, rounds, |pause| {
        agreed_leader(runtime, group)?;
        sleep(pause);
        let victim = signal_leader(runtime, group, Signal::STOP)?;
        let survivors: Vec<_> = victim.survivors(group).into_iter().map(|(_, member)| member).collect();
        let took = runtime.block_on(first_accepted(&survivors, victim.at))?;
        group.process(victim.member)?.kill()?;
        restore(runtime, group, victim.member)?;
        Ok(took)
    })
}

/// The time from stopping a TaskManager and its executor until all tasks run without it.
fn lose_taskmanager(runtime: &Runtime, product: &mut Product, job: JobId) -> Result<Duration> {
    let (leader, _) = agreed_leader(runtime, product)?;
    let client = product.client(leader)?;
    let victim = runtime.block_on(hosts(&client, job, None))?.pop_first().context("the job has no tasks")?;
    let cluster = product.cluster();
    let index = (0..cluster.taskmanager_count())
        .find(|index| cluster.taskmanager(*index).is_ok_and(|process| process.name() == victim.0))
        .with_context(|| format!("{victim} is not in the cluster"))?;
    let process = cluster.take_taskmanager(index)?;
    let executors = descendants(process.pid());
    ensure!(!executors.is_empty(), "{victim} has no executor");
    process.signal(Signal::STOP)?;
    executors.into_iter().try_for_each(|pid| send_signal(pid, Signal::STOP))?;
    let stopped = Instant::now();
    runtime.block_on(hosts(&client, job, Some(&victim)))?;
    let took = stopped.elapsed();
    // Kills the executor too.
    drop(process);
    cluster.start_taskmanager(index)?;
    cluster.wait_ready()?;
    Ok(took)
}

/// Waits until all tasks run, none of them on `without`, and returns their TaskManagers.
async fn hosts(
    client: &DispatcherClient,
    job: JobId,
    without: Option<&TaskManagerId>,
) -> Result<BTreeSet<TaskManagerId>> {
    let running = async {
        loop {
            let tasks = client.ask(query::Job(job)).await?.context("the job is not known")?.executions;
            let all_run = tasks.iter().all(|task| task.state == ExecutionState::Running);
            let hosts: BTreeSet<_> = tasks.into_iter().filter_map(|task| task.taskmanager).collect();
            if all_run && without.is_none_or(|lost| !hosts.contains(lost)) {
                return Ok(hosts);
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(LIMIT, running).await.context("not all tasks run")?
}
