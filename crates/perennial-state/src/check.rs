//! Checks that a checkpoint has all its files.

use std::collections::HashSet;
use std::io;

use perennial_storage::{FileReader, MetadataError, StorageResolver, concurrently};
use perennial_types::{CheckpointMetadata, Location, StateFile};

use crate::{Run, StateFileError, StateFileReader, StateHeader};

/// Files that are checked at once. Each takes several round trips, while a job that is being upgraded does not run.
const CONCURRENT_CHECKS: usize = 32;

/// Checks the start and the end of each file of a checkpoint; readers verify the rest. Returns the headers of the states. Blocks.
pub fn check_files(
    resolver: &StorageResolver,
    location: &Location,
    metadata: &CheckpointMetadata,
) -> Result<Vec<StateHeader>, MetadataError> {
    let unreadable = |source| MetadataError::Read { location: location.clone(), source };
    let partial = |error| MetadataError::Partial {
        location: location.clone(),
        is_lost: is_lost(&error),
        source: Box::new(error),
    };
    let check = |file: &&StateFile| {
        let reader = FileReader::open(resolver, file, &file.location(location)).map_err(unreadable)?;
        if file.is_run() {
            return Run::check(&reader, file.bytes).map(|()| Vec::new()).map_err(partial);
        }
        Ok(StateFileReader::open(reader, file.bytes).map_err(partial)?.header().states.clone())
    };
    let mut files = Vec::new();
    for subtask in metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks) {
        // The operators of a subtask share its state file.
        let mut seen = HashSet::new();
        files.extend(
            subtask.operators.iter().flat_map(|operator| &operator.keyed).filter(|file| seen.insert(&file.name)),
        );
    }
    Ok(concurrently(&files, CONCURRENT_CHECKS, &check)?.concat())
}

fn is_lost(error: &StateFileError) -> bool {
    match error {
        StateFileError::Read(source) => matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof),
        StateFileError::Version { .. } | StateFileError::Newer { .. } => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use perennial_storage::ClusterFiles;
    use perennial_types::{CheckpointId, JobId, OperatorId, OperatorSnapshot, SnapshotKind, TaskSnapshot};
    use perennial_types::{FileDigest, VertexId, VertexSnapshot};

    use super::*;

    /// Answers only when two requests are waiting.
    #[derive(Default)]
    struct Rendezvous(std::sync::Mutex<usize>, std::sync::Condvar);

    impl ClusterFiles for Rendezvous {
        fn get(&self, _: FileDigest, _: Option<std::ops::Range<u64>>) -> io::Result<Vec<u8>> {
            let mut requests = self.0.lock().unwrap();
            *requests += 1;
            self.1.notify_all();
            let limit = std::time::Duration::from_secs(60);
            let (requests, _) = self.1.wait_timeout_while(requests, limit, |requests| *requests < 2).unwrap();
            Err(io::Error::other(format!("{requests} at once")))
        }
    }

    #[test]
    fn files_are_checked_concurrently() {
        let mut metadata = metadata(&[("a", 4096), ("b", 4096)]);
        for operator in &mut metadata.vertices[0].subtasks[0].operators {
            operator.keyed[0].digest = Some(FileDigest::from_bytes([1; 32]));
        }
        let resolver = StorageResolver::default().with_cluster(Rendezvous::default());
        let error = check_files(&resolver, &"cluster:/job/chk-3".into(), &metadata).unwrap_err();
        assert!(format!("{error:?}").contains("2 at once"), "{error:?}");
    }

    fn metadata(files: &[(&str, u64)]) -> CheckpointMetadata {
        let operators = files.iter().map(|(name, bytes)| OperatorSnapshot {
            operator: OperatorId::of_uid(name),
            keyed: vec![StateFile {
                name: (*name).to_owned(),
                shared: false,
                bytes: *bytes,
                crc: 0,
                key_groups: None,
                digest: None,
                inline: None,
                packed: None,
            }],
            list: Vec::new(),
            union_list: Vec::new(),
            broadcast: None,
        });
        let subtask = TaskSnapshot { operators: operators.collect(), ..TaskSnapshot::default() };
        let (vertex, name) = (VertexId::from_bytes([1; 16]), "count".to_owned());
        let vertex =
            VertexSnapshot { vertex, name, operators: Vec::new(), max_parallelism: 128, subtasks: vec![subtask] };
        let (job, kind) = (JobId::from_bytes([7; 16]), SnapshotKind::Savepoint);
        CheckpointMetadata {
            job,
            checkpoint: CheckpointId(3),
            kind,
            at_ms: 9,
            vertices: vec![vertex],
            counts: Default::default(),
            output: None,
        }
    }

    #[test]
    fn a_file_that_is_missing_or_cut_short_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let location = Location::new(directory.path().to_string_lossy());
        let named = metadata(&[("count.state", 100)]);
        let error = check_files(&StorageResolver::default(), &location, &named).unwrap_err().to_string();
        assert!(error.contains("count.state") && error.contains("are incomplete"), "{error}");
        std::fs::write(directory.path().join("count.state"), [0; 50]).unwrap();
        let error = check_files(&StorageResolver::default(), &location, &named).unwrap_err().to_string();
        assert!(error.contains("count.state"), "{error}");
        assert!(check_files(&StorageResolver::default(), &location, &metadata(&[])).is_ok());
    }
}
