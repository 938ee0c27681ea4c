//! Lets a process write only one large checkpoint file at a time.
//!
//! Concurrency hides the latency of small files. Large files are limited by bandwidth. Written concurrently, they would multiply the
//! buffers of multipart uploads, and defeat the pacing that protects a JobManager's log on the same disk.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use perennial_storage::{Location, Storage};

const SMALL_BYTES_MAX: usize = 1 << 20;

static LARGE_WRITE: Mutex<()> = Mutex::new(());

/// A storage whose writes wait for each other once they exceed [`SMALL_BYTES_MAX`].
pub(super) struct SerialLargeFiles(pub(super) Arc<dyn Storage>);

impl Storage for SerialLargeFiles {
    fn put(&self, path: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        let (mut bytes, mut guard) = (0, None);
        let mut pieces = pieces.inspect(|piece| {
            bytes += piece.len();
            if bytes > SMALL_BYTES_MAX {
                guard.get_or_insert_with(|| LARGE_WRITE.lock().unwrap_or_else(PoisonError::into_inner));
            }
        });
        self.0.put(path, &mut pieces)
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        self.0.get(path, range)
    }

    fn link(&self, path: &str, source: &Location, bytes: u64) -> io::Result<bool> {
        self.0.link(path, source, bytes)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn delete_all(&self, path: &str) -> io::Result<()> {
        self.0.delete_all(path)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::{once, once_with};

    use perennial_storage::LocalDirectory;

    use super::*;

    #[test]
    fn a_large_write_excludes_large_files_but_not_small_ones() {
        let directory = tempfile::tempdir().unwrap();
        let storage = SerialLargeFiles(Arc::new(LocalDirectory::new(directory.path())));
        let last_piece = once_with(|| {
            assert!(LARGE_WRITE.try_lock().is_err());
            storage.put("small", &mut once(vec![1; SMALL_BYTES_MAX])).unwrap();
            vec![2]
        });
        storage.put("large", &mut once(vec![2; SMALL_BYTES_MAX + 1]).chain(last_piece)).unwrap();
        let sizes = ["small", "large"].map(|name| storage.get(name, None).unwrap().len());
        assert_eq!(sizes, [SMALL_BYTES_MAX, SMALL_BYTES_MAX + 2]);
    }
}
