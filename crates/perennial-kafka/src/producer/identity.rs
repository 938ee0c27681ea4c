//! Who a producer is to the brokers: an id with an epoch, and the next sequence number in each partition.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProducerId, TopicName, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use super::accumulator::Place;
use super::{Extent, PreparedTransaction, ProducerOptions};
use crate::cluster::Of;
use crate::error::Failure;
use crate::records::ProducerStamp;
use crate::{Cluster, Connection, Coordinated, Error};

/// Level of the feature `transaction.version` from which brokers add partitions to a transaction by themselves, and count
/// the epoch up at its end (KIP-890).
const IMPLICIT_PARTITIONS: i16 = 2;

/// The version of `EndTxn` that belongs to this level.
pub(super) const END_TXN_COUNTS_UP: i16 = 5;

/// The first version of `Produce` that belongs to this level.
const PRODUCE_ADDS_PARTITIONS: i16 = 12;

/// An id from the brokers. A producer with transactions has another one for each of them.
#[derive(Debug)]
pub(super) struct Identity {
    producer_id: i64,
    epoch: i16,
    transaction: Option<Transaction>,
    sequences: HashMap<Place, i32>,
}

#[derive(Debug)]
struct Transaction {
    id: Arc<str>,
    end_txn_version: i16,
    first_offsets: BTreeMap<Place, i64>,
}

impl Identity {
    /// Asks for an id. If another producer has a transaction open under the same transactional id, it is aborted.
    pub(super) fn obtain(
        cluster: &mut Cluster,
        transactional_id: Option<Arc<str>>,
        options: &ProducerOptions,
    ) -> Result<Self, Error> {
        let timeout = options.transaction_timeout;
        let initialized =
            cluster.persist(options.delivery_timeout, |cluster| init(cluster, transactional_id.as_deref(), timeout));
        let (producer_id, epoch, end_txn_version) = initialized.map_err(|error| match error.code() {
            Some(ResponseError::InvalidTransactionTimeout) => {
                let allowed = cluster.setting(Of::Broker, "transaction.max.timeout.ms");
                Error::GiveUp(Failure::LongTransactions { timeout, allowed: allowed.map(Duration::from_millis) })
            }
            _ => error,
        })?;
        let transaction =
            transactional_id.map(|id| Transaction { id, end_txn_version, first_offsets: BTreeMap::new() });
        Ok(Self { producer_id, epoch, transaction, sequences: HashMap::new() })
    }

    pub(super) fn transactional_id(&self) -> Option<&Arc<str>> {
        self.transaction.as_ref().map(|transaction| &transaction.id)
    }

    /// The version of `Produce` whose records open a partition in the transaction, if the cluster has it.
    pub(super) fn produce_version(&self) -> Option<i16> {
        let transaction = self.transaction.as_ref()?;
        (transaction.end_txn_version >= END_TXN_COUNTS_UP).then_some(PRODUCE_ADDS_PARTITIONS)
    }

    /// Those of the places of which the coordinator has to hear before they get records.
    pub(super) fn unannounced<'a>(&self, places: impl Iterator<Item = &'a Place>) -> BTreeSet<Place> {
        if self.transaction.is_none() || self.produce_version().is_some() {
            return BTreeSet::new();
        }
        places.filter(|place| !self.sequences.contains_key(*place)).cloned().collect()
    }

    /// Adds partitions to the transaction.
    pub(super) fn add_partitions(
        &self,
        cluster: &mut Cluster,
        places: &BTreeSet<Place>,
        patience: Duration,
    ) -> Result<(), Error> {
        let Some(transaction) = &self.transaction else { return Ok(()) };
        let topics = places.iter().map(|place| {
            let name = TopicName(StrBytes::from_string(place.topic.to_string()));
            AddPartitionsToTxnTopic::default().with_name(name).with_partitions(vec![place.partition])
        });
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(transactional(&transaction.id))
            .with_v3_and_below_producer_id(ProducerId(self.producer_id))
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics.collect());
        cluster.persist(patience, |cluster| {
            let connection = cluster.coordinator(&Coordinated::Transaction(transaction.id.to_string()))?;
            let answer = connection.call(&request)?;
            let topics = answer.results_by_topic_v3_and_below.iter();
            let outcomes = topics.flat_map(|topic| {
                topic.results_by_partition.iter().map(|partition| {
                    let about = format!("partition {} of {}", partition.partition_index, topic.name.as_str());
                    connection.refused::<AddPartitionsToTxnRequest>(partition.partition_error_code, about)
                })
            });
            cause(outcomes)
        })
    }

    /// Numbers a batch of `count` records.
    pub(super) fn stamp(&mut self, place: &Place, count: u32) -> ProducerStamp {
        let next = self.sequences.entry(place.clone()).or_default();
        let base_sequence = *next;
        *next = sequence_after(base_sequence, count);
        let transactional = self.transaction.is_some();
        ProducerStamp { producer_id: self.producer_id, producer_epoch: self.epoch, base_sequence, transactional }
    }

    /// A batch is written at this offset. The first batch of a partition is sent alone, so it is also acknowledged first.
    pub(super) fn acknowledged(&mut self, place: &Place, offset: i64) {
        if let Some(transaction) = &mut self.transaction {
            transaction.first_offsets.entry(place.clone()).or_insert(offset);
        }
    }

    /// What is left of a transaction when all its records are acknowledged.
    pub(super) fn prepared(self) -> Option<PreparedTransaction> {
        let Transaction { id, end_txn_version, first_offsets } = self.transaction?;
        let is_located = first_offsets.len() == self.sequences.len();
        let extents = first_offsets.into_iter().filter(|_| is_located).map(|(place, first_offset)| Extent {
            topic: place.topic.to_string(),
            partition: place.partition,
            first_offset,
            records: self.sequences.get(&place).map_or(0, |next| next.unsigned_abs()),
        });
        Some(PreparedTransaction {
            transactional_id: id.to_string(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            end_txn_version,
            extents: extents.collect(),
        })
    }
}

/// What is wrong with one partition because of which the others were not tried.
fn cause(outcomes: impl Iterator<Item = Result<(), Error>>) -> Result<(), Error> {
    let mut untried = Ok(());
    for outcome in outcomes {
        match outcome {
            Err(error) if error.code() == Some(ResponseError::OperationNotAttempted) => untried = Err(error),
            outcome => outcome?,
        }
    }
    untried
}

/// The version of `EndTxn` that the cluster wants by what its features were at the last look.
fn end_txn_version(connection: &Connection) -> Result<i16, Error> {
    let counts_up = connection.feature("transaction.version") >= IMPLICIT_PARTITIONS;
    if counts_up { Ok(END_TXN_COUNTS_UP) } else { connection.version::<EndTxnRequest>() }
}

/// The version for a transaction that began with another one, perhaps. If `transaction.version` was lowered since, then a coordinator that is
/// asked in the higher version fails halfway, and cannot end the transaction before it is started again.
pub(super) fn end_txn_version_now(connection: &mut Connection, began_with: i16) -> Result<i16, Error> {
    if began_with < END_TXN_COUNTS_UP {
        return Ok(began_with);
    }
    connection.renew_features()?;
    end_txn_version(connection)
}

/// The number of the record that comes so many records after another one.
pub(super) fn sequence_after(sequence: i32, count: u32) -> i32 {
    // After the largest number comes 0.
    (i64::from(sequence) + i64::from(count)).rem_euclid(1 << 31) as i32
}

pub(super) fn transactional(id: &str) -> TransactionalId {
    TransactionalId(StrBytes::from_string(id.to_owned()))
}

/// Producer id, epoch, and the version of `EndTxn` for its transaction.
pub(super) fn init(
    cluster: &mut Cluster,
    transactional_id: Option<&str>,
    timeout: Duration,
) -> Result<(i64, i16, i16), Error> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(transactional_id.map(transactional))
        .with_transaction_timeout_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    let connection = match transactional_id {
        Some(id) => cluster.coordinator(&Coordinated::Transaction(id.to_owned()))?,
        None => cluster.any()?,
    };
    if transactional_id.is_some() {
        connection.renew_features()?;
    }
    let answer = connection.call(&request)?;
    connection.refused::<InitProducerIdRequest>(answer.error_code, transactional_id.map(str::to_owned))?;
    let end_txn_version = end_txn_version(connection)?;
    Ok((answer.producer_id.0, answer.producer_epoch, end_txn_version))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ApiKey;

    use super::*;

    #[test]
    fn the_partition_that_is_wrong_decides_whether_to_try_again() {
        use ResponseError::{OperationNotAttempted, TopicAuthorizationFailed, UnknownTopicOrPartition};
        let outcome = |code| Err(Error::refused("broker", ApiKey::AddPartitionsToTxn, code, None));
        let cause = |codes: &[ResponseError]| cause(codes.iter().map(|code| outcome(*code))).unwrap_err();
        assert!(matches!(cause(&[OperationNotAttempted, UnknownTopicOrPartition]), Error::Moved(_)));
        assert!(matches!(cause(&[OperationNotAttempted, TopicAuthorizationFailed]), Error::GiveUp(_)));
    }
}
