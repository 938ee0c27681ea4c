//! What is read from files, and read again when they change.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use tracing::{info, warn};

use crate::SecurityError;

/// Tells one content of a file from the next: its inode, size and time of change.
type Stamp = Vec<Option<(u64, u64, i64, i64)>>;

type Read<T> = Box<dyn Fn() -> Result<T, SecurityError> + Send + Sync>;

/// A value made from files. Looking at it costs a `stat` of each.
pub struct Watched<T> {
    paths: Vec<PathBuf>,
    read: Read<T>,
    current: Mutex<Current<T>>,
}

struct Current<T> {
    stamp: Stamp,
    value: Arc<T>,
    /// Whether the files of `stamp` were rejected, so that `value` is older.
    is_stale: bool,
}

impl<T> Watched<T> {
    /// Reads it for the first time.
    pub fn new(
        paths: Vec<PathBuf>,
        read: impl Fn() -> Result<T, SecurityError> + Send + Sync + 'static,
    ) -> Result<Self, SecurityError> {
        let stamp = stamp(&paths);
        let current = Mutex::new(Current { stamp, value: Arc::new(read()?), is_stale: false });
        Ok(Self { paths, read: Box::new(read), current })
    }

    /// What the files say now; what they said last when they cannot be read, for they may be half written.
    ///
    /// Rejected files are read again at each call: a certificate that is not valid yet becomes usable without a change.
    pub fn get(&self) -> Arc<T> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = stamp(&self.paths);
        let has_changed = stamp != current.stamp;
        if has_changed || current.is_stale {
            let read = (self.read)();
            (current.stamp, current.is_stale) = (stamp, read.is_err());
            match read {
                Ok(value) => {
                    info!(files = ?self.paths, "changed files are read");
                    current.value = Arc::new(value);
                }
                Err(error) if has_changed => {
                    warn!(%error, "the changed certificate or token files cannot be used; their previous contents stay in effect")
                }
                Err(_) => {}
            }
        }
        Arc::clone(&current.value)
    }
}

impl<T> fmt::Debug for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never the value: it may be a secret.
        f.debug_struct("Watched").field("paths", &self.paths).finish_non_exhaustive()
    }
}

fn stamp(paths: &[PathBuf]) -> Stamp {
    let of = |path: &PathBuf| {
        let file = std::fs::metadata(path).ok()?;
        Some((file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
    };
    paths.iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_is_read_again_and_a_broken_one_is_not_believed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("number");
        std::fs::write(&path, "1").unwrap();
        let from = path.clone();
        let read = move || {
            let text = std::fs::read_to_string(&from).unwrap_or_default();
            text.parse::<u32>().map_err(|error| SecurityError::unusable(&from, error.to_string()))
        };
        let watched = Watched::new(vec![path.clone()], read).unwrap();
        assert_eq!(*watched.get(), 1);
        for (text, value) in [("22", 22), ("nonsense", 22), ("333", 333)] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(*watched.get(), value, "{text}");
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(*watched.get(), 333);
    }

    #[test]
    fn a_rejected_file_is_accepted_later_without_another_change() {
        let dir = tempfile::tempdir().unwrap();
        let (path, not_yet) = (dir.path().join("text"), dir.path().join("not-yet"));
        std::fs::write(&path, "old").unwrap();
        let (from, unwatched) = (path.clone(), not_yet.clone());
        let read = move || match unwatched.exists() {
            true => Err(SecurityError::unusable(&from, "not valid yet")),
            false => Ok(std::fs::read_to_string(&from).unwrap()),
        };
        let watched = Watched::new(vec![path.clone()], read).unwrap();
        std::fs::write(&not_yet, "").unwrap();
        std::fs::write(&path, "renewed").unwrap();
        assert_eq!(*watched.get(), "old");
        std::fs::remove_file(&not_yet).unwrap();
        assert_eq!(*watched.get(), "renewed");
    }
}
