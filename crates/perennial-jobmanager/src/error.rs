//! Turns failures of the metadata store into errors of requests.

use perennial_meta::{Outcome, ReadError, WriteError};
use perennial_rpc::dispatcher::Unavailable;

pub(crate) fn unreadable(error: ReadError) -> Unavailable {
    Unavailable::Store { reason: error.to_string() }
}

pub(crate) fn unwritten(error: WriteError) -> Unavailable {
    match error {
        WriteError::NotLeader { .. } => Unavailable::NoLeader { reason: error.to_string() },
        _ => Unavailable::Store { reason: error.to_string() },
    }
}

pub(crate) fn unexpected(outcome: &Outcome) -> Unavailable {
    Unavailable::Store {
        reason: format!("the metadata store returned the unexpected result `{outcome:?}` (internal error)"),
    }
}
