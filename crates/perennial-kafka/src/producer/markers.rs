//! Committed records that nobody sees.
//!
//! The coordinator ends a transaction by a marker in each of its partitions. Kafka 4 takes a partition without a leader for a deleted one, and
//! leaves its marker out: after a crash of the only broker, for example. The transaction then counts as ended, but whoever reads committed records
//! alone gets none of that partition any more, from this transaction on.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    BrokerId, DescribeProducersRequest, DescribeTransactionsRequest, ListTransactionsRequest, ProducerId, TopicName,
    WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::identity::transactional;
use crate::error::Failure;
use crate::{Cluster, Coordinated, Error};

/// A transaction that a partition takes for open.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Open {
    partition: i32,
    producer_id: i64,
    epoch: i32,
    coordinator_epoch: i32,
    /// Its first record.
    start: i64,
}

/// What its coordinator says of a transaction.
struct Known {
    producer_id: i64,
    epoch: i16,
    state: StrBytes,
}

/// Writes the markers that are missing in a topic, of ended transactions whose names are `ours`. `false`: some are about to end, so ask again.
///
/// Without the right to look into the topic, or with a broker before Kafka 3.0, nothing is done.
pub fn complete_markers(
    cluster: &mut Cluster,
    topic: &str,
    patience: Duration,
    ours: impl Fn(&str) -> bool,
) -> Result<bool, Error> {
    let before = match cluster.persist(patience, |cluster| open(cluster, topic)) {
        Err(error) if is_beyond_us(&error) => return Ok(true),
        open => open?,
    };
    if before.is_empty() {
        return Ok(true);
    }
    let known = cluster.persist(patience, |cluster| known(cluster, &before, &ours))?;
    if known.iter().any(|transaction| transaction.state.starts_with("Prepare")) {
        return Ok(false);
    }
    let ended: Vec<_> = known.iter().filter(|transaction| transaction.state.starts_with("Complete")).collect();
    if !ended.is_empty() {
        // A transaction has its markers before it counts as ended. What is open all the same stays so.
        let open = cluster.persist(patience, |cluster| open(cluster, topic))?;
        for open in open.iter().filter(|open| before.contains(open)) {
            let is_this = |end: &&&Known| end.producer_id == open.producer_id && i32::from(end.epoch) >= open.epoch;
            if let Some(end) = ended.iter().find(is_this) {
                cluster.persist(patience, |cluster| write_marker(cluster, topic, open, end))?;
                tracing::warn!(
                    topic,
                    partition = open.partition,
                    "a finished Kafka transaction had no commit or abort marker in this partition, so the sink wrote \
                     the marker to unblock `read_committed` consumers"
                );
            }
        }
    }
    Ok(true)
}

fn is_beyond_us(error: &Error) -> bool {
    matches!(error.failure(), Failure::Unsupported { .. })
        || error.code() == Some(ResponseError::TopicAuthorizationFailed)
}

/// The open transactions in a topic.
fn open(cluster: &mut Cluster, topic: &str) -> Result<Vec<Open>, Error> {
    let mut leaders = BTreeMap::<BrokerId, Vec<i32>>::new();
    for partition in cluster.partitions(topic)? {
        leaders.entry(cluster.leader(topic, partition)?).or_default().push(partition);
    }
    let mut open = Vec::new();
    for (leader, partitions) in leaders {
        let asked = TopicRequest::default().with_name(name(topic)).with_partition_indexes(partitions);
        let request = DescribeProducersRequest::default().with_topics(vec![asked]);
        let connection = cluster.connection(leader)?;
        let answer = connection.call(&request)?;
        for answer in answer.topics.iter().flat_map(|topic| &topic.partitions) {
            let partition = answer.partition_index;
            connection
                .refused::<DescribeProducersRequest>(answer.error_code, format!("partition {partition} of {topic}"))?;
            open.extend(answer.active_producers.iter().filter(|producer| producer.current_txn_start_offset >= 0).map(
                |producer| Open {
                    partition,
                    producer_id: producer.producer_id.0,
                    epoch: producer.producer_epoch,
                    coordinator_epoch: producer.coordinator_epoch,
                    start: producer.current_txn_start_offset,
                },
            ));
        }
    }
    Ok(open)
}

/// Those of the transactions that are ours, as their coordinators know them.
fn known(cluster: &mut Cluster, open: &[Open], ours: impl Fn(&str) -> bool) -> Result<Vec<Known>, Error> {
    let producers = open.iter().map(|open| ProducerId(open.producer_id)).collect();
    let request = ListTransactionsRequest::default().with_producer_id_filters(producers);
    let mut names = Vec::new();
    for broker in cluster.brokers()? {
        let connection = cluster.connection(broker)?;
        let answer = connection.call(&request)?;
        connection.refused::<ListTransactionsRequest>(answer.error_code, None)?;
        let all = answer.transaction_states.into_iter().map(|listed| listed.transactional_id);
        names.extend(all.filter(|name| ours(name.0.as_str())));
    }
    let mut known = Vec::new();
    for name in names {
        let connection = cluster.coordinator(&Coordinated::Transaction(name.0.to_string()))?;
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional(name.0.as_str())]);
        for described in connection.call(&request)?.transaction_states {
            connection.refused::<DescribeTransactionsRequest>(described.error_code, name.0.to_string())?;
            let (producer_id, epoch) = (described.producer_id.0, described.producer_epoch);
            known.push(Known { producer_id, epoch, state: described.transaction_state });
        }
    }
    Ok(known)
}

/// Does what the coordinator has not done.
fn write_marker(cluster: &mut Cluster, topic: &str, open: &Open, end: &Known) -> Result<(), Error> {
    let partition =
        WritableTxnMarkerTopic::default().with_name(name(topic)).with_partition_indexes(vec![open.partition]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(end.producer_id))
        .with_producer_epoch(end.epoch)
        .with_transaction_result(end.state.as_str() == "CompleteCommit")
        .with_topics(vec![partition])
        .with_coordinator_epoch(open.coordinator_epoch.max(0));
    let leader = cluster.leader(topic, open.partition)?;
    let connection = cluster.connection(leader)?;
    let answer = connection.call(&WriteTxnMarkersRequest::default().with_markers(vec![marker]))?;
    let about = format!("partition {} of {topic}", open.partition);
    let partitions = answer.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
    partitions
        .map(|answer| answer.error_code)
        .try_for_each(|code| connection.refused::<WriteTxnMarkersRequest>(code, about.clone()))
}

fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}
