//! State survives: what was counted is counted once, whatever is killed.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_examples::{event_timers, window_count};
use perennial_tests::{Cluster, Flow, Held, Submission, send_signal, verify_exactly_once, wait_for, write_atomically};
use rustix::process::Signal;

use crate::checkpoint_files::files;
use crate::golden::sorted_lines;
use crate::taskmanagers::subtasks;
use crate::{LIMIT, cluster, fast_tier, stall_tolerant_cluster, sustainable_rate};

const KEYS: u64 = 1000;

/// Starts the job whose output shows whether each record counted once. It runs until it is cancelled.
pub(crate) fn submit(cluster: &Cluster, out: &Path, options: &[&str]) -> Result<Submission> {
    submit_with(cluster, out, options, KEYS)
}

pub(crate) fn submit_with(cluster: &Cluster, out: &Path, options: &[&str], keys: u64) -> Result<Submission> {
    let out = out.display().to_string();
    let keys = keys.to_string();
    cluster.submit_with("exactly_once", 2, options, &["--keys", &keys, "--rate", sustainable_rate(), "--out", &out])
}

/// Numbers of the checkpoints that some JobManager has completed, each once, in order.
fn completed(cluster: &mut Cluster) -> Result<Vec<u64>> {
    let mut numbers = logged(cluster, "checkpoint=")?;
    numbers.sort_unstable();
    Ok(numbers)
}

/// What the JobManagers say of completed checkpoints in this field, in the order of each.
fn logged(cluster: &mut Cluster, field: &str) -> Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for jobmanager in 0..cluster.jobmanager_count() {
        // One that was killed says nothing more.
        let Ok(process) = cluster.jobmanager(jobmanager) else { continue };
        let log = process.log();
        for line in log.lines().filter(|line| line.contains("checkpoint completed")) {
            let (_, rest) = line.split_once(field).with_context(|| line.to_owned())?;
            numbers.push(rest.split_whitespace().next().unwrap_or_default().parse()?);
        }
    }
    Ok(numbers)
}

/// Waits until `count` more checkpoints are completed.
pub(crate) fn more(cluster: &mut Cluster, count: usize) -> Result<()> {
    let before = completed(cluster)?.len();
    wait_for("more checkpoints", LIMIT, || {
        let numbers = completed(cluster)?;
        ensure!(numbers.len() >= before + count, "{numbers:?}");
        Ok(())
    })
}

pub(crate) fn kill_executor(cluster: &Cluster) -> Result<()> {
    let executor = *cluster.executors().first().context("an executor runs")?;
    send_signal(executor, Signal::KILL)
}

fn wait_restarts(cluster: &Cluster, job: &Submission, count: u64) -> Result<()> {
    wait_for("the job to be RUNNING again", LIMIT, || {
        let (state, restarts) = cluster.state_and_restarts(job)?;
        ensure!(state == "RUNNING" && restarts == count, "it is {state}, restarted {restarts} times");
        Ok(())
    })
}

/// Cancels the job and judges what it has finished.
pub(crate) fn judge(cluster: &mut Cluster, job: &Submission, out: &Path) -> Result<()> {
    judge_keys(cluster, job, out, KEYS)
}

pub(crate) fn judge_keys(cluster: &mut Cluster, job: &Submission, out: &Path, keys: u64) -> Result<()> {
    // A running job writes faster than its output can be verified, so the wait only counts each key's first line.
    wait_for("output of every key", LIMIT, || {
        let mut first_lines = 0;
        for path in files(out) {
            if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("part-")) {
                first_lines += std::fs::read_to_string(path)?.matches(",1,").count() as u64;
            }
        }
        ensure!(first_lines >= keys, "{first_lines} keys");
        Ok(())
    })?;
    cluster.run_cli(&["cancel", &job.job])?;
    cluster.wait_state(job, "CANCELED", LIMIT)?;
    let counted = verify_exactly_once(out)?.keys.len() as u64;
    ensure!(counted == keys, "{counted} keys");
    let numbers = completed(cluster)?;
    ensure!(numbers.windows(2).all(|pair| pair.first() < pair.last()), "a number was used twice: {numbers:?}");
    Ok(())
}

/// The executor is killed, its tasks run again from the newest checkpoint, and of all that is finished every count of every key
/// is there once.
#[test]
#[ignore = "slow: real processes"]
fn an_executor_that_is_killed_loses_and_repeats_nothing() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let out = cluster.dir().join("out");
    let job = submit(&cluster, &out, &["-D", "execution.checkpointing.interval=200ms"])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    for kill in 1..=2 {
        kill_executor(&cluster)?;
        wait_restarts(&cluster, &job, kill)?;
        more(&mut cluster, 2)?;
    }
    judge(&mut cluster, &job, &out)
}

/// Checkpoints that have what has changed: their bytes follow the change, what is restored is all there was, and the directory holds
/// what the newest needs and little more, though an executor dies in the middle of it.
#[test]
#[ignore = "slow: real processes"]
fn incremental_checkpoints_are_small_and_whole() -> Result<()> {
    const KEYS: u64 = 20_000;
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let out = cluster.dir().join("out");
    let checkpoints = cluster.dir().join("checkpoints");
    let directory = format!("execution.checkpointing.dir={}", checkpoints.display());
    let (interval, incremental) =
        ("execution.checkpointing.interval=200ms", "execution.checkpointing.incremental=true");
    let options = ["-D", interval, "-D", incremental, "-D", &directory];
    // At the usual rate, half of the keys change between two checkpoints when the CPUs are busy.
    let arguments = ["--keys", &KEYS.to_string(), "--rate", "4000", "--out", &out.display().to_string()];
    let job = cluster.submit_with("exactly_once", 2, &options, &arguments)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    wait_for("checkpoints much smaller than the state", LIMIT, || {
        let all = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
        let history = all["history"].as_array().context("checkpoints have a history")?;
        let completed = history.iter().filter(|it| it["status"] == "COMPLETED");
        let mut sizes = completed.filter_map(|it| it["checkpointed_size"].as_u64().zip(it["state_size"].as_u64()));
        ensure!(sizes.any(|(written, whole)| written < whole / 3), "{history:?}");
        Ok(())
    })?;
    kill_executor(&cluster)?;
    wait_restarts(&cluster, &job, 1)?;
    more(&mut cluster, 3)?;
    wait_for("files that nobody needs to be deleted", LIMIT, || {
        let names = |path: &Path| -> Result<Vec<String>> {
            std::fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().display().to_string())).collect()
        };
        let directory = checkpoints.join(&job.job);
        let (all, shared) = (names(&directory)?, names(&directory.join("shared"))?);
        // One is kept and one may be on its way; of each of two subtasks ten files at most, and one that is written.
        ensure!(all.len() <= 3 && shared.len() <= 22, "{all:?} {shared:?}");
        ensure!(!shared.iter().any(|name| name.contains("-0-0-1.")), "of the attempt before: {shared:?}");
        Ok(())
    })?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// The state is ten times as large as its memory. It goes through checkpoints that the cluster keeps, the loss of its executor, and a savepoint
/// into a job of another parallelism.
#[test]
#[ignore = "slow: real processes"]
fn state_larger_than_memory_loses_and_repeats_nothing() -> Result<()> {
    const KEYS: u64 = 20_000;
    let mut cluster = cluster().taskmanagers(1, 3).config("taskmanager.memory.managed.size", "60 kb").start()?;
    let out = cluster.dir().join("out");
    let options = ["-D", "execution.checkpointing.interval=200ms", "-D", "execution.checkpointing.incremental=true"];
    let job = submit_with(&cluster, &out, &options, KEYS)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    wait_for("keys to come back from the disk", LIMIT, || {
        let shown = cluster.run_cli(&["job", "metrics", &job.job])?;
        let values = |metric: &'static str| {
            let lines = shown.lines().filter(move |line| line.contains(metric));
            lines.filter_map(|line| line.split_whitespace().next_back()?.parse::<f64>().ok())
        };
        ensure!(values("stateDiskReadsPerRecord").any(|reads| reads > 0.0), "{shown}");
        ensure!(values("stateMemoryLimitBytes").eq([20480.0; 2]), "each of three slots has a third: {shown}");
        Ok(())
    })?;
    let (_, listed) = cluster.rest_of(0, "/taskmanagers")?;
    ensure!(listed.matches(r#""managedMemory":61440"#).count() == 2, "as hardware and as an option: {listed}");
    more(&mut cluster, 2)?;
    kill_executor(&cluster)?;
    wait_restarts(&cluster, &job, 1)?;
    more(&mut cluster, 2)?;
    let stopped = cluster.run_cli(&["stop", &job.job])?;
    let savepoint = stopped.lines().find_map(|line| Some(line.split_once("Path: ")?.1.trim())).context("a path")?;
    let copy = cluster.dir().join("copy").display().to_string();
    cluster.run_cli(&["savepoint", "get", savepoint, &copy])?;
    let arguments = ["--keys", &KEYS.to_string(), "--rate", "20000", "--out", &out.display().to_string()];
    let job = cluster.submit_with("exactly_once", 3, &[&options[..], &["-s", &copy]].concat(), &arguments)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 6)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// The other machine has none of the runs. Its tasks read them through their TaskManager, and then take checkpoints of their own.
#[test]
#[ignore = "slow: real processes"]
fn state_on_disk_goes_on_at_another_machine() -> Result<()> {
    const KEYS: u64 = 500_000;
    let mut cluster = cluster().taskmanagers(2, 2).config("taskmanager.memory.managed.size", "300 kb").start()?;
    // The spare starts only just before the loss, so that it prefetches nothing.
    cluster.take_taskmanager(1)?.kill()?;
    wait_for("the spare to be gone", LIMIT, || {
        ensure!(cluster.rest("/overview")?["taskmanagers"] == 1);
        Ok(())
    })?;
    let out = cluster.dir().join("out");
    let options = ["-D", "execution.checkpointing.interval=200ms", "-D", "execution.checkpointing.incremental=true"];
    let job = submit_with(&cluster, &out, &options, KEYS)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    wait_for("a run that is too large to be copied at once", 3 * LIMIT, || {
        let mut runs = files(&cluster.dir().join("tm-1/checkpoints"));
        runs.retain(|path| path.to_string_lossy().contains("-run"));
        let large = runs.iter().filter_map(|path| std::fs::read(path).ok()).find(|run| run.len() > 256 << 10);
        ensure!(large.context("all runs are small")?.starts_with(b"PRNR\x02"), "a new cluster has packed runs");
        Ok(())
    })?;
    more(&mut cluster, 2)?;
    cluster.start_taskmanager(1)?;
    cluster.wait_ready()?;
    cluster.kill_whole_taskmanager(0)?;
    wait_restarts(&cluster, &job, 1)?;
    more(&mut cluster, 2)?;
    let log = cluster.taskmanager(1)?.log();
    ensure!(log.lines().any(|line| line.contains("relayed=") && !line.contains("relayed=0")), "{log}");
    kill_executor(&cluster)?;
    wait_restarts(&cluster, &job, 2)?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// Watermarks and checkpoints come while the timers of a restore are still being downloaded. So do a savepoint, a stop and the end of the input.
#[test]
#[ignore = "slow: real processes"]
fn timers_and_sessions_on_disk_fire_once_through_restores() -> Result<()> {
    const COUNT: u64 = 400_000;
    const KEYS: u64 = 100_000;
    let jobs = [("event_timers", event_timers::expected as fn(_, _) -> _), ("window_count", window_count::expected)];
    for (name, expected) in jobs {
        let mut cluster = cluster().taskmanagers(2, 2).config("taskmanager.memory.managed.size", "3 mb").start()?;
        let (out, count, keys) = (cluster.dir().join("out").display().to_string(), COUNT.to_string(), KEYS.to_string());
        // At this rate the input lasts longer than any wait of the test may.
        let arguments = ["--count", &count, "--keys", &keys, "--delay", "60", "--out", &out, "--rate", "5000"];
        let options =
            ["-D", "execution.checkpointing.interval=200ms", "-D", "execution.checkpointing.incremental=true"];
        let job = cluster.submit_with(name, 2, &options, &arguments)?;
        wait_for("the first timers to fire", LIMIT, || {
            ensure!(!sorted_lines(Path::new(&out))?.is_empty(), "there is no output");
            Ok(())
        })?;
        kill_executor(&cluster)?;
        wait_restarts(&cluster, &job, 1)?;
        more(&mut cluster, 1)?;
        cluster.kill_whole_taskmanager(usize::from(cluster.executors_on(0).is_empty()))?;
        wait_restarts(&cluster, &job, 2)?;
        cluster.run_cli(&["savepoint", &job.job])?;
        let stopped = cluster.run_cli(&["stop", &job.job])?;
        let savepoint = stopped.lines().find_map(|line| Some(line.split_once("Path: ")?.1.trim())).context("a path")?;
        let job = cluster.submit_with(name, 1, &[&options[..], &["-s", savepoint]].concat(), &arguments[..8])?;
        cluster.wait_state(&job, "FINISHED", 3 * LIMIT)?;
        let (lines, expected) = (sorted_lines(Path::new(&out))?, expected(COUNT, KEYS));
        ensure!(lines == expected, "{name} has {} lines, and {} are expected", lines.len(), expected.len());
    }
    Ok(())
}

/// The leader is killed between checkpoints and the tasks do not notice; the next leader goes on with the numbers, and an executor
/// that is killed later goes on from a checkpoint of either.
#[test]
fn checkpoints_go_on_under_the_next_leader() -> Result<()> {
    let _exclusive = fast_tier();
    let mut cluster = stall_tolerant_cluster().jobmanagers(3).taskmanagers(2, 2).start()?;
    let out = cluster.dir().join("out");
    let job = submit(&cluster, &out, &["-D", "execution.checkpointing.interval=200ms"])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    for _ in 0..2 {
        let (leader, _) = cluster.leader(LIMIT)?;
        cluster.jobmanager(leader)?.kill()?;
        more(&mut cluster, 2)?;
        wait_restarts(&cluster, &job, 0)?;
        cluster.start_jobmanager(leader)?;
        cluster.wait_ready()?;
    }
    kill_executor(&cluster)?;
    wait_restarts(&cluster, &job, 1)?;
    more(&mut cluster, 2)?;
    judge(&mut cluster, &job, &out)
}

/// Each subtask is a region. When the executor of one is killed, that one runs again from the newest checkpoint; the other one
/// stays at its first attempt, and what both have written is exact.
#[test]
#[ignore = "slow: real processes"]
fn a_region_starts_again_from_a_checkpoint_and_the_others_do_not_notice() -> Result<()> {
    let mut cluster = cluster().taskmanagers(2, 1).start()?;
    let out = cluster.dir().join("out");
    let out_text = out.display().to_string();
    let options = ["-D", "execution.checkpointing.interval=200ms"];
    let args = ["--apart", "--keys", "2", "--rate", "20000", "--out", &out_text];
    let job = cluster.submit_with("exactly_once", 2, &options, &args)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    for kill in 1..=2 {
        for pid in cluster.executors_on(1) {
            send_signal(pid, Signal::KILL)?;
        }
        wait_restarts(&cluster, &job, kill)?;
        let expect = |(taskmanager, attempt, state): &(String, u64, String)| {
            state == "RUNNING" && *attempt == if taskmanager == "tm-2" { kill } else { 0 }
        };
        // The job runs as long as one of its regions does.
        wait_for("the region to run again, and only that one", LIMIT, || {
            let seen = subtasks(&cluster, &job)?;
            ensure!(seen.len() == 2 && seen.iter().all(expect), "{seen:?}");
            Ok(())
        })?;
        more(&mut cluster, 2)?;
    }
    cluster.run_cli(&["cancel", &job.job])?;
    cluster.wait_state(&job, "CANCELED", LIMIT)?;
    let counted = verify_exactly_once(&out)?;
    ensure!(counted.keys.len() == 2 && counted.indices.len() > 1000, "{:?}", counted.keys);
    Ok(())
}

/// Everything that is written has to be committed by a checkpoint, the last of it too: it is taken as soon as all inputs have ended,
/// however long the interval is. Killed and led anew meanwhile, the job still ends by itself with all of it, once.
#[test]
#[ignore = "slow: real processes"]
fn a_bounded_job_ends_with_a_last_checkpoint_and_all_of_its_output() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(2, 2).start()?;
    let submit = |cluster: &Cluster, name: &str, interval: &str, count: u64, more: &[&str]| -> Result<_> {
        let (out, count) = (cluster.dir().join(name), count.to_string());
        let interval = format!("execution.checkpointing.interval={interval}");
        let args = ["--keys", "100", "--count", &count, "--out", &out.display().to_string()];
        let job = cluster.submit_with("exactly_once", 2, &["-D", &interval], &[&args[..], more].concat())?;
        Ok((job, out))
    };
    let ends = |cluster: &mut Cluster, job: &Submission, out: &Path, count: u64| -> Result<()> {
        cluster.wait_state(job, "FINISHED", LIMIT)?;
        let counted = verify_exactly_once(out)?;
        ensure!(counted.indices.len() as u64 == count && counted.hidden.is_empty(), "{:?}", counted.hidden);
        Ok(())
    };
    let (job, out) = submit(&cluster, "quick", "1h", 100_000, &[])?;
    ends(&mut cluster, &job, &out, 100_000)?;

    let (job, out) = submit(&cluster, "killed", "100ms", 60_000, &["--rate", "20000"])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    kill_executor(&cluster)?;
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.jobmanager(leader)?.kill()?;
    cluster.start_jobmanager(leader)?;
    ends(&mut cluster, &job, &out, 60_000)
}

/// How far the output of each of two sources is, finished or not: their records have even and odd indices.
fn furthest(out: &Path) -> Result<[u64; 2]> {
    let mut furthest = [0, 0];
    for entry in std::fs::read_dir(out)? {
        // One that is renamed meanwhile is found the next time.
        let Ok(text) = std::fs::read_to_string(entry?.path()) else { continue };
        let indices = text.lines().filter_map(|line| line.rsplit_once(',')?.1.parse::<u64>().ok());
        for index in indices {
            let of = if index % 2 == 0 { &mut furthest[0] } else { &mut furthest[1] };
            *of = index.max(*of);
        }
    }
    Ok(furthest)
}

/// The leader dies when it has told one TaskManager of two to take a checkpoint, and nobody can lead after it. The barriers of the other
/// one's source will never come, and nobody is there to say so: the tasks go on all the same, and when there is a leader again so
/// do the checkpoints.
#[test]
#[ignore = "slow: real processes"]
fn tasks_without_a_leader_do_not_wait_for_a_checkpoint_it_began() -> Result<()> {
    let points = tempfile::tempdir()?;
    let mut cluster = cluster()
        .jobmanagers(3)
        .taskmanagers(2, 1)
        .environment("PERENNIAL_CRASH_POINTS", points.path())
        .proxied()
        .start()?;
    let out = cluster.dir().join("out");
    let job = submit(&cluster, &out, &["-D", "execution.checkpointing.interval=1s"])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let (leader, _) = cluster.leader(LIMIT)?;
    let follower = (leader + 1) % 3;
    drop(cluster.take_jobmanager(follower)?);
    more(&mut cluster, 1)?;

    // The second TaskManager answers the ping, and its trigger is still on the way when the leader dies.
    let name = format!("jm-{}", leader + 1);
    cluster.proxy()?.set(&name, "tm-2", Flow::Delay(Duration::from_secs(1)));
    write_atomically(points.path().join("triggered"), "1")?;
    wait_for("the leader to die in the middle of a checkpoint", LIMIT, || {
        ensure!(cluster.jobmanager(leader)?.check_alive().is_err(), "it lives");
        Ok(())
    })?;
    drop(cluster.take_jobmanager(leader)?);
    cluster.proxy()?.between(&name, "tm-2", Flow::Cut);
    for _ in 0..2 {
        let before = furthest(&out)?;
        wait_for("the records of both sources to be counted", LIMIT, || {
            let now = furthest(&out)?;
            ensure!(before.iter().zip(now).all(|(before, now)| now > before + 20_000), "from {before:?} to {now:?}");
            Ok(())
        })?;
    }

    cluster.proxy()?.heal(Held::IsReset);
    cluster.start_jobmanager(leader)?;
    cluster.start_jobmanager(follower)?;
    cluster.wait_ready()?;
    more(&mut cluster, 2)?;
    wait_restarts(&cluster, &job, 0)?;
    judge(&mut cluster, &job, &out)
}

/// Indices of the records that are finished, each once.
fn finished(out: &Path) -> Result<BTreeSet<u64>> {
    let mut finished = BTreeSet::new();
    for entry in std::fs::read_dir(out)? {
        let path = entry?.path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("part-")) {
            for line in std::fs::read_to_string(&path)?.lines() {
                let (_, index) = line.rsplit_once(',').with_context(|| line.to_owned())?;
                finished.insert(index.parse()?);
            }
        }
    }
    Ok(finished)
}

/// Barriers hold nobody up: one TaskManager of two does not hear that a checkpoint is to be taken, and the records of both sources are
/// counted all the same. After a kill nothing is lost, though some may be counted twice.
#[test]
#[ignore = "slow: real processes"]
fn at_least_once_nobody_waits_for_barriers_and_nothing_is_lost() -> Result<()> {
    const COUNT: u64 = 300_000;
    // The TaskManager that hears no trigger must stay registered.
    let (timeout, mode) = (("heartbeat.timeout", "1min"), "execution.checkpointing.mode=AT_LEAST_ONCE");
    let mut cluster = cluster().taskmanagers(2, 1).config(timeout.0, timeout.1).proxied().start()?;
    let out = cluster.dir().join("out");
    let (path, count) = (out.display().to_string(), COUNT.to_string());
    let args = ["--keys", "1000", "--rate", "20000", "--count", &count, "--out", &path];
    let options = ["-D", "execution.checkpointing.interval=500ms", "-D", mode];
    let job = cluster.submit_with("exactly_once", 2, &options, &args)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 1)?;

    cluster.proxy()?.set("jm-1", "tm-2", Flow::Hold);
    let (before, begun) = (completed(&mut cluster)?.len(), furthest(&out)?);
    wait_for("the records of both sources to be counted for some intervals", LIMIT, || {
        let now = furthest(&out)?;
        ensure!(begun.iter().zip(now).all(|(begun, now)| now > begun + 40_000), "from {begun:?} to {now:?}");
        Ok(())
    })?;
    let meanwhile = completed(&mut cluster)?.len() - before;
    ensure!(meanwhile <= 1, "{meanwhile} checkpoints were completed without a TaskManager");
    cluster.proxy()?.heal(Held::Arrives);
    more(&mut cluster, 1)?;

    kill_executor(&cluster)?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    let finished = finished(&out)?;
    ensure!(finished.into_iter().eq(0..COUNT), "some of {COUNT} records are lost");
    Ok(())
}
