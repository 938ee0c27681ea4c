//! The events of a subtask that custom operators handle.

use std::time::Duration;

use perennial_types::CheckpointId;

use super::{Collector, Outputs};
use crate::{ChainEvent, StateContext, TaskClock, TaskError, UserError};

/// Lets a process function handle the events of its subtask. Flink's `StreamOperator`.
///
/// Only `transform` calls these methods; `process_with` does not. They run on the slot's thread, between two records, and have no
/// access to keyed state. An error fails the task with its text.
///
/// The fields of a keyed or stateless operator are in no checkpoint. It has to emit what they buffer in
/// [`prepare_snapshot`](Self::prepare_snapshot).
pub trait Operator<U>: Send {
    /// Event time has reached `watermark`, and the timers up to it have fired. Returns the watermark to emit, after the records in
    /// `out`.
    ///
    /// An operator that will still emit earlier records returns a lower one. The emitted watermark never falls and never exceeds
    /// `watermark`. `i64::MAX` marks the end of the input and cannot be held back.
    ///
    /// While the watermark is held, the output does not become idle, and this is called again after each tick and `prepare_snapshot`.
    fn on_watermark(&mut self, watermark: i64, out: &mut Collector<'_, U>) -> Result<i64, UserError> {
        let _ = out;
        Ok(watermark)
    }

    /// Whether checkpoints store the watermark of a keyed operator. `KeyContext::current_watermark` then continues from it after a
    /// restore, at any parallelism, so that late records stay late. An operator that never reads it can return `false`.
    fn checkpoints_watermark(&self) -> bool {
        true
    }

    /// Called after the last of the records that have arrived together. An operator that emits all it buffers here delays no record,
    /// and needs no other method. Not called for keyed operators.
    #[inline(always)]
    fn on_batch_end(&mut self, out: &mut Collector<'_, U>) -> Result<(), UserError> {
        let _ = out;
        Ok(())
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

    /// The input has ended, and the last watermark has passed. Emits whatever is still buffered. `snapshot_state` may be
    /// called afterwards, but its lists are discarded.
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
    input_watermark: i64,
    output_watermark: i64,
    /// The input is idle, but downstream tasks must still wait for the held watermark.
    is_idle_deferred: bool,
    /// The newest checkpoint that this attempt has a part in.
    taken: CheckpointId,
}

impl Lifecycle {
    pub(super) fn new(clock: TaskClock, tick_interval: Option<Duration>) -> Self {
        let tick_interval_ms = tick_interval.and_then(|interval| i64::try_from(interval.as_millis()).ok());
        let tick_interval_ms = tick_interval_ms.unwrap_or(i64::MAX).max(1);
        let next_tick_ms = clock.now_ms().saturating_add(tick_interval_ms);
        clock.wake_at(next_tick_ms);
        Self {
            clock,
            tick_interval_ms,
            next_tick_ms,
            input_watermark: i64::MIN,
            output_watermark: i64::MIN,
            is_idle_deferred: false,
            taken: CheckpointId(0),
        }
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
                self.input_watermark = *time;
                self.is_idle_deferred = false;
                self.update_watermark(operator, outputs)?;
            }
            ChainEvent::Idle => self.is_idle_deferred = self.holds_watermark(),
            ChainEvent::Time(now_ms) => {
                if *now_ms >= self.next_tick_ms {
                    outputs.call(|out| operator.on_tick(*now_ms, out))?;
                    self.release_watermark(operator, outputs)?;
                    self.next_tick_ms = self.clock.now_ms().saturating_add(self.tick_interval_ms);
                }
                self.clock.wake_at(self.next_tick_ms);
            }
            ChainEvent::Snapshot(writer) => {
                self.taken = self.taken.max(writer.checkpoint());
                if !writer.is_finished() {
                    outputs.call(|out| operator.prepare_snapshot(writer.checkpoint(), out))?;
                    self.release_watermark(operator, outputs)?;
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

    fn holds_watermark(&self) -> bool {
        self.output_watermark < self.input_watermark
    }

    fn update_watermark<U>(
        &mut self,
        operator: &mut dyn Operator<U>,
        outputs: &mut Outputs<U>,
    ) -> Result<(), TaskError> {
        let input = self.input_watermark;
        let wanted = outputs.call(|out| operator.on_watermark(input, out))?;
        let allowed = if input == i64::MAX { input } else { wanted.min(input) };
        self.output_watermark = self.output_watermark.max(allowed);
        Ok(())
    }

    /// Asks again after the operator may have emptied its buffers: a quiet input sends no further watermark.
    fn release_watermark<U>(
        &mut self,
        operator: &mut dyn Operator<U>,
        outputs: &mut Outputs<U>,
    ) -> Result<(), TaskError> {
        if !self.holds_watermark() {
            return Ok(());
        }
        let before = self.output_watermark;
        self.update_watermark(operator, outputs)?;
        if self.output_watermark > before {
            outputs.control(&mut ChainEvent::Watermark(self.output_watermark))?;
        }
        if !self.holds_watermark() && std::mem::take(&mut self.is_idle_deferred) {
            outputs.control(&mut ChainEvent::Idle)?;
        }
        Ok(())
    }

    /// Passes on an event, or the watermark that the operator has chosen in its place.
    pub(super) fn forward<U>(&self, event: &mut ChainEvent<'_>, outputs: &mut Outputs<U>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Watermark(time) if *time == self.output_watermark => outputs.control(event),
            ChainEvent::Watermark(_) if self.output_watermark == i64::MIN => outputs.flush(),
            ChainEvent::Watermark(_) => outputs.control(&mut ChainEvent::Watermark(self.output_watermark)),
            ChainEvent::Idle if self.is_idle_deferred => Ok(()),
            _ => outputs.control(event),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;
    use crate::Output;
    use crate::operators::SideOutputs;

    /// Buffers a record with this timestamp until the next tick.
    struct Buffer(Option<i64>);

    impl Operator<i64> for Buffer {
        fn on_watermark(&mut self, watermark: i64, _: &mut Collector<'_, i64>) -> Result<i64, UserError> {
            Ok(self.0.map_or(watermark, |time| time - 1))
        }

        fn on_tick(&mut self, _: i64, out: &mut Collector<'_, i64>) -> Result<(), UserError> {
            out.extend(self.0.take());
            Ok(())
        }
    }

    struct Log(Sender<String>);

    impl Output<i64> for Log {
        fn push(&mut self, batch: &mut Vec<i64>) -> Result<(), TaskError> {
            batch.drain(..).for_each(|time| self.0.send(format!("record {time}")).unwrap());
            Ok(())
        }

        fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
            match event {
                ChainEvent::Watermark(time) => self.0.send(format!("watermark {time}")).unwrap(),
                ChainEvent::Idle => self.0.send("idle".to_owned()).unwrap(),
                _ => {}
            }
            Ok(())
        }

        fn finish(&mut self) -> Result<(), TaskError> {
            Ok(())
        }
    }

    #[test]
    fn idleness_waits_until_a_tick_releases_the_watermark() {
        let (log, seen) = channel();
        let mut outputs = Outputs::new("buffer", Box::new(Log(log)), SideOutputs::default());
        let mut lifecycle = Lifecycle::new(TaskClock::standing(0), Some(Duration::from_millis(1)));
        let mut buffer = Buffer(Some(10));
        for mut event in [ChainEvent::Watermark(50), ChainEvent::Idle, ChainEvent::Time(1)] {
            lifecycle.notify(&event, &mut buffer, &mut outputs).unwrap();
            lifecycle.forward(&mut event, &mut outputs).unwrap();
        }
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["watermark 9", "record 10", "watermark 50", "idle"]);
    }
}
