//! What releases have stored opens whole in today's build.
//!
//! `tests/released/` has a directory for each of them, named after its commit, with files that `tests/released/write` had it write. To keep the
//! promise for a new release, run the script with its binary.

mod artifacts;
#[cfg(feature = "sql")]
mod catalog;
#[cfg(feature = "sql")]
mod change_capture;
#[cfg(feature = "sql")]
mod compacted;
mod deployments;
mod executors;
mod format_table;
#[cfg(feature = "sql")]
mod group;
#[cfg(feature = "sql")]
mod iceberg;
mod messages;
#[cfg(feature = "sql")]
mod rebuild;
#[cfg(feature = "sql")]
mod sinks;
mod spilled;
#[cfg(feature = "sql")]
mod sql;
#[cfg(feature = "sql")]
mod sql_bounded;
#[cfg(feature = "sql")]
mod sql_job;
mod takeover;
mod unshared;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_examples::{broadcast_rules, event_timers, running_sums, window_count};
use perennial_tests::{Cluster, ClusterBuilder, Submission, wait_for};
use serde_json::Value;
use tempfile::TempDir;

use crate::golden::sorted_lines;
use crate::programs::binary;
use crate::{LIMIT, cluster, history_server};

/// What a release has written.
struct Release(PathBuf);

/// Every release.
fn releases() -> Result<Vec<Release>> {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released");
    let paths = fs::read_dir(all)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let is_commit = |name: &OsStr| name.as_encoded_bytes().iter().all(u8::is_ascii_hexdigit);
    let releases: Vec<_> =
        paths.into_iter().filter(|path| path.file_name().is_some_and(is_commit)).map(Release).collect();
    ensure!(!releases.is_empty(), "there are no releases");
    Ok(releases)
}

/// The releases that have written this file. Earlier ones lack the feature.
fn releases_with(file: &str) -> Result<Vec<Release>> {
    let mut releases = releases()?;
    releases.retain(|release| release.0.join(file).exists());
    ensure!(!releases.is_empty(), "no release has {file}");
    Ok(releases)
}

fn newest_release() -> Result<Release> {
    let mut by_version = BTreeMap::<[u32; 3], _>::new();
    for release in releases_with("version.json")? {
        by_version.insert(serde_json::from_value(release.said("version")?)?, release);
    }
    by_version.into_values().next_back().context("there are no releases")
}

impl Release {
    /// A copy of what is packed under this name.
    fn unpacked(&self, name: &str) -> Result<TempDir> {
        let (dir, archive) = (tempfile::tempdir()?, self.0.join(format!("{name}.tar.gz")));
        let status = Command::new("tar").arg("-C").arg(dir.path()).arg("-xzf").arg(&archive).status()?;
        ensure!(status.success(), "{} is not unpacked: {status}", archive.display());
        Ok(dir)
    }

    /// What the release itself said of something.
    fn said(&self, name: &str) -> Result<Value> {
        Ok(serde_json::from_str(&fs::read_to_string(self.0.join(format!("{name}.json")))?)?)
    }
}

/// Fails unless `now` says all that `then` did. It may say more.
fn ensure_kept(then: &Value, now: &Value) -> Result<()> {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => then.iter().try_for_each(|(key, then)| {
            let now = now.get(key).with_context(|| format!("{key} is gone"))?;
            ensure_kept(then, now).with_context(|| key.clone())
        }),
        (Value::Array(then), Value::Array(now)) => {
            ensure!(then.len() == now.len(), "{then:?} has become {now:?}");
            then.iter().zip(now).try_for_each(|(then, now)| ensure_kept(then, now))
        }
        _ => {
            ensure!(then == now, "{then} has become {now}");
            Ok(())
        }
    }
}

fn items(list: &Value) -> Result<&Vec<Value>> {
    list.as_array().with_context(|| format!("{list} is no list"))
}

fn text_at(value: &Value, pointer: &str) -> Result<String> {
    Ok(value.pointer(pointer).and_then(Value::as_str).with_context(|| format!("{value} lacks {pointer}"))?.to_owned())
}

fn cluster_in(data_dir: &Path) -> ClusterBuilder {
    cluster().taskmanagers(1, 6).config("jobmanager.data-dir", &data_dir.display().to_string())
}

/// Starts the only JobManager and fails unless it lists all jobs as the release did. Returns those that had not ended.
fn jobs_kept(cluster: &mut Cluster, release: &Release) -> Result<Vec<Submission>> {
    cluster.start_jobmanager(0)?;
    cluster.wait_ready()?;
    compare_jobs(cluster, release)
}

fn compare_jobs(cluster: &Cluster, release: &Release) -> Result<Vec<Submission>> {
    let now: Value = serde_json::from_str(&cluster.run_cli(&["list", "-a", "-o", "json"])?)?;
    let (then, mut open) = (release.said("jobs")?, Vec::new());
    for then in items(&then)? {
        let now =
            items(&now)?.iter().find(|now| now["jid"] == then["jid"]).with_context(|| format!("{then} is gone"))?;
        match then["state"].as_str() {
            Some("FINISHED" | "CANCELED" | "FAILED") => {
                // A leader counts the tasks of ended jobs in memory. The release itself has no counts after a restart.
                let mut stored = then.as_object().cloned().context("a job is an object")?;
                stored.insert("tasks".to_owned(), serde_json::json!({}));
                ensure_kept(&stored.into(), now)?;
            }
            _ => open.push(Submission { job: then["jid"].as_str().context("a job has an id")?.to_owned() }),
        }
    }
    ensure!(items(&now)?.len() == items(&then)?.len(), "{now}");
    Ok(open)
}

#[test]
fn a_jobmanager_opens_the_data_directory_of_the_newest_release() -> Result<()> {
    let _exclusive = crate::fast_tier();
    let release = newest_release()?;
    let data = release.unpacked("jobmanager")?;
    let cluster = cluster_in(data.path()).taskmanagers(0, 1).start()?;
    // On a busy machine, the command may reach its own timeout.
    let running = wait_for("the jobs of the release", LIMIT, || compare_jobs(&cluster, &release))?;
    ensure!(running.len() == 1, "{running:?}");
    Ok(())
}

/// The directory of a JobManager that was killed: log, snapshot and state have every job, every leadership and who the members are.
/// The job that ran waits with its checkpoints, and can be cancelled; the artifact it would run from is not among the files.
#[test]
#[ignore = "slow: real processes"]
fn metadata_of_a_release_is_opened() -> Result<()> {
    for release in releases()? {
        let dir = release.unpacked("jobmanager")?;
        let mut cluster =
            cluster().taskmanagers(0, 1).config("jobmanager.data-dir", &dir.path().display().to_string()).prepare()?;
        let open = jobs_kept(&mut cluster, &release)?;
        let history: Value = serde_json::from_str(&cluster.run_cli(&["raft", "history", "-o", "json"])?)?;
        let (then, now) = (release.said("leaderships")?, items(&history)?);
        let newer = now.len().checked_sub(items(&then)?.len()).context("leaderships are gone")?;
        ensure!(newer == 1, "{history}");
        ensure_kept(&then, &Value::from(&now[newer..]))?;
        let members: Value = serde_json::from_str(&cluster.run_cli(&["member", "list", "-o", "json"])?)?;
        for field in ["cluster", "id", "name", "voter"] {
            let all = |members: &Value| -> Result<Vec<Value>> {
                Ok(items(members)?.iter().map(|member| member[field].clone()).collect())
            };
            ensure!(all(&members)? == all(&release.said("members")?)?, "{members}");
        }
        ensure!(open.len() == 1, "{open:?}");
        for job in open {
            let checkpoints = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
            ensure!(checkpoints.pointer("/counts/completed").and_then(Value::as_u64) > Some(0), "{checkpoints}");
            cluster.run_cli(&["cancel", &job.job])?;
            cluster.wait_state(&job, "CANCELED", LIMIT)?;
        }
    }
    Ok(())
}

/// Another cluster begins with a file that `snapshot save` of the release has written.
#[test]
#[ignore = "slow: real processes"]
fn a_saved_snapshot_of_a_release_is_restored() -> Result<()> {
    for release in releases()? {
        let dir = tempfile::tempdir()?;
        let data = dir.path().join("data").display().to_string();
        let mut cluster = cluster().taskmanagers(0, 1).config("jobmanager.data-dir", &data).prepare()?;
        let file = release.0.join("metadata.snapshot").display().to_string();
        let inspected = cluster.run_cli(&["snapshot", "inspect", &file, "-o", "json"])?;
        ensure_kept(&release.said("metadata.snapshot")?, &serde_json::from_str(&inspected)?)?;
        cluster.run_cli(&["snapshot", "restore", &file, "--data-dir", &data, "--name", "jm-1"])?;
        jobs_kept(&mut cluster, &release)?;
    }
    Ok(())
}

/// A job, its arguments as `tests/released/writers/cluster` has them, and its lines.
type Golden = (&'static str, &'static str, fn() -> Vec<String>);
const JOBS: [Golden; 4] = [
    ("running_sums", "--keys 1200 --every 20 --count 24000", || {
        let sum = |key| (0..20_u64).fold(0_u64, |sum, nth| sum.wrapping_add(running_sums::number_of(key + nth * 1200)));
        let mut lines: Vec<String> = (0..1200).map(|key| format!("{key},20,{}", sum(key))).collect();
        lines.sort();
        lines
    }),
    ("window_count", "--keys 12 --count 12000", || window_count::expected(12_000, 12)),
    ("event_timers", "--keys 12 --count 12000", || event_timers::expected(12_000, 12)),
    ("broadcast_rules", "--keys 12 --count 12000", || broadcast_rules::expected(12_000)),
];

/// The release has cut jobs before their first line: sums, windows, timers and broadcast state. Today's go on from there at another
/// parallelism, and write every line there is.
#[test]
#[ignore = "slow: real processes"]
fn jobs_go_on_from_savepoints_and_checkpoints_of_a_release() -> Result<()> {
    for release in releases()? {
        let state = release.unpacked("state")?;
        // With the smaller budget the state goes to disk while it is restored.
        for (from, budget) in [("savepoint", "1 gb"), ("checkpoints", "1 gb"), ("savepoint", "6 kb")] {
            let mut cluster = cluster().taskmanagers(2, 6).config("taskmanager.memory.managed.size", budget).start()?;
            let mut running = Vec::new();
            for (job, arguments, expected) in JOBS {
                let at = state.path().join(job).join(from);
                let at = if from == "savepoint" { at } else { checkpoint_in(&at)? };
                let (at, out) = (at.display().to_string(), state.path().join(format!("out-{job}-{from}-{budget}")));
                let directory = out.display().to_string();
                let mut words: Vec<&str> = arguments.split(' ').collect();
                words.extend(["--out", directory.as_str()]);
                let flags = ["-D", "execution.checkpointing.interval=100ms", "--fromSavepoint", &at];
                running.push((job, cluster.submit_with(job, 3, &flags, &words)?, out, expected));
            }
            for (name, job, out, expected) in running {
                cluster.wait_state(&job, "FINISHED", LIMIT)?;
                ensure!(sorted_lines(&out)? == expected(), "{name} has written other lines from its {from}");
            }
        }
    }
    Ok(())
}

/// A savepoint in the JobManager's own store is still there, and a job continues from it. The first two releases had no such store.
#[test]
#[ignore = "slow: real processes"]
fn a_savepoint_in_the_cluster_of_a_release_is_restored() -> Result<()> {
    let [(name, arguments, expected), ..] = JOBS;
    for release in releases_with("cluster-savepoint.json")? {
        let data = release.unpacked("jobmanager")?;
        let mut old =
            cluster().taskmanagers(0, 1).config("jobmanager.data-dir", &data.path().display().to_string()).prepare()?;
        jobs_kept(&mut old, &release)?;
        let work = tempfile::tempdir()?;
        let copy = work.path().join("savepoint").display().to_string();
        let path = release.said("cluster-savepoint")?;
        old.run_cli(&["savepoint", "get", path.as_str().context("a path is a string")?, &copy])?;

        let mut cluster = cluster().taskmanagers(1, 3).start()?;
        let out = work.path().join("out");
        let directory = out.display().to_string();
        let words: Vec<&str> = arguments.split(' ').chain(["--out", directory.as_str()]).collect();
        let flags = ["-D", "execution.checkpointing.interval=100ms", "--fromSavepoint", &copy];
        let job = cluster.submit_with(name, 3, &flags, &words)?;
        cluster.wait_state(&job, "FINISHED", LIMIT)?;
        ensure!(sorted_lines(&out)? == expected(), "{name} has written other lines");
    }
    Ok(())
}

/// The only checkpoint in the directory of a job.
fn checkpoint_in(of_job: &Path) -> Result<PathBuf> {
    let mut paths = fs::read_dir(of_job)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.join("_metadata").exists());
    ensure!(paths.len() == 1, "{paths:?}");
    paths.pop().context("there is one")
}

/// The history server answers as the release has written it down, for every job and path.
#[test]
#[ignore = "slow: real processes"]
fn archives_of_a_release_are_shown() -> Result<()> {
    for release in releases()? {
        let archives = release.unpacked("archives")?;
        let log = tempfile::NamedTempFile::new()?;
        let (_server, server_at) = history_server::serve(binary(), &archives.path().display().to_string(), log.path())?;
        let ask = |path: &str| -> Result<Value> {
            let (status, body) = server_at.request("GET", path, LIMIT)?;
            ensure!(status == 200, "{path}: {status} {body}");
            Ok(serde_json::from_str(&body)?)
        };
        let listed = ask("/jobs/overview")?;
        let jobs = fs::read_dir(archives.path())?.collect::<std::io::Result<Vec<_>>>()?;
        ensure!(items(&listed["jobs"])?.len() == jobs.len(), "{listed}");
        for job in jobs {
            let name = job.file_name().display().to_string();
            let (status, page) = server_at.request("GET", &format!("/ui/jobs/{name}?tab=timeline"), LIMIT)?;
            ensure!(status == 200 && page.contains(&name), "the page about {name}: {status} {page}");
            let archive: Value = serde_json::from_str(&fs::read_to_string(job.path())?)?;
            for then in items(&archive["archive"])? {
                let text = |field: &str| then[field].as_str().with_context(|| format!("{then} has no {field}"));
                let (path, then) = (text("path")?, serde_json::from_str::<Value>(text("json")?)?);
                // The overview has all jobs, and the web UI answers with a page.
                if path != "/jobs/overview" && !path.starts_with("/ui/") {
                    ensure_kept(&then, &ask(path)?).with_context(|| path.to_owned())?;
                }
            }
        }
    }
    Ok(())
}

/// Tokens are known again with their roles. The certificate may have expired, so it is renewed first: by the same CA, for the same
/// key and names. A process starts with it, and clients that know the CA believe it.
#[test]
#[ignore = "slow: real processes"]
fn tokens_and_certificates_of_a_release_are_read() -> Result<()> {
    for release in releases()? {
        let security = release.unpacked("security")?;
        let at = |name: &str| security.path().join(name).display().to_string();
        let builder = cluster().taskmanagers(0, 1).config("security.ssl.dir", &at("tls"));
        let mut cluster = builder.config("security.tokens.file", &at("tokens")).prepare()?;
        let renewed = cluster.run_cli(&["tls", "renew", "--dir", &at("tls")])?;
        ensure!(renewed.contains("released.example.org"), "{renewed}");
        cluster.start_jobmanager(0)?;
        cluster.jobmanager(0)?.wait_said(&["ready: REST https://"], LIMIT)?;
        let may = |role: &str, command: &[&str], code: i32| {
            let token = fs::read_to_string(at(role))?;
            wait_for(&format!("the answer to {command:?} of {role}"), LIMIT, || {
                let output = cluster.cli(command).env("PERENNIAL_TOKEN", token.trim()).output()?;
                ensure!(output.status.code() == Some(code), "{output:?}");
                Ok(())
            })
        };
        let nobodys = "7".repeat(32);
        for (role, cancel, transfer) in [("viewer", 4, 4), ("submitter", 5, 4), ("operator", 5, 6)] {
            may(role, &["list"], 0)?;
            may(role, &["cancel", &nobodys], cancel)?;
            may(role, &["raft", "transfer-leader", "jm-1"], transfer)?;
        }
    }
    Ok(())
}
