//! Transactions whose records are written, and whose end is decided later, perhaps by another process.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, ProducerId};

use super::identity::{Identity, end_txn_version_now, init, transactional};
use super::{Extent, ProducerOptions};
use crate::cluster::Of;
use crate::{Cluster, Coordinated, Error, Failure};

/// How long brokers may take to create the log of a coordinator, before their settings are checked.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

/// A transaction that any process can commit or abort, as long as it has not timed out and nobody has begun another one
/// under its transactional id.
///
/// A checkpoint keeps these values.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PreparedTransaction {
    /// `transactional.id`.
    pub transactional_id: String,
    /// Id that the broker gave for this transaction.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// The version of `EndTxn` that ends the transaction. It depends on the cluster's `transaction.version` at the
    /// beginning, and a broker refuses any other one.
    pub end_txn_version: i16,
    /// Where its records are. Empty if that is unknown.
    pub extents: Vec<Extent>,
}

/// Why a transaction was not ended as asked.
#[derive(Debug, thiserror::Error)]
pub enum EndError {
    /// The transaction has ended otherwise. If it was to be committed, its records are lost.
    #[error(
        "transaction {} (producer id {}, producer epoch {}) has ended with a different outcome than the sink \
         requested: it timed out, or its transactional id was used again",
        transaction.transactional_id, transaction.producer_id, transaction.producer_epoch
    )]
    Lost {
        /// The transaction.
        transaction: Box<PreparedTransaction>,
        /// What the broker answered.
        source: Error,
    },
    /// Kafka forgets a transaction some days after its end. Nobody can say any more whether it was committed.
    #[error("Kafka no longer knows transaction {transactional_id}, which ended long ago")]
    Forgotten {
        /// `transactional.id`.
        transactional_id: String,
        /// What the broker answered.
        source: Error,
    },
    /// Nothing is known yet: ask again, before the transaction times out.
    #[error("could not reach the coordinator of transaction {transactional_id}")]
    Unclear {
        /// `transactional.id`.
        transactional_id: String,
        /// The last failure.
        source: Error,
    },
    /// The cluster refuses, for example because a permission is missing. The transaction stays open until it times out.
    #[error("could not end transaction {transactional_id}")]
    Refused {
        /// `transactional.id`.
        transactional_id: String,
        /// What the broker answered.
        source: Error,
    },
}

impl PreparedTransaction {
    /// Makes the records visible. A transaction that was committed before stays so. Lost answers are asked for again until
    /// `patience` is over.
    pub fn commit(&self, cluster: &mut Cluster, patience: Duration) -> Result<(), EndError> {
        self.end(cluster, patience, true)
    }

    /// Hides the records for good. A transaction that was aborted before stays so.
    pub fn abort(&self, cluster: &mut Cluster, patience: Duration) -> Result<(), EndError> {
        self.end(cluster, patience, false)
    }

    fn end(&self, cluster: &mut Cluster, patience: Duration, committed: bool) -> Result<(), EndError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(transactional(&self.transactional_id))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.producer_epoch)
            .with_committed(committed);
        let ended = cluster.persist(patience, |cluster| {
            let connection = cluster.coordinator(&Coordinated::Transaction(self.transactional_id.clone()))?;
            let version = end_txn_version_now(connection, self.end_txn_version)?;
            let answer = connection.call_as(&request, version)?;
            connection.refused::<EndTxnRequest>(answer.error_code, self.transactional_id.clone())
        });
        ended.map_err(|source| self.explain(source))
    }

    fn explain(&self, source: Error) -> EndError {
        use ResponseError as Code;
        let transactional_id = self.transactional_id.clone();
        match (&source, source.code()) {
            (_, Some(Code::ProducerFenced | Code::InvalidProducerEpoch | Code::InvalidTxnState)) => {
                EndError::Lost { transaction: Box::new(self.clone()), source }
            }
            (_, Some(Code::InvalidProducerIdMapping)) => EndError::Forgotten { transactional_id, source },
            (Error::GiveUp(_), _) => EndError::Refused { transactional_id, source },
            (Error::Retry(_) | Error::Moved(_), _) => EndError::Unclear { transactional_id, source },
        }
    }
}

/// Begins a transaction without records, to find out whether the brokers allow transactions with these options.
pub fn begin_empty(
    cluster: &mut Cluster,
    transactional_id: &str,
    options: &ProducerOptions,
) -> Result<Option<PreparedTransaction>, Error> {
    for (coordinated, setting) in [
        (Coordinated::Transaction(transactional_id.to_owned()), "transaction.state.log.replication.factor"),
        (Coordinated::Group(transactional_id.to_owned()), "offsets.topic.replication.factor"),
    ] {
        let found = cluster.persist(COORDINATOR_TIMEOUT, |cluster| cluster.coordinator(&coordinated).map(drop));
        if found.is_err_and(|error| error.code() == Some(ResponseError::CoordinatorNotAvailable)) {
            let brokers = cluster.brokers()?.len();
            if let Some(replicas) = cluster.setting(Of::Broker, setting).filter(|replicas| *replicas > brokers as u64) {
                return Err(Error::GiveUp(Failure::FewBrokers { setting, replicas, brokers }));
            }
        }
    }
    Ok(Identity::obtain(cluster, Some(transactional_id.into()), options)?.prepared())
}

/// Aborts what is open under a transactional id, whoever has begun it. Its producer is fenced: it can neither write nor
/// commit any more. Returns whether Kafka knew the id before.
pub fn fence(cluster: &mut Cluster, transactional_id: &str, patience: Duration) -> Result<bool, Error> {
    // The timeout holds for a transaction that begins with the answer, and none does.
    cluster
        .persist(patience, |cluster| init(cluster, Some(transactional_id), Duration::from_secs(60)))
        .map(|(_, epoch, _)| epoch > 0)
}
