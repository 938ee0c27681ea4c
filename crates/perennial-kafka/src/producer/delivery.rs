//! Batches on their way: in order in each partition, whatever fails. Pure: no sockets, no clock.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::BrokerId;

use super::accumulator::Place;

/// Requests without an answer for each broker. With more of them a broker could not tell a repeated batch from a new one.
pub(super) const REQUESTS_MAX: usize = 5;

/// Time before a partition whose batch has failed gets it again; it doubles up to the maximum.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A batch as it is sent, each time with the same bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) place: Place,
    /// Number of its section.
    pub(super) section: u64,
    pub(super) bytes: Bytes,
    /// When its first record came.
    pub(super) since: Instant,
    /// What its acknowledgement frees.
    pub(super) reserved: usize,
}

/// Batches without an acknowledgement.
///
/// Each partition is served by itself: a broker that hangs holds up no other. A batch that has failed goes before all later ones of its
/// partition, and is sent when none of them is under way. Brokers know the last five batches of a producer in each partition, so a batch
/// that did arrive is not written again.
#[derive(Debug, Default)]
pub(super) struct Delivery {
    /// Batches to send, by partition. Partitions without any are not here.
    waiting: BTreeMap<Place, VecDeque<Batch>>,
    partitions: HashMap<Place, Partition>,
    /// Requests without an answer.
    requests: HashMap<BrokerId, usize>,
    /// How many batches each section has here. Sections without any are left out.
    sections: BTreeMap<u64, usize>,
}

#[derive(Debug, Default)]
struct Partition {
    /// Who leads it, until a batch fails.
    leader: Option<BrokerId>,
    /// Whether the broker knows the producer. Its first batch goes alone: any number is accepted for it, so a second one could take its
    /// place if the first one was refused.
    is_introduced: bool,
    /// Batches without an answer.
    under_way: usize,
    /// Batches that were not acknowledged, in the order in which they were sent.
    failed: Vec<Batch>,
    /// After a failure nothing is sent before this time, and after another one for twice as long.
    pause: Option<(Instant, Duration)>,
}

impl Partition {
    fn is_paused(&self, now: Instant) -> bool {
        !self.failed.is_empty() || self.pause.is_some_and(|(until, _)| now < until)
    }

    fn pause(&mut self, now: Instant) {
        let backoff = self.pause.map_or(RETRY_BACKOFF, |(_, last)| (last * 2).min(RETRY_BACKOFF_MAX));
        (self.leader, self.pause) = (None, Some((now + backoff, backoff)));
    }
}

impl Delivery {
    pub(super) fn push(&mut self, batch: Batch) {
        *self.sections.entry(batch.section).or_default() += 1;
        self.waiting.entry(batch.place.clone()).or_default().push_back(batch);
    }

    /// Whether a batch of this section has no acknowledgement.
    pub(super) fn has(&self, section: u64) -> bool {
        self.sections.contains_key(&section)
    }

    /// Whether a partition has batches that cannot be sent yet.
    pub(super) fn is_behind(&self, place: &Place) -> bool {
        self.waiting.contains_key(place)
    }

    /// Another producer id follows, which no broker knows. Nothing may be under way.
    pub(super) fn begin(&mut self) {
        self.partitions.clear();
    }

    /// Partitions whose leaders have to be looked up.
    pub(super) fn leaderless(&self, now: Instant) -> Vec<Place> {
        let is_leaderless = |place: &&Place| {
            self.partitions.get(*place).is_none_or(|partition| partition.leader.is_none() && !partition.is_paused(now))
        };
        self.waiting.keys().filter(is_leaderless).cloned().collect()
    }

    pub(super) fn lead(&mut self, place: Place, leader: BrokerId) {
        self.partitions.entry(place).or_default().leader = Some(leader);
    }

    /// Sends nothing to a partition for a while, and looks for its leader then. Gives the time at which its oldest record came.
    pub(super) fn postpone(&mut self, place: &Place, now: Instant) -> Option<Instant> {
        self.partitions.entry(place.clone()).or_default().pause(now);
        self.waiting.get(place)?.front().map(|batch| batch.since)
    }

    /// When a partition can be tried again.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        let partitions = self.waiting.keys().filter_map(|place| self.partitions.get(place));
        let paused = partitions.filter(|partition| partition.leader.is_none() && partition.failed.is_empty());
        paused.filter_map(|partition| partition.pause.map(|(until, _)| until)).min()
    }

    /// Takes the next requests: for each broker at most one, with at most one batch a partition and about `bytes_max` bytes.
    pub(super) fn requests(&mut self, now: Instant, bytes_max: usize) -> BTreeMap<BrokerId, Vec<Batch>> {
        let mut taken = BTreeMap::<BrokerId, (usize, Vec<Batch>)>::new();
        let Self { waiting, partitions, requests, .. } = self;
        waiting.retain(|place, batches| {
            let Some(partition) = partitions.get_mut(place) else { return true };
            let Some(broker) = partition.leader else { return true };
            let has_to_wait = partition.is_paused(now) || !partition.is_introduced && partition.under_way > 0;
            if has_to_wait || requests.get(&broker).is_some_and(|count| *count >= REQUESTS_MAX) {
                return true;
            }
            let (bytes, request) = taken.entry(broker).or_default();
            if let Some(next) = batches.pop_front_if(|batch| *bytes == 0 || *bytes + batch.bytes.len() <= bytes_max) {
                *bytes += next.bytes.len();
                partition.under_way += 1;
                request.push(next);
            }
            !batches.is_empty()
        });
        taken.keys().for_each(|broker| *requests.entry(*broker).or_default() += 1);
        taken.into_iter().map(|(broker, (_, batches))| (broker, batches)).collect()
    }

    /// A broker has answered a request, or never will.
    pub(super) fn answered(&mut self, broker: BrokerId) {
        if let Some(count) = self.requests.get_mut(&broker) {
            *count -= 1;
            if *count == 0 {
                self.requests.remove(&broker);
            }
        }
    }

    /// A batch is written.
    pub(super) fn acknowledge(&mut self, Batch { place, section, .. }: &Batch) {
        if let Some(count) = self.sections.get_mut(section) {
            *count -= 1;
            if *count == 0 {
                self.sections.remove(section);
            }
        }
        if let Some(partition) = self.partitions.get_mut(place) {
            partition.under_way = partition.under_way.saturating_sub(1);
            (partition.is_introduced, partition.pause) = (true, None);
        }
        self.repeat(place);
    }

    /// A batch was not acknowledged. Must be told in the order of sending.
    pub(super) fn fail(&mut self, batch: Batch, now: Instant) {
        let place = batch.place.clone();
        let partition = self.partitions.entry(place.clone()).or_default();
        partition.under_way = partition.under_way.saturating_sub(1);
        if partition.failed.is_empty() {
            partition.pause(now);
        }
        partition.failed.push(batch);
        self.repeat(&place);
    }

    /// Whether an earlier batch of this place has failed. Then a broker cannot take later ones.
    pub(super) fn has_failed(&self, place: &Place) -> bool {
        self.partitions.get(place).is_some_and(|partition| !partition.failed.is_empty())
    }

    /// Puts what has failed back in front, unless later batches are still under way: they would be overtaken.
    fn repeat(&mut self, place: &Place) {
        let Some(partition) = self.partitions.get_mut(place).filter(|it| it.under_way == 0 && !it.failed.is_empty())
        else {
            return;
        };
        let batches = self.waiting.entry(place.clone()).or_default();
        std::mem::take(&mut partition.failed).into_iter().rev().for_each(|batch| batches.push_front(batch));
    }

    /// Puts its parts in the place of each batch of a topic that is not under way. A batch has at least one.
    pub(super) fn replace(&mut self, topic: &str, mut divide: impl FnMut(Batch) -> Vec<Batch>) {
        let mut by = |batch: Batch| {
            let (section, parts) = (batch.section, divide(batch));
            *self.sections.entry(section).or_default() += parts.len().saturating_sub(1);
            parts
        };
        for (_, batches) in self.waiting.iter_mut().filter(|(place, _)| *place.topic == *topic) {
            *batches = std::mem::take(batches).into_iter().flat_map(&mut by).collect();
        }
        for (_, partition) in self.partitions.iter_mut().filter(|(place, _)| *place.topic == *topic) {
            partition.failed = std::mem::take(&mut partition.failed).into_iter().flat_map(&mut by).collect();
        }
    }
}
