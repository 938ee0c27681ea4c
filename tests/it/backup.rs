//! Backups of running clusters, and restores after every machine was destroyed.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Endpoint, Submission, free_ports, remove_directory, verify_exactly_once, wait_for};

use crate::checkpoint_files::files;
use crate::checkpoints::{judge_keys, kill_executor, more};
use crate::members::{belongs_to, give_away, index_of, leader};
use crate::savepoints::path_in;
use crate::{LIMIT, cluster};

/// Enough for state files, which smaller state does not need.
const KEYS: u64 = 8_000;

pub(crate) const RESTORE_FROM: &str = "jobmanager.backup.restore-from";
const INTERVAL: [&str; 2] = ["-D", "execution.checkpointing.interval=200ms"];

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.dir().join(name).display().to_string()
}

/// Kills all processes and deletes their disks.
pub(crate) fn destroy(cluster: &mut Cluster) -> Result<()> {
    if cluster.taskmanager(0).is_ok() {
        cluster.kill_whole_taskmanager(0)?;
    }
    for index in 0..cluster.jobmanager_count() {
        drop(cluster.take_jobmanager(index)?);
        fs::remove_dir_all(cluster.dir().join(format!("jm-{}", index + 1)))?;
    }
    remove_directory(cluster.dir().join("tm-1"))
}

pub(crate) fn submit(cluster: &Cluster, out: &Path, options: &[&str]) -> Result<Submission> {
    let arguments = ["--keys", &KEYS.to_string(), "--rate", "4000", "--out", &out.display().to_string()];
    cluster.submit_with("exactly_once", 1, &[&INTERVAL, options].concat(), &arguments)
}

/// Waits until all keys have state, and the job has committed more output than it has now.
pub(crate) fn more_output(out: &Path) -> Result<()> {
    let committed = || {
        let entries = fs::read_dir(out).into_iter().flatten().flatten();
        let parts = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("part-"));
        parts.filter_map(|part| Some(part.metadata().ok()?.len())).sum::<u64>()
    };
    let before = committed().max(KEYS * "7999,1,7999\n".len() as u64);
    wait_for("more output", LIMIT, || {
        ensure!(committed() > before, "no more than {before} bytes");
        Ok(())
    })
}

pub(crate) fn wait_exception(cluster: &Cluster, job: &Submission, text: &str) -> Result<()> {
    wait_for("the job to report its problem", LIMIT, || {
        let exceptions = cluster.rest(&format!("/jobs/{}/exceptions", job.job))?.to_string();
        ensure!(exceptions.contains(text), "{exceptions}");
        Ok(())
    })
}

fn fails(mut command: Command, code: i32, text: &str) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.code() == Some(code) && String::from_utf8_lossy(&output.stderr).contains(text), "{output:?}");
    Ok(())
}

/// The only step of each restore is to start the cluster with one more option.
#[test]
#[ignore = "slow: real processes"]
fn after_total_loss_a_job_resumes_from_the_backup_unless_its_output_is_ahead() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 2).start()?;
    let backups = path(&cluster, "backups");
    let out = cluster.dir().join("out");
    let job = submit(&cluster, &out, &[])?;
    more_output(&out)?;
    let savepoint = path_in(&cluster.run_cli(&["savepoint", &job.job])?)?.display().to_string();
    let said = cluster.run_cli(&["backup", "create", &backups])?;
    ensure!(said.contains(&format!("includes cluster:/{}/", job.job)), "{said}");
    more(&mut cluster, 3)?;
    more_output(&out)?;
    // No output follows the second backup.
    cluster.kill_whole_taskmanager(0)?;
    cluster.run_cli(&["backup", "create", &backups])?;
    let written = verify_exactly_once(&out)?.indices;

    destroy(&mut cluster)?;
    cluster.set_config(RESTORE_FROM, &format!("{backups}/backup-1.manifest"));
    cluster.start_all()?;
    cluster.wait_state(&job, "FAILED", LIMIT)?;
    wait_exception(&cluster, &job, "which this job would write again")?;
    ensure!(verify_exactly_once(&out)?.indices == written, "the refused job has changed its output");

    destroy(&mut cluster)?;
    cluster.set_config(RESTORE_FROM, &backups);
    cluster.start_all()?;
    more(&mut cluster, 2)?;
    kill_executor(&cluster)?;
    more(&mut cluster, 2)?;
    more_output(&out)?;
    cluster.run_cli(&["savepoint", "get", &savepoint, &path(&cluster, "exported")])?;
    fails(cluster.cli(&["backup", "create", &backups]), 6, "belongs to cluster")?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

#[test]
#[ignore = "slow: real processes"]
fn jobs_whose_state_is_not_in_the_backup_resume_from_their_directory_or_say_what_to_do() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 3).prepare()?;
    let [data, backups, snapshot] = ["jm-1/data", "backups", "snapshot"].map(|name| path(&cluster, name));
    cluster.set_config("jobmanager.data-dir", &data);
    cluster.start_all()?;
    cluster.wait_ready()?;
    let submit = |name: &str, options: &[&str]| submit(&cluster, &cluster.dir().join(name), options);
    let directory = format!("execution.checkpointing.dir={}", path(&cluster, "checkpoints"));
    let stored = submit("stored", &[])?;
    // Otherwise its sink refuses before the state is read.
    let wiped = submit("wiped", &["-D", &directory, "-D", "execution.state-recovery.accept-inexact-output=true"])?;
    let external = submit("external", &["-D", &directory])?;
    ["stored", "wiped", "external"].iter().try_for_each(|name| more_output(&cluster.dir().join(name)))?;
    // It gets no slot, and so takes no checkpoint.
    let young = submit("young", &[])?;
    let said = cluster.run_cli(&["backup", "create", &backups])?;
    ensure!(said.contains("external and not included") && said.contains("has no checkpoint"), "{said}");
    let unused = path(&cluster, "unused");
    for command in [&["save"][..], &["inspect"], &["restore", "--data-dir", &unused, "--name", "jm-1"]] {
        let said = cluster.run_cli(&[&["snapshot"], command, &[&snapshot]].concat())?;
        ensure!(
            said.contains("perennial backup") && said.contains(&stored.job) && !said.contains(&external.job),
            "{said}"
        );
    }
    let out = cluster.dir().join("external");
    more_output(&out)?;

    destroy(&mut cluster)?;
    let manifest = fs::read_to_string(format!("{backups}/backup-1.manifest"))?;
    for entry in manifest.split('{').filter(|entry| entry.contains(r#""kind": "state""#)) {
        let is_listed = |name: &str| name.rsplit_once('-').is_some_and(|(_, upload)| entry.contains(upload));
        let all = files(&cluster.dir().join("backups/files"));
        all.iter().filter(|file| is_listed(&file.to_string_lossy())).try_for_each(fs::remove_file)?;
    }
    let restore = ["backup", "restore", &backups, "--data-dir", &data, "--name", "jm-1", "--peers", &cluster.peers()];
    fails(cluster.cli(&restore), 1, "is missing")?;
    cluster.run_cli(&[&restore[..], &["--skip-damaged"]].concat())?;
    fs::remove_dir_all(cluster.dir().join("checkpoints").join(&wiped.job))?;
    cluster.start_all()?;
    wait_exception(&cluster, &young, "had no checkpoint yet")?;
    for job in [stored, wiped] {
        wait_exception(&cluster, &job, "submit it again from a savepoint")?;
    }
    fails(cluster.cli(&["backup", "create", &path(&cluster, "later")]), 1, "incomplete: it lacks files of cluster:/")?;
    more(&mut cluster, 2)?;
    more_output(&out)?;
    cluster.run_cli(&["cancel", &external.job])?;
    cluster.wait_state(&external, "CANCELED", LIMIT)?;
    verify_exactly_once(&out).map(drop)
}

#[test]
#[ignore = "slow: real processes"]
fn a_damaged_backup_starts_no_jobmanager_and_the_restore_can_be_repeated() -> Result<()> {
    let mut cluster = cluster().taskmanagers(0, 1).start()?;
    let [home, data, backups] = ["home", "home/data", "backups"].map(|name| path(&cluster, name));
    let restore = ["backup", "restore", &backups, "--data-dir", &data];
    fails(cluster.cli(&restore), 5, "there is no backup")?;
    cluster.run_cli(&["backup", "create", &backups])?;
    cluster.jobmanager(0)?.kill()?;
    fs::create_dir(&home)?;
    let user = give_away(home.as_ref())?;

    let file = files(&cluster.dir().join("backups/files")).into_iter().next().context("a file")?;
    let intact = fs::read(&file)?;
    fs::write(&file, vec![0; intact.len()])?;
    let damage = format!("{} has the wrong checksum", file.display());
    fails(cluster.cli(&["backup", "verify", &backups]), 1, &damage)?;
    fails(cluster.cli(&restore), 1, &damage)?;
    cluster.set_config("jobmanager.data-dir", &data);
    cluster.start_jobmanager(0)?;
    cluster.jobmanager(0)?.wait_said(&["was interrupted"], LIMIT)?;

    fs::write(&file, intact)?;
    cluster.run_cli(&["backup", "verify", &backups])?;
    cluster.run_cli(&restore)?;
    belongs_to(data.as_ref(), user)?;
    fails(cluster.cli(&restore), 6, "already contains JobManager data")?;
    cluster.set_config(RESTORE_FROM, &backups);
    cluster.start_jobmanager(0)?;
    cluster.jobmanager(0)?.wait_said(&["restore-from is ignored"], LIMIT)?;
    cluster.wait_ready()
}

#[test]
#[ignore = "slow: real processes"]
fn each_leader_writes_scheduled_backups_and_reports_failures() -> Result<()> {
    let ports = free_ports(2)?;
    let mut cluster = cluster().jobmanagers(2).taskmanagers(0, 1).prepare()?;
    let backups = path(&cluster, "backups");
    fs::write(&backups, "not a directory")?;
    cluster.set_config("jobmanager.backup.dir", &backups);
    cluster.set_config("jobmanager.backup.interval", "200ms");
    cluster.set_config("jobmanager.backup.num-retained", "2");
    cluster.set_config("metrics.reporter.prom.port", &ports.iter().map(u16::to_string).collect::<Vec<_>>().join(","));
    cluster.start_all()?;
    cluster.wait_ready()?;
    let wait_positive = |metric: &str| {
        wait_for(metric, LIMIT, || {
            let bodies = ports.iter().map(|port| Ok(Endpoint::at(*port).answer("GET", "/metrics", LIMIT)?.2));
            let all = bodies.collect::<Result<String>>()?;
            ensure!(all.lines().any(|line| line.starts_with(metric) && !line.ends_with(" 0")), "it is 0");
            Ok(())
        })
    };
    wait_positive("perennial_backup_failures_total")?;
    let first = index_of(&leader(&cluster)?)?;
    cluster.jobmanager(first)?.wait_said(&["backup failed", "Not a directory"], LIMIT)?;
    wait_for("the verdict to name the failure", LIMIT, || {
        let status = String::from_utf8(cluster.cli(&["status"]).output()?.stdout)?;
        ensure!(status.contains("scheduled backups fail") && status.contains("Not a directory"), "{status}");
        Ok(())
    })?;

    fs::remove_file(&backups)?;
    wait_positive("perennial_backup_last_success_timestamp_seconds")?;
    cluster.run_cli(&["raft", "transfer-leader"])?;
    cluster.jobmanager(1 - first)?.wait_said(&["backup completed"], LIMIT)?;
    wait_for("old backups to be pruned", LIMIT, || {
        let listed = cluster.run_cli(&["backup", "list", &backups, "-o", "name"])?;
        ensure!(listed.lines().count() == 2 && !listed.contains("backup-1."), "{listed}");
        Ok(())
    })
}
