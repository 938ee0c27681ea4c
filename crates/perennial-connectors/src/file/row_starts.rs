//! Remembers where rows start in growing files. Otherwise each increment of a CSV file would take a scan from its beginning.
//!
//! This is a cache, and no checkpoint has it: after a restore, each file is scanned once more.

use std::collections::HashMap;

use super::find::Split;
use super::store::Store;
use super::version::checksum;

/// A shorter scan costs less than opening the file a second time.
const SKIPPED_BYTES_MIN: u64 = 128 << 10;

/// Files that one task remembers. Most never grow again, so a full cache is emptied.
const FILES_MAX: usize = 10_000;

/// A position between two rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowStart {
    pub(super) at: u64,
    /// The lines or messages before it.
    pub(super) lines: u64,
}

/// The latest known start of a row, by path. A reader also stores the checksum of the bytes before it, because only the enumerator
/// learns that a file was rewritten.
#[derive(Default)]
pub(super) struct RowStarts(HashMap<Vec<u8>, (RowStart, Option<u64>)>);

impl RowStarts {
    pub(super) fn get(&self, path: &[u8]) -> Option<RowStart> {
        self.0.get(path).map(|(start, _)| *start)
    }

    /// The start, if the file is as it was at [`insert_checked`](Self::insert_checked).
    pub(super) fn get_checked(&self, store: &Store, split: &Split) -> Option<RowStart> {
        let &(start, stored) = self.0.get(&split.path)?;
        (checksum_before(store, split, start)? == stored?).then_some(start)
    }

    /// Without a `start`, the earlier one stays valid.
    pub(super) fn insert(&mut self, path: &[u8], start: Option<RowStart>) {
        self.insert_with(path, start, |_| None);
    }

    pub(super) fn insert_checked(&mut self, store: &Store, split: &Split, start: Option<RowStart>) {
        self.insert_with(&split.path, start, |start| checksum_before(store, split, start));
    }

    fn insert_with(&mut self, path: &[u8], start: Option<RowStart>, checksum: impl FnOnce(RowStart) -> Option<u64>) {
        let Some(start) = start.filter(|start| start.at >= SKIPPED_BYTES_MIN) else { return };
        if self.0.len() >= FILES_MAX {
            self.0.clear();
        }
        self.0.insert(path.to_owned(), (start, checksum(start)));
    }

    pub(super) fn remove(&mut self, path: &[u8]) {
        self.0.remove(path);
    }
}

/// `None` if the file is gone, shorter or unreadable. Its rows are then searched from the beginning, which reports any error.
fn checksum_before(store: &Store, split: &Split, start: RowStart) -> Option<u64> {
    checksum(&mut store.open(split.path()).ok()?, start.at).ok()
}
