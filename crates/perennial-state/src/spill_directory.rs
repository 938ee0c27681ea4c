//! The local directory for state that does not fit into memory. Nothing in it outlives its process: checkpoints have copies.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use perennial_types::RequestId;

use crate::spool::Spool;

/// A directory that is made with its first file, and removed behind its last user.
#[derive(Debug)]
pub struct SpillDirectory {
    path: PathBuf,
    files: AtomicU64,
    turns: Mutex<()>,
    spool: Mutex<Weak<Spool>>,
}

impl SpillDirectory {
    /// A directory with a new name below this one.
    pub fn below(parent: impl AsRef<Path>) -> Arc<Self> {
        let path = parent.as_ref().join(format!("perennial-state-{}", RequestId::random()));
        Arc::new(Self { path, files: AtomicU64::new(0), turns: Mutex::default(), spool: Mutex::default() })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Waits for the turn to bring a file here. Files come one after the other, so that look-ups do not queue behind many copies.
    pub(crate) fn turn(&self) -> MutexGuard<'_, ()> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A spool for a snapshot. Stores that are frozen together share it, because a job may have thousands of them.
    pub(crate) fn spool(self: &Arc<Self>) -> Arc<Spool> {
        let mut newest = self.spool.lock().unwrap_or_else(PoisonError::into_inner);
        let spool = newest.upgrade().filter(|spool| spool.is_empty());
        let spool = spool.unwrap_or_else(|| Arc::new(Spool::new(Arc::clone(self))));
        *newest = Arc::downgrade(&spool);
        spool
    }

    /// The place for a new file.
    pub(crate) fn new_file(self: &Arc<Self>) -> io::Result<SpillFile> {
        let number = self.files.fetch_add(1, Ordering::Relaxed);
        let file = SpillFile { number, path: self.path.join(number.to_string()), directory: Arc::clone(self) };
        // State may hold secrets, and the directory above may be everybody's.
        let mut builder = std::fs::DirBuilder::new();
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700).recursive(true);
        builder.create(&self.path).map_err(|error| file.cannot_write(error))?;
        Ok(file)
    }
}

impl Drop for SpillDirectory {
    fn drop(&mut self) {
        if *self.files.get_mut() > 0 {
            _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// A file of the directory. It is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct SpillFile {
    /// No other file of the directory ever has this number.
    pub(crate) number: u64,
    pub(crate) path: PathBuf,
    pub(crate) directory: Arc<SpillDirectory>,
}

impl SpillFile {
    pub(crate) fn cannot_write(&self, error: io::Error) -> io::Error {
        let text = format!(
            "state does not fit into memory, and {} cannot be written: {error}; give the TaskManager room on the disk of \
             process.working-dir, or more of taskmanager.memory.managed.size",
            self.path.display()
        );
        io::Error::new(error.kind(), text)
    }

    pub(crate) fn cannot_read(&self, error: io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("state cannot be read from {}: {error}", self.path.display()))
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.path);
    }
}
