//! Local files follow the live state, without records and without checkpoints.

use std::path::Path;
use std::time::{Duration, Instant};

use perennial::prelude::*;
use perennial::testing::TestJob;

use crate::on_disk::TimedNumbers;

const KEYS: u64 = 8000;
const VALUE_BYTES: u64 = 1000;

#[derive(Clone)]
struct Keep;

impl KeyedProcessFunction<u64, u64, String, ()> for Keep {
    fn process_element(
        &mut self,
        _: &mut KeyContext<'_, u64>,
        _: u64,
        state: &mut KeyState<'_, String>,
        _: &mut Collector<'_, ()>,
    ) -> Result<(), UserError> {
        state.push_str(&"x".repeat(VALUE_BYTES as usize));
        Ok(())
    }
}

fn job(numbers: &TimedNumbers, directory: &Path, parallelism: u32, ttl: Duration) -> StreamExecutionEnvironment {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(parallelism).set_option("io.tmp.dirs", &directory.display().to_string());
    env.set_option("taskmanager.memory.managed.size", "2 mb");
    let keyed = numbers.stream(&env, KEYS, false).key_by(|number| *number);
    keyed.with_state_ttl(StateTtlConfig::new(ttl)).process_with(Keep).uid("keep").discard();
    env
}

/// Each name of a file counts.
fn bytes_below(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

#[test]
fn other_subtasks_keys_and_expired_keys_leave_the_disk_of_an_idle_job() {
    let hour = Duration::from_secs(3600);
    let numbers = TimedNumbers::default();
    let first = tempfile::tempdir().unwrap();
    let savepoint = numbers.run_until(&job(&numbers, first.path(), 1, hour), KEYS).stop().unwrap();
    let all = KEYS * VALUE_BYTES;
    for (parallelism, ttl, expected) in [(4, hour, all / 2..all * 3 / 2), (1, Duration::from_millis(1), 0..all / 20)] {
        let directory = tempfile::tempdir().unwrap();
        let running = TestJob::start_from(&savepoint, &job(&numbers, directory.path(), parallelism, ttl)).unwrap();
        // A savepoint waits until all files are restored.
        running.savepoint().unwrap();
        let deadline = Instant::now() + Duration::from_secs(120);
        while !expected.contains(&bytes_below(directory.path())) {
            assert!(Instant::now() < deadline, "{} bytes at parallelism {parallelism}", bytes_below(directory.path()));
            std::thread::sleep(Duration::from_millis(50));
        }
        running.cancel().unwrap();
    }
}
