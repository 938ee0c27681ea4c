//! The runs of one store: which there are, and which are being written or merged. Nothing here knows the types of the state.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use perennial_types::error_chain;

use super::garbage::{Cleanup, Garbage, SizeInMemory};
use super::snapshot::{Changes, GARBAGE_TIMES, within_budget};
use crate::background::{Background, Patience, drop_aside, effort};
use crate::run::{Each, Flush, FrozenRuns, Merged, RunShape, RunSizes, RunWriter, Search, WriteRuns, entries_of, sort};
use crate::{Run, StateFileError, StateHome, StateMeter};

/// Fewer runs are not worth a merge.
const MERGED_MIN: usize = 4;

/// The same while restored runs arrive, and for unsearched runs while snapshots have [`BUSY_CHANGES_MIN`] changes. Merges would slow the task.
const BUSY_MERGED_MIN: usize = 20;
const BUSY_CHANGES_MIN: usize = 1 << 15;

/// So many changes of a snapshot are sorted at the low priority of background work. Checkpoints of that size follow each other without
/// a pause, so they would take half of the CPU from a busy task, however quick each one is.
const LOW_PRIORITY_CHANGES_MIN: usize = 1 << 17;

/// A run joins a merge when it has at most so many times the bytes of the newer runs. So sizes fall by two thirds from run to run, and an
/// entry is written a few times in its life.
pub(crate) const JOINS_TIMES: u64 = 2;

/// The same if the result would be too large for a filter. Each such run costs every look-up a read.
const JOINS_TIMES_UNFILTERED: u64 = 5;

/// With so many runs the task waits for their merge: each run costs every look-up a question, and a file.
const RUNS_MAX: usize = 32;

/// Merges at a time. Small runs are merged while a merge of large ones goes on.
const MERGES_MAX: usize = 3;

/// With so many unfinished flushes, snapshots are evidently not uploaded, and the store finishes them itself.
const FLUSHES_MAX: usize = 4;

/// What a store needs its runs for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    /// Only snapshots name them.
    Snapshots,
    /// They are searched until they are loaded.
    Loading,
    /// They are searched, and their indexes and filters may take so much memory.
    Spilled(u64),
}

impl Usage {
    fn prepare(self, run: Run) -> Run {
        if self == Self::Snapshots { run.without_filter() } else { run }
    }
}

/// A merge of the runs in a range of the list. Dropped, it stops.
struct Merge {
    first: usize,
    count: usize,
    /// Memory that the filter of its result may take.
    filter_bytes: u64,
    result: Background<Result<Run, StateFileError>>,
}

/// Together with the changes that the tables have marked, the runs are the state. A store in memory may have none.
#[derive(Default)]
pub(super) struct Runs {
    /// Oldest first.
    list: Vec<Arc<Run>>,
    /// Newer than the list, oldest first. Their entries are still in memory.
    flushes: VecDeque<Arc<Flush>>,
    eviction: Option<Background<()>>,
    overdue_flushes: Option<Background<()>>,
    /// Changes of the last snapshot, and the keys of the store then, if that is known.
    changes: usize,
    live_entries: Option<u64>,
    /// In the order of their runs.
    merges: Vec<Merge>,
    garbage: Garbage,
    /// The keys for the next [`fetch`](Self::fetch).
    pub(super) search: Search,
}

impl Runs {
    /// Adds a run that is newer than the others.
    pub(super) fn push(&mut self, run: Run) {
        self.list.push(Arc::new(run));
    }

    /// Forgets all runs. Snapshots keep those that they name.
    pub(super) fn clear(&mut self) {
        // It takes long to remove a large file.
        drop_aside(if self.len() == 0 { 0 } else { usize::MAX }, std::mem::take(self));
    }

    /// The same after an error, for a store that has all entries in memory.
    pub(super) fn discard(&mut self, error: &StateFileError) {
        tracing::warn!(
            "this checkpoint writes all of a state, because its local files are unusable: {}",
            error_chain(error)
        );
        self.clear();
    }

    /// Fails if a run is known to be unusable.
    pub(super) fn check(&self) -> Result<(), StateFileError> {
        self.list.iter().try_for_each(|run| run.check_usable()).map_err(StateFileError::Read)
    }

    /// The number of runs and flushes.
    pub(super) fn len(&self) -> usize {
        self.list.len() + self.flushes.len()
    }

    /// Entries of the runs that are written.
    pub(super) fn entries(&self) -> u64 {
        self.list.iter().map(|run| run.entries()).sum()
    }

    /// Whether all their files are on the local disk.
    pub(super) fn are_local(&self) -> bool {
        !self.list.iter().any(|run| run.is_under_way())
    }

    /// What the runs take, with the filters that merges are making.
    pub(super) fn sizes(&self) -> RunSizes {
        let mut sizes = RunSizes::of(&self.list);
        sizes.memory_bytes += self.merges.iter().map(|merge| merge.filter_bytes).sum::<u64>();
        sizes
    }

    /// Hands out the keys of the search that have a value.
    pub(super) fn fetch(&mut self, meter: &StateMeter, each: Each<'_>) -> Result<(), StateFileError> {
        self.search.finish(&self.list, meter, each)
    }

    /// All entries of the runs that are written.
    pub(super) fn merged(&self) -> Merged {
        Merged::new(&self.list)
    }

    pub(super) fn freeze(&self) -> FrozenRuns {
        let written = self.list.iter().map(|run| (Arc::clone(run), 0)).collect();
        FrozenRuns { written, flushes: self.flushes.iter().cloned().collect() }
    }

    /// Adds the changes of a snapshot, which have about so many bytes. They are sorted when its upload thread needs them.
    pub(super) fn add_snapshot(
        &mut self,
        Changes { entries, removed, count }: Changes,
        bytes: u64,
        home: &StateHome,
        usage: Usage,
        live_entries: Option<u64>,
    ) -> Result<(), StateFileError> {
        if self.flushes.len() >= FLUSHES_MAX && self.overdue_flushes.as_mut().is_none_or(Background::is_finished) {
            self.overdue_flushes = Some(self.finish_flushes(usize::MAX)?);
        }
        (self.changes, self.live_entries) = (count, live_entries);
        if count > 0 {
            within_budget(&entries, home);
            within_budget(&removed, home);
            let (shape, home) = (self.shape(&[], bytes, home, usage), home.clone());
            let effort = if count >= LOW_PRIORITY_CHANGES_MIN { count } else { 0 };
            self.flushes.push_back(Flush::new(Box::new(move || {
                let mut sorting = Background::start(effort, move || sort(removed, entries, bytes, &home, shape))?;
                let run = sorting.take(Patience::Endless).ok_or(io::ErrorKind::Interrupted)??;
                Ok(Vec::from_iter(run.map(|run| usage.prepare(run))))
            })));
        }
        Ok(())
    }

    /// Has so many entries written beside the task, after the changes of earlier snapshots. The eviction before has to be over, and
    /// so have the sweeps of these snapshots.
    pub(super) fn evict(&mut self, entries: usize, write: WriteRuns) -> Result<(), StateFileError> {
        let effort = if self.flushes.iter().all(|flush| flush.is_finished()) { entries } else { usize::MAX };
        self.flushes.push_back(Flush::new(write));
        self.eviction = Some(self.finish_flushes(effort)?);
        Ok(())
    }

    fn finish_flushes(&self, effort: usize) -> Result<Background<()>, StateFileError> {
        let flushes = self.flushes.clone();
        // `take_flushed` gets the results.
        Background::start(effort, move || flushes.into_iter().for_each(|flush| drop(flush.finish())))
            .map_err(StateFileError::Write)
    }

    fn take_flushed(&mut self) -> io::Result<()> {
        while let Some(flush) = self.flushes.front().filter(|flush| flush.is_finished()) {
            // A failed flush stays, so that no snapshot leaves its changes out.
            self.list.extend(flush.finish()?);
            self.flushes.pop_front();
        }
        Ok(())
    }

    /// Whether all that was evicted is in the list now.
    pub(super) fn has_evicted(&mut self, patience: Patience) -> Result<bool, StateFileError> {
        self.eviction.take_if(|eviction| eviction.take(patience).is_some());
        self.take_flushed().map_err(StateFileError::Write)?;
        Ok(self.eviction.is_none())
    }

    /// Takes the results of flushes and merges that are over, and begins the next merge if it is time.
    pub(super) fn merge(&mut self, home: &StateHome, usage: Usage) -> Result<(), StateFileError> {
        self.take_flushed().map_err(StateFileError::Write)?;
        self.take_merged(usage)?;
        self.next_merge(home, usage).map_or(Ok(()), |first| self.start_merge(first, home, usage))
    }

    /// The oldest run that is to be merged with all newer ones.
    fn next_merge(&self, home: &StateHome, usage: Usage) -> Option<usize> {
        let has_garbage = self.live_entries.is_some_and(|live| self.entries() > GARBAGE_TIMES * live);
        if has_garbage && self.flushes.is_empty() && self.merges.is_empty() {
            return Some(0);
        }
        let is_spilled = matches!(usage, Usage::Spilled(_));
        let merging = self.merges.last().map_or(0, |merge| merge.first + merge.count);
        // A merge that waits for a file would keep its copy going after the task has ended.
        let downloading = self.list.iter().rposition(|run| run.is_under_way()).map_or(0, |at| at + 1);
        let busy = merging.max(downloading);
        let is_task_busy = downloading > 0 || (!is_spilled && self.changes >= BUSY_CHANGES_MIN);
        let count_min = if is_task_busy { BUSY_MERGED_MIN } else { MERGED_MIN };
        if self.list.len() - busy < count_min || self.merges.len() == MERGES_MAX {
            return None;
        }
        let sizes: Vec<u64> = self.list.iter().skip(busy).map(|run| run.bytes()).collect();
        let plan = |times| Some(busy + first_to_merge(&sizes, times)?);
        match plan(JOINS_TIMES) {
            Some(first) if is_spilled && self.shape_of_merge(first, home, usage).1 == 0 => plan(JOINS_TIMES_UNFILTERED),
            first => first,
        }
    }

    /// How to get rid of garbage, if there is much and no work is under way that may remove it.
    pub(super) fn cleanup(&mut self, size_in_memory: SizeInMemory<'_>) -> Result<Option<Cleanup>, StateFileError> {
        if self.merges.is_empty() { self.garbage.assess(&self.list, size_in_memory) } else { Ok(None) }
    }

    /// The shape of a new run with so many bytes, which replaces `merged`.
    fn shape(&self, merged: &[Arc<Run>], bytes: u64, home: &StateHome, usage: Usage) -> RunShape {
        match usage {
            Usage::Spilled(memory) => RunShape::within(memory, self.sizes(), RunSizes::of(merged)),
            Usage::Snapshots | Usage::Loading => RunShape::for_restore(home, bytes),
        }
    }

    /// The shape of the run that replaces those from `first` on, and the bytes of its filter.
    fn shape_of_merge(&self, first: usize, home: &StateHome, usage: Usage) -> (RunShape, u64) {
        let runs = self.list.get(first..).unwrap_or_default();
        let shape = self.shape(runs, RunSizes::of(runs).disk_bytes, home, usage);
        (shape, shape.filter_bytes(entries_of(runs.iter().map(Arc::as_ref)) as u64))
    }

    /// Merges the runs from `first` on. None of them may be in another merge.
    pub(super) fn start_merge(&mut self, first: usize, home: &StateHome, usage: Usage) -> Result<(), StateFileError> {
        let runs = self.list.get(first..).unwrap_or_default().to_vec();
        let (shape, filter_bytes) = self.shape_of_merge(first, home, usage);
        let (count, entries, home) = (runs.len(), entries_of(runs.iter().map(Arc::as_ref)), home.clone());
        // A task whose state is in memory never waits for the disk.
        let effort = if matches!(usage, Usage::Spilled(_)) {
            effort(entries, RunSizes::of(&runs).disk_bytes)
        } else {
            usize::MAX
        };
        // Below the oldest run there is nothing to remove.
        let work =
            move |stop: &AtomicBool| merge_runs(&runs, first > 0, &home, shape, stop).map(|run| usage.prepare(run));
        let result = Background::start_stoppable(effort, work).map_err(StateFileError::Write)?;
        self.merges.push(Merge { first, count, filter_bytes, result });
        Ok(())
    }

    fn take_merged(&mut self, usage: Usage) -> Result<(), StateFileError> {
        // New runs queue behind the newest merge, so the task waits for no other.
        let waiting = self.list.len() - self.merges.iter().map(|merge| merge.count).sum::<usize>();
        let mut patience = match RUNS_MAX.checked_sub(waiting + 1) {
            _ if !matches!(usage, Usage::Spilled(_)) => Patience::NONE,
            Some(room) => Patience::with_room(room, RUNS_MAX / 2),
            None => Patience::Endless,
        };
        for number in (0..self.merges.len()).rev() {
            let patience = std::mem::replace(&mut patience, Patience::NONE);
            let Some(run) = self.merges.get_mut(number).and_then(|merge| merge.result.take(patience)) else { continue };
            let (Merge { first, count, .. }, before) = (self.merges.remove(number), self.list.len());
            let run = Some(run?).filter(|run| run.entries() > 0).map(Arc::new);
            let merged: Vec<Arc<Run>> = self.list.splice(first..first + count, run.clone()).collect();
            run.inspect(|run| run.replaces(&mut merged.iter().map(|input| (&**input, 0))));
            // The runs of snapshots are merged more often than a sample is taken.
            if RunSizes::of(&merged).disk_bytes > RunSizes::of(&self.list).disk_bytes / 8 {
                self.garbage = Garbage::default();
            }
            self.merges.iter_mut().skip(number).for_each(|newer| newer.first -= before - self.list.len());
            // It takes long to remove a large file.
            drop_aside(effort(entries_of(merged.iter().map(Arc::as_ref)), RunSizes::of(&merged).disk_bytes), merged);
        }
        Ok(())
    }
}

/// Writes the newest entry of each key that these runs have. The result is incomplete once `stop` is set.
fn merge_runs(
    runs: &[Arc<Run>],
    keeps_tombstones: bool,
    home: &StateHome,
    shape: RunShape,
    stop: &AtomicBool,
) -> Result<Run, StateFileError> {
    let entries = entries_of(runs.iter().map(Arc::as_ref)) as u64;
    let mut writer = RunWriter::new(home, entries, shape).map_err(StateFileError::Write)?;
    let mut merged = Merged::new(runs);
    while let Some(entry) = merged.next()?.filter(|_| !stop.load(Ordering::Relaxed)) {
        if entry.value.is_some() || keeps_tombstones {
            writer.push(entry).map_err(StateFileError::Write)?;
        }
    }
    writer.finish().map_err(StateFileError::Write)
}

/// The oldest run that is merged with all behind it, of runs with these sizes. A run joins when it has at most so many times their bytes.
pub(crate) fn first_to_merge(sizes: &[u64], times: u64) -> Option<usize> {
    let mut newer: u64 = sizes.iter().sum();
    let first = sizes.iter().position(|size| {
        newer -= size;
        newer >= size / times
    })?;
    (sizes.len() - first >= MERGED_MIN).then_some(first)
}

#[cfg(test)]
mod tests {
    use perennial_storage::{LocalDirectory, StorageResolver};
    use perennial_types::{CheckpointId, KeyGroup};

    use super::*;
    use crate::run::{Entry, Rank};

    #[test]
    fn few_runs_are_not_merged_until_the_restored_ones_have_arrived() {
        let (home, checkpoint) = (StateHome::alone(1 << 20), tempfile::tempdir().unwrap());
        let write = |bytes| {
            let mut writer = RunWriter::new(&home, 1, RunShape::for_restore(&home, 0)).unwrap();
            writer.push(Entry { rank: Rank::of(KeyGroup(0), b"k"), key: b"k", value: Some(&vec![0; bytes]) }).unwrap();
            writer.finish().unwrap()
        };
        let large = write(1 << 20);
        let file = large.as_file("a", CheckpointId(1), false);
        large.store(&file, &LocalDirectory::new(checkpoint.path())).unwrap();
        let (address, turn) = (file.location(&checkpoint.path().to_str().unwrap().into()), home.directory.turn(false));
        let mut runs = Runs::default();
        runs.push(Run::restore(&StorageResolver::default(), &file, &address, &home.directory, home.groups).unwrap());
        (0..MERGED_MIN).for_each(|_| runs.push(write(1)));
        assert_eq!(runs.next_merge(&home, Usage::Loading), None);
        drop(turn);
        // A cursor waits for its file.
        runs.merged().next().unwrap();
        assert_eq!(runs.next_merge(&home, Usage::Loading), Some(1));
    }

    #[test]
    fn runs_stay_few_and_entries_are_written_a_few_times() {
        let (mut sizes, mut written, mut most) = (Vec::new(), 0, 0);
        for _ in 0..1000 {
            sizes.push(100);
            most = sizes.len().max(most);
            if let Some(first) = first_to_merge(&sizes, JOINS_TIMES) {
                let merged = sizes.drain(first..).sum();
                sizes.push(merged);
                written += merged;
            }
        }
        assert!(most <= 10 && written <= 10 * 100_000, "{most} runs, {written} bytes");
    }
}
