//! Which files of a job's checkpoints are to stay. The rest of them is found by looking, and deleted.
//!
//! After a checkpoint, whatever has its number or a lower one and is neither kept nor named by what is kept will not be needed any more: no
//! task builds on a file that the newest checkpoint does not name. Shared files so go with the last checkpoint that names them.

use std::collections::BTreeSet;
use std::io;

use perennial_types::{CLUSTER_MARK, CheckpointId, CheckpointMetadata, ClusterId, SHARED_DIRECTORY};

use crate::{MetadataError, Places, Storage, read_metadata};

/// The files of a job's checkpoints that are to stay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Kept {
    /// Completed and retained, and in flight.
    pub checkpoints: BTreeSet<CheckpointId>,
    /// Names of the shared files of those that are completed.
    pub shared: BTreeSet<String>,
    /// The newest that is completed; 0 before. Of a job that has ended the highest number there is.
    pub newest: CheckpointId,
}

/// A directory in which names have a meaning.
#[derive(Debug, Clone, Copy)]
enum Directory {
    /// That of a job.
    Job,
    /// That of its shared files.
    Shared,
}

impl Kept {
    /// Whether something in the directory of a job will not be needed any more, by its name. What has no number stays.
    fn is_orphan(&self, directory: Directory, name: &str) -> bool {
        // What was never finished is called after what it should have been.
        let name = name.strip_suffix(".tmp").unwrap_or(name);
        let (number, is_kept) = match directory {
            Directory::Job => (name.strip_prefix("chk-"), None),
            Directory::Shared => {
                let number = name.strip_suffix(".state").and_then(|name| name.rsplit_once('-'));
                (number.map(|(_, number)| number), Some(self.shared.contains(name)))
            }
        };
        let Some(number) = number.and_then(|number| number.parse().ok()).map(CheckpointId) else { return false };
        number <= self.newest && !is_kept.unwrap_or_else(|| self.checkpoints.contains(&number))
    }

    /// Deletes what is not kept in the directory of a job's checkpoints; of a job that has ended also the directory, if nothing is left in
    /// it. Blocks.
    pub fn delete_orphans(&self, storage: &dyn Storage) -> io::Result<()> {
        for (below, path) in [(Directory::Job, ""), (Directory::Shared, SHARED_DIRECTORY)] {
            for name in storage.list(path)?.into_iter().filter(|name| self.is_orphan(below, name)) {
                storage.delete_all(&if path.is_empty() { name } else { format!("{path}/{name}") })?;
            }
        }
        let is_empty = |names: Vec<String>| names.iter().all(|name| is_mark(name) || name == SHARED_DIRECTORY);
        let has_ended = self.newest == CheckpointId(u64::MAX);
        if has_ended && storage.list(SHARED_DIRECTORY)?.is_empty() && is_empty(storage.list("")?) {
            storage.delete_all("")?;
        }
        Ok(())
    }
}

/// Deletes a checkpoint or savepoint that is not in the directory of its job: one that was claimed, or never finished. Shared files that no
/// checkpoint beside it names go with it. Blocks.
pub fn delete_checkpoint(places: &Places, location: &str) -> io::Result<()> {
    let location = location.trim_end_matches('/');
    if let (Ok(own), Some((above, name))) = (read_metadata(places, location), location.rsplit_once('/')) {
        let mut shared = shared_names(&own.metadata);
        if !shared.is_empty() {
            let storage = places.open(above)?;
            let others = storage.list("")?.into_iter().filter(|other| other != name && other.starts_with("chk-"));
            for other in others {
                match read_metadata(places, &format!("{above}/{other}")) {
                    Ok(other) => shared_names(&other.metadata).iter().for_each(|name| _ = shared.remove(name)),
                    Err(MetadataError::Missing { .. }) => {}
                    // It may need any of them.
                    Err(error) => return Err(io::Error::other(error)),
                }
            }
            for name in shared {
                storage.delete_all(&format!("{SHARED_DIRECTORY}/{name}"))?;
            }
        }
    }
    // Last: it says what else there is to delete.
    places.open(location)?.delete_all("")
}

/// Names of the shared files of a checkpoint.
pub fn shared_names(metadata: &CheckpointMetadata) -> BTreeSet<String> {
    let subtasks = metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks);
    let files = subtasks.flat_map(|subtask| &subtask.operators).flat_map(|operator| &operator.keyed);
    files.filter(|file| file.shared).map(|file| file.name.clone()).collect()
}

/// Whether a name in the directory of a job is that of the mark of its cluster.
pub fn is_mark(name: &str) -> bool {
    name.strip_prefix(CLUSTER_MARK).is_some_and(|id| id.parse::<ClusterId>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_checkpoint_needs_is_known_by_its_number() {
        let kept = Kept {
            checkpoints: [4, 7, 8].map(CheckpointId).into(),
            shared: ["v-0-0-2.state", "v-0-0-7.state"].map(str::to_owned).into(),
            newest: CheckpointId(7),
        };
        let orphans = |below, names: &[&str]| -> Vec<String> {
            names.iter().filter(|name| kept.is_orphan(below, name)).map(|name| (*name).to_owned()).collect()
        };
        let job =
            ["chk-3", "chk-4", "chk-6", "chk-7", "chk-8", "chk-9", "chk-", "shared", "notes", "chk-5.tmp", "chk-x"];
        assert_eq!(orphans(Directory::Job, &job), ["chk-3", "chk-6", "chk-5.tmp"]);
        let shared =
            ["v-0-0-1.state", "v-0-0-2.state", "v-0-0-7.state", "v-1-0-7.state.tmp", "v-0-0-8.state", "README"];
        assert_eq!(orphans(Directory::Shared, &shared), ["v-0-0-1.state", "v-1-0-7.state.tmp"]);
    }
}
