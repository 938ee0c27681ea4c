//! What a sink has written and the disk may not have yet.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use flate2::Crc;
use perennial_types::sync_directory;

use super::FileError;
use super::part::bucket_directory;

/// Parts that may wait for their sync. With more, whoever writes waits for the disk: each is an open file.
const PARTS_MAX: usize = 64;

/// Bytes that are read at a time to check a closed part.
const READ_BYTES: u64 = 256 << 10;

/// Bytes that were appended to a part without a file descriptor.
pub(super) struct Appended {
    pub(super) range: Range<u64>,
    pub(super) crc: u32,
}

/// What is not on the disk yet. Shared with the thread that syncs.
///
/// The sync of a checkpoint does also what those before it left: theirs is dropped when a checkpoint is aborted, while its parts
/// go with the next one.
#[derive(Default)]
pub(super) struct Unsynced {
    left: Mutex<Left>,
    /// Held while something is synced; `left` is not, since the slot's thread must not wait for a disk.
    syncing: Mutex<()>,
}

#[derive(Default)]
struct Left {
    parts: Vec<Arc<File>>,
    /// Parts without a file descriptor, and what they have received.
    closed: BTreeMap<PathBuf, Vec<Appended>>,
    /// Buckets into which parts were renamed.
    buckets: BTreeSet<String>,
    /// Commits whose renames are durable.
    commits: u64,
    /// Whether the directories above are known to be durable.
    rooted: bool,
    /// A sync has failed. The system then takes what it could not write for written, so no later one can be believed.
    lost: bool,
}

impl Unsynced {
    /// A few lines at a time, none of which panics.
    fn left(&self) -> MutexGuard<'_, Left> {
        self.left.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Something was written to a part.
    pub(super) fn part(&self, file: &Arc<File>) {
        let mut left = self.left();
        if !left.parts.iter().any(|other| Arc::ptr_eq(other, file)) {
            left.parts.push(Arc::clone(file));
        }
    }

    /// A pending part without a file descriptor has grown. It keeps its name until it is synced.
    pub(super) fn closed_part(&self, path: PathBuf, appended: Appended) {
        self.left().closed.entry(path).or_default().push(appended);
    }

    /// A part was finished in a bucket.
    pub(super) fn bucket(&self, bucket: &str) {
        let mut left = self.left();
        if !left.buckets.contains(bucket) {
            left.buckets.insert(bucket.to_owned());
        }
    }

    /// Whether all parts and so many commits are known to be durable.
    pub(super) fn is_clean(&self, commits: u64) -> bool {
        let left = self.left();
        left.commits == commits && left.parts.is_empty() && left.closed.is_empty() && !left.lost
    }

    /// Waits for the disk when it is too far behind.
    pub(super) fn keep_up(&self, directory: &Path) -> Result<(), FileError> {
        if self.left().parts.len() > PARTS_MAX { self.sync(directory, 0) } else { Ok(()) }
    }

    /// Syncs parts and directories. `commits` are those whose renames were done when this was asked for.
    pub(super) fn sync(&self, directory: &Path, commits: u64) -> Result<(), FileError> {
        let _alone = self.syncing.lock().unwrap_or_else(PoisonError::into_inner);
        let (parts, closed, buckets, rooted) = {
            let mut left = self.left();
            if left.lost {
                let source = io::Error::other(
                    "an earlier fsync failed, so data written before that failure may be \
                    lost",
                );
                return Err(FileError::Io { action: "sync", path: directory.to_owned(), source });
            }
            // Until it is known to be otherwise.
            left.lost = true;
            (
                std::mem::take(&mut left.parts),
                std::mem::take(&mut left.closed),
                std::mem::take(&mut left.buckets),
                left.rooted,
            )
        };
        for part in parts {
            part.sync_all().map_err(FileError::io("sync a part file in", directory))?;
        }
        for (path, appended) in closed {
            sync_closed(&path, &appended).map_err(FileError::io("sync", &path))?;
        }
        for path in with_parents(&buckets).into_iter().map(|bucket| bucket_directory(directory, bucket)) {
            match sync_directory(&path) {
                // Whoever has taken the parts away removed it, too.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                synced => synced.map_err(FileError::io("sync", &path))?,
            }
        }
        sync_directory(directory).map_err(FileError::io("sync", directory))?;
        if !rooted {
            // Another subtask may have made them a moment ago. Who may not read one did not make what is in it either.
            for above in directory.ancestors().skip(1).filter(|above| !above.as_os_str().is_empty()) {
                match sync_directory(above) {
                    Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
                    synced => synced.map_err(FileError::io("sync", above))?,
                }
            }
        }
        let mut left = self.left();
        (left.commits, left.rooted, left.lost) = (left.commits.max(commits), true, false);
        Ok(())
    }
}

/// Syncs a part through a new descriptor. Linux reports an earlier write error to it only if the inode has stayed in memory. If it has
/// not, its pages are gone too, so reading the bytes back shows what the disk has.
fn sync_closed(path: &Path, appended: &[Appended]) -> io::Result<()> {
    let part = reopen(path, appended.last().map_or(0, |last| last.range.end))?;
    part.sync_all()?;
    let mut buffer = Vec::new();
    for Appended { range, crc } in appended {
        let mut found = Crc::new();
        for at in range.clone().step_by(READ_BYTES as usize) {
            buffer.resize((range.end - at).min(READ_BYTES) as usize, 0);
            part.read_exact_at(&mut buffer, at)?;
            found.update(&buffer);
        }
        if found.sum() != *crc {
            return Err(io::Error::other("the file does not have the bytes that were written to it"));
        }
    }
    Ok(())
}

/// Opens a part to which so many bytes were written. Network file systems may report a failed write only to `close`, whose result is
/// dropped, so the length is checked.
pub(super) fn reopen(path: &Path, bytes: u64) -> io::Result<File> {
    let file = File::options().read(true).append(true).open(path)?;
    match file.metadata()?.len() {
        length if length < bytes => Err(io::Error::other(format!(
            "the file has only {length} of the {bytes} bytes \
            that were written to it"
        ))),
        _ => Ok(file),
    }
}

/// Buckets and those they lie in; any of them may have been made for a part.
fn with_parents(buckets: &BTreeSet<String>) -> BTreeSet<&str> {
    let mut all = BTreeSet::new();
    for bucket in buckets.iter().filter(|bucket| !bucket.is_empty()) {
        all.extend(bucket.match_indices('/').filter_map(|(at, _)| bucket.get(..at)).chain([bucket.as_str()]));
    }
    all
}
