//! The file that says what a checkpoint or savepoint consists of.
//!
//! ```text
//! {directory of the checkpoint}/_metadata
//! ```
//! One line of JSON says what the file is and the CRC-32 of the rest, which is [`CheckpointMetadata`] as JSON. The files of its
//! tasks are named relative to the directory, so that it can be moved; those of an incremental checkpoint relative to the one above.

use std::collections::HashSet;
use std::io;

use perennial_types::{CheckpointMetadata, StateFile};
use serde::{Deserialize, Serialize};

use crate::{Places, Run, StateFileError, StateFileReader, StateHeader, concurrently};

/// Name of the file.
pub const METADATA_FILE: &str = "_metadata";

/// Version that is written.
pub const METADATA_VERSION: u32 = 1;

const FORMAT: &str = "perennial-checkpoint";

/// Files that are checked at once. Each takes several round trips, while a job that is being upgraded does not run.
const CONCURRENT_CHECKS: usize = 32;

/// First line of the file.
#[derive(Serialize, Deserialize)]
struct Header {
    format: String,
    version: u32,
    crc: u32,
}

/// Why a directory is no checkpoint to start from.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// There is none.
    #[error("there is no checkpoint or savepoint at {location}: it has no file {METADATA_FILE}")]
    Missing {
        /// The directory.
        location: String,
    },
    /// The storage did not give it.
    #[error("the checkpoint metadata at {location} cannot be read: {source}")]
    Read {
        /// The directory.
        location: String,
        /// Why.
        source: io::Error,
    },
    /// Something else has this name.
    #[error("{location}/{METADATA_FILE} was not written by Perennial: its header is invalid")]
    NotOurs {
        /// The directory.
        location: String,
    },
    /// Written by a newer build.
    #[error(
        "the checkpoint metadata at {location} has version {version}, and this build reads version {METADATA_VERSION}; \
         use the newer release that wrote it"
    )]
    Version {
        /// The directory.
        location: String,
        /// The version it has.
        version: u32,
    },
    /// Not what was written.
    #[error("the checkpoint metadata at {location} is damaged: {problem}")]
    Damaged {
        /// The directory.
        location: String,
        /// What is wrong.
        problem: String,
    },
    /// A file it names is missing, cut short or damaged.
    #[error("the checkpoint files at {location} are incomplete: {source}")]
    Partial {
        /// The directory.
        location: String,
        /// Which file, and what is wrong with it.
        source: StateFileError,
    },
}

/// The metadata of a checkpoint with its encoded form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedMetadata {
    /// What it says.
    pub metadata: CheckpointMetadata,
    /// As JSON.
    pub encoded: Vec<u8>,
    /// CRC-32 of that.
    pub crc: u32,
}

/// The metadata of a checkpoint with its encoded form.
pub fn encode_metadata(metadata: CheckpointMetadata) -> io::Result<EncodedMetadata> {
    let encoded = serde_json::to_vec(&metadata)?;
    let crc = crc32fast::hash(&encoded);
    Ok(EncodedMetadata { metadata, encoded, crc })
}

/// What the file of this metadata holds, which is JSON.
pub fn metadata_file(encoded: &[u8]) -> io::Result<Vec<u8>> {
    let header = Header { format: FORMAT.to_owned(), version: METADATA_VERSION, crc: crc32fast::hash(encoded) };
    let mut file = serde_json::to_vec(&header)?;
    file.push(b'\n');
    file.extend_from_slice(encoded);
    Ok(file)
}

/// Writes the metadata of a checkpoint into its directory. When it returns without error it is durable. Writing it again does no
/// harm. Blocks.
pub fn write_metadata(
    places: &Places,
    location: &str,
    mut metadata: CheckpointMetadata,
) -> io::Result<EncodedMetadata> {
    let subtasks = metadata.vertices.iter_mut().flat_map(|vertex| &mut vertex.subtasks);
    let operators = subtasks.flat_map(|subtask| &mut subtask.operators);
    // Its files are in the directory. The cluster need not keep them for it.
    for file in operators.flat_map(|operator| &mut operator.keyed) {
        file.digest = None;
        file.inline = None;
        file.packed = None;
    }
    let metadata = encode_metadata(metadata)?;
    places.open(location)?.put(METADATA_FILE, &mut [metadata_file(&metadata.encoded)?].into_iter())?;
    Ok(metadata)
}

/// Reads the metadata of the checkpoint in this directory. Blocks.
pub fn read_metadata(places: &Places, location: &str) -> Result<EncodedMetadata, MetadataError> {
    let at = || location.to_owned();
    let storage = places.open(location).map_err(|source| MetadataError::Read { location: at(), source })?;
    let bytes = storage.get(METADATA_FILE, None).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => MetadataError::Missing { location: at() },
        _ => MetadataError::Read { location: at(), source },
    })?;
    let end = bytes.iter().position(|byte| *byte == b'\n');
    let (header, rest) = end.and_then(|end| bytes.split_at_checked(end + 1)).unwrap_or((&bytes, &[]));
    let header: Header = serde_json::from_slice(header).map_err(|_| MetadataError::NotOurs { location: at() })?;
    if header.format != FORMAT {
        return Err(MetadataError::NotOurs { location: at() });
    }
    if header.version != METADATA_VERSION {
        return Err(MetadataError::Version { location: at(), version: header.version });
    }
    let damaged = |problem: String| MetadataError::Damaged { location: at(), problem };
    if crc32fast::hash(rest) != header.crc {
        return Err(damaged(format!("its checksum is wrong (computed over {} bytes)", rest.len())));
    }
    let metadata = serde_json::from_slice(rest).map_err(|error| damaged(error.to_string()))?;
    Ok(EncodedMetadata { metadata, encoded: rest.to_vec(), crc: header.crc })
}

/// Makes sure that the files of a checkpoint are there and whole, as far as that shows without reading all of them: each has its
/// beginning and its end. What lies between is checked by who reads it. Returns what they say of the states in them. Blocks.
pub fn check_files(
    places: &Places,
    location: &str,
    metadata: &CheckpointMetadata,
) -> Result<Vec<StateHeader>, MetadataError> {
    let read = |source| MetadataError::Read { location: location.to_owned(), source };
    let partial = |source| MetadataError::Partial { location: location.to_owned(), source };
    let check = |file: &&StateFile| {
        let at = file.location(location);
        let (storage, name) = places.open_file(file, &at).map_err(read)?;
        if file.is_run() {
            return Run::check(&*storage, name, file.bytes).map(|()| Vec::new()).map_err(partial);
        }
        Ok(StateFileReader::open(storage, name, file.bytes).map_err(partial)?.header().states.clone())
    };
    Ok(concurrently(&Vec::from_iter(files(metadata)), CONCURRENT_CHECKS, &check)?.concat())
}

/// The files of a checkpoint, each once.
pub(crate) fn files(metadata: &CheckpointMetadata) -> impl Iterator<Item = &StateFile> {
    let subtasks = metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks);
    subtasks.flat_map(|subtask| {
        // The operators of a subtask share its state file.
        let mut seen = HashSet::new();
        subtask.operators.iter().flat_map(|operator| &operator.keyed).filter(move |file| seen.insert(&file.name))
    })
}

#[cfg(test)]
mod tests {
    use perennial_types::{CheckpointId, JobId, OperatorId, OperatorSnapshot, SnapshotKind, TaskSnapshot};
    use perennial_types::{FileDigest, VertexId, VertexSnapshot};

    use super::*;

    /// Answers only when two requests are waiting.
    #[derive(Default)]
    struct Rendezvous(std::sync::Mutex<usize>, std::sync::Condvar);

    impl crate::ClusterFiles for Rendezvous {
        fn metadata(&self, _: &str) -> io::Result<Vec<u8>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn get(&self, _: FileDigest, _: Option<std::ops::Range<u64>>) -> io::Result<Vec<u8>> {
            let mut requests = self.0.lock().unwrap();
            *requests += 1;
            self.1.notify_all();
            let limit = std::time::Duration::from_secs(60);
            let (requests, _) = self.1.wait_timeout_while(requests, limit, |requests| *requests < 2).unwrap();
            Err(io::Error::other(format!("{requests} at once")))
        }

        fn put(&self, _: Vec<u8>) -> io::Result<FileDigest> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[test]
    fn files_are_checked_concurrently() {
        let mut metadata = metadata(&[("a", 4096), ("b", 4096)]);
        for operator in &mut metadata.vertices[0].subtasks[0].operators {
            operator.keyed[0].digest = Some(FileDigest::from_bytes([1; 32]));
        }
        let places = Places::default().with_cluster(Rendezvous::default());
        let error = check_files(&places, "cluster:/job/chk-3", &metadata).unwrap_err();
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
    fn metadata_says_what_it_is_and_is_read_as_it_was_written_wherever_it_was_moved() {
        let directory = tempfile::tempdir().unwrap();
        let (old, new) = (directory.path().join("old/place"), directory.path().join("new"));
        let location = format!("file://{}", old.display());
        for _ in 0..2 {
            let written = write_metadata(&Places::default(), &location, metadata(&[])).unwrap();
            assert_eq!(read_metadata(&Places::default(), &location).unwrap(), written);
        }
        let text = std::fs::read_to_string(old.join("_metadata")).unwrap();
        let (header, rest) = text.split_once('\n').unwrap();
        let crc = crc32fast::hash(rest.as_bytes());
        assert_eq!(header, format!(r#"{{"format":"perennial-checkpoint","version":1,"crc":{crc}}}"#));
        std::fs::rename(old, &new).unwrap();
        assert_eq!(read_metadata(&Places::default(), &new.display().to_string()).unwrap().metadata, metadata(&[]));
    }

    #[test]
    fn what_is_no_checkpoint_is_refused_with_the_reason() {
        let directory = tempfile::tempdir().unwrap();
        let location = directory.path().display().to_string();
        let refused = |bytes: &[u8]| {
            std::fs::write(directory.path().join("_metadata"), bytes).unwrap();
            read_metadata(&Places::default(), &location).unwrap_err()
        };
        let missing = read_metadata(&Places::default(), &location).unwrap_err();
        assert!(matches!(missing, MetadataError::Missing { .. }), "{missing}");
        for other in [&b""[..], b"{}", b"\xffFLINK", b"{\"format\":\"flink\",\"version\":4,\"crc\":0}\n"] {
            let error = refused(other);
            assert!(matches!(error, MetadataError::NotOurs { .. }), "{error}");
        }
        let error = refused(b"{\"format\":\"perennial-checkpoint\",\"version\":2,\"crc\":0}\n{}");
        assert!(error.to_string().contains("version 2") && error.to_string().contains("newer release"), "{error}");
        write_metadata(&Places::default(), &location, metadata(&[])).unwrap();
        let whole = std::fs::read(directory.path().join("_metadata")).unwrap();
        for cut in [whole.len() - 1, whole.len() / 2] {
            let error = refused(&whole[..cut]);
            assert!(matches!(error, MetadataError::Damaged { .. } | MetadataError::NotOurs { .. }), "{error}");
        }
        let mut flipped = whole.clone();
        *flipped.last_mut().unwrap() ^= 1;
        assert!(refused(&flipped).to_string().contains("checksum"));
    }

    #[test]
    fn a_file_that_is_missing_or_cut_short_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let location = directory.path().display().to_string();
        let named = metadata(&[("count.state", 100)]);
        let error = check_files(&Places::default(), &location, &named).unwrap_err().to_string();
        assert!(error.contains("count.state") && error.contains("are incomplete"), "{error}");
        std::fs::write(directory.path().join("count.state"), [0; 50]).unwrap();
        let error = check_files(&Places::default(), &location, &named).unwrap_err().to_string();
        assert!(error.contains("count.state"), "{error}");
        assert!(check_files(&Places::default(), &location, &metadata(&[])).is_ok());
    }
}
