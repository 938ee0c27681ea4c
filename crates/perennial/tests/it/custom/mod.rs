//! Sources, operators and sinks as another crate writes them: with the public API only.

#![expect(clippy::unwrap_used, reason = "a test fails where it stands")]

mod committer;
mod dynamic_state;
mod events;
mod operator;
mod source;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use perennial::Collected;
use perennial::prelude::*;
use perennial::testing::{Savepoint, TestJob};

/// Runs a job at several parallelisms, each from the savepoint of the one before, and fails it twice at each. `progress` returns how
/// much output is committed; it has to grow between any two of these steps. For the last run, `build` is told to end the input.
fn fail_and_rescale(build: impl Fn(&StreamExecutionEnvironment, bool), operator: &str, progress: impl Fn() -> usize) {
    let advance = |job: &TestJob| {
        let before = progress();
        let deadline = Instant::now() + Duration::from_secs(60);
        while progress() == before {
            assert!(Instant::now() < deadline, "the job commits nothing");
            job.checkpoint().unwrap();
        }
    };
    let start = |savepoint: Option<Savepoint>, parallelism, ends| {
        let env = crate::local_env(parallelism);
        env.enable_checkpointing(Duration::from_secs(3600));
        build(&env, ends);
        savepoint.map_or_else(|| TestJob::start(&env), |from| TestJob::start_from(&from, &env)).unwrap()
    };
    let mut savepoint = None;
    for parallelism in [2, 3, 1] {
        let job = start(savepoint, parallelism, false);
        advance(&job);
        job.fail(operator, 0).unwrap();
        advance(&job);
        job.fail_all().unwrap();
        advance(&job);
        savepoint = Some(job.stop().unwrap());
    }
    start(savepoint, 4, true).wait().unwrap();
}

/// Enough for minutes at the rate of a run that must not end.
const COUNT: u64 = 100_000;

/// The numbers below [`COUNT`].
fn numbers(env: &StreamExecutionEnvironment, ends: bool) -> DataStream<u64> {
    let numbers = env.generate(|number| number).count(COUNT);
    if ends { numbers.rebalance() } else { numbers.rate(500.0).rebalance() }
}

/// Asserts that these are the numbers below [`COUNT`], each once.
fn assert_complete(mut numbers: Vec<u64>) {
    assert_eq!(numbers.len() as u64, COUNT);
    numbers.sort_unstable();
    assert_eq!(numbers.into_iter().zip(0..).find(|(number, expected)| number != expected), None);
}

/// What the runs of a job have committed.
struct Results<T> {
    runs: RefCell<Vec<Collected<T>>>,
    records: RefCell<Vec<T>>,
}

impl<T: Record> Results<T> {
    fn new() -> Self {
        Self { runs: RefCell::default(), records: RefCell::default() }
    }

    fn collect(&self, stream: &DataStream<T>) {
        self.runs.borrow_mut().push(stream.collect());
    }

    fn all(&self) -> Vec<T> {
        self.records.borrow_mut().extend(self.runs.borrow().iter().flat_map(Collected::take));
        self.records.borrow().clone()
    }
}
