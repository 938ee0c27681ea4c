//! A release has stopped `tests/released/batch.sql` and `deferred.sql` in the middle of their input, the numbers from 1 to 3000.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, ensure};

use super::releases_with;
use super::sql::final_rows;
use super::sql_job::{restore_locally, write_script};
use crate::LIMIT;

/// Restores an unpacked fixture, and returns its output at the end of the input.
fn run_to_end(dir: &Path, name: &str, options: &[&str]) -> Result<String> {
    write_script(dir, &[("${RATE}", "1000000")])?;
    let mut job = restore_locally(dir, name, options)?;
    let (status, log) = (job.wait(LIMIT)?, job.log());
    ensure!(status.success() && !log.contains("cannot be opened"), "{status}: {log}");
    Ok(log)
}

/// The rows that the release has read are only in the state, and only restored timers emit them. The map of the sort is in pages.
#[test]
#[ignore = "slow: real processes"]
fn a_batch_job_continues_from_a_savepoint_of_a_release() -> Result<()> {
    let sum = |key| (1..=3000).filter(|number| number % 200 == key).sum::<u32>();
    let sums = Vec::from_iter((0..200).map(|key| format!("{key}, {}]", sum(key))));
    let partner = |number: u32| if number <= 100 { (number + 2900).to_string() } else { "null".to_owned() };
    let joined = Vec::from_iter((1..=300).map(|number| format!("{}, {}]", number % 50, partner(number))));
    let mut numbers = Vec::from_iter(1..=3000);
    numbers.sort_by_key(|number| Reverse(number % 7));
    let sorted = Vec::from_iter(numbers.iter().skip(10).map(|number| format!("{}, {number}]", number % 7)));

    let mut expected = BTreeMap::new();
    for (query, rows) in [("aggregate", &sums), ("final_rows", &joined), ("sort", &sorted)] {
        let mut rows = Vec::from_iter(rows.iter().map(String::as_str));
        rows.sort_unstable();
        expected.insert(query, rows);
    }
    for release in releases_with("sql-batch.tar.gz")? {
        let files = release.unpacked("sql-batch")?;
        for budget in ["256mb", "48kb"] {
            let memory = format!("taskmanager.memory.managed.size={budget}");
            let log = run_to_end(files.path(), budget, &["parallelism.default=3", &memory])?;
            ensure!(final_rows(&log)? == expected, "other rows with a budget of {budget}: {log}");
            let in_order = log.lines().filter_map(|line| Some(line.strip_prefix("sort")?.split_once("+I[")?.1));
            ensure!(in_order.eq(&sorted), "another order with a budget of {budget}: {log}");
        }
    }
    Ok(())
}

/// The first change retracts a row that has divided by zero, which fails the job unless the state has that error. The parallelism stays,
/// because an error and its retraction have to meet in one subtask.
#[test]
#[ignore = "slow: real processes"]
fn a_retraction_cancels_a_deferred_error_of_a_release() -> Result<()> {
    for release in releases_with("sql-deferred.tar.gz")? {
        let files = release.unpacked("sql-deferred")?;
        let log = run_to_end(files.path(), "deferred", &["parallelism.default=2", "restart-strategy.type=none"])?;
        let changes = Vec::from_iter(log.lines().filter_map(|line| Some(line.split_once("> ")?.1)));
        let total = format!("+U[{}]", (1..=3000).sum::<u32>());
        ensure!(changes.first() == Some(&"-U[null]") && changes.last() == Some(&total.as_str()), "{log}");
    }
    Ok(())
}
