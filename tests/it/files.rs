//! Files, while those who write them die.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use perennial_tests::{Cluster, Submission, send_signal, verify_exactly_once, wait_for, write_atomically};
use rustix::process::Signal;

use crate::{LIMIT, cluster};

/// Finished files in a directory and those below it.
fn finished(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten() {
        let path = entry?.path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.')) {
            continue;
        } else if path.is_dir() {
            files.extend(finished(&path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}

fn wait_finished(out: &Path, count: usize) -> Result<()> {
    wait_for("finished files", LIMIT, || {
        let files = finished(out)?;
        ensure!(files.len() >= count, "{files:?}");
        Ok(())
    })
}

pub(crate) fn kill_an_executor(cluster: &Cluster, job: &Submission, restarts: u64) -> Result<()> {
    send_signal(*cluster.executors().first().context("an executor runs")?, Signal::KILL)?;
    wait_for("the job to be RUNNING again", LIMIT, || {
        let (state, seen) = cluster.state_and_restarts(job)?;
        ensure!(state == "RUNNING" && seen == restarts, "it is {state}, restarted {seen} times");
        Ok(())
    })
}

/// Parts go on over checkpoints, in buckets. Whoever dies meanwhile, executor or leader, each record is in a finished part once; and at the
/// end of an input nothing is left that is not finished.
#[test]
#[ignore = "slow: real processes"]
fn parts_that_go_on_over_checkpoints_have_each_record_once() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(2, 2).start()?;
    let submit = |cluster: &Cluster, out: &Path, more: &[&str]| {
        let args = ["--keys", "300", "--rate", "25000", "--roll", "--out", &out.display().to_string()];
        let flags = ["-D", "execution.checkpointing.interval=100ms"];
        cluster.submit_with("exactly_once", 2, &flags, &[&args[..], more].concat())
    };
    let out = cluster.dir().join("killed");
    let job = submit(&cluster, &out, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    wait_finished(&out, 6)?;
    kill_an_executor(&cluster, &job, 1)?;
    let count = finished(&out)?.len();
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.jobmanager(leader)?.kill()?;
    wait_finished(&out, count + 6)?;
    cluster.start_jobmanager(leader)?;
    // What is finished may have been so by word of the dead one; a restart is counted when the next has seen the job run.
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    kill_an_executor(&cluster, &job, 2)?;
    let count = finished(&out)?.len();
    wait_finished(&out, count + 6)?;
    cluster.run_cli(&["cancel", &job.job])?;
    cluster.wait_state(&job, "CANCELED", LIMIT)?;
    ensure!(verify_exactly_once(&out)?.keys.len() == 300, "some keys are not there");
    let (mut parts, mut buckets) = (0, 0);
    for entry in fs::read_dir(&out)? {
        let path = entry?.path();
        if path.is_dir() {
            buckets += 1;
        } else if !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.')) {
            parts += 1;
        }
    }
    ensure!(buckets == 3 && parts == 0, "{buckets} buckets, and {parts} parts in none");

    let out = cluster.dir().join("ends");
    let job = submit(&cluster, &out, &["--count", "50000"])?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    let counted = verify_exactly_once(&out)?;
    ensure!(counted.indices.len() == 50_000 && counted.hidden.is_empty(), "{:?}", counted.hidden);
    Ok(())
}

/// A directory that files are renamed into, each with numbers that no other has.
pub(crate) struct Incoming {
    pub(crate) directory: PathBuf,
    files: u64,
}

impl Incoming {
    const LINES: u64 = 500;

    pub(crate) fn new(directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(&directory)?;
        Ok(Self { directory, files: 0 })
    }

    pub(crate) fn add(&mut self, count: u64) -> Result<()> {
        for _ in 0..count {
            write_atomically(self.directory.join(format!("{:04}", self.files)), self.next_lines())?;
        }
        Ok(())
    }

    fn append_to_first(&mut self) -> Result<()> {
        let mut file = fs::File::options().append(true).open(self.directory.join("0000"))?;
        Ok(file.write_all(self.next_lines().as_bytes())?)
    }

    fn next_lines(&mut self) -> String {
        let first = self.files * Self::LINES;
        self.files += 1;
        (first..first + Self::LINES).map(|number| format!("{number}\n")).collect()
    }

    /// Waits until so many lines are finished, and looks that each line is there once.
    pub(crate) fn wait_copied(&self, out: &Path) -> Result<()> {
        let expect: Vec<u64> = (0..self.files * Self::LINES).collect();
        wait_for("all lines to be finished", LIMIT, || {
            let mut lines = lines_of(out)?;
            lines.sort_unstable();
            let once = lines.windows(2).all(|pair| pair.first() < pair.last());
            ensure!(once && lines.len() <= expect.len(), "{} lines, of which some are there twice", lines.len());
            ensure!(lines == expect, "{} lines of {}", lines.len(), expect.len());
            Ok(())
        })
    }
}

/// Files appear while executors and leaders die, and later at another parallelism; each line of each is written once. So is what is
/// appended to a file later.
#[test]
#[ignore = "slow: real processes"]
fn files_that_appear_are_read_once_whoever_dies() -> Result<()> {
    let kept = tempfile::tempdir()?;
    let (out, checkpoints) = (kept.path().join("out"), |run: u32| kept.path().join(format!("checkpoints-{run}")));
    let mut incoming = Incoming::new(kept.path().join("in"))?;
    let submit = |cluster: &mut Cluster, parallelism: u32, input: &Path, more: &[&str]| -> Result<Submission> {
        let directory = format!("execution.checkpointing.dir={}", checkpoints(parallelism).display());
        let flags = ["-D", "execution.checkpointing.interval=100ms", "-D", &directory];
        let args = ["--input", &input.display().to_string(), "--out", &out.display().to_string()];
        let job = cluster.submit_with("copy_lines", parallelism, &[&flags[..], more].concat(), &args)?;
        cluster.wait_state(&job, "RUNNING", LIMIT)?;
        Ok(job)
    };
    let mut cluster = cluster().jobmanagers(3).taskmanagers(2, 2).start()?;
    incoming.add(3)?;
    let job = submit(&mut cluster, 2, &incoming.directory, &[])?;
    incoming.wait_copied(&out)?;
    incoming.append_to_first()?;
    incoming.add(20)?;
    kill_an_executor(&cluster, &job, 1)?;
    incoming.add(20)?;
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.jobmanager(leader)?.kill()?;
    incoming.add(5)?;
    incoming.wait_copied(&out)?;
    cluster.start_jobmanager(leader)?;
    cluster.wait_ready()?;
    incoming.add(10)?;
    kill_an_executor(&cluster, &job, 2)?;
    incoming.wait_copied(&out)?;
    drop(cluster);

    let newest = newest_checkpoint(&checkpoints(2).join(&job.job))?.display().to_string();
    incoming.add(5)?;
    let mut cluster = crate::cluster().taskmanagers(1, 3).start()?;
    submit(&mut cluster, 3, &incoming.directory, &["--fromSavepoint", &newest])?;
    incoming.add(5)?;
    incoming.wait_copied(&out)
}

/// A compressed file has no place to go on from but its beginning. A task that dies in the middle of it reads each line once all the same. A
/// line that is no text fails the job at once, since it would be there after each restart.
#[test]
#[ignore = "slow: real processes"]
fn a_compressed_file_is_read_once_whoever_dies() -> Result<()> {
    const LINES: u64 = 3_000_000;
    let cluster = cluster().taskmanagers(1, 2).start()?;
    let (input, out) = (cluster.dir().join("in"), cluster.dir().join("out"));
    fs::create_dir(&input)?;
    let mut text = Vec::new();
    (0..LINES).try_for_each(|number| writeln!(text, "{number}"))?;
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(&text)?;
    fs::write(input.join("numbers.gz"), packed.finish()?)?;
    let args = ["--input", &input.display().to_string(), "--out", &out.display().to_string()];
    let job = cluster.submit_with("copy_lines", 2, &["-D", "execution.checkpointing.interval=100ms"], &args)?;
    wait_finished(&out, 1)?;
    kill_an_executor(&cluster, &job, 1)?;
    let before = lines_of(&out)?.len() as u64;
    ensure!(before < LINES, "all was read before the executor died");
    wait_for("all lines to be finished", LIMIT, || {
        // Parsing all lines at each poll would take longer than the job.
        let bytes = finished(&out)?.iter().map(|file| Ok(fs::metadata(file)?.len())).sum::<Result<u64>>()?;
        ensure!(bytes >= text.len() as u64, "{bytes} of {} bytes", text.len());
        let mut lines = lines_of(&out)?;
        ensure!(lines.len() as u64 >= LINES, "{} lines", lines.len());
        lines.sort_unstable();
        ensure!(lines.iter().copied().eq(0..LINES), "{} lines are not those of the file", lines.len());
        Ok(())
    })?;

    write_atomically(input.join("latin1"), b"text\ngr\xf6\xdfe\n")?;
    wait_for("the job to have failed", LIMIT, || {
        let state = cluster.job_state(&job)?;
        ensure!(state == "FAILED", "it is {state}");
        Ok(())
    })?;
    let exceptions = cluster.exceptions(&job)?.to_string();
    ensure!(exceptions.contains("latin1 is not UTF-8 text") && exceptions.contains("line 2 of"), "{exceptions}");
    ensure!(cluster.restarts(&job)? == 1, "it was started again for a line that stays as it is");
    Ok(())
}

/// The numbers in all finished files.
fn lines_of(out: &Path) -> Result<Vec<u64>> {
    let mut lines = Vec::new();
    for file in finished(out)? {
        for line in fs::read_to_string(file)?.lines() {
            lines.push(line.parse()?);
        }
    }
    Ok(lines)
}

fn newest_checkpoint(directory: &Path) -> Result<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if let Some(number) = name.strip_prefix("chk-")
            && path.join("_metadata").exists()
        {
            found.push((number.parse::<u64>()?, path));
        }
    }
    Ok(found.into_iter().max().context("a checkpoint is left")?.1)
}

/// What Flink prints is a path, and no job ends with its output nowhere.
#[test]
#[ignore = "slow: real processes"]
fn a_place_that_only_seems_to_be_a_file_is_refused_where_it_is_said() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 1).start()?;
    let submit = |cluster: &Cluster, to: &str| {
        cluster.submit("exactly_once", 1, &["--keys", "10", "--count", "1000", "--out", to])
    };
    for (to, why) in [("gs://bucket/out", "scheme `gs`"), ("hdfs:/out", "scheme `hdfs`"), ("out", "a relative path")] {
        let refused = submit(&cluster, to).err().map(|error| format!("{error:#}"));
        ensure!(refused.as_ref().is_some_and(|text| text.contains(why)), "{to}: {refused:?}");
    }
    let out = cluster.dir().join("out");
    let job = submit(&cluster, &format!("file:{}", out.display()))?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    ensure!(!finished(&out)?.is_empty(), "nothing is in {}", out.display());
    Ok(())
}

/// Only the configuration of the cluster says that checkpoints are taken; whoever builds the job does not know.
#[test]
#[ignore = "slow: real processes"]
fn checkpoints_of_the_clusters_own_configuration_make_output_whole() -> Result<()> {
    const COUNT: usize = 60_000;
    let mut cluster = cluster().taskmanagers(1, 2).config("execution.checkpointing.interval", "100 ms").start()?;
    let out = cluster.dir().join("out");
    let args = ["--keys", "100", "--rate", "20000", "--count", "60000", "--out", &out.display().to_string()];
    let job = cluster.submit_with("exactly_once", 2, &[], &args)?;
    wait_finished(&out, 4)?;
    kill_an_executor(&cluster, &job, 1)?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    let counted = verify_exactly_once(&out)?;
    ensure!(
        counted.indices.len() == COUNT && counted.hidden.is_empty(),
        "{} {:?}",
        counted.indices.len(),
        counted.hidden
    );
    Ok(())
}

/// A job without regular checkpoints writes in sight. One that somebody asks for is gone on from after a loss, and so is a savepoint, in the same
/// directory.
#[test]
#[ignore = "slow: real processes"]
fn a_job_without_regular_checkpoints_goes_on_where_it_was() -> Result<()> {
    const COUNT: usize = 100_000;
    let mut cluster = cluster().taskmanagers(1, 3).start()?;
    let out = cluster.dir().join("out");
    let count = COUNT.to_string();
    let args = ["--keys", "100", "--rate", "20000", "--count", &count, "--out", &out.display().to_string()];
    let off = ["-D", "execution.checkpointing.interval=0"];
    let job = cluster.submit_with("exactly_once", 2, &off, &args)?;
    wait_finished(&out, 2)?;
    cluster.run_cli(&["checkpoint", &job.job])?;
    kill_an_executor(&cluster, &job, 1)?;
    let savepoints = cluster.dir().join("savepoints").display().to_string();
    let path = crate::savepoints::path_in(&cluster.run_cli(&["stop", &job.job, "-p", &savepoints])?)?;
    let path = path.display().to_string();
    let job = cluster.submit_with("exactly_once", 3, &[off, ["-s", &path]].concat(), &args)?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    let counted = verify_exactly_once(&out)?;
    ensure!(counted.indices.len() == COUNT, "{} of {COUNT}", counted.indices.len());
    Ok(())
}
