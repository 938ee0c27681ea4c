//! Writes records to partitions: each once, in their order, and in transactions where asked for.
//!
//! A [`Producer`] takes records without ever waiting, and its thread sends them. Records between two flushes are a section.
//! Flushes end in their order, each when all records of its section are acknowledged. A transaction is a section that is sent
//! alone; other sections overlap. What is left of a transaction is a [`PreparedTransaction`], which any process can commit.
//!
//! ```text
//! Producer ─ records ─► accumulator ─ batches ─► delivery ─ requests ─► a thread for each broker
//!                                                    ▲───── failed ─────────┘
//! ```
//!
//! Any failure that repeating the same bytes does not cure ends the producer. Its user goes on from the last checkpoint,
//! with another producer.

mod accumulator;
mod broker;
mod delivery;
mod divide;
mod gate;
mod identity;
mod list;
mod markers;
mod notes;
mod options;
mod partitioner;
mod read_back;
mod request;
mod sender;
mod shared;
mod transaction;

use std::net::TcpStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use self::gate::Gate;
use self::sender::Sender;
use self::shared::{Flushed, Shared};
use crate::records::NewRecord;
use crate::{Cluster, Error};

pub use self::divide::name_record;
pub use self::list::{await_commits, committed_transactions, is_committed, lists_transactions, open_transactions};
pub use self::markers::complete_markers;
pub use self::notes::{NotePlace, notes};
pub use self::options::ProducerOptions;
pub use self::partitioner::partition_of;
pub use self::read_back::{Extent, Outcome};
pub use self::shared::{Intake, TopicIntake};
pub use self::transaction::{EndError, PreparedTransaction, begin_empty, fence};

/// Writes records. When it is dropped, its thread still writes what was flushed, and then ends.
#[derive(Debug)]
pub struct Producer {
    shared: Arc<Shared>,
}

/// Why a record was not taken.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// There is no room, or the partitions of the topic are not known yet. The same record is taken a little later.
    #[error("the Kafka producer's buffer is full")]
    Full,
    /// The record is larger than `max.request.size`.
    #[error("a record of {bytes} bytes is larger than max.request.size ({bytes_max} bytes)")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The most that is allowed.
        bytes_max: usize,
    },
    /// The topic has fewer partitions.
    #[error("the Kafka topic {topic} has no partition {partition} (its partition count is {count})")]
    NoPartition {
        /// The topic.
        topic: String,
        /// The partition that was asked for.
        partition: u32,
        /// How many there are.
        count: u32,
    },
    /// The producer has ended. Records without an acknowledgement are to be written again, from the last checkpoint.
    #[error("the Kafka producer has failed")]
    Failed(#[source] Arc<Error>),
}

/// Why a flush has not ended well.
#[derive(Debug, thiserror::Error)]
pub enum FlushError {
    /// Not all records are acknowledged yet. Waiting again may help.
    #[error("Kafka has not acknowledged all records yet")]
    Timeout,
    /// Some records are not written. They are to be written again, from the last checkpoint.
    #[error("the Kafka producer has failed; records since the last checkpoint are not written")]
    Failed(#[source] Arc<Error>),
    /// The producer's thread is gone.
    #[error("the thread of the Kafka producer has ended")]
    Stopped,
}

/// The end of a section, for which any thread can wait.
#[derive(Debug)]
#[must_use = "records may still be in flight"]
pub struct Flush {
    flushed: Receiver<Option<PreparedTransaction>>,
    shared: Arc<Shared>,
}

impl Producer {
    /// Starts the producer's thread. Records belong to no transaction before [`Producer::begin`].
    pub fn start(cluster: Cluster, options: ProducerOptions) -> std::io::Result<Self> {
        let shared = Arc::new(Shared::new(options.clone()));
        let sender = Sender::new(shared.clone(), cluster, options);
        std::thread::Builder::new().name("kafka-producer".to_owned()).spawn(move || sender.run())?;
        Ok(Self { shared })
    }

    /// Has `gate` called with the socket before each request with records, retries included. It may block, and its error ends the producer.
    /// It is dropped when all threads of the producer have ended. Only the first gate counts.
    pub fn set_gate(&self, gate: impl Fn(&Arc<TcpStream>) -> std::io::Result<()> + Send + Sync + 'static) {
        _ = self.shared.gate.set(Gate::new(Box::new(gate)));
    }

    /// Takes a record, or says at once why not. Without a partition, the key decides as in Kafka's own client.
    pub fn send(&self, topic: &str, partition: Option<u32>, record: &NewRecord<'_>) -> Result<(), SendError> {
        self.intake().topic(topic)?.send(partition, record)
    }

    /// Takes several records at once. The producer sends nothing meanwhile, so it should not last.
    pub fn intake(&self) -> Intake<'_> {
        self.shared.intake()
    }

    /// Waits until a full producer has room for many records again, at most for this time.
    pub fn wait_for_room(&self, timeout: Duration) {
        self.shared.wait_for_room(timeout);
    }

    /// Ends the section, and with it the transaction if there is one. Later records belong to no transaction.
    pub fn flush(&self) -> Flush {
        self.end(None, || {})
    }

    /// Does what [`Producer::flush`] does, and calls `wake` when the flush has ended, well or not. `wake` must not call the producer.
    pub fn flush_and_wake(&self, wake: impl Fn() + Send + 'static) -> Flush {
        self.end(None, wake)
    }

    /// Does what [`Producer::flush`] does, and begins a transaction for later records.
    ///
    /// Whatever is open under this id is aborted when the first of these records is sent: a transaction that was prepared
    /// under it has to be committed before.
    pub fn begin(&self, transactional_id: &str) -> Flush {
        self.end(Some(transactional_id.into()), || {})
    }

    /// Ends the producer without sending what is left, flushed records included.
    pub fn abandon(self) {
        self.shared.abandon();
    }

    fn end(&self, next: Option<Arc<str>>, wake: impl Fn() + Send + 'static) -> Flush {
        let (sender, flushed) = sync_channel(1);
        self.shared.flush(Flushed::new(sender, wake), next);
        Flush { flushed, shared: self.shared.clone() }
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Flush {
    /// Waits until all records of the section are acknowledged. Gives the transaction, if they were in one. A section without
    /// records has none.
    pub fn wait(&self, timeout: Duration) -> Result<Option<PreparedTransaction>, FlushError> {
        self.flushed.recv_timeout(timeout).map_err(|error| match (error, self.shared.failure()) {
            (RecvTimeoutError::Timeout, _) => FlushError::Timeout,
            (RecvTimeoutError::Disconnected, Some(error)) => FlushError::Failed(error),
            (RecvTimeoutError::Disconnected, None) => FlushError::Stopped,
        })
    }
}

/// What brokers are told to wait for, and how many requests may have no answer.
#[cfg(test)]
pub(crate) fn promises() -> (i16, usize) {
    (request::produce(None, &[]).acks, delivery::REQUESTS_MAX)
}

#[cfg(test)]
mod tests;
