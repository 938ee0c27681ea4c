//! Makes sure that a bounded source reads one version of each file, in all subtasks and across restores.
//!
//! A version is known by its content, because TaskManagers may have their own copies of a file, with different modification times.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use perennial::{Record, RuntimeContext, UserError};
use perennial_formats::SeekRead;
use xxhash_rust::xxh3::xxh3_64;

use super::FileError;
use super::find::{FoundFile, Split};
use super::store::Store;

/// Bytes at each end of a prefix that its checksum covers. Checkpoints store checksums, so this must not change.
pub(super) const SAMPLE_BYTES: u64 = 64 << 10;

/// The checksum of the first `bytes` of a file.
pub(super) fn checksum(file: &mut (impl Read + Seek), bytes: u64) -> io::Result<u64> {
    let mut samples = vec![0; bytes.min(2 * SAMPLE_BYTES) as usize];
    let (first, last) = samples.split_at_mut(bytes.min(SAMPLE_BYTES) as usize);
    file.read_exact(first)?;
    file.seek(SeekFrom::Start(bytes - last.len() as u64))?;
    file.read_exact(last)?;
    Ok(xxh3_64(&samples))
}

/// What a file had when the job listed or opened it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub(super) struct Version {
    bytes: u64,
    /// Of its content, or of its ETag in S3. `None` for an unopened file that is one split, because any version of it is read whole.
    checksum: Option<u64>,
}

/// An open file on a disk, which a writer could change under its reader. In S3, each request asks for the same version.
pub(super) struct OpenVersion {
    file: File,
    opened: Metadata,
}

impl OpenVersion {
    pub(super) fn check(&self, path: &Path) -> Result<(), FileError> {
        let state = |file: &Metadata| (file.len(), file.mtime(), file.mtime_nsec());
        let now = self.file.metadata().map_err(FileError::io("read", path))?;
        if state(&now) == state(&self.opened) { Ok(()) } else { Err(changed(path)) }
    }
}

fn changed(path: &Path) -> FileError {
    let problem = "has changed while the job was running. Start the job when its files are complete, or read them as they \
                   grow with `monitor_continuously` (in SQL, 'source.monitor-interval')";
    FileError::Content { path: path.to_owned(), problem: problem.to_owned() }
}

/// A file at its beginning.
type Opened = (Box<dyn SeekRead>, Option<OpenVersion>);

fn open(store: &Store, path: &Path) -> Result<(Version, Opened), FileError> {
    match store {
        Store::Disk => {
            let mut file = File::open(path).map_err(FileError::io("open", path))?;
            let mut inspect = || -> io::Result<_> {
                let opened = file.metadata()?;
                let version = Version { bytes: opened.len(), checksum: Some(checksum(&mut file, opened.len())?) };
                file.rewind()?;
                Ok((version, OpenVersion { file: file.try_clone()?, opened }))
            };
            let (version, open) = inspect().map_err(FileError::io("read", path))?;
            Ok((version, (Box::new(file), Some(open))))
        }
        #[cfg(feature = "s3")]
        Store::S3(settings) => {
            let reader = super::s3::Reader::open(settings.as_ref(), path)?;
            let object = reader.object();
            let checksum = xxh3_64(object.etag.as_deref().unwrap_or_default().as_bytes());
            Ok((Version { bytes: object.bytes, checksum: Some(checksum) }, (Box::new(reader), None)))
        }
    }
}

/// The versions of a subtask's files, by path. Its reader may be on another thread. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Versions(Arc<Mutex<HashMap<Vec<u8>, Version>>>);

impl Versions {
    fn lock(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Version>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn of(&self, split: &Split) -> Option<Version> {
        self.lock().get(&split.path).copied()
    }

    /// Opens the file of a split, and fails if that is not the expected version.
    pub(super) fn open(&self, store: &Store, split: &Split) -> Result<Opened, FileError> {
        let (found, opened) = open(store, split.path())?;
        if let Some(expected) = self.lock().get_mut(&split.path) {
            if *expected != found && *expected != (Version { checksum: None, ..found }) {
                return Err(changed(split.path()));
            }
            *expected = found;
        }
        Ok(opened)
    }
}

/// The files of a bounded source, as a subtask finds them at its start.
pub(super) struct Listing {
    store: Store,
    sizes: HashMap<Vec<u8>, u64>,
    versions: Versions,
}

impl Listing {
    pub(super) fn new(store: Store, files: Vec<FoundFile>) -> Self {
        let sizes = files.into_iter().map(|file| (file.path, file.bytes)).collect();
        Self { store, sizes, versions: Versions::default() }
    }

    pub(super) fn versions(&self) -> Versions {
        self.versions.clone()
    }

    /// Fixes the version that a split is read from. `stored` is that of a checkpoint; releases up to 0.1.5 stored none.
    pub(super) fn pin(
        &self,
        split: &mut Split,
        stored: Option<Version>,
        context: &RuntimeContext,
    ) -> Result<(), UserError> {
        // A file that is gone fails when its turn comes.
        let Some(&listed) = self.sizes.get(&split.path) else { return Ok(()) };
        let is_last = split.end == stored.map_or(listed, |stored| stored.bytes);
        let version = if split.start == 0 && is_last {
            Version { bytes: listed, checksum: None }
        } else {
            let (found, _) = open(&self.store, split.path()).map_err(FileError::for_task)?;
            if found.bytes != listed {
                return Err(changed(split.path()).for_task());
            }
            if stored.map_or(!split.is_of_text() && split.end > listed, |stored| stored != found) {
                context.on_inexact_output(&format!(
                    "{} was changed or replaced after the checkpoint, which has only a part of it, so the rest cannot be read \
                     exactly. Put the earlier file back, or start the job without state",
                    split.path().display()
                ))?;
            }
            found
        };
        if is_last {
            split.end = listed.max(split.start);
        }
        self.versions.lock().insert(split.path.clone(), version);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
