//! One channel of a writer: the batch that is being filled, and what waits for credit.

use std::collections::VecDeque;
use std::time::Duration;

use perennial_types::Record;

use super::OutChannel;
use super::throttle::Throttle;
use crate::budget::Share;
use crate::event_time::Control;
use crate::frame::HEADER_BYTES;
use crate::{Encoded, EventTime, Gate, LocalChannel, Payload, Usage};

/// An encoding buffer that a large record has grown beyond this is not kept.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// What the lanes of a writer have in common. Its lists spare the writer a scan of all lanes.
pub(super) struct Shared {
    pub(super) share: Share,
    /// A wide exchange allocates each batch, so that an idle channel holds no memory.
    pub(super) is_wide: bool,
    /// Records that make a batch.
    pub(super) full: usize,
    /// Size of a sample record.
    pub(super) record_bytes: usize,
    /// Whether records are to be [`Encoded`] for another thread.
    pub(super) has_short_texts: bool,
    /// Lanes that may have an open batch.
    pub(super) open: Vec<usize>,
    /// Lanes in which something waits.
    pub(super) waiting: Vec<usize>,
    pub(super) throttle: Throttle,
    /// Bytes sent and not counted yet.
    pub(super) local_bytes: usize,
    pub(super) remote_bytes: usize,
    frame: Vec<u8>,
}

impl Shared {
    pub(super) fn new(share: Share) -> Self {
        Self {
            share,
            is_wide: false,
            full: 1,
            record_bytes: 0,
            has_short_texts: false,
            open: Vec::new(),
            waiting: Vec::new(),
            throttle: Throttle::default(),
            local_bytes: 0,
            remote_bytes: 0,
            frame: Vec::new(),
        }
    }
}

/// What has found no room in a channel, or comes behind what has not.
enum Waiting<T> {
    Batch(Vec<T>),
    Control(Control),
}

pub(super) struct Lane<T> {
    index: usize,
    pub(super) channel: OutChannel,
    /// The batch being filled. Its records were pushed after the writer's last watermark.
    pub(super) open: Vec<T>,
    /// Whether it is in [`Shared::open`].
    pub(super) is_listed: bool,
    /// Batches that found no room, oldest first, and barriers and times behind them. No more than one input batch of the
    /// task has made, the open batch in front of each barrier, and one with a time behind it.
    waiting: VecDeque<Waiting<T>>,
    /// Whether a reservation was requested for the first waiting batch.
    is_reserved: bool,
    /// The last watermark that it has sent ahead of the other lanes.
    watermark: Option<i64>,
    /// Records that have left the open batch.
    shipped: u64,
    shipped_at_trim: u64,
    /// Length of the last batch.
    pub(super) last_records: usize,
    usage: Usage,
}

impl<T: Record> Lane<T> {
    pub(super) fn new(index: usize, channel: OutChannel) -> Self {
        Self {
            index,
            channel,
            open: Vec::new(),
            is_listed: false,
            waiting: VecDeque::new(),
            is_reserved: false,
            watermark: None,
            shipped: 0,
            shipped_at_trim: 0,
            last_records: 0,
            usage: Usage::default(),
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn capacity(&mut self, inputs: u64) -> usize {
        self.usage.capacity(self.shipped + self.open.len() as u64, self.channel.credit().limit(), inputs)
    }

    /// Must follow each addition to the open batch.
    #[inline]
    pub(super) fn ship_if_full(&mut self, shared: &mut Shared) {
        if self.open.len() >= shared.full {
            self.ship(shared);
        } else if !self.is_listed {
            self.is_listed = true;
            shared.open.push(self.index);
        }
    }

    /// Sends the open batch, or puts it behind those that wait.
    pub(super) fn ship(&mut self, shared: &mut Shared) {
        if let Some(held) = shared.throttle.held().filter(|held| Some(*held) != self.watermark) {
            self.watermark = Some(held);
            self.control(Control::Time(EventTime::Watermark(held)), shared);
        }
        let mut batch = std::mem::take(&mut self.open);
        self.last_records = batch.len();
        self.shipped += batch.len() as u64;
        if self.is_waiting() || !self.try_send(&mut batch, shared) {
            if !self.is_waiting() {
                shared.waiting.push(self.index);
            }
            self.open.reserve(if shared.is_wide { 0 } else { batch.capacity() });
            self.waiting.push_back(Waiting::Batch(batch));
        } else if !shared.is_wide {
            self.open = batch;
        }
    }

    /// Sends what waits as far as there is credit.
    pub(super) fn drain(&mut self, shared: &mut Shared) {
        while let Some(first) = self.waiting.pop_front() {
            match first {
                Waiting::Batch(mut batch) => {
                    if !self.try_send(&mut batch, shared) {
                        return self.waiting.push_front(Waiting::Batch(batch));
                    }
                }
                Waiting::Control(control) => {
                    shared.remote_bytes += self.channel.send_control(control, 0, Duration::ZERO)
                }
            }
        }
        self.waiting.shrink_to_fit();
    }

    /// Sends what needs no credit behind all batches shipped so far.
    pub(super) fn control(&mut self, control: Control, shared: &mut Shared) {
        if !self.is_waiting() {
            shared.remote_bytes += self.channel.send_control(control, 0, Duration::ZERO);
            return;
        }
        while matches!(self.waiting.back(), Some(Waiting::Control(last)) if control.replaces(*last)) {
            self.waiting.pop_back();
        }
        self.waiting.push_back(Waiting::Control(control));
    }

    /// Frees its buffers if it has shipped nothing since the last call.
    pub(super) fn trim(&mut self) {
        if std::mem::replace(&mut self.shipped_at_trim, self.shipped) == self.shipped {
            self.open.shrink_to_fit();
            if let OutChannel::Local { channel, .. } = &self.channel {
                channel.free_spares();
            }
        }
    }

    /// Sends a batch and leaves it empty. Returns false if it has to wait for credit or for a reservation.
    fn try_send(&mut self, batch: &mut Vec<T>, shared: &mut Shared) -> bool {
        if !self.channel.credit().is_available() {
            return false;
        }
        let bytes = match self.channel {
            OutChannel::Local { .. } if shared.is_wide => {
                size_of_val(batch.as_slice()) + batch.iter().map(T::heap_bytes).sum::<usize>()
            }
            // Few channels hold little, so their records are not measured.
            OutChannel::Local { .. } => 0,
            OutChannel::Remote(_) => {
                shared.frame.resize(HEADER_BYTES, 0);
                T::encode_batch(batch, &mut shared.frame);
                shared.frame.len() - HEADER_BYTES
            }
        };
        let credits = if self.is_reserved { Some(1) } else { shared.share.credits(bytes) };
        self.is_reserved = credits.is_none();
        let Some(credits) = credits else {
            self.channel.request_reservation(bytes);
            return false;
        };
        self.channel.credit().charge(credits);
        match &self.channel {
            OutChannel::Local { gate, index, channel } => {
                shared.local_bytes += size_of_val(batch.as_slice());
                gate.enqueue_batch(*index, local_payload(batch, gate, channel, shared), credits);
                gate.wake();
            }
            OutChannel::Remote(channel) => {
                shared.remote_bytes += shared.frame.len();
                channel.send_batch(&mut shared.frame, batch.len(), credits);
                shared.frame.clear();
                shared.frame.shrink_to(KEPT_BYTES_MAX);
            }
        }
        batch.clear();
        true
    }
}

/// Moves or copies the records of `batch` for a task of this process.
fn local_payload<T: Record>(batch: &mut Vec<T>, gate: &Gate, channel: &LocalChannel, shared: &Shared) -> Payload {
    if shared.has_short_texts && gate.has_other_reader(channel.credit().room().signal()) {
        let mut encoded: Box<Encoded> =
            if shared.is_wide { Box::default() } else { channel.spare().unwrap_or_default() };
        encoded.bytes.clear();
        encoded.count = batch.len();
        T::encode_batch(batch, &mut encoded.bytes);
        if shared.is_wide {
            encoded.bytes.shrink_to_fit();
        }
        return Payload::Local(encoded);
    }
    if shared.is_wide {
        batch.shrink_to_fit();
        return Payload::Local(Box::new(std::mem::take(batch)));
    }
    let mut boxed = channel.spare().unwrap_or_else(|| Box::new(Vec::with_capacity(batch.capacity())));
    std::mem::swap(&mut *boxed, batch);
    Payload::Local(boxed)
}
