//! Reads partitions that the caller chooses, each from an offset of its own.
//!
//! There is no consumer group that hands out partitions: a job does so itself, and keeps the offsets in its checkpoints.
//! One thread of the consumer asks all brokers and puts what they send into a queue with a bound.
//!
//! ```text
//!   caller ────── assign ──────► Fetcher ── Fetch ──► brokers
//!     ▲                             │
//!     └───────── Event ◄── queue ◄──┘
//! ```

mod assignment;
mod committer;
mod fetched;
mod fetcher;
mod gap;
mod offsets;
mod options;
mod presence;
mod shared;
mod subscription;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, thread};

use self::committer::Committer;
pub use self::fetched::Fetched;
use self::fetcher::Fetcher;
pub use self::gap::{Cause, Gap};
pub use self::offsets::find as find_positions;
pub use self::options::{ConsumerOptions, Reset};
use self::shared::Shared;
pub use self::subscription::Subscription;
use crate::cluster::Cluster;
use crate::connection::Dial;
use crate::error::Error;
pub(crate) use fetcher::NAMES_TOPICS;
pub(crate) use offsets::group_id;

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The number of the partition in it.
    pub partition: i32,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// How far a partition is read, and what tells that it is still the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Offset of the next record.
    pub offset: i64,
    /// Epoch of the leader that wrote the record before. It tells whether the log was cut off there and written anew.
    pub epoch: Option<i32>,
    /// Id of the topic. A topic that is deleted and made anew has another one.
    pub topic_id: Option<u128>,
    /// The first offset and the first timestamp of the batch that was read last. An older copy of the log that went on from there has another batch in
    /// its place.
    pub last_batch: Option<(i64, i64)>,
}

impl Position {
    /// An offset of which nothing else is known.
    pub fn new(offset: i64) -> Self {
        Self { offset, epoch: None, topic_id: None, last_batch: None }
    }
}

/// Where reading a partition begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Here.
    At(Position),
    /// At the oldest record that is there.
    Earliest,
    /// After the newest record. With `isolation.level=read_committed`: where the oldest open transaction begins.
    Latest,
    /// At the first record with this timestamp or a later one, in milliseconds since 1970. Without such a record: after the
    /// newest.
    Timestamp(i64),
    /// Where the group `group.id` has committed that it goes on. Without such an offset: as `auto.offset.reset` says.
    Committed,
    /// The same, but without such an offset at the oldest record, whatever `auto.offset.reset` says.
    CommittedOrEarliest,
}

/// What a consumer tells.
#[derive(Debug)]
pub enum Event {
    /// The partitions that the topics have: at first, and when there are more of them.
    Partitions(Vec<TopicPartition>),
    /// This topic was made since the consumer first asked for it, or was deleted and made anew. Nothing of the new one has been read, and its former
    /// partitions are not read any longer. [`Event::Partitions`] follows.
    NewTopic(Arc<str>),
    /// Records of a partition. The first of each partition may have none: it says at which offset reading begins.
    Fetched(Fetched),
}

/// Reads partitions. Its thread ends with it, at the latest when the request that it waits for is answered or overdue.
#[derive(Debug)]
pub struct Consumer {
    shared: Arc<Shared>,
    /// With `group.id`.
    committer: Option<Committer>,
}

impl Consumer {
    /// Begins to watch the partitions of some topics. `wake` is called from another thread when there is an event after
    /// there was none, and when the consumer has failed.
    pub fn new(
        bootstrap: Vec<String>,
        dial: Dial,
        topics: impl Into<Subscription>,
        options: ConsumerOptions,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (shared, woken) = Shared::new(Box::new(wake))?;
        let shared = Arc::new(shared);
        let cluster = || Cluster::new(bootstrap.clone(), dial.clone());
        let committer = options.group.clone().map(|group| Committer::start(cluster(), group)).transpose()?;
        let fetcher = Fetcher::new(bootstrap, dial, topics.into(), options, Arc::clone(&shared), woken);
        thread::Builder::new().name("kafka-consumer".to_owned()).spawn(move || fetcher.run())?;
        Ok(Self { shared, committer })
    }

    /// Says that these partitions were there before. If they are not, their topics are waited for longer.
    pub fn remember(&self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.shared.order(|orders| orders.known.extend(partitions));
    }

    /// Reads these partitions, too.
    pub fn assign(&self, partitions: impl IntoIterator<Item = (TopicPartition, Start)>) {
        self.shared.order(|orders| orders.assign.extend(partitions));
    }

    /// Tells the group `group.id`, if there is one, that everything before these offsets is done. Monitors of lag look at
    /// it; a restored job does not. Offsets that are not sent yet are replaced by later ones.
    pub fn commit(&self, offsets: BTreeMap<TopicPartition, i64>) {
        if let Some(committer) = &self.committer {
            committer.commit(offsets);
        }
    }

    /// The partitions whose records have all been handed out, as of the last fetch. One that was never fetched is not among them.
    pub fn drained(&self) -> BTreeSet<TopicPartition> {
        self.shared.drained()
    }

    /// Pauses these partitions and resumes all others. A paused partition is not fetched, and its records stay in the queue.
    pub fn pause(&self, partitions: BTreeSet<TopicPartition>) {
        self.shared.pause(partitions);
    }

    /// Returns unread records to the queue. They come again after the queued records of other partitions.
    pub fn put_back(&self, fetched: Fetched) {
        self.shared.put_back(fetched);
    }

    /// The next event, if there is one. After an error there are no more.
    pub fn next(&self) -> Result<Option<Event>, Error> {
        self.shared.next(Duration::ZERO)
    }

    /// The next event. Waits for it for at most as long.
    pub fn wait(&self, timeout: Duration) -> Result<Option<Event>, Error> {
        self.shared.next(timeout)
    }

    /// The last error after which the consumer has tried again, for a caller that gives up waiting.
    pub fn take_stall(&self) -> Option<Error> {
        self.shared.take_stall()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.shared.order(|orders| orders.close = true);
    }
}
