//! Why an exchange does not go on.

use std::io;

/// Another executor of the job is gone or sends what is not of the protocol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("exchange with {peer} failed: {reason}")]
pub struct ExchangeError {
    /// The other executor.
    pub peer: String,
    /// What happened.
    pub reason: String,
}

/// Marks the reason of an unreachable peer. The released `TaskError::Exchange` has only two texts to carry that fact.
const UNREACHABLE: &str = " cannot reach it: ";

impl ExchangeError {
    /// The error of a connection between the executor `own` and `peer`, which is `NAME at ADDRESS`.
    pub(crate) fn of_connection(own: &str, peer: &str, error: &io::Error) -> Self {
        use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
        let reason = match error.kind() {
            TimedOut | HostUnreachable | NetworkUnreachable => format!("{own}{UNREACHABLE}{error}"),
            _ => error.to_string(),
        };
        Self { peer: peer.to_owned(), reason }
    }

    /// The name of the other executor, if an error with these fields says that the network does not lead there.
    pub fn unreachable<'a>(peer: &'a str, reason: &str) -> Option<&'a str> {
        reason.contains(UNREACHABLE).then(|| peer.rsplit_once(" at ").map_or(peer, |(name, _)| name))
    }
}

/// Why records could not be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// A channel broke.
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
    /// The user's partitioner named a subtask that does not exist.
    #[error("the custom partitioner chose subtask {chosen}, but there are only {subtasks} subtasks, numbered from 0")]
    NoSuchSubtask {
        /// What it returned.
        chosen: u32,
        /// Number of subtasks connected.
        subtasks: u32,
    },
}
