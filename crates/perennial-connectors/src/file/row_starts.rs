//! Remembers where rows start in growing files. Otherwise each increment of a CSV file would take a scan from its beginning.
//!
//! This is a cache, and no checkpoint has it: after a restore, each file is scanned once more.

use std::collections::HashMap;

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

/// The latest known start of a row, by path.
#[derive(Default)]
pub(super) struct RowStarts(HashMap<Vec<u8>, RowStart>);

impl RowStarts {
    pub(super) fn get(&self, path: &[u8]) -> Option<RowStart> {
        self.0.get(path).copied()
    }

    /// Without a `start`, the earlier one stays valid.
    pub(super) fn insert(&mut self, path: &[u8], start: Option<RowStart>) {
        let Some(start) = start.filter(|start| start.at >= SKIPPED_BYTES_MIN) else { return };
        if self.0.len() >= FILES_MAX {
            self.0.clear();
        }
        self.0.insert(path.to_owned(), start);
    }

    pub(super) fn remove(&mut self, path: &[u8]) {
        self.0.remove(path);
    }
}
