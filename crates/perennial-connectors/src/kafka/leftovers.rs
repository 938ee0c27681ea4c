//! Aborts open transactions of earlier attempts that a subtask missed when it opened.
//!
//! A broker that has just restarted lists no transactions until it leads their partitions again, and an attempt that is only believed
//! dead may begin one later. Either would block `read_committed` consumers until the transaction times out.

use std::time::{Duration, Instant};

use perennial_kafka::producer::{fence, open_transactions};
use perennial_kafka::{Cluster, Error};
use perennial_types::error_chain;

use super::names::Names;

/// Longest time that one request may delay a checkpoint.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The age of the subtask at the second check, at least.
const SECOND_CHECK: Duration = Duration::from_secs(1);

/// When to check next. The intervals double, because a listing asks every broker and leftovers become unlikely.
#[derive(Debug)]
pub(super) struct Leftovers {
    opened: Instant,
    due_at_age: Duration,
}

impl Leftovers {
    pub(super) fn new() -> Self {
        Self { opened: Instant::now(), due_at_age: Duration::ZERO }
    }

    /// Checks if that is due, and always at the end of the input. The restored transactions must be committed by then.
    pub(super) fn check(&mut self, cluster: &mut Cluster, names: &Names, end_of_input: bool) {
        let age = self.opened.elapsed();
        if age < self.due_at_age && !end_of_input {
            return;
        }
        match abort(cluster, names) {
            Ok(()) => self.due_at_age = SECOND_CHECK.max(2 * age),
            Err(error) => {
                tracing::warn!("a transaction of an earlier attempt may still be open: {}", error_chain(&error))
            }
        }
    }
}

fn abort(cluster: &mut Cluster, names: &Names) -> Result<(), Error> {
    let is_of_earlier_attempt = |name: &str| names.is_left_here(name) && names.slot(name).is_none();
    for name in open_transactions(cluster, TIMEOUT, is_of_earlier_attempt)? {
        fence(cluster, &name, TIMEOUT)?;
    }
    Ok(())
}
