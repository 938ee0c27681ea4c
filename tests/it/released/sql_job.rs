//! Runs the SQL jobs of fixtures. Their paths begin with `/proc/self/cwd`, so their files belong in the working directory of the process.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use perennial_tests::{Cluster, Process, wait_for};

use crate::LIMIT;
use crate::programs::binary;

/// Fills in the `job.sql` of an unpacked fixture.
pub(super) fn write_script(dir: &Path, replacements: &[(&str, &str)]) -> Result<()> {
    let path = dir.join("job.sql");
    let script = replacements.iter().fold(fs::read_to_string(&path)?, |script, (from, to)| script.replace(from, to));
    Ok(fs::write(path, script)?)
}

/// Runs the `job.sql` of an unpacked fixture from its `savepoint`, without a cluster. Each run needs its own name.
pub(super) fn restore_locally(dir: &Path, name: &str, options: &[&str]) -> Result<Process> {
    let mut command = Command::new(binary());
    command.current_dir(dir).args(["sql", "--local", "-s", "savepoint", "-f", "job.sql"]);
    command.args(options.iter().flat_map(|&option| ["-D", option]));
    Process::start(name, command, &dir.join(format!("{name}.log")))
}

/// Waits for a local job to fail with this text.
pub(super) fn wait_refused(mut job: Process, cause: &str) -> Result<()> {
    let (status, log) = (job.wait(LIMIT)?, job.log());
    ensure!(!status.success() && log.contains(cause), "{status}: {log}");
    Ok(())
}

/// Writes an input file for a job that will run in this directory.
pub(super) fn write_input(dir: &Path, numbers: impl Iterator<Item = u32>) -> Result<()> {
    fs::create_dir(dir.join("input"))?;
    Ok(fs::write(dir.join("input/new"), String::from_iter(numbers.map(|number| format!("{number}\n"))))?)
}

/// The changes that a running job has printed on the first TaskManager, without the prefix of their subtask.
pub(super) fn printed_changes(cluster: &Cluster, job: &str) -> Result<Vec<String>> {
    let printed = fs::read_to_string(cluster.dir().join(format!("tm-1/executors/{job}/stdout")))?;
    let changes = printed.lines().filter(|line| line.ends_with(']'));
    Ok(changes.map(|line| line.split_once("> ").map_or(line, |(_, change)| change).to_owned()).collect())
}

/// Waits until a job has raised the restored count of each number up to `last` by one. Those up to `last_twice` had the count 2, the others 1.
pub(super) fn wait_counts_updated(cluster: &Cluster, job: &str, last: u32, last_twice: u32) -> Result<()> {
    let expected = BTreeSet::from_iter((1..=last).flat_map(|number| {
        let count = if number <= last_twice { 2 } else { 1 };
        [format!("-U[{number}, {count}]"), format!("+U[{number}, {}]", count + 1)]
    }));
    wait_for("an update of each count", LIMIT, || {
        let printed = BTreeSet::from_iter(printed_changes(cluster, job)?);
        let difference = printed.symmetric_difference(&expected).next();
        ensure!(difference.is_none(), "{difference:?} is missing or unexpected");
        Ok(())
    })
}
