//! The lock of a backup directory. It needs neither file locks nor conditional writes, and compares no clocks.
//!
//! A writer creates a file with a unique name, and holds the lock while that is the only one. It rewrites the file periodically. A
//! file that does not change for the timeout was left by a killed process, and the next writer deletes it.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use perennial_storage::Storage;
use perennial_types::RequestId;
use tracing::warn;

use super::{BackupError, Transfer};

const LOCKS: &str = "locks";
const SUFFIX: &str = ".lock";
const REFRESHES_PER_TIMEOUT: u32 = 15;

pub(super) struct Lock<'a> {
    storage: &'a dyn Storage,
    path: String,
}

/// Runs `work` under the lock.
pub(super) fn with_lock<T>(
    storage: &dyn Storage,
    timeout: Duration,
    transfer: &Transfer,
    work: impl FnOnce(&Lock<'_>) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    remove_stale(storage, timeout, transfer)?;
    let lock = &Lock { storage, path: format!("{LOCKS}/{}{SUFFIX}", RequestId::random()) };
    lock.write()?;
    lock.check()?;
    std::thread::scope(|scope| {
        let (_working, done) = sync_channel::<()>(0);
        std::thread::Builder::new().name("backup-lock".to_owned()).spawn_scoped(scope, move || {
            while done.recv_timeout(timeout / REFRESHES_PER_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
                // If failures cost the lock, the writer's next check reports it.
                _ = lock.check().and_then(|()| Ok(lock.write()?));
            }
        })?;
        work(lock)
    })
}

impl Lock<'_> {
    /// Fails if another writer has taken over, as it does when this process stalls.
    pub(super) fn check(&self) -> Result<(), BackupError> {
        if paths(self.storage)? == [self.path.as_str()] { Ok(()) } else { Err(BackupError::Locked) }
    }

    fn write(&self) -> io::Result<()> {
        self.storage.put(&self.path, &mut std::iter::once(RequestId::random().to_string().into_bytes()))
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        // If this fails, the lock times out.
        _ = self.storage.delete_all(&self.path);
    }
}

fn remove_stale(storage: &dyn Storage, timeout: Duration, transfer: &Transfer) -> Result<(), BackupError> {
    let found = contents(storage)?;
    if found.is_empty() {
        return Ok(());
    }
    warn!(timeout_s = timeout.as_secs(), "the backup directory is locked; waiting to see whether the lock is stale");
    let began = Instant::now();
    while began.elapsed() < timeout {
        std::thread::sleep(timeout / REFRESHES_PER_TIMEOUT);
        transfer.check()?;
        if contents(storage)? != found {
            return Err(BackupError::Locked);
        }
    }
    Ok(found.keys().try_for_each(|path| storage.delete_all(path))?)
}

fn paths(storage: &dyn Storage) -> io::Result<Vec<String>> {
    let is_lock = |name: &String| name.strip_suffix(SUFFIX).is_some_and(|id| id.parse::<RequestId>().is_ok());
    Ok(storage.list(LOCKS)?.into_iter().filter(is_lock).map(|name| format!("{LOCKS}/{name}")).collect())
}

fn contents(storage: &dyn Storage) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let read = |path: String| match storage.get(&path, None) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        content => Some(content.map(|content| (path, content))),
    };
    paths(storage)?.into_iter().filter_map(read).collect()
}
