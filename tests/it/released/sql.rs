//! A release has taken a savepoint or checkpoint of the scripts in `tests/released/writers/sql` after the first half of their input.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Process, wait_for};
use rustix::process::Signal;

use super::releases_with;
use super::sql_job::{restore_locally, write_script};
use crate::LIMIT;

/// The only query whose sink has a primary key, the first column. Its lines are upserts.
const UPSERTING: &str = "materialize";

/// The input directory as the savepoints name it. Another path would be a changed query.
const INPUT: (&str, &str) = ("${INPUT}", "/proc/self/cwd/input");

/// Applies printed changes such as `top_n:2> +I[1, 24]`. Returns the sorted rows that remain of each query.
pub(super) fn final_rows(printed: &str) -> Result<BTreeMap<&str, Vec<&str>>> {
    let mut results = BTreeMap::<_, Vec<&str>>::new();
    // The other lines are warnings and notes.
    for line in printed.lines().filter(|line| line.ends_with(']')) {
        let malformed = || format!("`{line}` is not a change");
        let (query, rest) = line.split_once([':', '>']).with_context(malformed)?;
        let (kind, row) = rest.split_once('[').with_context(malformed)?;
        let (rows, is_retraction) = (results.entry(query).or_default(), kind.contains('-'));
        if query == UPSERTING {
            rows.retain(|other| other.split(',').next() != row.split(',').next());
        } else if is_retraction {
            let index = rows.iter().position(|other| *other == row);
            rows.remove(index.with_context(|| format!("`{line}` retracts an absent row"))?);
        }
        if !is_retraction {
            rows.push(row);
        }
    }
    results.values_mut().for_each(|rows| rows.sort_unstable());
    Ok(results)
}

/// Today's build restores the savepoint at another parallelism, and reads the second half. Each query ends with the rows of an
/// uninterrupted run of the release, which is impossible without its state.
fn continue_from(fixture: &str) -> Result<()> {
    for release in releases_with(&format!("{fixture}.tar.gz"))? {
        let files = release.unpacked(fixture)?;
        let read = |name: &str| fs::read_to_string(files.path().join(name));
        fs::rename(files.path().join("second"), files.path().join("input"))?;
        write_script(files.path(), &[INPUT])?;
        let (before, whole) = (read("before.out")?, read("whole.out")?);
        let expected = final_rows(&whole)?;
        // With the smaller budget, the state goes to disk.
        for budget in ["256mb", "1kb"] {
            let memory = format!("taskmanager.memory.managed.size={budget}");
            let mut job = restore_locally(files.path(), budget, &["parallelism.default=3", &memory])?;
            let has_expected_rows = |job: &Process| {
                let printed = before.clone() + &job.log();
                let actual = final_rows(&printed)?;
                for (query, expected) in &expected {
                    let actual = actual.get(query);
                    ensure!(actual == Some(expected), "{query} has {actual:?} instead of {expected:?}");
                }
                Ok(())
            };
            // The job monitors its input, so it never ends by itself.
            wait_for(&format!("the results with a budget of {budget}"), LIMIT, || {
                job.check_alive()?;
                has_expected_rows(&job)
            })?;
            job.signal(Signal::INT)?;
            job.wait(LIMIT)?;
            has_expected_rows(&job)?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn each_stateful_operator_continues_from_a_savepoint_of_a_release() -> Result<()> {
    continue_from("sql")
}

#[test]
#[ignore = "slow: real processes"]
fn plans_of_version_2_continue_from_a_savepoint_of_a_release() -> Result<()> {
    continue_from("sql-planner-2")
}

#[test]
#[ignore = "slow: real processes"]
fn partial_matches_and_exact_sums_continue_from_a_checkpoint_of_a_release() -> Result<()> {
    continue_from("sql-patterns")
}

/// Only the definitions in the savepoint say that the job needs the first planner, and times that are parsed to milliseconds.
#[test]
#[ignore = "slow: real processes"]
fn an_older_plan_continues_from_a_savepoint_of_a_release() -> Result<()> {
    continue_from("sql-older-plan")
}

/// The release has read one file of each table. Neither is read again, and only the file with another modification time is reported.
#[test]
#[ignore = "slow: real processes"]
fn monitored_files_are_compared_with_the_fingerprints_of_a_release() -> Result<()> {
    for release in releases_with("sql-patterns.tar.gz")? {
        let files = release.unpacked("sql-patterns")?;
        let input = files.path().join("input");
        fs::rename(files.path().join("first"), &input)?;
        File::open(input.join("prices/1"))?.set_modified(SystemTime::now())?;
        fs::write(input.join("events/2"), "26\n")?;
        write_script(files.path(), &[INPUT])?;
        let job = restore_locally(files.path(), "monitor", &[])?;
        // The scan that finds the new file has compared the old one too.
        job.wait_said(&["not read again (1 in all): /proc/self/cwd/input/prices/1", "+I[2, 26]"], LIMIT)?;
        let log = job.log();
        let rows_read = log.lines().filter(|line| line.starts_with("events_read") || line.starts_with("prices_read"));
        ensure!(rows_read.count() == 1 && !log.contains("events/1"), "{log}");
    }
    Ok(())
}

/// Only the definitions in the savepoint have the old filter.
#[test]
#[ignore = "slow: real processes"]
fn a_changed_query_is_compared_with_the_definitions_of_a_release() -> Result<()> {
    for release in releases_with("sql-planner-2.tar.gz")? {
        let files = release.unpacked("sql-planner-2")?;
        fs::rename(files.path().join("second"), files.path().join("input"))?;
        write_script(files.path(), &[INPUT, ("n < 1000", "n < 999")])?;
        let mut job = restore_locally(files.path(), "changed", &[])?;
        let (status, log) = (job.wait(LIMIT)?, job.log());
        ensure!(!status.success() && log.contains("n < 1000") && log.contains("n < 999"), "{status}: {log}");
    }
    Ok(())
}
