//! Closes large files on a blocking thread.
//!
//! The last close of a deleted file frees its pages and blocks, which takes about a second for each gigabyte. On a thread of the
//! runtime, that would stop heartbeats whenever a large transfer is cancelled.

use std::fs::File;
use std::io;

use tokio::runtime::Handle;

/// A smaller file is closed at once.
const LARGE_BYTES_MIN: u64 = 4 << 20;

/// An open file that async code may drop. It is empty only while it is dropped.
pub struct OpenFile(Option<File>);

impl OpenFile {
    /// Takes the file.
    pub fn new(file: File) -> Self {
        Self(Some(file))
    }

    /// The file.
    pub fn get(&self) -> io::Result<&File> {
        self.0.as_ref().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let large = self.0.take().filter(|file| file.metadata().is_ok_and(|found| found.len() >= LARGE_BYTES_MIN));
        if let (Some(file), Ok(runtime)) = (large, Handle::try_current()) {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_file_is_closed_on_a_blocking_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let _entered = runtime.enter();
        for (bytes, is_closed_at_once) in [(LARGE_BYTES_MIN - 1, true), (LARGE_BYTES_MIN, false)] {
            let other = tempfile::NamedTempFile::new().unwrap();
            let file = other.reopen().unwrap();
            file.set_len(bytes).unwrap();
            // The lock ends when the file is closed.
            file.lock().unwrap();
            let (release, released) = std::sync::mpsc::channel::<()>();
            runtime.spawn_blocking(move || released.recv());
            drop(OpenFile::new(file));
            assert_eq!(other.as_file().try_lock().is_ok(), is_closed_at_once);
            drop(release);
            other.as_file().lock().unwrap();
        }
    }
}
