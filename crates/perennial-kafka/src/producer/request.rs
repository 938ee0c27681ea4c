//! Batches as a request, and what a broker says about each of them.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::accumulator::Place;
use super::delivery::Batch;
use super::identity::transactional;
use crate::{Connection, Error};

/// `acks=all`.
const ALL_IN_SYNC: i16 = -1;

/// How long a broker may wait for the other replicas. It is shorter than `request.timeout.ms`, so that its answer still
/// comes.
const REPLICATION_TIMEOUT_MS: i32 = 20_000;

/// A request with one batch for each of some partitions. Those of one topic are next to each other.
pub(super) fn produce(transactional_id: Option<&str>, batches: &[Batch]) -> ProduceRequest {
    let topics = batches.chunk_by(|a, b| a.place.topic == b.place.topic).filter_map(|batches| {
        let partitions = batches.iter().map(|batch| {
            PartitionProduceData::default().with_index(batch.place.partition).with_records(Some(batch.bytes.clone()))
        });
        let name = TopicName(StrBytes::from_string(batches.first()?.place.topic.to_string()));
        Some(TopicProduceData::default().with_name(name).with_partition_data(partitions.collect()))
    });
    ProduceRequest::default()
        .with_transactional_id(transactional_id.map(transactional))
        .with_acks(ALL_IN_SYNC)
        .with_timeout_ms(REPLICATION_TIMEOUT_MS)
        .with_topic_data(topics.collect())
}

/// Whether the batch of one partition is written, and at which offset if the broker says so.
pub(super) fn outcome(connection: &Connection, answer: &ProduceResponse, place: &Place) -> Result<Option<i64>, Error> {
    let topics = answer.responses.iter().filter(|topic| *topic.name.as_str() == *place.topic);
    let mut partitions = topics.flat_map(|topic| &topic.partition_responses);
    let partition = partitions.find(|partition| partition.index == place.partition);
    // Without an answer it is unknown whether the batch is there: the same bytes can be sent again.
    let code = partition.map_or(ResponseError::RequestTimedOut.code(), |partition| partition.error_code);
    if code == ResponseError::DuplicateSequenceNumber.code() {
        return Ok(None);
    }
    let detail = partition.and_then(|partition| partition.error_message.as_ref()).map(|text| format!(" ({text})"));
    let about = format!("partition {} of {}{}", place.partition, place.topic, detail.unwrap_or_default());
    connection.refused::<ProduceRequest>(code, about)?;
    Ok(partition.map(|partition| partition.base_offset).filter(|offset| *offset >= 0))
}
