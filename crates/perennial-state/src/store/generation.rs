//! The entries of a store that were used in some span of time, and how they become runs.

use std::io;

use perennial_types::{Key, KeyGroup, Record, key_group};

use crate::memory::{MappedVec, Memory};
use crate::run::{Entry, Rank, RunShape, RunWriter, foreign_key};
use crate::table_view::TableView;
use crate::{KeyedTable, Run, StateHome};

/// Bytes for each entry while a generation is sorted.
pub(super) const SORT_BYTES: u64 = 8;

/// The entries and the removed keys of some time. A key that is in both was removed first.
pub(super) struct Generation<K, V> {
    pub(super) table: KeyedTable<K, V>,
    pub(super) gone: KeyedTable<K, ()>,
}

impl<K: Key, V: Record> Generation<K, V> {
    #[inline(never)]
    pub(super) fn empty() -> Self {
        Self { table: KeyedTable::new(), gone: KeyedTable::new() }
    }

    /// Writes a run for each so many entries that no snapshot has flushed. They have no key in common.
    pub(super) fn write(&self, home: &StateHome, shape: RunShape, at_once: usize) -> io::Result<Vec<Run>> {
        write(&self.table, &self.gone, home, shape, at_once)
    }
}

fn write<K: Key>(
    table: &dyn TableView<K>,
    gone: &KeyedTable<K, ()>,
    home: &StateHome,
    shape: RunShape,
    at_once: usize,
) -> io::Result<Vec<Run>> {
    let entries = (0..table.bucket_count()).filter_map(|bucket| Some((bucket << 1, table.changed_key(bucket)?)));
    let removed = (0..gone.bucket_count()).filter_map(|bucket| Some((bucket << 1 | 1, gone.changed_key(bucket)?)));
    let mut all = entries.chain(removed.filter(|(_, key)| table.find(key).is_none())).peekable();
    let encode = |place: usize, out: &mut Vec<u8>| {
        let (bucket, is_removed) = (place >> 1, place & 1 == 1);
        if is_removed {
            gone.key(bucket)?.encode(out);
            return None;
        }
        table.key(bucket)?.encode(out);
        let key_end = out.len();
        table.encode_value(bucket, out);
        Some(key_end)
    };
    let places = 2 * table.bucket_count().max(gone.bucket_count()) as u64;
    let words = MappedVec::with_capacity_in(at_once.min(table.len() + gone.len()), Memory);
    let (mut order, mut runs, mut bytes) = (Order { words, place_mask: places - 1 }, Vec::new(), Vec::new());
    while all.peek().is_some() {
        order.words.clear();
        for (place, key) in all.by_ref().take(at_once) {
            bytes.clear();
            key.encode(&mut bytes);
            let Rank(rank) = Rank::of(key_group(key.key_hash(), home.max_parallelism), &bytes);
            order.words.push(rank & !order.place_mask | place as u64);
        }
        runs.push(order.write(home, shape, &encode)?);
    }
    Ok(runs)
}

/// Appends the key at a place and its value. Returns where the key ends, or none if the key is removed and has no value.
type Encode<'a> = &'a dyn Fn(usize, &mut Vec<u8>) -> Option<usize>;

/// A word for each entry: its place in the lower bits, and the upper bits of its rank.
struct Order {
    words: MappedVec<u64>,
    place_mask: u64,
}

impl Order {
    fn write(&mut self, home: &StateHome, shape: RunShape, encode: Encode<'_>) -> io::Result<Run> {
        let mask = self.place_mask;
        let group = |word: u64| -> KeyGroup { Rank(word).group() };
        self.words.sort_unstable();
        for alike in self.words.chunk_by_mut(|one, next| one ^ next <= mask).filter(|alike| alike.len() > 1) {
            alike.sort_by_cached_key(|word| {
                let mut key = Vec::new();
                let key_end = encode((word & mask) as usize, &mut key);
                key.truncate(key_end.unwrap_or(usize::MAX));
                (Rank::of(group(*word), &key), key)
            });
        }
        if !self.words.iter().all(|word| home.groups.contains(group(*word))) {
            return Err(foreign_key());
        }
        let (mut writer, mut bytes) = (RunWriter::new(home, self.words.len() as u64, shape)?, Vec::new());
        for word in &self.words {
            bytes.clear();
            let parts = encode((word & mask) as usize, &mut bytes).and_then(|key_end| bytes.split_at_checked(key_end));
            let (key, value) = parts.map_or((bytes.as_slice(), None), |(key, value)| (key, Some(value)));
            writer.push(Entry { rank: Rank::of(group(*word), key), key, value })?;
        }
        writer.finish()
    }
}
