//! Functions whose results come later.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use perennial::prelude::*;
use perennial::testing::TestJob;

const RECORDS: u64 = 5_000;

fn settings() -> AsyncSettings {
    AsyncSettings::new(Duration::from_secs(60)).with_capacity(16)
}

/// Each answer takes another time.
fn square() -> impl AsyncFunction<u64, u64> + Clone + Sync {
    Blocking::new(4, |context| {
        let asked = context.metrics().counter("asked");
        Ok::<_, UserError>(move |n: u64| {
            asked.inc();
            if n.is_multiple_of(7) {
                std::thread::yield_now();
            }
            Ok::<_, UserError>(vec![n * n])
        })
    })
}

#[test]
fn ordered_results_come_in_the_order_of_their_records() {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    let squares = env.from_collection(0..RECORDS).ordered_wait(settings(), square()).execute_and_collect().unwrap();
    assert!(squares.into_iter().eq((0..RECORDS).map(|n| n * n)));
}

#[test]
fn unordered_results_are_all_there() {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2);
    let mut squares = env.from_sequence(0..RECORDS).unordered_wait(settings(), square()).execute_and_collect().unwrap();
    squares.sort_unstable();
    assert!(squares.into_iter().eq((0..RECORDS).map(|n| n * n)));
}

#[test]
fn an_error_of_the_function_fails_the_job_with_its_text() {
    let env = StreamExecutionEnvironment::local();
    let fails =
        Blocking::new(1, |_| Ok::<_, UserError>(|n: u64| if n == 9 { Err("nobody knows 9") } else { Ok(vec![n]) }));
    let error = env.from_sequence(0..10u64).ordered_wait(settings(), fails).execute_and_collect().unwrap_err();
    assert!(format!("{error:?}").contains("nobody knows 9"), "{error:?}");
}

/// The answer comes when another task of the same slot has done its work, and the input has ended long before.
#[test]
fn the_end_of_an_input_holds_up_no_other_task() {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    let done = Arc::new(AtomicBool::new(false));
    let is_done = Arc::clone(&done);
    let waits = Blocking::new(1, move |_| {
        let is_done = Arc::clone(&is_done);
        Ok::<_, UserError>(move |n: u64| {
            while !is_done.load(Ordering::Relaxed) {
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok::<_, UserError>(vec![n])
        })
    });
    env.from_collection([1_u64]).ordered_wait(settings(), waits).discard();
    let others = env.generate(|n| n).count(1_000_000);
    others.map(move |n| done.fetch_or(n == 999_999, Ordering::Relaxed)).discard();
    env.execute("both").unwrap();
}

/// Answers each record with the index of its subtask, or never. Sets `is_far` at the record `far`.
#[derive(Clone)]
struct Locate {
    answers: bool,
    subtask: u32,
    far: u64,
    is_far: Arc<AtomicBool>,
}

impl AsyncFunction<u64, (u64, u32)> for Locate {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.subtask = context.subtask();
        Ok(())
    }

    fn async_invoke(&mut self, record: u64, result: ResultFuture<(u64, u32)>) -> Result<(), UserError> {
        self.is_far.fetch_or(record >= self.far, Ordering::Relaxed);
        if self.answers {
            result.complete([(record, self.subtask)])
        } else {
            std::mem::forget(result)
        }
        Ok(())
    }
}

#[test]
fn waiting_records_move_with_their_keys_in_a_rescale() {
    let job = |parallelism, answers, far| {
        let (env, is_far) = (crate::local_env(parallelism), Arc::new(AtomicBool::new(false)));
        env.enable_checkpointing(Duration::from_secs(3600));
        let function = Locate { answers, subtask: 0, far, is_far: Arc::clone(&is_far) };
        let numbers = env.generate(|number| number).rate(2_000.0).set_parallelism(1);
        let located = numbers.key_by(|number| number % 10).ordered_wait(settings().with_capacity(1 << 20), function);
        let results = located.collect();
        let wait = move || {
            let deadline = Instant::now() + Duration::from_secs(60);
            while !is_far.load(Ordering::Relaxed) {
                assert!(Instant::now() < deadline, "record {far} has not come");
                std::thread::sleep(Duration::from_millis(1));
            }
        };
        (env, results, wait)
    };
    let (env, _, wait) = job(1, false, 100);
    let first = TestJob::start(&env).unwrap();
    wait();
    let savepoint = first.savepoint().unwrap();
    drop(first);
    let (env, results, wait) = job(3, true, 1_000);
    let second = TestJob::start_from(&savepoint, &env).unwrap();
    wait();
    second.stop().unwrap();
    let results = results.take();
    for key in 0..10 {
        let (numbers, subtasks): (Vec<u64>, Vec<u32>) =
            results.iter().copied().filter(|(number, _)| number % 10 == key).unzip();
        assert!(numbers.len() >= 10, "{numbers:?}");
        assert_eq!(numbers, Vec::from_iter((key..).step_by(10).take(numbers.len())));
        assert!(subtasks.iter().all(|subtask| *subtask == subtasks[0]), "{subtasks:?}");
    }
}
