//! Why an exchange does not go on.

use std::io;

use crate::Peer;

/// Another executor of the job is gone or sends what is not of the protocol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("exchange with {peer} failed: {reason}")]
pub struct ExchangeError {
    /// The other executor.
    pub peer: String,
    /// What happened.
    pub reason: String,
    /// The name of the other executor, if the network does not lead there.
    pub unreachable: Option<Box<str>>,
}

impl ExchangeError {
    /// The error of a connection between the executor `own` and `peer`.
    pub(crate) fn of_connection(own: &str, Peer { name, address }: &Peer, error: &io::Error) -> Self {
        use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
        let (reason, unreachable) = match error.kind() {
            TimedOut | HostUnreachable | NetworkUnreachable => {
                (format!("{own} cannot reach it: {error}"), Some(name.as_str().into()))
            }
            _ => (error.to_string(), None),
        };
        Self { peer: format!("{name} at {address}"), reason, unreachable }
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
