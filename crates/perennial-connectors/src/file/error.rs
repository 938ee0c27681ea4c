//! What can be wrong with files.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use perennial::{SuppressRestarts, UserError};
use perennial_formats::{ColumnError, FormatError};

use super::BadRow;
use super::store::is_in_s3;
use crate::abbreviate::abbreviate_error;

/// Why a file could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The system refused.
    #[error("cannot {action} {}{}", path.display(), hint(path))]
    Io {
        /// What was tried, such as `read`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A bucket cannot be reached, or its server refused. The error names the file.
    #[cfg(feature = "s3")]
    #[error(transparent)]
    S3(io::Error),
    /// A pattern that matches nothing.
    #[error("no file matches {}{}", path.display(), hint(path))]
    NoMatch {
        /// The pattern.
        path: PathBuf,
    },
    /// A row that is not what it should be.
    #[error("{0}")]
    Row(BadRow),
    /// A file that cannot hold what the job reads.
    #[error("{} {problem}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// A compressed file that cannot be unpacked to its end.
    #[error("{} is damaged or cut off", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What was found.
        source: io::Error,
    },
    /// A record whose bucket is no directory below the sink's. No longer returned: such names are escaped.
    #[error("{problem}")]
    Bucket {
        /// What is wrong with it.
        problem: String,
    },
    /// A record that the format cannot write, such as a map with lists as keys in JSON.
    #[error("a record cannot be written")]
    Unwritable(#[source] UserError),
    /// Something that the format needs is not there, such as a schema registry.
    #[error(transparent)]
    Format(UserError),
    /// An output file that would be written over, or mistaken for the job's.
    #[error("{} is already there; remove it or choose another directory", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// The job went on after the checkpoint that is restored, and what it has written since would be written again.
    #[error(
        "{} has records from after checkpoint {checkpoint}, which would be written again; resume from a later \
         checkpoint or savepoint, or write into another directory", path.display()
    )]
    WrittenSince {
        /// The file.
        path: PathBuf,
        /// What is restored.
        checkpoint: u64,
    },
    /// A part in S3 that a checkpoint counts on.
    #[cfg(feature = "s3")]
    #[error(
        "the checkpoint refers to {}, which does not exist, and its upload is gone (S3 lifecycle rules remove \
         multipart uploads that stay incomplete for too long); resume from a later checkpoint or \
         savepoint", path.display()
    )]
    UploadLost {
        /// Where it would be by now.
        path: PathBuf,
    },
    /// A part that a checkpoint counts on.
    #[error(
        "the checkpoint refers to a part file that exists neither as {} nor as {}. Every TaskManager must see the \
         same output directory, with the files that the job left in it",
        pending.display(), finished.display()
    )]
    PartLost {
        /// Where it lay.
        pending: PathBuf,
        /// Where it would be by now.
        finished: PathBuf,
    },
}

impl FileError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }

    pub(super) fn columns(path: &Path, error: &ColumnError) -> Self {
        Self::Content { path: path.to_owned(), problem: format!("has columns that do not fit the record: {error}") }
    }

    /// Why the text of a file cannot be read on: the system refused, or what it gave cannot be unpacked.
    pub(super) fn reading(path: &Path, source: io::Error) -> Self {
        #[cfg(feature = "s3")]
        if is_of_s3(&source) {
            return Self::S3(source);
        }
        if let Some(error) = source.get_ref().and_then(|inner| inner.downcast_ref()) {
            return Self::columns(path, error);
        }
        let path = path.to_owned();
        if is_of_system(&source) { Self::Io { action: "read", path, source } } else { Self::Damaged { path, source } }
    }

    /// As what a task fails with: what only the user can change fails the job at once.
    pub(super) fn for_task(self) -> UserError {
        match self {
            // A record that its format cannot write.
            Self::Io { ref source, .. } if source.kind() == ErrorKind::InvalidData => {
                SuppressRestarts::new(self).into()
            }
            Self::Io { .. } | Self::NoMatch { .. } | Self::Bucket { .. } | Self::Format(_) => self.into(),
            #[cfg(feature = "s3")]
            Self::S3(ref source) if is_of_s3(source) || source.kind() != ErrorKind::InvalidData => self.into(),
            _ => SuppressRestarts::new(self).into(),
        }
    }
}

impl From<FormatError> for FileError {
    fn from(error: FormatError) -> Self {
        match error {
            FormatError::BadRecord(problem) => Self::Unwritable(abbreviate_error(problem)),
            FormatError::Unavailable(error) => Self::Format(error),
        }
    }
}

#[cfg(feature = "s3")]
fn is_of_s3(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<perennial_storage::s3::S3Error>())
}

/// Whether the system refused, or a server. Libraries that unpack files put such errors into their own.
fn is_of_system(error: &io::Error) -> bool {
    #[cfg(feature = "s3")]
    if is_of_s3(error) {
        return true;
    }
    let mut cause = error.get_ref().map(|inner| inner as &(dyn Error + 'static));
    while let Some(error) = cause {
        if error.downcast_ref::<io::Error>().is_some_and(is_of_system) {
            return true;
        }
        cause = error.source();
    }
    error.raw_os_error().is_some()
}

/// A relative path is looked up where the task runs, which surprises on a cluster.
fn hint(path: &Path) -> String {
    match std::env::current_dir() {
        Ok(directory) if path.is_relative() && !is_in_s3(path) => {
            format!(
                " (resolved from {}, the task's working directory; use an absolute path to avoid depending on that \
                 directory)",
                directory.display()
            )
        }
        _ => String::new(),
    }
}
