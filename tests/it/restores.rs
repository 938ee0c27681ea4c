//! A restored cluster beside its original, which is alive, lost or returning.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, verify_exactly_once, wait_for};

use crate::backup::RESTORE_FROM;
use crate::bad_input::refused;
use crate::checkpoint_files::files;
use crate::checkpoints::more;
use crate::deployments::{COUNT, deploy, job_file, job_in, refused_claim, status, write};
use crate::savepoints::path_in;
use crate::{LIMIT, cluster};

const DRILL: &str = "jobmanager.backup.drill";

fn back_up(cluster: &Cluster) -> Result<String> {
    let backups = cluster.dir().join("backups").display().to_string();
    cluster.run_cli(&["backup", "create", &backups])?;
    Ok(backups)
}

fn lose(cluster: &mut Cluster) -> Result<()> {
    cluster.kill_whole_taskmanager(0)?;
    cluster.jobmanager(0)?.kill().map(drop)
}

fn restart_jobmanager(cluster: &mut Cluster) -> Result<()> {
    cluster.jobmanager(0)?.kill()?;
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()
}

fn wait_printed(cluster: &Cluster, command: &str, text: &str) -> Result<()> {
    wait_for(text, LIMIT, || {
        let printed = String::from_utf8(cluster.cli(&[command]).output()?.stdout)?;
        ensure!(printed.contains(text), "{printed}");
        Ok(())
    })
}

fn with_checkpoints_in(directory: &Path) -> ClusterBuilder {
    cluster().taskmanagers(1, 2).config("execution.checkpointing.dir", &directory.display().to_string())
}

#[test]
#[ignore = "slow: real processes"]
fn a_takeover_is_final_even_if_an_old_jobmanager_returns() -> Result<()> {
    let mut original = cluster().taskmanagers(1, 2).start()?;
    let flags = ["-D", "execution.checkpointing.interval=200ms"];
    let counting = original.submit_with("keyed_count", 1, &flags, &["--rate", "100"])?;
    let idle = original.submit("idle", 1, &[])?;
    original.run_cli(&["checkpoint", &idle.job])?;
    more(&mut original, 1)?;
    let backups = back_up(&original)?;
    lose(&mut original)?;

    let mut restored = cluster().taskmanagers(1, 2).config(RESTORE_FROM, &backups).start()?;
    more(&mut restored, 1)?;
    restored.wait_state(&idle, "RUNNING", LIMIT)?;
    let observe = |cluster: &Cluster| {
        Ok::<_, anyhow::Error>((cluster.restarts(&counting)?, cluster.restarts(&idle)?, cluster.executors()))
    };
    let before = observe(&restored)?;
    original.start_jobmanager(0)?;
    original.leader(LIMIT)?;
    restart_jobmanager(&mut restored)?;
    more(&mut restored, 2)?;
    ensure!(observe(&restored)? == before, "a task has restarted");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_copy_waits_for_its_original_and_then_follows_a_later_upgrade() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let mut original = with_checkpoints_in(shared.path()).start()?;
    deploy(&original, &job_file(&original, 2, 200), "start", 1)?;
    let backups = back_up(&original)?;
    let upgraded = deploy(&original, &job_file(&original, 2, 201), "upgrade", 2)?;

    let (provided, savepoints) =
        (original.dir().join("provided"), original.dir().join("savepoints").display().to_string());
    let copy = with_checkpoints_in(shared.path()).config(RESTORE_FROM, &backups).config(DRILL, "true");
    let mut copy =
        copy.config("resourcemanager.provider.command", &format!("touch '{}'", provided.display())).start()?;
    copy.run_cli(&["status", "--wait-healthy", "60s"])?;
    wait_printed(&copy, "list", &format!("would resume from {}/{}", shared.path().display(), upgraded.job))?;
    refused(&copy, &["backup", "take-over"], &["this is a test restore"])?;
    let savepoint = path_in(&original.run_cli(&["savepoint", &upgraded.job, &savepoints])?)?;
    refused_claim(&copy, &savepoint.display().to_string(), "a test restore (jobmanager.backup.drill) deletes nothing")?;
    ensure!(!provided.exists(), "the drill has run its provider");

    copy.set_config(DRILL, "false");
    restart_jobmanager(&mut copy)?;
    wait_printed(&copy, "list", "was seen alive")?;
    refused(&copy, &["backup", "take-over"], &["still answers"])?;
    more(&mut original, 2)?;
    let members = copy.rest("/v1/cluster/members")?;
    let id = members["cluster"].as_str().context("no cluster id")?;
    ensure!(copy.executors().is_empty(), "the copy runs a job");
    ensure!(
        !files(shared.path()).iter().any(|file| file.to_string_lossy().contains(id)),
        "the copy has written a file"
    );

    lose(&mut original)?;
    copy.run_cli(&["backup", "take-over"])?;
    wait_printed(&copy, "status", "the deployment's newest version is not in the backup")?;
    ensure!(copy.executors().is_empty(), "the outdated version runs");
    let job = deploy(&copy, &job_file(&original, 2, 1_000_000), "start", 3)?;
    copy.wait_state(&job, "FINISHED", LIMIT)?;
    let written = verify_exactly_once(&original.dir().join("parts"))?.indices.len();
    ensure!(written == COUNT, "{written} of {COUNT} records");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_drill_names_a_job_that_cannot_resume_and_an_unreadable_record_stops_only_its_deployment() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let mut original = with_checkpoints_in(shared.path()).start()?;
    deploy(&original, &job_file(&original, 1, 200), "start", 1)?;
    let idle = original.submit("idle", 1, &[])?;
    original.wait_state(&idle, "RUNNING", LIMIT)?;
    // It gets no slot, and so takes no checkpoint.
    original.submit_with("keyed_count", 1, &["-D", "execution.checkpointing.interval=200ms"], &[])?;
    let backups = back_up(&original)?;
    let members = original.rest("/v1/cluster/members")?;
    let id = members["cluster"].as_str().context("no cluster id")?;
    lose(&mut original)?;

    let drill = with_checkpoints_in(shared.path()).config(RESTORE_FROM, &backups).config(DRILL, "true").start()?;
    wait_printed(&drill, "status", "had no checkpoint yet")?;
    ensure!(!drill.cli(&["status"]).output()?.status.success(), "the drill has passed");
    drop(drill);

    std::fs::write(shared.path().join(format!("deployment-{id}-counter")), "damaged")?;
    let mut restored = with_checkpoints_in(shared.path()).config(RESTORE_FROM, &backups).start()?;
    wait_printed(&restored, "list", "cannot read")?;
    restored.run_cli(&["backup", "take-over"])?;
    wait_printed(&restored, "status", "the deployment's newest state is unknown")?;
    wait_for("the other job to start", LIMIT, || restored.executors().pop().context("there is no executor"))?;
    restored.wait_state(&idle, "RUNNING", LIMIT)?;
    write(&restored, &job_file(&original, 1, 200))?;
    refused(&restored, &["deploy", "job.yaml"], &["has no checkpoint"])?;
    ensure!(restored.run_cli(&["savepoint", "list", "-o", "name"])?.contains("/chk-"), "no checkpoint is retained");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_restore_restarts_a_later_job_of_a_version_that_the_backup_has() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let mut original = with_checkpoints_in(shared.path()).start()?;
    let file = job_file(&original, 2, 200);
    let first = deploy(&original, &file, "start", 1)?;
    let backups = back_up(&original)?;
    deploy(&original, &format!("{file}state: suspended\n"), "suspend", 2)?;
    let resumed = deploy(&original, &file, "start", 3)?;
    lose(&mut original)?;

    let mut restored = with_checkpoints_in(shared.path()).config(RESTORE_FROM, &backups).start()?;
    more(&mut restored, 2)?;
    let job = job_in(&status(&restored)?)?;
    let checkpoints = restored.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let origin = checkpoints.pointer("/latest/restored/external_path").context("nothing was restored")?;
    ensure!(job != first && origin.to_string().contains(&resumed.job), "{job:?} has restored {origin}");
    restored.run_cli(&["stop", &job.job, "-p", "savepoints"])?;
    verify_exactly_once(&original.dir().join("parts")).map(drop)
}
