//! Which files the incremental checkpoints of a subtask are made of: a base, and what has changed since, file by file.
//!
//! The task decides at each barrier whether to build on what it has said before, the upload thread makes files of it, later and
//! in the same order. A snapshot builds on the one before it, whether that one's checkpoint was completed or not: its file is
//! there, and checkpoints name all files they need. Where a snapshot was never written, or somebody has removed a file, nothing can be
//! built on it: what is on its way is declined, and the next one is a base.
//!
//! In the cluster's store, a [`Compactor`] turns the files of a large state into runs, which takes the place of a new base. An attempt
//! begins with a base of its own. If it was restored from runs, that base has only what lay on top of them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use perennial_state::{Compactor, Freeze, Storage, Uploader};
use perennial_types::{Declined, SnapshotKind, StateFile, error_chain};

/// Files that a checkpoint of one subtask may have: with a small base, and with the largest. Each file costs a restore a request, and the metadata
/// an entry.
const FILES: RangeInclusive<u64> = 10..=64;

/// A base has a file on top for so many of its bytes. A large base costs more to write again than many files cost to restore.
const BYTES_FOR_A_FILE: u64 = 16 << 20;

/// A smaller state is written again faster than it is compacted.
const COMPACTED_BYTES_MIN: u64 = 1 << 20;

/// If one delta replaces this part of the state, a new base costs little more than the deltas do, and less than their compaction.
const HOT_PART: u64 = 8;

/// Compacting more entries a second would take a noticeable part of a core from the tasks. The rate is measured over at least
/// [`RATE_INTERVAL_MIN`], because checkpoints may follow each other at once.
const COMPACTED_PER_SECOND_MAX: f64 = 250_000.0;
const RATE_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// Files become a run when there are so many, or when they have so many bytes. A restore decodes them before its task starts.
const FLUSHED_FILES: usize = 8;
const FLUSHED_BYTES: u64 = 4 << 20;

/// Files that may pile up while a large base becomes a run.
const COMPACTED_FILES_MAX: u64 = 1024;

/// Files of one attempt, known to its task and to the upload thread.
#[derive(Default)]
pub(crate) struct Lineage {
    files: Mutex<Files>,
    /// Only the upload thread locks it.
    compactor: Mutex<Compactor>,
}

#[derive(Default)]
struct Files {
    /// The base, and what goes on top of it, in order.
    written: Vec<StateFile>,
    /// The runs below them, by their numbers. A run is stored once, whichever base lies on top of it.
    runs: BTreeMap<u64, StateFile>,
    /// Number of the snapshot that the last of them is of.
    last: u64,
    /// Snapshots taken, or that are to be.
    taken: u64,
    /// One of them will have no file.
    is_broken: bool,
    /// Whether the last snapshot went to a storage in which files can be compacted.
    can_compact: bool,
    /// Bytes of the runs that a new base would replace.
    flushed_bytes: u64,
    rate: ChangeRate,
}

/// How fast the state changes, by its newest delta.
#[derive(Default)]
struct ChangeRate {
    /// Bytes that replace older entries. Those of new keys leave no garbage.
    replaced_bytes: u64,
    entries_per_second: f64,
    previous: Option<Measured>,
}

/// What is known of a snapshot when it is written.
#[derive(Clone, Copy)]
struct Measured {
    at: Instant,
    is_base: bool,
    live_entries: u64,
}

impl ChangeRate {
    /// `bytes` and `entries` are those of the snapshot's file.
    fn update(&mut self, snapshot: Measured, bytes: u64, entries: u64) {
        // A base between deltas says nothing about the rate.
        let previous = self.previous.replace(snapshot).filter(|previous| previous.is_base || !snapshot.is_base);
        let Some(previous) = previous else { return };
        let new_keys = snapshot.live_entries.saturating_sub(previous.live_entries);
        self.replaced_bytes = bytes.div_ceil(entries.max(1)) * entries.saturating_sub(new_keys);
        self.entries_per_second = entries as f64 / (snapshot.at - previous.at).max(RATE_INTERVAL_MIN).as_secs_f64();
    }
}

fn bytes_of<'a>(files: impl IntoIterator<Item = &'a StateFile>) -> u64 {
    files.into_iter().map(|file| file.bytes).sum()
}

impl Files {
    /// Whether it is time to begin anew.
    fn wants_base(&self) -> bool {
        let Some((base, changes)) = self.written.split_first() else { return self.taken == 0 || self.is_broken };
        let (files_max, below) = match self.is_large() {
            true => (COMPACTED_FILES_MAX, base.bytes + self.flushed_bytes),
            false => ((base.bytes / BYTES_FOR_A_FILE).clamp(*FILES.start(), *FILES.end()), base.bytes),
        };
        let has_many_changes = bytes_of(changes) > below / 2 && !self.is_worth_compacting();
        self.is_broken || self.written.len() as u64 >= files_max || has_many_changes
    }

    fn bytes(&self) -> u64 {
        bytes_of(self.runs.values().chain(&self.written))
    }

    fn is_large(&self) -> bool {
        self.can_compact && self.bytes() >= COMPACTED_BYTES_MIN
    }

    fn is_worth_compacting(&self) -> bool {
        let ChangeRate { replaced_bytes, entries_per_second, .. } = self.rate;
        self.is_large() && replaced_bytes * HOT_PART < self.bytes() && entries_per_second <= COMPACTED_PER_SECOND_MAX
    }
}

/// A snapshot's place in the lineage, from the barrier to its file. Dropped before, it breaks the lineage.
pub(crate) struct Link {
    lineage: Arc<Lineage>,
    number: u64,
    is_written: bool,
}

impl Lineage {
    /// The place of a snapshot that is taken now, and what its tables are frozen for. Savepoints have none: they build on nothing,
    /// and nothing is built on them.
    pub(crate) fn link(self: &Arc<Self>, kind: SnapshotKind) -> (Freeze, Option<Link>) {
        if kind.is_savepoint() {
            return (Freeze::Whole, None);
        }
        let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        let wants_base = kind == SnapshotKind::FullCheckpoint || files.wants_base();
        let freeze = if wants_base { Freeze::Base } else { Freeze::Delta };
        if freeze == Freeze::Base {
            files.is_broken = false;
        }
        files.taken += 1;
        (freeze, Some(Link { lineage: Arc::clone(self), number: files.taken, is_written: false }))
    }

    pub(crate) fn compactor(&self) -> MutexGuard<'_, Compactor> {
        self.compactor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// After a snapshot with so many entries was written: starts to turn its files into runs if that is due. `destination` is none if
    /// they cannot be compacted.
    pub(crate) fn compact(&self, entries: u64, destination: Option<(&Arc<dyn Storage>, &Uploader)>) {
        let mut compactor = self.compactor();
        let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        files.can_compact = destination.is_some() && compactor.can_flush();
        files.flushed_bytes = compactor.flushed_bytes();
        let (is_base, bytes) = (files.written.len() == 1, files.written.last().map_or(0, |newest| newest.bytes));
        files.rate.update(
            Measured { at: Instant::now(), is_base, live_entries: compactor.live_entries() },
            bytes,
            entries,
        );
        let is_due = files.written.len() > FLUSHED_FILES || bytes_of(&files.written) >= FLUSHED_BYTES;
        if let Some((storage, uploader)) = destination.filter(|_| is_due && files.is_worth_compacting()) {
            compactor.flush(storage, &files.written, uploader);
        }
        if let Some(error) = compactor.take_failure() {
            tracing::warn!(
                "the next checkpoint is a full one, because incremental checkpoint files could not be compacted: {}",
                error_chain(&error)
            );
            files.is_broken = true;
        }
    }
}

impl Link {
    fn files(&self) -> MutexGuard<'_, Files> {
        self.lineage.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn lineage(&self) -> Arc<Lineage> {
        Arc::clone(&self.lineage)
    }

    /// So many of the oldest files have become runs, and this empty base replaces them.
    pub(crate) fn replace_oldest(&self, count: usize, base: StateFile) {
        let mut files = self.files();
        let count = count.min(files.written.len());
        files.written.splice(..count, [base]);
    }

    /// Whether what it builds on has been written; asked before anything is written for it.
    pub(crate) fn check(&self, is_base: bool) -> Result<(), Declined> {
        let files = self.files();
        if is_base || files.last + 1 == self.number {
            return Ok(());
        }
        let reason = "this incremental checkpoint builds on an earlier one that was not written; the next checkpoint \
            is a full one";
        Err(Declined::BaseGone(reason.to_owned()))
    }

    /// Names of the files that it builds on.
    pub(crate) fn below(&self) -> Vec<String> {
        let files = self.files();
        files.written.iter().map(|file| file.name.clone()).collect()
    }

    /// The runs that the last snapshot has named, by their numbers.
    pub(crate) fn runs(&self) -> BTreeMap<u64, StateFile> {
        self.files().runs.clone()
    }

    /// This snapshot names these runs.
    pub(crate) fn names(&self, runs: BTreeMap<u64, StateFile>) {
        self.files().runs = runs;
    }

    /// The snapshot's file is there. Returns all files that make up the state now, in order.
    pub(crate) fn written(mut self, is_base: bool, file: StateFile) -> Vec<StateFile> {
        self.is_written = true;
        let mut files = self.files();
        if is_base {
            files.written.clear();
        }
        files.written.push(file);
        files.last = self.number;
        files.written.clone()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if !self.is_written {
            self.files().is_broken = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn file(name: u64, bytes: u64) -> StateFile {
        StateFile {
            name: name.to_string(),
            shared: true,
            bytes,
            crc: 0,
            key_groups: None,
            digest: None,
            inline: None,
            packed: None,
        }
    }

    #[test]
    fn compaction_is_worthwhile_for_a_large_state_that_changes_slowly() {
        // The newest delta of a base with ten million entries: its entries, how many of them are new, and its seconds.
        let rows = [
            (100_000, 0, 1, true),
            (300_000, 0, 1, false),
            (2_000_000, 0, 60, false),
            (2_000_000, 2_000_000, 60, true),
        ];
        for (entries, new_keys, seconds, expected) in rows {
            let written = vec![file(1, 100_000_000), file(2, 10 * entries)];
            let mut files = Files { written, can_compact: true, ..Files::default() };
            let base = Measured { at: Instant::now(), is_base: true, live_entries: 10_000_000 };
            files.rate.update(base, 100_000_000, base.live_entries);
            let (at, live_entries) = (base.at + Duration::from_secs(seconds), base.live_entries + new_keys);
            files.rate.update(Measured { at, is_base: false, live_entries }, 10 * entries, entries);
            assert_eq!(files.is_worth_compacting(), expected, "{entries} entries in {seconds} s");
        }
    }

    fn take(lineage: &Arc<Lineage>) -> (bool, Link) {
        let (freeze, link) = lineage.link(SnapshotKind::Checkpoint);
        (freeze == Freeze::Base, link.unwrap())
    }

    /// Takes a snapshot of so many bytes; returns its files when they are a new base, and their number.
    fn write(lineage: &Arc<Lineage>, bytes: u64) -> (bool, usize) {
        let (is_base, link) = take(lineage);
        link.check(is_base).unwrap();
        let number = link.number;
        (is_base, link.written(is_base, file(number, bytes)).len())
    }

    #[test]
    fn changes_are_built_on_a_base_until_they_are_half_of_it() {
        let lineage = Arc::new(Lineage::default());
        let sizes = [100, 20, 30, 1, 100, 51, 100];
        let expected = [(true, 1), (false, 2), (false, 3), (false, 4), (true, 1), (false, 2), (true, 1)];
        assert_eq!(sizes.map(|bytes| write(&lineage, bytes)), expected);
    }

    #[test]
    fn a_larger_base_has_more_files_on_top() {
        let lineage = Arc::new(Lineage::default());
        for (bytes, files) in [(100, 10), (320 << 20, 20), (1 << 40, 64), (100, 10)] {
            assert_eq!(write(&lineage, bytes), (true, 1));
            assert!((2..=files).all(|count| write(&lineage, 0) == (false, count)));
        }
    }

    #[test]
    fn nothing_is_built_on_a_snapshot_that_was_not_written() {
        let lineage = Arc::new(Lineage::default());
        assert_eq!(write(&lineage, 100), (true, 1));
        let (lost, later) = (take(&lineage), take(&lineage));
        assert!(!lost.0 && !later.0);
        drop(lost.1);
        assert!(later.1.check(false).is_err());
        drop(later.1);
        assert_eq!(write(&lineage, 100), (true, 1));
        assert_eq!(write(&lineage, 10), (false, 2));
        // Tables that have everything need nothing before it.
        let (lost, later) = (take(&lineage), take(&lineage));
        drop(lost.1);
        later.1.check(true).unwrap();
        assert_eq!(later.1.written(true, file(9, 50)).len(), 1);
    }

    #[test]
    fn savepoints_have_no_place_in_it() {
        let lineage = Arc::new(Lineage::default());
        for kind in [SnapshotKind::Savepoint, SnapshotKind::Suspend { drain: false }] {
            let (freeze, link) = lineage.link(kind);
            assert!(freeze == Freeze::Whole && link.is_none());
        }
        assert_eq!(write(&lineage, 1), (true, 1));
    }

    #[test]
    fn a_full_checkpoint_is_a_base_though_changes_would_do() {
        let lineage = Arc::new(Lineage::default());
        assert_eq!([write(&lineage, 100), write(&lineage, 1)], [(true, 1), (false, 2)]);
        let (freeze, link) = lineage.link(SnapshotKind::FullCheckpoint);
        assert!(freeze == Freeze::Base);
        assert_eq!(link.unwrap().written(true, file(3, 100)).len(), 1);
        assert_eq!(write(&lineage, 1), (false, 2));
    }

    proptest! {
        /// What lets the leader delete files by looking: whatever comes to nothing meanwhile, a checkpoint after a completed one names no
        /// file of that one's number or a lower one that it did not name.
        #[test]
        fn no_file_is_named_again_that_a_checkpoint_has_left_out(
            // What becomes of each: lost, written, or completed; and its bytes.
            outcomes in prop::collection::vec((0u8..8, 0u64..100, any::<bool>()), 1..400),
        ) {
            let lineage = Arc::new(Lineage::default());
            let mut completed = (0, Vec::new());
            let mut waiting = Vec::new();
            for (number, (outcome, bytes, waits)) in (1u64..).zip(outcomes) {
                waiting.push((number, outcome, bytes, take(&lineage)));
                if waits {
                    continue;
                }
                for (number, outcome, bytes, (is_base, link)) in waiting.drain(..) {
                    if outcome == 0 || link.check(is_base).is_err() {
                        continue;
                    }
                    let files = link.written(is_base, file(number, bytes));
                    let numbers: Vec<u64> = files.iter().map(|file| file.name.parse().unwrap()).collect();
                    prop_assert!(numbers.iter().all(|n| *n > completed.0 || completed.1.contains(n)));
                    if outcome > 2 {
                        completed = (number, numbers);
                    }
                }
            }
        }
    }
}
