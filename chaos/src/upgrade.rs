//! A cluster of an earlier release becomes one of today's build while a job counts: one process after the other, and all at once.
//!
//! The job's artifact is the released binary to the end of the upgrade. Then today's command line takes a checkpoint, changes the parallelism and
//! stops it with a savepoint; today's sample job goes on from there to the last record, and the output shows what was lost or repeated on the way.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use perennial_tests::{Cluster, ClusterBuilder, Report, Submission, verify_exactly_once, wait_for};
use serde_json::Value;

use crate::interrupt;
use crate::pauses::now_us;
use crate::rolling::{Restarted, start_anew};
use crate::scene::{ALL, LIMIT, Scene, ms};

/// Records of the job: more than it counts at its rate until the upgrade is over. The rest is counted at full speed.
const RECORDS: u64 = 3_000_000;

/// The state of each subtask is too large to ride in the metadata.
const KEYS: &str = "40000";

/// Records per second until then.
const RATE: u64 = 10_000;

/// Slots of each of the two TaskManagers: one of them has room for the job that counts when the other one is drained.
const SLOTS: u32 = 4;

/// Checkpoints that show that a job works, two a second.
const CHECKPOINTS: usize = 5;

/// Time the job has for its last records.
const FINISH_LIMIT: Duration = Duration::from_secs(300);

#[derive(Args)]
pub(crate) struct Options {
    /// The binary of the earlier release.
    #[arg(long, value_name = "BINARY")]
    released: PathBuf,
    /// Leave the directories with all logs and the output, also when everything holds.
    #[arg(long)]
    keep: bool,
}

/// Runs and reports.
pub(crate) fn run(binary: &Path, options: &Options) -> Result<Report> {
    interrupt::listen()?;
    let released = options.released.canonicalize().with_context(|| options.released.display().to_string())?;
    let mut report = Report::default();
    let mut scene = Scene::plain(&released, SLOTS)?;
    let done = one_by_one(&mut scene, [&released, binary], &mut report);
    judge(&mut scene.cluster, "one by one", done, options, &mut report);
    drop(scene);
    let mut cluster = ClusterBuilder::new(&released).jobmanagers(ALL.len()).taskmanagers(2, SLOTS).start()?;
    let done = all_at_once(&mut cluster, [&released, binary], &mut report);
    judge(&mut cluster, "all at once", done, options, &mut report);
    Ok(report)
}

/// Adds rows on the output of a job that has counted to its end.
fn judge(cluster: &mut Cluster, name: &str, done: Result<()>, options: &Options, report: &mut Report) {
    let what = format!("{name}: records missing, doubled");
    match done.and_then(|()| verify_exactly_once(&out(cluster))) {
        Ok(counted) => {
            let missing = RECORDS - counted.indices.len() as u64;
            report.row(what, "0, 0", format!("{missing}, 0 of {RECORDS}"), missing == 0);
        }
        Err(error) => report.row(what, "0, 0", format!("{error:#}"), false),
    }
    if options.keep || !report.holds() {
        cluster.keep();
    }
}

/// The leader goes second among the JobManagers, and a TaskManager goes before it: each build leads TaskManagers of both.
fn one_by_one(scene: &mut Scene, [released, today]: [&Path; 2], report: &mut Report) -> Result<()> {
    let job = count(&scene.cluster, 2, &["--rate", &RATE.to_string()], None)?;
    scene.cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more_checkpoints(&scene.cluster)?;
    scene.cluster.use_binary(today);
    let start_us = now_us();
    let (old, _) = scene.cluster.leader(LIMIT)?;
    let others = scene.others(old);
    let [new, last] = others[..] else { anyhow::bail!("there are three JobManagers") };

    replace(scene, new, report)?;
    work_together(scene, [released, today], "an old leader, one new follower", report)?;
    scene.cluster.take_taskmanager(0)?.kill()?;
    scene.cluster.start_taskmanager(0)?;
    scene.wait_whole(&ALL)?;
    more_checkpoints(&scene.cluster)?;
    let adopted = scene.cluster.restarts(&job)?;
    report.row(
        "a TaskManager's process replaced, its executors live on: restarts",
        "0",
        adopted.to_string(),
        adopted == 0,
    );
    work_together(scene, [released, today], "an old leader, a new TaskManager and an old one", report)?;
    hand_over(scene, new, report)?;
    work_together(scene, [released, today], "a new leader, two old followers", report)?;
    hand_over(scene, old, report)?;
    work_together(scene, [released, today], "an old leader after a new one", report)?;
    replace(scene, old, report)?;
    work_together(scene, [released, today], "two new members, one old", report)?;
    replace(scene, last, report)?;
    more_checkpoints(&scene.cluster)?;
    scene.check_gap(report, "JobManagers", start_us)?;
    scene.check_untouched(report, "JobManagers", &ALL);
    scene.check_one_leader(report, "JobManagers");
    let restarts = scene.cluster.restarts(&job)? - adopted;
    report.row("JobManagers: restarts of the job that counts", "0", restarts.to_string(), restarts == 0);

    // It takes no checkpoints, so no TaskManager is drained under it.
    scene.cluster.run_cli(&["cancel", &scene.job.job])?;
    scene.cluster.run_cli(&["tm", "drain", "tm-2"])?;
    scene.cluster.take_taskmanager(1)?.terminate(LIMIT)?;
    scene.cluster.start_taskmanager(1)?;
    scene.cluster.wait_ready()?;
    more_checkpoints(&scene.cluster)?;
    let drained = scene.cluster.restarts(&job)? - adopted - restarts;
    report.information("a TaskManager that is drained and stopped: restarts", drained.to_string());
    finish(&mut scene.cluster, &job, "one by one", report)
}

/// Every process dies, and today's start on the same directories. The third JobManager is forgotten at first: it comes back as it was, and leads.
fn all_at_once(cluster: &mut Cluster, [released, today]: [&Path; 2], report: &mut Report) -> Result<()> {
    let job = count(cluster, 2, &["--rate", &RATE.to_string()], None)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more_checkpoints(cluster)?;
    for member in ALL {
        cluster.take_jobmanager(member)?.kill()?;
    }
    (0..cluster.taskmanager_count()).try_for_each(|index| cluster.kill_whole_taskmanager(index))?;
    cluster.use_binary(today);
    let start = Instant::now();
    [0, 1].into_iter().try_for_each(|member| cluster.start_jobmanager(member))?;
    (0..cluster.taskmanager_count()).try_for_each(|index| cluster.start_taskmanager(index))?;
    cluster.wait_ready()?;
    more_checkpoints(cluster)?;
    report.information(format!("all at once: start to {CHECKPOINTS} more checkpoints"), ms(start.elapsed()));
    report.information("all at once: restarts of the job", cluster.restarts(&job)?.to_string());

    let is_kept = is_kept_by_cluster(cluster, &job)?;
    let seen = if is_kept { "in the cluster" } else { "where they were" };
    report.row("an old member is silent: checkpoints are", "where they were", seen, !is_kept);
    let restarts = cluster.restarts(&job)?;
    cluster.use_binary(released);
    cluster.start_jobmanager(2)?;
    cluster.use_binary(today);
    wait_for("the old member to lead", LIMIT, || cluster.run_cli(&["raft", "transfer-leader", "jm-3"]))?;
    more_checkpoints(cluster)?;
    let restarts = cluster.restarts(&job)? - restarts;
    report.row("the old member comes back and leads: restarts", "0", restarts.to_string(), restarts == 0);
    cluster.take_jobmanager(2)?.terminate(LIMIT)?;
    cluster.start_jobmanager(2)?;
    finish(cluster, &job, "all at once", report)
}

fn out(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("counted")
}

/// Starts the job that counts, at first or from a savepoint.
fn count(cluster: &Cluster, parallelism: u32, rate: &[&str], from: Option<&str>) -> Result<Submission> {
    let (out, records) = (out(cluster).display().to_string(), RECORDS.to_string());
    let mut flags = vec!["-D", "execution.checkpointing.interval=500ms"];
    flags.extend(from.iter().flat_map(|from| ["--fromSavepoint", *from]));
    let args = [&["--keys", KEYS, "--count", &records, "--out", &out], rate].concat();
    cluster.submit_with("exactly_once", parallelism, &flags, &args)
}

fn more_checkpoints(cluster: &Cluster) -> Result<()> {
    let before = cluster.completed_checkpoints()?.len();
    interrupt::wait_for("more checkpoints", LIMIT, || {
        let more = cluster.completed_checkpoints()?.len() - before;
        ensure!(more >= CHECKPOINTS, "{more} are completed");
        Ok(())
    })
}

/// Whether the cluster itself keeps the newest checkpoint of a job.
fn is_kept_by_cluster(cluster: &Cluster, job: &Submission) -> Result<bool> {
    let all = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let newest = all.pointer("/latest/completed/external_path").and_then(Value::as_str);
    Ok(newest.context("no checkpoint is complete")?.starts_with("cluster:/"))
}

/// Starts a JobManager anew from today's binary.
fn replace(scene: &mut Scene, member: usize, report: &mut Report) -> Result<()> {
    let Restarted { led, ended: (status, _), .. } = start_anew(scene, member)?;
    let seen = led.map_or_else(|| "it did not lead".to_owned(), ms);
    report.information(format!("jm-{} replaced: SIGTERM to the next leader", member + 1), seen);
    ensure!(status.success(), "jm-{} ended with {status}", member + 1);
    Ok(())
}

/// Has another member lead.
fn hand_over(scene: &mut Scene, to: usize, report: &mut Report) -> Result<()> {
    let told = scene.cluster.run_cli(&["raft", "transfer-leader", &format!("jm-{}", to + 1)])?;
    report.information(format!("handed over to jm-{}", to + 1), told.lines().next_back().unwrap_or_default());
    let (leader, _) = scene.wait_whole(&ALL)?;
    ensure!(leader == to, "jm-{} leads", leader + 1);
    Ok(())
}

/// Adds a row: under this leader both builds' command lines run jobs of both builds, checkpoints go on, and every member follows.
fn work_together(scene: &mut Scene, binaries: [&Path; 2], who: &str, report: &mut Report) -> Result<()> {
    let (before, start) = (scene.cluster.leader(LIMIT)?, Instant::now());
    for binary in binaries {
        scene.cluster.use_binary(binary);
        for member in ALL {
            // It needs slots of both TaskManagers.
            let job = scene.submit(&[member], "trivial", SLOTS, &[])?;
            scene.wait_state(&[member], &job, "FINISHED", LIMIT)?;
        }
    }
    more_checkpoints(&scene.cluster)?;
    wait_for("every member to be up to date", LIMIT, || {
        let members: Value = serde_json::from_str(&scene.cluster.run_cli(&["member", "list", "-o", "json"])?)?;
        let lags: Vec<_> =
            members.as_array().context("a list")?.iter().map(|member| member.get("lag")?.as_u64()).collect();
        ensure!(lags == [Some(0); ALL.len()], "{members}");
        Ok(())
    })?;
    let holds = scene.cluster.leader(LIMIT)? == before;
    let seen = if holds { "yes" } else { "another leads" };
    report.row(format!("{who}: they work together"), "yes", format!("{seen}, {}", ms(start.elapsed())), holds);
    Ok(())
}

/// Has today's command line do what there is to do with a job, and today's sample job count to the end.
fn finish(cluster: &mut Cluster, job: &Submission, name: &str, report: &mut Report) -> Result<()> {
    let moved = wait_for("the cluster to keep the checkpoints", LIMIT, || {
        ensure!(is_kept_by_cluster(cluster, job)?, "they are in a directory");
        Ok(())
    });
    let seen = moved.as_ref().map_or_else(|error| format!("{error:#}"), |()| "cluster:/".to_owned());
    report.row(format!("{name}: checkpoints of the released job go to"), "cluster:/", seen, moved.is_ok());
    cluster.run_cli(&["checkpoint", &job.job])?;
    cluster.run_cli(&["rescale", &job.job, "-p", "4"])?;
    more_checkpoints(cluster)?;
    let savepoints = cluster.dir().join("savepoints").display().to_string();
    let told: Value = serde_json::from_str(&cluster.run_cli(&["stop", "-o", "json", "-p", &savepoints, &job.job])?)?;
    let location = told.get("location").and_then(Value::as_str).with_context(|| format!("no location in {told}"))?;
    report.row(format!("{name}: checkpointed, rescaled, stopped"), "yes", "yes", true);
    let job = count(cluster, 3, &[], Some(location))?;
    cluster.wait_state(&job, "FINISHED", FINISH_LIMIT)
}
