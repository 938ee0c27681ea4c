//! Credits: how many batches a producer may have on their way to one consumer, and whether a task has room at all.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::{ExchangeError, Signal};

/// Whether all output channels of one task have room. Shared with whoever gives credit back.
#[derive(Debug)]
pub struct Room {
    /// Channels without credit. Below zero for a moment, when credit comes back while its last piece is being taken.
    blocked: AtomicI32,
    /// The task waits for a higher record limit.
    awaits_limit: AtomicBool,
    /// Counts the changes of record limits.
    limit_changes: AtomicU64,
    failure: OnceLock<ExchangeError>,
    signal: Arc<Signal>,
}

impl Room {
    /// Room for a task whose thread waits on `signal`.
    pub fn new(signal: Arc<Signal>) -> Self {
        Self {
            blocked: AtomicI32::new(0),
            awaits_limit: AtomicBool::new(false),
            limit_changes: AtomicU64::new(0),
            failure: OnceLock::new(),
            signal,
        }
    }

    /// Wakes the thread of the task.
    pub fn signal(&self) -> &Arc<Signal> {
        &self.signal
    }

    /// Whether every channel takes at least one more batch.
    pub fn is_free(&self) -> bool {
        self.blocked.load(Ordering::SeqCst) <= 0
    }

    /// Has the next change of a record limit wake the task. The task must read its limits again after this call, before it sleeps.
    pub fn await_limit(&self) {
        self.awaits_limit.store(true, Ordering::SeqCst);
    }

    pub(crate) fn limit_changes(&self) -> u64 {
        self.limit_changes.load(Ordering::Acquire)
    }

    /// A channel broke. The task finds out at its next poll.
    pub fn fail(&self, error: ExchangeError) {
        let _ = self.failure.set(error);
        self.signal.wake();
    }

    /// The first failure of a channel.
    pub fn failure(&self) -> Option<&ExchangeError> {
        self.failure.get()
    }
}

/// Credit of one channel. Only its producer takes, only its consumer gives.
#[derive(Debug)]
pub struct Credit {
    /// Negative when a large batch has overdrawn it.
    available: AtomicI32,
    awaits_reservation: AtomicBool,
    /// The producer pauses when it has pushed this many records in total.
    limit: AtomicU64,
    room: Arc<Room>,
}

impl Credit {
    /// The record limit of a new channel, and the fewest records that may be in flight. With one, a producer would wait for each of its
    /// consumers in turn.
    pub const RECORDS_MIN: u64 = 2;

    /// Credit for `initial` batches.
    pub fn new(initial: u32, room: Arc<Room>) -> Self {
        if initial == 0 {
            room.blocked.fetch_add(1, Ordering::SeqCst);
        }
        let available = AtomicI32::new(initial.min(i32::MAX as u32) as i32);
        Self { available, awaits_reservation: AtomicBool::new(false), limit: AtomicU64::new(Self::RECORDS_MIN), room }
    }

    /// Takes credit for one batch, or returns false.
    pub fn take(&self) -> bool {
        let is_available = self.is_available();
        if is_available {
            self.charge(1);
        }
        is_available
    }

    /// Whether a batch may be sent.
    pub(crate) fn is_available(&self) -> bool {
        self.available.load(Ordering::Acquire) > 0 && !self.awaits_reservation.load(Ordering::Acquire)
    }

    /// Takes `count` credits, of which at least one is available.
    pub(crate) fn charge(&self, count: u32) {
        let count = count.min(i32::MAX as u32) as i32;
        if self.available.fetch_sub(count, Ordering::SeqCst) <= count {
            self.room.blocked.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Blocks the channel until [`Self::confirm_reservation`].
    pub(crate) fn await_reservation(&self) {
        self.room.blocked.fetch_add(1, Ordering::SeqCst);
        self.awaits_reservation.store(true, Ordering::SeqCst);
    }

    /// Wakes the producer even if its other channels are blocked: other producers may wait for the reserve.
    pub(crate) fn confirm_reservation(&self) {
        if self.awaits_reservation.swap(false, Ordering::SeqCst) {
            self.room.blocked.fetch_sub(1, Ordering::SeqCst);
            self.room.signal.wake();
        }
    }

    /// No credit comes back any more. The channel stops counting as blocked, so that credit of the others still wakes the task.
    pub(crate) fn close(&self) {
        if self.available.fetch_max(1, Ordering::SeqCst) <= 0 {
            self.room.blocked.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Gives credit back for `count` batches and wakes a producer that waited for it.
    pub fn give(&self, count: u32) {
        let count = count.min(i32::MAX as u32) as i32;
        if (1 - count..=0).contains(&self.available.fetch_add(count, Ordering::SeqCst))
            && self.room.blocked.fetch_sub(1, Ordering::SeqCst) == 1
        {
            self.room.signal.wake();
        }
    }

    /// Sets how many records the producer may have pushed in total, and wakes a producer that waited for that.
    pub fn set_limit(&self, records: u64) {
        let before = self.limit.swap(records, Ordering::SeqCst);
        if before != records {
            self.room.limit_changes.fetch_add(1, Ordering::Release);
        }
        if before < records && self.room.awaits_limit.swap(false, Ordering::SeqCst) {
            self.room.signal.wake();
        }
    }

    /// How many records the producer may have pushed in total.
    pub fn limit(&self) -> u64 {
        self.limit.load(Ordering::SeqCst)
    }

    /// Batches that may be sent now.
    pub fn available(&self) -> u32 {
        self.available.load(Ordering::Relaxed).max(0).unsigned_abs()
    }

    /// The room this credit counts in.
    pub fn room(&self) -> &Arc<Room> {
        &self.room
    }
}

/// What one task read and wrote since it started. Written once per batch, read by whoever reports.
#[derive(Debug, Default)]
pub struct Counters {
    /// Records it read from exchanges.
    pub records_in: AtomicU64,
    /// Records it wrote to exchanges, or for a task that ends in a sink, to the sink.
    pub records_out: AtomicU64,
    /// Bytes of the records it was handed by tasks of this process, as they lie in memory.
    pub local_bytes_in: AtomicU64,
    /// Bytes it received from other processes.
    pub remote_bytes_in: AtomicU64,
    /// Bytes of the records it handed to tasks of this process, as they lie in memory.
    pub local_bytes_out: AtomicU64,
    /// Bytes it sent to other processes.
    pub remote_bytes_out: AtomicU64,
}

impl Counters {
    /// Adds to one of the counters.
    pub fn add(counter: &AtomicU64, amount: u64) {
        // One writer per counter: a plain load and store would do, a relaxed add is as good per batch.
        counter.fetch_add(amount, Ordering::Relaxed);
    }
}
