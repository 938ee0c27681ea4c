//! The lazy restore of state that fits into memory.
//!
//! The task starts with an empty table, and looks up missing keys in the restored runs. Once these are on the local disk, it loads
//! them between batches. Loaded entries count as unchanged, so the first snapshot is a delta on top of the same runs.

use perennial_types::{Key, Record, key_group};

use super::runs::Runs;
use super::{KeyedStore, decode};
use crate::background::drop_aside;
use crate::compaction::Residence;
use crate::run::{Entry, Merged};
use crate::sweep::Change;
use crate::{EntryBuffer, Frozen, KeyedTable, Run, StateFileError, StateHome};

/// A step loads at most so many entries, or about so many bytes.
const STEP_ENTRIES: usize = 1024;
const STEP_BYTES: usize = 256 << 10;

/// Smaller runs are loaded before the task starts, which takes no longer than the first remote lookups would.
const LAZY_BYTES_MIN: u64 = 2 << 20;

pub(super) struct Loading<K> {
    pub(super) runs: Runs,
    /// Keys that were removed since the runs were written.
    pub(super) gone: KeyedTable<K, ()>,
    /// The entries that are still to be loaded. None while the restore applies the changes on top of the runs.
    cursor: Option<Merged>,
    /// Memory that the state took in the checkpoint.
    expected_bytes: u64,
    /// Entries of the largest run that belong to this subtask.
    expected_entries: u64,
}

impl<K: Key> Loading<K> {
    /// Leaves a key that is not in memory to the next fetch.
    pub(super) fn want(&mut self, key: &K, home: &StateHome) {
        if self.gone.get(key).is_none() {
            self.runs.search.add(key_group(key.key_hash(), home.max_parallelism), |out| key.encode(out));
        }
    }

    /// Completes a snapshot of the whole table with what is not loaded yet.
    pub(super) fn add_to(&self, frozen: &mut Frozen) {
        let mut removed = EntryBuffer::new::<K, ()>();
        self.gone.iter().for_each(|(key, ())| removed.push(key, &()));
        frozen.removed = Some(removed.into());
        frozen.runs.push((None, self.runs.freeze()));
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.runs.sizes().memory_bytes + self.gone.bytes(0)
    }
}

impl<K: Key, V: Record> KeyedStore<K, V> {
    /// Whether state that took so much memory fits here.
    pub fn fits(&self, memory_bytes: u64) -> bool {
        memory_bytes <= self.account.share()
    }

    /// Has an empty store begin with these runs, oldest first. Newer entries are [set](Self::set) next, and then
    /// [`start_loading`](Self::start_loading) follows.
    pub fn inherit(&mut self, runs: Vec<Run>, memory_bytes: u64) {
        let expected_entries = runs.iter().map(Run::own_entries).max().unwrap_or_default();
        let (list, gone) = (Runs::default(), KeyedTable::new());
        let mut loading = Loading { runs: list, gone, cursor: None, expected_bytes: memory_bytes, expected_entries };
        runs.into_iter().for_each(|run| loading.runs.push(run));
        self.table.track_changes();
        self.inherited = Some(loading.runs.freeze());
        self.loading = Some(Box::new(loading));
    }

    /// Loads the inherited runs from now on: at once if they are small, otherwise between batches.
    pub fn start_loading(&mut self) -> Result<(), StateFileError> {
        let Some(loading) = &mut self.loading else { return Ok(()) };
        loading.cursor = Some(loading.runs.merged());
        if loading.runs.sizes().disk_bytes < LAZY_BYTES_MIN { self.finish_loading() } else { Ok(()) }
    }

    /// Loads some more entries, unless that would wait for a download. Returns whether it did. No key stays at hand.
    #[inline(never)]
    pub fn continue_loading(&mut self) -> Result<bool, StateFileError> {
        let is_ready =
            self.loading.as_ref().is_some_and(|loading| loading.cursor.is_some() && loading.runs.are_local());
        if is_ready { self.load_step() } else { Ok(false) }
    }

    /// Loads all that is left, for an operator that needs every entry before it can work.
    pub fn finish_loading(&mut self) -> Result<(), StateFileError> {
        let Some(loading) = &self.loading else { return Ok(()) };
        self.expect(loading.expected_entries, 0);
        while self.load_step()? {}
        Ok(())
    }

    /// Returns false if there was nothing to load.
    #[inline(never)]
    fn load_step(&mut self) -> Result<bool, StateFileError> {
        self.grant(STEP_ENTRIES)?;
        let Self { table, behind, loading: Some(loading), credit, .. } = self else { return Ok(false) };
        let Loading { gone, cursor: Some(cursor), .. } = &mut **loading else { return Ok(false) };
        let (mut entries, mut bytes) = (0, 0);
        while entries < STEP_ENTRIES && bytes < STEP_BYTES {
            let Some(Entry { key, value, .. }) = cursor.next()? else {
                self.end_loading();
                return Ok(true);
            };
            entries += 1;
            let Some(value) = value else { continue };
            bytes += key.len() + value.len();
            *credit -= 1;
            let key = decode::<K, V, K>(key)?;
            let is_in_smaller = behind.smaller().is_some_and(|smaller| smaller.get(&key).is_some());
            if !is_in_smaller && table.get(&key).is_none() && gone.get(&key).is_none() {
                table.insert_as(key, decode::<K, V, V>(value)?, Change::Unchanged);
            }
        }
        Ok(true)
    }

    pub(super) fn end_loading(&mut self) {
        if let Some(loading) = self.loading.take() {
            // It takes long to remove a large file.
            drop_aside(usize::MAX, loading);
        }
    }

    pub(super) fn residence_in_memory(&self) -> Residence {
        let (bytes, entries) =
            (self.memory_bytes(), self.table.len() + self.behind.smaller().map_or(0, KeyedTable::len));
        match &self.loading {
            Some(loading) => Residence::InMemory { bytes: bytes.max(loading.expected_bytes), entries: None },
            None => Residence::InMemory { bytes, entries: Some(entries as u64) },
        }
    }
}
