//! What can be wrong with a database, by what follows.

use std::error::Error;
use std::io;

use perennial::{SuppressRestarts, UserError};
use perennial_security::TlsAdvice;
use tokio_postgres::error::{DbError, SqlState};

use crate::fence::FenceError;
use crate::limits::SERVER_ONLY;
use crate::upsert_key::{COLLISION_REMEDY, collision};

/// Why a sink could not write to PostgreSQL.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PostgresError {
    /// The server was not reached, or was in trouble, for as long as the sink tries. The next attempt of the task may find it.
    #[error("PostgreSQL at {server} is not available")]
    Unavailable {
        /// Host, port and database.
        server: String,
        /// What went wrong last.
        source: UserError,
    },
    /// The server refuses a record or the statement.
    #[error("PostgreSQL at {server} refuses {what}: {message} (SQLSTATE {state}){}", advice(state))]
    Refused {
        /// Host, port and database.
        server: String,
        /// The record by its key, or the statement.
        what: String,
        /// The server's words.
        message: String,
        /// Its five characters.
        state: String,
    },
    /// An upsert would overwrite the row of another key, which the table takes for the same.
    #[error("PostgreSQL at {server}: {keys}. {COLLISION_REMEDY}")]
    #[non_exhaustive]
    KeyCollision {
        /// Host, port and database.
        server: String,
        /// The table and both keys, in words.
        keys: String,
    },
    /// The system does not give what a connection needs.
    #[error("cannot prepare a connection to PostgreSQL")]
    System(#[source] UserError),
}

/// Why there is no answer, or not the expected one.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The client or the server says why.
    #[error(transparent)]
    Told(#[from] tokio_postgres::Error),
    /// Nothing came in time.
    #[error("the server does not answer")]
    Silent,
    /// The attempt may have been replaced.
    #[error(transparent)]
    Fenced(#[from] FenceError),
}

impl Failure {
    /// The server's refusal, unless the same may be accepted later.
    pub(super) fn refusal(&self) -> Option<&DbError> {
        let Self::Told(error) = self else { return None };
        error.as_db_error().filter(|error| !passes(error.code()))
    }

    /// As the source of another error, with what TLS has refused in words.
    pub(super) fn into_cause(self) -> UserError {
        match TlsAdvice::SYSTEM.explain(&self) {
            Some(refused) => format!("{self}: {refused}").into(),
            None => self.into(),
        }
    }

    /// Whether the next attempt may do better: the server is in trouble, or the connection is. It is no use to ask again with an address that
    /// says too little, or a server whose certificate nobody trusts.
    pub(super) fn passes(&self) -> bool {
        let error = match self {
            Self::Told(error) => error,
            Self::Silent => return true,
            Self::Fenced(error) => return error.is_transient(),
        };
        let of_connection = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        match of_connection {
            Some(cause) => !cause.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()),
            None => error.is_closed() || error.as_db_error().is_some(),
        }
    }
}

impl PostgresError {
    pub(super) fn system(error: impl Into<UserError>) -> Self {
        Self::System(error.into())
    }

    pub(super) fn refused(server: String, refusal: &DbError) -> Self {
        if let Some(keys) = collision(refusal.message()) {
            return Self::KeyCollision { server, keys };
        }
        let (message, state) = (refusal.message().to_owned(), refusal.code().code().to_owned());
        let what = match state.get(..2) {
            Some("28" | "3D") => "the connection",
            _ => "the statement",
        };
        Self::Refused { server, what: what.to_owned(), message, state }
    }

    /// As what the task fails with. What is refused for its content is refused again: the job ends.
    pub(super) fn for_task(self) -> UserError {
        match &self {
            Self::Refused { state, .. } if is_for_good(state) => SuppressRestarts::new(self).into(),
            Self::KeyCollision { .. } => SuppressRestarts::new(self).into(),
            _ => self.into(),
        }
    }
}

/// Invalid data, a violated constraint, and the exception of a trigger blame the record.
fn advice(state: &str) -> &'static str {
    if matches!(state.get(..2), Some("22" | "23" | "P0")) { SERVER_ONLY } else { "" }
}

/// Whether the cause of a refusal goes away by itself: a server that starts, stops or is a replica, a lock, a full disk.
pub(super) fn passes(state: &SqlState) -> bool {
    let class = state.code().get(..2).unwrap_or_default();
    // Connection exceptions, rollbacks, missing resources, interventions of the operator.
    matches!(class, "08" | "40" | "53" | "57")
        || [
            SqlState::LOCK_NOT_AVAILABLE,
            SqlState::READ_ONLY_SQL_TRANSACTION,
            SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
        ]
        .contains(state)
}

/// Whether data or statement are at fault. Missing rights, a missing row of another table and a table that is being made anew may be there
/// later.
fn is_for_good(state: &str) -> bool {
    let passing = [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::FOREIGN_KEY_VIOLATION, SqlState::UNDEFINED_TABLE];
    matches!(state.get(..2), Some("22" | "23" | "42")) && passing.iter().all(|passing| passing.code() != state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_follows_from_a_state() {
        let table = [
            ("57P03", "wait"),    // the server starts
            ("57P01", "wait"),    // it stops
            ("40001", "wait"),    // serialization failure
            ("40P01", "wait"),    // deadlock
            ("53300", "wait"),    // too many connections
            ("25006", "wait"),    // a replica
            ("25P03", "wait"),    // this process was paused in a transaction
            ("55P03", "wait"),    // a lock
            ("42501", "restart"), // no right
            ("23503", "restart"), // no row in another table
            ("28P01", "restart"), // wrong password
            ("22P02", "end"),     // no number
            ("23502", "end"),     // null
            ("42P01", "restart"), // no such table
            ("42703", "end"),     // no such column
        ];
        for (state, expect) in table {
            let found = match (passes(&SqlState::from_code(state)), is_for_good(state)) {
                (true, false) => "wait",
                (false, false) => "restart",
                (false, true) => "end",
                (true, true) => "both",
            };
            assert_eq!(found, expect, "{state}");
        }
    }
}
