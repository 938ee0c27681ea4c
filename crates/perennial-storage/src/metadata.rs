//! The file that says what a checkpoint or savepoint consists of.
//!
//! ```text
//! {directory of the checkpoint}/_metadata
//! ```
//! One line of JSON says what the file is and the CRC-32 of the rest, which is [`CheckpointMetadata`] as JSON. The files of its
//! tasks are named relative to the directory, so that it can be moved; those of an incremental checkpoint relative to the one above.

use std::io;

use perennial_types::{CheckpointMetadata, Location, PreparedOutput};
use serde::{Deserialize, Serialize};

use crate::StorageResolver;

/// Name of the file.
pub const METADATA_FILE: &str = "_metadata";

/// Version that is written.
const METADATA_VERSION: u32 = 1;

const FORMAT: &str = "perennial-checkpoint";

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
        location: Location,
    },
    /// The storage did not give it.
    #[error("the checkpoint metadata at {location} cannot be read: {source}")]
    Read {
        /// The directory.
        location: Location,
        /// Why.
        source: io::Error,
    },
    /// Something else has this name.
    #[error("{location}/{METADATA_FILE} was not written by Perennial: its header is invalid")]
    NotOurs {
        /// The directory.
        location: Location,
    },
    /// Written by a newer build.
    #[error(
        "the checkpoint metadata at {location} has version {version}, and this build reads version {METADATA_VERSION}; \
         use the newer release that wrote it"
    )]
    Version {
        /// The directory.
        location: Location,
        /// The version it has.
        version: u32,
    },
    /// Not what was written.
    #[error("the checkpoint metadata at {location} is damaged: {problem}")]
    Damaged {
        /// The directory.
        location: Location,
        /// What is wrong.
        problem: String,
    },
    /// A file it names is missing, cut short or damaged.
    #[error("the checkpoint files at {location} are incomplete: {source}")]
    Partial {
        /// The directory.
        location: Location,
        /// Which file, and what is wrong with it.
        source: Box<dyn std::error::Error + Send + Sync>,
        /// False if the file may be intact: its storage failed, or a newer release wrote it.
        is_lost: bool,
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

/// The directory of a checkpoint, given that directory or its metadata file.
pub fn checkpoint_directory(location: &Location) -> Location {
    if location.name() == METADATA_FILE { location.parent() } else { location.clone() }
}

/// Writes the metadata of a checkpoint durably into its external directory. Idempotent.
pub fn write_metadata(
    resolver: &StorageResolver,
    location: &Location,
    mut metadata: CheckpointMetadata,
) -> io::Result<EncodedMetadata> {
    // The files are in the directory, so the cluster need not retain them.
    for file in metadata.files_mut() {
        file.digest = None;
        file.inline = None;
        file.packed = None;
    }
    let metadata = encode_metadata(metadata)?;
    let header =
        serde_json::to_vec(&Header { format: FORMAT.to_owned(), version: METADATA_VERSION, crc: metadata.crc })?;
    resolver.open(location)?.put(METADATA_FILE, &mut [header, b"\n".into(), metadata.encoded.clone()].into_iter())?;
    Ok(metadata)
}

/// Reads the metadata of the checkpoint in this directory.
pub fn read_metadata(resolver: &StorageResolver, location: &Location) -> Result<EncodedMetadata, MetadataError> {
    let unreadable = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => MetadataError::Missing { location: location.clone() },
        _ => MetadataError::Read { location: location.clone(), source },
    };
    let encoded = if location.is_cluster() {
        resolver.cluster().and_then(|cluster| cluster.metadata(location)).map_err(unreadable)?
    } else {
        let storage =
            resolver.open(location).map_err(|source| MetadataError::Read { location: location.clone(), source })?;
        without_header(&storage.get(METADATA_FILE, None).map_err(unreadable)?, location.clone())?.to_vec()
    };
    let metadata = serde_json::from_slice(&encoded)
        .map_err(|error| MetadataError::Damaged { location: location.clone(), problem: error.to_string() })?;
    Ok(EncodedMetadata { metadata, crc: crc32fast::hash(&encoded), encoded })
}

/// Verifies the header of a metadata file, and returns the rest.
fn without_header(file: &[u8], location: Location) -> Result<&[u8], MetadataError> {
    let end = file.iter().position(|byte| *byte == b'\n');
    let (header, rest) = end.and_then(|end| file.split_at_checked(end + 1)).unwrap_or((file, &[]));
    match serde_json::from_slice::<Header>(header).ok().filter(|header| header.format == FORMAT) {
        None => Err(MetadataError::NotOurs { location }),
        Some(Header { version, .. }) if version != METADATA_VERSION => {
            Err(MetadataError::Version { location, version })
        }
        Some(Header { crc, .. }) if crc != crc32fast::hash(rest) => {
            let problem = format!("its checksum is wrong (computed over {} bytes)", rest.len());
            Err(MetadataError::Damaged { location, problem })
        }
        Some(_) => Ok(rest),
    }
}

/// Records in the metadata of a savepoint what has become of its output.
pub fn record_output(resolver: &StorageResolver, savepoint: &Location, output: PreparedOutput) -> io::Result<()> {
    let found = read_metadata(resolver, savepoint).map_err(io::Error::other)?.metadata;
    write_metadata(resolver, savepoint, CheckpointMetadata { output: Some(output), ..found }).map(drop)
}

#[cfg(test)]
mod tests {
    use perennial_types::{CheckpointId, JobId, SnapshotKind, TaskSnapshot, VertexId, VertexSnapshot};

    use super::*;

    fn metadata() -> CheckpointMetadata {
        let (vertex, name) = (VertexId::from_bytes([1; 16]), "count".to_owned());
        let subtasks = vec![TaskSnapshot::default()];
        CheckpointMetadata {
            job: JobId::from_bytes([7; 16]),
            checkpoint: CheckpointId(3),
            kind: SnapshotKind::Savepoint,
            at_ms: 9,
            vertices: vec![VertexSnapshot { vertex, name, operators: Vec::new(), max_parallelism: 128, subtasks }],
            counts: Default::default(),
            output: None,
        }
    }

    #[test]
    fn metadata_says_what_it_is_and_is_read_as_it_was_written_wherever_it_was_moved() {
        let directory = tempfile::tempdir().unwrap();
        let (old, new) = (directory.path().join("old/place"), directory.path().join("new"));
        let location = Location::new(format!("file://{}", old.display()));
        for _ in 0..2 {
            let written = write_metadata(&StorageResolver::default(), &location, metadata()).unwrap();
            assert_eq!(read_metadata(&StorageResolver::default(), &location).unwrap(), written);
        }
        let text = std::fs::read_to_string(old.join("_metadata")).unwrap();
        let (header, rest) = text.split_once('\n').unwrap();
        let crc = crc32fast::hash(rest.as_bytes());
        assert_eq!(header, format!(r#"{{"format":"perennial-checkpoint","version":1,"crc":{crc}}}"#));
        std::fs::rename(old, &new).unwrap();
        assert_eq!(
            read_metadata(&StorageResolver::default(), &new.display().to_string().into()).unwrap().metadata,
            metadata()
        );
    }

    #[test]
    fn what_is_no_checkpoint_is_refused_with_the_reason() {
        let directory = tempfile::tempdir().unwrap();
        let location = Location::new(directory.path().to_string_lossy());
        let refused = |bytes: &[u8]| {
            std::fs::write(directory.path().join("_metadata"), bytes).unwrap();
            read_metadata(&StorageResolver::default(), &location).unwrap_err()
        };
        let missing = read_metadata(&StorageResolver::default(), &location).unwrap_err();
        assert!(matches!(missing, MetadataError::Missing { .. }), "{missing}");
        for other in [&b""[..], b"{}", b"\xffFLINK", b"{\"format\":\"flink\",\"version\":4,\"crc\":0}\n"] {
            let error = refused(other);
            assert!(matches!(error, MetadataError::NotOurs { .. }), "{error}");
        }
        let error = refused(b"{\"format\":\"perennial-checkpoint\",\"version\":2,\"crc\":0}\n{}");
        assert!(error.to_string().contains("version 2") && error.to_string().contains("newer release"), "{error}");
        write_metadata(&StorageResolver::default(), &location, metadata()).unwrap();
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
    fn the_metadata_file_stands_for_its_directory() {
        for given in ["s3://b/savepoint", "s3://b/savepoint/_metadata"] {
            assert_eq!(checkpoint_directory(&given.into()).as_str(), "s3://b/savepoint");
        }
        assert_eq!(checkpoint_directory(&"/a_metadata".into()).as_str(), "/a_metadata");
    }
}
