//! Failures, by what follows from them: a retry, a restart, or the end of the job.

use std::io;

use mysql_async::{DriverError, Error, IoError};
use perennial::{SuppressRestarts, UserError};
use perennial_security::TlsAdvice;

use super::Address;
use crate::fence::FenceError;
use crate::limits::SERVER_ONLY;
use crate::transactional::Obstacle;
use crate::upsert_key::{COLLISION_REMEDY, collision};

/// Why a request to MySQL failed.
#[derive(Debug, thiserror::Error)]
#[error("{server}: {failure}")]
pub struct MySqlError {
    server: String,
    failure: Failure,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("the server is not available: {0}")]
    Unavailable(String),
    #[error("the server is read-only, and a write would make a replica diverge from its primary")]
    ReadOnly,
    /// With the transient failure of each host.
    #[error("no host can be used ({})", .0.join("; "))]
    NoHost(Vec<String>),
    #[error("{message} (error {code}){}", advice(*code, state))]
    Refused { code: u16, state: String, message: String },
    #[error("TLS failed, which `sslMode` asks for: {0}")]
    Tls(String),
    #[error("{0}")]
    Client(String),
    #[error(transparent)]
    Fenced(#[from] FenceError),
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    #[error("{0}. {COLLISION_REMEDY}")]
    KeyCollision(String),
    /// The table, a value or a setting of the server does not suit the job.
    #[error("{problem}; {remedy}")]
    Unsuitable { problem: String, remedy: String },
}

/// Invalid data, a violated constraint, and the signal of a trigger blame the record.
fn advice(code: u16, state: &str) -> &'static str {
    let blames_record = matches!(code, 1265 | 1366 | 3819) || matches!(state.get(..2), Some("22" | "23" | "45"));
    if blames_record { SERVER_ONLY } else { "" }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(error) if error.code == 1292 && error.message.contains("'1970-01-01 00:00:00") => {
                Self::unsuitable(
                    format!("{} (error {})", error.message, error.code),
                    "a TIMESTAMP begins one second later than this value, which is also the `op_ts` of snapshot rows: make \
                 the column a DATETIME, or write NULL instead",
                )
            }
            Error::Server(error) => match collision(&error.message) {
                Some(keys) => Self::KeyCollision(keys),
                None => Self::Refused { code: error.code, state: error.state, message: error.message },
            },
            Error::Io(IoError::Tls(error)) => Self::tls(&error),
            Error::Io(IoError::Io(error)) if error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()) => {
                Self::tls(&error)
            }
            Error::Io(IoError::Io(error)) => Self::Unavailable(error.to_string()),
            // A server that closes an idle connection sends a last packet out of order.
            Error::Driver(error @ (DriverError::ConnectionClosed | DriverError::PacketOutOfOrder)) => {
                Self::Unavailable(error.to_string())
            }
            Error::Driver(DriverError::NoClientSslFlagFromServer) => {
                Self::Client("the server does not offer TLS, which the connection URL requires".to_owned())
            }
            other => Self::Client(other.to_string()),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Client(error.to_string())
    }
}

impl Failure {
    fn tls(error: &(dyn std::error::Error + 'static)) -> Self {
        // The MySQL client takes no verifier of ours.
        let mut advice = TlsAdvice::SYSTEM;
        advice.accepts_listed = false;
        Self::Tls(advice.explain(error).map_or_else(|| error.to_string(), |refused| refused.to_string()))
    }

    pub(super) fn unsuitable(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Unsuitable { problem: problem.into(), remedy: remedy.into() }
    }

    pub(super) fn too_large(row_bytes: usize) -> Self {
        let problem = format!("a row of {row_bytes} bytes does not fit into a statement");
        Self::unsuitable(problem, "raise the server's `max_allowed_packet`")
    }

    pub(super) fn at(self, address: &Address) -> MySqlError {
        MySqlError { server: address.to_string(), failure: self }
    }

    /// Whether the cause goes away by itself.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable(_) | Self::ReadOnly | Self::NoHost(_) => true,
            Self::Fenced(error) => error.is_transient(),
            // A full disk, too many connections, or a lock.
            Self::Refused { code: 1021 | 1114 | 1040 | 1203 | 1226 | 1205, .. } => true,
            // A read-only or offline server, one that accepts nobody from this host, or an idle connection.
            Self::Refused { code: 1290 | 1792 | 1836 | 3032 | 1130 | 4031, .. } => true,
            // Connection errors, deadlocks and killed statements.
            Self::Refused { state, .. } => matches!(state.get(..2), Some("08" | "40" | "70")),
            _ => false,
        }
    }

    /// Whether a restart would fail in the same way. Rights, tables and the parent rows of foreign keys may appear later.
    pub(super) fn is_permanent(&self) -> bool {
        match self {
            Self::Unsuitable { .. } | Self::KeyCollision(_) => true,
            Self::Refused { code: 1451 | 1452, .. } => false,
            // Unknown or generated columns, invalid values and failed checks, whose SQLSTATE says nothing.
            Self::Refused { code: 1054 | 1265 | 1364 | 1366 | 1906 | 3105 | 3819 | 3988, .. } => true,
            Self::Refused { state, .. } => matches!(state.get(..2), Some("22" | "23")),
            _ => false,
        }
    }
}

impl MySqlError {
    pub(super) fn for_task(self) -> UserError {
        if self.failure.is_permanent() { SuppressRestarts::new(self).into() } else { self.into() }
    }
}
