//! A program is stored once, whichever script or files are attached to it.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use anyhow::{Result, ensure};
use perennial_tests::{Cluster, verify_exactly_once, wait_for};

use crate::deployments::deploy;
use crate::{LIMIT, cluster};

const ADDED_BYTES_MAX: u64 = 1_000_000;

/// Adds the sizes of the files below a directory, by inode. A running process may remove any of them.
fn add_sizes(directory: &Path, sizes: &mut BTreeMap<u64, u64>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => add_sizes(&entry.path(), sizes),
            Ok(metadata) => _ = sizes.insert(metadata.ino(), metadata.len()),
            Err(_) => {}
        }
    }
}

/// The bytes in the directory of each process, once all of them have the program.
fn stored_bytes(cluster: &Cluster, program: &Path) -> Result<Vec<u64>> {
    let program_bytes = program.metadata()?.len();
    wait_for("every process to store the program", LIMIT, || {
        let mut totals = Vec::new();
        for process in cluster.processes() {
            let mut sizes = BTreeMap::new();
            add_sizes(&cluster.dir().join(process.name()), &mut sizes);
            ensure!(sizes.values().any(|size| *size >= program_bytes), "{} lacks it", process.name());
            totals.push(sizes.values().sum());
        }
        Ok(totals)
    })
}

fn check_growth(cluster: &Cluster, program: &Path, before: &[u64]) -> Result<()> {
    let after = stored_bytes(cluster, program)?;
    let is_small = before.iter().zip(&after).all(|(before, after)| *after < before + ADDED_BYTES_MAX);
    ensure!(is_small, "the processes stored {before:?} bytes, and now store {after:?}");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_second_sql_deployment_adds_only_its_script() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let mut before = None;
    for name in ["first", "second"] {
        let out = cluster.dir().join(name);
        let script = format!(
            "CREATE TABLE t (s STRING) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv');
             INSERT INTO t VALUES ('{name}');",
            out.display()
        );
        fs::write(cluster.dir().join("job.sql"), script)?;
        let job = deploy(&cluster, &format!("name: {name}\nsql: job.sql\n"), "start", 1)?;
        cluster.wait_state(&job, "FINISHED", LIMIT)?;
        let parts = fs::read_dir(out)?.flatten().filter_map(|part| fs::read_to_string(part.path()).ok());
        ensure!(parts.into_iter().any(|rows| rows.trim() == name), "the job has not run the script `{name}`");
        match &before {
            None => before = Some(stored_bytes(&cluster, cluster.binary())?),
            Some(before) => check_growth(&cluster, cluster.binary(), before)?,
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_run_with_changed_files_adds_only_those() -> Result<()> {
    let cluster = cluster().jobmanagers(3).start()?;
    let artifact = cluster.artifact().display().to_string();
    let mut before = None;
    for (skipped, counted) in [("1", [(0, 10), (2, 10)]), ("2", [(0, 10), (1, 10)])] {
        fs::write(cluster.dir().join("skipped"), skipped)?;
        let out = cluster.dir().join(format!("out-{skipped}"));
        let out_text = out.display().to_string();
        let run = ["run", "--files", "skipped", "--job-classname", "exactly_once", &artifact];
        let args = ["--", "--keys", "3", "--count", "30", "--skip", "skipped", "--out", &out_text];
        cluster.run_cli(&[&run[..], &args].concat())?;
        assert_eq!(verify_exactly_once(&out)?.keys, counted.into());
        match &before {
            None => before = Some(stored_bytes(&cluster, cluster.artifact())?),
            Some(before) => check_growth(&cluster, cluster.artifact(), before)?,
        }
    }
    Ok(())
}

/// The TaskManager loses its cache, so the rollback needs the parts of the earlier revision from the JobManager.
#[test]
#[ignore = "slow: real processes"]
fn a_rollback_gets_the_private_files_of_its_revision() -> Result<()> {
    let cluster = cluster().start()?;
    let job_file = format!("{}files: [rules]\n", crate::deployments::job_file(&cluster, 1, 200));
    let home = cluster.dir().join("tm-1");
    let mut before = None;
    for (rules, action, revision) in [("first", "start", 1), ("second", "upgrade", 2), ("second", "unchanged", 2)] {
        fs::write(cluster.dir().join("rules"), rules)?;
        deploy(&cluster, &job_file, action, revision)?;
        match &before {
            None => before = Some(stored_bytes(&cluster, cluster.artifact())?),
            Some(before) => check_growth(&cluster, cluster.artifact(), before)?,
        }
    }
    for cached in fs::read_dir(home.join("artifacts"))? {
        fs::remove_file(cached?.path())?;
    }
    let answer = cluster.run_cli(&["deployment", "rollback", "counter", "-o", "json"])?;
    let job = crate::deployments::job_in(&serde_json::from_str(&answer)?)?;
    let rules = home.join("executors").join(job.job).join("files/rules");
    assert_eq!(fs::read_to_string(&rules)?, "first");
    assert_eq!(rules.metadata()?.permissions().mode() & 0o777, 0o600);
    Ok(())
}
