//! The writing side of an exchange: spreads the records of one task over its channels.

mod lane;
mod throttle;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use perennial_types::{MaxParallelism, Record};

use self::lane::{Lane, Shared};
use self::throttle::Throttle;
use crate::budget::{FULL_CHANNELS, Share};
use crate::event_time::Control;
use crate::partition::Partitioner;
use crate::{
    Barrier, Counters, Credit, Element, EventTime, ExchangeError, Gate, LocalChannel, RemoteSender, Route, WriteError,
};

/// Most records in a batch, whatever their size: 64 KiB of pairs of numbers. Measured with the running count of 1,000 keys
/// on two slots: 1024 take a third more time, for each batch crosses from one core to the other.
const BATCH_RECORDS_MAX: usize = 4096;

/// Most lanes for which it pays to look at all records once per lane.
const GATHER_LANES_MAX: usize = 4;

/// Most records that are gathered at once. A power of two.
const GATHER_RECORDS: usize = 512;

/// Most bytes for each text of a record that is [`Encoded`](crate::Encoded) for another thread. Longer texts take more time to copy than to free.
const ENCODED_TEXT_BYTES_MAX: usize = 512;

/// Up to this many channels, holding watermarks back would cost latency and save few packets.
const UNTHROTTLED_LANES_MAX: usize = 4;

/// How long the watermark frames of a wide exchange wait for those of the executor's other tasks.
const LINGER_PER_LANE: Duration = Duration::from_micros(200);
const LINGER_MAX: Duration = Duration::from_millis(50);

/// One channel, seen from its producer.
pub enum OutChannel {
    /// To a task of this process.
    Local {
        /// Where it reads.
        gate: Arc<Gate>,
        /// The channel's number there.
        index: usize,
        /// Credit and memory on their way back.
        channel: Arc<LocalChannel>,
    },
    /// To a task of another process.
    Remote(RemoteSender),
}

impl OutChannel {
    fn credit(&self) -> &Credit {
        match self {
            Self::Local { channel, .. } => channel.credit(),
            Self::Remote(channel) => channel.credit(),
        }
    }

    /// The connection of a remote channel, and its number there.
    fn position(&self) -> Option<(usize, u32)> {
        match self {
            Self::Local { .. } => None,
            Self::Remote(channel) => Some(channel.position()),
        }
    }

    /// Sees the channel's credit.
    pub fn credit_view(&self) -> CreditView {
        match self {
            Self::Local { channel, .. } => CreditView::Local(Arc::downgrade(channel)),
            Self::Remote(channel) => CreditView::Remote(Arc::downgrade(channel.credit())),
        }
    }

    fn request_reservation(&self, bytes: usize) {
        self.credit().await_reservation();
        match self {
            Self::Local { gate, index, .. } => gate.request_reservation(*index, bytes),
            Self::Remote(channel) => channel.request_reservation(bytes),
        }
    }

    /// Sends what needs no credit, also for the `following` channels of its group. Returns the bytes that leave this process.
    fn send_control(&self, control: Control, following: usize, linger: Duration) -> usize {
        match self {
            Self::Local { gate, index, .. } => {
                gate.put(*index, control.into());
                0
            }
            Self::Remote(channel) => channel.send_control(control, following, linger),
        }
    }

    /// Sends the end of the data and of the channel: nothing was sent, and nothing will be.
    pub fn end(mut self) {
        self.send_control(Control::EndOfData, 0, Duration::ZERO);
        self.send_end();
    }

    /// Sends the end of the channel, which needs no credit.
    fn send_end(&mut self) {
        match self {
            Self::Local { gate, index, .. } => gate.put(*index, Element::End),
            Self::Remote(channel) => channel.send_end(),
        }
    }
}

/// Groups the indices of channels that one frame can address: those with consecutive numbers on one connection.
fn groups(channels: &[OutChannel]) -> Vec<Vec<usize>> {
    let mut positions: Vec<_> = channels.iter().map(OutChannel::position).zip(0..).collect();
    positions.sort_unstable();
    positions
        .chunk_by(|(a, _), (b, _)| a.is_some_and(|(connection, number)| *b == Some((connection, number + 1))))
        .map(|group| group.iter().map(|(_, index)| *index).collect())
        .collect()
}

/// Sees how much credit a channel has, and does not keep the channel.
#[derive(Debug)]
pub enum CreditView {
    /// Of a channel within this process.
    Local(Weak<LocalChannel>),
    /// Of a channel to another process.
    Remote(Weak<Credit>),
}

impl CreditView {
    /// Batches that may be sent now; `None` when the channel is gone.
    pub fn available(&self) -> Option<u32> {
        match self {
            Self::Local(channel) => Some(channel.upgrade()?.credit().available()),
            Self::Remote(credit) => Some(credit.upgrade()?.available()),
        }
    }
}

/// Sizes that hold for all exchanges of a job.
#[derive(Debug, Clone, Copy)]
pub struct WriterSettings {
    /// Largest batch in bytes (`taskmanager.memory.segment-size`).
    pub segment_bytes: usize,
    /// Batches on their way per channel (`taskmanager.network.memory.buffers-per-channel`).
    pub credit: u32,
}

/// What the task does with an exchange without knowing its type of records.
pub trait WriterControl: Send {
    /// Sends what has waited for room as far as there is some; true when nothing waits any more.
    fn drain(&mut self) -> Result<bool, WriteError>;

    /// Sends batches that are not full, on channels that have room, and a held watermark that is due; true when neither is left.
    fn flush(&mut self) -> Result<bool, WriteError>;

    /// When [`Self::flush`] has to be called for a held watermark.
    fn watermark_due(&self) -> Option<Instant>;

    /// How many more input records of the task fit the record limits of all channels; 0 when a channel is at its limit. `inputs` is the
    /// number of input records since the last call.
    fn capacity(&mut self, inputs: u64) -> usize;

    /// Batches are full with so many records from now on. A batch may have up to twice as many.
    fn limit_batches(&mut self, records: usize);

    /// Sends a barrier behind all records pushed so far, on every channel.
    ///
    /// It takes no credit, but overtakes nothing: behind batches that wait for room it waits too.
    fn barrier(&mut self, barrier: Barrier) -> Result<(), WriteError>;

    /// Nothing more will be pushed: sends all there is, then the end of the data of each channel.
    fn finish(&mut self) -> Result<(), WriteError>;

    /// No barrier comes any more either: sends the end of each channel, once nothing waits.
    fn end(&mut self) -> Result<(), WriteError>;
}

/// Spreads the records of one task over the channels of one exchange, in batches.
///
/// Never blocks: a batch that finds no room waits here. The grammar of calls is `push* finish end`, with barriers, drains and
/// flushes anywhere between, and drains after `end` until nothing waits.
pub struct Writer<T> {
    lanes: Vec<Lane<T>>,
    partitioner: Partitioner<T>,
    shared: Shared,
    groups: Vec<Vec<usize>>,
    settings: WriterSettings,
    /// How long a watermark frame may wait for others.
    linger: Duration,
    /// The count of limit changes, and the capacity that was computed at it. A push clears it.
    capacity: Option<(u64, usize)>,
    /// The most records that a batch may have.
    records_max: usize,
    /// Channels of the records of one input batch.
    targets: Vec<u32>,
    /// Which records of a piece of the input go to the lane at hand.
    order: Box<[u16; GATHER_RECORDS]>,
    /// Encoding of a sample record.
    sample: Vec<u8>,
    counters: Arc<Counters>,
    /// Watermarks to send without delay after idleness. Consumers ignore this producer until it has caught up, and the first
    /// watermark may only repeat an old one.
    urgent_watermarks: u8,
    ending: bool,
    ends_sent: bool,
}

impl<T: Record> Writer<T> {
    /// A writer over `channels`, which are in the order of the consuming subtasks.
    ///
    /// `max_parallelism` is the consumer's: it decides the key groups of [`Route::Hash`].
    pub fn new(
        channels: Vec<OutChannel>,
        route: Route<T>,
        max_parallelism: MaxParallelism,
        settings: WriterSettings,
        counters: Arc<Counters>,
    ) -> Self {
        let partitioner = Partitioner::new(route, channels.len(), max_parallelism);
        let mut writer = Self {
            groups: groups(&channels),
            shared: Shared::new(Share::new(settings, 1)),
            lanes: channels.into_iter().enumerate().map(|(index, channel)| Lane::new(index, channel)).collect(),
            partitioner,
            settings,
            linger: Duration::ZERO,
            capacity: None,
            records_max: BATCH_RECORDS_MAX,
            targets: Vec::new(),
            order: Box::new([0; GATHER_RECORDS]),
            sample: Vec::new(),
            counters,
            urgent_watermarks: 0,
            ending: false,
            ends_sent: false,
        };
        writer.set_record_bytes(size_of::<T>());
        writer
    }

    /// Limits each channel to one of so many equal shares of its gate's memory budget.
    #[must_use]
    pub fn with_gate_channels(mut self, channels: usize) -> Self {
        // The same budget bounds a writer with many consumers.
        let width = channels.max(self.lanes.len());
        self.shared.share = Share::new(self.settings, width);
        self.shared.is_wide = width > FULL_CHANNELS;
        self.set_record_bytes(size_of::<T>());
        self
    }

    /// Lets a writer with many channels delay watermarks for a part of this interval. Its owner has to follow
    /// [`WriterControl::watermark_due`].
    #[must_use]
    pub fn with_watermark_interval(mut self, interval: Duration) -> Self {
        let lanes = self.lanes.len();
        let is_remote = self.lanes.iter().any(|lane| lane.channel.position().is_some());
        if lanes > FULL_CHANNELS || (is_remote && lanes > UNTHROTTLED_LANES_MAX) {
            self.shared.throttle = Throttle::new(interval);
        }
        if lanes > FULL_CHANNELS {
            self.linger = LINGER_PER_LANE.saturating_mul(lanes as u32).min(interval / 4).min(LINGER_MAX);
        }
        self
    }

    fn set_record_bytes(&mut self, bytes: usize) {
        self.shared.record_bytes = bytes;
        self.shared.full = (self.shared.share.batch_bytes() / bytes.max(1)).clamp(1, self.records_max);
        self.shared.has_short_texts = T::OWNED_TEXTS.is_some_and(|texts| bytes < texts * ENCODED_TEXT_BYTES_MAX);
    }

    /// Takes all records of `batch` and leaves it empty, its capacity kept.
    pub fn push(&mut self, batch: &mut Vec<T>) -> Result<(), WriteError> {
        self.check()?;
        Counters::add(&self.counters.records_out, batch.len() as u64);
        self.capacity = None;
        self.adapt_to_size(batch);
        match &mut self.partitioner {
            Partitioner::One(channel) => {
                let channel = *channel;
                self.push_to(channel, batch);
            }
            Partitioner::Shares(next) => {
                let first = *next;
                *next = (first + batch.len()) % self.lanes.len();
                self.push_shares(first, batch);
            }
            Partitioner::All => self.push_to_all(batch),
            Partitioner::Each(targets) => {
                self.targets.clear();
                let result = targets.targets(batch, &mut self.targets);
                if let Err(error) = result {
                    batch.clear();
                    return Err(error);
                }
                self.push_to_targets(batch);
            }
        }
        self.count_bytes();
        Ok(())
    }

    fn count_bytes(&mut self) {
        let local = std::mem::take(&mut self.shared.local_bytes) as u64;
        let remote = std::mem::take(&mut self.shared.remote_bytes) as u64;
        for (counter, bytes) in [(&self.counters.local_bytes_out, local), (&self.counters.remote_bytes_out, remote)] {
            if bytes > 0 {
                Counters::add(counter, bytes);
            }
        }
    }

    fn check(&self) -> Result<(), WriteError> {
        match self.lanes.first().and_then(|lane| lane.channel.credit().room().failure()) {
            Some(error) => Err(ExchangeError::clone(error).into()),
            None => Ok(()),
        }
    }

    /// Values of varying size: how many make a batch follows from how long one of them is.
    fn adapt_to_size(&mut self, batch: &[T]) {
        if T::FIXED_BYTES.is_none()
            && let Some(record) = batch.first()
        {
            self.sample.clear();
            record.encode(&mut self.sample);
            let heap_bytes = if self.shared.is_wide { record.heap_bytes() } else { 0 };
            self.set_record_bytes(self.sample.len().max(size_of::<T>() + heap_bytes));
        }
    }

    fn push_to(&mut self, channel: usize, batch: &mut Vec<T>) {
        let Some(lane) = self.lanes.get_mut(channel) else { return };
        let full = self.shared.full;
        if !self.shared.is_wide && lane.open.is_empty() && (full / 2..=2 * full).contains(&batch.len()) {
            // A batch of the right size goes as it is.
            if lane.open.capacity() == 0 {
                lane.open.reserve(batch.len());
            }
            std::mem::swap(&mut lane.open, batch);
            lane.ship(&mut self.shared);
            return;
        }
        let mut records = batch.drain(..);
        while records.len() > 0 {
            let room = full.saturating_sub(lane.open.len()).max(1);
            lane.open.extend(records.by_ref().take(room));
            lane.ship_if_full(&mut self.shared);
        }
    }

    /// Gives each lane as many records as round-robin from lane `first` would, but consecutive ones, which are cheaper to move.
    fn push_shares(&mut self, first: usize, batch: &mut Vec<T>) {
        let lanes = self.lanes.len();
        let (share, remainder) = (batch.len() / lanes, batch.len() % lanes);
        let used = lanes.min(batch.len());
        let mut records = batch.drain(..);
        for step in 0..used {
            let Some(lane) = self.lanes.get_mut((first + step) % lanes) else { return };
            let mut left = share + usize::from(step < remainder);
            while left > 0 {
                let piece = left.min(self.shared.full.saturating_sub(lane.open.len()).max(1));
                lane.open.extend(records.by_ref().take(piece));
                left -= piece;
                lane.ship_if_full(&mut self.shared);
            }
        }
    }

    fn push_to_all(&mut self, batch: &mut Vec<T>) {
        for lane in &mut self.lanes {
            for piece in batch.chunks(self.shared.full) {
                lane.open.extend_from_slice(piece);
                lane.ship_if_full(&mut self.shared);
            }
        }
        batch.clear();
    }

    fn push_to_targets(&mut self, batch: &mut Vec<T>) {
        if self.shared.is_wide {
            self.scatter_wide(batch);
        } else if !std::mem::needs_drop::<T>() && self.lanes.len() <= GATHER_LANES_MAX {
            self.gather(batch);
        } else {
            self.scatter(batch);
        }
    }

    /// Touches only the lanes that get a record.
    fn scatter_wide(&mut self, batch: &mut Vec<T>) {
        for (target, record) in self.targets.iter().zip(batch.drain(..)) {
            if let Some(lane) = self.lanes.get_mut(*target as usize) {
                if lane.open.is_empty() {
                    lane.open.reserve_exact(lane.last_records);
                }
                lane.open.push(record);
                lane.ship_if_full(&mut self.shared);
            }
        }
    }

    /// Plain data for few lanes: notes without a branch which records a lane gets, then copies them in one go.
    ///
    /// Each push of a scatter waits for the vector's length that the one before has written; here nothing waits.
    #[expect(clippy::indexing_slicing, reason = "measured loops; positions are masked, records as many as targets")]
    fn gather(&mut self, batch: &mut Vec<T>) {
        let records = batch.as_slice();
        let piece = self.shared.full.min(GATHER_RECORDS);
        for (number, targets) in self.targets.chunks(piece).enumerate() {
            let records = &records[number * piece..];
            for (number, lane) in (0..).zip(&mut self.lanes) {
                let mut count = 0;
                for (i, target) in targets.iter().enumerate() {
                    self.order[count & (GATHER_RECORDS - 1)] = i as u16;
                    count += usize::from(*target == number);
                }
                lane.open.extend(self.order[..count].iter().map(|i| records[usize::from(*i)].clone()));
                lane.ship_if_full(&mut self.shared);
            }
        }
        batch.clear();
    }

    fn scatter(&mut self, batch: &mut Vec<T>) {
        let mut records = batch.drain(..);
        let piece = self.shared.full;
        for targets in self.targets.chunks(piece) {
            for lane in &mut self.lanes {
                lane.open.reserve(targets.len());
            }
            let lanes = self.lanes.as_mut_slice();
            #[expect(clippy::indexing_slicing, reason = "measured loop; targets are below the number of lanes")]
            for (target, record) in targets.iter().zip(records.by_ref()) {
                lanes[*target as usize].open.push(record);
            }
            for lane in lanes {
                lane.ship_if_full(&mut self.shared);
            }
        }
    }

    /// Says on every channel how far event time is, behind all records pushed so far. It takes no credit, but overtakes nothing.
    pub fn watermark(&mut self, time: EventTime) -> Result<(), WriteError> {
        let EventTime::Watermark(watermark) = time else { return self.control(Control::Time(time)) };
        self.check()?;
        self.ship_open(|_| true);
        self.shared.throttle.hold(watermark);
        self.send_due_watermark();
        self.count_bytes();
        Ok(())
    }

    fn send_due_watermark(&mut self) {
        if let Some(watermark) = self.shared.throttle.take_due(Instant::now) {
            let mut linger = self.linger;
            if self.urgent_watermarks > 0 {
                self.urgent_watermarks -= 1;
                self.shared.throttle.reset();
                linger = Duration::ZERO;
            }
            self.broadcast(Control::Time(EventTime::Watermark(watermark)), linger);
        }
    }

    fn control(&mut self, control: Control) -> Result<(), WriteError> {
        self.check()?;
        if let Some(watermark) = self.shared.throttle.reset() {
            self.broadcast(Control::Time(EventTime::Watermark(watermark)), Duration::ZERO);
        }
        self.ship_open(|_| true);
        self.broadcast(control, Duration::ZERO);
        if control == Control::Time(EventTime::Idle) {
            self.urgent_watermarks = 2;
        }
        if !self.shared.is_wide {
            self.lanes.iter_mut().for_each(Lane::trim);
        }
        self.count_bytes();
        Ok(())
    }

    /// Ships the open batches of the lanes that are ready.
    fn ship_open(&mut self, is_ready: fn(&Lane<T>) -> bool) {
        let mut listed = std::mem::take(&mut self.shared.open);
        listed.retain(|index| {
            let Some(lane) = self.lanes.get_mut(*index) else { return false };
            if !lane.open.is_empty() && is_ready(lane) {
                lane.ship(&mut self.shared);
            }
            lane.is_listed = !lane.open.is_empty();
            lane.is_listed
        });
        self.shared.open = listed;
    }

    /// Sends a control element behind the shipped batches of all lanes: one frame for each run of channels in which nothing waits.
    fn broadcast(&mut self, control: Control, linger: Duration) {
        for group in &self.groups {
            let mut rest = group.as_slice();
            while let Some(first) = rest.first() {
                let is_free = |index: &&usize| self.lanes.get(**index).is_some_and(|lane| !lane.is_waiting());
                let free =
                    if self.shared.waiting.is_empty() { rest.len() } else { rest.iter().take_while(is_free).count() };
                let Some(lane) = self.lanes.get_mut(*first) else { break };
                match free.checked_sub(1) {
                    Some(following) => {
                        self.shared.remote_bytes += lane.channel.send_control(control, following, linger)
                    }
                    None => lane.control(control, &mut self.shared),
                }
                rest = rest.get(free.max(1)..).unwrap_or_default();
            }
        }
    }
}

impl<T: Record> WriterControl for Writer<T> {
    fn capacity(&mut self, inputs: u64) -> usize {
        let changes = self.lanes.first().map_or(0, |lane| lane.channel.credit().room().limit_changes());
        // Most polls of a wide job are for a watermark or a barrier. A task that is about to wait always reads the limits.
        if let Some((_, capacity @ 1..)) = self.capacity.filter(|(seen, _)| *seen == changes && inputs == 0) {
            return capacity;
        }
        let capacity = self.lanes.iter_mut().map(|lane| lane.capacity(inputs)).min().unwrap_or(usize::MAX);
        self.capacity = Some((changes, capacity));
        capacity
    }

    fn limit_batches(&mut self, records: usize) {
        self.records_max = records.clamp(1, BATCH_RECORDS_MAX);
        self.set_record_bytes(self.shared.record_bytes);
    }

    fn drain(&mut self) -> Result<bool, WriteError> {
        self.check()?;
        let mut waiting = std::mem::take(&mut self.shared.waiting);
        waiting.retain(|index| {
            let Some(lane) = self.lanes.get_mut(*index) else { return false };
            lane.drain(&mut self.shared);
            lane.is_waiting()
        });
        let empty = waiting.is_empty();
        self.shared.waiting = waiting;
        if empty && self.ending && !self.ends_sent {
            self.ends_sent = true;
            self.lanes.iter_mut().for_each(|lane| lane.channel.send_end());
        }
        self.count_bytes();
        Ok(empty)
    }

    fn flush(&mut self) -> Result<bool, WriteError> {
        self.check()?;
        self.send_due_watermark();
        self.ship_open(|lane| !lane.is_waiting() && lane.channel.credit().is_available());
        self.count_bytes();
        Ok(self.shared.open.is_empty() && self.shared.throttle.held().is_none())
    }

    fn watermark_due(&self) -> Option<Instant> {
        self.shared.throttle.due()
    }

    fn barrier(&mut self, barrier: Barrier) -> Result<(), WriteError> {
        self.control(Control::Barrier(barrier))
    }

    fn finish(&mut self) -> Result<(), WriteError> {
        self.control(Control::EndOfData)
    }

    fn end(&mut self) -> Result<(), WriteError> {
        self.ending = true;
        self.drain().map(drop)
    }
}
