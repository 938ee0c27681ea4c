//! Gives files their final names, one writer of a name at a time.
//!
//! A name whose sync has failed is removed again. Nobody else may have reported it as durable by then.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use perennial_types::lock;

/// The renames of one store. All methods block.
#[derive(Debug, Default)]
pub(super) struct Renames {
    /// Names that may exist without being durable.
    running: Mutex<HashSet<PathBuf>>,
    ended: Condvar,
}

impl Renames {
    /// Renames a synced file, and makes its name durable with `sync`. Files of one name must have the same content.
    pub(super) fn rename(&self, from: &Path, to: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.wait_for(to).insert(to.to_owned());
        let was_durable = to.exists();
        let renamed = std::fs::rename(from, to).and_then(|()| {
            // A later sync that succeeds does not make up for this one. A name that was durable leads to one of the two files.
            sync().inspect_err(|_| _ = (!was_durable).then(|| std::fs::remove_file(to)))
        });
        lock(&self.running).remove(to);
        self.ended.notify_all();
        renamed
    }

    /// Whether a file has this name durably.
    pub(super) fn is_durable(&self, path: &Path) -> bool {
        let _running = self.wait_for(path);
        path.exists()
    }

    fn wait_for(&self, path: &Path) -> MutexGuard<'_, HashSet<PathBuf>> {
        let idle = self.ended.wait_while(lock(&self.running), |running| running.contains(path));
        idle.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn write(renames: &Renames, to: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let draft = tempfile::NamedTempFile::new_in(to.parent().unwrap()).unwrap();
        renames.rename(draft.path(), to, sync)
    }

    fn failure() -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }

    #[test]
    fn a_failed_sync_removes_only_a_name_that_was_not_durable_before() {
        let (dir, renames) = (tempfile::tempdir().unwrap(), Renames::default());
        let path = dir.path().join("file");
        write(&renames, &path, failure).unwrap_err();
        assert!(!renames.is_durable(&path));
        write(&renames, &path, || Ok(())).unwrap();
        write(&renames, &path, failure).unwrap_err();
        assert!(renames.is_durable(&path));
    }

    #[test]
    fn nobody_builds_on_a_name_whose_sync_is_about_to_fail() {
        for is_writer in [false, true] {
            let (dir, renames) = (tempfile::tempdir().unwrap(), Renames::default());
            let path = dir.path().join("file");
            let second = || match is_writer {
                true => write(&renames, &path, || Ok(())).is_ok(),
                false => renames.is_durable(&path),
            };
            let is_reported = std::thread::scope(|scope| {
                let mut thread = None;
                let sync = || {
                    thread = Some(scope.spawn(second));
                    std::thread::sleep(Duration::from_millis(50));
                    failure()
                };
                write(&renames, &path, sync).unwrap_err();
                thread.unwrap().join().unwrap()
            });
            assert_eq!((is_reported, path.exists()), (is_writer, is_writer));
        }
    }
}
