//! All machines of a cluster lose power at once while a job counts. Each machine has a disk of its own, and the cluster keeps the checkpoints.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, Report, send_signal, verify_exactly_once};
use rustix::process::Signal;
use serde_json::Value;

use super::JOBMANAGER_DISK_MB;
use crate::disk::{Disk, stand_still};
use crate::group::LIMIT;
use crate::interrupt::wait_for;
use crate::random::Random;

pub(super) const BAR: &str = "the job goes on from its newest checkpoint, output exact";

const MACHINES: [&str; 5] = ["jm-1", "jm-2", "jm-3", "tm-1", "tm-2"];

/// The state of each subtask is too large to ride in the metadata. What changes between two checkpoints is not.
const KEYS: &str = "40000";
const RATE: &str = "20000";

/// Checkpoints between two cuts, at least.
const CHECKPOINTS: usize = 20;

pub(super) fn cut(binary: &Path, root: &Path, cuts: u64, random: &mut Random, report: &mut Report) -> Result<()> {
    let disks: Result<Vec<Disk>> = MACHINES.iter().map(|name| Disk::create(root, name, JOBMANAGER_DISK_MB)).collect();
    let mut disks = disks?;
    // Declared after the disks: the processes are gone before these are unmounted.
    let mut cluster = ClusterBuilder::new(binary).jobmanagers(3).taskmanagers(2, 1).prepare()?;
    for (name, disk) in MACHINES.iter().zip(&disks) {
        std::os::unix::fs::symlink(disk.path(), cluster.dir().join(name))?;
    }
    switch_on(&mut cluster)?;
    let out = cluster.dir().join("out");
    let flags = ["-D", "execution.checkpointing.interval=100ms", "-D", "execution.checkpointing.incremental=true"];
    let args = ["--keys", KEYS, "--rate", RATE, "--out", &out.display().to_string()];
    let job = cluster.submit_with("exactly_once", 2, &flags, &args)?;
    let mut older = 0;
    for _ in 0..cuts {
        more_checkpoints(&cluster)?;
        std::thread::sleep(Duration::from_millis(random.within(0..1000)));
        cut_power(&mut cluster, &mut disks)?;
        // The logs of the processes lie beside the disks.
        let newest = cluster.completed_checkpoints()?.into_iter().max().unwrap_or_default();
        switch_on(&mut cluster)?;
        let restored = wait_for("the job to start from a checkpoint", LIMIT, || {
            let all = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
            all.pointer("/latest/restored/id").and_then(Value::as_u64).context("none is restored")
        })?;
        older += u64::from(restored < newest);
    }
    more_checkpoints(&cluster)?;
    cluster.run_cli(&["cancel", &job.job])?;
    cluster.wait_state(&job, "CANCELED", LIMIT)?;
    let (output, is_exact) = match verify_exactly_once(&out) {
        Ok(counted) => (format!("{} records, each once", counted.indices.len()), true),
        Err(error) => (format!("{error:#}"), false),
    };
    let seen = format!("{older} starts from an older checkpoint; {output}");
    report.row(format!("{cuts} power cuts of a cluster"), BAR, seen, older == 0 && is_exact);
    Ok(())
}

fn switch_on(cluster: &mut Cluster) -> Result<()> {
    (0..cluster.jobmanager_count()).try_for_each(|index| cluster.start_jobmanager(index))?;
    (0..cluster.taskmanager_count()).try_for_each(|index| cluster.start_taskmanager(index))?;
    cluster.wait_ready()
}

/// Ends all processes at one moment, and gives each machine what its disk had then.
fn cut_power(cluster: &mut Cluster, disks: &mut [Disk]) -> Result<()> {
    cluster.executors().into_iter().try_for_each(|executor| send_signal(executor, Signal::STOP))?;
    stand_still(&cluster.processes().collect::<Vec<_>>())?;
    let copies = disks.iter_mut().map(Disk::copy).collect::<Result<Vec<_>>>()?;
    (0..cluster.jobmanager_count()).try_for_each(|index| cluster.take_jobmanager(index)?.kill().map(drop))?;
    (0..cluster.taskmanager_count()).try_for_each(|index| cluster.kill_whole_taskmanager(index))?;
    for (disk, copy) in disks.iter_mut().zip(copies) {
        // An executor holds its files until it has ended.
        wait_for("the disk to be free", LIMIT, || disk.replace(copy.clone()))?;
    }
    Ok(())
}

fn more_checkpoints(cluster: &Cluster) -> Result<()> {
    let before = cluster.completed_checkpoints()?.len();
    wait_for("more checkpoints", LIMIT, || {
        let more = cluster.completed_checkpoints()?.len() - before;
        ensure!(more >= CHECKPOINTS, "{more} are completed");
        Ok(())
    })
}
