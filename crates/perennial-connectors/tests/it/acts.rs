//! A model of what a user may do to a job: random sequences of it against each sink, judged by what a reader of committed data sees.
//!
//! A job reads numbers and writes them exactly once. The [`User`](user::User) has it take checkpoints and savepoints, stops and cancels it,
//! starts it from any snapshot, changes it, and waits too long. Tasks fail, and whole clusters die. In the end each number has to be there once.
//! A start may be refused if it could only double or lose something, before it changes anything and with the reason.
//!
//! ```text
//!   acts, from a seed ──> user.rs ──> a job by steps (perennial::testing::stepped) ──> sink ──> files, PostgreSQL, Kafka
//!                            │            its cluster may die between two steps                        │
//!                            └───────────────────── judges what a reader sees ────────────────────────┘
//! ```
//!
//! The job runs on the cluster's own decisions and engine, so the same sequence does the same. What fails is shortened: the sequence that is
//! printed fails with none of its acts left out.
#![expect(clippy::indexing_slicing, reason = "a test fails where it stands")]

mod act;
mod files;
#[cfg(feature = "iceberg")]
mod iceberg;
mod input;
mod kafka;
mod postgres;
mod target;
mod user;

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use act::{Act, Random};
use perennial::testing::stepped::Moment;
use perennial_test_seeds::{runs_or, seeds};
use target::Target;
use user::{Coverage, User};

/// Sequences that the slow tier goes through, for each sink.
const SEQUENCES: u64 = 40;

/// The same for a server that takes its time.
const REAL_SEQUENCES: u64 = 5;

/// Sequences within which a sink that is broken on purpose has to be found out.
const BUG_SEQUENCES: u64 = 40;

/// Lets a user do all this to a job. An error says what a reader sees that should not be.
fn play(acts: &[Act], target: &mut dyn Target) -> Result<Coverage, String> {
    let mut user = User::new(target);
    acts.iter().try_for_each(|act| user.act(*act))?;
    user.finish()
}

/// Leaves out acts for as long as the sequence fails.
fn shorten(mut acts: Vec<Act>, fails: impl Fn(&[Act]) -> Option<String>) -> (Vec<Act>, Option<String>) {
    let mut problem = None;
    let mut at = 0;
    while at < acts.len() {
        let mut fewer = acts.clone();
        fewer.remove(at);
        match fails(&fewer) {
            Some(found) => (acts, problem, at) = (fewer, Some(found), 0),
            None => at += 1,
        }
    }
    (acts, problem)
}

/// Runs sequences against a sink, on as many threads. Returns what came up, and the first problem with the shortest way to it.
fn run<'a>(
    seeds: std::ops::Range<u64>,
    threads: usize,
    make: impl Fn(u64) -> Box<dyn Target + 'a> + Sync,
) -> (Coverage, Option<String>) {
    let next = AtomicU64::new(seeds.start);
    let (coverage, problem) = (Mutex::new(Coverage::default()), Mutex::new(None::<String>));
    let work = || {
        while problem.lock().unwrap().is_none() {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let acts = act::sequence(&mut Random::new(seed));
            match play(&acts, &mut *make(seed)) {
                Ok(covered) => coverage.lock().unwrap().add(&covered),
                Err(found) => {
                    let (acts, shorter) = shorten(acts, |acts| play(acts, &mut *make(seed)).err());
                    let found = shorter.unwrap_or(found);
                    *problem.lock().unwrap() = Some(format!("sequence {seed}: {acts:?}\n{found}"));
                }
            }
        }
    };
    std::thread::scope(|scope| {
        // A thread that lacks its server has said so, and the scope would add a panic of its own.
        for thread in (0..threads).map(|_| scope.spawn(work)).collect::<Vec<_>>() {
            thread.join().unwrap_or_else(|failure| std::panic::resume_unwind(failure));
        }
    });
    (coverage.into_inner().unwrap(), problem.into_inner().unwrap())
}

/// Each record is there once, whatever users do.
fn check<'a>(
    sink: &str,
    sequences: u64,
    threads: usize,
    make: impl Fn(u64) -> Box<dyn Target + 'a> + Sync,
) -> Coverage {
    let seeds = seeds(sequences);
    let started = Instant::now();
    let (coverage, problem) = run(seeds.clone(), threads, make);
    println!("{sink}: sequences {seeds:?} in {:.1} s: {coverage:?}", started.elapsed().as_secs_f64());
    if let Some(problem) = problem {
        panic!("{sink}, {problem}");
    }
    coverage
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

#[test]
fn the_first_sequences_leave_each_record_once() {
    check("files", SEQUENCES / 10, 1, |seed| Box::new(files::Files::new(seed)));
    check("Kafka", SEQUENCES / 10, 1, |_| Box::new(kafka::FakeKafka::new()));
}

#[test]
#[ignore = "slow: all seeds"]
fn files_have_each_record_once() {
    let coverage = check("files", SEQUENCES, 4 * processors(), |seed| Box::new(files::Files::new(seed)));
    assert!(runs_or(SEQUENCES) < SEQUENCES || coverage.is_complete(), "{coverage:?}");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn postgres_has_each_row_once() {
    let database = postgres::Database::start();
    check("PostgreSQL", SEQUENCES, 4 * processors(), |seed| {
        Box::new(postgres::Postgres::new(&database, seed % 2 == 0))
    });
}

#[test]
#[ignore = "slow: all seeds"]
fn kafka_has_each_record_once() {
    check("Kafka", SEQUENCES, 4 * processors(), |_| Box::new(kafka::FakeKafka::new()));
}

/// The savepoint is whole, its cluster dies before the last commit, and Kafka forgets the transaction.
#[test]
fn a_stop_that_has_not_finished_loses_no_record_in_silence() {
    let start = Act::Start { back: 0, parallelism: 2, changed: false };
    let acts = [start, Act::Write(18), Act::DieInStop(Moment::Complete), Act::WaitLong];
    play(&acts, &mut kafka::FakeKafka::new()).unwrap();
}

/// The real broker does what the one in this process does.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn apache_kafka_has_each_record_once() {
    check("Apache Kafka", REAL_SEQUENCES, 4, |_| Box::new(kafka::Kafka::new()));
}

/// The judge is worth what it catches.
#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn a_sink_that_forgets_to_commit_is_found_out() {
    let (_, problem) = run(0..BUG_SEQUENCES, 1, |_| Box::new(files::Forgetful::default()));
    assert!(problem.unwrap().contains("missing"));
}
