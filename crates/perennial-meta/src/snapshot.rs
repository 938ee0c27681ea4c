//! RaftSnapshot files: with the log the durable truth.
//!
//! A file holds every pair of the state as of one entry. It is written beside its place, synced and renamed, and the log
//! is purged only past a file that is there. One file is kept: the newest.
//!
//! | Part | Layout, numbers big-endian |
//! | --- | --- |
//! | magic | `PSNP`, version byte |
//! | header | length (4 bytes), postcard of [`format::SnapshotMeta`] |
//! | pair, repeated | key length + 1 (4 bytes), value length (4 bytes), key, value |
//! | end | 0 (4 bytes), CRC-32 of everything before it (4 bytes) |

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::error::OpenError;
use crate::files;
use crate::format;
use crate::kv::StateError;
use crate::raft::{SnapshotMeta, term_of};
use crate::state::StateDb;

const MAGIC: [u8; 5] = *b"PSNP\x01";

/// A length is read before the checksum is known, so it reserves no more memory than this.
const PREALLOCATED_BYTES_MAX: usize = 1 << 20;

/// A whole snapshot file, checked when it was opened.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    /// Where it is, or was: a newer one may have replaced it, the open file stays readable.
    pub(crate) path: PathBuf,
    /// The open file.
    pub(crate) file: File,
    /// What it says of itself.
    pub(crate) meta: SnapshotMeta,
}

/// The directory of snapshot files.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotDir {
    dir: PathBuf,
    /// Whether a snapshot was in place at any time, so that the log may have been purged up to it.
    is_required: Arc<AtomicBool>,
    /// Numbers the temporary files. A name is never reused, because files are renamed and removed by path.
    temporaries: Arc<AtomicU64>,
}

/// A snapshot whose bytes are written but neither durable nor in place.
#[derive(Debug)]
pub(crate) struct Unfinished {
    temporary: PathBuf,
    file: File,
    meta: SnapshotMeta,
}

impl SnapshotDir {
    /// Makes the directory, and removes what a crash has left in it.
    pub(crate) fn open(dir: &Path) -> Result<Self, OpenError> {
        let created = std::fs::create_dir_all(dir);
        created.map_err(|source| OpenError::io("create", dir, source))?;
        let snapshots = Self { dir: dir.to_owned(), is_required: Arc::default(), temporaries: Arc::default() };
        let cleaned = snapshots.remove_but(&snapshots.newest().map_err(|source| OpenError::io("read", dir, source))?);
        cleaned.map_err(|source| OpenError::io("clean", dir, source))?;
        Ok(snapshots)
    }

    /// The newest file, checked from end to end.
    pub(crate) fn current(&self) -> io::Result<Option<SnapshotFile>> {
        while let Some(path) = self.newest()? {
            match SnapshotFile::open(path.clone()) {
                // A newer snapshot has replaced it since the listing.
                Err(error) if error.kind() == io::ErrorKind::NotFound && self.newest()? != Some(path) => {}
                opened => return opened.inspect(|_| self.is_required.store(true, Ordering::Relaxed)).map(Some),
            }
        }
        Ok(None)
    }

    /// The same, but a file that is damaged or has vanished is replaced by a snapshot of the state, which must not change meanwhile.
    /// Fails if the state lacks entries of that file.
    pub(crate) fn current_or_rewritten(&self, state: &StateDb) -> io::Result<Option<SnapshotFile>> {
        let error = match self.current() {
            Ok(None) if self.is_required.load(Ordering::Relaxed) => io::ErrorKind::NotFound.into(),
            Ok(current) => return Ok(current),
            Err(error) => error,
        };
        let last_index = self.last_index()?;
        if state.applied()?.is_none_or(|applied| applied.index < last_index) {
            return Err(error);
        }
        tracing::warn!(dir = %self.dir.display(), %error, "the metadata snapshot is unreadable and is recreated from \
            the JobManager's current metadata");
        self.finish(&self.write(state)?).map(Some)
    }

    /// Path of the newest file.
    pub(crate) fn newest(&self) -> io::Result<Option<PathBuf>> {
        // Names are the log id in hexadecimal of fixed width, so their order is the order of the ids.
        let files = self.files()?;
        Ok(files.into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "snapshot")).max())
    }

    /// Size of the newest file; 0 when there is none, or when it cannot be told.
    pub(crate) fn bytes(&self) -> u64 {
        let newest = self.newest().ok().flatten();
        newest.and_then(|path| path.metadata().ok()).map_or(0, |metadata| metadata.len())
    }

    /// Index of the last entry in the newest file, by its name; 0 without a file.
    pub(crate) fn last_index(&self) -> io::Result<u64> {
        let newest = self.newest()?;
        let stem = newest.as_ref().and_then(|path| path.file_stem()).and_then(|stem| stem.to_str());
        let index = stem.and_then(|stem| stem.split_once('-')).map(|(_, index)| u64::from_str_radix(index, 16));
        index.unwrap_or(Ok(0)).map_err(|_| damaged("the newest file in the `snapshot` subdirectory has an invalid name: expected TERM-INDEX in hexadecimal"))
    }

    /// Writes the whole state beside its place. The state must not change meanwhile.
    pub(crate) fn write(&self, state: &StateDb) -> io::Result<Unfinished> {
        let meta = SnapshotMeta { last_log_id: state.applied()?, last_membership: state.membership()? };
        self.write_pairs(meta, |put| state.each(put))
    }

    /// Writes what `pairs` gives, in order of key.
    pub(crate) fn write_pairs(
        &self,
        meta: SnapshotMeta,
        pairs: impl FnOnce(&mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<Unfinished> {
        let (temporary, file) = self.temporary()?;
        let mut out = Checked::new(BufWriter::new(file));
        out.write_all(&MAGIC)?;
        let header = postcard::to_stdvec(&format::SnapshotMeta::from(&meta)).map_err(io::Error::other)?;
        out.write_all(&length(header.len())?)?;
        out.write_all(&header)?;
        pairs(&mut |key, value| {
            out.write_all(&length(key.len() + 1)?)?;
            out.write_all(&length(value.len())?)?;
            out.write_all(key)?;
            out.write_all(value)
        })?;
        out.write_all(&length(0)?)?;
        let checksum = out.crc.clone().finalize();
        out.inner.write_all(&checksum.to_be_bytes())?;
        let file = out.inner.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok(Unfinished { temporary, file, meta })
    }

    /// Makes a written snapshot durable and the current one.
    pub(crate) fn finish(&self, unfinished: &Unfinished) -> io::Result<SnapshotFile> {
        unfinished.file.sync_all()?;
        self.adopt(&unfinished.temporary, &unfinished.meta)
    }

    /// A new file to write or receive a snapshot into. Several can be in progress, also for the same entry.
    pub(crate) fn temporary(&self) -> io::Result<(PathBuf, File)> {
        let path = self.dir.join(format!("{}.tmp", self.temporaries.fetch_add(1, Ordering::Relaxed)));
        File::create_new(&path).map(|file| (path, file))
    }

    /// Puts a checked and synced file into its place, and removes all but the newest.
    pub(crate) fn adopt(&self, path: &Path, meta: &SnapshotMeta) -> io::Result<SnapshotFile> {
        // Opened first: a newer snapshot may have been finished meanwhile, and this one is then removed below.
        let (opened, place) = (File::open(path)?, self.path_of(meta));
        if path != place {
            std::fs::rename(path, &place)?;
            files::sync_parent(&place)?;
        }
        self.is_required.store(true, Ordering::Relaxed);
        let newest = self.newest()?;
        for file in self.files()? {
            if file.extension().is_some_and(|extension| extension == "snapshot") && Some(&file) < newest.as_ref() {
                // Another thread may be removing the same file.
                match std::fs::remove_file(&file) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(SnapshotFile { file: opened, path: place, meta: meta.clone() })
    }

    fn path_of(&self, meta: &SnapshotMeta) -> PathBuf {
        let (term, index) = meta.last_log_id.as_ref().map_or((0, 0), |id| (term_of(id), id.index));
        self.dir.join(format!("{term:016x}-{index:016x}.snapshot"))
    }

    fn files(&self) -> io::Result<Vec<PathBuf>> {
        std::fs::read_dir(&self.dir)?.map(|entry| Ok(entry?.path())).collect()
    }

    fn remove_but(&self, keep: &Option<PathBuf>) -> io::Result<()> {
        for file in self.files()? {
            if Some(&file) != keep.as_ref() {
                std::fs::remove_file(file)?;
            }
        }
        Ok(())
    }
}

impl SnapshotFile {
    /// Opens a file and checks all of it.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let file = File::open(&path)?;
        let mut reader = SnapshotReader::new(file.try_clone()?)?;
        while reader.next_pair()?.is_some() {}
        let meta = reader.meta;
        Ok(Self { path, file, meta })
    }

    /// Reads it from its beginning.
    pub(crate) fn reader(&self) -> io::Result<SnapshotReader> {
        SnapshotReader::new(File::open(&self.path).or_else(|_| self.file.try_clone())?)
    }
}

/// Reads the pairs of a file.
pub(crate) struct SnapshotReader<R = BufReader<File>> {
    input: Checked<R>,
    /// What the file says of itself.
    pub(crate) meta: SnapshotMeta,
}

impl SnapshotReader {
    fn new(mut file: File) -> io::Result<Self> {
        io::Seek::rewind(&mut file)?;
        Self::over(BufReader::new(file))
    }
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header.
    pub(crate) fn over(input: R) -> io::Result<Self> {
        let mut input = Checked::new(input);
        if input.bytes::<5>()? != MAGIC {
            return Err(damaged("the file is not a snapshot in a format that this version reads"));
        }
        let header = input.part()?.ok_or_else(|| damaged("the snapshot's header is empty"))?;
        let invalid = |error: &dyn std::fmt::Display| damaged(format!("the snapshot's header is invalid: {error}"));
        let meta: format::SnapshotMeta = postcard::from_bytes(&header).map_err(|error| invalid(&error))?;
        let meta = SnapshotMeta::try_from(meta).map_err(|error| invalid(&error))?;
        Ok(Self { input, meta })
    }

    /// The next pair; `None` at the end, where the checksum was found right.
    pub(crate) fn next_pair(&mut self) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let key_length = u32::from_be_bytes(self.input.bytes()?);
        let Some(key_length) = key_length.checked_sub(1) else {
            let expected = self.input.crc.clone().finalize();
            let checksum = u32::from_be_bytes(self.input.bytes()?);
            return if checksum == expected { Ok(None) } else { Err(damaged("its checksum is wrong")) };
        };
        let value_length = u32::from_be_bytes(self.input.bytes()?);
        Ok(Some((self.input.read_part(key_length)?, self.input.read_part(value_length)?)))
    }
}

/// Counts a checksum over what passes.
struct Checked<T> {
    inner: T,
    crc: crc32fast::Hasher,
}

impl<T> Checked<T> {
    fn new(inner: T) -> Self {
        Self { inner, crc: crc32fast::Hasher::new() }
    }
}

impl<W: Write> Checked<W> {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc.update(bytes);
        self.inner.write_all(bytes)
    }
}

impl<R: Read> Checked<R> {
    fn bytes<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.inner.read_exact(&mut bytes).map_err(cut_short)?;
        self.crc.update(&bytes);
        Ok(bytes)
    }

    fn part(&mut self) -> io::Result<Option<Vec<u8>>> {
        let length = u32::from_be_bytes(self.bytes()?);
        if length == 0 { Ok(None) } else { self.read_part(length).map(Some) }
    }

    /// Allocates only for bytes that exist, so a damaged length needs no limit, and whatever can be written can be read.
    fn read_part(&mut self, length: u32) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity((length as usize).min(PREALLOCATED_BYTES_MAX));
        if self.inner.by_ref().take(length.into()).read_to_end(&mut bytes)? < length as usize {
            return Err(damaged("the snapshot is truncated"));
        }
        self.crc.update(&bytes);
        Ok(bytes)
    }
}

fn length(bytes: usize) -> io::Result<[u8; 4]> {
    u32::try_from(bytes).map(u32::to_be_bytes).map_err(io::Error::other)
}

fn damaged(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

fn cut_short(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { damaged("the snapshot is truncated") } else { error }
}

impl From<StateError> for io::Error {
    fn from(error: StateError) -> Self {
        io::Error::other(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log_id;

    fn write(snapshots: &SnapshotDir, index: u64, value: &[u8]) -> Unfinished {
        let meta = SnapshotMeta { last_log_id: Some(log_id(1, index)), ..SnapshotMeta::default() };
        snapshots.write_pairs(meta, |put| put(b"key", value)).unwrap()
    }

    #[test]
    fn a_large_value_is_read_and_a_damaged_length_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (snapshots, value) = (SnapshotDir::open(dir.path()).unwrap(), vec![7; 17 << 20]);
        let path = snapshots.finish(&write(&snapshots, 1, &value)).unwrap().path;
        let read = snapshots.current().unwrap().unwrap().reader().unwrap().next_pair().unwrap();
        assert!(read == Some((b"key".to_vec(), value)));
        std::fs::write(path, [&MAGIC[..], &[0xff; 8]].concat()).unwrap();
        assert_eq!(snapshots.current().unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn snapshots_may_be_finished_in_any_order() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        for unfinished in [2, 1, 2].map(|index| write(&snapshots, index, b"value")) {
            snapshots.finish(&unfinished).unwrap();
        }
        assert_eq!((snapshots.last_index().unwrap(), snapshots.files().unwrap().len()), (2, 1));
    }
}
