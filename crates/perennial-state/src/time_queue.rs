//! Keys by the time at which something is due for them, however many there are.
//!
//! A queue holds hints. The truth is in a store, and whoever takes a key from the queue looks there first. So no checkpoint has a queue: a
//! restore makes it anew.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use perennial_types::{Key, KeyGroupRange};

use crate::background::{Background, Patience};
use crate::budget::Account;
use crate::run::{Cursor, Entry, Rank, RunShape, RunWriter};
use crate::store::decode;
use crate::{Run, StateFileError, StateHome};

/// Stale entries from which on a queue is worth making anew, if they are more than half of it.
const STALE_MIN: usize = 1024;

/// Entries after which a queue looks at its budget.
const LOOK_EVERY: usize = 256;

/// Memory of a time with its list, and of a cursor.
const TIME_BYTES: u64 = 96;
const CURSOR_BYTES: u64 = 64 << 10;

/// Files of a queue are only read from front to back.
const SHAPE: RunShape = RunShape { block_bytes: 60 << 10, filter_bytes_max: 0 };

type Keys<K> = BTreeMap<i64, VecDeque<K>>;

/// Gives keys back in the order of their times, and those of one time in the order in which they came.
pub struct TimeQueue<K> {
    newest: Keys<K>,
    in_memory: usize,
    /// Entries that are being written, with the first of their times.
    evicted: Option<(i64, Background<io::Result<Run>>)>,
    /// Files by the time of their next entry, and then by their age.
    files: BTreeMap<(i64, u64), Cursor>,
    len: usize,
    stale: usize,
    next_look: usize,
    account: Account,
}

impl<K: Key> TimeQueue<K> {
    /// An empty queue.
    pub fn new(home: &StateHome) -> Self {
        let (newest, files, account) = (Keys::new(), BTreeMap::new(), Account::open(home));
        Self { newest, in_memory: 0, evicted: None, files, len: 0, stale: 0, next_look: LOOK_EVERY, account }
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
        let in_files = self.files.first_key_value().map(|((time, _), _)| *time);
        let in_memory = self.newest.first_key_value().map(|(time, _)| *time);
        [in_files, self.evicted.as_ref().map(|(time, _)| *time), in_memory].into_iter().flatten().min()
    }

    /// Takes the first entry, if it is due at `until`.
    pub fn pop(&mut self, until: i64) -> Result<Option<(i64, K)>, StateFileError> {
        let Some(time) = self.first().filter(|time| *time <= until) else { return Ok(None) };
        if self.evicted.as_ref().is_some_and(|(first, _)| *first == time) {
            self.take_evicted(Patience::Endless)?;
        }
        self.len -= 1;
        if let Some(file) = self.files.first_entry().filter(|file| file.key().0 == time) {
            let cursor = file.remove();
            let key = decode::<K, i64, K>(cursor.entry().key)?;
            self.read_on(cursor)?;
            return Ok(Some((time, key)));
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
        *self = Self::new(&self.account.home);
    }

    /// Keeps to the budget.
    #[inline]
    pub fn tidy(&mut self) -> Result<(), StateFileError> {
        let has_changed = self.in_memory >= self.next_look || self.in_memory + 2 * LOOK_EVERY < self.next_look;
        if has_changed { self.look() } else { Ok(()) }
    }

    fn look(&mut self) -> Result<(), StateFileError> {
        let mut key = Vec::new();
        if std::mem::needs_drop::<K>() {
            self.newest.last_key_value().and_then(|(_, keys)| keys.back()).inspect(|last| last.encode(&mut key));
        }
        // Lists have room to spare.
        let each = (size_of::<K>() * 3 / 2 + 2 * key.len()) as u64;
        let bytes = self.in_memory as u64 * each + self.newest.len() as u64 * TIME_BYTES;
        // As much again may be on its way to the disk.
        let is_full = 2 * bytes > self.account.share() && self.in_memory >= LOOK_EVERY;
        self.take_evicted(if is_full { Patience::Endless } else { Patience::None })?;
        let disk_bytes = self.files.values().map(|cursor| cursor.run().bytes()).sum();
        self.account.set(bytes + self.files.len() as u64 * CURSOR_BYTES, disk_bytes);
        if let Some(first) = self.newest.keys().next().copied().filter(|_| is_full) {
            self.account.spill();
            let (keys, home) = (std::mem::take(&mut self.newest), self.account.home.clone());
            let writing = Background::start(std::mem::take(&mut self.in_memory), move || write(&keys, home));
            self.evicted = Some((first, writing.map_err(StateFileError::Write)?));
        }
        self.next_look = self.in_memory + LOOK_EVERY;
        Ok(())
    }

    fn take_evicted(&mut self, patience: Patience) -> Result<(), StateFileError> {
        let Some(run) = self.evicted.as_ref().and_then(|(_, run)| run.take(patience)) else { return Ok(()) };
        self.evicted = None;
        self.read_on(Cursor::new(Arc::new(run.map_err(StateFileError::Write)?)))
    }

    /// Puts a file in its place by its next entry.
    fn read_on(&mut self, mut cursor: Cursor) -> Result<(), StateFileError> {
        if cursor.advance()? {
            let time = decode::<K, i64, i64>(cursor.entry().value.unwrap_or_default())?;
            self.files.insert((time, cursor.run().number()), cursor);
        }
        Ok(())
    }
}

/// Writes keys with their times as values. They are ranked by their order, all in the first key group.
fn write<K: Key>(keys: &Keys<K>, home: StateHome) -> io::Result<Run> {
    let home = StateHome { groups: KeyGroupRange { first: 0, last: 0 }, ..home };
    let (mut writer, mut bytes) = (RunWriter::new(&home, 0, SHAPE)?, Vec::new());
    for ((time, key), rank) in keys.iter().flat_map(|(time, keys)| keys.iter().map(move |key| (time, key))).zip(0..) {
        bytes.clear();
        key.encode(&mut bytes);
        writer.push(Entry { rank: Rank(rank), key: &bytes, value: Some(&time.to_le_bytes()) })?;
    }
    writer.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]

        /// Keys are numbered as they come, so a sorted set has the same order.
        #[test]
        fn keys_come_by_time_and_then_as_they_came(
            budget in prop_oneof![Just(0), Just(200_000), Just(u64::MAX)],
            steps in prop::collection::vec((0u64..3000, 1u64..300, -100i64..200), 1..12),
        ) {
            let home = StateHome::alone(budget);
            let (mut queue, mut model, mut keys) = (TimeQueue::new(&home), BTreeSet::new(), 0u64..);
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
}
