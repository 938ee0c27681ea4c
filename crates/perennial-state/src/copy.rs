//! Savepoints are copies of checkpoints, with files of their own.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::OnceLock;

use perennial_types::frozen_text::IS_DAMAGED;
use perennial_types::{CheckpointMetadata, PreparedOutput, SnapshotKind, StateFile};

use crate::metadata::files;
use crate::{EncodedMetadata, Places, Storage, concurrently, read_metadata, write_metadata};

/// Files that are copied at a time: each waits for a disk or a server.
const THREADS_MAX: usize = 8;

/// Bytes of a file that are in memory at a time.
const PIECE_BYTES: u64 = 4 << 20;

/// Makes a savepoint of a checkpoint that is complete. It is durable when this returns without error, and its metadata comes last. Else
/// the caller deletes what is there. Blocks.
///
/// Gives up as soon as `is_wanted` says no.
pub fn copy_as_savepoint(
    places: &Places,
    checkpoint: &str,
    metadata: &CheckpointMetadata,
    savepoint: &str,
    is_wanted: &(dyn Fn() -> bool + Sync),
) -> io::Result<EncodedMetadata> {
    copy_files(places, checkpoint, metadata, savepoint, is_wanted)?;
    write_metadata(places, savepoint, as_savepoint(metadata.clone()))
}

/// Copies all files of a checkpoint into one directory. Blocks.
///
/// After a rescale, several subtasks have the same run, each under a name of its own. It is transferred once, and the other names
/// are hard links or server-side copies.
pub fn copy_files(
    places: &Places,
    checkpoint: &str,
    metadata: &CheckpointMetadata,
    savepoint: &str,
    is_wanted: &(dyn Fn() -> bool + Sync),
) -> io::Result<()> {
    let to = places.open(savepoint)?;
    let mut all: Vec<&StateFile> = files(metadata).collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all.dedup_by(|one, other| one.name == other.name);
    let mut alike = BTreeMap::<_, Vec<&StateFile>>::new();
    for file in all {
        alike.entry((file.bytes, file.crc, file.content_digest())).or_default().push(file);
    }
    // The first error cancels the other copies, and is the one to report.
    let first_error = OnceLock::new();
    let is_wanted = || first_error.get().is_none() && is_wanted();
    _ = concurrently(&Vec::from_iter(alike.into_values()), THREADS_MAX, &|files| {
        copy_alike(places, files, checkpoint, (&*to, savepoint), &is_wanted).map_err(|error| first_error.set(error))
    });
    first_error.into_inner().map_or(Ok(()), Err)
}

/// Copies files that have the same length, checksum and digest.
fn copy_alike(
    places: &Places,
    files: &[&StateFile],
    checkpoint: &str,
    (to, savepoint): (&dyn Storage, &str),
    go_on: &dyn Fn() -> bool,
) -> io::Result<()> {
    let Some((first, others)) = files.split_first() else { return Ok(()) };
    copy_file(places, first, &first.location(checkpoint), to, go_on)?;
    let first_copy = format!("{}/{}", savepoint.trim_end_matches('/'), first.name);
    for file in others {
        if !go_on() {
            return Err(given_up());
        }
        let address = file.location(checkpoint);
        if to.adopt(&file.name, &address, file.bytes)? {
            continue;
        }
        // A CRC does not prove that two files are equal.
        let is_equal = file.digest.is_some() || are_equal(places, [first, file], checkpoint, go_on)?;
        if !(is_equal && to.adopt(&file.name, &first_copy, file.bytes)?) {
            copy_bytes(places, file, &address, to, go_on)?;
        }
    }
    Ok(())
}

/// Compares two files of the same length.
fn are_equal(
    places: &Places,
    [one, other]: [&StateFile; 2],
    checkpoint: &str,
    go_on: &dyn Fn() -> bool,
) -> io::Result<bool> {
    let piece = |file: &StateFile, at: u64| {
        let address = file.location(checkpoint);
        let (storage, name) = places.open_file(file, &address)?;
        if go_on() { storage.get(name, Some(at..file.bytes.min(at + PIECE_BYTES))) } else { Err(given_up()) }
    };
    for at in (0..one.bytes).step_by(PIECE_BYTES as usize) {
        if piece(one, at)? != piece(other, at)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The metadata of a savepoint that was made of this checkpoint.
pub fn as_savepoint(metadata: CheckpointMetadata) -> CheckpointMetadata {
    let (kind, output) = (SnapshotKind::Savepoint, Some(PreparedOutput::Promised));
    stand_alone(CheckpointMetadata { kind, output, ..metadata })
}

/// The metadata of a checkpoint whose files are all beside it.
pub fn stand_alone(mut metadata: CheckpointMetadata) -> CheckpointMetadata {
    let subtasks = metadata.vertices.iter_mut().flat_map(|vertex| &mut vertex.subtasks);
    let operators = subtasks.flat_map(|subtask| &mut subtask.operators);
    operators.flat_map(|operator| &mut operator.keyed).for_each(|file| file.shared = false);
    metadata
}

/// Has the file at an address in another storage too, under its name.
pub(crate) fn copy_file(
    places: &Places,
    file: &StateFile,
    address: &str,
    to: &dyn Storage,
    go_on: &dyn Fn() -> bool,
) -> io::Result<()> {
    if !go_on() {
        return Err(given_up());
    }
    if to.adopt(&file.name, address, file.bytes)? {
        return Ok(());
    }
    copy_bytes(places, file, address, to, go_on)
}

/// The same for a file that the storage cannot adopt.
fn copy_bytes(
    places: &Places,
    file: &StateFile,
    address: &str,
    to: &dyn Storage,
    go_on: &dyn Fn() -> bool,
) -> io::Result<()> {
    let (from, name) = places.open_file(file, address)?;
    read_checked(&|range| from.get(name, Some(range)), file, address, go_on, |pieces| to.put(&file.name, pieces))
}

/// Makes sure that a storage has a file under its name, with its checksum. Errors name `address`.
pub(crate) fn check_file(
    at: &dyn Storage,
    file: &StateFile,
    address: &str,
    go_on: &dyn Fn() -> bool,
) -> io::Result<()> {
    read_checked(&|range| at.get(&file.name, Some(range)), file, address, go_on, |pieces| {
        pieces.for_each(drop);
        Ok(())
    })
}

fn given_up() -> io::Error {
    io::Error::new(io::ErrorKind::Interrupted, "copying the checkpoint's files was cancelled")
}

/// Gives `take` the pieces of a file, and then compares its checksum.
pub(crate) fn read_checked(
    read: &dyn Fn(Range<u64>) -> io::Result<Vec<u8>>,
    file: &StateFile,
    address: &str,
    go_on: &dyn Fn() -> bool,
    take: impl FnOnce(&mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()>,
) -> io::Result<()> {
    let (mut at, mut crc, mut failed) = (0, crc32fast::Hasher::new(), None);
    let mut pieces = std::iter::from_fn(|| {
        let end = file.bytes.min(at + PIECE_BYTES);
        if at == end || failed.is_some() {
            return None;
        }
        let piece = if go_on() { read(at..end) } else { Err(given_up()) };
        at = end;
        let piece = piece.map_err(|error| failed = Some(error)).ok()?;
        crc.update(&piece);
        Some(piece)
    });
    take(&mut pieces)?;
    match failed {
        Some(error) => Err(error),
        None if crc.finalize() != file.crc => {
            Err(io::Error::new(io::ErrorKind::InvalidData, format!("{address} {IS_DAMAGED}: its checksum is wrong")))
        }
        None => Ok(()),
    }
}

/// Notes in the metadata of a savepoint what has become of its output. Blocks.
pub fn note_output(places: &Places, savepoint: &str, output: PreparedOutput) -> io::Result<()> {
    let found = read_metadata(places, savepoint).map_err(io::Error::other)?.metadata;
    write_metadata(places, savepoint, CheckpointMetadata { output: Some(output), ..found }).map(drop)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use perennial_types::{CheckpointId, JobId, OperatorId, OperatorSnapshot, TaskSnapshot, VertexId, VertexSnapshot};

    use super::*;

    /// A checkpoint with a file in its directory and one that is shared.
    fn checkpoint(job: &std::path::Path) -> CheckpointMetadata {
        let files = [("chk-3", "own.state", false), ("shared", "old.state", true)].map(|(below, name, shared)| {
            let text = format!("{name} {}", "x".repeat(9 << 20));
            fs::create_dir_all(job.join(below)).unwrap();
            fs::write(job.join(below).join(name), &text).unwrap();
            let (bytes, crc) = (text.len() as u64, crc32fast::hash(text.as_bytes()));
            StateFile {
                name: name.to_owned(),
                shared,
                bytes,
                crc,
                key_groups: None,
                digest: None,
                inline: None,
                packed: None,
            }
        });
        let operator = OperatorSnapshot {
            operator: OperatorId::of_uid("count"),
            keyed: files.into(),
            list: Vec::new(),
            union_list: Vec::new(),
            broadcast: None,
        };
        let subtasks = vec![TaskSnapshot { operators: vec![operator], ..TaskSnapshot::default() }];
        let (vertex, name, operators) = (VertexId::from_bytes([1; 16]), "count".to_owned(), Vec::new());
        CheckpointMetadata {
            job: JobId::from_bytes([7; 16]),
            checkpoint: CheckpointId(3),
            kind: SnapshotKind::FullCheckpoint,
            at_ms: 9,
            vertices: vec![VertexSnapshot { vertex, name, operators, max_parallelism: 128, subtasks }],
            counts: Default::default(),
            output: None,
        }
    }

    #[test]
    fn a_savepoint_has_all_files_and_needs_no_other_directory() {
        let directory = tempfile::tempdir().unwrap();
        let (job, savepoint) = (directory.path().join("job"), directory.path().join("savepoint"));
        let metadata = checkpoint(&job);
        let (from, to) = (job.join("chk-3").display().to_string(), savepoint.display().to_string());
        let written = copy_as_savepoint(&Places::default(), &from, &metadata, &to, &|| true).unwrap();
        fs::remove_dir_all(job).unwrap();
        assert_eq!(read_metadata(&Places::default(), &to).unwrap(), written);
        let said = &written.metadata;
        assert_eq!((said.kind, said.checkpoint), (SnapshotKind::Savepoint, CheckpointId(3)));
        assert_eq!(said.prepared_output(), PreparedOutput::Promised);
        for file in files(said) {
            let there = fs::read(file.location(&to)).unwrap();
            assert_eq!((there.len() as u64, crc32fast::hash(&there)), (file.bytes, file.crc));
        }
        note_output(&Places::default(), &to, PreparedOutput::Committed).unwrap();
        assert_eq!(
            read_metadata(&Places::default(), &to).unwrap().metadata.prepared_output(),
            PreparedOutput::Committed
        );
    }

    /// From one file system to another.
    #[test]
    fn what_cannot_be_adopted_is_copied_in_pieces_and_checked() {
        let directory = tempfile::tempdir().unwrap();
        let metadata = checkpoint(directory.path());
        let file = files(&metadata).next().unwrap();
        let address = file.location(&directory.path().join("chk-3").display().to_string());
        /// Adopts nothing.
        struct Other(crate::LocalDirectory);
        impl Storage for Other {
            fn put(&self, path: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
                self.0.put(path, pieces)
            }
            fn get(&self, path: &str, range: Option<std::ops::Range<u64>>) -> io::Result<Vec<u8>> {
                self.0.get(path, range)
            }
            fn list(&self, path: &str) -> io::Result<Vec<String>> {
                self.0.list(path)
            }
            fn delete_all(&self, path: &str) -> io::Result<()> {
                self.0.delete_all(path)
            }
        }
        let to = Other(crate::LocalDirectory::new(directory.path().join("to")));
        copy_file(&Places::default(), file, &address, &to, &|| true).unwrap();
        assert_eq!(to.get(&file.name, None).unwrap(), fs::read(&address).unwrap());
        let kind = |copied: io::Result<()>| copied.unwrap_err().kind();
        assert_eq!(kind(copy_file(&Places::default(), file, &address, &to, &|| false)), io::ErrorKind::Interrupted);
        let damaged = StateFile { crc: 1, ..file.clone() };
        assert_eq!(kind(copy_file(&Places::default(), &damaged, &address, &to, &|| true)), io::ErrorKind::InvalidData);
        let cut = StateFile { bytes: file.bytes + 1, ..file.clone() };
        assert_eq!(kind(copy_file(&Places::default(), &cut, &address, &to, &|| true)), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_file_that_rides_in_the_metadata_is_a_file_of_the_savepoint() {
        let directory = tempfile::tempdir().unwrap();
        let mut metadata = checkpoint(&directory.path().join("job"));
        let keyed = &mut metadata.vertices[0].subtasks[0].operators[0].keyed;
        *keyed =
            vec![StateFile { bytes: 2, crc: crc32fast::hash(b"ab"), inline: Some(b"ab".into()), ..keyed[0].clone() }];
        let to = directory.path().display().to_string();
        let written = copy_as_savepoint(&Places::default(), "cluster:/job/chk-3", &metadata, &to, &|| true).unwrap();
        assert!(files(&written.metadata).all(|file| file.inline.is_none()));
        assert_eq!(fs::read(directory.path().join("own.state")).unwrap(), b"ab");
    }

    #[test]
    fn a_file_that_is_missing_is_named_and_there_is_no_savepoint() {
        let directory = tempfile::tempdir().unwrap();
        let metadata = checkpoint(directory.path());
        fs::remove_file(directory.path().join("shared/old.state")).unwrap();
        let (from, to) = (directory.path().join("chk-3"), directory.path().join("to"));
        let (from, to) = (from.display().to_string(), to.display().to_string());
        let error = copy_as_savepoint(&Places::default(), &from, &metadata, &to, &|| true).unwrap_err();
        assert!(error.to_string().contains("old.state"), "{error}");
        assert!(read_metadata(&Places::default(), &to).is_err());
    }

    #[test]
    fn equal_files_are_stored_once_and_a_crc_collision_is_not_mistaken_for_one() {
        use std::os::unix::fs::MetadataExt;
        let directory = tempfile::tempdir().unwrap();
        let mut metadata = checkpoint(&directory.path().join("job"));
        let digest = Some(perennial_types::FileDigest::from_bytes([1; 32]));
        let texts = [
            ("a", "plumless", None),
            ("b", "plumless", None),
            ("c", "buckeroo", None),
            ("d", "x", digest),
            ("e", "x", digest),
        ];
        assert_eq!(crc32fast::hash(b"plumless"), crc32fast::hash(b"buckeroo"));
        let files = texts.map(|(name, text, digest)| StateFile {
            name: name.to_owned(),
            shared: false,
            bytes: text.len() as u64,
            crc: crc32fast::hash(text.as_bytes()),
            key_groups: None,
            digest,
            inline: Some(text.into()),
            packed: None,
        });
        metadata.vertices[0].subtasks[0].operators[0].keyed = files.into();
        let to = directory.path().display().to_string();
        copy_files(&Places::default(), "cluster:/job/chk-3", &metadata, &to, &|| true).unwrap();
        let links = texts.map(|(name, text, _)| {
            assert_eq!(fs::read_to_string(directory.path().join(name)).unwrap(), text);
            fs::metadata(directory.path().join(name)).unwrap().nlink()
        });
        assert_eq!(links, [2, 2, 1, 2, 2]);
    }
}
