//! Snapshots of a table while it goes on being written.
//!
//! At a barrier a table is frozen, not copied: a [`Sweep`] walks over its buckets, a piece at a time, between the batches of
//! the task that owns it. Whoever writes to an entry that the sweep has not reached yet encodes what it was first, and marks
//! its bucket, so that the sweep passes over it. So nothing is encoded twice, no entry is ever locked, and no pause is longer than a
//! piece:
//!
//! ```text
//! buckets   [ swept . . . . . | not yet . . m . . . m . m . ]      m: written since the barrier, its entry as it was at the
//!                             cursor                                 barrier is in the snapshot already, or it had none
//! ```
//! The same marks say what a delta has to hold: at the next barrier, the buckets that were written since this one. When a table
//! grows, each entry takes its [`Change`] to its new bucket, so the next snapshot is still a delta.

use hashbrown::HashTable;
use perennial_types::{Key, Record};

use crate::entries::{Entries, Outlet};
use crate::memory::TableMemory;
use crate::{EntryBuffer, Frozen};

/// Words of marks that a step of a sweep looks at: 1024 buckets.
const STEP_WORDS: usize = 16;

/// Encoded bytes after which a step is over early.
const STEP_BYTES: usize = 64 << 10;

/// Removed keys that are remembered for a delta in any case.
const REMOVED_MIN: usize = 1 << 14;

/// What a table is frozen for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freeze {
    /// All entries; nothing will be built on it.
    Whole,
    /// All entries, and deltas to it may follow.
    Base,
    /// What has changed since the last `Base` or `Delta`; all entries when the table does not know.
    Delta,
}

/// How an entry differs from the last snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Unchanged,
    Updated,
    /// The snapshot does not have its key, so a removal needs no tombstone.
    Created,
    /// Its table does not track changes.
    Unknown,
}

/// A bit per bucket.
#[derive(Default)]
struct Bits(Vec<u64>);

impl Bits {
    fn new(buckets: usize) -> Self {
        Self(vec![0; buckets.div_ceil(64)])
    }

    #[inline(always)]
    fn is_set(&self, bucket: usize) -> bool {
        self.word(bucket / 64) & (1 << (bucket % 64)) != 0
    }

    fn set(&mut self, bucket: usize) {
        if let Some(word) = self.0.get_mut(bucket / 64) {
            *word |= 1 << (bucket % 64);
        }
    }

    fn clear(&mut self, bucket: usize) {
        if let Some(word) = self.0.get_mut(bucket / 64) {
            *word &= !(1 << (bucket % 64));
        }
    }

    #[inline(always)]
    fn word(&self, at: usize) -> u64 {
        self.0.get(at).copied().unwrap_or(0)
    }
}

/// What is known of the buckets of a table since it was frozen. There is one as long as a sweep runs or a delta may follow.
pub(crate) struct Marks {
    /// Written since.
    written: Bits,
    /// Holds an entry that was made since. Empty when no delta will follow.
    born: Bits,
    /// Keys removed since that were there before.
    removed: EntryBuffer,
    /// Whether a delta may follow.
    pub(crate) deltas: bool,
    sweep: Option<Sweep>,
}

struct Sweep {
    /// Words of buckets that are done.
    cursor: usize,
    words: usize,
    /// The buckets it is about; none is all.
    wanted: Option<Bits>,
    outlet: Outlet,
}

impl Marks {
    /// Begins a sweep over a table of so many buckets; `before` is what was known of it.
    pub(crate) fn freeze<K: Key>(
        buckets: usize,
        how: Freeze,
        before: Option<Self>,
        (outlet, entries): (Outlet, Entries),
    ) -> (Self, Frozen) {
        let delta = before.filter(|before| how == Freeze::Delta && before.deltas);
        let base = delta.is_none();
        let (wanted, removed) = delta.map(|before| (before.written, before.removed.into())).unzip();
        let sweep = Some(Sweep { cursor: 0, words: buckets.div_ceil(64), wanted, outlet });
        (Self { sweep, ..Self::unchanged::<K>(buckets, how != Freeze::Whole) }, Frozen::new(base, entries, removed))
    }

    /// The marks of a table in which nothing has changed yet.
    pub(crate) fn unchanged<K: Key>(buckets: usize, deltas: bool) -> Self {
        let born = if deltas { Bits::new(buckets) } else { Bits::default() };
        Self { written: Bits::new(buckets), born, removed: EntryBuffer::new::<K, ()>(), deltas, sweep: None }
    }

    /// The marks of the empty table to which all entries will move. They take over the removed keys.
    pub(crate) fn successor<K: Key>(&mut self, buckets: usize) -> Self {
        let mut next = Self::unchanged::<K>(buckets, true);
        std::mem::swap(&mut next.removed, &mut self.removed);
        next
    }

    /// At least the number of entries and tombstones of the next delta, if there can be one.
    pub(crate) fn changed(&self) -> Option<usize> {
        let written = self.written.0.iter().filter(|word| **word != 0).map(|word| word.count_ones() as usize);
        self.deltas.then(|| written.sum::<usize>() + self.removed.len())
    }

    /// Whether the last snapshot is known to have the entry of a bucket.
    pub(crate) fn is_unchanged(&self, bucket: usize) -> bool {
        self.deltas && !self.written.is_set(bucket)
    }

    /// Whether a sweep goes on.
    pub(crate) fn is_swept(&self) -> bool {
        self.sweep.is_some()
    }

    /// Drops the marks of a table if no sweep runs and no delta may follow.
    pub(crate) fn drop_if_unneeded(marks: &mut Option<Box<Self>>) {
        marks.take_if(|marks| !marks.deltas && marks.sweep.is_none());
    }

    /// The entry of a bucket is about to be written.
    #[inline(always)]
    pub(crate) fn writes<K: Key, V: Record>(&mut self, bucket: usize, (key, value): &(K, V)) {
        // Whether it was written before is asked only while that decides something. The processor would guess, wrong for most keys once, and
        // notice when the entry has come from memory; until then it would not have asked for those of the next records.
        if self.sweep.is_none() {
            self.written.set(bucket);
        } else if !self.written.is_set(bucket) {
            self.first_write(bucket, key, value);
        }
    }

    #[inline(never)]
    fn first_write<K: Key, V: Record>(&mut self, bucket: usize, key: &K, value: &V) {
        self.written.set(bucket);
        let Some(sweep) = &mut self.sweep else { return };
        if bucket / 64 >= sweep.cursor && sweep.wanted.as_ref().is_none_or(|wanted| wanted.is_set(bucket)) {
            sweep.outlet.push(key, value);
        }
    }

    /// A bucket that was free has an entry now.
    pub(crate) fn made(&mut self, bucket: usize) {
        self.written.set(bucket);
        self.born.set(bucket);
    }

    /// A bucket that was free has an entry from elsewhere now.
    #[inline]
    pub(crate) fn arrives(&mut self, bucket: usize, change: Change) {
        self.deltas &= change != Change::Unknown;
        match change {
            Change::Created | Change::Unknown => self.made(bucket),
            // A sweep of all entries would encode it a second time.
            Change::Unchanged if self.sweep.as_ref().is_none_or(|sweep| sweep.wanted.is_some()) => {}
            Change::Unchanged | Change::Updated => self.written.set(bucket),
        }
    }

    /// The entry of a bucket is about to leave the table.
    pub(crate) fn leaves<K: Key, V: Record>(&mut self, bucket: usize, entry: &(K, V)) -> Change {
        let change = match self.deltas {
            false => Change::Unknown,
            true if self.born.is_set(bucket) => Change::Created,
            true if self.written.is_set(bucket) => Change::Updated,
            true => Change::Unchanged,
        };
        self.writes(bucket, entry);
        // An empty bucket adds nothing to a delta. With its mark, a table that grows would seem to have changed all its entries.
        self.written.clear(bucket);
        self.born.clear(bucket);
        change
    }

    /// A key that the last snapshot may have is removed from a table of `len` entries.
    pub(crate) fn removes<K: Key>(&mut self, key: &K, len: usize) {
        if self.deltas {
            self.removed.push(key, &());
            // A delta larger than all there is would be of no use.
            if self.removed.len() > len.max(REMOVED_MIN) {
                self.deltas = false;
                self.removed = EntryBuffer::new::<K, ()>();
            }
        }
    }

    /// Sweeps some buckets. Returns whether some are left.
    pub(crate) fn step<K: Key, V: Record>(&mut self, entries: &HashTable<(K, V), TableMemory>) -> bool {
        let Some(sweep) = &mut self.sweep else { return false };
        let until = sweep.words.min(sweep.cursor + STEP_WORDS);
        let mut bytes = 0;
        while sweep.cursor < until && bytes < STEP_BYTES {
            let word = sweep.cursor;
            let mut left = !self.written.word(word);
            if let Some(wanted) = &sweep.wanted {
                // All but those whose entries have left hold something.
                left &= wanted.word(word);
            } else if left != 0 {
                // Which of them hold something is found out first, without a branch for each: half of the guesses would be wrong.
                left &= full_buckets(entries, word * 64);
            }
            let at_most = left.count_ones() as usize;
            let buckets = std::iter::from_fn(|| {
                let bucket = word * 64 + left.trailing_zeros() as usize;
                left &= left.checked_sub(1)?;
                Some(bucket)
            });
            let found = buckets.filter_map(|bucket| entries.get_bucket(bucket));
            bytes += sweep.outlet.extend(at_most, found);
            sweep.cursor += 1;
        }
        if sweep.cursor < sweep.words {
            return true;
        }
        if let Some(sweep) = self.sweep.take() {
            sweep.outlet.end();
        }
        false
    }
}

/// A bit for each of the 64 buckets from `first` on that holds an entry.
#[inline(never)]
pub(crate) fn full_buckets<E>(entries: &HashTable<E, TableMemory>, first: usize) -> u64 {
    let mut bits = 0;
    for at in (0..64).rev() {
        bits = bits << 1 | u64::from(entries.get_bucket(first + at).is_some());
    }
    bits
}
