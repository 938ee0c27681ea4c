//! Jobs that are odd, each in the way that `--how` names: `perennial job explain` says what is wrong with them.

use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use perennial::CheckpointId;
use perennial::prelude::*;
use perennial_connectors::prelude::*;

/// Builds the job.
pub fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let numbers = |is_silent: fn(u32) -> bool| {
        env.add_source("Numbers", move |context| {
            Ok::<_, UserError>(Numbers { next: 0, is_silent: is_silent(context.attempt.subtask) })
        })
    };
    let all = || numbers(|_| false);
    let in_order = WatermarkStrategy::for_monotonous_timestamps;
    match args.require("how")? {
        // One of its subtasks gets no records.
        "silent-partition" => count(&numbers(|subtask| subtask == 1), in_order(), |_| now_ms()),
        "silent-source" => count(&numbers(|_| true), in_order(), |_| now_ms()),
        // As a table is read whose newest rows are on top.
        "newest-first" => {
            let start = now_ms();
            count(&all(), in_order(), move |number| start - *number as i64 * 1000);
        }
        "seconds" => count(&all(), in_order(), |_| now_ms() / 1000),
        "no-watermarks" => count(&all(), WatermarkStrategy::no_watermarks(), |_| now_ms()),
        "one-key" => {
            let slow = |sum: u64, number| {
                sleep(Duration::from_millis(5));
                number + sum
            };
            all().key_by(|_| 0u64).reduce(slow).discard();
        }
        // The path leads through a file.
        "refusing-sink" => {
            all().write_as_text("/dev/null/out");
        }
        other => {
            return Err(JobError::Argument { name: "how".to_owned(), problem: format!("is `{other}`: see odd.rs") });
        }
    }
    Ok(())
}

/// Counts in windows of a second.
fn count(
    numbers: &DataStream<u64>,
    strategy: WatermarkStrategy<u64>,
    time: impl Fn(&u64) -> i64 + Send + Sync + 'static,
) {
    let timed = numbers.assign_timestamps_and_watermarks(strategy.with_timestamp_assigner(time));
    let windows = timed.key_by(|number| number % 10).window(TumblingEventTimeWindows::of(Duration::from_secs(1)));
    windows.count().name("Count").discard();
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

/// A number every millisecond, or none.
struct Numbers {
    next: u64,
    is_silent: bool,
}

impl Source<u64> for Numbers {
    type Split = ();

    fn open(&mut self, _: &RuntimeContext, _: Option<Vec<()>>) -> Result<(), UserError> {
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
        if self.is_silent {
            return Ok(SourceStatus::Wait(Duration::from_millis(100)));
        }
        out.collect(self.next);
        self.next += 1;
        Ok(SourceStatus::Wait(Duration::from_millis(1)))
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<()>, UserError> {
        Ok(Vec::new())
    }

    fn has_opaque_splits() -> bool {
        true
    }
}
