//! Why a Kafka source or sink fails.

use std::time::Duration;

use perennial::{SuppressRestarts, UserError};
use perennial_kafka::producer::{EndError, FlushError, SendError};
use perennial_kafka::records::RecordsError;

use perennial_kafka::{Error, Failure};

use super::BadRecord;

/// The alternative to transactions, for every refusal of them.
pub(super) const DECLARE_AT_LEAST_ONCE: &str =
    "declare 'sink.delivery-guarantee' = 'at-least-once' (in Rust, `DeliveryGuarantee::AtLeastOnce`)";

/// Why a Kafka source or sink has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KafkaError {
    /// The brokers do not answer, or refuse.
    #[error(transparent)]
    Broker(#[from] perennial_kafka::Error),
    /// A record is not what the job reads.
    #[error("{0}")]
    BadRecord(BadRecord),
    /// What a broker sent is damaged.
    #[error("cannot read the Kafka partition {partition}")]
    Damaged {
        /// The partition.
        partition: String,
        /// What is wrong.
        source: RecordsError,
    },
    /// A source has not read all that was there, and cannot any more.
    #[error(
        "the Kafka topic {topic} was deleted and recreated, and {count} of its records that this job had not read yet \
         are gone; an unbounded source continues with the new topic if `auto.offset.reset` is `earliest`"
    )]
    Unread {
        /// The topic.
        topic: String,
        /// Records that were not read.
        count: i64,
    },
    /// No message could be made of a record.
    #[error("a record cannot be written to the topic {topic}: {reason}")]
    Unwritable {
        /// The topic.
        topic: String,
        /// What the format says.
        reason: String,
    },
    /// A record is larger than the producer sends.
    #[error("a record for the topic {topic} is too large; {record}")]
    LargeRecord {
        /// The topic.
        topic: String,
        /// Key or place of the record.
        record: String,
        /// Its size, and the largest that is allowed.
        source: SendError,
    },
    /// A record was not taken.
    #[error("cannot write to the topic {topic}")]
    Send {
        /// The topic.
        topic: String,
        /// Why.
        source: SendError,
    },
    /// Records were not acknowledged. They are written again, from the last checkpoint.
    #[error("records for the topic {topic} were not acknowledged by Kafka")]
    Flush {
        /// The topic.
        topic: String,
        /// Why.
        source: FlushError,
    },
    /// A transaction has ended before any checkpoint relied on it. Its records are written again, from the last checkpoint.
    #[error("a transaction for the topic {topic} was ended by the broker or another producer")]
    Gone {
        /// The topic.
        topic: String,
        /// What a broker answered.
        source: perennial_kafka::Error,
    },
    /// The brokers do not allow the transactions of an exactly-once sink.
    #[error("the topic {topic} cannot be written exactly-once: {cause}. Change that, or {DECLARE_AT_LEAST_ONCE}")]
    NoTransactions {
        /// The topic.
        topic: String,
        /// The missing permission, or the setting.
        cause: String,
    },
    /// Kafka has aborted a transaction of a completed checkpoint. The next attempt of the task publishes its records again.
    #[error(
        "Kafka has aborted a transaction for the topic {topic} that belongs to a completed checkpoint; its records \
         are published again when the job restores that checkpoint"
    )]
    Aborted {
        /// The topic.
        topic: String,
    },
    /// The task has waited in vain for another one to publish older records.
    #[error(
        "newer records for the topic {topic} must wait for the transaction {transaction}, which is not committed yet"
    )]
    Overtaking {
        /// The topic.
        topic: String,
        /// Its transactional id.
        transaction: String,
    },
    /// The input of a job without checkpoints has not ended within the transaction timeout.
    #[error(
        "the job takes no checkpoints, and Kafka aborts its transaction for the topic {topic} after {} s: set \
         `execution.checkpointing.interval`, or {DECLARE_AT_LEAST_ONCE}",
        timeout.as_secs()
    )]
    NoCheckpoints {
        /// The topic.
        topic: String,
        /// `transaction.timeout.ms`.
        timeout: Duration,
    },
    /// Records of a completed checkpoint are lost: the broker has aborted their transaction.
    #[error(
        "records for the topic {topic} are LOST: they belong to a checkpoint that is complete, and Kafka has aborted \
         their transaction. To prevent this, set `transaction.timeout.ms` higher than the job's longest downtime"
    )]
    Lost {
        /// The topic.
        topic: String,
        /// Which transaction.
        source: Box<EndError>,
    },
    /// A transaction could not be committed yet. The next attempt of the task commits it.
    #[error("a transaction with records for the topic {topic} is not committed yet")]
    Uncommitted {
        /// The topic.
        topic: String,
        /// Why.
        source: Box<EndError>,
    },
    /// Checkpoints come so rarely that Kafka would abort every transaction before its commit.
    #[error(
        "checkpoints are taken every {} s (`execution.checkpointing.interval`), and Kafka aborts transactions for the \
         topic {topic} after {} s: increase `transaction.timeout.ms`, take checkpoints more often, or \
         {DECLARE_AT_LEAST_ONCE}",
        interval.as_secs(), timeout.as_secs()
    )]
    RareCheckpoints {
        /// The topic.
        topic: String,
        /// `execution.checkpointing.interval`.
        interval: Duration,
        /// `transaction.timeout.ms`.
        timeout: Duration,
    },
    /// No checkpoint has been completed for so long that Kafka would abort records of the next one.
    #[error(
        "a transaction for the topic {topic} has been open for {} s, and Kafka aborts it after {} s: it is too old to \
         be committed safely, so its records are written again from the last checkpoint; take checkpoints more often, \
         or increase `transaction.timeout.ms`",
        age.as_secs(), timeout.as_secs()
    )]
    TooOld {
        /// The topic.
        topic: String,
        /// How long the transaction is open.
        age: Duration,
        /// `transaction.timeout.ms`.
        timeout: Duration,
    },
}

impl KafkaError {
    /// As what the task of a source fails with. Where reading would pass over records, or there is nothing to read, no restart helps: the job ends.
    pub(super) fn for_source(self) -> UserError {
        use Failure::{Gap, NoGroup, NoOffset, NoTopic, TopicDeleted};
        let is_for_good = match &self {
            Self::Broker(Error::GiveUp(failure)) => {
                matches!(failure, Gap(_) | NoGroup | NoOffset { .. } | NoTopic { .. } | TopicDeleted { .. })
            }
            Self::Unread { .. } | Self::Damaged { source: RecordsError::OldFormat { .. }, .. } => true,
            _ => false,
        };
        if is_for_good { SuppressRestarts::new(self).into() } else { self.into() }
    }

    /// Fails the task, and the job with it if another attempt would fail in the same way.
    pub(super) fn for_task(self) -> UserError {
        let cause = match &self {
            Self::Send { source: SendError::Failed(cause), .. }
            | Self::Flush { source: FlushError::Failed(cause), .. } => cause.is_lasting(),
            Self::LargeRecord { .. } | Self::NoTransactions { .. } | Self::NoCheckpoints { .. } => true,
            _ => false,
        };
        if cause { SuppressRestarts::new(self).into() } else { self.into() }
    }
}
