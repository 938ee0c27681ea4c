//! Feeds records to an operator in slices.

use std::collections::VecDeque;
use std::time::Instant;

use perennial_exchange::EventTime;

use super::{Pace, SLICE, Took, Unsliced};
use crate::{ChainEvent, Output, TaskError};

enum Queued<T> {
    Records(VecDeque<T>),
    Time(EventTime),
}

/// Passes on as many records at a time as the rest of the chain processes in a slice, and queues the others.
///
/// The queue holds one input batch, or what an operator emits before it sees that the slice is over: the task reads no input while
/// anything is queued. The next operator may leave records in a batch; they are queued, too.
pub(crate) struct Slicer<T> {
    pace: Pace,
    queue: VecDeque<Queued<T>>,
    slice: Vec<T>,
}

impl<T> Slicer<T> {
    pub(crate) fn new() -> Self {
        Self { pace: Pace::new(SLICE), queue: VecDeque::new(), slice: Vec::new() }
    }

    pub(crate) fn push(&mut self, batch: &mut Vec<T>, next: &mut dyn Output<T>) -> Result<(), TaskError> {
        if self.queue.is_empty() && (batch.len() <= self.pace.records() || !super::is_active()) {
            deliver(&mut self.pace, batch, next, super::start_timing())?;
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.queue.push_back(Queued::Records(std::mem::take(batch).into()));
        self.proceed(next)
    }

    pub(crate) fn control(&mut self, event: &mut ChainEvent<'_>, next: &mut dyn Output<T>) -> Result<(), TaskError> {
        match event {
            _ if self.queue.is_empty() => next.control(event),
            ChainEvent::Watermark(time) => self.enqueue(EventTime::Watermark(*time), next),
            ChainEvent::Idle => self.enqueue(EventTime::Idle, next),
            ChainEvent::Resume => next.control(event).and_then(|()| self.proceed(next)),
            _ if event.is_ordered() => self.complete(next).and_then(|()| next.control(event)),
            _ => next.control(event),
        }
    }

    /// Passes on all that is queued, however long it takes.
    pub(crate) fn complete(&mut self, next: &mut dyn Output<T>) -> Result<(), TaskError> {
        let _unsliced = Unsliced::begin();
        self.proceed(next)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    fn enqueue(&mut self, time: EventTime, next: &mut dyn Output<T>) -> Result<(), TaskError> {
        if let (Some(Queued::Time(EventTime::Watermark(_))), EventTime::Watermark(_)) = (self.queue.back(), time) {
            self.queue.pop_back();
        }
        self.queue.push_back(Queued::Time(time));
        self.proceed(next)
    }

    /// Passes on what is queued until the slice is over.
    fn proceed(&mut self, next: &mut dyn Output<T>) -> Result<(), TaskError> {
        while !self.queue.is_empty() && !super::should_yield() {
            match self.queue.pop_front() {
                Some(Queued::Records(mut records)) => {
                    self.slice.extend(records.drain(..records.len().min(self.pace.records())));
                    deliver(&mut self.pace, &mut self.slice, next, Some(Instant::now()))?;
                    self.slice.drain(..).rev().for_each(|record| records.push_front(record));
                    if !records.is_empty() {
                        self.queue.push_front(Queued::Records(records));
                    }
                }
                Some(Queued::Time(EventTime::Watermark(time))) => next.control(&mut ChainEvent::Watermark(time))?,
                Some(Queued::Time(EventTime::Idle)) => next.control(&mut ChainEvent::Idle)?,
                None => {}
            }
        }
        if !self.queue.is_empty() {
            super::leave_unfinished();
        }
        Ok(())
    }
}

fn deliver<T>(
    pace: &mut Pace,
    batch: &mut Vec<T>,
    next: &mut dyn Output<T>,
    started: Option<Instant>,
) -> Result<(), TaskError> {
    let Some(started) = started else { return next.push(batch) };
    let (records, overhead) = (batch.len(), super::overhead());
    next.push(batch)?;
    let overhead = super::overhead().saturating_sub(overhead);
    let took = Took { total: started.elapsed(), overhead, ..Took::default() };
    pace.measured(records.saturating_sub(batch.len()), took);
    Ok(())
}

/// An output that gets its records in time slices. Stands behind each operator that may emit many records for one.
pub struct Sliced<T> {
    slicer: Slicer<T>,
    next: Box<dyn Output<T>>,
}

impl<T> Sliced<T> {
    /// Feeds `next`.
    pub fn new(next: Box<dyn Output<T>>) -> Self {
        Self { slicer: Slicer::new(), next }
    }
}

impl<T: Send> Output<T> for Sliced<T> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        self.slicer.push(batch, &mut *self.next)
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.slicer.control(event, &mut *self.next)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.slicer.complete(&mut *self.next)?;
        self.next.finish()
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use perennial_types::{CheckpointId, SnapshotKind};
    use proptest::prelude::*;

    use super::super::{Slice, output_is_full};
    use super::*;
    use crate::SnapshotWriter;

    /// Takes up to `most` records of a batch, then reports a full output. Logs records as they are, and events as negative numbers.
    struct Narrow {
        most: usize,
        seen: Vec<i64>,
    }

    impl Output<i64> for Narrow {
        fn push(&mut self, batch: &mut Vec<i64>) -> Result<(), TaskError> {
            let most = if super::super::is_active() { self.most } else { usize::MAX };
            self.seen.extend(batch.drain(..batch.len().min(most)));
            output_is_full();
            Ok(())
        }

        fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
            match event {
                ChainEvent::Watermark(time) => self.seen.push(-*time),
                ChainEvent::Snapshot(_) => self.seen.push(i64::MIN),
                _ => {}
            }
            Ok(())
        }

        fn finish(&mut self) -> Result<(), TaskError> {
            Ok(())
        }
    }

    proptest! {
        #![proptest_config(seeded(256))]

        /// Each step pushes some records, and follows them with nothing, a watermark, a `Resume` or a snapshot.
        #[test]
        fn no_record_is_lost_or_overtaken(steps in prop::collection::vec((1i64..40, 0u8..4), 1..30), most in 1usize..9) {
            let (mut slicer, mut next) = (Slicer::new(), Narrow { most, seen: Vec::new() });
            let (mut expect, mut last) = (Vec::new(), 0);
            let mut is_unfinished = false;
            for (count, then) in steps {
                let slice = Slice::begin(Instant::now(), true);
                let mut batch: Vec<i64> = (last + 1..=last + count).collect();
                last += count;
                expect.extend(&batch);
                slicer.push(&mut batch, &mut next).unwrap();
                prop_assert!(batch.is_empty());
                let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
                let (mut event, logged) = match then {
                    0 => (ChainEvent::Time(0), None),
                    1 => (ChainEvent::Watermark(last), Some(-last)),
                    2 => (ChainEvent::Resume, None),
                    _ => (ChainEvent::Snapshot(&mut writer), Some(i64::MIN)),
                };
                expect.extend(logged);
                slicer.control(&mut event, &mut next).unwrap();
                is_unfinished = slice.end().is_unfinished;
            }
            while is_unfinished {
                let slice = Slice::begin(Instant::now(), true);
                slicer.control(&mut ChainEvent::Resume, &mut next).unwrap();
                is_unfinished = slice.end().is_unfinished;
            }
            prop_assert_eq!(next.seen, expect);
        }
    }
}
