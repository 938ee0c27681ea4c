//! Estimates the heap memory that the entries of a table own, such as strings and lists.
//!
//! Measuring each change would cost a walk over the value for each record. So a *survey* measures a random sample, which is as large as the
//! variance of the sizes and the distance to the budget require. No sample finds one hot key among millions, so a *probe* also measures
//! recently used keys. Large entries are remembered, and each survey measures all of them.

use std::collections::HashSet;
use std::mem::needs_drop;

use perennial_types::{Key, Record};

use crate::KeyedTable;
use crate::table_view::TableView;

/// Entries of a sample. The minimum is smaller if the entries have [`SAMPLE_BYTES`] together.
const SAMPLE_MIN: u64 = 64;
const SAMPLE_MAX: u64 = 1 << 15;
const SAMPLE_BYTES: u64 = 1 << 20;

/// An entry is large if it takes this part of the share.
const LARGE_PART: u64 = 256;

/// Bytes that are measured for each record, unless the budget is near.
const MEASURED_PER_RECORD: u64 = 64;

/// Records between two cheap surveys, far from the budget.
const PAUSE_MAX: u64 = 1 << 14;

/// Values of constant size may begin to grow by so many bytes with each record.
const GROWTH_MIN: u64 = 64;

/// A value is encoded as a whole. Its buffer grows by doubling, and a file's block is a further copy.
const COPIES: u64 = 3;

pub(super) struct Sizes<K> {
    records: u64,
    survey_due: u64,
    probe_due: u64,
    /// The records and the estimated bytes at the last survey.
    last: (u64, u64),
    /// Where the next sample begins.
    bucket: usize,
    recent: Option<K>,
    large: HashSet<K>,
    /// Of the entries that are not known as large. It decays slowly, because most samples miss rare sizes.
    variance: f64,
    largest_sampled: u64,
    /// Bytes by which the entries grow with each record.
    pub(super) growth: u64,
    /// Mean bytes that an entry owns, without the outlier.
    pub(super) owned_bytes: u64,
    /// Bytes of the largest entry, if it is large. It says nothing about the others.
    pub(super) outlier_bytes: u64,
    /// Entries are moving to the table from a smaller one. Hot keys come first, so a sample would not represent the others.
    pub(super) is_resizing: bool,
}

fn owned<K>(table: &dyn TableView<K>, key: &K) -> Option<u64> {
    Some(table.owned_bytes(table.find(key)?))
}

/// Whether an entry of this size is measured individually.
pub(super) fn is_large(bytes: u64, share: u64) -> bool {
    bytes > share / LARGE_PART
}

#[derive(Default)]
struct Sample {
    count: u64,
    sum: u64,
    squares: f64,
    largest: u64,
}

impl Sample {
    fn mean(&self) -> u64 {
        self.sum.div_ceil(self.count.max(1))
    }

    fn variance(&self) -> f64 {
        self.squares / self.count.max(1) as f64 - (self.mean() as f64).powi(2)
    }
}

impl<K: Key> Sizes<K> {
    pub(super) fn new() -> Self {
        Self {
            records: 0,
            survey_due: 0,
            probe_due: 0,
            last: (0, 0),
            bucket: 0,
            recent: None,
            large: HashSet::new(),
            variance: 0.0,
            largest_sampled: 0,
            growth: 0,
            owned_bytes: 0,
            outlier_bytes: 0,
            is_resizing: false,
        }
    }

    pub(super) fn records(&self) -> u64 {
        self.records
    }

    /// Bytes that the largest entry needs beside itself while it is encoded.
    pub(super) fn copied_bytes(&self) -> u64 {
        COPIES * self.outlier_bytes
    }

    /// This key is about to be used, and the next probe measures it.
    pub(super) fn will_use(&mut self, key: &K) {
        self.recent = Some(key.clone());
    }

    pub(super) fn add_large(&mut self, key: K) {
        self.large.insert(key);
        self.invalidate();
    }

    /// The table has changed in a way that the estimate does not predict.
    pub(super) fn invalidate(&mut self) {
        self.survey_due = 0;
    }

    /// So many records were processed. `headroom` is by how many bytes the table may grow before the store has to act.
    pub(super) fn follow<V: Record>(&mut self, table: &KeyedTable<K, V>, records: usize, share: u64, headroom: u64) {
        self.records += records as u64;
        if needs_drop::<(K, V)>() {
            self.measure(table, share, headroom);
        }
    }

    #[inline(never)]
    fn measure(&mut self, table: &dyn TableView<K>, share: u64, headroom: u64) {
        if table.len() == 0 {
            self.outlier_bytes = 0;
            return self.invalidate();
        }
        self.probe(table, share);
        if self.records >= self.survey_due && !(self.is_resizing && self.large.is_empty()) {
            self.survey(table, share, headroom.max(share / 16));
        }
    }

    fn probe(&mut self, table: &dyn TableView<K>, share: u64) {
        let key = self.recent.take().filter(|key| self.records >= self.probe_due && !self.large.contains(key));
        let Some((bytes, key)) = key.and_then(|key| Some((owned(table, &key)?, key))) else { return };
        self.probe_due = self.records + bytes / MEASURED_PER_RECORD;
        if bytes > 2 * self.largest_sampled {
            self.variance = self.variance.max((bytes as f64).powi(2) / table.len() as f64);
            self.survey_due = self.survey_due.min(self.last.0.saturating_add(share / 32 / bytes));
        }
        if is_large(bytes, share) {
            self.add_large(key);
        }
    }

    fn survey(&mut self, table: &dyn TableView<K>, share: u64, headroom: u64) {
        let mut large_sizes = Vec::new();
        self.large.retain(|key| {
            let bytes = owned(table, key).filter(|bytes| is_large(*bytes, share));
            large_sizes.extend(bytes);
            bytes.is_some()
        });
        let sample = self.sample(table, share, headroom, &mut large_sizes);
        let large_bytes: u64 = large_sizes.iter().sum();
        let total = large_bytes + sample.mean() * (table.len() - large_sizes.len()) as u64;
        self.outlier_bytes = large_sizes.into_iter().max().unwrap_or_default();
        self.owned_bytes = (total - self.outlier_bytes).div_ceil(table.len() as u64);
        self.variance = sample.variance().max(self.variance * 0.9);
        self.largest_sampled = sample.largest;

        let (records_before, total_before) = std::mem::replace(&mut self.last, (self.records, total));
        let growth = total.saturating_sub(total_before).checked_div(self.records - records_before);
        self.growth = growth.unwrap_or_default().max(self.growth / 2);
        let affordable = sample.count + (large_bytes + sample.sum) / MEASURED_PER_RECORD;
        // Even records of 64 KiB do not use up the headroom within this pause.
        let harmless = (headroom >> 16).min(PAUSE_MAX);
        let safe = (headroom / 2 / self.growth.max(GROWTH_MIN)).min(self.records / 4);
        self.survey_due = self.records + affordable.max(harmless).min(safe);
    }

    /// Measures entries until the standard error of the total is a quarter of the headroom. Large entries that it meets are added to the
    /// known ones instead of the mean, but raise the variance: there may be more of them.
    fn sample(&mut self, table: &dyn TableView<K>, share: u64, headroom: u64, large_sizes: &mut Vec<u64>) -> Sample {
        let entries_per_variance = (4.0 * table.len() as f64 / headroom.max(1) as f64).powi(2);
        let mut sample = Sample::default();
        let buckets = table.bucket_count();
        for _ in 0..buckets.min(4 * SAMPLE_MAX as usize) {
            self.bucket = (self.bucket + 1) & (buckets - 1);
            let Some(key) = table.key(self.bucket).filter(|key| !self.large.contains(key)) else { continue };
            let bytes = table.owned_bytes(self.bucket);
            sample.squares += (bytes as f64).powi(2);
            if is_large(bytes, share) {
                self.large.insert(key.clone());
                large_sizes.push(bytes);
                continue;
            }
            sample.count += 1;
            sample.sum += bytes;
            sample.largest = sample.largest.max(bytes);
            if sample.count.is_multiple_of(16) && (sample.count >= SAMPLE_MIN || sample.sum >= SAMPLE_BYTES) {
                let needed = sample.variance().max(self.variance) * entries_per_variance;
                if sample.count >= SAMPLE_MAX.min(needed as u64) {
                    break;
                }
            }
        }
        sample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_entries_and_not_a_single_giant() {
        let mut table = KeyedTable::new();
        (0..100_000u64).for_each(|key| table.insert(key, vec![0u8; 64]));
        table.insert(7, vec![0; 8 << 20]);
        let mut sizes = Sizes::new();
        sizes.will_use(&7);
        sizes.follow(&table, 1000, 64 << 20, 0);
        assert_eq!((sizes.owned_bytes, sizes.outlier_bytes), (64, 8 << 20));
        (0..100_000u64).for_each(|key| table.insert(key, vec![0u8; 256]));
        sizes.follow(&table, 100_000, 64 << 20, 0);
        assert_eq!((sizes.owned_bytes, sizes.outlier_bytes), (256, 0));
    }
}
