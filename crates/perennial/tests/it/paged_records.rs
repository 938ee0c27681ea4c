//! Windows and joins with hundreds of records for each key, beyond the memory budget.

use std::process::Command;
use std::time::Duration;

use perennial::prelude::*;
use perennial::testing::{Savepoint, TestJob};

use crate::on_disk::{TimedNumbers, has_file_with};

const TEXT_BYTES: usize = 100;

/// The width of the number changes between two versions of a job.
trait Number: Record + Copy + From<u32> + Into<u64> {}
impl Number for u32 {}
impl Number for u64 {}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Tumbling,
    Sliding,
    Sessions,
    WindowJoin,
    CoGroup,
    IntervalJoin,
    UnorderedIntervalJoin,
}

const KINDS: [Kind; 7] = [
    Kind::Tumbling,
    Kind::Sliding,
    Kind::Sessions,
    Kind::WindowJoin,
    Kind::CoGroup,
    Kind::IntervalJoin,
    Kind::UnorderedIntervalJoin,
];

/// Depends on the order of the records.
fn digest<N: Number>(numbers: impl Iterator<Item = N>) -> u64 {
    numbers.fold(0, |digest, number| digest.wrapping_mul(1_000_003).wrapping_add(number.into()))
}

/// Keeps records for `span` ms. A quarter of them has one key.
fn build<N: Number>(kind: Kind, numbers: &DataStream<u64>, keys: u64, span: u64) -> DataStream<u64> {
    let number = |record: &(N, String)| -> u64 { record.0.into() };
    let key = move |record: &(N, String)| if number(record) % 4 == 0 { keys } else { number(record) / 4 % keys };
    let records = numbers.map(|number| (N::from(number as u32), "x".repeat(TEXT_BYTES))).set_parallelism(1);
    let disorder = if matches!(kind, Kind::UnorderedIntervalJoin) { span - 1 } else { 1 };
    let records = records.with_timestamps(move |record| (number(record) + number(record).pow(2) % disorder) as i64);
    let rare = || records.filter(move |record| number(record) % (span / 8 + 1) == 0).set_parallelism(1);
    let size = Duration::from_millis(span);
    let tumbling = TumblingEventTimeWindows::of(size);
    let windows = match kind {
        Kind::Tumbling => records.key_by(key).window(tumbling),
        Kind::Sliding => records.key_by(key).window(SlidingEventTimeWindows::of(size, size / 4)),
        Kind::Sessions => records.key_by(key).window(EventTimeSessionWindows::with_gap(size / 4)),
        Kind::WindowJoin => {
            let joined = records.join(&rare()).where_(key).equal_to(key).window(tumbling);
            return joined.apply(|left, right| digest([left.0, right.0].into_iter()));
        }
        Kind::CoGroup => {
            return records.co_group(&rare()).where_(key).equal_to(key).window(tumbling).apply(|left, right, out| {
                // Each side has passed several parallel subtasks, in any order.
                out.extend([left, right].map(|side| side.iter().map(|record| record.0.into().pow(2)).sum::<u64>()));
                Ok::<_, UserError>(())
            });
        }
        Kind::IntervalJoin | Kind::UnorderedIntervalJoin => {
            let joined = records.key_by(key).interval_join(&rare().key_by(key)).between(0, span as i64);
            return joined.process(|left, right, _, out| {
                out.collect(digest([left.0, right.0].into_iter()));
                Ok::<_, UserError>(())
            });
        }
    };
    windows.process_iter(|_, _, records, out| {
        out.collect(digest(records.map(|record| record.0)));
        Ok::<_, UserError>(())
    })
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn paged_records_survive_failures_rescales_and_a_new_type() {
    const RECORDS: u64 = 12_000;
    type Build = fn(Kind, &DataStream<u64>, u64, u64) -> DataStream<u64>;
    for kind in KINDS {
        let run = |stages: &[(Build, u32, &str, u64)]| {
            let mut savepoint: Option<Savepoint> = None;
            let mut all = Vec::new();
            for &(build, parallelism, budget, until) in stages {
                let checkpoints = tempfile::tempdir().unwrap();
                let numbers = TimedNumbers::default();
                let env = StreamExecutionEnvironment::local();
                env.set_parallelism(parallelism).set_option("taskmanager.memory.managed.size", budget);
                env.set_option("execution.checkpointing.dir", checkpoints.path().to_str().unwrap());
                env.set_option("execution.checkpointing.incremental", "true");
                env.enable_checkpointing(Duration::from_secs(3600));
                let results =
                    build(kind, &numbers.stream(&env, until, until == RECORDS), 20, 8000).uid("kept").collect();
                let job =
                    savepoint.as_ref().map_or_else(|| TestJob::start(&env), |from| TestJob::start_from(from, &env));
                let job = job.unwrap();
                if until < RECORDS {
                    numbers.checkpoint_until(&job, until);
                    assert!(has_file_with(checkpoints.path(), b"pages of records"), "{kind:?} has pages at {until}");
                    job.fail_all().unwrap();
                    savepoint = Some(job.stop().unwrap());
                } else {
                    job.wait().unwrap();
                }
                all.extend(results.take());
            }
            all.sort_unstable();
            all
        };
        let on_disk = run(&[
            (build::<u32>, 1, "64 kb", 3000),
            (build::<u32>, 3, "192 kb", 5500),
            (build::<u64>, 2, "128 kb", 10_000),
            (build::<u64>, 1, "1 gb", RECORDS),
        ]);
        let in_memory = run(&[(build::<u64>, 1, "1 gb", RECORDS)]);
        assert!(in_memory.len() > 20);
        assert!(on_disk == in_memory, "{kind:?}: {} results on disk, {} in memory", on_disk.len(), in_memory.len());
    }
}

/// The kernel counts written bytes for each process, so the test runs itself in a process without other tests.
#[cfg(target_os = "linux")]
#[test]
fn records_are_written_at_most_ten_times() {
    const ALONE: &str = "PERENNIAL_TEST_ALONE";
    const RECORDS: u64 = 48_000;
    if std::env::var_os(ALONE).is_none() {
        let mut this = Command::new(std::env::current_exe().unwrap());
        let output = this.arg("records_are_written_at_most_ten_times").env(ALONE, "1").output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && report.contains("1 passed"), "{report}");
        return;
    }
    let written = || -> u64 {
        let counters = std::fs::read_to_string("/proc/self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
    };
    let data = RECORDS * (12 + TEXT_BYTES as u64);
    for kind in KINDS {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(1).set_option("taskmanager.memory.managed.size", "1 mb");
        let _results = build::<u64>(kind, &TimedNumbers::default().stream(&env, RECORDS, true), 300, RECORDS).collect();
        let before = written();
        env.execute("paged").unwrap();
        let bytes = written() - before;
        assert!((data / 2..=10 * data).contains(&bytes), "{kind:?} wrote {bytes} bytes for {data}");
    }
}
