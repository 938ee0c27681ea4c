//! Garbage collection in external storage.
//!
//! No task builds on a file that the newest checkpoint does not name. So a file with that checkpoint's number or a lower one is garbage
//! unless a retained checkpoint names it, and a shared file is deleted with the last checkpoint that names it.

use std::collections::BTreeSet;
use std::io;

use perennial_types::{
    CLUSTER_MARK, CheckpointId, CheckpointMetadata, ClusterId, Location, SHARED_DIRECTORY, StateFile,
};

use crate::{MetadataError, Storage, StorageResolver, read_metadata};

/// The files of a job's checkpoints that are no garbage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RetainedFiles {
    /// The retained checkpoints, and those in flight.
    pub checkpoints: BTreeSet<CheckpointId>,
    /// The names of the shared files of the retained checkpoints.
    pub shared: BTreeSet<String>,
    /// The newest completed checkpoint: 0 before the first, and `u64::MAX` once the job has ended.
    pub newest: CheckpointId,
}

/// The name that an unfinished file would have got.
fn final_name(name: &str) -> &str {
    name.strip_suffix(".tmp").unwrap_or(name)
}

impl RetainedFiles {
    fn is_orphaned_checkpoint(&self, name: &str) -> bool {
        CheckpointId::from_directory_name(final_name(name))
            .is_some_and(|id| id <= self.newest && !self.checkpoints.contains(&id))
    }

    fn is_orphaned_shared_file(&self, name: &str) -> bool {
        let name = final_name(name);
        StateFile::checkpoint_of(name).is_some_and(|id| id <= self.newest && !self.shared.contains(name))
    }

    /// Deletes the garbage in the directory of a job, and the directory of an ended job if nothing is left. Unknown names stay.
    pub fn delete_orphans(&self, storage: &dyn Storage) -> io::Result<()> {
        for name in storage.list("")?.iter().filter(|name| self.is_orphaned_checkpoint(name)) {
            storage.delete_all(name)?;
        }
        for name in storage.list(SHARED_DIRECTORY)?.iter().filter(|name| self.is_orphaned_shared_file(name)) {
            storage.delete_all(&format!("{SHARED_DIRECTORY}/{name}"))?;
        }
        let is_empty =
            |names: Vec<String>| names.iter().all(|name| marker_owner(name).is_some() || name == SHARED_DIRECTORY);
        let has_ended = self.newest == CheckpointId(u64::MAX);
        if has_ended && storage.list(SHARED_DIRECTORY)?.is_empty() && is_empty(storage.list("")?) {
            storage.delete_all("")?;
        }
        Ok(())
    }
}

/// Deletes a claimed or unfinished checkpoint or savepoint, and its shared files that no checkpoint beside it names.
pub fn delete_checkpoint(resolver: &StorageResolver, location: &Location) -> io::Result<()> {
    let mut shared = read_metadata(resolver, location).map(|own| shared_names(&own.metadata)).unwrap_or_default();
    if !shared.is_empty() {
        let parent = location.parent();
        let storage = resolver.open(&parent)?;
        // A copy such as `chk-7-backup` needs its shared files too.
        for other in storage.list("")?.iter().filter(|name| *name != location.name() && name.starts_with("chk-")) {
            match read_metadata(resolver, &parent.join(other)) {
                Ok(other) => shared = &shared - &shared_names(&other.metadata),
                Err(MetadataError::Missing { .. }) => {}
                // That checkpoint may need any of the files.
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        for name in shared {
            storage.delete_all(&format!("{SHARED_DIRECTORY}/{name}"))?;
        }
    }
    // The metadata goes last, because a retry needs it.
    resolver.open(&location.trimmed())?.delete_all("")
}

/// The names of the shared files of a checkpoint.
pub fn shared_names(metadata: &CheckpointMetadata) -> BTreeSet<String> {
    metadata.files().filter(|file| file.shared).map(|file| file.name.clone()).collect()
}

/// The cluster that owns a job's directory, if this name in it is that of a marker.
pub fn marker_owner(name: &str) -> Option<ClusterId> {
    name.strip_prefix(CLUSTER_MARK)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_checkpoint_needs_is_known_by_its_number() {
        let retained = RetainedFiles {
            checkpoints: [4, 7, 8].map(CheckpointId).into(),
            shared: ["v-0-0-2.state", "v-0-0-7.state"].map(str::to_owned).into(),
            newest: CheckpointId(7),
        };
        let orphans = |is_orphan: fn(&RetainedFiles, &str) -> bool, names: &[&str]| -> Vec<String> {
            names.iter().filter(|name| is_orphan(&retained, name)).map(|name| (*name).to_owned()).collect()
        };
        let job =
            ["chk-3", "chk-4", "chk-6", "chk-7", "chk-8", "chk-9", "chk-", "shared", "notes", "chk-5.tmp", "chk-x"];
        assert_eq!(orphans(RetainedFiles::is_orphaned_checkpoint, &job), ["chk-3", "chk-6", "chk-5.tmp"]);
        let shared =
            ["v-0-0-1.state", "v-0-0-2.state", "v-0-0-7.state", "v-1-0-7.state.tmp", "v-0-0-8.state", "README"];
        assert_eq!(orphans(RetainedFiles::is_orphaned_shared_file, &shared), ["v-0-0-1.state", "v-1-0-7.state.tmp"]);
    }
}
