//! A restart or a rescale is invisible in the output.
//!
//! A seed chooses a job, its tables and a history: input arrives, inputs turn idle and tasks stall, while the job crashes, is rescaled
//! or resumes from a snapshot. The job runs twice, with and without these disturbances. The results have to be equal, and the disturbed
//! run may not wait for more input than the other before it emits a row.
//!
//! The tasks run step by step on a standing clock. Only threads, such as those of sinks and lookups, differ between two runs of a seed.

mod coverage;
mod history;
mod jobs;
mod run;
mod scenario;
mod servers;

use std::sync::Mutex;
use std::thread;

use perennial_test_seeds::seeds;

use self::run::Run;
use self::scenario::{Scenario, Timing};
use self::servers::{Iceberg, Kafka, MySql, OpenSearch, Postgres, Server};

/// A run ends after this many seeds have failed.
const FAILURES_MAX: usize = 10;

/// A run mostly waits: for the next listing of a directory, and for the disk.
const THREADS: usize = 6;

/// Enough for the first jobs of the list, which have all kinds of tables.
const SERVER_SEEDS: u64 = 6;

/// An error describes what went wrong.
type Checked<T = ()> = Result<T, String>;

/// Returns the number of rows in the result.
fn judge(scenario: &Scenario<'_>) -> Checked<usize> {
    let acts = history::random(scenario);
    let describe = |run: &str, problem| format!("{problem}\nin the {run} run of {acts:?}");
    // Which rows are late depends on the order in which tasks run, so two runs may differ.
    let expected = if scenario.timing == Timing::LateRows {
        Vec::new()
    } else {
        Run::undisturbed(scenario).play(&acts, &[]).map_err(|problem| describe("undisturbed", problem))?
    };
    let outputs = Run::disturbed(scenario).play(&acts, &expected).map_err(|problem| describe("disturbed", problem))?;
    Ok(outputs.last().map_or(0, run::Rows::len))
}

fn judge_seeds(server: Option<&dyn Server>, default_runs: u64, threads: usize) {
    let count = seeds(default_runs).count();
    let (remaining, failures, sizes) =
        (Mutex::new(seeds(default_runs)), Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let next = || remaining.lock().unwrap().next().filter(|_| failures.lock().unwrap().len() < FAILURES_MAX);
    let work = || {
        while let Some(seed) = next() {
            let scenario = Scenario::new(seed, server);
            match judge(&scenario) {
                Ok(rows) => sizes.lock().unwrap().push(rows),
                Err(problem) => failures.lock().unwrap().push(format!("{scenario}: {problem}")),
            }
        }
    };
    // The test's own thread reports a missing server.
    thread::scope(|scope| {
        (1..threads).for_each(|_| _ = scope.spawn(work));
        work();
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    let with_rows = sizes.into_inner().unwrap().into_iter().filter(|rows| *rows > 0).count();
    println!("{count} seeds passed, {with_rows} of them with rows in the result");
    assert!(count < 6 || with_rows > count / 2, "too many results are empty to prove anything");
}

#[test]
fn the_first_histories_change_no_output() {
    judge_seeds(None, 6, THREADS);
}

#[test]
#[ignore = "slow: all jobs"]
fn no_history_changes_the_output_in_files() {
    judge_seeds(None, 80, THREADS);
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn no_history_changes_the_output_with_kafka() {
    judge_seeds(Some(&Kafka::start()), SERVER_SEEDS, 2);
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn no_history_changes_the_output_with_postgres() {
    judge_seeds(Some(&Postgres::start()), SERVER_SEEDS, 1);
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn no_history_changes_the_output_with_mysql() {
    judge_seeds(Some(&MySql::start()), SERVER_SEEDS, 1);
}

#[test]
#[ignore = "needs OpenSearch; tests/run runs it"]
fn no_history_changes_the_output_in_opensearch() {
    judge_seeds(Some(&OpenSearch::start()), SERVER_SEEDS, 2);
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn no_history_changes_the_output_in_iceberg() {
    judge_seeds(Some(&Iceberg::start()), SERVER_SEEDS, 2);
}
