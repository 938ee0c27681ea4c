//! Settings of a producer.

use std::time::Duration;

use crate::records::Compression;

/// Settings of a producer, with Kafka's names and defaults.
///
/// `acks` is `all` and `enable.idempotence` is `true`: nothing else keeps each record once.
#[derive(Debug, Clone)]
pub struct ProducerOptions {
    /// `linger.ms`: how long a batch waits for more records.
    pub linger: Duration,
    /// `batch.size`: a batch with as many bytes is sent at once.
    pub batch_bytes: usize,
    /// `max.request.size`: the most bytes of one record, and about the most of one request.
    pub request_bytes_max: usize,
    /// `buffer.memory`: bytes of records that wait for their acknowledgement. With more of them the producer is full.
    pub buffer_bytes: usize,
    /// `compression.type`.
    pub compression: Compression,
    /// `delivery.timeout.ms`: how long a record may wait for its acknowledgement before the producer fails.
    pub delivery_timeout: Duration,
    /// `metadata.max.age.ms`: how often new partitions are looked for.
    pub metadata_age: Duration,
    /// `partitioner.ignore.keys`: records with keys go where those without go.
    pub ignore_keys: bool,
    /// `transaction.timeout.ms`: the broker aborts a transaction that is open for longer. A prepared one is open, too, so
    /// this has to cover the longest time until another process commits it. Brokers refuse more than their
    /// `transaction.max.timeout.ms`, which is 15 minutes unless changed.
    pub transaction_timeout: Duration,
    /// `sink.transactional-id-prefix`: what a sink's transactional ids and consumer groups begin with.
    pub transactional_id_prefix: Option<String>,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            linger: Duration::from_millis(5),
            // Eight times that of Kafka's own client. Each batch costs brokers and clients as much as some hundred records, and none waits longer for it.
            batch_bytes: 128 << 10,
            request_bytes_max: 1 << 20,
            buffer_bytes: 32 << 20,
            compression: Compression::None,
            delivery_timeout: Duration::from_secs(120),
            metadata_age: Duration::from_secs(5 * 60),
            ignore_keys: false,
            transaction_timeout: Duration::from_secs(60),
            transactional_id_prefix: None,
        }
    }
}
