//! Sorts the entries of a snapshot into one run, in bounded memory.
//!
//! Ranks are hashes, so a distribution sort needs no merge: it scatters the entries into partitions by rank, which may wait in a
//! spool, and then sorts each partition in the CPU's cache. A partition that is still too large is scattered again.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use perennial_types::key_group;

use super::block::Located;
use super::{Entry, Rank, Run, RunShape, RunWriter, foreign_key};
use crate::StateHome;
use crate::entries::Entries;
use crate::memory::{CACHE_LINE, prefetch};
use crate::spool::{Held, SPOOLED_BYTES_MIN, Spool};

/// Bounds of the memory for sorting, which is 1/32 of the budget between them.
const MEMORY_MIN: u64 = 1 << 20;
const MEMORY_MAX: u64 = 64 << 20;

/// If the budget is mostly free, partitions may take this part of it before they are spooled.
const SPARE_BUDGET_PART: u64 = 8;

/// The intended size of a partition.
const PARTITION_BYTES: usize = 128 << 10;
const PARTITIONS_MAX: usize = 1024;

/// A partition is radix-sorted by two digits of so many bits, which leave few ties.
const DIGIT_BITS: u32 = 11;
const OFFSET_BITS: u32 = u64::BITS - 2 * DIGIT_BITS;

/// Records are read in random order, so they are prefetched this far ahead.
const PREFETCHED_RECORDS: usize = 8;

/// Sorts about so many bytes of tombstones and entries. An entry replaces the tombstone of its key. Waits for their sweeps.
pub(crate) fn sort(
    removed: Entries,
    entries: Entries,
    expected_bytes: u64,
    home: &StateHome,
    shape: RunShape,
) -> io::Result<Option<Run>> {
    let memory = (home.budget.limit() / 32).clamp(MEMORY_MIN, MEMORY_MAX) as usize;
    let ranks = u64::from(home.groups.first) << 48..=((u64::from(home.groups.last) + 1) << 48) - 1;
    let mut sorter = Sorter::new(ranks, expected_bytes as usize, memory, home.directory.spool());
    // The spool costs a third of a sort.
    if home.budget.has_room_for_snapshot() {
        sorter.full_bytes_max += usize::try_from(home.budget.limit() / SPARE_BUDGET_PART).unwrap_or(usize::MAX / 2);
    }
    let mut count = 0;
    for (source, has_values) in [(removed, false), (entries, true)] {
        let layout = source.layout();
        source.for_each_batch(&mut |encoded| {
            // In a loop of their own, the long computations of several ranks overlap.
            let mut batch = Vec::with_capacity(encoded.len());
            for entry in encoded {
                let (hash, key, value) = layout.split(entry).map_err(io::Error::other)?;
                let group = key_group(hash, home.max_parallelism);
                if !home.groups.contains(group) {
                    return Err(foreign_key());
                }
                batch.push(Entry { rank: Rank::of(group, key), key, value: has_values.then_some(value) });
            }
            count += batch.len() as u64;
            batch.iter().for_each(|entry| sorter.prefetch(entry.rank));
            batch.into_iter().for_each(|entry| sorter.push(entry));
            Ok(())
        })?;
    }
    if count == 0 {
        return Ok(None);
    }
    let mut writer = RunWriter::new(home, count, shape)?;
    sorter.write(&mut writer)?;
    writer.finish().map(Some)
}

/// Open chunks take a quarter of the memory, full ones another, and the partition that is being sorted the rest.
struct Sorter {
    partitions: Vec<Partition>,
    lowest: u64,
    /// A partition has `1 << shift` ranks.
    shift: u32,
    memory: usize,
    chunk_bytes: usize,
    full_bytes: usize,
    /// Further chunks are spooled.
    full_bytes_max: usize,
    spool: Arc<Spool>,
}

/// Records in the order of their arrival. A record is a rank, and an entry as in a run.
struct Partition {
    full: Vec<Held>,
    open: Vec<u8>,
    lowest: u64,
    highest: u64,
}

impl Sorter {
    fn new(ranks: RangeInclusive<u64>, bytes: usize, memory: usize, spool: Arc<Spool>) -> Self {
        let count_max = PARTITIONS_MAX.min(memory / 8 / SPOOLED_BYTES_MIN);
        let bits = (2 * bytes.div_ceil(PARTITION_BYTES)).clamp(2, count_max).ilog2();
        let shift = (u64::BITS - (ranks.end() - ranks.start()).leading_zeros()).saturating_sub(bits);
        let empty = |_| Partition { full: Vec::new(), open: Vec::new(), lowest: u64::MAX, highest: 0 };
        let partitions = (0..1 << bits).map(empty).collect();
        let chunk_bytes = ((memory / 4) >> bits).min(PARTITION_BYTES / 2);
        let full_bytes_max = memory / 4;
        Self { partitions, lowest: *ranks.start(), shift, memory, chunk_bytes, full_bytes: 0, full_bytes_max, spool }
    }

    #[inline(always)]
    fn partition_of(&self, Rank(rank): Rank) -> usize {
        ((rank - self.lowest) >> self.shift) as usize
    }

    /// Prefetches the memory for an entry, because the CPU follows fewer streams than there are partitions.
    #[inline(always)]
    fn prefetch(&self, rank: Rank) {
        if let Some(partition) = self.partitions.get(self.partition_of(rank)) {
            let end = partition.open.as_ptr_range().end;
            prefetch(end);
            prefetch(end.wrapping_add(CACHE_LINE));
        }
    }

    #[inline(always)]
    fn push(&mut self, entry: Entry<'_>) {
        let Rank(rank) = entry.rank;
        let index = self.partition_of(entry.rank);
        #[expect(clippy::indexing_slicing, reason = "the partitions cover the sorter's ranks")]
        let partition = &mut self.partitions[index];
        // The rank and both lengths fit into three words.
        let bytes = 3 * size_of::<u64>() + entry.key.len() + entry.value.map_or(0, <[u8]>::len);
        if partition.open.len() + bytes > partition.open.capacity() {
            let mut full = std::mem::replace(&mut partition.open, Vec::with_capacity(self.chunk_bytes.max(bytes)));
            full.shrink_to_fit();
            self.full_bytes += full.len();
            partition.full.push(Held::new(full, (self.full_bytes > self.full_bytes_max).then_some(&self.spool)));
        }
        partition.lowest = partition.lowest.min(rank);
        partition.highest = partition.highest.max(rank);
        partition.open.extend_from_slice(&rank.to_ne_bytes());
        entry.encode(&mut partition.open);
        if bytes > self.chunk_bytes {
            partition.full.push(Held::new(std::mem::take(&mut partition.open), Some(&self.spool)));
        }
    }

    fn write(self, writer: &mut RunWriter) -> io::Result<()> {
        let (mut records, mut order) = (Vec::new(), [Vec::new(), Vec::new()]);
        for Partition { mut full, open, lowest, highest } in self.partitions {
            full.push(Held::InMemory(open));
            let bytes: usize = full.iter().map(Held::len).sum();
            if bytes > self.memory / 4 && lowest < highest {
                let mut nested = Self::new(lowest..=highest, bytes, self.memory, Arc::clone(&self.spool));
                for chunk in full {
                    for_each_entry(&chunk.take()?, |_, entry| nested.push(entry));
                }
                nested.write(writer)?;
            } else if bytes > 0 {
                records.clear();
                records.reserve_exact(bytes);
                for chunk in full {
                    records.extend_from_slice(&chunk.take()?);
                }
                write_sorted(&records, lowest..=highest, &mut order, writer)?;
            }
        }
        Ok(())
    }
}

/// Writes the last entry of each key. `order` gets a word for each record: the upper bits of its rank, then its offset.
fn write_sorted(
    records: &[u8],
    ranks: RangeInclusive<u64>,
    [order, scratch]: &mut [Vec<u64>; 2],
    writer: &mut RunWriter,
) -> io::Result<()> {
    let mask = (1 << OFFSET_BITS) - 1;
    let shift = ((ranks.end() - ranks.start()) | 1).leading_zeros();
    order.clear();
    for_each_entry(records, |at, entry| order.push((entry.rank.0 - ranks.start()) << shift & !mask | at as u64));
    sort_by_digit(order, scratch, OFFSET_BITS);
    sort_by_digit(scratch, order, OFFSET_BITS + DIGIT_BITS);
    let key = |word: &u64| entry_at(records, (word & mask) as usize).map(|(entry, _)| (entry.rank, entry.key));
    let are_tied = |one: &u64, next: &u64| one ^ next <= mask;
    order.chunk_by_mut(are_tied).filter(|tied| tied.len() > 1).for_each(|tied| tied.sort_by_key(key));
    for (index, word) in order.iter().enumerate() {
        if let Some(later) = order.get(index + PREFETCHED_RECORDS) {
            prefetch(records.as_ptr().wrapping_add((later & mask) as usize));
        }
        let is_replaced = order.get(index + 1).is_some_and(|next| are_tied(word, next) && key(word) == key(next));
        if !is_replaced && let Some((entry, _)) = entry_at(records, (word & mask) as usize) {
            writer.push(entry)?;
        }
    }
    Ok(())
}

/// A stable counting sort by the digit that begins at bit `shift`.
#[expect(clippy::indexing_slicing, reason = "each digit has a counter, and the counters add up to the number of words")]
fn sort_by_digit(words: &[u64], sorted: &mut Vec<u64>, shift: u32) {
    let digit = |word: &u64| (word >> shift) as usize % (1 << DIGIT_BITS);
    let mut positions = [0; 1 << DIGIT_BITS];
    words.iter().for_each(|word| positions[digit(word)] += 1);
    let mut start = 0;
    for position in &mut positions {
        start += std::mem::replace(position, start);
    }
    sorted.resize(words.len(), 0);
    for word in words {
        sorted[positions[digit(word)]] = *word;
        positions[digit(word)] += 1;
    }
}

/// The entry of the record at an offset, and where that record ends.
#[inline(always)]
fn entry_at(records: &[u8], at: usize) -> Option<(Entry<'_>, usize)> {
    let rank = Rank(u64::from_ne_bytes(*records.get(at..)?.first_chunk()?));
    let Located { key, value, end } = Located::at(records, at + size_of::<u64>())?;
    Some((Entry { rank, key: records.get(key)?, value: value.and_then(|value| records.get(value)) }, end))
}

/// Hands out the entries of all records, each with its offset.
#[inline(always)]
fn for_each_entry(records: &[u8], mut each: impl FnMut(usize, Entry<'_>)) {
    let mut at = 0;
    while let Some((entry, end)) = entry_at(records, at) {
        each(at, entry);
        at = end;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use perennial_types::layout::encoded;
    use perennial_types::{Key, KeyGroupRange};

    use super::*;
    use crate::EntryBuffer;
    use crate::run::Merged;

    /// Every third key is removed, and every second has an entry.
    fn sort_keys(keys: &[u64], home: &StateHome) -> io::Result<()> {
        let (mut removed, mut entries) = (EntryBuffer::new::<u64, ()>(), EntryBuffer::new::<u64, String>());
        let mut expected = BTreeMap::new();
        let id = |key: &u64| (Rank::of(key_group(key.key_hash(), home.max_parallelism), &encoded(key)), encoded(key));
        for key in keys.iter().step_by(3) {
            removed.push(key, &());
            expected.insert(id(key), None);
        }
        for (index, key) in keys.iter().enumerate().step_by(2) {
            let value = "v".repeat(if index % 3000 == 0 { 400_000 } else { index % 700 });
            entries.push(key, &value);
            expected.insert(id(key), Some(encoded(&value)));
        }
        let run = sort(removed.into(), entries.into(), 1 << 20, home, RunShape::for_restore(home, 0))?;
        let mut merged = Merged::new(&Vec::from_iter(run.map(Arc::new)));
        while let Some(Entry { rank, key, value }) = merged.next().unwrap() {
            assert!(expected.pop_first() == Some(((rank, key.to_vec()), value.map(<[u8]>::to_vec))));
        }
        assert!(expected.is_empty());
        Ok(())
    }

    #[test]
    fn the_run_has_the_last_entry_of_each_key_whatever_the_memory_and_the_skew() {
        let spread = Vec::from_iter(0..10_000);
        // These keys have the same hash, and so the same key group.
        let skewed = Vec::from_iter(spread.iter().map(|key| key << 32 | key));
        for budget in [0, u64::MAX] {
            for keys in [&spread[..0], &spread[..1], &spread, &skewed] {
                sort_keys(keys, &StateHome::alone(budget)).unwrap();
            }
        }
    }

    #[test]
    fn a_key_of_another_subtask_is_an_error() {
        let home = StateHome { groups: KeyGroupRange { first: 5, last: 9 }, ..StateHome::alone(0) };
        assert!(sort_keys(&Vec::from_iter(0..100), &home).unwrap_err().to_string().contains("not deterministic"));
    }
}
