//! A cluster of brokers in this process, with faults on demand. No other file names the crate that it comes from.

use std::time::Duration;

use krafka::error::ErrorCode;
use krafka::testing::{ApiKey, Control, FakeBroker};
use perennial_kafka::Cluster;
use perennial_kafka::connection::Dial;
use tokio::runtime::Runtime;

/// Where a transaction may fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Point {
    FindCoordinator,
    Begin,
    AddPartitions,
    Write,
    End,
}

/// What happens to one request there.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// The connection ends before the broker does anything.
    RequestLost,
    /// The broker does what it was asked, and the connection ends.
    AnswerLost,
    /// The broker does what it was asked, and its answer does not come in time.
    AnswerLate,
    /// Another broker coordinates the transaction, or leads the partition, from now on.
    Moved,
}

/// Some brokers and the topic `out`, of which each of them leads a partition.
pub(crate) struct Fake {
    brokers: FakeBroker,
    runtime: Runtime,
}

impl Fake {
    pub(crate) fn start(transaction_version: i16) -> Self {
        let fake = Self::with_brokers(2);
        fake.brokers.set_transaction_version(transaction_version);
        fake
    }

    pub(crate) fn with_brokers(count: usize) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let brokers = runtime.block_on(FakeBroker::start_cluster(count)).unwrap();
        brokers.create_topic("out", count as i32);
        Self { brokers, runtime }
    }

    pub(crate) fn cluster(&self) -> Cluster {
        self.cluster_by(Dial { request_timeout: Duration::from_millis(200), ..Dial::default() })
    }

    pub(crate) fn cluster_by(&self, dial: Dial) -> Cluster {
        Cluster::new(self.addresses(), dial)
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.brokers.bootstrap_servers().split(',').map(str::to_owned).collect()
    }

    /// Lets a broker keep all connections over which it is asked to write, and answer nothing there.
    pub(crate) fn hang(&self, broker: i32) {
        self.brokers.on(ApiKey::Produce, move |request| match request.node_id == broker {
            true => Control::Silence,
            false => Control::Pass,
        });
    }

    /// Lets no consumer group have an answer.
    pub(crate) fn hang_commits(&self) {
        self.brokers.on(ApiKey::OffsetCommit, |_| Control::Silence);
    }

    pub(crate) fn add_partitions(&self, count: i32) {
        self.brokers.add_partitions("out", count);
    }

    /// How many records a partition has.
    pub(crate) fn count(&self, partition: i32) -> i64 {
        self.brokers.next_offset("out", partition).unwrap_or_default()
    }

    /// The connection over which the last request came.
    pub(crate) fn last_connection(&self) -> u64 {
        self.brokers.requests().last().unwrap().connection
    }

    /// Lets the next request at this point fail.
    pub(crate) fn fail_once(&self, point: Point, fault: Fault, transactional_id: &str) {
        let api = match point {
            Point::FindCoordinator => ApiKey::FindCoordinator,
            Point::Begin => ApiKey::InitProducerId,
            Point::AddPartitions => ApiKey::AddPartitionsToTxn,
            Point::Write => ApiKey::Produce,
            Point::End => ApiKey::EndTxn,
        };
        let control = match fault {
            Fault::RequestLost => Control::Disconnect,
            Fault::AnswerLost => Control::ApplyThen(Box::new(Control::Disconnect)),
            Fault::AnswerLate => Control::ApplyThen(Box::new(Control::Silence)),
            Fault::Moved if point == Point::Write => {
                for partition in 0..2 {
                    self.brokers.set_leader("out", partition, 1);
                }
                Control::Error(ErrorCode::NotLeaderForPartition)
            }
            Fault::Moved => {
                self.brokers.set_txn_coordinator(transactional_id, 1);
                Control::Error(ErrorCode::NotCoordinator)
            }
        };
        self.brokers.on_once(api, move |_| control.clone());
    }

    /// Aborts what is open under an id, as a broker does when the transaction times out.
    pub(crate) fn time_out(&self, transactional_id: &str) {
        assert!(self.brokers.abort_transaction(transactional_id));
    }

    /// Whether a transaction has records and no end.
    pub(crate) fn is_open(&self, transactional_id: &str) -> bool {
        self.brokers.transaction_is_open(transactional_id)
    }

    /// Values that a reader of committed records sees, in their order of values.
    pub(crate) fn committed(&self) -> Vec<String> {
        let records = self.brokers.committed_records("out").unwrap().into_iter();
        let mut values: Vec<_> =
            records.map(|record| String::from_utf8(record.value.unwrap().to_vec()).unwrap()).collect();
        values.sort();
        values
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        // The sockets belong to the runtime.
        let _context = self.runtime.enter();
    }
}
