//! What shortens the pause after a TaskManager is lost. The heartbeat timeout is so long here that it cannot be the cause.

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, Submission, send_signal, wait_for};
use rustix::process::Signal;

use crate::checkpoints::{judge, more, submit};
use crate::members::{index_of, leader};
use crate::taskmanagers::subtasks;
use crate::{LIMIT, cluster};

const INTERVAL: [&str; 2] = ["-D", "execution.checkpointing.interval=200ms"];

fn without_heartbeat_timeout() -> ClusterBuilder {
    cluster().config("heartbeat.timeout", "10 min")
}

/// The default suspicion timeout would follow the heartbeat timeout, and be 48 s.
fn with_suspicion() -> ClusterBuilder {
    without_heartbeat_timeout().config("resourcemanager.suspicion-timeout", "3 s")
}

/// The index of a TaskManager that runs an executor.
fn working(cluster: &Cluster) -> Result<usize> {
    (0..cluster.taskmanager_count()).find(|index| !cluster.executors_on(*index).is_empty()).context("no executor runs")
}

/// Stops a TaskManager and its executors, and returns their process ids.
fn pause_machine(cluster: &mut Cluster, index: usize) -> Result<Vec<u32>> {
    let machine: Vec<u32> =
        cluster.executors_on(index).into_iter().chain([cluster.taskmanager(index)?.pid()]).collect();
    machine.iter().try_for_each(|pid| send_signal(*pid, Signal::STOP))?;
    Ok(machine)
}

/// Pauses the machine of the only job until the leader has suspected it, and has left the job there.
fn expect_suspicion_without_move(cluster: &mut Cluster) -> Result<()> {
    let silent = working(cluster)?;
    let machine = pause_machine(cluster, silent)?;
    let suspected = cluster.jobmanager(0)?.wait_said(&["is suspected to have failed", "moving_jobs=0"], LIMIT);
    machine.iter().try_for_each(|pid| send_signal(*pid, Signal::CONT))?;
    suspected
}

fn wait_running_without(cluster: &Cluster, job: &Submission, taskmanager: usize) -> Result<()> {
    let name = format!("tm-{}", taskmanager + 1);
    wait_for("every task to run on other TaskManagers", LIMIT, || {
        let seen = subtasks(cluster, job)?;
        ensure!(seen.iter().all(|(at, _, state)| *at != name && state == "RUNNING"), "{seen:?}");
        Ok(())
    })
}

#[test]
#[ignore = "slow: real processes"]
fn the_older_of_two_jobs_runs_in_the_slots_that_are_left() -> Result<()> {
    let mut cluster = without_heartbeat_timeout().taskmanagers(2, 2).start()?;
    let older = cluster.submit("idle", 2, &[])?;
    cluster.wait_state(&older, "RUNNING", LIMIT)?;
    let younger = cluster.submit("idle", 2, &[])?;
    cluster.wait_state(&younger, "RUNNING", LIMIT)?;

    cluster.kill_whole_taskmanager(0)?;
    wait_running_without(&cluster, &older, 0)?;
    cluster.wait_state(&younger, "RESTARTING", LIMIT)?;
    cluster.start_taskmanager(0)?;
    cluster.wait_state(&younger, "RUNNING", LIMIT)
}

#[test]
#[ignore = "slow: real processes"]
fn tasks_move_from_a_silent_taskmanager_to_a_spare_that_has_the_program() -> Result<()> {
    let mut cluster = with_suspicion().jobmanagers(3).taskmanagers(3, 1).start()?;
    let out = cluster.dir().join("out");
    let job = submit(&cluster, &out, &[&INTERVAL[..], &["-D", "restart-strategy.type=none"]].concat())?;
    more(&mut cluster, 2)?;
    (0..3).try_for_each(|index| cluster.taskmanager(index)?.wait_said(&["artifact fetched"], LIMIT))?;

    let silent = working(&cluster)?;
    let machine = pause_machine(&mut cluster, silent)?;
    wait_running_without(&cluster, &job, silent)?;
    more(&mut cluster, 2)?;
    machine.iter().try_for_each(|pid| send_signal(*pid, Signal::CONT))?;
    wait_for("the old tasks to be stopped", LIMIT, || {
        ensure!(cluster.executors_on(silent).is_empty(), "its executor runs");
        Ok(())
    })?;
    more(&mut cluster, 2)?;
    judge(&mut cluster, &job, &out)
}

#[test]
#[ignore = "slow: real processes"]
fn a_job_with_rare_checkpoints_does_not_move_on_suspicion_even_right_after_one() -> Result<()> {
    let mut cluster = with_suspicion().taskmanagers(2, 1).start()?;
    let job = cluster.submit_with("idle", 1, &["-D", "execution.checkpointing.interval=2h"], &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    (0..2).try_for_each(|index| cluster.taskmanager(index)?.wait_said(&["artifact fetched"], LIMIT))?;
    cluster.run_cli(&["checkpoint", &job.job])?;
    expect_suspicion_without_move(&mut cluster)
}

#[test]
#[ignore = "slow: real processes"]
fn a_taskmanager_that_crashes_with_the_leader_is_not_awaited() -> Result<()> {
    let mut cluster = without_heartbeat_timeout().jobmanagers(3).taskmanagers(2, 1).start()?;
    let job = cluster.submit_with("idle", 1, &INTERVAL, &[])?;
    more(&mut cluster, 5)?;
    let (lost, leads) = (working(&cluster)?, index_of(&leader(&cluster)?)?);
    // Stopped first, so that neither can react to the end of the other.
    cluster.taskmanager(lost)?.signal(Signal::STOP)?;
    cluster.jobmanager(leads)?.signal(Signal::STOP)?;
    cluster.executors_on(lost).into_iter().try_for_each(|pid| send_signal(pid, Signal::KILL))?;
    drop((cluster.take_taskmanager(lost)?, cluster.take_jobmanager(leads)?));
    wait_running_without(&cluster, &job, lost)
}

#[cfg(feature = "sql")]
mod large_state {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use perennial_tests::{remove_directory, write_atomically};
    use serde_json::Value;

    use super::*;
    use crate::checkpoint_files::files;
    use crate::programs::binary;

    /// With keys of 200 bytes, these take 4 MB of state.
    const KEYS: usize = 40_000;

    /// Adds an input file. The job writes the mark of each key that it has not seen before, unless the mark is negative.
    fn feed(directory: &Path, name: &str, rows: impl Iterator<Item = (usize, i64)>) -> Result<()> {
        let rows: String = rows.map(|(key, mark)| format!("{},{mark}\n", format!("{key:08}").repeat(25))).collect();
        write_atomically(directory.join(name), rows)
    }

    fn wait_marks(out: &Path, expected: &[i64]) -> Result<()> {
        wait_for("the marks of the new keys, and no others", LIMIT, || {
            let parts = files(out).into_iter().filter(|path| path.to_string_lossy().contains("/part-"));
            let text = parts.map(fs::read_to_string).collect::<Result<String, _>>()?;
            let mut marks = text.lines().map(str::parse).collect::<Result<Vec<i64>, _>>()?;
            marks.sort_unstable();
            ensure!(marks == expected, "{marks:?}");
            Ok(())
        })
    }

    /// The bytes that each completed checkpoint above this number has written.
    fn written_after(cluster: &Cluster, job: &str, checkpoint: u64) -> Result<BTreeSet<(u64, u64)>> {
        let all = cluster.rest(&format!("/jobs/{job}/checkpoints"))?;
        let history = all.get("history").and_then(Value::as_array).context("checkpoints have a history")?;
        let completed = history.iter().filter(|it| it["status"] == "COMPLETED");
        let sizes = completed.filter_map(|it| it["id"].as_u64().zip(it["checkpointed_size"].as_u64()));
        Ok(sizes.filter(|(id, _)| *id > checkpoint).collect())
    }

    /// Deploys the script under this job name, and returns the job's id.
    fn deploy(cluster: &Cluster, name: &str) -> Result<String> {
        let file = cluster.dir().join("marks.yaml");
        let fields = format!(
            "name: marks\nartifact: {}\nentry: sql\nfiles: [marks.sql]\narguments: [--file, marks.sql]\n\
             options: {{execution.checkpointing.interval: 100ms, pipeline.name: {name}}}\n",
            binary().display()
        );
        fs::write(&file, fields)?;
        cluster.run_cli(&["deploy", &file.to_string_lossy()])?;
        let overview = cluster.rest("/jobs/overview")?;
        let newest = overview
            .get("jobs")
            .and_then(Value::as_array)
            .and_then(|jobs| jobs.iter().max_by_key(|it| it["start-time"].as_u64()));
        Ok(newest.and_then(|job| job["jid"].as_str()).context("a job runs")?.to_owned())
    }

    #[test]
    #[ignore = "slow: real processes"]
    fn a_task_that_moves_or_is_upgraded_inherits_its_files_and_knows_every_key() -> Result<()> {
        let builder = ClusterBuilder::new(binary()).taskmanagers(2, 1);
        let mut cluster = builder.config("web.checkpoints.history", "1000").start()?;
        let (input, out) = (cluster.dir().join("in"), cluster.dir().join("out"));
        fs::create_dir(&input)?;
        feed(&input, "0.csv", (0..KEYS).map(|key| (key, -1)).chain([(KEYS, 0)]))?;
        let script = format!(
            "CREATE TABLE i (k STRING, mark BIGINT, pt AS PROCTIME())
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'source.monitor-interval' = '100ms');
            CREATE TABLE o (mark BIGINT)
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'sink.rolling-policy.rollover-interval' = '1ms');
            INSERT INTO o SELECT mark FROM (SELECT mark, ROW_NUMBER() OVER (PARTITION BY k ORDER BY pt) AS n FROM i)
            WHERE n = 1 AND mark >= 0",
            input.display(),
            out.display()
        );
        fs::write(cluster.dir().join("marks.sql"), script)?;
        let job = deploy(&cluster, "first")?;
        wait_marks(&out, &[0])?;
        let lost = working(&cluster)?;
        let home = cluster.dir().join(format!("tm-{}", lost + 1));
        wait_for("the checkpoint's files to become runs", LIMIT, || {
            let local = files(&home).into_iter().filter(|path| path.extension().is_some_and(|it| it == "state"));
            let (runs, others): (Vec<_>, Vec<_>) = local.partition(|path| path.to_string_lossy().contains("-run"));
            let bytes = others.iter().map(|path| Ok(fs::metadata(path)?.len())).sum::<Result<u64>>()?;
            ensure!(!runs.is_empty() && bytes < 100_000, "{bytes} bytes in {others:?}");
            Ok(())
        })?;

        let (before, _) = written_after(&cluster, &job, 0)?.pop_last().context("a checkpoint is complete")?;
        cluster.kill_whole_taskmanager(lost)?;
        remove_directory(home)?;
        feed(&input, "1.csv", (0..KEYS).step_by(100).map(|key| (key, 9)).chain([(KEYS + 1, 1)]))?;
        wait_marks(&out, &[0, 1])?;
        more(&mut cluster, 12)?;
        let written = written_after(&cluster, &job, before)?;
        ensure!(written.iter().all(|(_, bytes)| *bytes < 1 << 20), "{written:?}");

        let upgraded = deploy(&cluster, "second")?;
        let written = written_after(&cluster, &upgraded, 0)?;
        ensure!(!written.is_empty() && written.iter().all(|(_, bytes)| *bytes < 1 << 20), "{written:?}");
        feed(&input, "2.csv", (0..KEYS).map(|key| (key, 9)).chain([(KEYS + 2, 2)]))?;
        wait_marks(&out, &[0, 1, 2])
    }
}
