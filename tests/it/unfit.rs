//! TaskManagers that are there and of no use: without room, with the name of another, standing still. No job pays for it.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use perennial_tests::{Cluster, Process, remove_directory, runs, send_signal, stand_still, wait_for};
use rustix::process::Signal;

use crate::taskmanagers::subtasks;
use crate::{LIMIT, checkpoints, cluster};

/// A TaskManager under the name of another, or with options of its own.
fn start(cluster: &Cluster, name: &str, change: impl FnOnce(&mut Command)) -> Result<Process> {
    let mut command = cluster.command("taskmanager", name)?;
    change(&mut command);
    Process::start(name, command, &cluster.dir().join(format!("{name}.log")))
}

/// A machine is away for longer than `slot.request.timeout`, and no slot is spare: the job waits, and goes on from its newest checkpoint when the machine
/// is back.
#[test]
#[ignore = "slow: real processes"]
fn a_job_without_slots_waits_for_the_machine() -> Result<()> {
    let mut cluster = cluster().taskmanagers(2, 1).config("slot.request.timeout", "1 s").start()?;
    let out = cluster.dir().join("out");
    let job = checkpoints::submit(&cluster, &out, &["-D", "execution.checkpointing.interval=200ms"])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    checkpoints::more(&mut cluster, 2)?;
    cluster.kill_whole_taskmanager(1)?;
    wait_for("the wait to be over", LIMIT, || {
        let exceptions = cluster.exceptions(&job)?.to_string();
        ensure!(exceptions.contains("slot.request.timeout"), "{exceptions}");
        Ok(())
    })?;
    ensure!(cluster.job_state(&job)? == "RESTARTING");
    cluster.start_taskmanager(1)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    checkpoints::more(&mut cluster, 2)?;
    checkpoints::judge(&mut cluster, &job, &out)
}

/// Nothing of its own tells that a process does not go on, least of all of a job without checkpoints.
#[test]
#[ignore = "slow: real processes"]
fn an_executor_that_stands_still_is_ended() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let options = ["-D", "execution.checkpointing.interval=0", "-D", "restart-strategy.type=fixed-delay"];
    let job = cluster.submit_with("idle", 2, &options, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let executors = cluster.executors();
    executors.iter().try_for_each(|pid| send_signal(*pid, Signal::STOP))?;
    wait_for("another executor to run the job", LIMIT, || {
        let ((state, restarts), now) = (cluster.state_and_restarts(&job)?, cluster.executors());
        ensure!(state == "RUNNING" && restarts == 1 && now != executors, "{state}, {restarts} restarts, {now:?}");
        Ok(())
    })?;
    let exceptions = cluster.exceptions(&job)?.to_string();
    ensure!(exceptions.contains("it was unresponsive"), "{exceptions}");
    Ok(())
}

/// A TaskManager that comes back after that finds none of them.
#[test]
#[ignore = "slow: real processes"]
fn executors_end_when_their_directory_was_removed_and_nobody_holds_them() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let job = cluster.submit("idle", 2, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let before = cluster.executors();
    remove_directory(cluster.dir().join("tm-1"))?;
    cluster.taskmanager(0)?.kill()?;
    cluster.start_taskmanager(0)?;
    wait_for("only the new executor to run the job", LIMIT, || {
        let (state, now) = (cluster.job_state(&job)?, cluster.executors());
        ensure!(
            state == "RUNNING" && !now.is_empty() && now.iter().all(|pid| !before.contains(pid)),
            "{state}, {now:?}, {before:?}"
        );
        // Their records went with the directory, so `executors` cannot list them.
        ensure!(!before.iter().any(|pid| runs(*pid)), "{before:?} still run");
        Ok(())
    })
}

/// Its directory is of no use, or the name it gives to others leads elsewhere: it says so, and jobs go to the other one.
#[test]
#[ignore = "slow: real processes"]
fn a_taskmanager_that_cannot_start_executors_gets_none() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 1).start()?;
    let elsewhere = start(&cluster, "tm-elsewhere", |command| {
        command.args(["-D", "taskmanager.host=127.0.0.2", "-D", "taskmanager.numberOfTaskSlots=4"]);
    })?;
    elsewhere.wait_said(&["no slots are offered", "127.0.0.2", "taskmanager.host"], LIMIT)?;
    wait_for("the TaskManager to be listed as unfit", LIMIT, || {
        let listed = cluster.run_cli(&["tm", "list"])?;
        ensure!(listed.lines().any(|line| line.starts_with("tm-elsewhere") && line.contains("unfit")), "{listed}");
        Ok(())
    })?;
    let mut full = start(&cluster, "tm-full", |command| {
        command.args(["-D", "taskmanager.numberOfTaskSlots=4"]);
    })?;
    full.wait_said(&["registered"], LIMIT)?;
    // As if somebody had put something else there; a directory that is only gone is made again.
    let executors = cluster.dir().join("tm-full/executors");
    // Paused, the TaskManager cannot create the directory between the two steps.
    stand_still(&[&full])?;
    fs::remove_dir_all(&executors)?;
    fs::write(&executors, "")?;
    full.signal(Signal::CONT)?;
    // It may be asked before it has looked.
    for _ in 0..3 {
        let job = cluster.submit("idle", 1, &[])?;
        cluster.wait_state(&job, "RUNNING", LIMIT)?;
        let seen = subtasks(&cluster, &job)?;
        ensure!(seen.iter().all(|(taskmanager, ..)| taskmanager == "tm-1"), "{seen:?}");
        cluster.run_cli(&["cancel", &job.job])?;
        cluster.wait_state(&job, "CANCELED", LIMIT)?;
    }
    full.wait_said(&["no slots are offered", "tm-full/executors"], LIMIT)?;
    fs::remove_file(&executors)?;
    full.wait_said(&["executors can be started here"], LIMIT)?;
    let job = cluster.submit("idle", 4, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    full.kill()?;
    Ok(())
}

/// The artifact of one job is lost everywhere, and the machine restarts. The TaskManager keeps its slots for the other job.
#[test]
#[ignore = "slow: real processes"]
fn a_lost_artifact_fails_only_its_job() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let other = cluster.dir().join("other");
    fs::copy(cluster.artifact(), &other)?;
    // By another process: a child of this one could inherit the open file, which could then not be executed.
    ensure!(Command::new("truncate").args(["-s", "+1"]).arg(&other).status()?.success());
    let size = fs::metadata(&other)?.len();
    let (sound, broken) = (cluster.submit("idle", 1, &[])?, cluster.submit_artifact(&other, "idle", 1, &[])?);
    cluster.wait_state(&sound, "RUNNING", LIMIT)?;
    cluster.wait_state(&broken, "RUNNING", LIMIT)?;
    cluster.kill_whole_taskmanager(0)?;
    let mut delete = Command::new("find");
    delete.arg(cluster.dir()).args(["-ignore_readdir_race", "-type", "f", "-size", &format!("{size}c"), "-delete"]);
    ensure!(delete.status()?.success());
    cluster.start_taskmanager(0)?;
    wait_for("the broken job to report its artifact, and the other one to run", LIMIT, || {
        let exceptions = cluster.exceptions(&broken)?.to_string();
        ensure!(exceptions.contains("cannot fetch artifact"), "{exceptions}");
        let seen = subtasks(&cluster, &sound)?;
        ensure!(seen.iter().all(|(_, attempt, state)| *attempt > 0 && state == "RUNNING"), "{seen:?}");
        Ok(())
    })?;
    let log = fs::read_to_string(cluster.dir().join("jm-1.log"))?;
    ensure!(!log.contains("offers no slots"), "{log}");
    Ok(())
}

/// A copied configuration: the second of a name is told who has it, and the first hears nothing of it. One that hung while another took its place
/// stays out when it wakes.
#[test]
#[ignore = "slow: real processes"]
fn two_taskmanagers_of_one_name_do_not_take_it_from_each_other() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let job = cluster.submit("idle", 2, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let second = start(&cluster, "tm-copy", |command| {
        command.args(["-D", "taskmanager.resource-id=tm-1"]);
    })?;
    let first = cluster.taskmanager(0)?.pid();
    second.wait_said(&["two TaskManagers are called tm-1", &first.to_string(), &second.pid().to_string()], LIMIT)?;
    ensure!(cluster.restarts(&job)? == 0 && cluster.job_state(&job)? == "RUNNING");

    let machine = cluster.executors_on(0).into_iter().chain([first]);
    let machine: Vec<u32> = machine.collect();
    machine.iter().try_for_each(|pid| send_signal(*pid, Signal::STOP))?;
    wait_for("the second one to run the job", LIMIT, || {
        let seen = subtasks(&cluster, &job)?;
        ensure!(seen.iter().all(|(_, attempt, state)| *attempt == 1 && state == "RUNNING"), "{seen:?}");
        Ok(())
    })?;
    machine.iter().try_for_each(|pid| send_signal(*pid, Signal::CONT))?;
    cluster.taskmanager(0)?.wait_said(&["another process has taken its name tm-1"], LIMIT)?;
    std::thread::sleep(Duration::from_millis(100));
    ensure!(cluster.restarts(&job)? == 1 && cluster.job_state(&job)? == "RUNNING");
    Ok(())
}
