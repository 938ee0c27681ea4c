//! The gate: where everything arrives that one task reads.
//!
//! A queue per channel and a list of channels that have something. Producers of the same process and the network
//! thread put elements in, one slot thread takes them out. The gate has one lock, held for some nanoseconds per
//! *batch*. What bounds its queues is the credit of the producers: an element comes only where credit was taken, or is
//! a control element: two ends in the life of a channel, as many barriers as there are checkpoints at a time, and two times
//! behind each of all these. A blocked channel fills up to its credit and no further.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use perennial_types::lock;

use crate::budget::Reserve;
use crate::{Barrier, Credit, EventTime, ExchangeError, Payload, Signal};

/// What comes out of a channel: `(Data | Barrier | Watermark)* EndOfData Barrier* End`.
///
/// A producer whose data has ended is still there for checkpoints, until one has all it has done.
pub enum Element {
    /// A batch.
    Data(Payload),
    /// What came so far belongs to a checkpoint.
    Barrier(Barrier),
    /// How far event time is behind what came so far.
    Watermark(EventTime),
    /// No data and no watermark comes any more.
    EndOfData,
    /// Nothing more comes on this channel.
    End,
}

/// Gives back what a consumer has worked off.
pub trait CreditReturn: Send + Sync {
    /// The consumer has worked off one batch, which cost `credits`. `memory` is the emptied batch, to be filled again.
    fn worked_off(&self, credits: u32, memory: Option<Box<dyn Any + Send>>);

    /// The producer may have pushed this many records in total.
    fn set_limit(&self, records: u64);

    /// The gate has reserved memory for the oversized batch that the producer has announced.
    fn confirm_reservation(&self);
}

/// A channel between two tasks of this process: its credit and the emptied batches on their way back.
#[derive(Debug)]
pub struct LocalChannel {
    credit: Credit,
    /// `None` while the producer does not reuse memory.
    spare: Mutex<Option<Vec<Box<dyn Any + Send>>>>,
}

impl LocalChannel {
    /// A channel whose producer may have as many batches on their way as `credit` says.
    pub fn new(credit: Credit) -> Self {
        Self { credit, spare: Mutex::new(None) }
    }

    /// Credit of the producer.
    pub fn credit(&self) -> &Credit {
        &self.credit
    }

    /// The memory of the last batch that came back, if it is of this type.
    pub fn spare<M: Any>(&self) -> Option<Box<M>> {
        lock(&self.spare).get_or_insert_default().pop()?.downcast().ok()
    }

    /// Frees the batches that came back, and keeps none until the next call of [`Self::spare`].
    pub(crate) fn free_spares(&self) {
        *lock(&self.spare) = None;
    }
}

impl CreditReturn for LocalChannel {
    fn worked_off(&self, credits: u32, memory: Option<Box<dyn Any + Send>>) {
        if let Some(spare) = &mut *lock(&self.spare) {
            // As many as there is credit: each was on its way once.
            spare.extend(memory);
        }
        self.credit.give(credits);
    }

    fn set_limit(&self, records: u64) {
        self.credit.set_limit(records);
    }

    fn confirm_reservation(&self) {
        self.credit.confirm_reservation();
    }
}

enum Queued {
    /// With the credits that it has cost.
    Element(Element, u32),
    /// A request for so many bytes of the reserve.
    Reservation(usize),
}

#[derive(Default)]
struct GateChannel {
    queue: VecDeque<Queued>,
    /// Bytes of the reserve for its next batch.
    reserved: usize,
    /// What the batch that the task has taken returns when it is processed.
    taken_credits: u32,
    taken_reserved: usize,
    listed: bool,
    ended: bool,
    /// What it has is not to be taken.
    blocked: bool,
    back: Option<Arc<dyn CreditReturn>>,
}

struct GateState {
    channels: Vec<GateChannel>,
    listed: VecDeque<usize>,
    reserve: Reserve,
}

impl GateState {
    fn grant_reservations(&mut self) {
        while let Some((channel, bytes)) = self.reserve.grant() {
            if let Some(GateChannel { reserved, back: Some(back), .. }) = self.channels.get_mut(channel) {
                *reserved += bytes;
                back.confirm_reservation();
            }
        }
    }
}

/// Where everything arrives that one task reads. Shared by the task, its producers in this process and connections.
pub struct Gate {
    state: Mutex<GateState>,
    /// Elements in all queues; written under the lock.
    waiting: AtomicUsize,
    /// Whether the task is gone; what arrives is dropped then.
    closed: AtomicBool,
    failure: OnceLock<ExchangeError>,
    signal: OnceLock<Arc<Signal>>,
}

impl Gate {
    /// A gate with so many channels.
    pub fn new(channels: usize) -> Self {
        Self {
            state: Mutex::new(GateState {
                channels: std::iter::repeat_with(GateChannel::default).take(channels).collect(),
                listed: VecDeque::new(),
                reserve: Reserve::default(),
            }),
            waiting: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            failure: OnceLock::new(),
            signal: OnceLock::new(),
        }
    }

    /// Names who is to be woken when something arrives. The first one named stays.
    pub fn attach(&self, signal: Arc<Signal>) {
        let signal = self.signal.get_or_init(|| signal);
        signal.wake();
    }

    /// Whether a thread reads the gate that does not wait on this signal.
    pub(crate) fn has_other_reader(&self, signal: &Arc<Signal>) -> bool {
        self.signal.get().is_some_and(|reader| !Arc::ptr_eq(reader, signal))
    }

    /// Names who takes back the credit of a channel.
    pub fn connect(&self, channel: usize, back: Arc<dyn CreditReturn>) {
        if let Some(channel) = lock(&self.state).channels.get_mut(channel) {
            channel.back = Some(back);
        }
    }

    /// Puts an element at the end of a channel. The producer has taken credit for it, or it is a control element.
    ///
    /// A time takes the place of the times at the end of the queue that tell nothing more.
    pub fn put(&self, channel: usize, element: Element) {
        self.enqueue(channel, element);
        self.wake();
    }

    /// As [`Self::put`], but the caller wakes the task.
    pub(crate) fn enqueue(&self, channel: usize, element: Element) {
        let credits = u32::from(matches!(element, Element::Data(_)));
        self.push(channel, Queued::Element(element, credits));
    }

    /// The same for a batch that has cost `credits`.
    pub(crate) fn enqueue_batch(&self, channel: usize, batch: Payload, credits: u32) {
        self.push(channel, Queued::Element(Element::Data(batch), credits));
    }

    /// Announces a batch that exceeds its channel's share of the budget.
    pub(crate) fn request_reservation(&self, channel: usize, bytes: usize) {
        self.push(channel, Queued::Reservation(bytes));
        self.wake();
    }

    fn push(&self, channel: usize, queued: Queued) {
        if self.closed.load(Ordering::Acquire) {
            return;
        }
        let mut state = lock(&self.state);
        let GateState { channels, listed, .. } = &mut *state;
        let Some(at) = channels.get_mut(channel).filter(|at| !at.ended) else { return };
        at.ended = matches!(queued, Queued::Element(Element::End, _));
        while let Queued::Element(Element::Watermark(new), _) = &queued
            && let Some(Queued::Element(Element::Watermark(waiting), _)) = at.queue.back()
            && new.replaces(*waiting)
        {
            at.queue.pop_back();
            self.waiting.fetch_sub(1, Ordering::SeqCst);
        }
        at.queue.push_back(queued);
        if !at.listed && !at.blocked {
            at.listed = true;
            listed.push_back(channel);
        }
        self.waiting.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn wake(&self) {
        if let Some(signal) = self.signal.get() {
            signal.wake();
        }
    }

    /// Whether something waits, be it in a blocked channel.
    pub fn has_input(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0
    }

    /// Elements that wait, be it in blocked channels.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Takes the next element, fairly over the channels, with its channel.
    pub fn take(&self) -> Option<(usize, Element)> {
        if !self.has_input() {
            return None;
        }
        let mut state = lock(&self.state);
        loop {
            let GateState { channels, listed, reserve } = &mut *state;
            let channel = listed.pop_front()?;
            let at = channels.get_mut(channel)?;
            let queued = at.queue.pop_front()?;
            if at.queue.is_empty() {
                at.listed = false;
            } else {
                listed.push_back(channel);
            }
            self.waiting.fetch_sub(1, Ordering::SeqCst);
            match queued {
                Queued::Element(element, credits) => {
                    at.taken_credits = at.taken_credits.saturating_add(credits);
                    at.taken_reserved += std::mem::take(&mut at.reserved);
                    return Some((channel, element));
                }
                Queued::Reservation(bytes) => {
                    reserve.request(channel, bytes);
                    state.grant_reservations();
                }
            }
        }
    }

    /// Takes nothing more from a channel until [`Gate::unblock_all`]. What still comes waits in it.
    pub fn block(&self, channel: usize) {
        let mut state = lock(&self.state);
        let GateState { channels, listed, .. } = &mut *state;
        let Some(at) = channels.get_mut(channel) else { return };
        at.blocked = true;
        // Its barrier has just been taken, so it is near the end.
        if std::mem::take(&mut at.listed)
            && let Some(index) = listed.iter().rposition(|other| *other == channel)
        {
            listed.remove(index);
        }
    }

    /// Takes from all channels again.
    pub fn unblock_all(&self) {
        {
            let mut state = lock(&self.state);
            let GateState { channels, listed, .. } = &mut *state;
            for (channel, at) in channels.iter_mut().enumerate() {
                if std::mem::take(&mut at.blocked) && !at.queue.is_empty() {
                    at.listed = true;
                    listed.push_back(channel);
                }
            }
        }
        self.wake();
    }

    /// A batch of this channel was worked off: its credit and its memory go back.
    pub fn worked_off(&self, channel: usize, memory: Option<Box<dyn Any + Send>>) {
        let mut state = lock(&self.state);
        let Some(at) = state.channels.get_mut(channel) else { return };
        let back = at.back.clone();
        let credits = std::mem::take(&mut at.taken_credits);
        let reserved = std::mem::take(&mut at.taken_reserved);
        state.reserve.release(reserved);
        state.grant_reservations();
        drop(state);
        if let Some(back) = back {
            back.worked_off(credits, memory);
        }
    }

    /// Tells the producer of a channel how many records it may have pushed in total.
    pub fn set_limit(&self, channel: usize, records: u64) {
        if let Some(back) = self.back(channel) {
            back.set_limit(records);
        }
    }

    fn back(&self, channel: usize) -> Option<Arc<dyn CreditReturn>> {
        lock(&self.state).channels.get(channel).and_then(|at| at.back.clone())
    }

    /// A channel broke. The task finds out at its next poll.
    pub fn fail(&self, error: ExchangeError) {
        let _ = self.failure.set(error);
        self.wake();
    }

    /// The first failure of a channel.
    pub fn failure(&self) -> Option<&ExchangeError> {
        self.failure.get()
    }

    /// Whether the channel has had its end put in.
    pub fn has_ended(&self, channel: usize) -> bool {
        lock(&self.state).channels.get(channel).is_none_or(|at| at.ended)
    }

    /// The task is gone: drops what waits, and drops what still comes.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Release);
        let mut state = lock(&self.state);
        state.listed.clear();
        for channel in &mut state.channels {
            channel.queue.clear();
            channel.listed = false;
            channel.ended = true;
            channel.back = None;
        }
        self.waiting.store(0, Ordering::SeqCst);
    }
}
