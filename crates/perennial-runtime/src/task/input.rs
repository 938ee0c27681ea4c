//! A task's input: its source, or the channels of its gate.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use perennial_exchange::{Counters, Element, EventTime, Gate, Payload, Signal};

use super::{Polled, Task};
use crate::{ChainEvent, Delivered, Head, SourceStatus, TaskError};

/// Most records that a source is asked for at once.
const SOURCE_BATCH: usize = 1024;

/// Where a task's records come from.
pub(crate) enum Input {
    /// A source, not to be asked before this time.
    Source(Option<Instant>),
    /// Exchanges.
    Gate {
        gate: Arc<Gate>,
        /// Number of the in-edge that each channel belongs to.
        input_of: Vec<usize>,
        /// The producing subtasks of each in-edge.
        producers: Vec<Range<u32>>,
        /// Channels whose data has not ended.
        open: usize,
    },
}

impl Input {
    /// Has arrivals wake the thread that waits on `signal`.
    pub(crate) fn attach(&self, signal: &Arc<Signal>) {
        if let Self::Gate { gate, .. } = self {
            gate.attach(Arc::clone(signal));
        }
    }

    /// Drops what waits and refuses what still comes.
    pub(crate) fn close(&self) {
        if let Self::Gate { gate, .. } = self {
            gate.close();
        }
    }

    /// What it reads from, with the number of its channels; none of a source.
    pub(crate) fn gate(&self) -> Option<(&Arc<Gate>, usize)> {
        match self {
            Self::Source(_) => None,
            Self::Gate { gate, input_of, .. } => Some((gate, input_of.len())),
        }
    }

    /// The producing subtasks of each in-edge.
    pub(crate) fn producers(&self) -> &[Range<u32>] {
        match self {
            Self::Source(_) => &[],
            Self::Gate { producers, .. } => producers,
        }
    }

    /// Number of channels; a source has none.
    pub(crate) fn channels(&self) -> usize {
        match self {
            Self::Source(_) => 0,
            Self::Gate { input_of, .. } => input_of.len(),
        }
    }
}

/// What one step of reading came to.
pub(super) enum Read {
    Something,
    /// A barrier or the end of a channel, either of which may have completed a checkpoint's alignment.
    Barrier,
    /// There is no input until the task is woken, or until this time.
    Nothing(Option<Instant>),
}

/// A batch from the gate that is not through the chain yet. Its credit is returned when it is.
pub(crate) struct Batch {
    channel: usize,
    payload: Payload,
    delivered: Delivered,
}

/// `Head::poll_source` or `Head::proceed`.
type PollSource = fn(&mut dyn Head, usize) -> Result<SourceStatus, TaskError>;

impl Task {
    /// Does one slice of work: the rest of what the chain has begun, or else the next input, of which a source gives up to `capacity`
    /// records.
    pub(super) fn read(&mut self, capacity: usize, now: &mut Instant) -> Result<Read, TaskError> {
        if std::mem::take(&mut self.is_unfinished) {
            self.tell(ChainEvent::Resume, now)?;
            self.complete_batch();
            return Ok(Read::Something);
        }
        if let Some(time) = self.next_time.take() {
            return self.tell_event_time([Some(time), None], now).map(|()| Read::Something);
        }
        let read = self.read_input(capacity, now)?;
        self.reads_owed = if matches!(read, Read::Nothing(_)) { 0 } else { self.reads_owed.saturating_sub(1) };
        Ok(read)
    }

    fn read_input(&mut self, capacity: usize, now: &mut Instant) -> Result<Read, TaskError> {
        match &mut self.input {
            Input::Source(Some(not_before)) if *not_before > *now => Ok(Read::Nothing(Some(*not_before))),
            Input::Source(_) => self.read_source(capacity, now),
            // The first barrier of a backfill must not overtake the splits that came before it.
            Input::Gate { .. } if self.checkpointing.is_backfilling && self.head.has_more() => {
                self.read_splits(capacity, now)
            }
            Input::Gate { gate, .. } => match gate.take() {
                Some((channel, element)) => {
                    let may_align = matches!(element, Element::Barrier(_) | Element::End);
                    self.take_element(channel, element, now)?;
                    Ok(if may_align { Read::Barrier } else { Read::Something })
                }
                None => match gate.failure() {
                    Some(error) => Err(error.clone().into()),
                    None => self.read_splits(capacity, now),
                },
            },
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed) > 0
    }

    fn read_source(&mut self, capacity: usize, now: &mut Instant) -> Result<Read, TaskError> {
        if self.is_paused() {
            return Ok(Read::Nothing(None));
        }
        let status = self.poll_source(|head, max| head.poll_source(max), capacity, now)?;
        self.source_ended = status == SourceStatus::Finished;
        let not_before = if let SourceStatus::Wait(time) = status { Some(*now + time) } else { None };
        self.input = Input::Source(not_before);
        Ok(if not_before.is_some() { Read::Nothing(not_before) } else { Read::Something })
    }

    /// A source that gets its splits from the gate reads them while nothing else arrives.
    fn read_splits(&mut self, capacity: usize, now: &mut Instant) -> Result<Read, TaskError> {
        if !self.head.has_more() || self.is_paused() {
            return Ok(Read::Nothing(None));
        }
        Ok(match self.poll_source(|head, max| head.proceed(max), capacity, now)? {
            SourceStatus::More => Read::Something,
            SourceStatus::Wait(time) => Read::Nothing(Some(*now + time)),
            SourceStatus::Finished => Read::Nothing(None),
        })
    }

    fn poll_source(&mut self, poll: PollSource, capacity: usize, now: &mut Instant) -> Result<SourceStatus, TaskError> {
        let paced = if self.clock.stands() { usize::MAX } else { self.pacer.source.records() };
        let read = |task: &Self| task.meters.counters().records_in.load(Ordering::Relaxed);
        let (max, before) = (SOURCE_BATCH.min(paced).min(capacity), read(self));
        let (status, took) = self.in_slice(now, |head| poll(head, max))?;
        let records = usize::try_from(read(self) - before).unwrap_or(usize::MAX);
        self.pacer.source.measured(records, took);
        self.pacer.read(records);
        Ok(status)
    }

    fn take_element(&mut self, channel: usize, element: Element, now: &mut Instant) -> Result<(), TaskError> {
        match element {
            Element::Data(payload) => self.deliver(channel, payload, now),
            Element::Barrier(barrier) => self.on_barrier(channel, barrier).map(|()| *now = Instant::now()),
            Element::Watermark(time) => {
                let times = self.valve.time(channel, time);
                self.tell_event_time(times, now)
            }
            Element::EndOfData => {
                if let Input::Gate { open, .. } = &mut self.input {
                    *open -= 1;
                }
                if self.is_spent() {
                    return Ok(());
                }
                let times = self.valve.ended(channel);
                self.tell_event_time(times, now)
            }
            Element::End => self.on_end(channel),
        }
    }

    fn deliver(&mut self, channel: usize, mut payload: Payload, now: &mut Instant) -> Result<(), TaskError> {
        let Input::Gate { input_of, .. } = &self.input else { return Ok(()) };
        let input = input_of.get(channel).copied().unwrap_or_default();
        let (delivered, _) = self.in_slice(now, |head| head.deliver(input, &mut payload))?;
        self.pacer.read(delivered.records);
        self.batch = Some(Batch { channel, payload, delivered });
        self.complete_batch();
        // Also if the batch is not through yet, so that the next one is there when it is.
        if let (Some(limit), Some((gate, _))) = (self.pacer.taken(channel, delivered.elements), self.input.gate()) {
            gate.set_limit(channel, limit);
        }
        Ok(())
    }

    /// Counts the current batch and returns its credit, if it is through the chain.
    fn complete_batch(&mut self) {
        let Some(Batch { channel, payload, delivered }) = self.batch.take_if(|_| !self.is_unfinished) else { return };
        self.pacer.processed(delivered.elements);
        let counters = self.meters.counters();
        Counters::add(&counters.records_in, delivered.records as u64);
        let (bytes_in, memory) = match payload {
            Payload::Local(memory) => (&counters.local_bytes_in, Some(memory)),
            Payload::Remote { .. } => (&counters.remote_bytes_in, None),
        };
        Counters::add(bytes_in, delivered.bytes as u64);
        if let Some((gate, _)) = self.input.gate() {
            gate.worked_off(channel, memory);
        }
    }

    /// Passes on how far event time is. The second event waits until the chain is done with the first.
    fn tell_event_time(&mut self, times: [Option<EventTime>; 2], now: &mut Instant) -> Result<(), TaskError> {
        for time in times.into_iter().flatten() {
            match time {
                _ if self.is_unfinished => self.next_time = Some(time),
                EventTime::Watermark(time) => {
                    self.meters.input_watermark.set(time);
                    self.tell(ChainEvent::Watermark(time), now)?;
                }
                EventTime::Idle => self.tell(ChainEvent::Idle, now)?,
            }
        }
        Ok(())
    }

    /// Takes barriers, though no data comes any more.
    pub(super) fn wait(&mut self) -> Result<Polled, TaskError> {
        let mut worked = false;
        while let Input::Gate { gate, .. } = &self.input {
            match gate.take() {
                Some((channel, Element::Barrier(barrier))) => self.on_barrier(channel, barrier)?,
                Some((channel, Element::End)) => self.on_end(channel)?,
                // Its data has ended.
                Some(_) => {}
                None => match gate.failure() {
                    Some(error) => return Err(error.clone().into()),
                    None => break,
                },
            }
            worked = true;
        }
        Ok(if worked { Polled::Worked } else { Polled::Idle(None) })
    }
}
