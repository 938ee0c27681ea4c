//! Holds a source of the user's to the rate of the scenario.
//!
//! Records pass at once, and then the task reads nothing for their time. So the operator has no state, and checkpoints do not wait for it.

use std::time::{Duration, Instant};

use perennial_runtime::{ChainEvent, Hold, Output, RuntimeContext, TaskClock, TaskError, UserError};

use super::batches::BatchLimit;
use super::link::{Inputs, Link, task};
use super::wire::{End, Task};

/// The longest time between two looks at what the command says.
const LOOK_MS: i64 = 20;

/// A source that was late may catch up by so much.
const CATCH_UP: Duration = Duration::from_millis(50);

/// A throttled subtask reads at least so many batches in a second, unless it reads fewer records.
const BATCHES_PER_SECOND: u64 = 50;

pub(super) struct Paced<T> {
    link: Link,
    inputs: Inputs,
    subtasks: u32,
    /// When the time of the records so far is over.
    free_at: Instant,
    clock: TaskClock,
    hold: Hold,
    limit: BatchLimit,
    next: Box<dyn Output<T>>,
}

impl<T> Paced<T> {
    pub(super) fn open(
        address: &str,
        (context, clock, hold): (&RuntimeContext, TaskClock, Hold),
        limit: BatchLimit,
        next: Box<dyn Output<T>>,
    ) -> Result<Self, UserError> {
        let link = Link::open(address, Task { is_wrapper: true, ..task(End::Source, context) })?;
        let (inputs, subtasks) = (link.listen()?, context.parallelism());
        let mut paced = Self { link, inputs, subtasks, free_at: Instant::now(), clock, hold, limit, next };
        paced.pace(0)?;
        Ok(paced)
    }

    /// Takes note of so many records, and decides whether the task may read on.
    fn pace(&mut self, records: usize) -> Result<(), UserError> {
        let (now, input) = (Instant::now(), self.inputs.newest()?.map(|(_, input)| input));
        if let Some(input) = input.filter(|_| records > 0) {
            self.link.count(records, Duration::ZERO)?;
            let time = Duration::from_secs_f64(records as f64 * f64::from(self.subtasks) / input.rate.max(1) as f64);
            self.free_at = self.free_at.max(now.checked_sub(CATCH_UP).unwrap_or(now)) + time;
        }
        if let Some(input) = input {
            let records = input.rate / BATCHES_PER_SECOND / u64::from(self.subtasks.max(1));
            self.limit.set(if input.is_whole { usize::MAX } else { records as usize });
        }
        let left = self.free_at.saturating_duration_since(now);
        let is_held = input.is_none_or(|input| !input.is_whole && !left.is_zero());
        self.hold.set(is_held);
        // A task without records has to listen too.
        let wait_ms = if is_held { (left.as_millis() as i64 + 1).min(LOOK_MS) } else { LOOK_MS };
        self.clock.wake_at(self.clock.now_ms() + wait_ms);
        Ok(())
    }
}

impl<T: Send> Output<T> for Paced<T> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        self.pace(batch.len()).map_err(failed)?;
        self.next.push(batch)
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        if let ChainEvent::Time(_) = event {
            self.pace(0).map_err(failed)?;
        }
        self.next.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.next.finish()
    }
}

fn failed(error: UserError) -> TaskError {
    TaskError::user("Verifiable", error)
}
