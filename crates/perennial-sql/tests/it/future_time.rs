//! A timestamp in the future stops no window, and a wrong stored watermark is corrected or refused.

use std::cell::Cell;
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, thread};

use perennial::prelude::*;
use perennial::testing::TestJob;
use perennial_connectors::prelude::*;
use perennial_types::error_chain;
use tempfile::TempDir;

/// The start of the year 2099, in seconds.
const FUTURE: i64 = 4_070_908_800;

const UNLIMITED: (&str, &str) = ("pipeline.watermark.max-future-skew", "0 s");
const ACCEPTED: (&str, &str) = ("execution.state-recovery.accept-inexact-output", "true");

/// Counts rows in windows of 10 s. A row is its time in seconds.
#[derive(Clone, Copy, Debug)]
enum Job {
    /// With this watermark.
    Sql(&'static str),
    Tumbling,
    /// The same with a trigger of its own, which another operator runs.
    Triggered,
}

const JOBS: [Job; 3] = [Job::Sql("ts"), Job::Tumbling, Job::Triggered];

struct Files {
    dir: TempDir,
    written: Cell<u32>,
}

impl Files {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("in")).unwrap();
        Self { dir, written: Cell::new(0) }
    }

    fn env(&self, job: Job, options: &[(&str, &str)]) -> StreamExecutionEnvironment {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(1).enable_checkpointing(Duration::from_secs(3600));
        env.set_auto_watermark_interval(Duration::from_millis(10));
        options.iter().for_each(|(key, value)| _ = env.set_option(key, value));
        let [input, output] = ["in", "out"].map(|name| self.dir.path().join(name));
        if let Job::Sql(watermark) = job {
            let script = format!(
                "--script=SET 'table.local-time-zone' = 'UTC';
                CREATE TABLE i (s BIGINT, other BIGINT, ts AS TO_TIMESTAMP_LTZ(s, 0), WATERMARK FOR ts AS {watermark})
                WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'source.monitor-interval' = '10 ms');
                CREATE TABLE o (since BIGINT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv',
                    'sink.rolling-policy.rollover-interval' = '1 ms');
                INSERT INTO o SELECT MIN(s - MOD(s, 10)), COUNT(*) FROM i GROUP BY TUMBLE(ts, INTERVAL '10' SECOND)",
                input.display(),
                output.display()
            );
            perennial_sql::job::build(&env, &Args::new(vec![script])).unwrap();
            return env;
        }
        let rows: DataStream<(i64, i64)> =
            env.read_files(FileSource::csv(input).monitor_continuously(Duration::from_millis(10)));
        let strategy =
            WatermarkStrategy::for_monotonous_timestamps().with_timestamp_assigner(|row: &(i64, i64)| row.0 * 1000);
        let windows = rows
            .assign_timestamps_and_watermarks(strategy)
            .key_by(|_| 0_i64)
            .window(TumblingEventTimeWindows::of(Duration::from_secs(10)));
        let emit = |_: &i64, context: &WindowContext, count: u64, out: &mut Collector<'_, String>| {
            out.collect(format!("{},{count}", context.window.start / 1000));
            Ok::<_, UserError>(())
        };
        let counts = match job {
            Job::Triggered => windows.trigger(PurgingTrigger::of(EventTimeTrigger)).count_with(emit),
            _ => windows.count_with(emit),
        };
        counts.write_as_text(output);
        env
    }

    fn write(&self, seconds: &[i64]) {
        self.write_text(&String::from_iter(seconds.iter().map(|second| format!("{second},{second}\n"))));
    }

    fn write_text(&self, text: &str) {
        let (new, name) = (self.dir.path().join("new"), self.written.replace(self.written.get() + 1));
        fs::write(&new, text).unwrap();
        fs::rename(new, self.dir.path().join(format!("in/{name}"))).unwrap();
    }

    /// Waits until the output has exactly these windows, each as its start and count.
    #[track_caller]
    fn expect(&self, job: &TestJob, windows: &[(i64, u64)]) {
        let mut expected = Vec::from_iter(windows.iter().map(|(start, count)| format!("{start},{count}")));
        expected.sort();
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            job.checkpoint().unwrap();
            let files = self.dir.path().join("out").read_dir().into_iter().flatten().map(Result::unwrap);
            let parts = files.filter(|file| file.file_name().to_string_lossy().starts_with("part-"));
            let text = String::from_iter(parts.map(|file| fs::read_to_string(file.path()).unwrap()));
            let mut lines = Vec::from_iter(text.lines());
            lines.sort_unstable();
            if lines.len() >= expected.len() || Instant::now() > deadline {
                return assert_eq!(lines, expected);
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Why a job does not start from the savepoint of another.
    fn refusal(&self, savepoint: &perennial::testing::Savepoint, job: Job) -> String {
        error_chain(&TestJob::start_from(savepoint, &self.env(job, &[])).and_then(TestJob::stop).err().unwrap())
    }
}

#[test]
fn a_future_timestamp_makes_no_row_late() {
    for job in JOBS.into_iter().chain([Job::Sql("TO_TIMESTAMP_LTZ(other, 0)")]) {
        let files = Files::new();
        let running = TestJob::start(&files.env(job, &[])).unwrap();
        files.write(&[1, FUTURE, 11]);
        files.expect(&running, &[(0, 1)]);
        files.write(&[12, 21]);
        files.expect(&running, &[(0, 1), (10, 2)]);
    }
}

#[test]
fn a_future_value_in_another_column_of_the_watermark_makes_no_row_late() {
    let files = Files::new();
    let running = TestJob::start(&files.env(Job::Sql("TO_TIMESTAMP_LTZ(other, 0)"), &[])).unwrap();
    files.write_text(&format!("1,1\n11,11\n12,{FUTURE}\n"));
    files.expect(&running, &[(0, 1)]);
    files.write(&[13, 21]);
    files.expect(&running, &[(0, 1), (10, 3)]);
}

#[test]
fn a_stored_future_watermark_goes_back_to_the_last_window() {
    for job in JOBS {
        let files = Files::new();
        let unlimited = TestJob::start(&files.env(job, &[UNLIMITED])).unwrap();
        files.write(&[1, 11, FUTURE]);
        files.expect(&unlimited, &[(0, 1), (10, 1)]);
        let limited = TestJob::start_from(&unlimited.stop().unwrap(), &files.env(job, &[])).unwrap();
        files.write(&[12, 21, 31]);
        files.expect(&limited, &[(0, 1), (10, 1), (20, 1)]);
    }
}

#[test]
fn a_stored_watermark_that_has_fired_a_future_window_is_refused() {
    for job in JOBS {
        let files = Files::new();
        let unlimited = TestJob::start(&files.env(job, &[UNLIMITED])).unwrap();
        files.write(&[FUTURE, FUTURE + 15]);
        files.expect(&unlimited, &[(FUTURE, 1)]);
        let savepoint = unlimited.stop().unwrap();
        let refusal = files.refusal(&savepoint, job);
        assert!(refusal.contains("stored watermark") && refusal.contains("2099-01-01 00:00:1"), "{refusal}");
        let accepted = TestJob::start_from(&savepoint, &files.env(job, &[ACCEPTED])).unwrap();
        files.write(&[1, 11]);
        files.expect(&accepted, &[(FUTURE, 1), (0, 1)]);
    }
}

#[test]
fn the_watermark_of_a_changed_expression_goes_back_to_the_last_window() {
    let files = Files::new();
    let wrong = TestJob::start(&files.env(Job::Sql("ts + INTERVAL '1' HOUR"), &[])).unwrap();
    files.write(&[1]);
    files.expect(&wrong, &[(0, 1)]);
    let right = TestJob::start_from(&wrong.stop().unwrap(), &files.env(Job::Sql("ts"), &[])).unwrap();
    files.write(&[2, 11, 12, 21]);
    files.expect(&right, &[(0, 1), (10, 2)]);
}

#[test]
fn a_changed_expression_is_refused_if_the_old_one_has_fired_coming_windows() {
    let soon = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_secs()).unwrap() / 10 * 10 + 3600;
    let files = Files::new();
    let ahead = TestJob::start(&files.env(Job::Sql("ts"), &[])).unwrap();
    files.write(&[soon, soon + 15]);
    files.expect(&ahead, &[(soon, 1)]);
    let savepoint = ahead.stop().unwrap();
    let refusal = files.refusal(&savepoint, Job::Sql("TO_TIMESTAMP_LTZ(other, 0)"));
    assert!(refusal.contains("a table's watermark has changed, but the stored watermark"), "{refusal}");
    let delayed = TestJob::start_from(&savepoint, &files.env(Job::Sql("ts - INTERVAL '5' SECOND"), &[])).unwrap();
    files.write(&[soon + 1, soon + 25]);
    files.expect(&delayed, &[(soon, 1), (soon + 10, 1)]);
}
