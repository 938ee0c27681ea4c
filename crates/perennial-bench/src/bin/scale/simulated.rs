//! Real JobManagers with TaskManagers that only speak the protocol: what a wide job costs the leader.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial_tests::fake_taskmanager::{Attached, FakeTaskManager};
use perennial_tests::{Cluster, ClusterBuilder, Process, Report, usage_of};
use perennial_types::{
    ExecutionAttemptId, JobId, KeyGroupRange, MaxParallelism, OperatorId, OperatorSnapshot, StateFile, TaskSnapshot,
    VertexId,
};

use crate::Size;
use crate::job::{Load, Shape, UIDS};
use crate::meter::{Meter, megabytes};
use crate::running::{Job, TIMEOUT, footprint, poll};

const ADOPTION_CPU_SECONDS_MAX: f64 = 1.0;
const STEADY_TIME: Duration = Duration::from_secs(3);

/// The state of each subtask, about as large as the position of a source, and its CRC-32.
const STATE: [u8; 36] = [1; 36];
const STATE_CRC: u32 = 0x5913_7a2c;

pub(crate) fn measure(cluster: ClusterBuilder, size: Size, report: &mut Report) -> Result<()> {
    let mut cluster = cluster.jobmanagers(3).taskmanagers(0, 1).start()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let _entered = runtime.enter();
    // The leader probes the data port of a TaskManager whose connection broke.
    let data_port = TcpListener::bind("127.0.0.1:0")?;
    let data_address = data_port.local_addr()?.to_string();
    let taskmanagers: Vec<_> = (1..=size.taskmanagers)
        .map(|number| FakeTaskManager::new(format!("tm-{number}").leak(), size.slots))
        .map(|fake| {
            fake.with_heartbeats()
                .with_metrics()
                .with_snapshots(move |task| snapshot(task, size.parallelism()))
                .with_data_address(&data_address)
        })
        .collect();
    let attach_all = |address| taskmanagers.iter().map(|fake| fake.attach(address)).collect();
    let addresses = cluster.rpc_addresses();
    let mut connections: Vec<Vec<Attached>> = addresses.iter().map(attach_all).collect();
    wait_for_all("to register", &taskmanagers, |fake| fake.registrations() > 0)?;

    let (leader, epoch) = cluster.leader(TIMEOUT)?;
    let pid = cluster.jobmanager(leader)?.pid();
    let meter = Meter { senders: vec![pid], receivers: vec![std::process::id()] };
    let shape = Shape { parallelism: size.parallelism(), load: Load::Light, watermark_interval: None };
    let (job, deployment) = meter.measure(|| Job::start(&cluster, shape))?;
    report.information("leader: submission and deployment", deployment.to_string());
    // A job takes a checkpoint when it starts. That one must not overlap the next measurements.
    job.checkpoint(&cluster)?;
    report.information("leader: one second of metrics and heartbeats", meter.rate(STEADY_TIME)?.to_string());

    let id: JobId = job.submission.job.parse()?;
    report.information("leader: checkpoint", meter.measure(|| job.checkpoint(&cluster))?.1.to_string());

    let ((), restart) = meter.measure(|| {
        runtime.block_on(taskmanagers.first().context("there is no TaskManager")?.lose_executor(id));
        wait_for_all("to restart", &taskmanagers, |fake| fake.running(id).iter().any(|task| task.attempt > 0))?;
        job.wait_running(&cluster)
    })?;
    report.information("leader: restart from the checkpoint", restart.to_string());
    let peak = megabytes(usage_of(pid)?.peak_rss_kib);
    report.information("leader", format!("{}; at most {peak:.0} MB resident", footprint(&[pid])?));
    let (_, attempts) = job.attempts(&cluster)?;
    ensure!(
        cluster.leader(TIMEOUT)? == (leader, epoch),
        "the leader changed during the measurements; on a busy machine, raise jobmanager.raft.election-timeout.min and .max"
    );

    fail_over(&mut cluster, leader, connections.remove(leader), &job, report)?;
    job.checkpoint(&cluster)?;
    job.report_adoption(&cluster, &attempts, report)
}

/// Kills the leader, and reports the CPU time of its successor until all tasks are adopted.
fn fail_over(
    cluster: &mut Cluster,
    leader: usize,
    connections: Vec<Attached>,
    job: &Job,
    report: &mut Report,
) -> Result<()> {
    let mut leader = cluster.take_jobmanager(leader)?;
    let usages = || cluster.processes().map(Process::usage).collect::<Result<Vec<_>>>();
    let before = usages()?;
    let start = Instant::now();
    leader.kill()?;
    // Simulated TaskManagers would reconnect without back-off.
    drop(connections);
    job.wait_running(cluster)?;
    // The new leader is the busier of the two survivors.
    let cpu =
        usages()?.iter().zip(before).map(|(after, before)| after.cpu_seconds - before.cpu_seconds).fold(0.0, f64::max);
    report.row(
        "leader killed: CPU time of the new leader until all tasks are adopted",
        format!("≤ {ADOPTION_CPU_SECONDS_MAX} s"),
        format!("{cpu:.2} s, in {:.2} s", start.elapsed().as_secs_f64()),
        cpu <= ADOPTION_CPU_SECONDS_MAX,
    );
    Ok(())
}

fn wait_for_all(what: &str, taskmanagers: &[FakeTaskManager], holds: impl Fn(&FakeTaskManager) -> bool) -> Result<()> {
    poll(&format!("all TaskManagers {what}"), || {
        let count = taskmanagers.iter().filter(|fake| holds(fake)).count();
        ensure!(count == taskmanagers.len(), "{count} did");
        Ok(())
    })
}

/// A source has union state, as Kafka's offsets are. The other vertices have a small keyed file.
fn snapshot(task: ExecutionAttemptId, parallelism: u32) -> TaskSnapshot {
    let [source, ..] = UIDS;
    let uids = UIDS.into_iter().filter(|uid| VertexId::from(OperatorId::of_uid(uid)) == task.vertex);
    let operators = uids.map(|uid| {
        let operator = OperatorId::of_uid(uid);
        let mut state =
            OperatorSnapshot { operator, keyed: Vec::new(), list: Vec::new(), union_list: Vec::new(), broadcast: None };
        if uid == source {
            state.union_list.push(STATE.to_vec());
        } else {
            state.keyed.push(StateFile {
                name: format!("{uid}-{}", task.subtask),
                shared: false,
                bytes: STATE.len() as u64,
                crc: STATE_CRC,
                key_groups: Some(KeyGroupRange::of_subtask(
                    task.subtask,
                    MaxParallelism::default_for(parallelism),
                    parallelism,
                )),
                digest: None,
                packed: None,
                inline: Some(STATE.to_vec()),
            });
        }
        state
    });
    TaskSnapshot { operators: operators.collect(), ..TaskSnapshot::default() }
}
