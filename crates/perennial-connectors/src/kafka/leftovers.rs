//! Aborts open transactions of earlier attempts that a subtask missed when it opened.
//!
//! A broker that has just restarted lists no transactions until it leads their partitions again, and an attempt that is only believed
//! dead may begin one later. Either would block `read_committed` consumers until the transaction times out.
//!
//! Attempt numbers wrap around in names, so an attempt that is believed dead may take its successor for a predecessor. Transactions are
//! therefore listed at a checkpoint, and aborted when it has completed: that proves that there was no successor.

use std::time::{Duration, Instant};

use perennial_kafka::Cluster;
use perennial_kafka::producer::{fence, open_transactions};
use perennial_types::error_chain;

use super::names::Names;

/// How long a request is retried.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The age of the subtask at the second listing, at least.
const SECOND_LISTING: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Leftovers {
    opened: Instant,
    /// The intervals double, because a listing asks every broker and leftovers become unlikely.
    due_at_age: Duration,
    found: Vec<String>,
    /// Commits until that of the checkpoint at which they were found.
    commits_left: usize,
    /// This attempt's prepared transactions that are not committed yet.
    uncommitted: usize,
}

impl Leftovers {
    pub(super) fn new() -> Self {
        Self { opened: Instant::now(), due_at_age: Duration::ZERO, found: Vec::new(), commits_left: 0, uncommitted: 0 }
    }

    /// Lists if that is due, and always at the end of the input. Returns whether this checkpoint has to be committed, even if it is empty.
    pub(super) fn list(&mut self, cluster: &mut Cluster, names: &Names, end_of_input: bool) -> bool {
        let age = self.opened.elapsed();
        if (age < self.due_at_age || !self.found.is_empty()) && !end_of_input {
            return false;
        }
        self.due_at_age = SECOND_LISTING.max(2 * age);
        let is_of_earlier_attempt = |name: &str| names.is_left_here(name) && names.slot(name).is_none();
        self.found = open_transactions(cluster, TIMEOUT, is_of_earlier_attempt).inspect_err(warn).unwrap_or_default();
        self.commits_left = self.uncommitted + 1;
        !self.found.is_empty()
    }

    /// The sink has prepared a transaction, which may be empty.
    pub(super) fn prepared(&mut self) {
        self.uncommitted += 1;
    }

    /// The sink has committed its oldest transaction.
    pub(super) fn committed(&mut self, cluster: &mut Cluster) {
        self.uncommitted = self.uncommitted.saturating_sub(1);
        self.commits_left = self.commits_left.saturating_sub(1);
        if self.commits_left == 0 {
            self.found.drain(..).filter_map(|name| fence(cluster, &name, TIMEOUT).err()).for_each(|error| warn(&error));
        }
    }
}

fn warn(error: &perennial_kafka::Error) {
    tracing::warn!(
        "a Kafka transaction of an earlier attempt may still be open, because the sink could not abort it: \
        {}",
        error_chain(error)
    );
}
