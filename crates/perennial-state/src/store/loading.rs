//! The lazy restore of state that fits into memory.
//!
//! The task starts with an empty table, and looks up missing keys in the restored runs. Once these are on the local disk, it loads
//! them between batches. Loaded entries count as unchanged, so the next snapshot names the same runs.

use perennial_types::{Key, Record, key_group};

use super::runs::Runs;
use super::{Behind, KeyedStore, decode};
use crate::background::drop_aside;
use crate::entries::Entries;
use crate::run::{Entry, Merged};
use crate::sweep::Change;
use crate::{EntryBuffer, KeyedTable, Run, StateFileError, StateHome};

/// A step loads at most so many entries, or about so many bytes.
const STEP_ENTRIES: usize = 1024;
const STEP_BYTES: usize = 256 << 10;

/// Entries in memory are assumed to take at most so many times their unpacked bytes in runs.
const MEMORY_TIMES: f64 = 8.0;

pub(super) struct Loading<K> {
    /// Keys that were removed since the runs were written.
    pub(super) gone: KeyedTable<K, ()>,
    /// The entries that are still to be loaded.
    cursor: Merged,
    /// Memory that the state took in the checkpoint.
    pub(super) expected_bytes: u64,
    /// Entries of the largest run that belong to this subtask.
    expected_entries: u64,
}

impl<K: Key> Loading<K> {
    /// Leaves a key that is not in memory to the next fetch.
    pub(super) fn want(&mut self, key: &K, runs: &mut Runs, home: &StateHome) {
        if self.gone.get(key).is_none() {
            runs.search.add(key_group(key.key_hash(), home.max_parallelism), |out| key.encode(out));
        }
    }

    /// All removed keys, for a snapshot of tables that do not know their changes.
    pub(super) fn tombstones(&self) -> Entries {
        let mut removed = EntryBuffer::new::<K, ()>();
        self.gone.iter().for_each(|(key, ())| removed.push(key, &()));
        removed.into()
    }
}

/// An upper estimate of the memory that the entries of these runs take.
fn estimate_memory(runs: &[Run]) -> u64 {
    let disk_bytes: u64 = runs.iter().map(Run::bytes).sum();
    // A block that cannot be read fails the task once the task needs it.
    let ratio = runs.iter().max_by_key(|run| run.bytes()).and_then(|run| run.packing_ratio().ok()).unwrap_or(1.0);
    (disk_bytes as f64 * ratio * MEMORY_TIMES) as u64
}

impl<K: Key, V: Record> KeyedStore<K, V> {
    /// Has an empty store begin with these runs, oldest first. They are loaded if they fit. `memory_bytes` is what their entries took,
    /// unless they had spilled.
    pub fn open(&mut self, runs: Vec<Run>, memory_bytes: Option<u64>) {
        let expected_entries = runs.iter().map(Run::own_entries).max().unwrap_or_default();
        let expected_bytes = memory_bytes.unwrap_or_else(|| estimate_memory(&runs));
        runs.into_iter().for_each(|run| self.runs.push(run));
        self.table.track_changes();
        let (gone, cursor) = (KeyedTable::new(), self.runs.merged());
        self.loading = Some(Box::new(Loading { gone, cursor, expected_bytes, expected_entries }));
        if expected_bytes > self.account.share() {
            self.spill();
        }
    }

    /// Whether a lookup may have to read from the storage of a checkpoint.
    pub fn is_downloading(&self) -> bool {
        !self.is_in_memory() && !self.runs.are_local()
    }

    /// Loads some more entries, unless that would wait for a download or delay a snapshot. Returns whether to call again soon. No key
    /// stays at hand.
    #[inline(never)]
    pub fn continue_loading(&mut self) -> Result<bool, StateFileError> {
        // A sweep gets a fixed time between two batches, so a checkpoint takes as many times longer as loading slows the batches.
        if self.loading.is_none() || self.is_swept() || !self.runs.are_local() {
            return Ok(false);
        }
        // Loading would use up the free entries of the table, and then records and barriers would wait for the allocation.
        if let Behind::Larger(next) = &mut self.behind
            && !next.is_ready()
        {
            return Ok(true);
        }
        self.load_step()
    }

    /// Loads all that is left, as far as it fits.
    pub fn finish_loading(&mut self) -> Result<(), StateFileError> {
        let Some(loading) = &self.loading else { return Ok(()) };
        self.expect(loading.expected_entries, 0);
        while self.load_step()? {}
        Ok(())
    }

    /// Loads all entries, and has the next snapshot write them again: a decoded key may get another encoding than its run has.
    pub fn detach_from_runs(&mut self) -> Result<(), StateFileError> {
        self.finish_loading()?;
        if self.is_in_memory() {
            self.runs.clear();
        }
        Ok(())
    }

    /// Returns false if there was nothing to load.
    #[inline(never)]
    fn load_step(&mut self) -> Result<bool, StateFileError> {
        self.grant(STEP_ENTRIES)?;
        let Self { table, behind, loading: Some(loading), credit, frozen_len, .. } = self else { return Ok(false) };
        let Loading { gone, cursor, .. } = &mut **loading;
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
                *frozen_len += 1;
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
}
