//! What a Kafka sink writes, and how.

use std::collections::BTreeMap;

use perennial::WriteMode;
use perennial_kafka::settings::{Settings, SettingsError};

use super::{WithKey, WithValue, settings};
use crate::DeliveryGuarantee;

/// The most that brokers allow unless told otherwise: after a shorter outage, no record has to be published again.
const TRANSACTION_TIMEOUT: (&str, &str) = ("transaction.timeout.ms", "900000");

/// Writes to a topic of Apache Kafka. Flink's `KafkaSink`.
///
/// ```
/// # use perennial::prelude::*;
/// # use perennial_connectors::prelude::*;
/// # fn of(counts: &DataStream<(String, u64)>) {
/// let lines = counts.map(|(page, count)| format!("{page} {count}"));
/// let sink = KafkaSink::new("broker:9092", "counts", Text)
///     .with_key(|line: &String| line.split(' ').next().unwrap_or_default().to_owned());
/// lines.sink_to_kafka(sink);
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct KafkaSink<S> {
    topic: String,
    properties: BTreeMap<String, String>,
    guarantee: Option<DeliveryGuarantee>,
    accepts_loss: bool,
    mode: WriteMode,
    schema: S,
}

/// What subtasks are told.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) topic: String,
    pub(super) settings: Settings,
    pub(super) guarantee: DeliveryGuarantee,
    pub(super) accepts_loss: bool,
    pub(super) mode: WriteMode,
}

impl<S> KafkaSink<WithValue<S>> {
    /// Writes records as values of a format. `servers` are some of the brokers, as `host:port,host:port`.
    pub fn new(servers: &str, topic: &str, format: S) -> Self {
        Self::for_records(servers, topic, WithValue(format))
    }
}

impl<S> KafkaSink<S> {
    /// Writes records with keys, headers, timestamps, and to several topics. `topic` is for records that name none.
    pub fn for_records(servers: &str, topic: &str, schema: S) -> Self {
        let properties = BTreeMap::from([("bootstrap.servers".to_owned(), servers.to_owned())]);
        let (topic, guarantee) = (topic.to_owned(), None);
        Self { topic, properties, guarantee, accepts_loss: false, mode: WriteMode::Append, schema }
    }

    /// Gives each record a key. Records of one key go to one partition, in their order.
    pub fn with_key<T, K, F>(self, key: F) -> KafkaSink<WithKey<S, F>>
    where
        F: Fn(&T) -> K + Clone + Send + Sync + 'static,
        K: AsRef<[u8]>,
    {
        let Self { topic, properties, guarantee, accepts_loss, mode, schema } = self;
        KafkaSink { topic, properties, guarantee, accepts_loss, mode, schema: WithKey { schema, key } }
    }

    /// The default is [`ExactlyOnce`](DeliveryGuarantee::ExactlyOnce), except for [upserts](Self::with_upserts): records are written in
    /// transactions that are committed with checkpoints, or else at the end of the input. Consumers with `isolation.level=read_committed` see
    /// each once, whatever fails.
    pub fn with_delivery_guarantee(self, guarantee: DeliveryGuarantee) -> Self {
        Self { guarantee: Some(guarantee), ..self }
    }

    /// Declares that readers keep the last record of each key, as in a compacted topic, so that a replay overwrites what it repeats. The default
    /// guarantee is then at-least-once. Such a sink writes only under a lease, so that a replaced task does not write after its successor. It
    /// waits while the JobManagers have no quorum.
    pub fn with_upserts(self) -> Self {
        Self { mode: WriteMode::Upsert, ..self }
    }

    /// Begins the transactional ids and consumer groups of an exactly-once sink with `PREFIX-`, for clusters whose ACLs grant
    /// names by prefix. Flink's `setTransactionalIdPrefix`, but jobs may share a prefix.
    pub fn with_transactional_id_prefix(self, prefix: &str) -> Self {
        self.with_property("sink.transactional-id-prefix", prefix)
    }

    /// Goes on when Kafka has aborted a transaction of a completed checkpoint, and its records cannot be published again. They are missing in the
    /// topic, and the log says so. Without, the job fails.
    pub fn accept_lost_transactions(self) -> Self {
        Self { accepts_loss: true, ..self }
    }

    /// Sets a property of Kafka's producer, such as `compression.type` or `transaction.timeout.ms`.
    pub fn with_property(mut self, key: &str, value: &str) -> Self {
        let key = key.strip_prefix("properties.").unwrap_or(key);
        self.properties.insert(key.to_owned(), value.to_owned());
        self
    }

    /// The value of `max.request.size`, or `None` if a property is invalid. For Perennial's SQL.
    #[doc(hidden)]
    pub fn record_bytes_max(&self) -> Option<usize> {
        settings(&self.properties).ok().map(|settings| settings.producer.request_bytes_max)
    }

    pub(super) fn plan(self) -> (Result<Plan, SettingsError>, S) {
        let Self { topic, mut properties, guarantee, accepts_loss, mode, schema } = self;
        properties.entry(TRANSACTION_TIMEOUT.0.to_owned()).or_insert_with(|| TRANSACTION_TIMEOUT.1.to_owned());
        let guarantee = guarantee.unwrap_or(match mode {
            WriteMode::Upsert => DeliveryGuarantee::AtLeastOnce,
            _ => DeliveryGuarantee::ExactlyOnce,
        });
        let plan = settings(&properties);
        (plan.map(|settings| Plan { topic, settings, guarantee, accepts_loss, mode }), schema)
    }
}
