//! How much memory the entries of a table own beside it, such as texts and lists. Only their encoding tells, so some are encoded.

use std::collections::VecDeque;

use perennial_types::{Key, Record};

use crate::KeyedTable;
use crate::memory::release_freed;

/// Entries that are encoded at a time, and how many are remembered.
const SAMPLES: usize = 16;
const REMEMBERED: usize = 256;

/// Records between two samples: few in a new store, more as it is better known.
const PAUSE_MIN: u64 = 64;
const PAUSE_MAX: u64 = 1 << 14;

/// Values that stand still may begin to grow by so many bytes with each record.
const GROWTH_MIN: u64 = 32;

/// Memory for each encoded byte. Collections have room to spare, and the allocator rounds up.
const FACTOR: u64 = 2;

/// A value is encoded as a whole, to be measured or written. Its buffer grows by doubling, and a file's block is a further copy.
const COPIES: u64 = 3;

#[derive(Default)]
pub(super) struct Sizes {
    samples: VecDeque<u64>,
    records: u64,
    due: u64,
    /// At the last samples: the records so far, and the bytes that all entries needed.
    last: (u64, u64),
    bucket: usize,
    /// Estimated bytes that an entry owns.
    pub(super) owned_bytes: u64,
    /// Estimated bytes that the largest entry needs beside itself while it is encoded.
    pub(super) copied_bytes: u64,
}

impl Sizes {
    /// Records that add no more than a small part of this share. Little is known of the first ones.
    pub(super) fn records_within(&self, share: u64) -> usize {
        usize::try_from((share / 32 / self.owned_bytes.max(1)).min(self.records / 4).max(PAUSE_MIN))
            .unwrap_or(usize::MAX)
    }

    /// So many records were worked on.
    pub(super) fn follow<K: Key, V: Record>(&mut self, table: &KeyedTable<K, V>, records: usize, share: u64) {
        self.records += records as u64;
        if !std::mem::needs_drop::<(K, V)>() || self.records < self.due || table.is_empty() {
            return;
        }
        let mut encoded = Vec::new();
        let sizes = table.some_entries(&mut self.bucket).take(SAMPLES).map(|(key, value)| {
            encoded.clear();
            key.encode(&mut encoded);
            value.encode(&mut encoded);
            encoded.len() as u64
        });
        let sizes = sizes.collect();
        self.note(sizes, table.len(), share);
        let freed = encoded.capacity() as u64;
        drop(encoded);
        if freed > share / 16 {
            release_freed(freed);
        }
    }

    /// The next look takes new samples, and they alone count.
    pub(super) fn forget(&mut self) {
        self.samples.clear();
        self.due = self.records;
    }

    fn note(&mut self, sizes: Vec<u64>, entries: usize, share: u64) {
        let (encoded, since) = (sizes.iter().sum::<u64>(), self.records - self.last.0);
        if since > 2 * PAUSE_MAX {
            self.samples.clear();
        }
        self.samples.extend(sizes);
        self.samples.drain(..self.samples.len().saturating_sub(REMEMBERED));
        // The largest stands for itself alone: one giant among a million entries must not make giants of all.
        let (sum, largest) = (self.samples.iter().sum::<u64>(), self.samples.iter().copied().max().unwrap_or_default());
        let usual = (sum - largest) / (self.samples.len() as u64).saturating_sub(1).max(1);
        self.owned_bytes = FACTOR * (usual + (largest - usual.min(largest)) / entries.max(1) as u64);
        self.copied_bytes = COPIES * largest;
        let bytes = self.owned_bytes.saturating_mul(entries as u64).saturating_add(self.copied_bytes);
        let growth = (bytes.saturating_sub(self.last.1) / since.max(1)).max(GROWTH_MIN);
        // Large values are encoded less often, so sampling costs a record a few bytes. They must not outgrow the share meanwhile.
        let long_pause = (encoded / 4).min(share.saturating_sub(bytes).max(share / 16) / growth / 2);
        self.due = self.records + (self.records / 4).clamp(PAUSE_MIN, PAUSE_MAX).max(long_pause);
        self.last = (self.records, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_entries_and_not_a_single_giant() {
        let mut sizes = Sizes::default();
        sizes.note(vec![50; 15].into_iter().chain([10_000_050]).collect(), 1_000_000, u64::MAX);
        assert_eq!(sizes.owned_bytes, FACTOR * 60);
        (0..REMEMBERED / SAMPLES).for_each(|_| sizes.note(vec![1000; SAMPLES], 1_000_000, u64::MAX));
        assert_eq!(sizes.owned_bytes, FACTOR * 1000);
    }
}
