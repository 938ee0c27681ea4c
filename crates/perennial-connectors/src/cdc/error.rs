//! The errors of change capture, by what follows from them. In upsert mode, most permanent failures start a repair instead.

use perennial::UserError;

use super::TableId;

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
    /// No table has the name. The job fails permanently, unless the table may be about to return.
    #[error("{0}")]
    NoTable(String),
    /// The server does not have the log that the job has read, and may be the wrong one. The job fails permanently, but its state stays
    /// valid.
    #[error("{0} (in upsert mode, 'scan.changed-server' = 'repair' accepts this server)")]
    OtherServer(Box<CdcError>),
    /// Changes are missing or unreadable. The job fails permanently.
    #[error("{0}; to read the whole table again, empty the job's sinks and start it without state")]
    Gap(String),
    /// Rows were removed without a change for each. The job fails permanently.
    #[error(
        "{0}, and the database's log does not say which rows were removed; empty the job's sinks and start it without \
         state, or keep those rows in the results with 'debezium.skipped.operations' = 't' (in Rust, `skip_truncates`)"
    )]
    Truncated(String),
    /// A statement may have added or changed rows without a change for each. The table is verified, or in upsert mode repaired.
    #[error("{0}")]
    Doubt(String),
    /// The sinks would differ from the table, and the job does not accept that. It fails permanently, but its state stays valid.
    #[error(transparent)]
    Inexact(UserError),
    /// The error concerns only one of the reader's tables.
    #[error("{1}")]
    InTable(Box<TableId>, Box<CdcError>),
}

/// Assigns an error to a table.
pub(crate) trait InTable<T> {
    fn in_table(self, table: &TableId) -> Result<T, CdcError>;
}

impl<T> InTable<T> for Result<T, CdcError> {
    fn in_table(self, table: &TableId) -> Self {
        self.map_err(|error| match error {
            CdcError::InTable(..) => error,
            _ => CdcError::InTable(Box::new(table.clone()), Box::new(error)),
        })
    }
}

impl CdcError {
    pub(crate) fn unavailable(error: impl Into<UserError>) -> Self {
        Self::Unavailable(error.into())
    }

    pub(crate) fn setup(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Setup { problem: problem.into(), remedy: remedy.into() }
    }

    pub(crate) fn of_other_server(self) -> Self {
        Self::OtherServer(Box::new(self))
    }

    /// The table that it concerns, or `None` for all tables, and the error itself.
    pub(crate) fn split(self) -> (Option<TableId>, Self) {
        match self {
            Self::InTable(table, error) => (Some(*table), *error),
            error => (None, error),
        }
    }

    /// Why changes are missing, without the remedy.
    pub(super) fn gap(&self) -> Option<&str> {
        match self {
            Self::Gap(problem) | Self::Truncated(problem) | Self::Doubt(problem) => Some(problem),
            _ => None,
        }
    }
}

impl From<std::io::Error> for CdcError {
    fn from(error: std::io::Error) -> Self {
        Self::unavailable(error)
    }
}
