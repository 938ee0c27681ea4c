//! The local directory for the runs of all stores and queues. Nothing in it outlives its process: checkpoints have copies.
//!
//! Its process holds a lock on it, which the kernel releases however the process ends. An unlocked directory is garbage.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use perennial_storage::is_remote;
use perennial_types::frozen_text::STATE_UNREADABLE;
use perennial_types::{FileDigest, RequestId};

use crate::StateFileError;
use crate::run::RunFile;
use crate::spool::Spool;

/// Earlier releases use `perennial-state-ID` without a lock, so their directories must not match.
const PREFIX: &str = "perennial-state-locked-";

/// A directory that is made with its first file, and removed behind its last user.
#[derive(Debug)]
pub struct SpillDirectory {
    path: PathBuf,
    lock: Mutex<Option<File>>,
    files: AtomicU64,
    /// For small and for large files.
    turns: [Mutex<()>; 2],
    spool: Mutex<Weak<Spool>>,
    downloads: Mutex<HashMap<FileDigest, Weak<RunFile>>>,
}

impl SpillDirectory {
    /// A directory with a new name below this one.
    pub fn below(parent: impl AsRef<Path>) -> Arc<Self> {
        let path = parent.as_ref().join(format!("{PREFIX}{}", RequestId::random()));
        Arc::new(Self {
            path,
            lock: Mutex::default(),
            files: AtomicU64::new(0),
            turns: Default::default(),
            spool: Mutex::default(),
            downloads: Mutex::default(),
        })
    }

    /// Deletes the directories that this user's dead processes have left in `parent`. What fails is left for the next call.
    pub fn delete_abandoned(parent: &Path) {
        let user = rustix::process::geteuid().as_raw();
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == user)
                && let Ok(directory) = File::open(entry.path())
                // The lock of a process on another machine may not be visible here.
                && !is_remote(&directory)
                && directory.try_lock().is_ok()
            {
                _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Waits for the turn to bring a file here. Files come one after the other, so that look-ups do not queue behind many copies.
    /// Large files have their own queue, because a task may wait for a small one before it starts.
    pub(crate) fn turn(&self, is_large: bool) -> MutexGuard<'_, ()> {
        let [small, large] = &self.turns;
        (if is_large { large } else { small }).lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A spool for a snapshot. Stores that are frozen together share it, because a job may have thousands of them.
    pub(crate) fn spool(self: &Arc<Self>) -> Arc<Spool> {
        let mut newest = self.spool.lock().unwrap_or_else(PoisonError::into_inner);
        let spool = newest.upgrade().filter(|spool| spool.is_empty());
        let spool = spool.unwrap_or_else(|| Arc::new(Spool::new(Arc::clone(self))));
        *newest = Arc::downgrade(&spool);
        spool
    }

    /// The local copy of a run in the cluster's store. `begin` starts its download, unless another task has done so.
    pub(crate) fn download(
        &self,
        digest: FileDigest,
        begin: &dyn Fn() -> Result<Arc<RunFile>, StateFileError>,
    ) -> Result<Arc<RunFile>, StateFileError> {
        let mut downloads = self.downloads.lock().unwrap_or_else(PoisonError::into_inner);
        downloads.retain(|_, file| file.upgrade().is_some_and(|file| !file.has_failed()));
        let file = downloads.get(&digest).and_then(Weak::upgrade).map_or_else(begin, Ok)?;
        downloads.insert(digest, Arc::downgrade(&file));
        Ok(file)
    }

    /// A number that no file or run of this directory has yet.
    pub(crate) fn next_number(&self) -> u64 {
        self.files.fetch_add(1, Ordering::Relaxed)
    }

    /// The place for a new file.
    pub(crate) fn new_file(self: &Arc<Self>) -> io::Result<SpillFile> {
        let number = self.next_number();
        let file = SpillFile { number, path: self.path.join(number.to_string()), directory: Arc::clone(self) };
        self.create().map_err(|error| file.cannot_write(error))?;
        Ok(file)
    }

    fn create(&self) -> io::Result<()> {
        let mut lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        if self.path.is_dir() {
            return Ok(());
        }
        // It gets its name only once it is locked.
        let staged = self.path.with_file_name(format!("perennial-new-{}", RequestId::random()));
        // State may hold secrets, and the directory above may be everybody's.
        DirBuilder::new().mode(0o700).recursive(true).create(&staged)?;
        let renamed = File::open(&staged).and_then(|directory| {
            // On a file system without locks, `delete_abandoned` gets none either.
            _ = lock.insert(directory).lock_shared();
            fs::rename(&staged, &self.path)
        });
        renamed.inspect_err(|_| _ = fs::remove_dir(&staged))
    }
}

impl Drop for SpillDirectory {
    fn drop(&mut self) {
        if *self.files.get_mut() > 0 {
            _ = fs::remove_dir_all(&self.path);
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
            "the local state file {} cannot be written: {error}; free up space on the disk of \
             process.working-dir (io.tmp.dirs for a local job), or increase \
             taskmanager.memory.managed.size if the state has spilled",
            self.path.display()
        );
        io::Error::new(error.kind(), text)
    }

    pub(crate) fn cannot_read(&self, error: io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{STATE_UNREADABLE} {}: {error}", self.path.display()))
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_causes_of_disk_errors_are_decoded_from_their_texts() {
        use perennial_types::frozen_text::FailureCause;
        let parent = tempfile::tempdir().unwrap();
        let file = SpillDirectory::below(parent.path()).new_file().unwrap();
        let [full, unreadable] = [rustix::io::Errno::NOSPC, rustix::io::Errno::IO].map(io::Error::from);
        assert_eq!(FailureCause::decode(&file.cannot_write(full).to_string()), Some(FailureCause::DiskFull));
        assert_eq!(FailureCause::decode(&file.cannot_read(unreadable).to_string()), Some(FailureCause::DamagedFile));
    }

    #[test]
    fn only_the_directories_of_dead_processes_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let [live, dead] = [(); 2].map(|()| SpillDirectory::below(parent.path()).new_file().unwrap());
        let released = parent.path().join(format!("perennial-state-{}", RequestId::random()));
        fs::create_dir(&released).unwrap();
        std::os::unix::fs::symlink(&released, parent.path().join(format!("{PREFIX}link"))).unwrap();
        let files = [&live.path, &dead.path, &released.join("0")];
        files.iter().for_each(|path| fs::write(path, "state").unwrap());
        *dead.directory.lock.lock().unwrap() = None;
        SpillDirectory::delete_abandoned(parent.path());
        assert_eq!(files.map(|path| path.exists()), [true, false, true]);
    }
}
