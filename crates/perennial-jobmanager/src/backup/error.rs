//! Why a backup was not written or restored.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use perennial_meta::{ConfigError, OpenError};
use perennial_rpc::group::GroupError;
use perennial_types::{ClusterId, error_chain};
use tracing::warn;

/// Why a backup was not written, read or restored. Each message includes the next step.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The cluster gave no metadata snapshot.
    #[error(transparent)]
    Cluster(#[from] GroupError),
    /// The cluster did not deliver a file intact.
    #[error("cannot read {what} from the cluster; `perennial status` shows whether files are lost")]
    Download {
        /// What the file belongs to.
        what: String,
        /// The cause.
        source: io::Error,
    },
    /// The backup directory cannot be read or written.
    #[error(transparent)]
    Storage(#[from] io::Error),
    /// The backup directory belongs to another cluster.
    #[error(
        "the backup directory belongs to cluster {owner}, but the cluster being backed up is {this}; use another \
         directory, or delete {marker} to let this cluster take over and prune the backups there"
    )]
    Foreign {
        /// The file that names the owner.
        marker: String,
        /// What it says.
        owner: String,
        /// The cluster that is backed up.
        this: ClusterId,
    },
    /// Another process holds the lock, or has taken it over.
    #[error("another backup is being written to this directory; try again when it has finished")]
    Locked,
    /// There is no backup at this location.
    #[error("there is no backup at {0}; `perennial backup list DIR` shows the backups of a directory")]
    NotFound(String),
    /// A file of a backup is missing or has changed.
    #[error(
        "the backup is damaged: {path} {problem}; use another backup from `perennial backup list`, or, if the cluster \
         still runs, delete this file and create a new backup"
    )]
    Damaged {
        /// The file.
        path: String,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// The backup exists, but the cluster could not deliver all of its files.
    #[error(
        "the backup is incomplete: it lacks files of {}; for a complete backup, dispose of the savepoints or \
         checkpoints that `perennial status` reports as lost and back up again. To restore now, use an older \
         `backup-N.manifest`, or leave out what is damaged with `perennial backup restore --skip-damaged`", .0.join(", ")
    )]
    Incomplete(Vec<String>),
    /// The manifest at this path has an unknown version.
    #[error("{0} was written by a newer version of Perennial; use that version to read it")]
    Newer(String),
    /// A restore would overwrite data in this directory.
    #[error("{} already contains JobManager data; restore into an empty directory", .0.display())]
    NotEmpty(PathBuf),
    /// A restore into this data directory has begun and not finished.
    #[error("a restore into {} is running or was interrupted; wait for it, or restore again", .0.display())]
    Unfinished(PathBuf),
    /// A restored file cannot be written.
    #[error("cannot write {}", path.display())]
    Write {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The options do not describe a JobManager group.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The metadata cannot be restored.
    #[error(transparent)]
    Meta(#[from] OpenError),
    /// The transfer was cancelled.
    #[error("the operation was interrupted; existing backups are unchanged")]
    Cancelled,
}

/// What to do about an artifact or state file that is lost or damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnDamage {
    /// Stop with an error.
    Fail,
    /// Log it and continue without it.
    Skip,
}

impl OnDamage {
    /// Records a failed download in `missing`, if it may be skipped.
    pub(super) fn tolerate<T>(
        self,
        result: Result<T, BackupError>,
        missing: &mut BTreeSet<String>,
    ) -> Result<Option<T>, BackupError> {
        match result {
            Err(BackupError::Download { what, source }) if self == Self::Skip => {
                warn!(
                    what,
                    error = error_chain(&source),
                    "a file is left out of the backup, because it cannot be \
                    read from the cluster"
                );
                missing.insert(what);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
