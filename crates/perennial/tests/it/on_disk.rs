//! For tests of state on disk.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use perennial::CheckpointId;
use perennial::prelude::*;
use perennial::testing::TestJob;

/// Whether a file at or below this path has these bytes.
pub(crate) fn has_file_with(path: &Path, wanted: &[u8]) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_file_with(&entry.path(), wanted)),
        Err(_) => std::fs::read(path).is_ok_and(|bytes| bytes.windows(wanted.len()).any(|word| word == wanted)),
    }
}

/// Counts up to a number, and ends or waits there.
pub(crate) struct Numbers {
    pub(crate) next: u64,
    pub(crate) until: u64,
    pub(crate) ends: bool,
}

impl Source<u64> for Numbers {
    type Split = u64;

    fn open(&mut self, _: &RuntimeContext, restored: Option<Vec<u64>>) -> Result<(), UserError> {
        self.next = restored.and_then(|mut splits| splits.pop()).unwrap_or(self.next);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
        let max = out.room();
        let end = self.until.min(self.next + max.min(256) as u64);
        out.records().extend(std::mem::replace(&mut self.next, end)..end);
        Ok(match self.ends {
            _ if end < self.until => SourceStatus::More,
            true => SourceStatus::Finished,
            false => SourceStatus::Wait(Duration::from_millis(10)),
        })
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<u64>, UserError> {
        Ok(vec![self.next])
    }
}

/// Makes sources of [`Numbers`] whose times are the numbers themselves, and knows how far they are.
#[derive(Default)]
pub(crate) struct TimedNumbers(Arc<AtomicU64>);

impl TimedNumbers {
    pub(crate) fn stream(&self, env: &StreamExecutionEnvironment, until: u64, ends: bool) -> DataStream<u64> {
        let (numbers, read) = (move |_: &_| Ok::<_, UserError>(Numbers { next: 0, until, ends }), Arc::clone(&self.0));
        let by_number = WatermarkStrategy::for_monotonous_timestamps().with_timestamp_assigner(move |number: &u64| {
            read.store(number + 1, Ordering::Relaxed);
            *number as i64
        });
        let numbers = env.add_single_source("Numbers", numbers).uid("numbers");
        numbers.assign_timestamps_and_watermarks(by_number).set_parallelism(1)
    }

    /// Starts a job, and takes checkpoints until one has so many numbers.
    #[expect(clippy::unwrap_used, reason = "a test fails where it stands")]
    pub(crate) fn run_until(&self, env: &StreamExecutionEnvironment, numbers: u64) -> TestJob {
        let job = TestJob::start(env).unwrap();
        self.checkpoint_until(&job, numbers);
        job
    }

    /// Takes checkpoints until one has so many numbers.
    #[expect(clippy::unwrap_used, reason = "a test fails where it stands")]
    pub(crate) fn checkpoint_until(&self, job: &TestJob, numbers: u64) {
        let end = Instant::now() + Duration::from_secs(120);
        while self.0.load(Ordering::Relaxed) < numbers {
            assert!(Instant::now() < end, "the job stands still");
            job.checkpoint().unwrap();
        }
        job.checkpoint().unwrap();
    }
}
