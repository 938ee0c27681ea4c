//! The errors of change capture, by what follows from them.

use perennial::UserError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CdcError {
    /// The reader reconnects for some time, and then the task restarts. Submission ignores it: tasks may reach what the client cannot.
    #[error(transparent)]
    Unavailable(UserError),
    /// The server rejects the login or a statement. A source with state restarts, since rights may return; a new one fails permanently.
    #[error(transparent)]
    Refused(UserError),
    /// Settings or definitions are unsuitable. The job fails permanently, but its state stays valid.
    #[error("{problem}; {remedy}")]
    Setup { problem: String, remedy: String },
    /// Changes are missing or unreadable. The job fails permanently.
    #[error("{0}; to read the whole table again, empty the job's sinks and start it without state")]
    Gap(String),
    /// Rows were removed without a change for each. The job fails permanently.
    #[error(
        "{0}, and the database's log does not say which rows were removed; empty the job's sinks and start it without \
         state, or keep those rows in the results with 'debezium.skipped.operations' = 't' (in Rust, `skip_truncates`)"
    )]
    Truncated(String),
    /// Rows were added or changed without a change for each. The job fails permanently.
    #[cfg(feature = "postgres-cdc")]
    #[error(
        "{0}, and the database's log does not have the affected rows; empty the job's sinks and start it without \
         state, or accept the difference with 'debezium.skipped.operations' = 't' and allow-non-restored-state (in \
         Rust, `skip_truncates`)"
    )]
    Unlogged(String),
}

impl CdcError {
    pub(crate) fn unavailable(error: impl Into<UserError>) -> Self {
        Self::Unavailable(error.into())
    }

    pub(crate) fn setup(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Setup { problem: problem.into(), remedy: remedy.into() }
    }
}

impl From<std::io::Error> for CdcError {
    fn from(error: std::io::Error) -> Self {
        Self::unavailable(error)
    }
}
