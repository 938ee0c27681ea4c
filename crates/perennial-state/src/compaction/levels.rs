//! The runs that the checkpoints of one state name, and the background work that replaces them.
//!
//! The flushed runs and the files above them hold every change since some snapshot. Any state of a spilled store's runs from that
//! snapshot on may be placed below them, because the last change of each key wins.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::flush::{Input, flush};
use super::{Origin, Residence};
use crate::background::{Background, Patience, drop_aside};
use crate::run::{RunShape, RunSizes};
use crate::store::{FrozenRuns, JOINS_TIMES, first_to_merge, merge_runs};
use crate::{Frozen, Run, StateFileError, StateHome, Uploader};

/// Merges at a time. Small runs are merged while a merge of large ones is in progress.
const MERGES_MAX: usize = 3;

/// All runs are merged when they have so many times the entries of the store.
const GARBAGE_TIMES: u64 = 2;

/// Work that makes a run and uploads it. It makes none if that would be empty.
type Making = Background<Result<Option<Arc<Run>>, StateFileError>>;

pub(super) struct Levels {
    origin: Origin,
    /// Snapshots since the last base, which is number 1.
    snapshots: u64,
    /// Runs that a spilled store had at some snapshot, oldest first.
    store_runs: Vec<Arc<Run>>,
    /// The runs above them, oldest first.
    flushed: Vec<Level>,
    flush: Option<Flush>,
    merges: Vec<Merge>,
    rebase: Option<Rebase>,
    /// Whether most of `flushed` was garbage at the last flush.
    has_garbage: bool,
}

struct Level {
    run: Arc<Run>,
    /// The newest snapshot whose changes it has.
    snapshot: u64,
}

struct Flush {
    snapshot: u64,
    /// Entries of the store at that snapshot, if they are known.
    live_entries: Option<u64>,
    result: Making,
}

/// A merge of so many flushed runs, from the one with this number on.
struct Merge {
    first: u64,
    count: usize,
    result: Making,
}

/// The upload of a spilled store's current runs, which have all changes up to `snapshot`.
struct Rebase {
    snapshot: u64,
    result: Background<io::Result<Vec<Arc<Run>>>>,
}

/// A restore reads the index before its task starts, so large runs have larger blocks.
pub(super) fn shape(home: &StateHome, bytes: u64) -> RunShape {
    RunShape { block_bytes: (bytes >> 16).clamp(1 << 10, 8 << 10), filter_bytes_max: home.budget.limit() / 32 }
}

fn start_making(
    uploader: &Uploader,
    make: impl FnOnce(&AtomicBool) -> Result<Option<Run>, StateFileError> + Send + 'static,
) -> io::Result<Making> {
    let uploader = Arc::clone(uploader);
    Background::start_stoppable(usize::MAX, move |stop| {
        let run = make(stop)?.filter(|run| run.entries() > 0 && !stop.load(Ordering::Relaxed));
        let Some(run) = run.map(Run::without_filter) else { return Ok(None) };
        run.upload(&uploader).map_err(StateFileError::Write)?;
        Ok(Some(Arc::new(run)))
    })
}

impl Levels {
    /// The levels of a state after one more snapshot, whose runs they take. None for a state that has no deltas.
    pub(super) fn after(
        before: Option<Self>,
        frozen: &mut Frozen,
        uploader: Option<&Uploader>,
    ) -> io::Result<Option<Self>> {
        let Some(origin) = frozen.origin.clone() else { return Ok(None) };
        let runs = frozen.runs.pop().map_or_else(|| Vec::new().into(), |(_, runs)| runs);
        if frozen.base {
            return Ok(Some(Self::of_base(origin, runs.wait()?)));
        }
        let mut levels = before.ok_or_else(|| {
            io::Error::other(
                "internal error: an incremental state file has no base \
            snapshot",
            )
        })?;
        levels.snapshots += 1;
        match (origin.residence, uploader) {
            (Residence::InMemory { .. }, _) => {}
            (Residence::Spilled { .. }, None) => levels.store_runs = runs.wait()?,
            (Residence::Spilled { memtable_age }, Some(uploader)) => levels.rebase(runs, memtable_age, uploader)?,
        }
        levels.origin = origin;
        Ok(Some(levels))
    }

    fn of_base(origin: Origin, runs: Vec<Arc<Run>>) -> Self {
        let (store_runs, flushed) = match origin.residence {
            Residence::Spilled { .. } => (runs, Vec::new()),
            // The store has inherited these runs, and does not maintain them.
            Residence::InMemory { .. } => {
                (Vec::new(), runs.into_iter().map(|run| Level { run, snapshot: 0 }).collect())
            }
        };
        let (flush, merges, rebase) = (None, Vec::new(), None);
        Self { origin, snapshots: 1, store_runs, flushed, flush, merges, rebase, has_garbage: false }
    }

    pub(super) fn has_unique_keys(&self) -> bool {
        self.origin.has_unique_keys
    }

    pub(super) fn live_entries(&self) -> Option<u64> {
        if let Residence::InMemory { entries, .. } = self.origin.residence { entries } else { None }
    }

    pub(super) fn flushed_bytes(&self) -> u64 {
        self.flushed.iter().map(|level| level.run.bytes()).sum()
    }

    /// The runs of the next checkpoint, oldest first.
    pub(super) fn runs(&self) -> Vec<Arc<Run>> {
        self.store_runs.iter().chain(self.flushed.iter().map(|level| &level.run)).cloned().collect()
    }

    pub(super) fn flush(&mut self, input: Input, uploader: &Uploader) -> io::Result<()> {
        let (Origin { home, codec, .. }, live_entries) = (self.origin.clone(), self.live_entries());
        let result = start_making(uploader, move |stop| flush(&input, &home, codec, stop))?;
        self.flush = Some(Flush { snapshot: self.snapshots, live_entries, result });
        Ok(())
    }

    /// Whether no flush is still working. A base cancels the flush of its state.
    pub(super) fn has_flushed(&mut self) -> bool {
        self.flush.as_mut().is_none_or(|flush| flush.result.is_finished())
    }

    pub(super) fn take_flushed(&mut self) -> Result<(), StateFileError> {
        let Some(Flush { snapshot, live_entries, mut result }) = self.flush.take() else { return Ok(()) };
        let Some(run) = result.take(Patience::Endless).transpose()?.flatten() else { return Ok(()) };
        self.flushed.push(Level { run, snapshot });
        let entries: u64 = self.flushed.iter().map(|level| level.run.entries()).sum();
        self.has_garbage = live_entries.is_some_and(|live| entries > GARBAGE_TIMES * live);
        Ok(())
    }

    /// Starts to upload the runs that a spilled store has now, if they would change the checkpoint.
    fn rebase(&mut self, runs: FrozenRuns, memtable_age: u64, uploader: &Uploader) -> io::Result<()> {
        let snapshot = self.snapshots.saturating_sub(memtable_age);
        let has_obsolete = self.flushed.first().is_some_and(|oldest| oldest.snapshot <= snapshot);
        if self.rebase.is_some() || (runs.are(&self.store_runs) && !has_obsolete) {
            return Ok(());
        }
        let (stored, uploader) = (self.store_runs.clone(), Arc::clone(uploader));
        let result = Background::start_stoppable(usize::MAX, move |stop| {
            let runs = runs.wait()?;
            let new = runs.iter().filter(|run| !stored.iter().any(|other| Arc::ptr_eq(other, run)));
            new.take_while(|_| !stop.load(Ordering::Relaxed)).try_for_each(|run| run.upload(&uploader))?;
            Ok(runs)
        })?;
        self.rebase = Some(Rebase { snapshot, result });
        Ok(())
    }

    /// Takes the results of finished uploads and merges, and starts the next merge if it is due.
    pub(super) fn compact(&mut self, uploader: &Uploader) -> Result<(), StateFileError> {
        self.take_rebased().map_err(StateFileError::Write)?;
        for merge in self.merges.extract_if(.., |merge| merge.result.is_finished()).collect::<Vec<_>>() {
            self.take_merged(merge)?;
        }
        match self.next_merge() {
            Some(first) => self.start_merge(first, uploader).map_err(StateFileError::Write),
            None => Ok(()),
        }
    }

    fn take_rebased(&mut self) -> io::Result<()> {
        let finished = self.rebase.take_if(|rebase| rebase.result.is_finished());
        let Some(Rebase { snapshot, mut result }) = finished else { return Ok(()) };
        let Some(runs) = result.take(Patience::Endless).transpose()? else { return Ok(()) };
        let obsolete: Vec<Level> = self.flushed.extract_if(.., |level| level.snapshot <= snapshot).collect();
        self.merges.retain(|merge| obsolete.iter().all(|level| level.run.number() != merge.first));
        // It takes long to remove a large file.
        drop_aside(usize::MAX, (std::mem::replace(&mut self.store_runs, runs), obsolete));
        Ok(())
    }

    fn take_merged(&mut self, Merge { first, count, mut result }: Merge) -> Result<(), StateFileError> {
        let (Some(run), Some(first)) = (result.take(Patience::Endless).transpose()?, self.position(first)) else {
            return Ok(());
        };
        let snapshot = self.flushed.get(first + count - 1).map_or(self.snapshots, |newest| newest.snapshot);
        let merged = self.flushed.splice(first..first + count, run.map(|run| Level { run, snapshot }));
        drop_aside(usize::MAX, merged.collect::<Vec<_>>());
        Ok(())
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.flushed.iter().position(|level| level.run.number() == number)
    }

    /// The oldest flushed run that is to be merged with all newer ones.
    fn next_merge(&self) -> Option<usize> {
        let merging = self.merges.last().and_then(|merge| Some(self.position(merge.first)? + merge.count));
        let downloading = self.flushed.iter().rposition(|level| level.run.is_under_way()).map(|at| at + 1);
        let busy = merging.max(downloading).unwrap_or(0);
        if self.has_garbage && busy == 0 {
            return Some(0);
        }
        let sizes: Vec<u64> = self.flushed.iter().skip(busy).map(|level| level.run.bytes()).collect();
        first_to_merge(&sizes, JOINS_TIMES).filter(|_| self.merges.len() < MERGES_MAX).map(|first| busy + first)
    }

    fn start_merge(&mut self, first: usize, uploader: &Uploader) -> io::Result<()> {
        let runs: Vec<Arc<Run>> = self.flushed.iter().skip(first).map(|level| Arc::clone(&level.run)).collect();
        let Some(oldest) = runs.first().map(|run| run.number()) else { return Ok(()) };
        self.has_garbage &= first > 0;
        // A spilled store may put runs below these at any time.
        let keeps_tombstones = first > 0 || matches!(self.origin.residence, Residence::Spilled { .. });
        let (home, count) = (self.origin.home.clone(), runs.len());
        let shape = shape(&home, RunSizes::of(&runs).disk_bytes);
        let result =
            start_making(uploader, move |stop| merge_runs(&runs, keeps_tombstones, &home, shape, stop).map(Some))?;
        self.merges.push(Merge { first: oldest, count, result });
        Ok(())
    }
}
