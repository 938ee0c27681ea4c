//! The runs of one store: which there are, and which are being written or merged. Nothing here knows the types of the state.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use super::garbage::{Cleanup, Garbage, SizeInMemory};
use crate::background::{Background, Patience, drop_aside, effort};
use crate::run::{Each, Merged, RunShape, RunSizes, RunWriter, Search, entries_of};
use crate::{Run, StateFileError, StateHome, StateMeter};

/// Fewer runs are not worth a merge.
const MERGED_MIN: usize = 4;

/// A run joins a merge when it has at most so many times the bytes of the newer runs. So sizes fall by two thirds from run to run, and an
/// entry is written a few times in its life.
pub(crate) const JOINS_TIMES: u64 = 2;

/// The same if the result would be too large for a filter. Each such run costs every look-up a read.
const JOINS_TIMES_UNFILTERED: u64 = 5;

/// With so many runs the task waits for their merge: each run costs every look-up a question, and a file.
const RUNS_MAX: usize = 32;

/// Merges at a time. Small runs are merged while a merge of large ones goes on.
const MERGES_MAX: usize = 3;

/// Runs that are being written. None says that they never will be.
type Promised = Arc<OnceLock<Option<Vec<Arc<Run>>>>>;

type Written = io::Result<Vec<Arc<Run>>>;

/// The runs of a store at a barrier, oldest first.
#[derive(Clone)]
pub(crate) struct FrozenRuns {
    there: Vec<Arc<Run>>,
    coming: Option<Promised>,
}

impl From<Vec<Arc<Run>>> for FrozenRuns {
    fn from(there: Vec<Arc<Run>>) -> Self {
        Self { there, coming: None }
    }
}

impl FrozenRuns {
    /// Whether they are exactly these.
    pub(crate) fn are(&self, runs: &[Arc<Run>]) -> bool {
        self.coming.is_none() && self.there.iter().map(Arc::as_ptr).eq(runs.iter().map(Arc::as_ptr))
    }

    /// Waits for those that were still being written.
    pub(crate) fn wait(self) -> io::Result<Vec<Arc<Run>>> {
        let Self { mut there, coming } = self;
        if let Some(coming) = coming {
            there.extend(coming.wait().clone().ok_or_else(|| io::Error::other("state could not be spilled to disk"))?);
        }
        Ok(there)
    }
}

/// Keeps a promise in any case, also when its work fails or panics.
struct Promise(Promised);

impl Drop for Promise {
    fn drop(&mut self) {
        _ = self.0.set(None);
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

/// Writes runs of what is evicted.
pub(super) type Eviction = Box<dyn FnOnce() -> io::Result<Vec<Run>> + Send>;

#[derive(Default)]
pub(super) struct Runs {
    /// Oldest first.
    list: Vec<Arc<Run>>,
    eviction: Option<(Promised, Background<Written>)>,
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
        FrozenRuns { there: self.list.clone(), coming: self.eviction.as_ref().map(|(runs, _)| Arc::clone(runs)) }
    }

    /// Has so many entries written beside the task. The eviction before has to be over.
    pub(super) fn evict(&mut self, entries: usize, write: Eviction) -> Result<(), StateFileError> {
        let promised = Promised::default();
        let promise = Promise(Arc::clone(&promised));
        let work = move || {
            let runs: Vec<Arc<Run>> = write()?.into_iter().map(Arc::new).collect();
            _ = promise.0.set(Some(runs.clone()));
            drop(promise);
            Ok(runs)
        };
        self.eviction = Some((promised, Background::start(entries, work).map_err(StateFileError::Write)?));
        Ok(())
    }

    /// Whether all that was evicted is in the list now.
    pub(super) fn has_evicted(&mut self, patience: Patience) -> Result<bool, StateFileError> {
        if let Some(runs) = self.eviction.as_mut().and_then(|(_, runs)| runs.take(patience)) {
            self.eviction = None;
            self.list.extend(runs.map_err(StateFileError::Write)?);
        }
        Ok(self.eviction.is_none())
    }

    /// Takes the results of merges that are over, and begins the next merge if it is time. Indexes and filters may take so much memory.
    pub(super) fn merge(&mut self, home: &StateHome, memory: u64) -> Result<(), StateFileError> {
        self.take_merged()?;
        let unmerged = self.merges.last().map_or(0, |merge| merge.first + merge.count);
        if self.list.len() - unmerged < MERGED_MIN || self.merges.len() == MERGES_MAX {
            return Ok(());
        }
        let sizes: Vec<u64> = self.list.iter().skip(unmerged).map(|run| run.bytes()).collect();
        let plan = |times| Some(unmerged + first_to_merge(&sizes, times)?);
        let first = match plan(JOINS_TIMES) {
            Some(first) if self.shape_of_merge(first, memory).1 == 0 => plan(JOINS_TIMES_UNFILTERED),
            first => first,
        };
        first.map_or(Ok(()), |first| self.start_merge(first, home, memory))
    }

    /// How to get rid of garbage, if there is much and no work is under way that may remove it.
    pub(super) fn cleanup(&mut self, size_in_memory: SizeInMemory<'_>) -> Result<Option<Cleanup>, StateFileError> {
        if self.merges.is_empty() { self.garbage.assess(&self.list, size_in_memory) } else { Ok(None) }
    }

    /// The shape of the run that replaces those from `first` on, and the bytes of its filter.
    fn shape_of_merge(&self, first: usize, memory: u64) -> (RunShape, u64) {
        let runs = self.list.get(first..).unwrap_or_default();
        let shape = RunShape::within(memory, self.sizes(), RunSizes::of(runs));
        (shape, shape.filter_bytes(entries_of(runs.iter().map(Arc::as_ref)) as u64))
    }

    /// Merges the runs from `first` on. None of them may be in another merge.
    pub(super) fn start_merge(&mut self, first: usize, home: &StateHome, memory: u64) -> Result<(), StateFileError> {
        let runs = self.list.get(first..).unwrap_or_default().to_vec();
        let (shape, filter_bytes) = self.shape_of_merge(first, memory);
        // A merge that waits for a file would keep its copy going after the task has ended.
        if self.list.len() < RUNS_MAX && runs.iter().any(|run| run.is_under_way()) {
            return Ok(());
        }
        let (count, entries, home) = (runs.len(), entries_of(runs.iter().map(Arc::as_ref)), home.clone());
        let effort = effort(entries, RunSizes::of(&runs).disk_bytes);
        // Below the oldest run there is nothing to remove.
        let work = move |stop: &AtomicBool| merge_runs(&runs, first > 0, &home, shape, stop);
        let result = Background::start_stoppable(effort, work).map_err(StateFileError::Write)?;
        self.merges.push(Merge { first, count, filter_bytes, result });
        Ok(())
    }

    fn take_merged(&mut self) -> Result<(), StateFileError> {
        // New runs queue behind the newest merge, so the task waits for no other.
        let waiting = self.list.len() - self.merges.iter().map(|merge| merge.count).sum::<usize>();
        let mut patience = match RUNS_MAX.checked_sub(waiting + 1) {
            Some(room) => Patience::with_room(room, RUNS_MAX / 2),
            None => Patience::Endless,
        };
        for number in (0..self.merges.len()).rev() {
            let patience = std::mem::replace(&mut patience, Patience::NONE);
            let Some(run) = self.merges.get_mut(number).and_then(|merge| merge.result.take(patience)) else { continue };
            let (Merge { first, count, .. }, before) = (self.merges.remove(number), self.list.len());
            self.garbage = Garbage::default();
            let run = Some(run?).filter(|run| run.entries() > 0).map(Arc::new);
            let merged: Vec<Arc<Run>> = self.list.splice(first..first + count, run).collect();
            self.merges.iter_mut().skip(number).for_each(|newer| newer.first -= before - self.list.len());
            // It takes long to remove a large file.
            drop_aside(effort(entries_of(merged.iter().map(Arc::as_ref)), RunSizes::of(&merged).disk_bytes), merged);
        }
        Ok(())
    }
}

/// Writes the newest entry of each key that these runs have. The result is incomplete once `stop` is set.
pub(crate) fn merge_runs(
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
    use super::*;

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
