//! What is measured of tasks, as plain data under Flink's names.
//!
//! An executor samples its tasks once a second, and the newest sample takes the place of the one before wherever it comes to: at
//! the TaskManager, which offers it to Prometheus, and at the leader, which offers it to REST. Metrics are never recorded.

mod bad_records;
mod process;

use std::fmt;
use std::sync::Arc;

use serde::Serialize;

use crate::{CheckpointId, OperatorId};

pub use bad_records::BadRecordCounts;
pub use process::ProcessMetrics;

/// Before any watermark, as in Flink.
pub const NO_WATERMARK: i64 = i64::MIN;

/// Metric of an operator: the event time for which its first window or timer waits, in ms since 1970; 0 without any.
pub const NEXT_EVENT_TIMER: &str = "nextEventTimer";

/// Metric of an operator that makes watermarks: splits of its source that have given no record for a while, and for which event time waits.
pub const SILENT_SPLITS: &str = "silentSplits";

/// Metric of an operator that makes watermarks: records whose time is too far ahead of the clock to advance the watermark.
pub const FUTURE_TIMESTAMPS: &str = "numFutureTimestamps";

/// Metric of a SQL window: the part of its late rows that are updates or deletions.
pub const LATE_UPDATES: &str = "numLateUpdatesDropped";

/// Metric of a sink: records that it skipped because its server refused them. Flink's name.
pub const SEND_ERRORS: &str = "numRecordsSendErrors";

/// Metric of a SQL table with `ignore-parse-errors`: fields that were read as null.
pub const INVALID_FIELDS: &str = "numInvalidFields";

/// Metric of a SQL job's rejects table: its rows, without the late ones.
pub const REJECTED_ROWS: &str = "numRejectedRows";

/// The time that [`RECENT_RECORDS_DROPPED`] and [`RECENT_RECORDS_IN`] cover.
pub const DROP_WINDOW_MS: u64 = 300_000;

/// Metric of an operator that has [dropped](BadRecordCounts::dropped) records: those of the last [`DROP_WINDOW_MS`].
pub const RECENT_RECORDS_DROPPED: &str = "recentRecordsDropped";

/// Metric of the same operators: their input in that time, including the records that a source could not read.
pub const RECENT_RECORDS_IN: &str = "recentRecordsIn";

/// Metric of a source: records that are available and not emitted yet. Flink's name.
pub const PENDING_RECORDS: &str = "pendingRecords";

/// Metric of a source: splits that the subtask reads.
pub const ASSIGNED_SPLITS: &str = "assignedSplits";

/// Metric of an operator with keyed state: estimated bytes of it in memory.
pub const STATE_MEMORY_BYTES: &str = "stateMemoryBytes";

/// Metric of an operator with keyed state: bytes of memory that all keyed state of its slot may take. It falls when memory is short.
pub const STATE_MEMORY_LIMIT_BYTES: &str = "stateMemoryLimitBytes";

/// Metric of an operator with keyed state: bytes of it on the local disk.
pub const STATE_DISK_BYTES: &str = "stateDiskBytes";

/// Metric of an operator with keyed state: blocks that were read from the local disk to find a key.
pub const STATE_DISK_READS: &str = "stateDiskReads";

/// Metric of an operator with keyed state: such reads for each record of the last seconds.
pub const STATE_DISK_READS_PER_RECORD: &str = "stateDiskReadsPerRecord";

/// Metric of a chain's first operator: ms per second that the task itself works on the thread of its slot.
pub const WORK_TIME: &str = "workTimeMsPerSecond";

/// Metric of a chain's first operator: ms per second that all tasks of its slot work on their shared thread.
pub const SLOT_BUSY_TIME: &str = "slotBusyTimeMsPerSecond";

/// Metric of a chain's first operator: the part of [`SLOT_BUSY_TIME`] in which the thread sleeps or waits for I/O.
pub const SLOT_BLOCKED_TIME: &str = "slotBlockedTimeMsPerSecond";

/// Metric of a sink: ms per second that its task waits for the threads of its sinks.
pub const SINK_WAIT_TIME: &str = "sinkWaitTimeMsPerSecond";

/// Metric of a chain's first operator: ms per second that the task waits for async lookups. Absent until the task has waited.
pub const LOOKUP_WAIT_TIME: &str = "lookupWaitTimeMsPerSecond";

/// Metric of a chain's first operator: ms for which the task has not returned from the job's code, to the second.
pub const CURRENT_CALL_TIME: &str = "currentCallTimeMs";

/// Metric of a chain's first operator: the earliest processing time that the chain waits for, in ms since 1970; 0 without any.
pub const NEXT_PROCESSING_TIMER: &str = "nextProcessingTimer";

/// What a task has done. Counts of one attempt never fall.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// Records it read from exchanges, or a source from outside.
    pub records_in: u64,
    /// Records it wrote to exchanges, or for a task that ends in a sink, to the sink.
    pub records_out: u64,
    /// Bytes of the records it was handed by tasks of its own process, as they lie in memory, without what they point to.
    pub local_bytes_in: u64,
    /// Bytes it received from other processes.
    pub remote_bytes_in: u64,
    /// Bytes of the records it handed to tasks of its own process, likewise.
    pub local_bytes_out: u64,
    /// Bytes it sent to other processes.
    pub remote_bytes_out: u64,
    /// Milliseconds spent processing, or waiting for its own sinks and async lookups. The busiest task of a slot is charged with the
    /// work of the whole slot.
    pub busy_ms: u64,
    /// Milliseconds spent waiting for room downstream, or for its turn in its slot while what it wrote was not worked off.
    pub back_pressured_ms: u64,
    /// Milliseconds spent waiting for anything else: mostly for input, or for other tasks of its slot.
    pub idle_ms: u64,
}

impl TaskCounts {
    /// Bytes it was given, from wherever.
    pub fn bytes_in(&self) -> u64 {
        self.local_bytes_in.saturating_add(self.remote_bytes_in)
    }

    /// Bytes it gave, to wherever.
    pub fn bytes_out(&self) -> u64 {
        self.local_bytes_out.saturating_add(self.remote_bytes_out)
    }

    /// What came after an earlier sample of the same attempt.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        self.with(earlier, u64::saturating_sub)
    }

    /// Both together, as of two subtasks.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        self.with(other, u64::saturating_add)
    }

    /// Whether this was sampled before `other`, of the same attempt: something is counted there that is not counted here.
    pub fn is_before(&self, other: &Self) -> bool {
        other.since(self) != Self::default() && self.since(other) == Self::default()
    }

    fn with(&self, other: &Self, combine: fn(u64, u64) -> u64) -> Self {
        Self {
            records_in: combine(self.records_in, other.records_in),
            records_out: combine(self.records_out, other.records_out),
            local_bytes_in: combine(self.local_bytes_in, other.local_bytes_in),
            remote_bytes_in: combine(self.remote_bytes_in, other.remote_bytes_in),
            local_bytes_out: combine(self.local_bytes_out, other.local_bytes_out),
            remote_bytes_out: combine(self.remote_bytes_out, other.remote_bytes_out),
            busy_ms: combine(self.busy_ms, other.busy_ms),
            back_pressured_ms: combine(self.back_pressured_ms, other.back_pressured_ms),
            idle_ms: combine(self.idle_ms, other.idle_ms),
        }
    }
}

/// A sample of one execution.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskMetrics {
    /// Since it started.
    pub total: TaskCounts,
    /// In the last `recent_ms` alone: what rates are made of.
    pub recent: TaskCounts,
    /// Milliseconds that `recent` is about: some seconds, fewer right after the start; 0 when it has ended.
    pub recent_ms: u64,
    /// Whether it waits for room downstream.
    pub is_back_pressured: bool,
    /// How far the event time of its input is, in ms since 1970; [`NO_WATERMARK`] before the first watermark.
    pub input_watermark: i64,
    /// How far the event time of its output is, likewise.
    pub output_watermark: i64,
    /// Batches that wait for it.
    pub input_queue: u32,
    /// Batches that may wait for it: the credit of its channels.
    pub input_capacity: u32,
    /// Batches it has sent that are not worked off.
    pub output_queue: u32,
    /// Batches it may have sent: the credit of its channels.
    pub output_capacity: u32,
    /// Nanoseconds the last checkpoint waited here for the barriers of all inputs.
    pub alignment_ns: u64,
    /// Nanoseconds from the trigger of the last checkpoint to its first barrier here, by the clocks of two machines.
    pub start_delay_ns: u64,
    /// The oldest checkpoint whose snapshot it has taken and that is not written yet.
    pub writing: Option<CheckpointId>,
    /// Operators of its chain.
    pub operators: Arc<[OperatorMetrics]>,
}

impl Default for TaskMetrics {
    fn default() -> Self {
        Self {
            total: TaskCounts::default(),
            recent: TaskCounts::default(),
            recent_ms: 0,
            is_back_pressured: false,
            input_watermark: NO_WATERMARK,
            output_watermark: NO_WATERMARK,
            input_queue: 0,
            input_capacity: 0,
            output_queue: 0,
            output_capacity: 0,
            alignment_ns: 0,
            start_delay_ns: 0,
            writing: None,
            operators: Arc::default(),
        }
    }
}

/// A sample of one operator of one execution.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorMetrics {
    /// Which.
    pub operator: OperatorId,
    /// Records it was given since the start.
    pub records_in: u64,
    /// Records it passed on since the start; a sink: that it wrote.
    pub records_out: u64,
    /// Records it was given in the last [`TaskMetrics::recent_ms`].
    pub recent_in: u64,
    /// Records it passed on in that time.
    pub recent_out: u64,
    /// How far event time is in front of it, in ms since 1970; [`NO_WATERMARK`] before the first watermark.
    pub input_watermark: i64,
    /// How far event time is behind it, likewise.
    pub output_watermark: i64,
    /// Records it has dropped because they came too late.
    pub late_records_dropped: u64,
    /// Records it could not read, and left out or passed on as such: of a source.
    pub records_in_errors: u64,
    /// What its code measures, by name.
    pub own: Vec<UserMetric>,
}

/// A metric that code of a job keeps of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserMetric {
    /// What the code calls it.
    pub name: String,
    /// How it is to be read.
    pub kind: MetricKind,
    /// What it says now: a count, or the bits of a floating-point number.
    pub bits: u64,
}

impl UserMetric {
    /// What it says now.
    pub fn value(&self) -> MetricValue {
        match self.kind {
            MetricKind::Counter => MetricValue::count(self.bits),
            MetricKind::Gauge => MetricValue::Number(f64::from_bits(self.bits)),
        }
    }
}

/// How a metric is to be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    /// It only grows, and begins anew with each attempt.
    Counter,
    /// It is set.
    Gauge,
}

/// A number that is shown.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(untagged)]
pub enum MetricValue {
    /// A whole number.
    Whole(i64),
    /// Any number.
    Number(f64),
    /// Yes or no.
    Flag(bool),
}

impl MetricValue {
    /// A count or a size. Beyond what is whole in Flink it is as large as can be.
    pub fn count(count: u64) -> Self {
        Self::Whole(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// So many in so many milliseconds, per second.
    pub fn per_second(count: u64, ms: u64) -> Self {
        Self::Number(if ms == 0 { 0.0 } else { count as f64 * 1000.0 / ms as f64 })
    }

    /// A part of a whole, 0 to 1.
    pub fn share(part: u64, whole: u64) -> Self {
        Self::Number(if whole == 0 { 0.0 } else { part as f64 / whole as f64 })
    }

    /// As a number; yes is 1.
    pub fn as_f64(self) -> f64 {
        match self {
            Self::Whole(number) => number as f64,
            Self::Number(number) => number,
            Self::Flag(flag) => f64::from(u8::from(flag)),
        }
    }
}

/// As Flink's REST writes it: numbers with a fraction always have a point.
impl fmt::Display for MetricValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(number) => write!(f, "{number}"),
            Self::Number(number) => write!(f, "{number:?}"),
            Self::Flag(flag) => write!(f, "{flag}"),
        }
    }
}

/// Metrics under their names.
pub type NamedMetrics = Vec<(&'static str, MetricValue)>;

impl TaskMetrics {
    /// The task's own metrics, under Flink's names, which count from its scope `task`.
    pub fn values(&self) -> NamedMetrics {
        let Self { total, recent, recent_ms, .. } = self;
        let count = MetricValue::count;
        let rate = |of: u64| MetricValue::per_second(of, *recent_ms);
        let usage = |used: u32, all: u32| MetricValue::share(used.min(all).into(), all.into());
        vec![
            ("numRecordsIn", count(total.records_in)),
            ("numRecordsInPerSecond", rate(recent.records_in)),
            ("numRecordsOut", count(total.records_out)),
            ("numRecordsOutPerSecond", rate(recent.records_out)),
            ("numBytesIn", count(total.bytes_in())),
            ("numBytesInPerSecond", rate(recent.bytes_in())),
            ("numBytesOut", count(total.bytes_out())),
            ("numBytesOutPerSecond", rate(recent.bytes_out())),
            ("Shuffle.Netty.Input.numBytesInLocal", count(total.local_bytes_in)),
            ("Shuffle.Netty.Input.numBytesInLocalPerSecond", rate(recent.local_bytes_in)),
            ("Shuffle.Netty.Input.numBytesInRemote", count(total.remote_bytes_in)),
            ("Shuffle.Netty.Input.numBytesInRemotePerSecond", rate(recent.remote_bytes_in)),
            ("busyTimeMsPerSecond", rate(recent.busy_ms)),
            ("idleTimeMsPerSecond", rate(recent.idle_ms)),
            ("backPressuredTimeMsPerSecond", rate(recent.back_pressured_ms)),
            // A task is asked for no more records until there is room, and never stands still in the middle of one.
            ("softBackPressuredTimeMsPerSecond", rate(recent.back_pressured_ms)),
            ("hardBackPressuredTimeMsPerSecond", rate(0)),
            ("accumulateBusyTimeMs", count(total.busy_ms)),
            ("accumulateIdleTimeMs", count(total.idle_ms)),
            ("accumulateBackPressuredTimeMs", count(total.back_pressured_ms)),
            ("isBackPressured", MetricValue::Flag(self.is_back_pressured)),
            ("currentInputWatermark", MetricValue::Whole(self.input_watermark)),
            ("currentOutputWatermark", MetricValue::Whole(self.output_watermark)),
            ("buffers.inputQueueLength", count(self.input_queue.into())),
            ("buffers.outputQueueLength", count(self.output_queue.into())),
            ("buffers.inPoolUsage", usage(self.input_queue, self.input_capacity)),
            ("buffers.outPoolUsage", usage(self.output_queue, self.output_capacity)),
            // The same under the names of Flink 2.
            ("Shuffle.Netty.Input.Buffers.inputQueueLength", count(self.input_queue.into())),
            ("Shuffle.Netty.Output.Buffers.outputQueueLength", count(self.output_queue.into())),
            ("Shuffle.Netty.Input.Buffers.inPoolUsage", usage(self.input_queue, self.input_capacity)),
            ("Shuffle.Netty.Output.Buffers.outPoolUsage", usage(self.output_queue, self.output_capacity)),
            ("checkpointAlignmentTime", count(self.alignment_ns)),
            ("checkpointStartDelayNanos", count(self.start_delay_ns)),
        ]
    }
}

impl OperatorMetrics {
    /// The operator's metrics, under Flink's names, which count from its scope `operator`. `task` is the sample that it is of.
    ///
    /// The first operator of a chain gets the bytes of the task, and the last one gives them. Between them records stay in memory.
    pub fn values(&self, task: &TaskMetrics) -> NamedMetrics {
        let (count, recent_ms) = (MetricValue::count, task.recent_ms);
        let if_is =
            |end: Option<&Self>, bytes| if end.is_some_and(|end| end.operator == self.operator) { bytes } else { 0 };
        let (head, tail) = (task.operators.first(), task.operators.last());
        let rate = |bytes| MetricValue::per_second(bytes, recent_ms);
        vec![
            ("numBytesIn", count(if_is(head, task.total.bytes_in()))),
            ("numBytesInPerSecond", rate(if_is(head, task.recent.bytes_in()))),
            ("numBytesOut", count(if_is(tail, task.total.bytes_out()))),
            ("numBytesOutPerSecond", rate(if_is(tail, task.recent.bytes_out()))),
            ("numRecordsIn", count(self.records_in)),
            ("numRecordsInPerSecond", MetricValue::per_second(self.recent_in, recent_ms)),
            ("numRecordsOut", count(self.records_out)),
            ("numRecordsOutPerSecond", MetricValue::per_second(self.recent_out, recent_ms)),
            ("currentInputWatermark", MetricValue::Whole(self.input_watermark)),
            ("currentOutputWatermark", MetricValue::Whole(self.output_watermark)),
            ("numLateRecordsDropped", count(self.late_records_dropped)),
            ("numRecordsInErrors", count(self.records_in_errors)),
        ]
    }

    /// The metrics that its code keeps of itself.
    pub fn own_values(&self) -> impl Iterator<Item = (&str, MetricValue)> {
        self.own.iter().map(|metric| (metric.name.as_str(), metric.value()))
    }

    /// The value of such a metric.
    pub fn own_value(&self, name: &str) -> Option<f64> {
        self.own.iter().find(|metric| metric.name == name).map(|metric| metric.value().as_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_of_the_last_seconds_and_totals_of_the_whole_time() {
        let total =
            TaskCounts { records_in: 100, busy_ms: 900, local_bytes_in: 3, remote_bytes_in: 4, ..Default::default() };
        let recent = TaskCounts { records_in: 5, busy_ms: 500, ..Default::default() };
        let metrics =
            TaskMetrics { total, recent, recent_ms: 2000, input_queue: 1, input_capacity: 8, ..Default::default() };
        let values = metrics.values();
        let text = |name| values.iter().find(|(known, _)| *known == name).unwrap().1.to_string();
        assert_eq!(text("numRecordsIn"), "100");
        assert_eq!(text("numRecordsInPerSecond"), "2.5");
        assert_eq!(text("numBytesIn"), "7");
        assert_eq!(text("busyTimeMsPerSecond"), "250.0");
        assert_eq!(text("buffers.inPoolUsage"), "0.125");
        assert_eq!(text("buffers.outPoolUsage"), "0.0", "a task without output");
        assert_eq!(text("isBackPressured"), "false");
        assert_eq!(text("currentInputWatermark"), "-9223372036854775808");
    }

    #[test]
    fn a_sample_is_before_another_only_if_nothing_in_it_is_newer() {
        let counts = |records_in, records_out| TaskCounts { records_in, records_out, ..Default::default() };
        assert!(counts(1, 1).is_before(&counts(2, 1)));
        assert!(!counts(2, 1).is_before(&counts(2, 1)));
        assert!(!counts(1, 2).is_before(&counts(2, 1)), "neither is");
        assert_eq!(counts(7, 3).since(&counts(5, 4)), counts(2, 0));
    }
}
