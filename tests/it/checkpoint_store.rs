//! What becomes of a job whose checkpoints have no room, no permission or no directory: it goes on, and so do they when they can.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use perennial_tests::{Cluster, Submission, remove_directory, wait_for};

use crate::checkpoint_files::files;
use crate::checkpoints::{judge_keys, kill_executor, more, submit_with};
use crate::storage::SmallDisk;
use crate::{LIMIT, cluster};

/// Their state takes some hundred kilobytes of memory in each of two subtasks.
const KEYS: u64 = 20_000;

/// A job with checkpoints below a directory, of which it may lose any number.
pub(crate) fn submit(cluster: &Cluster, out: &Path, directory: &Path, options: &[&str]) -> Result<Submission> {
    let directory = format!("execution.checkpointing.dir={}", directory.display());
    let tolerated = "execution.checkpointing.tolerable-failed-checkpoints=100000";
    let always = ["-D", "execution.checkpointing.interval=200ms", "-D", &directory, "-D", tolerated];
    submit_with(cluster, out, &[&always[..], options].concat(), KEYS)
}

/// Waits until more checkpoints are given up than were, each for a reason that has all these words.
pub(crate) fn wait_failed(cluster: &mut Cluster, words: &[&str]) -> Result<()> {
    wait_failed_while(cluster, words, || Ok(()))
}

/// The same, while something is done again and again.
fn wait_failed_while(cluster: &mut Cluster, words: &[&str], again: impl Fn() -> Result<()>) -> Result<()> {
    let failed = |cluster: &mut Cluster| -> Result<usize> {
        let log = cluster.jobmanager(0)?.log();
        let told = log.lines().filter(|line| line.contains("checkpoint aborted"));
        Ok(told.filter(|line| words.iter().all(|word| line.contains(word))).count())
    };
    let before = failed(cluster)?;
    wait_for(&format!("checkpoints to fail with {words:?}"), LIMIT, || {
        again()?;
        ensure!(failed(cluster)? >= before + 2, "{}", cluster.jobmanager(0)?.log());
        Ok(())
    })
}

pub(crate) fn never_restarted(cluster: &Cluster, job: &Submission) -> Result<()> {
    let (state, restarts) = cluster.state_and_restarts(job)?;
    ensure!(state == "RUNNING" && restarts == 0, "{state}, {restarts} restarts");
    Ok(())
}

/// Waits until nothing is there but what the newest checkpoint and one on its way have.
fn wait_tidy(directory: &Path, job: &Submission) -> Result<()> {
    wait_for("nothing of failed checkpoints to be left", LIMIT, || {
        let (mut checkpoints, mut unfinished) = (0, 0);
        for entry in fs::read_dir(directory.join(&job.job))? {
            let path = entry?.path();
            checkpoints += usize::from(path.to_string_lossy().contains("/chk-"));
            for file in fs::read_dir(path).into_iter().flatten().flatten() {
                unfinished += usize::from(file.path().extension().is_some_and(|extension| extension == "tmp"));
            }
        }
        ensure!(checkpoints <= 2 && unfinished <= 1, "{checkpoints} checkpoints, {unfinished} unfinished files");
        Ok(())
    })
}

fn remount(disk: &Path, how: &str) -> Result<()> {
    // Busy while a file is written.
    wait_for(&format!("{} to be {how}", disk.display()), LIMIT, || {
        let done = Command::new("mount").args(["-o", &format!("remount,{how}")]).arg(disk).output()?;
        ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Ok(())
    })
}

/// A disk that fills up and has room again, and one that becomes read-only and writable again: checkpoints fail and name the subtask
/// and what the system said, the job does not notice, and after an executor's death its output is exact.
#[test]
#[ignore = "needs root to mount a disk; tests/run runs it"]
fn a_full_or_read_only_store_fails_checkpoints_and_not_the_job() -> Result<()> {
    let Some(disk) = SmallDisk::mount("checkpoints", 24)? else { return Ok(()) };
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let (out, directory) = (cluster.dir().join("out"), disk.path().join("checkpoints"));
    let job = submit(&cluster, &out, &directory, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    let ballast = disk.fill(64 << 10)?;
    // A checkpoint that was on its way leaves the room of the one before it.
    let fill_up = || disk.fill_up(&ballast, 64 << 10);
    let words = ["could not take its snapshot", "on TaskManager tm-1", "No space left on device"];
    wait_failed_while(&mut cluster, &words, fill_up)?;
    never_restarted(&cluster, &job)?;
    fs::remove_file(ballast)?;
    more(&mut cluster, 2)?;
    wait_tidy(&directory, &job)?;

    remount(disk.path(), "ro")?;
    wait_failed(&mut cluster, &["could not take its snapshot", "on TaskManager tm-1", "Read-only file system"])?;
    never_restarted(&cluster, &job)?;
    remount(disk.path(), "rw")?;
    more(&mut cluster, 2)?;
    wait_tidy(&directory, &job)?;

    kill_executor(&cluster)?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// Somebody removes the directory under a job. A checkpoint that builds on a file which is gone fails, and the next one builds on none:
/// what is complete is whole, so an executor that dies then loses nothing.
#[test]
#[ignore = "slow: real processes"]
fn a_directory_that_is_removed_under_a_job_comes_again() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let (out, directory) = (cluster.dir().join("out"), cluster.dir().join("checkpoints"));
    let job = submit(&cluster, &out, &directory, &["-D", "execution.checkpointing.incremental=true"])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 4)?;
    for _ in 0..2 {
        remove_directory(directory.join(&job.job))?;
        // The first of them may have been on its way.
        more(&mut cluster, 3)?;
    }
    never_restarted(&cluster, &job)?;
    kill_executor(&cluster)?;
    wait_for("the job to be restarted", LIMIT, || {
        let (state, restarts) = cluster.state_and_restarts(&job)?;
        ensure!(state == "RUNNING" && restarts == 1, "{state}, {restarts} restarts");
        Ok(())
    })?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// A cleaner removes files of older checkpoints that the newest ones build on. No checkpoint of this job may fail, and it does not restart:
/// its tasks write the files again, and the log says why.
#[test]
#[ignore = "slow: real processes"]
fn files_that_a_cleaner_removes_stop_no_job() -> Result<()> {
    let mut cluster = cluster().taskmanagers(2, 1).start()?;
    let (out, directory) = (cluster.dir().join("out"), cluster.dir().join("checkpoints"));
    let place = format!("execution.checkpointing.dir={}", directory.display());
    let incremental = "execution.checkpointing.incremental=true";
    let options = ["-D", "execution.checkpointing.interval=200ms", "-D", &place, "-D", incremental];
    // At the usual rate, so many keys change that each checkpoint has all state.
    let arguments = ["--keys", &KEYS.to_string(), "--rate", "2000", "--out", &out.display().to_string()];
    let job = cluster.submit_with("exactly_once", 2, &options, &arguments)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let shared = directory.join(&job.job).join("shared");
    wait_for("a file that later checkpoints build on", LIMIT, || {
        ensure!(files(&shared).iter().any(|path| path.to_string_lossy().contains("-run")));
        Ok(())
    })?;
    let finished = |path: &&PathBuf| path.extension().is_some_and(|extension| extension == "state");
    let is_warned =
        |log: &str| log.lines().any(|line| line.contains("WARN") && line.contains("was deleted externally"));
    // A checkpoint that has all state anyhow misses none of them.
    for _ in 0..20 {
        // One that is gone already was not needed any more.
        files(&shared).iter().filter(finished).for_each(|path| _ = fs::remove_file(path));
        more(&mut cluster, 2)?;
        if is_warned(&cluster.taskmanager(0)?.log()) {
            break;
        }
    }
    never_restarted(&cluster, &job)?;
    let log = cluster.taskmanager(0)?.log();
    ensure!(is_warned(&log), "{log}");
    kill_executor(&cluster)?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// A directory that can never be made: each checkpoint says so, and the job goes on until it has lost too many.
#[test]
#[ignore = "slow: real processes"]
fn a_store_that_is_not_there_is_named_and_ends_the_job_after_what_it_tolerates() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let out = cluster.dir().join("out");
    let nowhere = Path::new("/proc/nowhere");
    let job = submit(&cluster, &out, nowhere, &[])?;
    wait_failed(&mut cluster, &["the checkpoint cannot be written", "/proc/nowhere"])?;
    never_restarted(&cluster, &job)?;
    cluster.run_cli(&["cancel", &job.job])?;
    cluster.wait_state(&job, "CANCELED", LIMIT)?;

    let strict = ["-D", "restart-strategy.type=none", "-D", "execution.checkpointing.tolerable-failed-checkpoints=2"];
    let job = submit(&cluster, &out, nowhere, &strict)?;
    cluster.wait_state(&job, "FAILED", LIMIT)?;
    let said = cluster.run_cli(&["exceptions", &job.job])?;
    ensure!(said.contains("/proc/nowhere") && said.contains("exceeds the limit of 2 consecutive failures"), "{said}");
    Ok(())
}

/// Another server is to have the checkpoints of a cluster: the option is changed and the JobManager started anew. The job goes on, its next
/// checkpoint is on the new server and whole, and nothing of it is left on the old one.
#[test]
#[ignore = "slow: real processes"]
fn checkpoints_follow_the_cluster_to_another_directory() -> Result<()> {
    let (option, shared) = ("execution.checkpointing.dir", tempfile::tempdir()?);
    let (old, new) = (shared.path().join("old"), shared.path().join("new"));
    let mut cluster = cluster().taskmanagers(1, 2).config(option, &old.display().to_string()).start()?;
    let out = cluster.dir().join("out");
    let incremental = "execution.checkpointing.incremental=true";
    let options = ["-D", "execution.checkpointing.interval=200ms", "-D", incremental];
    let job = submit_with(&cluster, &out, &options, KEYS)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 4)?;
    cluster.set_config(option, &new.display().to_string());
    cluster.jobmanager(0)?.kill()?;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;
    let of_checkpoint = |directory: &Path| {
        let files = files(&directory.join(&job.job)).into_iter();
        files.filter(|path| !path.to_string_lossy().contains("/cluster-")).collect::<Vec<_>>()
    };
    wait_for("the checkpoints to have moved", LIMIT, || {
        ensure!(!of_checkpoint(&new).is_empty() && of_checkpoint(&old).is_empty(), "{:?}", files(shared.path()));
        Ok(())
    })?;
    never_restarted(&cluster, &job)?;
    let said = cluster.run_cli(&["job", "get", &job.job])?;
    ensure!(said.contains(&new.join(&job.job).display().to_string()), "{said}");
    kill_executor(&cluster)?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}
