//! A release has stopped `tests/released/job.sql` with a savepoint after the first half of its input.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Process, wait_for};
use rustix::process::Signal;

use super::releases_with;
use crate::LIMIT;

/// The only query whose sink has a primary key, the first column. Its lines are upserts.
const UPSERTING: &str = "materialize";

/// Applies printed changes such as `top_n:2> +I[1, 24]`. Returns the sorted rows that remain of each query.
fn final_rows(printed: &str) -> Result<BTreeMap<&str, Vec<&str>>> {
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
#[test]
fn each_stateful_operator_continues_from_a_savepoint_of_a_release() -> Result<()> {
    for release in releases_with("sql.tar.gz")? {
        let files = release.unpacked("sql")?;
        let read = |name: &str| fs::read_to_string(files.path().join(name));
        let input = files.path().join("second").display().to_string();
        fs::write(files.path().join("restored.sql"), read("job.sql")?.replace("${INPUT}", &input))?;
        let (before, whole) = (read("before.out")?, read("whole.out")?);
        let expected = final_rows(&whole)?;
        // With the smaller budget, the state goes to disk.
        for budget in ["256mb", "1kb"] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_perennial"));
            command
                .current_dir(files.path())
                .args(["sql", "--local", "-s", "savepoint", "-f", "restored.sql", "-D", "parallelism.default=3"])
                .args(["-D", &format!("taskmanager.memory.managed.size={budget}")]);
            let mut job = Process::start("sql", command, &files.path().join(format!("{budget}.log")))?;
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
