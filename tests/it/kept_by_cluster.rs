//! The cluster keeps its jobs' checkpoints itself. No two machines share a directory here, and any of them may burn.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use perennial_tests::{
    Cluster, Submission, is_artifact, needs, remove_directory, send_signal, verify_exactly_once, wait_for,
};
use rustix::process::Signal;
use serde_json::Value;

use crate::checkpoint_files::files;
use crate::checkpoints::{judge_keys, kill_executor, more, submit_with};
use crate::members::{index_of, leader};
use crate::{LIMIT, cluster};

/// The state of each of two subtasks takes some hundred kilobytes of memory.
const KEYS: u64 = 20_000;

const INTERVAL: [&str; 2] = ["-D", "execution.checkpointing.interval=200ms"];

/// Number of the newest checkpoint, and of the one that the job has started from last.
fn checkpoints(cluster: &Cluster, job: &Submission) -> Result<(u64, Option<u64>)> {
    let all = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let number = |kind: &str| all.pointer(&format!("/latest/{kind}/id")).and_then(Value::as_u64);
    Ok((number("completed").with_context(|| all.to_string())?, number("restored")))
}

/// Waits until the job runs again, from this checkpoint or a later one.
fn wait_restored(cluster: &Cluster, job: &Submission, newest: u64) -> Result<()> {
    wait_for("the job to go on from its newest checkpoint", LIMIT, || {
        let (state, restarts) = cluster.state_and_restarts(job)?;
        let (_, restored) = checkpoints(cluster, job)?;
        ensure!(state == "RUNNING" && restored >= Some(newest), "{state}, {restarts} restarts, from {restored:?}");
        Ok(())
    })
}

/// A machine with a TaskManager and one with a JobManager burn in turn, the leader's among them, then all lose power at once. Each time the job
/// goes on from its newest checkpoint, and its output is exact.
#[test]
#[ignore = "slow: real processes"]
fn any_machine_may_be_lost_with_its_disk() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(2, 1).start()?;
    let out = cluster.dir().join("out");
    let job = submit_with(
        &cluster,
        &out,
        &[&INTERVAL[..], &["-D", "execution.checkpointing.incremental=true"]].concat(),
        KEYS,
    )?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 3)?;
    let said = cluster.run_cli(&["job", "get", &job.job])?;
    ensure!(said.contains(&format!("cluster:/{}", job.job)), "{said}");
    for round in 0..2 {
        let (newest, _) = checkpoints(&cluster, &job)?;
        drop(cluster.take_taskmanager(round)?);
        remove_directory(cluster.dir().join(format!("tm-{}", round + 1)))?;
        cluster.start_taskmanager(round)?;
        wait_restored(&cluster, &job, newest)?;
        more(&mut cluster, 2)?;

        let leads = index_of(&leader(&cluster)?)?;
        let lost = if round == 0 { (leads + 1) % 3 } else { leads };
        let (name, restarts) = (format!("jm-{}", lost + 1), cluster.state_and_restarts(&job)?.1);
        drop(cluster.take_jobmanager(lost)?);
        fs::remove_dir_all(cluster.dir().join(&name))?;
        wait_for("its place to be given to an empty one", LIMIT, || cluster.run_cli(&["member", "replace", &name]))?;
        cluster.start_jobmanager(lost)?;
        wait_for("a group that is well", LIMIT, || cluster.run_cli(&["raft", "autopilot", "state"]))?;
        more(&mut cluster, 2)?;
        let after = cluster.state_and_restarts(&job)?;
        ensure!(after == ("RUNNING".to_owned(), restarts), "a JobManager's loss is no news to the job: {after:?}");
    }

    let (newest, _) = checkpoints(&cluster, &job)?;
    let processes: Vec<u32> = cluster.processes().map(|process| process.pid()).chain(cluster.executors()).collect();
    processes.into_iter().for_each(|pid| _ = send_signal(pid, Signal::KILL));
    for index in 0..3 {
        drop(cluster.take_jobmanager(index)?);
        cluster.start_jobmanager(index)?;
    }
    for index in 0..2 {
        drop(cluster.take_taskmanager(index)?);
        cluster.start_taskmanager(index)?;
    }
    cluster.wait_ready()?;
    wait_restored(&cluster, &job, newest)?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

#[test]
#[ignore = "slow: real processes"]
fn a_checkpoint_stores_one_pack_for_each_taskmanager_and_survives_them_all() -> Result<()> {
    const KEYS: u64 = 3000;
    let mut cluster = cluster().taskmanagers(2, 3).start()?;
    let out = cluster.dir().join("out");
    let options = [
        "execution.checkpointing.interval=24h",
        "execution.checkpointing.incremental=false",
        "execution.checkpointing.num-retained=100",
        // The limit for inlined state is per key group.
        "pipeline.max-parallelism=6",
    ];
    let arguments = ["--keys", &KEYS.to_string(), "--rate", "2000", "--out", &out.display().to_string()];
    let job = cluster.submit_with("exactly_once", 6, &options.map(|option| ["-D", option]).concat(), &arguments)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let commit = |cluster: &Cluster, records_min: u64| {
        wait_for("committed output", LIMIT, || {
            cluster.run_cli(&["checkpoint", &job.job])?;
            let output = verify_exactly_once(&out)?;
            let records = output.indices.len() as u64;
            ensure!(output.keys.len() as u64 == KEYS && records >= records_min, "{records} records");
            Ok(records)
        })
    };
    // The state of each subtask is then too large to be inlined.
    commit(&cluster, KEYS)?;
    let stored = || -> BTreeSet<_> {
        let all = files(&cluster.dir().join("jm-1"));
        all.iter().filter_map(|path| path.file_name()).filter(|name| name.len() == 64).map(ToOwned::to_owned).collect()
    };
    // On a busy machine, a late subtask gets a pack of its own.
    wait_for("a checkpoint of two stored files", LIMIT, || {
        let before = stored();
        cluster.run_cli(&["checkpoint", &job.job])?;
        let added = stored().difference(&before).count();
        ensure!(added == 2, "it has {added}");
        Ok(())
    })?;
    let (newest, _) = checkpoints(&cluster, &job)?;
    let copy = cluster.dir().join("copy");
    cluster.run_cli(&[
        "savepoint",
        "get",
        &format!("cluster:/{}/chk-{newest}", job.job),
        &copy.display().to_string(),
    ])?;
    ensure!(files(&copy).len() == 7, "not the metadata and a file for each subtask: {:?}", files(&copy));
    cluster.run_cli(&["backup", "create", &cluster.dir().join("backups").display().to_string()])?;

    for index in 0..2 {
        cluster.kill_whole_taskmanager(index)?;
    }
    for index in 0..2 {
        remove_directory(cluster.dir().join(format!("tm-{}", index + 1)))?;
        cluster.start_taskmanager(index)?;
    }
    cluster.wait_ready()?;
    wait_restored(&cluster, &job, newest)?;
    commit(&cluster, KEYS)?;
    cluster.run_cli(&["rescale", &job.job, "-p", "4"])?;
    // A key whose state was lost shows only with its next record.
    commit(&cluster, commit(&cluster, KEYS)? + KEYS)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// The cluster is to do without its shared directory: the option is removed and the JobManager started anew. The job goes on, the cluster keeps its
/// next checkpoint, which is whole, and nothing of it is left in the directory.
#[test]
#[ignore = "slow: real processes"]
fn checkpoints_in_a_directory_go_to_the_cluster_when_nobody_names_one() -> Result<()> {
    let (option, shared) = ("execution.checkpointing.dir", tempfile::tempdir()?);
    let mut cluster = cluster().taskmanagers(1, 2).config(option, &shared.path().display().to_string()).start()?;
    let out = cluster.dir().join("out");
    let incremental = "execution.checkpointing.incremental=true";
    let job = submit_with(&cluster, &out, &[&INTERVAL[..], &["-D", incremental]].concat(), KEYS)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 3)?;
    cluster.remove_config(option);
    cluster.jobmanager(0)?.kill()?;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;
    wait_for("the checkpoints to have moved", LIMIT, || {
        let said = cluster.run_cli(&["job", "get", &job.job])?;
        let left = files(&shared.path().join(&job.job));
        let is_mark = |path: &PathBuf| path.to_string_lossy().contains("/cluster-");
        ensure!(said.contains(&format!("cluster:/{}", job.job)) && left.iter().all(is_mark), "{left:?} {said}");
        Ok(())
    })?;
    // The leader may still be writing its last heartbeat file there.
    remove_directory(shared.path())?;
    let (newest, _) = checkpoints(&cluster, &job)?;
    kill_executor(&cluster)?;
    wait_restored(&cluster, &job, newest)?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// The place in what a command has printed.
fn place(printed: &str) -> Result<String> {
    let place = printed.lines().find_map(|line| Some(line.split_once("Path: ")?.1.trim().to_owned()));
    place.with_context(|| printed.to_owned())
}

/// A savepoint without a place is kept by the cluster, and its job listed, until somebody disposes of it. It starts a job here, and, copied to a
/// directory of the user's, one of another cluster whose JobManager does not see that directory.
#[test]
#[ignore = "slow: real processes"]
fn savepoints_are_kept_copied_and_brought_to_another_cluster() -> Result<()> {
    let build = || cluster().taskmanagers(1, 2).config("jobstore.max-capacity", "0");
    let mut first = build().start()?;
    let out = first.dir().join("out");
    let job = submit_with(&first, &out, &INTERVAL, KEYS)?;
    first.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut first, 2)?;
    let running = place(&first.run_cli(&["savepoint", &job.job])?)?;
    let stopped = place(&first.run_cli(&["stop", &job.job])?)?;
    for savepoint in [&running, &stopped] {
        ensure!(savepoint.starts_with(&format!("cluster:/{}/savepoint-", job.job)), "{savepoint}");
        let shown = first.run_cli(&["savepoint", "inspect", savepoint])?;
        ensure!(shown.contains("savepoint") && shown.contains(savepoint.as_str()), "{shown}");
    }
    first.run_cli(&["savepoint", "--dispose", &running])?;
    let gone = first.cli(&["savepoint", "inspect", &running]).output()?;
    ensure!(gone.status.code() == Some(5), "{gone:?}");

    let next = submit_with(&first, &out, &[&INTERVAL[..], &["-s", &stopped]].concat(), KEYS)?;
    first.wait_state(&next, "RUNNING", LIMIT)?;
    more(&mut first, 2)?;
    let copy = first.dir().join("copy").display().to_string();
    let last = place(&first.run_cli(&["stop", &next.job])?)?;
    first.run_cli(&["savepoint", "get", &last, &copy])?;
    ensure!(first.run_cli(&["savepoint", "inspect", &copy])?.contains(&copy));

    first.run_cli(&["savepoint", "--dispose", &last])?;
    wait_for("the job to be forgotten with its savepoint", LIMIT, || {
        let listed = first.run_cli(&["list", "-a"])?;
        ensure!(!listed.contains(&next.job) && listed.contains(&job.job), "{listed}");
        Ok(())
    })?;

    if !rustix::process::geteuid().is_root() {
        needs::leave_out("root, to hide a directory");
        return Ok(());
    }
    // For this JobManager another directory lies over the one with the copy.
    let mut second = build().prepare()?;
    let (nothing, script) = (tempfile::tempdir()?, "mount --bind \"$0\" \"$1\" && shift && exec \"$@\"");
    let nothing = nothing.path().display().to_string();
    let wrapper = ["unshare", "--mount", "sh", "-c", script, &nothing, &copy].map(str::to_owned);
    second.start_jobmanager_under(0, &wrapper)?;
    second.start_taskmanager(0)?;
    second.wait_ready()?;
    let job = submit_with(&second, &out, &[&INTERVAL[..], &["-s", &copy]].concat(), KEYS)?;
    second.wait_state(&job, "RUNNING", LIMIT)?;
    fs::remove_dir_all(copy)?;
    more(&mut second, 2)?;
    judge_keys(&mut second, &job, &out, KEYS)
}

/// A JobManager starts without its data directory, while the disk of its checkpoint files is there. It refuses, as often as it is
/// started. With its data directory it has the savepoint again.
#[test]
#[ignore = "slow: real processes"]
fn a_jobmanager_without_its_data_directory_deletes_no_savepoint() -> Result<()> {
    let disk = tempfile::tempdir()?;
    let blobs = disk.path().display().to_string();
    let mut cluster = cluster().taskmanagers(1, 2).config("jobmanager.blobs.dir", &blobs).start()?;
    let job = submit_with(&cluster, &cluster.dir().join("out"), &INTERVAL, KEYS)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    wait_for("state that needs a file", LIMIT, || {
        let mut state = files(disk.path()).into_iter().filter(|path| !is_artifact(path));
        ensure!(state.any(|path| path.file_name().is_some_and(|name| name.len() == 64)));
        Ok(())
    })?;
    let savepoint = place(&cluster.run_cli(&["stop", &job.job])?)?;
    drop(cluster.take_jobmanager(0)?);

    let (home, away) = (cluster.dir().join("jm-1"), cluster.dir().join("unmounted"));
    fs::rename(&home, &away)?;
    for _ in 0..2 {
        cluster.start_jobmanager(0)?;
        let mut refused = cluster.take_jobmanager(0)?;
        ensure!(!refused.wait(LIMIT)?.success());
        ensure!(refused.log().contains("has files of"), "{}", refused.log());
    }
    _ = fs::remove_dir_all(&home);
    fs::rename(&away, &home)?;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;
    cluster.run_cli(&["savepoint", "get", &savepoint, &cluster.dir().join("copy").display().to_string()]).map(drop)
}
