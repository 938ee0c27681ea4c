//! Why the Iceberg sink fails, and whether a restart can help.

use std::io;

use perennial::{SuppressRestarts, UserError};

#[derive(Debug, thiserror::Error)]
pub(super) enum IcebergError {
    /// The request may or may not have been applied.
    #[error("the Iceberg catalog failed to {action}: {problem}")]
    Unavailable { action: String, problem: String },
    #[error("the Iceberg catalog refused to {action} (status {status}): {message}")]
    Refused { action: String, status: u16, message: String },
    /// The job does not fit the table, or asks for something that the sink cannot do.
    #[error("cannot write to the Iceberg table `{table}`: {problem}")]
    Invalid { table: String, problem: String },
    /// The restore after the restart decides whether the job can continue.
    #[error("the Iceberg table `{0}` was dropped or replaced, or another instance of this job has committed to it")]
    Diverged(String),
    /// The writers load the table again after the restart.
    #[error("the Iceberg table `{table}` has changed since this checkpoint's files were begun: {problem}")]
    Outdated { table: String, problem: String },
    /// The sink has decided how its task ends.
    #[error(transparent)]
    Task(UserError),
    #[error("internal error: the sink is not open")]
    NotOpen,
    #[error("cannot {action} {location}")]
    Storage { action: &'static str, location: String, source: io::Error },
    #[error("cannot encode or decode an Iceberg manifest")]
    Avro(#[from] apache_avro::Error),
    #[error("cannot encode a Parquet file")]
    Parquet(#[from] parquet::errors::ParquetError),
    #[error("cannot get random numbers from the operating system")]
    Random(#[from] getrandom::Error),
}

impl IcebergError {
    pub(super) fn status(&self) -> Option<u16> {
        if let Self::Refused { status, .. } = self { Some(*status) } else { None }
    }

    /// Whether another writer was faster.
    pub(super) fn is_conflict(&self) -> bool {
        match self {
            // Older catalogs answer 400 after a commit to another branch, and all do after an upgrade of the format version.
            Self::Refused { status: 400, message, .. } => {
                ["sequence number", "first-row-id"].iter().any(|text| message.contains(text))
            }
            Self::Refused { status, .. } => *status == 409,
            // The next metadata file exists, or maintenance has deleted a file of the version that was loaded.
            Self::Storage { action, source, .. } => {
                matches!(
                    (*action, source.kind()),
                    ("create", io::ErrorKind::AlreadyExists) | ("read", io::ErrorKind::NotFound)
                )
            }
            _ => false,
        }
    }

    /// A missing right restarts the task, so that the job keeps its pending files until the right is granted.
    pub(super) fn for_task(self) -> UserError {
        match self {
            Self::Invalid { .. } => SuppressRestarts::new(self).into(),
            Self::Task(error) => error,
            _ => self.into(),
        }
    }
}
