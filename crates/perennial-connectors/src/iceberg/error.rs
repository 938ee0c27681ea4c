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

    /// Whether another writer was faster. Older catalogs answer 400 if that writer has committed to another branch.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Self::Refused { status, message, .. } if *status == 409 || (*status == 400 && message.contains("sequence number")))
    }

    /// A missing right restarts the task, so that the job keeps its pending files until the right is granted.
    pub(super) fn for_task(self) -> UserError {
        if matches!(self, Self::Invalid { .. }) { SuppressRestarts::new(self).into() } else { self.into() }
    }
}
