//! Event time of a monitored directory through restarts and rescales.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use perennial::Collected;
use perennial::testing::TestJob;
use perennial_connectors::prelude::*;

use super::*;

const ROWS_PER_FILE: i64 = 200;

fn put(directory: &Path, name: &str, times: Range<i64>) {
    let hidden = directory.join(".new");
    fs::write(&hidden, String::from_iter(times.map(|time| format!("{time:08}\n")))).unwrap();
    fs::rename(hidden, directory.join(name)).unwrap();
}

fn checkpointed(parallelism: u32) -> StreamExecutionEnvironment {
    let env = env(parallelism);
    env.enable_checkpointing(Duration::from_secs(3600));
    env.set_auto_watermark_interval(Duration::from_millis(1));
    env
}

/// The numbers in a directory, each its own time.
fn times(env: &StreamExecutionEnvironment, directory: &Path) -> DataStream<i64> {
    let lines = env.read_files(FileSource::text(directory).monitor_continuously(Duration::from_millis(10)));
    let strategy = WatermarkStrategy::for_monotonous_timestamps().with_timestamp_assigner(|time: &i64| *time);
    lines.filter_map(|line| line.parse::<i64>().ok()).assign_timestamps_and_watermarks(strategy)
}

/// The number of records in each window of 100 ms.
fn counts(times: &DataStream<i64>) -> Collected<(u8, u64)> {
    times.key_by(|_| 0_u8).window(TumblingEventTimeWindows::of(Duration::from_millis(100))).count().collect()
}

/// Takes checkpoints until the windows have counted so many further records.
fn await_count(job: &TestJob, counts: &Collected<(u8, u64)>, wanted: u64) {
    let (deadline, mut counted) = (Instant::now() + Duration::from_secs(30), 0);
    while counted < wanted && Instant::now() < deadline {
        job.checkpoint().unwrap();
        counted += counts.take().iter().map(|(_, count)| count).sum::<u64>();
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(counted, wanted);
}

#[test]
fn a_rescale_makes_no_row_of_a_backlog_late() {
    const FILES: i64 = 12;
    for (before, after) in [(2, 1), (3, 2)] {
        let directory = tempfile::tempdir().unwrap();
        for file in 0..FILES {
            put(directory.path(), &format!("{file:02}"), file * ROWS_PER_FILE..(file + 1) * ROWS_PER_FILE);
        }
        let read = Arc::new(AtomicI64::new(0));
        let job = |parallelism| {
            let (env, read) = (checkpointed(parallelism), Arc::clone(&read));
            let slow = times(&env, directory.path()).filter(move |_| {
                read.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_micros(500));
                true
            });
            (counts(&slow), env)
        };
        let (early, env) = job(before);
        let first = TestJob::start(&env).unwrap();
        while read.load(Ordering::Relaxed) == 0 && !first.has_ended() {
            std::thread::sleep(Duration::from_millis(1));
        }
        let savepoint = first.stop().unwrap();
        let counted: u64 = early.take().iter().map(|(_, count)| count).sum();
        let (late, env) = job(after);
        let second = TestJob::start_from(&savepoint, &env).unwrap();
        // These close all earlier windows and none of their own. Files go to readers by size, so smaller ones could all go to one.
        (0..6).for_each(|file| put(directory.path(), &format!("end-{file}"), 10_000..10_099));
        await_count(&second, &late, (FILES * ROWS_PER_FILE) as u64 - counted);
    }
}

#[test]
fn windows_fire_after_a_restart_although_one_input_gets_no_new_row() {
    let (busy, quiet) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    put(quiet.path(), "1", 10_000..10_001);
    put(busy.path(), "1", 0..150);
    let env = checkpointed(1);
    let both = times(&env, busy.path()).union([&times(&env, quiet.path())]);
    let counts = counts(&both.with_timestamps(|time| *time));
    let job = TestJob::start(&env).unwrap();
    await_count(&job, &counts, 100);
    job.fail_all().unwrap();
    put(busy.path(), "2", 150..250);
    await_count(&job, &counts, 100);
}
