//! Keys by the time at which something is due for them, however many there are.
//!
//! A queue holds hints. The truth is in a store, and whoever takes a key from the queue looks there first.
//!
//! A snapshot writes the new entries as a file, and names all files with the positions of their cursors. A restore reads one block of each.

mod files;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use perennial_types::heap::owned_by;
use perennial_types::{Key, Record};

use crate::background::{Background, Patience};
use crate::budget::Account;
use crate::entries::EntryLayout;
use crate::purge::release_freed;
use crate::run::{Flush, FrozenRuns};
use crate::store::decode;
use crate::{Frozen, KeyedStore, Run, StateFileError, StateHome};
use files::{Files, Origin, Writer};

/// Stale entries from which on a queue is worth making anew, if they are more than half of it.
const STALE_MIN: usize = 1024;

/// Entries after which a queue looks at its budget.
const LOOK_EVERY: usize = 256;

/// Keys whose heap memory is taken for that of all.
const SAMPLED_KEYS: usize = 16;

/// Memory of a time with its list, without the keys.
const TIME_BYTES: u64 = 96;

/// A list has room for so many keys at least.
const LIST_MIN: u64 = 4;

type Keys<K> = BTreeMap<i64, VecDeque<K>>;

/// Reports each time at which something is due for a value.
pub type DueTimes<'a, V> = &'a dyn Fn(&V, &mut dyn FnMut(i64));

/// When the entries in memory are written to a file.
#[derive(PartialEq, Eq)]
enum Evict {
    IfFull,
    Always,
}

/// Gives keys back in the order of their times, and those of one time in the order in which they came.
pub struct TimeQueue<K> {
    /// Its name in snapshots.
    name: String,
    newest: Keys<K>,
    in_memory: usize,
    evicted: Option<Evicted>,
    files: Files,
    len: usize,
    stale: usize,
    next_look: usize,
    account: Account,
}

/// Entries that are being written.
struct Evicted {
    first: i64,
    bytes: u64,
    origin: Origin,
    flush: Arc<Flush>,
    runs: Background<io::Result<Vec<Arc<Run>>>>,
}

impl<K: Key> TimeQueue<K> {
    /// An empty queue.
    fn new(name: &str, home: &StateHome) -> Self {
        Self {
            name: name.to_owned(),
            newest: Keys::new(),
            in_memory: 0,
            evicted: None,
            files: Files::new(EntryLayout::of::<K, ()>(), home.max_parallelism),
            len: 0,
            stale: 0,
            next_look: LOOK_EVERY,
            account: Account::open(home),
        }
    }

    /// The queue of a snapshot: its runs, oldest first, each with the number of its consumed entries.
    pub fn open(name: &str, home: &StateHome, runs: Vec<(Run, u64)>) -> Result<Self, StateFileError> {
        let mut queue = Self::new(name, home);
        for (run, consumed) in runs {
            queue.len += run.entries().saturating_sub(consumed) as usize;
            queue.files.push(Arc::new(run), consumed, Origin::Restore)?;
        }
        Ok(queue)
    }

    /// Reads a whole store for its queue. `times` tells each time at which something is due for a value.
    pub fn of<V: Record>(name: &str, store: &KeyedStore<K, V>, times: DueTimes<'_, V>) -> Result<Self, StateFileError> {
        let mut queue = Self::new(name, store.home());
        store.scan(|key, value| {
            times(value, &mut |time| queue.push(time, key));
            queue.tidy()
        })?;
        Ok(queue)
    }

    /// Adds the queue to the snapshot of its store, if that is in runs. A restore reads any other store whole.
    #[inline(never)]
    pub fn freeze(&mut self, state: &mut Frozen) -> Result<(), StateFileError> {
        // A file that a checkpoint omits is deleted from the storage, which would fail its download.
        if state.stores.is_empty() && !self.files.is_downloading() {
            return Ok(());
        }
        self.look(Evict::Always)?;
        let flushes = self.evicted.iter().map(|evicted| Arc::clone(&evicted.flush)).collect();
        let written = self.files.positions();
        // A restore can do without the queue, so a damaged file must not fail checkpoints.
        if written.iter().all(|(run, _)| run.check_usable().is_ok()) {
            state.queue_runs.push((self.name.clone(), FrozenRuns { written, flushes }));
        }
        Ok(())
    }

    /// Adds a key. It stays in memory until the next [`tidy`](Self::tidy) at least.
    pub fn push(&mut self, time: i64, key: &K) {
        self.newest.entry(time).or_default().push_back(key.clone());
        self.in_memory += 1;
        self.len += 1;
    }

    /// Number of entries, stale ones included.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Time of the first entry.
    pub fn first(&self) -> Option<i64> {
        let in_memory = self.newest.first_key_value().map(|(time, _)| *time);
        let evicted = self.evicted.as_ref().map(|evicted| evicted.first);
        [self.files.first(), evicted, in_memory].into_iter().flatten().min()
    }

    /// Takes the first entry, if it is due at `until`.
    pub fn pop(&mut self, until: i64) -> Result<Option<(i64, K)>, StateFileError> {
        let Some(time) = self.first().filter(|time| *time <= until) else { return Ok(None) };
        self.len -= 1;
        if self.evicted.as_ref().is_some_and(|evicted| evicted.first == time) {
            self.take_evicted(Patience::Endless)?;
        }
        if self.files.first() == Some(time) {
            self.next_look = self.next_look.saturating_sub(1);
            return self.files.pop(|time, key| Ok((time, decode::<K, i64, K>(key)?)))?.transpose();
        }
        let Some(mut keys) = self.newest.first_entry() else { return Ok(None) };
        let key = keys.get_mut().pop_front();
        if keys.get().is_empty() {
            keys.remove();
        }
        self.in_memory -= 1;
        Ok(key.map(|key| (time, key)))
    }

    /// An entry is out of date. Returns whether it is time to make the queue anew.
    pub fn has_one_more_stale(&mut self) -> bool {
        self.stale += 1;
        self.stale > STALE_MIN && self.stale * 2 > self.len
    }

    /// An entry that was out of date is taken.
    pub fn skipped(&mut self) {
        self.stale = self.stale.saturating_sub(1);
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::new(&self.name, &self.account.home);
    }

    /// Keeps to the budget.
    #[inline]
    pub fn tidy(&mut self) -> Result<(), StateFileError> {
        let has_changed = self.in_memory >= self.next_look || self.in_memory + 2 * LOOK_EVERY < self.next_look;
        if has_changed { self.look(Evict::IfFull) } else { Ok(()) }
    }

    fn look(&mut self, evict: Evict) -> Result<(), StateFileError> {
        let last_keys = self.newest.values().rev().flat_map(|keys| keys.iter().rev()).take(SAMPLED_KEYS);
        let key_bytes = owned_by(last_keys) / self.in_memory.clamp(1, SAMPLED_KEYS);
        // Lists have room to spare.
        let each = (size_of::<K>() * 3 / 2 + key_bytes) as u64;
        let per_time = TIME_BYTES + LIST_MIN * size_of::<K>() as u64;
        let bytes = self.in_memory as u64 * each + self.newest.len() as u64 * per_time;
        // As much again may be on its way to the disk. The files take some memory, too.
        let most = (self.account.share_at_once() / 2).saturating_sub(self.files.memory_bytes());
        let is_full = bytes > most.max(self.account.share() / 16) && self.in_memory >= LOOK_EVERY;
        let is_due = is_full || evict == Evict::Always;
        self.take_evicted(if is_due { Patience::Endless } else { Patience::NONE })?;
        self.files.merge(&self.account.home)?;
        let evicted = self.evicted.as_ref().map_or(0, |evicted| evicted.bytes);
        // Files that only snapshots need are not reported as spilled state.
        let disk_bytes = if self.account.has_spilled { self.files.disk_bytes() } else { 0 };
        self.account.set(bytes + evicted + self.files.memory_bytes(), disk_bytes);
        if let Some(first) = self.newest.keys().next().copied().filter(|_| is_due) {
            if is_full {
                self.account.spill();
            }
            let (keys, home) = (std::mem::take(&mut self.newest), self.account.home.clone());
            let flush = Flush::new(Box::new(move || Ok(vec![write(keys, &home).inspect(|_| release_freed(bytes))?])));
            let (effort, writer) = (if is_full { self.in_memory } else { usize::MAX }, Arc::clone(&flush));
            let runs = Background::start(effort, move || writer.finish()).map_err(StateFileError::Write)?;
            let origin = if is_full { Origin::Spill } else { Origin::Snapshot };
            self.evicted = Some(Evicted { first, bytes, origin, flush, runs });
            self.in_memory = 0;
        }
        self.next_look = self.in_memory + LOOK_EVERY;
        Ok(())
    }

    fn take_evicted(&mut self, patience: Patience) -> Result<(), StateFileError> {
        let Some(Evicted { origin, runs, .. }) = &mut self.evicted else { return Ok(()) };
        let Some(runs) = runs.take(patience) else { return Ok(()) };
        let origin = *origin;
        self.evicted = None;
        runs.map_err(StateFileError::Write)?.into_iter().try_for_each(|run| self.files.push(run, 0, origin))
    }
}

/// Frees the entries as it writes them.
fn write<K: Key>(keys: Keys<K>, home: &StateHome) -> io::Result<Run> {
    let (mut writer, mut bytes) = (Writer::new(home)?, Vec::new());
    for (time, key) in keys.into_iter().flat_map(|(time, keys)| keys.into_iter().map(move |key| (time, key))) {
        bytes.clear();
        key.encode(&mut bytes);
        writer.push(time, &bytes)?;
    }
    writer.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(seeded(20))]

        /// Keys are numbered as they come, so a sorted set has the same order.
        #[test]
        fn keys_come_by_time_and_then_as_they_came(
            budget in prop_oneof![Just(0), Just(200_000), Just(u64::MAX)],
            steps in prop::collection::vec((0u64..3000, 1u64..300, -100i64..200), 1..12),
        ) {
            let home = StateHome::alone(budget);
            let (mut queue, mut model, mut keys) = (TimeQueue::new("queue", &home), BTreeSet::new(), 0u64..);
            for (count, spread, until) in steps.into_iter().chain([(0, 1, i64::MAX)]) {
                for key in keys.by_ref().take(count as usize) {
                    let time = (key * 7919 % spread) as i64 - 100;
                    queue.push(time, &key);
                    queue.tidy().unwrap();
                    model.insert((time, key));
                }
                prop_assert!(budget > 0 || queue.in_memory <= 2 * LOOK_EVERY);
                while let Some(due) = queue.pop(until).unwrap() {
                    prop_assert_eq!(Some(due), model.pop_first());
                }
                prop_assert_eq!((queue.first(), queue.len()), (model.first().map(|(time, _)| *time), model.len()));
                prop_assert!(queue.first().is_none_or(|first| first > until));
            }
        }
    }

    /// Files are large enough here to be merged by another thread, while keys are taken from them.
    #[test]
    fn files_stay_few_and_their_merges_lose_no_key() {
        let home = StateHome::alone(0);
        let (mut queue, mut model, mut most) = (TimeQueue::new("queue", &home), BTreeSet::new(), 0);
        for key in 0..150_000u64 {
            let time = (key * 7919 % 1000) as i64;
            queue.push(time, &key);
            queue.tidy().unwrap();
            model.insert((time, key));
            if key % 3 == 0 {
                assert_eq!(queue.pop(i64::MAX).unwrap(), model.pop_first());
            }
            most = home.budget.used().max(most);
        }
        assert!(std::iter::from_fn(|| queue.pop(i64::MAX).unwrap()).eq(model));
        assert!(most < 18 << 20, "{most} bytes, and a buffer for each file would be 25 MiB");
    }
}
