//! Why a broker did not do what it was asked, by what the caller does next.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use crate::consumer::Gap;

/// Why a request has failed, by what the caller does next.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The same request may succeed a little later, over a new connection where the old one is broken.
    #[error(transparent)]
    Retry(Failure),
    /// Another broker leads the partition, or coordinates the group or transaction. The caller asks for metadata first.
    #[error(transparent)]
    Moved(Failure),
    /// The same request fails each time.
    #[error(transparent)]
    GiveUp(Failure),
}

/// What has failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// No connection could be made.
    #[error("cannot connect to the Kafka broker {broker}")]
    Connect {
        /// Its address.
        broker: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The connection ended or a deadline passed. Whether the broker carried out the request is unknown.
    #[error("lost the connection to the Kafka broker {broker}")]
    Lost {
        /// Its address.
        broker: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The broker answered with an error.
    #[error("the Kafka broker {broker} answered the {request:?} request with {code}{}{}", detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default(), hint(*code))]
    Refused {
        /// Its address.
        broker: String,
        /// The kind of request.
        request: ApiKey,
        /// Kafka's error.
        code: ResponseError,
        /// What the broker says about it, or what the request was about.
        detail: Option<String>,
    },
    /// Broker and client have no version of this request in common.
    #[error(
        "the Kafka broker {broker} does not support {request:?} requests in a version that this client uses; Kafka \
         2.1 or later is required"
    )]
    Unsupported {
        /// Its address.
        broker: String,
        /// The kind of request.
        request: ApiKey,
    },
    /// A partition has no leader for now, or does not exist.
    #[error("partition {partition} of the Kafka topic {topic} has no leader")]
    Leaderless {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
    /// A broker is no longer part of the cluster.
    #[error("Kafka broker {broker} has left the cluster")]
    Gone {
        /// Its number.
        broker: i32,
    },
    /// A partition cannot be read.
    #[error("the partition {partition} cannot be read: {code}")]
    Partition {
        /// The partition.
        partition: String,
        /// Kafka's error.
        code: ResponseError,
    },
    /// It is not known where to begin, or to go on.
    #[error(
        "the partition {partition} has no record at the requested offset, or the consumer group has no committed \
         offset for it; set auto.offset.reset to choose where to resume"
    )]
    NoOffset {
        /// The partition.
        partition: String,
    },
    /// A partition cannot be read on where it was left.
    #[error(
        "{0}; to continue reading anyway, set `auto.offset.reset` to `earliest` (the oldest unread record) or \
         `latest` (after the newest record)"
    )]
    Gap(Box<Gap>),
    /// No broker knows a topic that is to be read.
    #[error("there is no Kafka topic {topic}{}", similar.as_ref().map(|similar| format!("; did you mean {similar}?")).unwrap_or_default())]
    NoTopic {
        /// Its name.
        topic: String,
        /// The topic that may be meant.
        similar: Option<String>,
    },
    /// A topic that was read is gone, and did not come back.
    #[error("the Kafka topic {topic} was deleted, and has not been recreated for {} minutes", waited.as_secs() / 60)]
    TopicDeleted {
        /// Its name.
        topic: String,
        /// How long it was waited for.
        waited: Duration,
    },
    /// Committed offsets belong to a group.
    #[error("group.id is not set, but committed offsets need a consumer group")]
    NoGroup,
    /// Broker and client could not prove to each other who they are.
    #[error("cannot log in to the Kafka broker {broker}: {reason}")]
    Unproven {
        /// Its address.
        broker: String,
        /// Why.
        reason: &'static str,
    },
    /// The broker serves only clients that log in, and this client does not.
    #[error(
        "the Kafka broker {broker} requires a SASL login on this port; set security.protocol to {protocol}, \
         sasl.mechanism to one of {mechanisms}, and sasl.jaas.config"
    )]
    LoginRequired {
        /// Its address.
        broker: String,
        /// The value of `security.protocol` for this port.
        protocol: &'static str,
        /// The mechanisms that it offers.
        mechanisms: String,
    },
    /// The file with the token for OAUTHBEARER cannot be read.
    #[error("cannot read the token for Kafka (OAUTHBEARER) from the file {}", path.display())]
    Token {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// No broker is named.
    #[error("bootstrap.servers lists no Kafka broker")]
    NoBootstrap,
    /// The brokers allow no transactions that may be open for so long.
    #[error(
        "`transaction.timeout.ms` is {}, and the brokers allow no more than their `transaction.max.timeout.ms`{}",
        timeout.as_millis(), allowed.map(|allowed| format!(" of {} ms", allowed.as_millis())).unwrap_or_default()
    )]
    LongTransactions {
        /// `transaction.timeout.ms`.
        timeout: Duration,
        /// `transaction.max.timeout.ms`, if this client may see it.
        allowed: Option<Duration>,
    },
    /// The brokers cannot create the log of a coordinator.
    #[error("the brokers' `{setting}` is {replicas}, but the number of brokers is {brokers}")]
    FewBrokers {
        /// The setting with the log's replication factor.
        setting: &'static str,
        /// Its value.
        replicas: u64,
        /// How many brokers run.
        brokers: usize,
    },
    /// A record is larger than its topic allows.
    #[error(
        "a record with {bytes} bytes is larger than the topic {topic} allows by `max.message.bytes`{}; {record}",
        allowed.map(|allowed| format!(" ({allowed} bytes)")).unwrap_or_default()
    )]
    LargeRecord {
        /// The topic.
        topic: String,
        /// Size of the record as it was sent, compressed if the producer compresses.
        bytes: usize,
        /// `max.message.bytes`, if this client may see it.
        allowed: Option<u64>,
        /// Key or place of the record.
        record: String,
    },
    /// A message could not be written or read.
    #[error("a {request:?} message to or from the Kafka broker {broker} is malformed: {reason}")]
    Malformed {
        /// Its address.
        broker: String,
        /// The kind of request.
        request: ApiKey,
        /// What is wrong.
        reason: String,
    },
}

fn hint(code: ResponseError) -> &'static str {
    match code {
        ResponseError::TransactionalIdAuthorizationFailed => {
            "; if ACLs grant transactional ids by prefix, set the sink's `with_transactional_id_prefix` or the property \
             `sink.transactional-id-prefix` to a granted prefix"
        }
        _ => "",
    }
}

impl Error {
    /// Sorts an error of Kafka by what helps.
    pub fn refused(broker: &str, request: ApiKey, code: ResponseError, detail: Option<String>) -> Self {
        use ResponseError as Code;
        let failure = Failure::Refused { broker: broker.to_owned(), request, code, detail };
        match code {
            Code::NotLeaderOrFollower
            | Code::LeaderNotAvailable
            | Code::UnknownTopicOrPartition
            | Code::UnknownTopicId
            | Code::FencedLeaderEpoch
            | Code::UnknownLeaderEpoch
            | Code::ReplicaNotAvailable
            | Code::KafkaStorageError
            | Code::ListenerNotFound
            | Code::NotCoordinator
            | Code::CoordinatorNotAvailable => Self::Moved(failure),
            Code::ConcurrentTransactions => Self::Retry(failure),
            _ if code.is_retriable() => Self::Retry(failure),
            _ => Self::GiveUp(failure),
        }
    }

    /// Kafka's error, if a broker answered with one.
    pub fn code(&self) -> Option<ResponseError> {
        match self.failure() {
            Failure::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether neither time nor another attempt helps, but only another setting or another record.
    pub fn is_lasting(&self) -> bool {
        matches!(
            self.failure(),
            Failure::LongTransactions { .. } | Failure::FewBrokers { .. } | Failure::LargeRecord { .. }
        )
    }

    /// Whether a broker does not know the topic.
    pub(crate) fn is_of_missing_topic(&self) -> bool {
        self.code().is_some_and(is_of_topic)
    }

    /// What has failed.
    pub fn failure(&self) -> &Failure {
        match self {
            Self::Retry(failure) | Self::Moved(failure) | Self::GiveUp(failure) => failure,
        }
    }
}

/// Whether an error says that a topic, or a topic with this id, is not there.
pub(crate) fn is_of_topic(code: ResponseError) -> bool {
    use ResponseError::{InconsistentTopicId, UnknownTopicId, UnknownTopicOrPartition};
    matches!(code, UnknownTopicOrPartition | UnknownTopicId | InconsistentTopicId)
}
