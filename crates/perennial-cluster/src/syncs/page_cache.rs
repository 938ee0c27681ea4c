//! A model of the page cache after a failed sync.
//!
//! Linux marks the pages of a failed sync clean. They stay readable, but no later sync writes them, so a reboot brings back what the disk
//! had before (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020). Only writing them again saves them.
//!
//! The model counts bytes instead of pages, as if each failed write had ended at a page boundary. It sees only `pwrite`, because
//! intercepting `write` would slow down sockets too.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// The files with writes that the disk does not have, by device and inode.
#[derive(Default)]
pub(super) struct PageCache(BTreeMap<(u64, u64), Cached>);

struct Cached {
    /// Keeps the inode from being reused, and follows a rename.
    file: File,
    /// Written since the last sync, the oldest first.
    dirty: Vec<Extent>,
    /// Written before a sync that has failed, and not since; the oldest first.
    lost: Vec<Extent>,
}

/// What a part of a file had before a write.
struct Extent {
    offset: u64,
    old: Vec<u8>,
}

impl Extent {
    /// The parts before and behind `range`.
    fn outside(self, range: &Range<u64>) -> impl Iterator<Item = Self> + use<> {
        let index = |offset: u64| offset.saturating_sub(self.offset).min(self.old.len() as u64) as usize;
        let parts = [0..index(range.start), index(range.end)..self.old.len()].map(|part| Self {
            offset: self.offset + part.start as u64,
            old: self.old.get(part).unwrap_or_default().to_vec(),
        });
        parts.into_iter().filter(|part| !part.old.is_empty())
    }
}

impl PageCache {
    /// Notes a write that is about to happen, and whose sync will fail.
    pub(super) fn write_before_failure(&mut self, path: &Path, range: Range<u64>) -> io::Result<()> {
        let cached = match self.0.entry(identify(path)?) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let file = File::options().read(true).write(true).open(path)?;
                entry.insert(Cached { file, dirty: Vec::new(), lost: Vec::new() })
            }
        };
        // Behind the end of the file, a block that was never written reads as zeros.
        let mut old = vec![0; (range.end - range.start) as usize];
        let existing = cached.file.metadata()?.len().clamp(range.start, range.end) - range.start;
        cached.file.read_exact_at(old.get_mut(..existing as usize).unwrap_or_default(), range.start)?;
        cached.dirty.push(Extent { offset: range.start, old });
        Ok(())
    }

    /// Notes a write that reaches the disk.
    pub(super) fn write(&mut self, path: &Path, range: &Range<u64>) {
        if let Some(cached) = self.find(path) {
            cached.lost = cached.lost.drain(..).flat_map(|extent| extent.outside(range)).collect();
        }
    }

    /// Loses the dirty bytes of a file. Returns `false` if it has none.
    pub(super) fn fail_sync(&mut self, path: &Path) -> bool {
        let Some(cached) = self.find(path).filter(|cached| !cached.dirty.is_empty()) else { return false };
        cached.lost.append(&mut cached.dirty);
        true
    }

    /// Makes the files what the disk has.
    pub(super) fn evict(&mut self) -> io::Result<()> {
        for Cached { file, lost, .. } in std::mem::take(&mut self.0).into_values() {
            let length = file.metadata()?.len();
            for extent in lost.into_iter().rev().flat_map(|extent| extent.outside(&(length..u64::MAX))) {
                file.write_all_at(&extent.old, extent.offset)?;
            }
        }
        Ok(())
    }

    fn find(&mut self, path: &Path) -> Option<&mut Cached> {
        self.0.get_mut(&identify(path).ok()?)
    }
}

fn identify(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|file| (file.dev(), file.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_of_a_failed_sync_that_were_not_written_again_are_lost() -> io::Result<()> {
        let (file, mut cache) = (tempfile::NamedTempFile::new()?, PageCache::default());
        let (path, write) = (file.path(), |text: &str, offset| file.as_file().write_all_at(text.as_bytes(), offset));
        write("........", 0)?;
        assert!(!cache.fail_sync(path));
        for (text, offset) in [("aaaa", 1), ("bbbbbbbb", 3)] {
            cache.write_before_failure(path, offset..offset + text.len() as u64)?;
            write(text, offset)?;
        }
        assert!(cache.fail_sync(path) && !cache.fail_sync(path));
        cache.write(path, &(4..6));
        cache.write_before_failure(path, 0..1)?;
        write("c", 0)?;
        file.as_file().set_len(10)?;
        assert_eq!(fs::read_to_string(path)?, "caabbbbbbb");
        cache.evict()?;
        assert_eq!(fs::read_to_string(path)?, "c...bb..\0\0");
        Ok(())
    }
}
