//! What a store contributes to a snapshot: its runs, and a new one with the changes since the last snapshot.
//!
//! Only a small store is written into the state file instead, whole and unsorted, and only while that is cheaper.

use perennial_types::{Key, Record};

use super::runs::Usage;
use super::{Behind, KeyedStore, means};
use crate::entries::Entries;
use crate::{EntryBuffer, Freeze, Frozen, KeyedTable, StateFileError, StateHome, StoreHeader};

/// The memory of all hot stores that one snapshot of a subtask may leave unsorted. A restore reads them before its task starts.
const UNSORTED_BYTES_MAX: u64 = 16 << 20;

/// A smaller store is not worth files of its own.
const SORTED_BYTES_MIN: u64 = 64 << 10;

/// A subtask may have thousands of small panes. Once an incremental checkpoint has so much unsorted, [`SORTED_PANE_BYTES_MIN`] applies.
const SMALL_PANES_BYTES_MAX: u64 = 1 << 20;

/// Writing a smaller pane costs a checkpoint little more than naming its run.
const SORTED_PANE_BYTES_MIN: u64 = 4 << 10;

/// Sorting and compacting an entry costs about as much as writing so many unsorted.
const SORTING_COST: usize = 8;

/// Runs with so many times the entries of their store are half garbage.
pub(super) const GARBAGE_TIMES: u64 = 2;

/// Sorting all entries again is cheaper than a compaction, but delays a checkpoint. It may take so many times as long as the changes.
const REWRITE_TIMES: usize = 16;

/// With so many runs, compactions do not keep up.
const RUNS_MAX: usize = 128;

/// The memory of the stores that one snapshot of a subtask may still leave unsorted.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct UnsortedBudget {
    pub(super) hot_bytes: u64,
    pub(super) small_pane_bytes: u64,
}

impl UnsortedBudget {
    /// The budget of a new snapshot. Only an incremental checkpoint gains by runs of small panes; any other would store each again.
    pub fn new(is_incremental: bool) -> Self {
        let small_pane_bytes = if is_incremental { SMALL_PANES_BYTES_MAX } else { u64::MAX };
        Self { hot_bytes: UNSORTED_BYTES_MAX, small_pane_bytes }
    }

    fn deduct(&mut self, bytes: u64) {
        self.hot_bytes = self.hot_bytes.saturating_sub(bytes);
        self.small_pane_bytes = self.small_pane_bytes.saturating_sub(bytes);
    }
}

/// What a store in memory knows at a barrier.
struct Measures {
    is_pane: bool,
    entries: usize,
    bytes: u64,
    /// Entries that were written or removed since the last snapshot, if the tables know.
    changed: Option<usize>,
    /// The part of `changed` that has not made the store larger.
    replaced: usize,
    /// The entries of the runs, if a new run can build on those.
    run_entries: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Unsorted(Freeze),
    Sorted(Freeze),
}

impl Measures {
    fn plan(&self, budget: UnsortedBudget) -> Plan {
        let is_one_of_many = self.is_pane && budget.small_pane_bytes == 0;
        if self.bytes <= if is_one_of_many { SORTED_PANE_BYTES_MIN } else { SORTED_BYTES_MIN } {
            return Plan::Unsorted(Freeze::Whole);
        }
        // The changes of a small pane are not worth a run of their own.
        let is_small_and_changed = self.bytes <= SORTED_BYTES_MIN && self.changed != Some(0);
        if self.bytes <= budget.hot_bytes && (is_small_and_changed || self.replaced * SORTING_COST >= self.entries) {
            return Plan::Unsorted(Freeze::Base);
        }
        let Some((changed, run_entries)) = self.changed.zip(self.run_entries) else {
            return Plan::Sorted(Freeze::Base);
        };
        let has_garbage = run_entries + changed as u64 >= GARBAGE_TIMES * self.entries as u64;
        Plan::Sorted(if has_garbage && changed * REWRITE_TIMES >= self.entries { Freeze::Base } else { Freeze::Delta })
    }
}

/// The content of the next run.
pub(super) struct Changes {
    pub(super) entries: Entries,
    pub(super) removed: Entries,
    /// About so many of both.
    pub(super) count: usize,
}

impl<K: Key, V: Record> KeyedStore<K, V> {
    /// Adds the store to a state, as it is now. If the state has several stores, `part` precedes each value. Unsorted entries are
    /// deducted from `budget`.
    #[inline(never)]
    pub fn freeze(
        &mut self,
        state: &mut Frozen,
        part: Option<i64>,
        budget: &mut UnsortedBudget,
    ) -> Result<(), StateFileError> {
        self.compact()?;
        let (entries, removed) = (EntryBuffer::new::<K, V>().into(), EntryBuffer::new::<K, ()>().into());
        let mut changes = Changes { entries, removed, count: 0 };
        if let Behind::Spilled(spilled) = &mut self.behind {
            spilled.freeze(&mut self.table, &mut changes);
        } else {
            let measures = self.measure(part.is_some());
            let plan = match &self.loading {
                None => measures.plan(*budget),
                Some(_) if measures.changed.is_some() => Plan::Sorted(Freeze::Delta),
                Some(loading) => {
                    changes.removed = loading.tombstones();
                    changes.count = loading.gone.len();
                    Plan::Sorted(Freeze::Base)
                }
            };
            if plan != Plan::Sorted(Freeze::Delta) && self.loading.is_none() {
                self.runs.clear();
            }
            self.frozen_len = measures.entries;
            match plan {
                Plan::Unsorted(how) => {
                    budget.deduct(measures.bytes);
                    self.tables().for_each(|table| table.freeze_unsorted(how, part, &mut state.entries));
                    within_budget(&state.entries, self.home());
                    return Ok(());
                }
                Plan::Sorted(how) => {
                    for frozen in self.tables().filter_map(|table| table.freeze_counted(how, &mut changes.count)) {
                        changes.entries.append(frozen.entries);
                        frozen.removed.into_iter().for_each(|removed| changes.removed.append(removed));
                    }
                }
            }
        }
        let live_entries = self.is_in_memory().then_some(self.frozen_len as u64);
        let (bytes, usage) = (self.bytes_of(changes.count), self.usage());
        self.runs.add_snapshot(changes, bytes, &self.account.home, usage, live_entries)?;
        let expected_bytes = self.loading.as_ref().map_or(0, |loading| loading.expected_bytes);
        let memory_bytes = (!self.has_spilled()).then(|| self.memory_bytes().max(expected_bytes));
        // Release 0.1.4 looks keys up in the runs of a state with this field.
        state.memory_bytes = memory_bytes.filter(|_| part.is_none() && K::has_unique_encoding());
        state.has_unique_keys = K::has_unique_encoding();
        state.stores.push(StoreHeader { part, memory_bytes, live_entries });
        state.runs.push((part, self.runs.freeze()));
        Ok(())
    }

    /// Takes the results of flushes and compactions, and starts the next compaction if it is due.
    fn compact(&mut self) -> Result<(), StateFileError> {
        let usage = self.usage();
        match self.runs.check().and_then(|()| self.runs.merge(&self.account.home, usage)) {
            Err(error) if self.is_in_memory() => {
                self.runs.discard(&error);
                Ok(())
            }
            result => result,
        }
    }

    fn usage(&self) -> Usage {
        match self.behind {
            Behind::Spilled(_) => Usage::Spilled(means(&self.account, &self.sizes, Self::BUCKET_BYTES).for_runs()),
            _ if self.loading.is_some() => Usage::Loading,
            _ => Usage::Snapshots,
        }
    }

    fn measure(&mut self, is_pane: bool) -> Measures {
        let entries: usize = self.tables().map(|table| table.len()).sum();
        let changed: Option<usize> = self.tables().map(|table| table.changed()).sum();
        let replaced = match changed {
            Some(changed) => changed.saturating_sub(entries.saturating_sub(self.frozen_len)),
            // Most panes are gone before their second snapshot.
            None if is_pane => entries,
            None => 0,
        };
        let bytes = if entries == 0 { 0 } else { self.bytes_of(entries) + self.sizes.outlier_bytes };
        let run_entries = (1..RUNS_MAX).contains(&self.runs.len()).then(|| self.runs.entries());
        Measures { is_pane, entries, bytes, changed, replaced, run_entries }
    }

    fn bytes_of(&self, entries: usize) -> u64 {
        entries as u64 * (size_of::<(K, V)>() as u64 + self.sizes.owned_bytes)
    }

    /// The tables of a store that has not spilled.
    fn tables(&mut self) -> impl Iterator<Item = &mut KeyedTable<K, V>> {
        let smaller = if let Behind::Smaller(smaller, _) = &mut self.behind { Some(&mut **smaller) } else { None };
        std::iter::once(&mut self.table).chain(smaller)
    }
}

/// Has the entries of a snapshot go to the disk if the budget has no memory for them.
pub(super) fn within_budget(entries: &Entries, StateHome { budget, directory, .. }: &StateHome) {
    if !budget.has_room_for_snapshot() {
        entries.spool_to(&directory.spool());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(is_incremental: bool, used_bytes: u64) -> UnsortedBudget {
        let mut budget = UnsortedBudget::new(is_incremental);
        budget.deduct(used_bytes);
        budget
    }

    #[test]
    fn only_small_stores_stay_unsorted_and_only_hot_ones_are_rewritten() {
        use Freeze::{Base, Delta, Whole};
        use Plan::{Sorted, Unsorted};
        let (small, large) = (1 << 20, 1 << 30);
        for (bytes, changed, replaced, run_entries, expected) in [
            (1 << 10, Some(0), 0, Some(1000), Unsorted(Whole)),
            (small, Some(500), 500, Some(1000), Unsorted(Base)),
            (small, Some(500), 0, Some(500), Sorted(Delta)),
            (small, Some(10), 10, None, Sorted(Base)),
            (small, None, 0, Some(1000), Sorted(Base)),
            (large, Some(500), 500, Some(1000), Sorted(Delta)),
            (large, Some(500), 500, Some(1500), Sorted(Base)),
            (large, Some(10), 10, Some(5000), Sorted(Delta)),
        ] {
            let measures = Measures { is_pane: false, entries: 1000, bytes, changed, replaced, run_entries };
            assert_eq!(measures.plan(budget(true, 0)), expected, "{bytes} {changed:?} {run_entries:?}");
            assert_eq!(matches!(measures.plan(budget(true, UNSORTED_BYTES_MAX)), Sorted(_)), bytes >= small);
        }
    }

    /// The runs of a rescaled store count as garbage, so many changes would have the snapshot write all entries again.
    #[test]
    fn entries_that_move_to_a_larger_table_are_no_changes() {
        let mut store = KeyedStore::<u64, u64>::new(&StateHome::alone(u64::MAX));
        for key in 0.. {
            store.set(key, Some(key)).unwrap();
            if store.behind.smaller().is_some() {
                break;
            }
        }
        store.freeze(&mut Frozen::whole(EntryBuffer::new::<u64, u64>()), None, &mut budget(true, 0)).unwrap();
        while store.sweep(std::time::Instant::now()) {}
        let moved = store.table.len();
        store.tidy().unwrap();
        assert!(store.table.len() > moved + 1000 && store.behind.smaller().is_some());
        assert_eq!(store.measure(false).changed, Some(0));
    }

    #[test]
    fn small_panes_are_sorted_if_they_are_many_and_unchanged() {
        use Freeze::{Base, Delta, Whole};
        use Plan::{Sorted, Unsorted};
        let (few, many) = (0, SMALL_PANES_BYTES_MAX);
        for (bytes, used_bytes, changed, run_entries, expected) in [
            (16 << 10, few, Some(0), None, Unsorted(Whole)),
            (1 << 10, many, Some(0), None, Unsorted(Whole)),
            (16 << 10, many, None, None, Unsorted(Base)),
            (16 << 10, many, Some(0), None, Sorted(Base)),
            (16 << 10, many, Some(0), Some(1000), Sorted(Delta)),
            (16 << 10, many, Some(1), Some(1000), Unsorted(Base)),
            (16 << 10, UNSORTED_BYTES_MAX, Some(1), Some(1000), Sorted(Delta)),
        ] {
            let measures = Measures { is_pane: true, entries: 1000, bytes, changed, replaced: 0, run_entries };
            assert_eq!(measures.plan(budget(true, used_bytes)), expected, "{bytes} {used_bytes} {changed:?}");
            assert_eq!(measures.plan(budget(false, used_bytes)), Unsorted(Whole));
        }
    }
}
