//! The events of a subtask that custom operators handle.

use std::time::Duration;

use perennial_types::CheckpointId;

use super::{Collector, Outputs};
use crate::{ChainEvent, StateContext, TaskClock, TaskError, UserError};

/// Lets a process function handle the events of its subtask. Flink's `StreamOperator`.
///
/// Only `transform` calls these methods; `process_with` does not. They run on the slot's thread, between two records, and have no
/// access to keyed state. An error fails the task with its text.
pub trait Operator<U>: Send {
    /// Event time has reached `watermark`, and the timers up to it have fired. Returns the watermark to emit, after the records in
    /// `out`.
    ///
    /// An operator that will still emit earlier records returns a lower one. The emitted watermark never falls and never exceeds
    /// `watermark`. `i64::MAX` marks the end of the input and cannot be held back.
    fn on_watermark(&mut self, watermark: i64, out: &mut Collector<'_, U>) -> Result<i64, UserError> {
        let _ = out;
        Ok(watermark)
    }

    /// Called at the interval of `OperatorSetup::with_tick_interval`, with the processing time in ms since 1970.
    fn on_tick(&mut self, now_ms: i64, out: &mut Collector<'_, U>) -> Result<(), UserError> {
        let _ = (now_ms, out);
        Ok(())
    }

    /// Called before the operator's state is stored. Emitted records precede the barrier, so they belong to this checkpoint or
    /// savepoint. Not called after [`finish`](Self::finish). Flink's `prepareSnapshotPreBarrier`.
    fn prepare_snapshot(&mut self, checkpoint: CheckpointId, out: &mut Collector<'_, U>) -> Result<(), UserError> {
        let _ = (checkpoint, out);
        Ok(())
    }

    /// This checkpoint and all earlier ones are complete. A failure can lose the notification, so commits that must happen belong in a
    /// [`TwoPhaseSink`](super::TwoPhaseSink).
    fn notify_checkpoint_complete(&mut self, checkpoint: CheckpointId) -> Result<(), UserError> {
        let _ = checkpoint;
        Ok(())
    }

    /// The input has ended, and the last watermark has passed. Emits whatever is still buffered: state is not stored after this call.
    ///
    /// Not called when the job fails, is cancelled, or stops without draining.
    fn finish(&mut self, out: &mut Collector<'_, U>) -> Result<(), UserError> {
        let _ = out;
        Ok(())
    }
}

/// What a subtask gives an operator when it builds its chain.
pub struct OperatorParts<U> {
    /// The operator's identity and restored state.
    pub of: StateContext,
    /// The task's processing time.
    pub clock: TaskClock,
    /// The time between two calls of [`Operator::on_tick`].
    pub tick_interval: Option<Duration>,
    /// Where its records go.
    pub outputs: Outputs<U>,
}

#[cfg(test)]
impl<U> OperatorParts<U> {
    pub(crate) fn for_tests(of: StateContext, clock: TaskClock, next: impl crate::Output<U> + 'static) -> Self {
        let outputs = Outputs::new(&of.name, Box::new(next), super::SideOutputs::default());
        Self { of, clock, tick_interval: None, outputs }
    }
}

/// Translates the events of a chain into calls of an [`Operator`].
pub(super) struct Lifecycle {
    clock: TaskClock,
    /// `i64::MAX` without ticks.
    tick_interval_ms: i64,
    next_tick_ms: i64,
    output_watermark: i64,
    /// The newest checkpoint that this attempt has a part in.
    taken: CheckpointId,
}

impl Lifecycle {
    pub(super) fn new(clock: TaskClock, tick_interval: Option<Duration>) -> Self {
        let tick_interval_ms = tick_interval.and_then(|interval| i64::try_from(interval.as_millis()).ok());
        let tick_interval_ms = tick_interval_ms.unwrap_or(i64::MAX).max(1);
        let next_tick_ms = clock.now_ms().saturating_add(tick_interval_ms);
        clock.wake_at(next_tick_ms);
        Self { clock, tick_interval_ms, next_tick_ms, output_watermark: i64::MIN, taken: CheckpointId(0) }
    }

    /// Calls the operator's method for an event. The caller then stores its state, and [forwards](Self::forward) the event.
    pub(super) fn notify<U>(
        &mut self,
        event: &ChainEvent<'_>,
        operator: &mut dyn Operator<U>,
        outputs: &mut Outputs<U>,
    ) -> Result<(), TaskError> {
        match event {
            ChainEvent::Watermark(time) => {
                let wanted = outputs.call(|out| operator.on_watermark(*time, out))?;
                let allowed = if *time == i64::MAX { *time } else { wanted.min(*time) };
                self.output_watermark = self.output_watermark.max(allowed);
            }
            ChainEvent::Time(now_ms) => {
                if *now_ms >= self.next_tick_ms {
                    outputs.call(|out| operator.on_tick(*now_ms, out))?;
                    self.next_tick_ms = self.clock.now_ms().saturating_add(self.tick_interval_ms);
                }
                self.clock.wake_at(self.next_tick_ms);
            }
            ChainEvent::Snapshot(writer) => {
                self.taken = self.taken.max(writer.checkpoint());
                if !writer.is_finished() {
                    outputs.call(|out| operator.prepare_snapshot(writer.checkpoint(), out))?;
                }
            }
            // A newer checkpoint belongs to the attempt that has replaced this one.
            ChainEvent::Completed(checkpoint) if *checkpoint <= self.taken => {
                outputs.call(|_| operator.notify_checkpoint_complete(*checkpoint))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Passes on an event, or the watermark that the operator has chosen in its place.
    pub(super) fn forward<U>(&self, event: &mut ChainEvent<'_>, outputs: &mut Outputs<U>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Watermark(time) if *time == self.output_watermark => outputs.control(event),
            ChainEvent::Watermark(_) if self.output_watermark == i64::MIN => outputs.flush(),
            ChainEvent::Watermark(_) => outputs.control(&mut ChainEvent::Watermark(self.output_watermark)),
            _ => outputs.control(event),
        }
    }
}
