//! Several jobs that write to one directory.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use perennial::prelude::*;
use perennial::testing::TestJob;
use perennial_connectors::prelude::*;

use crate::{env, sorted, text_of};

fn copy(input: &Path, output: &Path, parallelism: u32) -> StreamExecutionEnvironment {
    let env = env(parallelism);
    // So rarely that only the test takes checkpoints.
    env.enable_checkpointing(Duration::from_secs(3600));
    let lines = env.read_files(FileSource::text(input).monitor_continuously(Duration::from_millis(10))).uid("in");
    FileSink::text(output).with_rolling_policy(RollingPolicy::on_checkpoint()).append(&lines).uid("out");
    env
}

#[test]
fn a_new_job_appends_and_a_restored_one_writes_nothing_twice() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [input, output] = directories.each_ref().map(|directory| directory.path());
    let add_and_await = |job: &TestJob, line: &str, expected: &str| {
        fs::write(input.join(line), format!("{line}\n")).unwrap();
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            job.checkpoint().unwrap();
            let found = sorted(env(1).read_text_file(output).execute_and_collect().unwrap()).concat();
            if found == expected {
                return;
            }
            assert!(Instant::now() < deadline, "{found} instead of {expected}");
        }
    };
    let job = TestJob::start(&copy(input, output, 1)).unwrap();
    add_and_await(&job, "a", "a");
    job.fail_all().unwrap();
    add_and_await(&job, "b", "ab");
    let savepoint = job.stop().unwrap();

    let job = TestJob::start(&copy(input, output, 1)).unwrap();
    add_and_await(&job, "c", "aabbc");
    job.stop().unwrap();

    let job = TestJob::start_from(&savepoint, &copy(input, output, 2)).unwrap();
    add_and_await(&job, "d", "aabbccd");
    job.stop().unwrap();

    let again = TestJob::start_from(&savepoint, &copy(input, output, 2)).and_then(TestJob::wait);
    let error = text_of(again.err().unwrap());
    assert!(error.contains(output.to_str().unwrap()), "{error}");
}
