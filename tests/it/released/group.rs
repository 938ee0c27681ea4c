//! Three JobManagers of a release were killed under two jobs. The autoscaler had rescaled one. The other had counted the numbers up to 20
//! twice and the others up to 100 once, and the replica of its checkpoint on jm-3 is in quarantine.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, Endpoint, Submission, free_ports, wait_for};
use serde_json::Value;

use super::sql_job::{wait_counts_updated, write_input};
use super::{ensure_kept, items, releases_with, text_at};
use crate::programs::binary;
use crate::{LIMIT, cluster};

/// The members get other ports. Their list of peers overrides the stored addresses.
fn group_in(dir: &Path) -> ClusterBuilder {
    cluster().jobmanagers(3).taskmanagers(1, 2).directory(dir).config("jobmanager.data-dir", ".").artifact(binary())
}

/// Fails unless a list, whose newest items come first, ends with the recorded ones.
fn ensure_ends_with(now: &Value, recorded: &Value) -> Result<()> {
    let newer = items(now)?.len().checked_sub(items(recorded)?.len()).with_context(|| format!("{now} lacks items"))?;
    ensure_kept(recorded, &Value::from_iter(items(now)?.iter().skip(newer).cloned()))
}

fn ensure_metadata_kept(cluster: &Cluster, recorded: &Value) -> Result<()> {
    let ask = |command: &[&str]| -> Result<Value> {
        Ok(serde_json::from_str(&cluster.run_cli(&[command, &["-o", "json"]].concat())?)?)
    };
    let (members, jobs) = (ask(&["member", "list"])?, ask(&["list", "-a"])?);
    for (now, then, fields) in [
        (&members, &recorded["members"], ["id", "name", "voter"]),
        (&jobs, &recorded["jobs"], ["jid", "name", "start-time"]),
    ] {
        for field in fields {
            let all = |list| items(list).map(|items| Vec::from_iter(items.iter().map(|item| &item[field])));
            ensure!(all(now)? == all(then)?, "{then} has become {now}");
        }
    }
    // Only the members that answer report their cluster.
    let id = text_at(recorded, "/members/0/cluster")?;
    ensure!(items(&members)?.iter().any(|member| member["cluster"] == id), "{members}");
    ensure_ends_with(&ask(&["raft", "history"])?, &recorded["leaderships"])?;
    ensure_kept(&recorded["uploads"], cluster.rest("/jars")?.get("files").context("no uploads are listed")?)?;
    let autoscaling = cluster.rest(&format!("/v1/cluster/jobs/{}/autoscaling", text_at(recorded, "/scaled")?))?;
    ensure_ends_with(autoscaling.get("decisions").context("no decisions are listed")?, &recorded["decisions"])
}

/// Starts jm-3 alone, so that no leader can repair its replica before it has reported the quarantine.
fn start_with_quarantine(cluster: &mut Cluster) -> Result<()> {
    let port = free_ports(1)?.pop().context("there is no free port")?;
    cluster.set_config("metrics.reporter.prom.port", &port.to_string());
    cluster.start_jobmanager(2)?;
    cluster.remove_config("metrics.reporter.prom.port");
    wait_for("a replica in quarantine", LIMIT, || {
        let (_, metrics) = Endpoint::at(port).request("GET", "/metrics", LIMIT)?;
        let line = metrics.lines().find(|line| line.starts_with("perennial_stored_files_quarantined"));
        ensure!(line.is_some_and(|line| line.ends_with(" 1")), "{line:?}");
        Ok(())
    })
}

#[test]
#[ignore = "slow: real processes"]
fn a_group_of_a_release_restarts_at_other_addresses_and_survives_its_leader() -> Result<()> {
    for release in releases_with("group.tar.gz")? {
        let (files, recorded) = (release.unpacked("group")?, release.said("group")?);
        let mut cluster = group_in(files.path()).prepare()?;
        start_with_quarantine(&mut cluster)?;
        cluster.start_jobmanager(0)?;
        cluster.start_jobmanager(1)?;
        wait_for("the metadata of the release", LIMIT, || ensure_metadata_kept(&cluster, &recorded))?;

        let digest = text_at(&recorded, "/digest")?;
        let replica = format!("blobs/{}/{digest}", digest.get(..2).context("the digest is too short")?);
        let intact = fs::read(files.path().join("jm-1").join(&replica))?;
        wait_for("the repair of the replica", LIMIT, || {
            ensure!(fs::read(files.path().join("jm-3").join(&replica))? == intact, "it differs from that of jm-1");
            ensure!(fs::read_dir(files.path().join("jm-3/blobs/quarantine"))?.count() == 0, "the damaged one stays");
            Ok(())
        })?;

        let (leader, _) = cluster.leader(LIMIT)?;
        drop(cluster.take_jobmanager(leader)?);
        wait_for("the metadata under the next leader", LIMIT, || ensure_metadata_kept(&cluster, &recorded))?;

        // The jobs cannot run without their artifact. The checkpoint of the counts is retained.
        for job in ["/job", "/scaled"] {
            let job = Submission { job: text_at(&recorded, job)? };
            cluster.run_cli(&["cancel", &job.job])?;
            cluster.wait_state(&job, "CANCELED", LIMIT)?;
        }
        cluster.start_taskmanager(0)?;
        cluster.wait_ready()?;
        // Each number arrives once more, so the job prints every restored count. The parallelism rises from 1 to 2.
        write_input(&files.path().join("tm-1"), 1..=100)?;
        let flags = ["--fromSavepoint", &text_at(&recorded, "/checkpoint")?, "--files", "job.sql"];
        let job = cluster.submit_with("sql", 2, &flags, &["--file", "job.sql"])?;
        wait_counts_updated(&cluster, &job.job, 100, 20)?;
    }
    Ok(())
}

/// A member would adopt a directory that names no owner.
#[test]
#[ignore = "slow: real processes"]
fn the_blob_store_of_a_release_names_its_owner() -> Result<()> {
    for release in releases_with("group.tar.gz")? {
        let files = release.unpacked("group")?;
        let mut cluster = group_in(files.path()).config("jobmanager.blobs.dir", "../jm-2/blobs").prepare()?;
        cluster.start_jobmanager(0)?;
        let owner = format!("files of jm-2 of cluster {}", text_at(&release.said("group")?, "/members/0/cluster")?);
        let jobmanager = cluster.jobmanager(0)?;
        let (status, log) = (jobmanager.wait(LIMIT)?, jobmanager.log());
        ensure!(!status.success() && log.contains(&owner), "{status}: {log}");
    }
    Ok(())
}
