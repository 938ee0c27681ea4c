//! The runs of one store: which there are, and which are being written or merged. Nothing here knows the types of the state.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use perennial_types::KeyGroup;

use crate::background::{Background, Patience, drop_aside};
use crate::run::{Merged, Rank, RunShape, RunWriter};
use crate::{Run, StateFileError, StateHome};

/// Fewer runs are not worth a merge.
const MERGED_MIN: usize = 4;

/// With so many runs the task waits for their merge: each run costs every look-up a question, and a file.
const RUNS_MAX: usize = 32;

/// Runs that are being written. None says that they never will be.
type Promised = Arc<OnceLock<Option<Vec<Arc<Run>>>>>;

type Written = io::Result<Vec<Arc<Run>>>;

/// The runs of a store at a barrier, oldest first.
#[derive(Clone)]
pub(crate) struct FrozenRuns {
    there: Vec<Arc<Run>>,
    coming: Option<Promised>,
}

impl FrozenRuns {
    /// Waits for those that were still being written.
    pub(crate) fn wait(self) -> io::Result<Vec<Arc<Run>>> {
        let Self { mut there, coming } = self;
        if let Some(coming) = coming {
            there.extend(coming.wait().clone().ok_or_else(|| io::Error::other("evicted state was not written"))?);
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
    is_unwanted: Arc<AtomicBool>,
    result: Background<Result<Run, StateFileError>>,
}

impl Drop for Merge {
    fn drop(&mut self) {
        self.is_unwanted.store(true, Ordering::Relaxed);
    }
}

/// Writes runs of what is evicted.
pub(super) type Eviction = Box<dyn FnOnce() -> io::Result<Vec<Run>> + Send>;

#[derive(Default)]
pub(super) struct Runs {
    /// Oldest first.
    list: Vec<Arc<Run>>,
    eviction: Option<(Promised, Background<Written>)>,
    merge: Option<Merge>,
    /// The key that is looked for, and the block that was read last.
    pub(super) key: Vec<u8>,
    block: Vec<u8>,
}

impl Runs {
    /// Adds a run that is newer than the others.
    pub(super) fn push(&mut self, run: Run) {
        self.list.push(Arc::new(run));
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.list.iter().map(|run| run.bytes()).sum()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.list.iter().map(|run| run.memory_bytes()).sum()
    }

    /// The value of [`key`](Self::key), which is of this key group.
    pub(super) fn find(&mut self, group: KeyGroup, home: &StateHome) -> Result<Option<&[u8]>, StateFileError> {
        let rank = Rank::of(group, &self.key);
        for run in self.list.iter().rev() {
            let Some(block) = run.block_of(rank) else { continue };
            home.meter.disk_reads.fetch_add(1, Ordering::Relaxed);
            if let Some(found) = run.find(block, &self.key, &mut self.block)? {
                return Ok(found.and_then(|value| self.block.get(value)));
            }
        }
        Ok(None)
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
        if let Some(runs) = self.eviction.as_ref().and_then(|(_, runs)| runs.take(patience)) {
            self.eviction = None;
            self.list.extend(runs.map_err(StateFileError::Write)?);
        }
        Ok(self.eviction.is_none())
    }

    /// Takes the result of a merge that is over, and begins the next merge if it is time.
    pub(super) fn merge(&mut self, home: &StateHome, share: u64) -> Result<(), StateFileError> {
        if let Some(Merge { first, count, result, .. }) = &self.merge {
            let patience = match self.list.len() - count {
                RUNS_MAX.. => Patience::Endless,
                waiting if waiting >= RUNS_MAX / 2 => Patience::Moment,
                _ => Patience::None,
            };
            let Some(run) = result.take(patience) else { return Ok(()) };
            let run = Some(run?).filter(|run| run.entries() > 0).map(Arc::new);
            let merged: Vec<Arc<Run>> = self.list.splice(*first..first + count, run).collect();
            // It takes long to remove a large file.
            drop_aside(entries_of(&merged), merged);
            self.merge = None;
        }
        if self.list.len() < MERGED_MIN {
            return Ok(());
        }
        let sizes: Vec<u64> = self.list.iter().map(|run| run.bytes()).collect();
        let Some(first) = first_to_merge(&sizes) else { return Ok(()) };
        let runs = self.list.get(first..).unwrap_or_default().to_vec();
        // A merge that waits for a file would keep its copy going after the task has ended.
        if self.list.len() < RUNS_MAX && runs.iter().any(|run| run.is_under_way()) {
            return Ok(());
        }
        let (count, entries, is_unwanted) = (runs.len(), entries_of(&runs), Arc::<AtomicBool>::default());
        let (home, shape, stop) = (home.clone(), RunShape::within(share, self.disk_bytes()), Arc::clone(&is_unwanted));
        let work = move || {
            let mut writer = RunWriter::new(&home, entries as u64, shape).map_err(StateFileError::Write)?;
            let mut merged = Merged::new(&runs);
            while let Some(entry) = merged.next()?.filter(|_| !stop.load(Ordering::Relaxed)) {
                // Below the oldest run there is nothing to remove.
                if entry.value.is_some() || first > 0 {
                    writer.push(entry).map_err(StateFileError::Write)?;
                }
            }
            writer.finish().map_err(StateFileError::Write)
        };
        let result = Background::start(entries, work).map_err(StateFileError::Write)?;
        self.merge = Some(Merge { first, count, is_unwanted, result });
        Ok(())
    }
}

fn entries_of(runs: &[Arc<Run>]) -> usize {
    usize::try_from(runs.iter().map(|run| run.entries()).sum::<u64>()).unwrap_or(usize::MAX)
}

/// The oldest run that is merged with all behind it, of runs with these sizes. A run joins when the newer ones have half of its bytes. So
/// sizes fall by two thirds from run to run, and an entry is written a few times in its life.
fn first_to_merge(sizes: &[u64]) -> Option<usize> {
    let mut newer: u64 = sizes.iter().sum();
    let first = sizes.iter().position(|size| {
        newer -= size;
        newer >= size / 2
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
            if let Some(first) = first_to_merge(&sizes) {
                let merged = sizes.drain(first..).sum();
                sizes.push(merged);
                written += merged;
            }
        }
        assert!(most <= 10 && written <= 10 * 100_000, "{most} runs, {written} bytes");
    }
}
