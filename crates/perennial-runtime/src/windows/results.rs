//! What window operators have in common: where time comes from, and where results go.

use std::sync::Arc;

use super::TimeWindow;
use crate::batch::flush_records;
use crate::operators::{Collector, OutputTag, SideOutputs};
use crate::{
    ChainEvent, OperatorMeters, Output, StateContext, TaskClock, TaskError, Timestamps, UserError, cancellation,
};

/// What a window operator is made of, besides its functions.
pub struct WindowSetup<T> {
    /// Its state.
    pub of: StateContext,
    /// Where the event time of records lies, for windows of event time. Without, windows are of processing time, and the end of
    /// the input completes them all.
    pub timestamps: Option<Arc<dyn Timestamps<T>>>,
    /// The processing time of the task.
    pub clock: TaskClock,
    /// For how many ms after its end a window takes records, which it then fires for at once. Only in event time.
    pub allowed_lateness: i64,
    /// Where records go that come later. Without, they are dropped.
    pub late: Option<OutputTag<T>>,
}

impl<T> WindowSetup<T> {
    pub(super) fn is_event_time(&self) -> bool {
        self.timestamps.is_some()
    }

    /// The time of each record. Processing time never goes back behind `progress`, whatever the clock does.
    #[inline(always)]
    pub(super) fn times(&self, batch: &[T], progress: i64, times: &mut Vec<i64>) {
        times.clear();
        match &self.timestamps {
            Some(timestamps) => timestamps.timestamps(batch, times),
            None => times.resize(batch.len(), self.clock.now_ms().max(progress.saturating_add(1))),
        }
    }

    /// How far time is after an event: everything up to this is over. `None` when the event does not say.
    pub(super) fn progress(&self, event: &ChainEvent<'_>) -> Option<i64> {
        match event {
            ChainEvent::Watermark(time) if self.is_event_time() || *time == i64::MAX => Some(*time),
            // This millisecond is not over yet.
            ChainEvent::Time(now) if !self.is_event_time() => Some(now.saturating_sub(1)),
            _ => None,
        }
    }
}

/// What a window's function is told of its window. Flink's `ProcessWindowFunction.Context`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WindowContext {
    /// The window that fires.
    pub window: TimeWindow,
    /// How far event time is, in ms since 1970; `i64::MIN` before the first watermark.
    pub watermark: i64,
}

/// Where the results of an operator go.
pub(super) struct Results<U> {
    name: String,
    meters: Arc<OperatorMeters>,
    /// Total of dropped late records at which the next warning is logged.
    late_warning_at: u64,
    records: Vec<U>,
    sides: SideOutputs,
    next: Box<dyn Output<U>>,
}

impl<U: Send> Results<U> {
    #[inline(never)]
    pub(super) fn new(of: &StateContext, sides: SideOutputs, next: Box<dyn Output<U>>) -> Self {
        Self {
            name: of.name.clone(),
            meters: Arc::clone(&of.meters),
            late_warning_at: 1,
            records: Vec::new(),
            sides,
            next,
        }
    }

    /// Lets a function of the user emit, and passes on what has become enough.
    #[inline(always)]
    pub(super) fn emit(
        &mut self,
        function: impl FnOnce(&mut Collector<'_, U>) -> Result<(), UserError>,
    ) -> Result<(), TaskError> {
        cancellation::check();
        function(&mut Collector::new(&mut self.records, &mut self.sides))
            .map_err(|error| TaskError::user(&self.name, error))?;
        if self.records.len() >= flush_records::<U>() { self.next.push(&mut self.records) } else { Ok(()) }
    }

    /// Puts records that come too late where they belong.
    pub(super) fn late<T: Send + 'static>(&mut self, tag: Option<&OutputTag<T>>, records: impl Iterator<Item = T>) {
        match tag {
            Some(tag) => {
                let mut collector = Collector::new(&mut self.records, &mut self.sides);
                records.for_each(|record| collector.output(tag, record));
            }
            None => self.drop_late(records.count()),
        }
    }

    /// Warns at the first dropped record and at each tenfold total, so that a steady loss does not flood the log.
    #[cold]
    #[inline(never)]
    fn drop_late(&mut self, count: usize) {
        let dropped = self.meters.dropped_late(count);
        if dropped >= self.late_warning_at {
            self.late_warning_at = dropped.saturating_mul(10);
            tracing::warn!(
                operator = self.name,
                dropped,
                "late records were dropped: allow more out-of-orderness in the watermark strategy, or send the late \
                 records to a side output"
            );
        }
    }

    /// Says for which event time the first window waits.
    pub(super) fn waits_for(&self, time: Option<i64>) {
        self.meters.waits_for(time);
    }

    /// Passes on what there is.
    #[inline(never)]
    pub(super) fn flush(&mut self) -> Result<(), TaskError> {
        if !self.records.is_empty() {
            self.next.push(&mut self.records)?;
        }
        self.sides.flush(&self.name)
    }

    #[inline(never)]
    pub(super) fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.sides.control(event)?;
        self.next.control(event)
    }

    #[inline(never)]
    pub(super) fn finish(&mut self) -> Result<(), TaskError> {
        self.sides.finish()?;
        self.next.finish()
    }
}
