//! Checkpoints, savepoints and files in S3: a server of its own for each test, over files that the test can look at.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use perennial_test_servers::s3::{ACCESS_KEY, SECRET_KEY, Server};
use perennial_tests::{Cluster, ClusterBuilder, Process, verify_exactly_once, wait_for};
use perennial_types::Configuration;
use perennial_types::config::Origin;
use rustix::process::Signal;

use crate::application::run_to_end;
use crate::backup::{self, RESTORE_FROM, destroy, more_output, wait_exception};
use crate::checkpoint_store::{never_restarted, submit, wait_failed};
use crate::checkpoints::{judge_keys, kill_executor, more, submit_with};
use crate::files::{Incoming, kill_an_executor};
use crate::savepoints::path_in;
use crate::{LIMIT, artifact, cluster};

const KEYS: u64 = 20_000;

/// What the tests of clusters do with a server.
pub(crate) trait ServerExt {
    fn options(&self) -> [(&'static str, String); 4];

    /// The options as the value of `FLINK_PROPERTIES`.
    fn properties(&self) -> String {
        self.options().map(|(key, value)| format!("{key}: {value}\n")).concat()
    }

    /// A cluster that knows the server.
    fn cluster(&self) -> ClusterBuilder {
        cluster().environment("FLINK_PROPERTIES", Path::new(&self.properties()))
    }

    /// Runs a command that looks into the bucket itself.
    fn cli(&self, cluster: &Cluster, args: &[&str]) -> Result<String> {
        let output = cluster.cli(args).env("FLINK_PROPERTIES", self.properties()).output()?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Keys below a path of the bucket.
    fn keys(&self, below: &str) -> Result<Vec<String>>;
}

impl ServerExt for Server {
    fn options(&self) -> [(&'static str, String); 4] {
        [
            ("s3.endpoint", self.endpoint()),
            ("s3.path.style.access", "true".to_owned()),
            ("s3.access-key", ACCESS_KEY.to_owned()),
            ("s3.secret-key", SECRET_KEY.to_owned()),
        ]
    }

    fn keys(&self, below: &str) -> Result<Vec<String>> {
        let bucket = self.dir.path().join("buckets/bucket");
        let files = files(&bucket.join(below))?.into_iter();
        files.map(|file| Ok(file.strip_prefix(&bucket)?.display().to_string())).collect()
    }
}

/// All files below a directory, also while some of them go.
fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let (mut files, mut left) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            if entry.file_type()?.is_dir() { left.push(entry.path()) } else { files.push(entry.path()) }
        }
    }
    Ok(files)
}

/// The secret is in what a TaskManager tells its executors, which is for nobody else to read, and nowhere else: not in a log, the metadata, a
/// command line, nor what configuration is shown.
fn check_secret(server: &Server, cluster: &Cluster) -> Result<()> {
    let has_secret = |bytes: &[u8]| bytes.windows(SECRET_KEY.len()).any(|part| part == SECRET_KEY.as_bytes());
    let holding = files(cluster.dir())?.into_iter().filter(|file| fs::read(file).is_ok_and(|bytes| has_secret(&bytes)));
    let holding: Vec<PathBuf> = holding.collect();
    ensure!(!holding.is_empty() && holding.iter().all(|file| file.ends_with("spec.json")), "{holding:?}");
    for file in holding {
        ensure!(fs::metadata(&file)?.permissions().mode() & 0o077 == 0, "others may read {}", file.display());
    }
    for pid in cluster.processes().map(Process::pid).chain(cluster.executors()) {
        ensure!(!has_secret(&fs::read(format!("/proc/{pid}/cmdline"))?), "a command line");
    }
    for shown in [
        server.cli(cluster, &["config", "show", "--origin"])?,
        server.cli(cluster, &["config", "show", "-o", "json"])?,
        cluster.rest("/v1/jobmanager/config")?.to_string(),
    ] {
        ensure!(shown.contains("******") && !shown.contains(SECRET_KEY), "{shown}");
    }
    Ok(())
}

/// A job keeps its incremental checkpoints in the bucket and loses its executor; another one goes on from the last of them, which becomes its own,
/// and a third from a savepoint. Of all that was written every count is there once, and nothing is left in the bucket.
#[test]
#[ignore = "needs an S3 server; tests/run runs it"]
fn a_job_lives_on_checkpoints_and_savepoints_in_a_bucket() -> Result<()> {
    let server = Server::start();
    let mut cluster = server.cluster().taskmanagers(1, 2).start()?;
    let out = cluster.dir().join("out");
    let always = [
        "-D",
        "execution.checkpointing.interval=200ms",
        "-D",
        "execution.checkpointing.dir=s3://bucket/checkpoints",
        "-D",
        "execution.checkpointing.incremental=true",
    ];
    let retained = ["-D", "execution.checkpointing.externalized-checkpoint-retention=RETAIN_ON_CANCELLATION"];
    let first = submit_with(&cluster, &out, &[&always[..], &retained].concat(), KEYS)?;
    cluster.wait_state(&first, "RUNNING", LIMIT)?;
    more(&mut cluster, 3)?;
    check_secret(&server, &cluster)?;
    kill_executor(&cluster)?;
    wait_for("the job to run again", LIMIT, || {
        let (state, restarts) = cluster.state_and_restarts(&first)?;
        ensure!(state == "RUNNING" && restarts == 1, "{state}, {restarts} restarts");
        Ok(())
    })?;
    more(&mut cluster, 2)?;
    cluster.run_cli(&["cancel", &first.job])?;
    cluster.wait_state(&first, "CANCELED", LIMIT)?;

    let of_first = format!("checkpoints/{}", first.job);
    let kept = wait_for("one checkpoint to be left", LIMIT, || {
        let keys = server.keys(&of_first)?;
        let kept: Vec<&str> = keys.iter().filter_map(|key| key.strip_suffix("/_metadata")).collect();
        let [kept] = kept[..] else { anyhow::bail!("{keys:?}") };
        Ok(format!("s3://bucket/{kept}"))
    })?;
    let second = submit_with(&cluster, &out, &[&always[..], &["-s", &kept, "--claimMode", "CLAIM"]].concat(), KEYS)?;
    cluster.wait_state(&second, "RUNNING", LIMIT)?;
    wait_for("what was claimed to be deleted", LIMIT, || {
        let keys = server.keys(&of_first)?;
        ensure!(keys.iter().all(|key| key.contains("/cluster-")), "{keys:?}");
        Ok(())
    })?;

    // The server copies the job's checkpoint.
    let copy = path_in(&cluster.run_cli(&["savepoint", &second.job, "s3://bucket/copies"])?)?;
    let copy = copy.to_str().context("a URI")?;
    let inspected = server.cli(&cluster, &["savepoint", "inspect", copy])?;
    ensure!(inspected.contains(copy), "{inspected}");
    cluster.run_cli(&["savepoint", "--dispose", copy])?;

    // With a stop: a checkpoint after the savepoint would finish files that the third job writes again, and is refused for.
    let savepoint = path_in(&cluster.run_cli(&["stop", "-p", "s3://bucket/savepoints/", &second.job])?)?;
    let savepoint = savepoint.to_str().context("a URI")?;
    ensure!(savepoint.starts_with("s3://bucket/savepoints/savepoint-"), "{savepoint}");
    cluster.wait_state(&second, "FINISHED", LIMIT)?;
    let inspected = server.cli(&cluster, &["savepoint", "inspect", savepoint])?;
    ensure!(inspected.contains(savepoint), "{inspected}");
    let artifact = cluster.artifact().display().to_string();
    let job = ["--job-classname", "exactly_once", &artifact, "--", "--out", "/tmp"];
    server.cli(&cluster, &[&["savepoint", "check", savepoint][..], &job].concat())?;

    let third = submit_with(&cluster, &out, &[&always[..], &["-s", savepoint]].concat(), KEYS)?;
    cluster.wait_state(&third, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;
    cluster.run_cli(&["cancel", &third.job])?;
    cluster.wait_state(&third, "CANCELED", LIMIT)?;
    ensure!(verify_exactly_once(&out)?.keys.len() as u64 == KEYS);
    cluster.run_cli(&["savepoint", "--dispose", savepoint])?;
    wait_for("an empty bucket", LIMIT, || {
        let keys = server.keys("")?;
        ensure!(keys.iter().all(|key| key.starts_with(&of_first)), "{keys:?}");
        Ok(())
    })
}

/// A server that has gone, and one that says nothing: each checkpoint names the subtask and what it waits for, and the job does not notice. When the
/// server is there again so are checkpoints, and what restarts from one repeats nothing.
#[test]
#[ignore = "needs an S3 server; tests/run runs it"]
fn a_server_that_is_away_fails_checkpoints_and_not_the_job() -> Result<()> {
    let mut server = Server::start();
    let mut cluster = server.cluster().taskmanagers(1, 2).start()?;
    let out = cluster.dir().join("out");
    let timeout = ["-D", "execution.checkpointing.timeout=8s"];
    let job = submit(&cluster, &out, Path::new("s3://bucket/checkpoints"), &timeout)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    more(&mut cluster, 2)?;

    server.kill();
    let gone = [
        "could not take its snapshot",
        "on TaskManager tm-1",
        "cannot write s3://bucket/checkpoints/",
        "Connection refused",
    ];
    wait_failed(&mut cluster, &gone)?;
    server.restart();
    more(&mut cluster, 2)?;

    server.signal(Signal::STOP);
    wait_failed(&mut cluster, &["on TaskManager tm-1", "its snapshot was not written to storage within 8 s"])?;
    server.signal(Signal::CONT);
    more(&mut cluster, 2)?;
    never_restarted(&cluster, &job)?;

    kill_executor(&cluster)?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// Files appear in the bucket, and each of their lines is finished once elsewhere in it, whoever dies. The credentials are those of the TaskManager's
/// environment, which it hands on since the job names the bucket.
#[test]
#[ignore = "needs an S3 server; tests/run runs it"]
fn files_that_appear_in_a_bucket_are_copied_once_whoever_dies() -> Result<()> {
    let server = Server::start();
    let bucket = server.dir.path().join("buckets/bucket");
    let (mut incoming, out) = (Incoming::new(bucket.join("in"))?, bucket.join("out"));
    let [endpoint, path_style, (_, access_key), (_, secret_key)] = server.options();
    let properties = [endpoint, path_style].map(|(key, value)| format!("{key}: {value}\n")).concat();
    let cluster = cluster()
        .environment("FLINK_PROPERTIES", Path::new(&properties))
        .environment("AWS_ACCESS_KEY_ID", Path::new(&access_key))
        .environment("AWS_SECRET_ACCESS_KEY", Path::new(&secret_key));
    let cluster = cluster.taskmanagers(1, 2).start()?;
    incoming.add(3)?;
    let flags = ["-D", "execution.checkpointing.interval=100ms"];
    let job =
        cluster.submit_with("copy_lines", 2, &flags, &["--input", "s3://bucket/in", "--out", "s3://bucket/out"])?;
    incoming.wait_copied(&out)?;
    for restarts in 1..=2 {
        incoming.add(10)?;
        kill_an_executor(&cluster, &job, restarts)?;
        incoming.add(10)?;
    }
    incoming.wait_copied(&out)
}

/// The program of an application and a file beside it may lie in a bucket.
#[test]
#[ignore = "needs an S3 server; tests/run runs it"]
fn an_application_is_fetched_from_a_bucket() -> Result<()> {
    let server = Server::start();
    let apps = server.dir.path().join("buckets/bucket/apps");
    fs::create_dir(&apps)?;
    fs::copy(artifact(), apps.join("job"))?;
    fs::write(apps.join("skipped"), "1\n")?;
    let out = server.dir.path().join("out");
    let out_text = out.display().to_string();
    let jars = ["--job-classname", "exactly_once", "--jars", "s3://bucket/apps/job,s3://bucket/apps/skipped"];
    let args = ["--keys", "3", "--count", "30", "--skip", "skipped", "--out", &out_text];
    run_to_end(server.cluster(), &[&jars[..], &args].concat())?;
    let counted = verify_exactly_once(&out)?;
    ensure!(counted.keys == [(0, 10), (2, 10)].into(), "{:?}", counted.keys);
    Ok(())
}

/// What the trait promises of files, here of one that goes up in parts, too; and a part that cannot be written leaves nothing of its file.
#[test]
#[ignore = "needs an S3 server; tests/run runs it"]
fn a_directory_in_a_bucket_is_one() -> Result<()> {
    const PART: usize = 8 << 20;
    let server = Server::start();
    let mut config = Configuration::new();
    for (key, value) in server.options() {
        config.set(key, &value, Origin::Flag(key.to_owned()))?;
    }
    let resolver = perennial_storage::StorageResolver::new(&config);
    let storage = resolver.open(&"s3://bucket/some/where".into())?;
    ensure!(storage.list("")?.is_empty());
    storage.delete_all("")?;

    let piece = |number: u8| vec![number; 1 << 20];
    storage.put("chk-1/large", &mut (0..20).map(piece))?;
    storage.put("chk-1/small", &mut [b"one ".to_vec(), Vec::new(), b"two".to_vec()].into_iter())?;
    storage.put("chk-1/empty", &mut std::iter::empty())?;
    storage.put("mark", &mut std::iter::once(b"old".to_vec()))?;
    storage.put("mark", &mut std::iter::once(b"new".to_vec()))?;
    ensure!(storage.get("mark", None)? == b"new" && storage.get("chk-1/empty", None)?.is_empty());
    ensure!(storage.get("chk-1/large", None)? == (0..20).flat_map(piece).collect::<Vec<u8>>());
    let seam = PART as u64 - 1..PART as u64 + 1;
    ensure!(storage.get("chk-1/large", Some(seam))? == [7, 8]);
    ensure!(storage.get("chk-1/small", Some(4..7))? == b"two" && storage.get("chk-1/small", Some(7..7))?.is_empty());
    for (path, range, kind) in [
        ("chk-1/small", Some(4..8), std::io::ErrorKind::UnexpectedEof),
        ("chk-1/small", Some(8..9), std::io::ErrorKind::UnexpectedEof),
        ("chk-1/small", Some(0..u64::MAX), std::io::ErrorKind::UnexpectedEof),
        ("chk-2/small", Some(0..1), std::io::ErrorKind::NotFound),
        ("chk-2/small", None, std::io::ErrorKind::NotFound),
        ("../small", None, std::io::ErrorKind::InvalidInput),
        ("/small", None, std::io::ErrorKind::InvalidInput),
    ] {
        let error = storage.get(path, range).err().context(path)?;
        ensure!(error.kind() == kind && error.to_string().contains(path), "{path}: {:?} {error}", error.kind());
    }
    let listed = |path: &str| -> Result<Vec<String>> {
        let mut names = storage.list(path)?;
        names.sort();
        Ok(names)
    };
    ensure!(listed("")? == ["chk-1", "mark"] && listed("chk-1")? == ["empty", "large", "small"]);

    // The server knows an upload by a file, and cannot write its third part where a directory is.
    let buckets = server.dir.path().join("buckets");
    let uploads = || -> Result<Vec<String>> {
        let names = fs::read_dir(&buckets)?.map(|entry| Ok(entry?.file_name().display().to_string()));
        let names = names.collect::<Result<Vec<String>>>()?;
        Ok(names
            .iter()
            .filter_map(|name| Some(name.strip_prefix(".upload-")?.strip_suffix(".json")?.to_owned()))
            .collect())
    };
    let in_the_way = |number: u8| {
        if number == 23 {
            let upload = uploads().unwrap_or_default().pop().unwrap_or_default();
            _ = fs::create_dir(buckets.join(format!(".upload_id-{upload}.part-3")));
        }
        piece(number)
    };
    let failed = storage.put("chk-1/unfinished", &mut (0..40).map(in_the_way)).err().context("a part is missing")?;
    ensure!(failed.to_string().contains("cannot write s3://bucket/some/where/chk-1/unfinished"), "{failed}");
    ensure!(uploads()?.is_empty() && listed("chk-1")? == ["empty", "large", "small"], "{:?}", uploads()?);

    storage.delete_all("chk-1")?;
    storage.delete_all("nothing")?;
    ensure!(listed("")? == ["mark"]);
    storage.delete_all("mark")?;
    ensure!(server.keys("")?.is_empty());
    let elsewhere = resolver.open(&"s3://nowhere/x".into())?.list("").err().context("there is no such bucket")?;
    ensure!(elsewhere.to_string().contains("NoSuchBucket"), "{elsewhere}");
    Ok(())
}

#[test]
#[ignore = "needs an S3 server; tests/run runs it"]
fn a_slow_backup_outlasts_garbage_collection_and_a_restored_s3_sink_refuses_duplicates() -> Result<()> {
    const BACKUPS: &str = "s3://bucket/backups";
    let server = Server::start();
    let mut cluster = server.cluster().taskmanagers(1, 2).start()?;
    let options = ["-D", "execution.checkpointing.incremental=false"];
    let out = cluster.dir().join("out");
    let job = backup::submit(&cluster, &out, &options)?;
    more_output(&out)?;
    // The server is slow with large objects, so the artifact is written and read through its directory.
    let directory = server.dir.path().join("buckets/bucket/backups").display().to_string();
    cluster.run_cli(&["backup", "create", &directory])?;
    more(&mut cluster, 1)?;
    // The backup takes its snapshot, then waits for the bucket while that checkpoint is replaced.
    server.signal(Signal::STOP);
    let mut create = cluster.cli(&["backup", "create", BACKUPS]);
    let create =
        create.env("FLINK_PROPERTIES", server.properties()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    more(&mut cluster, 12)?;
    server.signal(Signal::CONT);
    let created = create.wait_with_output()?;
    ensure!(
        created.status.success() && !String::from_utf8_lossy(&created.stderr).contains("retrying the backup"),
        "{created:?}"
    );
    cluster.run_cli(&["cancel", &job.job])?;

    let job = backup::submit(&cluster, Path::new("s3://bucket/out"), &options)?;
    let out = server.dir.path().join("buckets/bucket/out");
    more_output(&out)?;
    server.cli(&cluster, &["backup", "create", BACKUPS, "--keep", "1"])?;
    more(&mut cluster, 3)?;
    more_output(&out)?;
    destroy(&mut cluster)?;
    cluster.set_config(RESTORE_FROM, &directory);
    cluster.start_all()?;
    cluster.wait_state(&job, "FAILED", LIMIT)?;
    wait_exception(&cluster, &job, "which this job would write again")
}
