//! Notes that Kafka keeps beside the records of a transaction.
//!
//! A note is the text of an offset that a consumer group commits within the transaction. So Kafka keeps it if and only if the transaction is
//! committed. No consumer belongs to the group.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, OffsetFetchRequest, ProducerId, TopicName, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::PreparedTransaction;
use super::identity::{END_TXN_COUNTS_UP, end_txn_version_now, transactional};
use crate::consumer::group_id;
use crate::{Cluster, Coordinated, Error};

/// The offset beside a note: Kafka's value for "no offset", for which its tools compute no lag. A real offset would fall behind
/// whenever the subtask is idle. Earlier releases wrote `i64::MAX`.
const OFFSET: i64 = -1;

/// The version of `TxnOffsetCommit` that adds the group to the transaction by itself. It belongs to [`END_TXN_COUNTS_UP`].
const COMMIT_ADDS_GROUP: i16 = 5;

/// Where a note stands. The partition has to exist.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NotePlace {
    /// Id of the consumer group.
    pub group: String,
    /// Name of the topic.
    pub topic: String,
    /// Number of the partition.
    pub partition: i32,
}

impl PreparedTransaction {
    /// Replaces a note, if the transaction is committed.
    pub fn note(&self, cluster: &mut Cluster, patience: Duration, place: &NotePlace, text: &str) -> Result<(), Error> {
        let NotePlace { group, topic, partition } = place;
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(transactional(&self.transactional_id))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.producer_epoch)
            .with_group_id(group_id(group));
        let adds_group = cluster.persist(patience, |cluster| {
            let connection = cluster.coordinator(&Coordinated::Transaction(self.transactional_id.clone()))?;
            if end_txn_version_now(connection, self.end_txn_version)? >= END_TXN_COUNTS_UP {
                return Ok(true);
            }
            let answer = connection.call(&request)?;
            connection.refused::<AddOffsetsToTxnRequest>(answer.error_code, format!("group {group}"))?;
            Ok(false)
        })?;
        let note = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(OFFSET)
            .with_committed_metadata(Some(StrBytes::from_string(text.to_owned())));
        let topic = TxnOffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(vec![note]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(transactional(&self.transactional_id))
            .with_group_id(group_id(group))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.producer_epoch)
            .with_topics(vec![topic]);
        cluster.persist(patience, |cluster| {
            let connection = cluster.coordinator(&Coordinated::Group(group.clone()))?;
            let version =
                if adds_group { COMMIT_ADDS_GROUP } else { connection.version::<TxnOffsetCommitRequest>()? };
            let answer = connection.call_as(&request, version)?;
            let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
            partitions
                .map(|partition| partition.error_code)
                .try_for_each(|code| connection.refused::<TxnOffsetCommitRequest>(code, format!("group {group}")))
        })
    }
}

/// The notes of a group about a topic that belong to committed transactions, by partition. Those of the last commits are there after
/// [`await_commits`](super::await_commits).
pub fn notes(
    cluster: &mut Cluster,
    patience: Duration,
    group: &str,
    topic: &str,
    partitions: i32,
) -> Result<BTreeMap<i32, String>, Error> {
    let asked =
        OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes((0..partitions).collect());
    let request = OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(Some(vec![asked]));
    cluster.persist(patience, |cluster| {
        let connection = cluster.coordinator(&Coordinated::Group(group.to_owned()))?;
        let answer = connection.call(&request)?;
        connection.refused::<OffsetFetchRequest>(answer.error_code, format!("group {group}"))?;
        let mut notes = BTreeMap::new();
        for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
            connection.refused::<OffsetFetchRequest>(partition.error_code, format!("group {group}"))?;
            if let Some(text) = partition.metadata.as_ref().filter(|text| !text.is_empty()) {
                notes.insert(partition.partition_index, text.to_string());
            }
        }
        Ok(notes)
    })
}

fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}
