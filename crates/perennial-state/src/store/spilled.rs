//! What lies behind the young table of a store that does not fit into memory.
//!
//! ```text
//! [ young ] ◄── used again ── [ old ] ◄── the young table, when it is full
//!     ▲                          └── what is left when the young table is two thirds full ──► run
//!     └───────── fetched ◄───────────────────── runs, newest first ◄───────────────────────────┘
//! ```
//! No table ever grows, and no record marks its entry as used: an entry that is still in the old table was not used for a long time. The
//! old table is written beside the task. It gives keys back until the young one is nearly full, and is then emptied to be the next young one.

use std::sync::Arc;

use perennial_types::layout::encoded;
use perennial_types::{Key, Record, key_group};

use super::garbage::Cleanup;
use super::generation::{Generation, SORT_BYTES};
use super::runs::{Runs, Usage};
use super::snapshot::Changes;
use super::will_page;
use crate::background::{Background, Patience, drop_aside, effort};
use crate::purge::release_freed;
use crate::run::{RunShape, RunSizes};
use crate::table::table_bytes;
use crate::{Freeze, KeyedTable, StateFileError, StateHome};

/// Fewest entries of a generation, however small the budget is.
const GENERATION_MIN: usize = 16;

/// The next young table is made ready while this last part of the young table fills.
const LAST_PART: usize = 16;

/// What a store may take, and what its entries do.
#[derive(Clone, Copy)]
pub(super) struct Means<'a> {
    pub(super) home: &'a StateHome,
    pub(super) share: u64,
    pub(super) owned_bytes: u64,
    pub(super) outlier_bytes: u64,
    pub(super) bucket_bytes: usize,
}

impl Means<'_> {
    /// Entries of a generation. A third of the share is left to indexes and filters.
    pub(super) fn generation(self) -> usize {
        let bucket_bytes = self.bucket_bytes;
        let (tables, each) = (self.share / 3 * 2, SORT_BYTES + 2 * self.owned_bytes);
        let entries = |buckets: u64| {
            let left = tables.saturating_sub(buckets.saturating_mul(2 * bucket_bytes as u64));
            (buckets / 8 * 7).min(left / each)
        };
        // Tables have a power of two of buckets: the one above the ideal number, or the one below.
        let above = (tables / (2 * bucket_bytes as u64 + each / 8 * 7)).next_power_of_two();
        usize::try_from(entries(above).max(entries(above / 2))).unwrap_or(usize::MAX).max(GENERATION_MIN)
    }

    /// Bytes that two such generations leave to indexes and filters.
    pub(super) fn for_runs(self) -> u64 {
        let entries = self.generation();
        let generations =
            2 * table_bytes(entries, self.bucket_bytes) + entries as u64 * (SORT_BYTES + 2 * self.owned_bytes);
        // The rest is for the buffers of merges and checkpoints.
        self.share.saturating_sub(generations).max(self.share / 3) / 3 * 2
    }
}

enum Old<K, V> {
    /// Its entries move to the young table when they are used.
    Kept(Generation<K, V>),
    /// It is written, or being written, and is only read.
    Evicted(Arc<Generation<K, V>>),
    /// It is in the runs. This is the next young table, with its bytes. They include the old entries until the store sees them freed.
    Spare(Background<KeyedTable<K, V>>, u64),
}

/// The newest generation that is to be written without waiting for more records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flush {
    Young,
    Old,
}

pub(super) struct Spilled<K, V> {
    /// Keys that were removed while the young table was young. Runs may still have them.
    pub(super) gone: KeyedTable<K, ()>,
    old: Old<K, V>,
    /// Mean bytes that an entry of the old generation owns.
    old_owned_bytes: u64,
    /// Bytes of its largest entry, if that is large and has not returned to the young table.
    old_outlier_bytes: u64,
    flush: Option<Flush>,
}

impl<K: Key, V: Record> Spilled<K, V> {
    /// What a store has had in memory is its old generation.
    pub(super) fn new(old: Generation<K, V>, means: Means<'_>) -> Self {
        Self {
            gone: KeyedTable::new(),
            old: Old::Kept(old),
            old_owned_bytes: means.owned_bytes,
            old_outlier_bytes: means.outlier_bytes,
            flush: None,
        }
    }

    pub(super) fn old(&self) -> Option<&Generation<K, V>> {
        match &self.old {
            Old::Kept(old) => Some(old),
            Old::Evicted(old) => Some(old),
            Old::Spare(..) => None,
        }
    }

    /// Bytes in memory beside the young table.
    pub(super) fn memory_bytes(&self) -> u64 {
        let old = self
            .old()
            .map_or(0, |old| old.table.bytes(self.old_owned_bytes) + self.old_outlier_bytes + old.gone.bytes(0));
        let spare = if let Old::Spare(_, bytes) = self.old { bytes } else { 0 };
        old + spare + self.gone.bytes(0)
    }

    /// Makes room for so many entries in the young table, and returns for how many there is room.
    pub(super) fn make_room(
        &mut self,
        young: &mut KeyedTable<K, V>,
        runs: &mut Runs,
        wanted: usize,
        means: Means<'_>,
    ) -> Result<usize, StateFileError> {
        let most = means.generation();
        let for_runs = means.for_runs();
        if matches!(self.old, Old::Kept(_)) && means.outlier_bytes >= self.old_outlier_bytes {
            self.old_outlier_bytes = 0;
        }
        let mut has_turned = false;
        loop {
            let used = young.len() + self.gone.len();
            let room = most.saturating_sub(used).min(young.room());
            let is_full = !has_turned && used > 0 && (room < wanted || used > most);
            let whole = most.min(young.capacity());
            let old_max = Means { owned_bytes: self.old_owned_bytes, ..means }.generation();
            let has_cold_giant = used > 0 && self.old_outlier_bytes > means.share / 6;
            let old_max = if has_cold_giant { 0 } else { old_max + old_max / 4 };
            let patience = |room, scarce| match is_full {
                true => Patience::Endless,
                false if wanted > 0 => Patience::with_room(room, scarce),
                false => Patience::NONE,
            };
            match &mut self.old {
                Old::Kept(old) => {
                    let is_due = (used > 0 && room <= whole / 3)
                        || old.table.len() + old.gone.len() > old_max
                        || self.flush.is_some();
                    // A snapshot that is under way is finished at once only when there is no other way.
                    let can_wait = !is_due || young.is_swept() || old.table.is_swept() || old.gone.is_swept();
                    // The batch at hand takes its keys back first. Else keys that every batch uses would be written for each batch.
                    if (can_wait && !is_full) || (used == 0 && wanted > 0) {
                        break;
                    }
                    young.finish_sweep();
                    self.evict(runs, means, for_runs)?;
                }
                Old::Evicted(old) => {
                    let is_oversized = old.table.len() > old_max;
                    // An oversized table takes longer to write than the young one takes to fill.
                    let room_to_wait = if is_oversized { 0 } else { room.saturating_sub(whole / LAST_PART) };
                    // Meanwhile each used value is copied, also into pages, which the young table does not limit.
                    let budget = &means.home.budget;
                    let is_copying = is_oversized && wanted > 0 && will_page::<V>(self.old_owned_bytes);
                    let must_stall = is_copying && budget.used() > budget.limit() / 3 * 2;
                    let wait = if must_stall { Patience::Endless } else { patience(room_to_wait, whole / 4) };
                    let has_evicted = runs.has_evicted(wait)?;
                    let is_needed = is_full || room <= whole / LAST_PART || self.flush.is_some();
                    if !has_evicted || !(is_needed || is_oversized || !old.table.suits(most)) {
                        break;
                    }
                    self.flush.take_if(|flush| *flush == Flush::Old);
                    self.recycle(most)?;
                }
                Old::Spare(spare, bytes) => {
                    let ready = spare.peek(patience(room, whole / LAST_PART)).inspect(|table| *bytes = table.bytes(0));
                    if !(is_full || ready.is_some() && self.flush.is_some()) {
                        break;
                    }
                    let table = std::mem::replace(young, spare.take(Patience::NONE).unwrap_or_default());
                    let gone = std::mem::take(&mut self.gone);
                    self.old = Old::Kept(Generation { table, gone });
                    self.old_owned_bytes = means.owned_bytes;
                    self.old_outlier_bytes = means.outlier_bytes;
                    self.flush = self.flush.map(|_| Flush::Old);
                    has_turned = true;
                }
            }
        }
        runs.merge(means.home, Usage::Spilled(for_runs))?;
        young.reserve(wanted);
        Ok(most.saturating_sub(young.len() + self.gone.len()).min(young.room()).max(wanted))
    }

    /// Begins to free the disk space of removed and replaced values, if that is most of it. [`make_room`](Self::make_room) continues.
    pub(super) fn collect_garbage(
        &mut self,
        young: &KeyedTable<K, V>,
        runs: &mut Runs,
        means: Means<'_>,
    ) -> Result<(), StateFileError> {
        if self.flush.is_some() {
            return Ok(());
        }
        let mut generations = vec![(young, &self.gone)];
        if let Old::Kept(old) = &self.old {
            generations.push((&old.table, &old.gone));
        }
        let size_in_memory = |encoded_key: &[u8]| {
            let key = decode::<K, V, K>(encoded_key)?;
            let size = |value: &V| encoded_key.len() + encoded(value).len();
            Ok(generations.iter().find_map(|(table, gone)| table.get(&key).map(size).or(gone.get(&key).map(|()| 0))))
        };
        match runs.cleanup(&size_in_memory)? {
            Some(Cleanup::Compact) => runs.start_merge(0, means.home, Usage::Spilled(means.for_runs()))?,
            Some(Cleanup::Flush) => self.flush = Some(Flush::Young),
            None => {}
        }
        Ok(())
    }

    #[inline(never)]
    fn evict(&mut self, runs: &mut Runs, means: Means<'_>, for_runs: u64) -> Result<(), StateFileError> {
        let Old::Kept(old) = &mut self.old else { return Ok(()) };
        self.gone.finish_sweep();
        old.table.finish_sweep();
        old.gone.finish_sweep();
        let old = Arc::new(std::mem::replace(old, Generation::empty()));
        self.old = Old::Evicted(Arc::clone(&old));
        let (home, shape) = (means.home.clone(), RunShape::within(for_runs, runs.sizes(), RunSizes::of(&[])));
        let at_once = usize::try_from(means.share / 8 / SORT_BYTES).unwrap_or(usize::MAX).max(1 << 12);
        let bytes = old.table.len() as u64 * self.old_owned_bytes + self.old_outlier_bytes;
        runs.evict(effort(old.table.len() + old.gone.len(), bytes), Box::new(move || old.write(&home, shape, at_once)))
    }

    /// Makes a table for so many entries, of the old one if that has the size.
    #[inline(never)]
    fn recycle(&mut self, entries: usize) -> Result<(), StateFileError> {
        let placeholder = Old::Kept(Generation::empty());
        let Old::Evicted(old) = std::mem::replace(&mut self.old, placeholder) else { return Ok(()) };
        let size = old.table.len().max(entries);
        let bytes = old.table.bytes(self.old_owned_bytes).max(KeyedTable::<K, V>::bytes_for(entries));
        let work = move || {
            let mut table = Arc::into_inner(old).map(|old| old.table).filter(|table| table.suits(entries));
            if let Some(table) = &mut table {
                table.clear();
            }
            release_freed(bytes);
            table.unwrap_or_else(|| KeyedTable::with_capacity(entries))
        };
        let spare = Background::start(size, work).map_err(StateFileError::Write)?;
        self.old = Old::Spare(spare, bytes);
        Ok(())
    }

    /// Takes a key that is not in the young table from the old one. A key that only the runs may have is left to their next fetch.
    pub(super) fn want(&mut self, key: &K, runs: &mut Runs, home: &StateHome) -> Option<(K, V)> {
        if self.gone.get(key).is_some() {
            return None;
        }
        let found = match &mut self.old {
            Old::Kept(old) => old.table.take_entry(key).map(|(key, value, _)| (key, value)),
            Old::Evicted(old) => old.table.get(key).map(|value| (key.clone(), value.clone())),
            Old::Spare(..) => None,
        };
        if found.is_none() && self.old().is_none_or(|old| old.gone.get(key).is_none()) {
            runs.search.add(key_group(key.key_hash(), home.max_parallelism), |out| key.encode(out));
        }
        found
    }

    /// The young table is about to have the truth about a key.
    pub(super) fn supersede(&mut self, key: &K) {
        if let Old::Kept(old) = &mut self.old {
            old.table.take_entry(key);
        }
    }

    /// Freezes what the runs lack.
    pub(super) fn freeze(&mut self, young: &mut KeyedTable<K, V>, changes: &mut Changes) {
        let mut generations = vec![(young, &mut self.gone)];
        if let Old::Kept(old) = &mut self.old {
            generations.push((&mut old.table, &mut old.gone));
        }
        for (table, gone) in generations {
            if let Some(frozen) = table.freeze_counted(Freeze::Delta, &mut changes.count) {
                changes.entries.append(frozen.entries);
            }
            if let Some(frozen) = gone.freeze_counted(Freeze::Delta, &mut changes.count) {
                changes.removed.append(frozen.entries);
            }
        }
    }

    pub(super) fn is_swept(&self) -> bool {
        self.gone.is_swept() || self.old().is_some_and(|old| old.table.is_swept() || old.gone.is_swept())
    }

    pub(super) fn sweep(&mut self, until: std::time::Instant) -> bool {
        let old = if let Old::Kept(old) = &mut self.old { Some(old) } else { None };
        self.gone.sweep(until) || old.is_some_and(|old| old.table.sweep(until) || old.gone.sweep(until))
    }

    /// Frees memory and files beside the task.
    pub(super) fn retire(self: Box<Self>) {
        drop_aside(usize::MAX, self);
    }
}

/// The key or the value of an entry of a run.
pub(crate) fn decode<K, V, T: Record>(bytes: &[u8]) -> Result<T, StateFileError> {
    perennial_types::layout::decoded(bytes).map_err(StateFileError::in_run::<K, V>)
}
