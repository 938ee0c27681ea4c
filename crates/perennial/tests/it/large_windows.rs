//! Windows and joins whose keys do not fit into memory give the results of the same job in memory.

use std::time::Duration;

use perennial::prelude::*;
use perennial::testing::TestJob;

use crate::on_disk::{TimedNumbers, has_file_with};

/// Number `n` has the time `n`, so each key has a record every so many milliseconds.
const KEYS: u64 = 10_000;
const RECORDS: u64 = 5 * KEYS;

/// The first job stops within a window.
const STOP_AT: u64 = RECORDS / 2;

type Build = fn(&DataStream<u64>) -> DataStream<(u64, u64)>;

fn rounds(count: u64) -> Duration {
    Duration::from_millis(count * KEYS)
}

/// Runs a job on disk, through a failure and a savepoint to another parallelism.
#[expect(clippy::unwrap_used, reason = "a test fails where it stands")]
fn compare(build: Build) {
    let (checkpoints, numbers) = (tempfile::tempdir().unwrap(), TimedNumbers::default());
    let job = |parallelism, budget: &str, until| {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(parallelism).set_option("taskmanager.memory.managed.size", budget);
        env.set_option("execution.checkpointing.dir", checkpoints.path().to_str().unwrap());
        // Without an interval, `collect` keeps the results between the last checkpoint and the failure twice.
        env.enable_checkpointing(Duration::from_secs(3600));
        let results = build(&numbers.stream(&env, until, until == RECORDS)).uid("under test").collect();
        (env, results)
    };

    let (env, results) = job(1, "128 kb", STOP_AT);
    let first = numbers.run_until(&env, STOP_AT);
    assert!(has_file_with(checkpoints.path(), b"PRNR"), "the checkpoint has runs");
    first.fail_all().unwrap();
    let savepoint = first.stop().unwrap();
    let mut on_disk = results.take();
    let (env, results) = job(3, "192 kb", RECORDS);
    TestJob::start_from(&savepoint, &env).unwrap().wait().unwrap();
    on_disk.extend(results.take());

    let (env, results) = job(1, "1 gb", RECORDS);
    env.execute("in memory").unwrap();
    let mut in_memory = results.take();
    on_disk.sort_unstable();
    in_memory.sort_unstable();
    assert!(in_memory.len() >= KEYS as usize);
    assert!(on_disk == in_memory, "{} results on disk, {} in memory", on_disk.len(), in_memory.len());
}

fn key(number: &u64) -> u64 {
    number % KEYS
}

#[test]
fn panes_of_tumbling_windows() {
    compare(|numbers| numbers.key_by(key).window(TumblingEventTimeWindows::of(rounds(3))).count());
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn panes_of_sliding_windows() {
    compare(|numbers| numbers.key_by(key).window(SlidingEventTimeWindows::of(rounds(3), rounds(1))).count());
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn sessions() {
    compare(|numbers| numbers.key_by(key).window(EventTimeSessionWindows::with_gap(rounds(2))).count());
}

#[test]
fn windows_with_a_trigger() {
    compare(|numbers| numbers.key_by(key).count_window(4).count());
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn interval_joins() {
    compare(|numbers| {
        let pairs = numbers.key_by(key).interval_join(&numbers.key_by(key)).between(1, 2 * KEYS as i64);
        pairs.process(|first, second, _, out| {
            out.collect((*first, *second));
            Ok::<_, UserError>(())
        })
    });
}
