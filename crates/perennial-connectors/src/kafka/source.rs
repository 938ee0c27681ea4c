//! What a Kafka source reads, and how.

use std::collections::BTreeMap;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use perennial_kafka::settings::{Settings, SettingsError};
use perennial_kafka::{Position, Start, Subscription, TopicPartition};

use super::{ValueOnly, settings};

/// Where a job begins to read a partition. A job that goes on from a checkpoint goes on where that is. Flink's `OffsetsInitializer`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetsInitializer(pub(super) Start);

impl OffsetsInitializer {
    /// At the oldest record that is there.
    pub fn earliest() -> Self {
        Self(Start::Earliest)
    }

    /// After the newest record.
    pub fn latest() -> Self {
        Self(Start::Latest)
    }

    /// Where the group `group.id` has committed that it goes on; without such an offset, as `auto.offset.reset` says.
    pub fn committed_offsets() -> Self {
        Self(Start::Committed)
    }

    /// At the group's committed offset, or else at the oldest record. Unlike `auto.offset.reset`, this skips no records that were
    /// deleted before they were read.
    pub fn committed_offsets_or_earliest() -> Self {
        Self(Start::CommittedOrEarliest)
    }

    /// At the first record with this timestamp, in ms since 1970, or a later one.
    pub fn timestamp(timestamp_ms: i64) -> Self {
        Self(Start::Timestamp(timestamp_ms))
    }
}

/// Where reading starts or stops.
#[derive(Debug, Clone)]
pub(super) struct Offsets {
    specific: BTreeMap<TopicPartition, i64>,
    others: Start,
}

impl Offsets {
    fn new(others: Start) -> Self {
        Self { specific: BTreeMap::new(), others }
    }

    pub(super) fn of(&self, partition: &TopicPartition) -> Start {
        self.specific.get(partition).map_or(self.others, |offset| Start::At(Position::new(*offset)))
    }
}

/// Reads topics of Apache Kafka. Flink's `KafkaSource`.
///
/// Each subtask reads its share of the partitions, and finds new ones by itself. Offsets are in checkpoints: after a failure the source goes on
/// at the very next record. Each partition has a watermark of its own.
///
/// ```
/// # use perennial::prelude::*;
/// # use perennial_connectors::prelude::*;
/// # fn of(env: &StreamExecutionEnvironment) -> DataStream<String> {
/// let visits = KafkaSource::new("broker-1:9092,broker-2:9092", ["visits"], Text)
///     .with_group_id("statistics")
///     .with_starting_offsets(OffsetsInitializer::latest());
/// env.read_kafka(visits)
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct KafkaSource<D> {
    topics: Subscription,
    properties: BTreeMap<String, String>,
    start: Offsets,
    stop: Offsets,
    bounded: bool,
    pub(super) skip_bad_records: bool,
    schema: D,
}

/// What subtasks are told.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) topics: Subscription,
    pub(super) settings: Settings,
    pub(super) start: Offsets,
    pub(super) stop: Offsets,
    pub(super) bounded: bool,
}

impl<S> KafkaSource<ValueOnly<S>> {
    /// Reads the values of records by a format. `servers` are some of the brokers, as `host:port,host:port`.
    pub fn new(servers: &str, topics: impl IntoIterator<Item = impl Into<String>>, format: S) -> Self {
        Self::for_records(servers, topics, ValueOnly(format))
    }
}

impl<D> KafkaSource<D> {
    /// Reads records with their keys, headers and timestamps.
    ///
    /// ```
    /// # use perennial::prelude::*;
    /// # use perennial_connectors::prelude::*;
    /// # fn of(env: &StreamExecutionEnvironment) -> DataStream<(i64, Vec<u8>)> {
    /// let sizes = KafkaSource::for_records("broker:9092", ["visits"], |record: &ConsumerRecord<'_>, out: &mut Vec<_>| {
    ///     out.extend(record.value.map(|value| (record.timestamp, value.to_vec())));
    ///     Ok(())
    /// });
    /// env.read_kafka(sizes)
    /// # }
    /// ```
    pub fn for_records(servers: &str, topics: impl IntoIterator<Item = impl Into<String>>, schema: D) -> Self {
        let properties = BTreeMap::from([("bootstrap.servers".to_owned(), servers.to_owned())]);
        let topics = Subscription::Topics(topics.into_iter().map(Into::into).collect());
        let [start, stop] = [Start::Earliest, Start::Latest].map(Offsets::new);
        Self { topics, properties, start, stop, bounded: false, skip_bad_records: false, schema }
    }

    /// Reads all topics whose names pass a test, instead of the named ones. Flink's `setTopicPattern`.
    ///
    /// A topic that is [discovered](Self::with_partition_discovery) later is read from its beginning. One that has been deleted for five
    /// minutes is dropped.
    pub fn with_topics_matching(self, matches: impl Fn(&str) -> bool + Send + Sync + RefUnwindSafe + 'static) -> Self {
        Self { topics: Subscription::Matching(Arc::new(matches)), ..self }
    }

    /// Where a job begins that does not go on from a checkpoint. Without: at the oldest record that is there.
    pub fn with_starting_offsets(mut self, start: OffsetsInitializer) -> Self {
        self.start.others = start.0;
        self
    }

    /// Overrides [`with_starting_offsets`](Self::with_starting_offsets) for one partition.
    pub fn with_partition_start(mut self, topic: &str, partition: i32, offset: i64) -> Self {
        self.start.specific.insert(TopicPartition { topic: topic.into(), partition }, offset);
        self
    }

    /// Ends before these offsets, which are looked up when the job starts. Flink's `setBounded`.
    pub fn with_stopping_offsets(mut self, stop: OffsetsInitializer) -> Self {
        self.stop.others = stop.0;
        self.bounded()
    }

    /// Makes the source [`bounded`](Self::bounded), and ends one partition before this offset.
    pub fn with_partition_stop(mut self, topic: &str, partition: i32, offset: i64) -> Self {
        self.stop.specific.insert(TopicPartition { topic: topic.into(), partition }, offset);
        self.bounded()
    }

    /// Tells this consumer group how far completed checkpoints are, for monitors of lag. The job itself does not need it.
    pub fn with_group_id(self, group: &str) -> Self {
        self.with_property("group.id", group)
    }

    /// Reads what is there when the job starts, and ends. Flink's `setBounded(latest)`.
    pub fn bounded(self) -> Self {
        Self { bounded: true, ..self }
    }

    /// Leaves out records that cannot be read, and counts them in `numRecordsInErrors`. Without, the first of them fails the job.
    pub fn skip_bad_records(self) -> Self {
        Self { skip_bad_records: true, ..self }
    }

    /// How often new partitions are looked for.
    pub fn with_partition_discovery(self, interval: Duration) -> Self {
        self.with_property("partition.discovery.interval.ms", &interval.as_millis().to_string())
    }

    /// Sets a property of Kafka's consumer, such as `security.protocol`.
    pub fn with_property(mut self, key: &str, value: &str) -> Self {
        let key = key.strip_prefix("properties.").unwrap_or(key);
        self.properties.insert(key.to_owned(), value.to_owned());
        self
    }

    pub(super) fn plan(self) -> (Result<Plan, SettingsError>, D) {
        let Self { topics, properties, start, stop, bounded, schema, .. } = self;
        let plan = settings(&properties);
        (plan.map(|settings| Plan { topics, settings, start, stop, bounded }), schema)
    }
}
