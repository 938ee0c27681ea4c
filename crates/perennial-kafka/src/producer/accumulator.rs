//! Records that are not sent yet, as batches that grow.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;

use super::delivery::Delivery;
use super::partitioner::{Sticky, partition_of};
use super::{ProducerOptions, SendError};
use crate::records::{BatchBuilder, NewRecord};

/// Least time between two looks for new partitions, whatever `metadata.max.age.ms` is.
const METADATA_AGE_MIN: Duration = Duration::from_millis(100);

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
}

/// A batch of one partition.
#[derive(Debug)]
pub(super) struct Filled {
    pub(super) place: Place,
    pub(super) records: BatchBuilder,
    /// When its first record came.
    pub(super) since: Instant,
    /// Its share of what the accumulator counts as buffered.
    pub(super) reserved: usize,
    /// Whether earlier batches of its partition cannot be sent. It grows on until they can.
    is_held: bool,
}

/// Records between two flushes.
#[derive(Debug, Default)]
pub(super) struct Section {
    /// How many flushes came before.
    pub(super) number: u64,
    pub(super) transactional_id: Option<Arc<str>>,
    pub(super) filled: VecDeque<Filled>,
}

impl Section {
    /// Takes the batches that are to be sent, if there are any.
    fn take(&mut self) -> Option<Self> {
        let filled = (!self.filled.is_empty()).then(|| std::mem::take(&mut self.filled))?;
        Some(Self { number: self.number, transactional_id: self.transactional_id.clone(), filled })
    }
}

#[derive(Debug)]
struct Topic {
    name: Arc<str>,
    /// The batch of each partition that still grows.
    growing: Vec<Option<Filled>>,
    /// Bytes of other batches without an acknowledgement, by partition.
    ended: Vec<usize>,
    sticky: Sticky,
    /// `batch.size`, or less if the brokers take no larger ones.
    batch_bytes: usize,
}

/// What the sender does next.
#[derive(Debug)]
pub(super) enum Work<F> {
    /// Ask how many partitions these topics have.
    LookUp(Vec<Arc<str>>),
    /// Ask whether these topics have more partitions than before.
    LookAgain(Vec<Arc<str>>),
    /// Send these batches of a section.
    Send(Section),
    /// All records of the section are acknowledged.
    End(F),
    /// Nothing before this time, or before something changes.
    Wait(Option<Instant>),
    /// Nothing any more.
    Stop,
}

/// All records that are not sent yet. `F` is whoever waits for a flush.
#[derive(Debug)]
pub(super) struct Accumulator<F> {
    options: ProducerOptions,
    topics: HashMap<Arc<str>, Topic, RandomState>,
    unknown: BTreeSet<Arc<str>>,
    /// When topics may have more partitions.
    look_again_at: Option<Instant>,
    /// Sections that have ended, each with whoever waits for it.
    ended: VecDeque<(Section, F)>,
    /// Takes records.
    open: Section,
    /// Bytes of all records without an acknowledgement, sent or not.
    buffered: usize,
    /// Memory of acknowledged batches, for new ones. To get it from the system again would cost as much as to fill it.
    spare: Vec<Vec<u8>>,
    /// Whether a record found no room.
    is_full: bool,
    is_closed: bool,
}

impl<F> Accumulator<F> {
    pub(super) fn new(options: ProducerOptions) -> Self {
        Self {
            options,
            topics: HashMap::default(),
            unknown: BTreeSet::new(),
            look_again_at: None,
            ended: VecDeque::new(),
            open: Section::default(),
            buffered: 0,
            spare: Vec::new(),
            is_full: false,
            is_closed: false,
        }
    }

    /// Takes records of one topic. `None`: its partitions are not known yet.
    pub(super) fn topic(&mut self, topic: &str) -> Option<TopicIntake<'_>> {
        let Some(topic) = self.topics.get_mut(topic) else {
            self.unknown.insert(topic.into());
            return None;
        };
        let Self { options, open, buffered, spare, is_full, .. } = self;
        Some(TopicIntake { options, topic, filled: &mut open.filled, buffered, spare, is_full })
    }

    /// Ends the section and begins the next one.
    pub(super) fn flush(&mut self, flush: F, next: Option<Arc<str>>) {
        self.collect(|_| true);
        let next = Section { number: self.open.number + 1, transactional_id: next, filled: VecDeque::new() };
        self.ended.push_back((std::mem::replace(&mut self.open, next), flush));
    }

    /// Adds the partitions of a topic that was looked up. Kafka takes none away.
    pub(super) fn know(&mut self, topic: Arc<str>, partitions: usize) {
        self.unknown.remove(&topic);
        let batch_bytes = self.options.batch_bytes;
        let topic = self.topics.entry(topic.clone()).or_insert_with(|| Topic {
            name: topic,
            growing: Vec::new(),
            ended: Vec::new(),
            sticky: Sticky::default(),
            batch_bytes,
        });
        if partitions > topic.growing.len() {
            topic.growing.resize_with(partitions, || None);
            topic.ended.resize(partitions, 0);
            topic.sticky = Sticky::new(partitions as u32);
        }
    }

    /// Makes later batches of a topic no larger than this.
    pub(super) fn limit(&mut self, topic: &str, bytes_max: usize) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.batch_bytes = topic.batch_bytes.min(bytes_max);
        }
    }

    /// Frees what an acknowledged batch had reserved, and takes its memory back. Says when half of all room is free again.
    pub(super) fn release(&mut self, place: &Place, reserved: usize, memory: Vec<u8>) -> bool {
        let (ProducerOptions { batch_bytes, buffer_bytes, .. }, half) = (&self.options, self.options.buffer_bytes / 2);
        // What compression or a large record has left has another size.
        if (*batch_bytes..2 * batch_bytes).contains(&memory.capacity()) && self.spare.len() < buffer_bytes / batch_bytes
        {
            self.spare.push(memory);
        }
        let was_full = self.buffered > half;
        self.buffered -= reserved;
        let topic = self.topics.get_mut(&place.topic);
        if let Some(ended) = topic.and_then(|topic| topic.ended.get_mut(place.partition as usize)) {
            *ended -= reserved;
        }
        was_full && self.buffered <= half
    }

    /// Takes no more records. Those that were flushed are still written.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// What the sender does next.
    pub(super) fn next(&mut self, now: Instant, delivery: &Delivery) -> Work<F> {
        let is_written = |(section, _): &mut (Section, F)| section.filled.is_empty() && !delivery.has(section.number);
        if let Some((_, flush)) = self.ended.pop_front_if(is_written) {
            return Work::End(flush);
        }
        // A transaction has a producer id of its own, so it is sent alone. Other records need not wait for a broker that owes an earlier flush.
        let is_plain = |section: &Section| section.transactional_id.is_none();
        let do_overlap = is_plain(&self.open) && self.ended.iter().all(|(section, _)| is_plain(section));
        let mut sendable = self.ended.iter_mut().take(if do_overlap { usize::MAX } else { 1 });
        if let Some(section) = sendable.find_map(|(section, _)| section.take()) {
            return Work::Send(section);
        }
        if !self.ended.is_empty() && (!do_overlap || self.is_closed) {
            return Work::Wait(None);
        }
        if self.is_closed {
            return Work::Stop;
        }
        if !self.unknown.is_empty() {
            return Work::LookUp(std::mem::take(&mut self.unknown).into_iter().collect());
        }
        if !self.topics.is_empty() {
            // The time counts from the end of the last look: otherwise slow answers would leave none for records.
            if *self.look_again_at.get_or_insert(now + self.options.metadata_age.max(METADATA_AGE_MIN)) <= now {
                self.look_again_at = None;
                return Work::LookAgain(self.topics.keys().cloned().collect());
            }
        }
        // Otherwise there is room when something else is acknowledged, and batches may grow until then.
        let growing: usize = self.growing().map(|batch| batch.reserved).sum();
        let is_stuck = std::mem::take(&mut self.is_full) && growing == self.buffered;
        let linger = self.options.linger;
        for batch in self.topics.values_mut().flat_map(|topic| &mut topic.growing).flatten() {
            batch.is_held = delivery.is_behind(&batch.place);
        }
        self.collect(|batch| is_stuck || batch.since + linger <= now && !batch.is_held);
        if let Some(section) = self.open.take() {
            return Work::Send(section);
        }
        let growing = self.growing().filter(|batch| !batch.is_held);
        Work::Wait(growing.map(|batch| batch.since + linger).chain(self.look_again_at).min())
    }

    fn growing(&self) -> impl Iterator<Item = &Filled> {
        self.topics.values().flat_map(|topic| &topic.growing).flatten()
    }

    /// Ends the growth of some batches.
    fn collect(&mut self, mut is_due: impl FnMut(&Filled) -> bool) {
        for topic in self.topics.values_mut() {
            for (growing, ended) in topic.growing.iter_mut().zip(&mut topic.ended) {
                if let Some(batch) = growing.take_if(|batch| is_due(batch)) {
                    *ended += batch.reserved;
                    self.open.filled.push_back(batch);
                }
            }
        }
    }
}

/// Takes records of one topic.
#[derive(Debug)]
pub(super) struct TopicIntake<'a> {
    options: &'a ProducerOptions,
    topic: &'a mut Topic,
    filled: &'a mut VecDeque<Filled>,
    buffered: &'a mut usize,
    spare: &'a mut Vec<Vec<u8>>,
    is_full: &'a mut bool,
}

impl TopicIntake<'_> {
    /// Takes a record. Says whether the sender has to hear of it.
    #[inline(always)]
    pub(super) fn append(
        &mut self,
        partition: Option<u32>,
        record: &NewRecord<'_>,
        now: impl FnOnce() -> Instant,
    ) -> Result<bool, SendError> {
        let (bytes, bytes_max) = (record.bytes_max(), self.options.request_bytes_max);
        if bytes > bytes_max {
            return Err(SendError::TooLarge { bytes, bytes_max });
        }
        if *self.buffered > 0 && *self.buffered + bytes > self.options.buffer_bytes {
            *self.is_full = true;
            return Err(SendError::Full);
        }
        let Topic { name, growing, ended, sticky, batch_bytes } = &mut *self.topic;
        let has_room = |batch: &Filled| batch.records.bytes() + bytes <= *batch_bytes;
        let partition = partition.unwrap_or_else(|| match record.key.filter(|_| !self.options.ignore_keys) {
            Some(key) => partition_of(key, growing.len() as u32),
            None => {
                // A held batch has room for long, and would draw most records to a broker that hangs.
                let goes_on = |partition: u32| {
                    let batch = growing.get(partition as usize).and_then(Option::as_ref);
                    batch.is_some_and(|batch| has_room(batch) && !batch.is_held)
                };
                let waiting = |partition: u32| ended.get(partition as usize).copied().unwrap_or_default();
                sticky.partition(bytes, goes_on, waiting, self.options.buffer_bytes)
            }
        });
        let count = growing.len() as u32;
        let Some(growing) = growing.get_mut(partition as usize) else {
            return Err(SendError::NoPartition { topic: name.to_string(), partition, count });
        };
        *self.buffered += bytes;
        let is_news = !growing.as_ref().is_some_and(has_room);
        let batch = match growing {
            Some(batch) if !is_news => batch,
            _ => {
                if let (Some(full), Some(ended)) = (growing.take(), ended.get_mut(partition as usize)) {
                    *ended += full.reserved;
                    self.filled.push_back(full);
                }
                let (place, batch_bytes) =
                    (Place { topic: name.clone(), partition: partition as i32 }, self.options.batch_bytes);
                let memory = self.spare.pop().unwrap_or_else(|| Vec::with_capacity(batch_bytes));
                let records = BatchBuilder::in_memory(memory);
                growing.insert(Filled { place, records, since: now(), reserved: 0, is_held: false })
            }
        };
        batch.records.push(record);
        batch.reserved += bytes;
        Ok(is_news)
    }
}
