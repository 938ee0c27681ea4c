//! Records with watermarks between them.

use std::mem::take;

use perennial_runtime::{ChainEvent, Output, TaskError};
use perennial_types::Record;

use crate::graph::code::erased;
use crate::{DataStream, StreamExecutionEnvironment};

/// Begins a stream of given records and watermarks: late records without a clock.
///
/// ```
/// use std::time::Duration;
/// use perennial::prelude::*;
/// use perennial::testing;
///
/// # fn main() -> Result<(), JobError> {
/// let env = StreamExecutionEnvironment::local();
/// let readings = testing::records([3, 7]).watermark(10).records([5, 12]).stream(&env).with_timestamps(|time| *time);
/// let late = OutputTag::new("late");
/// let windows = TumblingEventTimeWindows::of(Duration::from_millis(10));
/// let counts = readings.key_by(|_| ()).window(windows).side_output_late_data(&late).count();
/// let late = counts.get_side_output(&late).collect();
/// counts.discard();
/// env.execute("late")?;
/// assert_eq!(late.take(), [5]);
/// # Ok(())
/// # }
/// ```
pub fn records<T: Record>(records: impl IntoIterator<Item = T>) -> TestRecords<T> {
    TestRecords { events: Vec::new() }.records(records)
}

/// A record, or the watermark that comes instead of one.
pub(super) type TestEvent<T> = (Option<T>, i64);

/// Records and watermarks for a stream. See [`records`].
#[derive(Debug, Clone)]
pub struct TestRecords<T> {
    events: Vec<TestEvent<T>>,
}

impl<T: Record> TestRecords<T> {
    /// More records.
    pub fn records(mut self, records: impl IntoIterator<Item = T>) -> Self {
        self.events.extend(records.into_iter().map(|record| (Some(record), 0)));
        self
    }

    /// A watermark, in ms since 1970: records behind it that are not later are late.
    pub fn watermark(mut self, time_ms: i64) -> Self {
        self.events.push((None, time_ms));
        self
    }

    /// The stream, in this order, from one subtask. Where its timestamps lie says
    /// [`with_timestamps`](DataStream::with_timestamps); a watermark strategy would make watermarks of its own.
    pub fn stream(self, env: &StreamExecutionEnvironment) -> DataStream<T> {
        play(&env.from_collection(self.events))
    }
}

/// Makes watermarks of the events that are none but that.
pub(super) fn play<T: Record>(events: &DataStream<TestEvent<T>>) -> DataStream<T> {
    let records = events.add_operator("Test Records", |_, outputs| {
        Ok(erased::<TestEvent<T>>(Play { records: Vec::new(), next: outputs.main()? }))
    });
    for port in records.ports() {
        // In one subtask, as the order counts.
        records.environment().update(port.node, |node| (node.parallel, node.parallelism) = (false, 1));
    }
    records
}

struct Play<T> {
    records: Vec<T>,
    next: Box<dyn Output<T>>,
}

impl<T: Record> Output<TestEvent<T>> for Play<T> {
    fn push(&mut self, batch: &mut Vec<TestEvent<T>>) -> Result<(), TaskError> {
        for (record, time_ms) in take(batch) {
            match record {
                Some(record) => self.records.push(record),
                None => {
                    self.next.push(&mut self.records)?;
                    self.next.control(&mut ChainEvent::Watermark(time_ms))?;
                }
            }
        }
        self.next.push(&mut self.records)
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.next.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.next.finish()
    }
}
