//! What the state is kept in, and sled as such.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::kv::{Change, Pair, StateError};

/// Memory sled may use to cache pages: well below the 30 MB an idle JobManager may use.
const CACHE_BYTES: u64 = 8 << 20;

/// Changed keys that wait in memory for sled; above it, whoever applies more writes them at once.
const UNWRITTEN_MAX: usize = 10_000;

/// The name of a second tree, and of its only key. Released versions do not look at it.
const CHECKSUMS: &str = "checksums";

/// An ordered map that writes a batch as a whole or not at all, one after the other. It may lose the newest batches in a
/// crash, never one before another.
///
/// Two implementations: sled, and the simulation's model.
pub(crate) trait Tree: Send + Sync {
    /// How many changed keys may wait in memory to be written together.
    fn unwritten_max(&self) -> usize;

    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError>;

    /// All pairs whose key begins with `prefix`, in order of key.
    fn scan(&self, prefix: &[u8]) -> Result<Vec<Pair>, StateError>;

    /// Gives every pair to `visit`, in order of key, until it returns false.
    fn each(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), StateError>;

    /// Writes a batch.
    fn write(&self, batch: Vec<Change>) -> Result<(), StateError>;

    /// Removes everything, not necessarily as a whole.
    fn clear(&self) -> Result<(), StateError>;

    /// Makes what was written durable. Blocks.
    fn flush(&self) -> Result<(), StateError>;
}

/// sled, which after a failed write is only read.
///
/// A write that fails, on a full disk say, leaves a gap in sled's log. From then on sled waits for ever whenever it flushes, also when it is dropped,
/// and holds a lock that all trees of a process share.
///
/// After a power cut sled may open without an error and have only a part of a batch. So the checksums of the state before and after each batch
/// are written first, and a state that has neither is not used.
struct Sled {
    db: sled::Db,
    checksums: sled::Tree,
    /// The sum over all pairs. One writer at a time changes it.
    checksum: AtomicU64,
    has_gap: AtomicBool,
}

impl Sled {
    /// Changes the tree, or makes it durable.
    fn change(&self, change: impl FnOnce(&sled::Db) -> sled::Result<()>) -> Result<(), StateError> {
        if self.has_gap.load(Ordering::Relaxed) {
            return Err(StateError("an earlier write to the metadata database (sled) has failed".to_owned()));
        }
        guarded(|| change(&self.db)).inspect_err(|_| {
            self.has_gap.store(true, Ordering::Relaxed);
            // With one handle more it is never dropped.
            std::mem::forget(self.db.clone());
        })
    }
}

impl Tree for Sled {
    fn unwritten_max(&self) -> usize {
        UNWRITTEN_MAX
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        guarded(|| self.db.get(key)).map(|value| value.map(|value| value.to_vec()))
    }

    fn scan(&self, prefix: &[u8]) -> Result<Vec<Pair>, StateError> {
        let pairs = || self.db.scan_prefix(prefix).map(|pair| pair.map(|(key, value)| (key.to_vec(), value.to_vec())));
        guarded(|| pairs().collect())
    }

    fn each(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), StateError> {
        let mut pairs = self.db.iter();
        while let Some((key, value)) = guarded(|| pairs.next().transpose())? {
            if !visit(&key, &value) {
                break;
            }
        }
        Ok(())
    }

    fn write(&self, batch: Vec<Change>) -> Result<(), StateError> {
        let last: BTreeMap<_, _> = super::changes(batch).collect();
        self.change(|db| {
            let (before, mut changes) = (self.checksum.load(Ordering::Relaxed), sled::Batch::default());
            let mut after = before;
            for (key, value) in last {
                after = after.wrapping_sub(db.get(&key)?.map_or(0, |old| checksum(&key, &old)));
                after = after.wrapping_add(value.as_ref().map_or(0, |new| checksum(&key, new)));
                match value {
                    Some(value) => changes.insert(key, value),
                    None => changes.remove(key),
                }
            }
            self.checksums.insert(CHECKSUMS, [before.to_be_bytes(), after.to_be_bytes()].concat())?;
            self.checksum.store(after, Ordering::Relaxed);
            db.apply_batch(changes)
        })
    }

    fn clear(&self) -> Result<(), StateError> {
        self.checksum.store(0, Ordering::Relaxed);
        self.change(|db| db.clear())
    }

    fn flush(&self) -> Result<(), StateError> {
        self.change(|db| db.flush().map(drop))
    }
}

/// Opens sled. The error is for people.
pub(crate) fn open(dir: &Path) -> Result<Box<dyn Tree>, String> {
    let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None).use_compression(false);
    let db = guarded(|| config.open()).map_err(|error| error.to_string())?;
    let read = || {
        let sum =
            db.iter().try_fold(0_u64, |sum, pair| pair.map(|(key, value)| sum.wrapping_add(checksum(&key, &value))))?;
        let checksums = db.open_tree(CHECKSUMS)?;
        Ok((sum, checksums.get(CHECKSUMS)?.unwrap_or_default(), checksums))
    };
    let (sum, written, checksums) = guarded(read).map_err(|error| error.to_string())?;
    if sum != 0 && !written.as_chunks().0.contains(&sum.to_be_bytes()) {
        return Err("the metadata state's checksum does not match, for example after a power cut or after an earlier \
             version has written it"
            .to_owned());
    }
    Ok(Box::new(Sled { db, checksums, checksum: AtomicU64::new(sum), has_gap: AtomicBool::new(false) }))
}

fn checksum(key: &[u8], value: &[u8]) -> u64 {
    let mut hasher = crc32fast::Hasher::new();
    [&key.len().to_be_bytes(), key, value].into_iter().for_each(|bytes| hasher.update(bytes));
    u64::from(hasher.finalize()) + 1
}

/// Calls sled, which may panic on damage.
fn guarded<T>(call: impl FnOnce() -> sled::Result<T>) -> Result<T, StateError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(StateError(format!("the metadata database (sled) failed: {error}"))),
        Err(panic) => {
            let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
            let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
            Err(StateError(format!(
                "the metadata database (sled) failed: {}",
                text.unwrap_or_else(|| "it panicked".to_owned())
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// sled keeps a large value in a file of its own, which cannot be made without the directory.
    #[test]
    fn a_tree_that_could_not_write_something_ends_all_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let tree = open(dir.path()).unwrap();
        tree.write(vec![Change::Put(b"small".to_vec(), b"1".to_vec())]).unwrap();
        dir.close().unwrap();
        tree.write(vec![Change::Put(b"large".to_vec(), vec![0; 1 << 20])]).unwrap_err();
        tree.flush().unwrap_err();
        assert_eq!(tree.get(b"small").unwrap(), Some(b"1".to_vec()));
        drop(tree);
        let other = tempfile::tempdir().unwrap();
        open(other.path()).unwrap().write(vec![Change::Put(b"small".to_vec(), b"2".to_vec())]).unwrap();
    }

    /// sled is changed behind the checksum, as a power cut does.
    #[test]
    fn a_state_with_a_part_of_a_batch_is_not_used() {
        let put = |key: &str, value: &str| Change::Put(key.into(), value.into());
        for (lost, is_used) in [(&[][..], true), (&["applied", "job"], true), (&["job"], false), (&["applied"], false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let tree = open(dir.path()).unwrap();
            tree.write(vec![put("applied", "1"), put("job", "1"), put("gone", "1"), Change::Delete("gone".into())])
                .unwrap();
            tree.write(vec![put("applied", "2"), put("job", "2")]).unwrap();
            tree.flush().unwrap();
            drop(tree);
            let db = reopen(|| {
                sled::Config::new().path(dir.path()).flush_every_ms(None).open().map_err(|error| error.to_string())
            })
            .unwrap();
            lost.iter().for_each(|key| _ = db.insert(key, "1").unwrap());
            db.flush().unwrap();
            drop(db);
            assert_eq!(reopen(|| open(dir.path())).is_ok(), is_used, "{lost:?}");
        }
    }

    /// sled's threads hold its lock for a moment after it is dropped.
    fn reopen<T>(open: impl Fn() -> Result<T, String>) -> Result<T, String> {
        std::iter::repeat_with(open).find(|opened| !opened.as_ref().is_err_and(|error| error.contains("lock"))).unwrap()
    }
}
