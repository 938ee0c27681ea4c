//! A table from key to value: the part of a keyed state that is in memory.
//!
//! A Swiss table (hashbrown) with a quick hash (foldhash), asked once per record. A probe reads a cache line of control bytes and a
//! cache line of entries. A large table prefetches the entries of a whole batch.
//!
//! Key groups exist only in routing and in files, whose writer asks each key for its group. `docs/design/checkpoints.md` compares other
//! shapes of a table. How a table is written to a file while it changes is in `sweep.rs`.
//!
//! The hash that places a key here is not the one that chose its subtask: within a subtask that one's bits are no longer
//! even.

use std::borrow::Borrow;
use std::hash::BuildHasher;
use std::mem::needs_drop;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table::{Entry, OccupiedEntry};
use perennial_types::{Key, Record};

use crate::background::drop_aside;
use crate::entries::{Entries, Outlet};
use crate::memory::{CACHE_LINE, Progress, TableMemory, prefetch};
use crate::sweep::{Change, Marks, full_buckets};
use crate::{Freeze, Frozen, KeySelector};

/// A table whose entries together have fewer bytes stays in the cache of a core.
const PREFETCHED_BYTES_MIN: usize = 1 << 20;

/// The same if values own heap memory, which competes for that cache.
const PREFETCHED_BYTES_MIN_WITH_HEAP: usize = 128 << 10;

/// A value per key, in memory.
pub struct KeyedTable<K, V> {
    hasher: RandomState,
    entries: HashTable<(K, V), TableMemory>,
    /// While a sweep runs, and as long as a delta may follow.
    marks: Option<Box<Marks>>,
}

impl<K: Key, V: Record> Default for KeyedTable<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Key, V: Record> KeyedTable<K, V> {
    /// An empty table.
    #[inline(never)]
    pub fn new() -> Self {
        Self { hasher: RandomState::default(), entries: HashTable::new_in(TableMemory::default()), marks: None }
    }

    /// Memory of a bucket, with its control byte.
    pub(crate) const BUCKET_BYTES: usize = size_of::<(K, V)>() + 1;

    /// An empty table with room for so many entries.
    #[inline(never)]
    pub(crate) fn with_capacity(entries: usize) -> Self {
        Self { entries: HashTable::with_capacity_in(entries, TableMemory::default()), ..Self::new() }
    }

    /// Makes the table that takes the place of this one. Both hash alike, so entries that move in the order of their buckets arrive in order.
    pub(crate) fn successor(
        &self,
        entries: usize,
        progress: Arc<Progress>,
    ) -> impl FnOnce() -> Self + Send + use<K, V> {
        let hasher = self.hasher.clone();
        move || Self { hasher, entries: HashTable::with_capacity_in(entries, TableMemory(Some(progress))), marks: None }
    }

    /// Memory of a table with room for so many entries.
    pub(crate) fn bytes_for(entries: usize) -> u64 {
        table_bytes(entries, Self::BUCKET_BYTES)
    }

    /// Its memory, if each entry owns so many bytes beside its bucket.
    pub(crate) fn bytes(&self, owned_bytes: u64) -> u64 {
        (self.entries.num_buckets() * Self::BUCKET_BYTES) as u64 + self.len() as u64 * owned_bytes
    }

    /// Whether it is as large as a new table for so many entries.
    pub(crate) fn suits(&self, entries: usize) -> bool {
        self.bytes(0) == Self::bytes_for(entries)
    }

    /// Entries that may come before it has to grow.
    pub(crate) fn room(&self) -> usize {
        self.entries.capacity() - self.entries.len()
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Number of entries for which there is room.
    pub fn capacity(&self) -> usize {
        self.entries.capacity()
    }

    /// Makes room for so many more entries.
    #[inline(never)]
    pub fn reserve(&mut self, entries: usize) {
        if self.entries.capacity() - self.entries.len() < entries {
            self.before_rehash(entries);
        }
        let Self { hasher, entries: table, .. } = self;
        table.reserve(entries, entry_hasher(hasher));
    }

    /// Removes all entries and keeps their room.
    #[inline(never)]
    pub fn clear(&mut self) {
        self.forget_buckets();
        self.entries.clear();
    }

    /// Gives up all entries, because the job has ended. Many values that own memory are freed on a thread of their own: nobody has to wait for that,
    /// and a process that ends does not go on with it.
    #[inline(never)]
    pub fn retire(&mut self) {
        self.marks = None;
        let entries = std::mem::replace(&mut self.entries, HashTable::new_in(TableMemory::default()));
        if needs_drop::<(K, V)>() {
            drop_aside(entries.len(), entries);
        }
    }

    /// Has the processor load the first buckets of these records' keys, so that their cache misses overlap.
    ///
    /// The selector is called once more for this, and may parse or copy texts. So keys that own memory are left out. Records that own memory
    /// are left out unless many of their keys are new, because a new key is certain to miss the caches.
    #[inline]
    pub(crate) fn prefetch<T, S: KeySelector<T, Key = K>>(&self, batch: &[T], selector: &S, has_new_keys: bool) {
        let is_dear = !S::IS_CHEAP && (needs_drop::<K>() || needs_drop::<T>() && !has_new_keys);
        let bytes_min = if needs_drop::<V>() { PREFETCHED_BYTES_MIN_WITH_HEAP } else { PREFETCHED_BYTES_MIN };
        if is_dear || self.len() * Self::BUCKET_BYTES < bytes_min {
            return;
        }
        let Some(addresses) = self.addresses() else { return };
        let all = batch.iter().map(|record| addresses(self.hasher.hash_one(selector.key(record).borrow())));
        if S::IS_CHEAP {
            return all.for_each(|(bucket, control)| {
                prefetch(control);
                (0..size_of::<(K, V)>()).step_by(CACHE_LINE).for_each(|at| prefetch(bucket.wrapping_byte_add(at)));
                prefetch(bucket.wrapping_add(1).wrapping_byte_sub(1));
            });
        }
        if !has_new_keys {
            return all.for_each(|(bucket, _)| prefetch(bucket));
        }
        for (bucket, control) in all {
            prefetch(control);
            prefetch(bucket);
            // A new entry takes the first free bucket, which is often in the next cache line.
            prefetch(bucket.wrapping_byte_sub(CACHE_LINE.max(size_of::<(K, V)>())));
            // A wide entry usually ends in another cache line.
            if size_of::<(K, V)>() > CACHE_LINE / 2 {
                prefetch(bucket.wrapping_add(1).wrapping_byte_sub(1));
            }
        }
    }

    /// Prefetches the entries of these records' keys, and has `prefetch_heap` do the same for the memory that their values own.
    #[inline(never)]
    pub(crate) fn prefetch_values<T, S: KeySelector<T, Key = K>>(
        &self,
        records: &[T],
        selector: &S,
        prefetch_heap: fn(&V),
    ) {
        if self.len() * Self::BUCKET_BYTES >= PREFETCHED_BYTES_MIN {
            self.prefetch(records, selector, false);
            records.iter().filter_map(|record| self.get(selector.key(record).borrow())).for_each(prefetch_heap);
        }
    }

    /// Gives the addresses of the bucket at which the search for a hash begins, and of its control byte. hashbrown lays its buckets out from
    /// the highest address down, and its control bytes from there up.
    #[inline]
    fn addresses(&self) -> Option<impl Fn(u64) -> (*const (K, V), *const u8)> {
        let used = self.entries.iter_buckets().next()?;
        let (first, mask) = (std::ptr::from_ref(self.bucket(used)?).wrapping_add(used), self.bucket_count() - 1);
        let controls = first.wrapping_add(1).cast::<u8>();
        Some(move |hash| (first.wrapping_sub(hash as usize & mask), controls.wrapping_add(hash as usize & mask)))
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.entries.find(self.hasher.hash_one(key), has_key(key)).map(|(_, value)| value)
    }

    /// The value of a key, to be changed in place.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let Self { hasher, entries, marks } = self;
        let entry = entries.find_entry(hasher.hash_one(key), has_key(key)).ok()?;
        mark(marks, &entry, false);
        Some(&mut entry.into_mut().1)
    }

    /// The value of a key, made with `init` when there is none.
    pub fn get_or_insert_with(&mut self, key: &K, init: impl FnOnce() -> V) -> &mut V {
        self.before_entry();
        let Self { hasher, entries, marks } = self;
        let (entry, fresh) = match entries.entry(hasher.hash_one(key), has_key(key), entry_hasher(hasher)) {
            Entry::Occupied(entry) => (entry, false),
            Entry::Vacant(vacant) => (vacant.insert((key.clone(), init())), true),
        };
        mark(marks, &entry, fresh);
        &mut entry.into_mut().1
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        self.insert_as(key, value, Change::Created);
    }

    /// Sets the value of a key. `change` counts if the table does not have the key.
    #[inline(never)]
    pub(crate) fn insert_as(&mut self, key: K, value: V, change: Change) {
        self.before_entry();
        let Self { hasher, entries, marks } = self;
        let hash = hasher.hash_one(&key);
        match entries.entry(hash, has_key(&key), entry_hasher(hasher)) {
            Entry::Occupied(mut entry) => {
                mark(marks, &entry, false);
                entry.get_mut().1 = value;
            }
            Entry::Vacant(vacant) => {
                let bucket = vacant.insert((key, value)).bucket_index();
                marks.iter_mut().for_each(|marks| marks.arrives(bucket, change));
            }
        }
    }

    /// Removes a key and gives its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.remove_entry(key).map(|(_, value)| value)
    }

    pub(crate) fn remove_entry(&mut self, key: &K) -> Option<(K, V)> {
        let (key, value, change) = self.take_entry(key)?;
        if matches!(change, Change::Unchanged | Change::Updated) {
            self.record_removal(&key);
        }
        Some((key, value))
    }

    /// Has the next delta say that a key is removed.
    pub(crate) fn record_removal(&mut self, key: &K) {
        let len = self.len();
        self.marks.iter_mut().for_each(|marks| marks.removes(key, len));
        self.drop_marks();
    }

    /// Takes an entry that moves to another table. No delta reports it as removed.
    pub(crate) fn take_entry(&mut self, key: &K) -> Option<(K, V, Change)> {
        let Self { hasher, entries, marks } = self;
        Some(take(marks, entries.find_entry(hasher.hash_one(key), has_key(key)).ok()?))
    }

    /// Moves the entries of so many buckets from `next` on to a table that has none of their keys. Returns whether buckets are left.
    pub(crate) fn move_to(&mut self, other: &mut Self, next: &mut usize, buckets: usize) -> bool {
        let Self { entries, marks, .. } = self;
        let end = entries.num_buckets().min(next.saturating_add(buckets));
        for bucket in std::mem::replace(next, end)..end {
            let Ok(entry) = entries.get_bucket_entry(bucket) else { continue };
            let (key, value, change) = take(marks, entry);
            other.insert_as(key, value, change);
        }
        end < entries.num_buckets()
    }

    /// Puts an empty table in the place of this one, which is returned. Its entries are to be [moved](Self::move_to) back.
    pub(crate) fn replace_with(&mut self, mut next: Self) -> Self {
        let tracked = self.marks.as_mut().filter(|marks| marks.deltas);
        next.marks = tracked.map(|marks| Box::new(marks.successor::<K>(next.bucket_count())));
        std::mem::replace(self, next)
    }

    /// Has all entries count as changed. A sweep continues.
    pub(crate) fn forget_changes(&mut self) {
        self.marks.iter_mut().for_each(|marks| marks.deltas = false);
        self.drop_marks();
    }

    /// Has the next snapshot of an empty table be a delta.
    pub(crate) fn track_changes(&mut self) {
        self.marks = Some(Box::new(Marks::unchanged::<K>(self.bucket_count(), true)));
    }

    /// At least the number of entries and tombstones of the next delta, if there can be one.
    pub(crate) fn changed(&self) -> Option<usize> {
        self.marks.as_ref()?.changed()
    }

    /// Whether the last snapshot is known to have the entry of a bucket.
    pub(crate) fn is_unchanged(&self, bucket: usize) -> bool {
        self.marks.as_ref().is_some_and(|marks| marks.is_unchanged(bucket))
    }

    /// Number of buckets: a power of two.
    pub(crate) fn bucket_count(&self) -> usize {
        self.entries.num_buckets()
    }

    /// The entry of a bucket.
    pub(crate) fn bucket(&self, bucket: usize) -> Option<&(K, V)> {
        self.entries.get_bucket(bucket)
    }

    /// The bucket that holds a key.
    pub(crate) fn bucket_of(&self, key: &K) -> Option<usize> {
        self.entries.find_bucket_index(self.hasher.hash_one(key), has_key(key))
    }

    /// All entries, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, value)| (key, value))
    }

    /// Hands out the entries from bucket `next` on, until `each` breaks. Leaves `next` behind the last entry that was handed out.
    pub(crate) fn visit<E>(
        &self,
        next: &mut usize,
        each: &mut impl FnMut(&K, &V) -> Result<ControlFlow<()>, E>,
    ) -> Result<ControlFlow<()>, E> {
        while *next < self.entries.num_buckets() {
            let first = *next;
            // A branch for each bucket would be mispredicted half of the time.
            let mut full = full_buckets(&self.entries, first);
            while full != 0 {
                let bucket = first + full.trailing_zeros() as usize;
                full &= full - 1;
                if let Some((key, value)) = self.entries.get_bucket(bucket)
                    && each(key, value)?.is_break()
                {
                    *next = bucket + 1;
                    return Ok(ControlFlow::Break(()));
                }
            }
            *next = first + 64;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The entry of a record's key, made with `init` when there is none: key, value, and whether it was made.
    ///
    /// The key is cloned out of the record only when it is new.
    #[inline(always)]
    pub fn entry<T, S: KeySelector<T, Key = K>>(
        &mut self,
        record: &T,
        selector: &S,
        init: impl FnOnce(&T) -> V,
    ) -> (&K, &mut V, bool) {
        self.before_entry();
        let Self { hasher, entries, marks } = self;
        let key = selector.key(record);
        let hash = hasher.hash_one(key.borrow());
        let (entry, fresh) = match entries.entry(hash, |(other, _)| other == key.borrow(), entry_hasher(hasher)) {
            Entry::Occupied(entry) => (entry, false),
            Entry::Vacant(vacant) => (vacant.insert((S::into_key(key), init(record))), true),
        };
        mark(marks, &entry, fresh);
        let (key, value) = entry.into_mut();
        (key, value, fresh)
    }

    /// Freezes what the table holds now, or what has changed: what is written afterwards is not in it.
    ///
    /// The entries come out while the table is [swept](Self::sweep); a sweep that still runs is brought to its end first. Takes
    /// as long as a piece of a sweep, and a bit of memory per bucket.
    #[inline(never)]
    pub fn freeze(&mut self, how: Freeze) -> Frozen {
        let frozen = self.start_sweep(how, Outlet::for_run::<K, V>());
        self.step();
        frozen
    }

    /// The same, unless it would be an empty delta. Adds about the number of its entries to `count`.
    pub(crate) fn freeze_counted(&mut self, how: Freeze, count: &mut usize) -> Option<Frozen> {
        let changed = self.changed().filter(|_| how == Freeze::Delta);
        *count += changed.unwrap_or(self.len());
        (changed != Some(0)).then(|| self.freeze(how))
    }

    /// Freezes all entries for a state file, and adds them to those of other tables. `part` comes before each value.
    pub(crate) fn freeze_unsorted(&mut self, how: Freeze, part: Option<i64>, all: &mut Entries) {
        all.append(self.start_sweep(how, Outlet::for_state_file(all.layout(), part)).entries);
        // A state may have many parts.
        if part.is_none() {
            self.step();
        }
    }

    #[inline(never)]
    fn start_sweep(&mut self, how: Freeze, outlet: (Outlet, Entries)) -> Frozen {
        self.finish_sweep();
        let before = self.marks.take().map(|marks| *marks);
        let (marks, frozen) = Marks::freeze::<K>(self.entries.num_buckets(), how, before, outlet);
        self.marks = Some(Box::new(marks));
        frozen
    }

    /// Encodes all that is left of what was frozen last.
    pub(crate) fn finish_sweep(&mut self) {
        while self.step() {}
    }

    /// Whether a delta would have the changes alone.
    pub(crate) fn knows_changes(&self) -> bool {
        self.marks.as_ref().is_some_and(|marks| marks.deltas)
    }

    /// Whether something is left of what was frozen last.
    pub fn is_swept(&self) -> bool {
        self.marks.as_ref().is_some_and(|marks| marks.is_swept())
    }

    /// Goes on with what was frozen until there is nothing left, or this time has come. Returns whether there is something left.
    ///
    /// Looks at the clock every thousand buckets.
    #[inline(never)]
    pub fn sweep(&mut self, until: Instant) -> bool {
        while self.step() {
            if Instant::now() >= until {
                return true;
            }
        }
        false
    }

    #[inline(never)]
    fn step(&mut self) -> bool {
        let Some(marks) = &mut self.marks else { return false };
        let more = marks.step(&self.entries);
        self.drop_marks();
        more
    }

    fn drop_marks(&mut self) {
        if self.marks.is_some() {
            Marks::drop_if_unneeded(&mut self.marks);
        }
    }

    /// To be called before an entry is looked for that may be made: hashbrown makes room for it first.
    #[inline(always)]
    fn before_entry(&mut self) {
        if self.marks.is_some() && self.entries.len() == self.entries.capacity() {
            self.before_rehash(1);
        }
    }

    /// hashbrown is about to make room for so many more entries, and would move them without their marks.
    #[cold]
    #[inline(never)]
    fn before_rehash(&mut self, more: usize) {
        self.finish_sweep();
        if !self.knows_changes() {
            return self.forget_buckets();
        }
        let entries = (self.len() + more).max(2 * self.len()).max(self.bucket_count() / 8 * 7);
        let mut previous = self.replace_with(Self { hasher: self.hasher.clone(), ..Self::with_capacity(entries) });
        previous.move_to(self, &mut 0, usize::MAX);
    }

    /// Entries are about to get other buckets: what is known of buckets is used now or never.
    ///
    /// A sweep ends here, all of it at once. Growing a table takes longer than that.
    #[cold]
    #[inline(never)]
    pub(crate) fn forget_buckets(&mut self) {
        self.finish_sweep();
        self.marks = None;
    }
}

/// Memory of a table for so many entries, with buckets of this size.
pub(crate) fn table_bytes(entries: usize, bucket_bytes: usize) -> u64 {
    let buckets = (entries as u64 / 7).saturating_mul(8).checked_next_power_of_two();
    buckets.unwrap_or(u64::MAX).saturating_mul(bucket_bytes as u64)
}

/// Hashes the key of an entry. Each closure has its own type, and hashbrown compiles its resizing again for each, so all callers share this one.
#[inline(always)]
fn entry_hasher<K: Key, V>(hasher: &RandomState) -> impl Fn(&(K, V)) -> u64 {
    move |(key, _)| hasher.hash_one(key)
}

/// Whether an entry has this key. Shared like [`entry_hasher`].
#[inline(always)]
fn has_key<K: Key, V>(key: &K) -> impl Fn(&(K, V)) -> bool {
    move |(other, _)| other == key
}

#[inline(always)]
fn take<K: Key, V: Record>(
    marks: &mut Option<Box<Marks>>,
    entry: OccupiedEntry<'_, (K, V), TableMemory>,
) -> (K, V, Change) {
    let change = marks.as_mut().map_or(Change::Unknown, |marks| marks.leaves(entry.bucket_index(), entry.get()));
    let ((key, value), _) = entry.remove();
    (key, value, change)
}

/// An entry is new, or is about to be written.
#[inline(always)]
fn mark<K: Key, V: Record>(
    marks: &mut Option<Box<Marks>>,
    entry: &OccupiedEntry<'_, (K, V), TableMemory>,
    fresh: bool,
) {
    match marks {
        None => {}
        Some(marks) if fresh => marks.made(entry.bucket_index()),
        Some(marks) => marks.writes(entry.bucket_index(), entry.get()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;
    use crate::{ByOwned, ByRef};

    proptest! {
        #![proptest_config(seeded(256))]

        /// Counting keys in the table and in a map of the standard library gives the same, record by record.
        #[test]
        fn a_table_counts_as_a_hash_map_does(keys in prop::collection::vec(0u32..500, 0..5_000)) {
            let mut table = KeyedTable::<u32, u64>::new();
            let mut model = HashMap::<u32, u64>::new();
            let selector = ByOwned::new(|key: &u32| *key);
            for record in &keys {
                let (key, value, fresh) = table.entry(record, &selector, |_| 0);
                *value += 1;
                prop_assert_eq!(fresh, !model.contains_key(record));
                let count = model.entry(*record).or_default();
                *count += 1;
                prop_assert_eq!((*key, *value), (*record, *count));
            }
            prop_assert_eq!(table.len(), model.len());
            let all: HashMap<u32, u64> = table.iter().map(|(key, value)| (*key, *value)).collect();
            prop_assert_eq!(all, model);
        }
    }

    #[test]
    fn entries_are_found_changed_and_removed_by_key() {
        let mut table = KeyedTable::<String, u64>::new();
        let key = "a".to_owned();
        assert!(table.get(&key).is_none() && table.get_mut(&key).is_none() && table.remove(&key).is_none());
        *table.get_or_insert_with(&key, || 1) += 1;
        *table.get_or_insert_with(&key, || 1) += 1;
        *table.get_mut(&key).unwrap() += 1;
        assert_eq!((table.get(&key), table.len()), (Some(&4), 1));
        assert_eq!(table.remove(&key), Some(4));
        assert!(table.is_empty());
        table.insert(key.clone(), 5);
        let room = table.capacity();
        table.clear();
        assert!(table.is_empty() && table.get(&key).is_none() && room > 0);
        assert_eq!(table.capacity(), room);
    }

    /// Prefetching relies on hashbrown's layout, which hashbrown does not promise.
    #[test]
    fn entries_lie_where_they_are_prefetched() {
        let table = filled(10_000);
        let addresses = table.addresses().unwrap();
        let is_there = |entry: &&(u16, u64)| std::ptr::eq(*entry, addresses(table.hasher.hash_one(entry.0)).0);
        assert!(table.entries.iter().filter(is_there).count() > table.len() / 10);
    }

    #[test]
    fn a_retired_table_is_empty_however_much_it_held() {
        for entries in [0, 10, 2 * crate::background::ASIDE_MIN] {
            let mut table = KeyedTable::<usize, String>::new();
            (0..entries).for_each(|key| table.insert(key, key.to_string()));
            let _frozen = table.freeze(Freeze::Base);
            table.retire();
            assert!(table.is_empty() && !table.is_swept());
        }
    }

    #[test]
    fn keys_can_lie_in_the_record_and_are_cloned_once() {
        let mut table = KeyedTable::<String, u64>::new();
        assert!(table.is_empty());
        let selector = ByRef::new(|record: &(String, u8)| &record.0);
        let fresh = (0..1_000).filter(|i| {
            let (_, value, fresh) = table.entry(&(format!("word {}", i % 7), 0), &selector, |_| 0);
            *value += 1;
            fresh
        });
        assert_eq!(fresh.count(), 7);
        assert_eq!(table.len(), 7);
        assert_eq!(table.iter().map(|(_, count)| count).sum::<u64>(), 1_000);
    }

    /// What a frozen table gives when its sweep is over: entries and removed keys.
    fn thaw(frozen: Frozen) -> (HashMap<u16, u64>, Vec<u16>) {
        let (mut entries, mut removed) = (HashMap::new(), Vec::new());
        let each = |mut entry: &[u8]| {
            let (key, value) = (u16::decode(&mut entry).unwrap(), u64::decode(&mut entry).unwrap());
            assert!(entry.is_empty() && entries.insert(key, value).is_none(), "key {key} comes once");
            Ok(())
        };
        frozen.entries.for_each(each).unwrap();
        let each = |mut key: &[u8]| {
            removed.push(u16::decode(&mut key).unwrap());
            Ok(())
        };
        frozen.removed.map(|keys| keys.for_each(each)).transpose().unwrap();
        (entries, removed)
    }

    /// A key that says nothing can be there or not, all the same.
    #[test]
    fn an_entry_without_bytes_is_an_entry() {
        let mut table = KeyedTable::<[u8; 0], ()>::new();
        table.insert([], ());
        let frozen = table.freeze(Freeze::Whole);
        while table.step() {}
        let mut count = 0;
        frozen
            .entries
            .for_each_piece(|piece| {
                count += piece.entries;
                Ok(())
            })
            .unwrap();
        assert_eq!(count, 1);
    }

    #[derive(Debug, Clone)]
    enum Op {
        /// Writes keys from one to another, in steps.
        Write {
            from: u16,
            count: u16,
            step: u16,
        },
        Insert(u16, u64),
        Remove {
            from: u16,
            count: u16,
        },
        /// Moves the entries of some buckets to another table.
        Move {
            from: u16,
        },
        Reserve(u16),
        Clear,
        Sweep,
        Freeze(Freeze),
    }

    fn ops() -> impl Strategy<Value = Vec<Op>> {
        let key = 0u16..20_000;
        let op = prop_oneof![
            8 => (key.clone(), 1u16..3_000, 1u16..4).prop_map(|(from, count, step)| Op::Write { from, count, step }),
            4 => (key.clone(), any::<u64>()).prop_map(|(key, value)| Op::Insert(key, value)),
            4 => (key, 1u16..2_000).prop_map(|(from, count)| Op::Remove { from, count }),
            1 => (0u16..4_000).prop_map(|from| Op::Move { from }),
            1 => (0u16..30_000).prop_map(Op::Reserve),
            1 => Just(Op::Clear),
            8 => Just(Op::Sweep),
            3 => Just(Op::Freeze(Freeze::Delta)),
            2 => Just(Op::Freeze(Freeze::Base)),
            1 => Just(Op::Freeze(Freeze::Whole)),
        ];
        prop::collection::vec(op, 1..60)
    }

    proptest! {
        #![proptest_config(seeded(200))]

        /// However writes, removals and growth meet a sweep: what comes out is what there was at the barrier, and a base with its
        /// deltas is the table, each time.
        #[test]
        #[ignore = "slow: takes several CPU-seconds"]
        fn what_is_frozen_is_what_there_was(ops in ops()) {
            let mut table = KeyedTable::<u16, u64>::new();
            let mut model = HashMap::<u16, u64>::new();
            let mut frozen: Vec<(Freeze, Frozen, HashMap<u16, u64>)> = Vec::new();
            let selector = ByOwned::new(|key: &u16| *key);
            for (n, op) in (0u64..).zip(ops) {
                match op {
                    Op::Write { from, count, step } => for i in 0..count {
                        let key = from.wrapping_add(i * step);
                        let value = table.entry(&key, &selector, |_| 0).1;
                        *value += n;
                        let expected = model.entry(key).or_insert(0);
                        *expected += n;
                        prop_assert_eq!(*value, *expected);
                    },
                    Op::Insert(key, value) => {
                        table.insert(key, value);
                        model.insert(key, value);
                        *table.get_or_insert_with(&key, || 0) += 1;
                        *table.get_mut(&key).unwrap() += 1;
                        *model.get_mut(&key).unwrap() += 2;
                    }
                    Op::Remove { from, count } => for key in from..from.saturating_add(count) {
                        prop_assert_eq!(table.remove(&key), model.remove(&key));
                    },
                    Op::Move { from } => {
                        let mut other = KeyedTable::new();
                        table.move_to(&mut other, &mut from.into(), 500);
                        prop_assert!(other.iter().all(|(key, value)| model.remove(key) == Some(*value)));
                        // A move is no removal by itself.
                        other.iter().for_each(|(key, _)| table.record_removal(key));
                    }
                    Op::Reserve(count) => table.reserve(count.into()),
                    Op::Clear => {
                        table.clear();
                        model.clear();
                    }
                    // A time that is over: one step.
                    Op::Sweep => drop(table.sweep(Instant::now())),
                    Op::Freeze(how) => frozen.push((how, table.freeze(how), model.clone())),
                }
            }
            let later = Instant::now() + std::time::Duration::from_secs(3600);
            prop_assert!(!table.sweep(later));
            let mut chain = HashMap::new();
            for (how, frozen, expected) in frozen {
                let base = frozen.base;
                prop_assert!(base || how == Freeze::Delta);
                let (entries, removed) = thaw(frozen);
                if base {
                    prop_assert!(removed.is_empty());
                    prop_assert_eq!(&entries, &expected);
                    chain = entries;
                } else {
                    chain.retain(|key, _| !removed.contains(key));
                    chain.extend(entries);
                    prop_assert_eq!(&chain, &expected);
                }
            }
            let all: HashMap<u16, u64> = table.iter().map(|(key, value)| (*key, *value)).collect();
            prop_assert_eq!(all, model);
        }
    }

    fn filled(keys: u16) -> KeyedTable<u16, u64> {
        let mut table = KeyedTable::new();
        table.reserve(30_000);
        (0..keys).for_each(|key| table.insert(key, 1));
        table
    }

    #[test]
    fn a_delta_has_what_changed_and_nothing_else() {
        let mut table = filled(10_000);
        let frozen = [
            table.freeze(Freeze::Delta),
            {
                (0..10).for_each(|key| *table.get_mut(&key).unwrap() += 1);
                (20_000..20_010).for_each(|key| table.insert(key, 1));
                // These were nowhere before and are nowhere after.
                (20_005..20_010).for_each(|key| assert!(table.remove(&key).is_some()));
                (5..8).for_each(|key| assert!(table.remove(&key).is_some()));
                table.insert(7, 9);
                assert!(table.get(&3).is_some() && table.get_mut(&30_000).is_none());
                table.freeze(Freeze::Delta)
            },
            table.freeze(Freeze::Delta),
        ];
        while table.sweep(Instant::now()) {}
        let [base, delta, nothing] = frozen;
        assert!(base.base && !delta.base && !nothing.base);
        assert_eq!(thaw(base).0.len(), 10_000);
        let (entries, mut removed) = thaw(delta);
        let expected = [0, 1, 2, 3, 4, 8, 9].map(|key| (key, 2)).into_iter().chain([(7, 9)]);
        assert_eq!(entries, expected.chain((20_000..20_005).map(|key| (key, 1))).collect());
        removed.sort_unstable();
        assert_eq!(removed, [5, 6, 7]);
        assert_eq!(thaw(nothing), (HashMap::new(), Vec::new()));
    }

    /// A savepoint is nobody's base, and what a checkpoint never said cannot be built upon.
    #[test]
    fn after_a_whole_snapshot_a_delta_is_a_base() {
        let mut table = filled(100);
        let hows = [Freeze::Base, Freeze::Whole, Freeze::Delta, Freeze::Delta, Freeze::Base];
        assert_eq!(hows.map(|how| table.freeze(how).base), [true, true, true, false, true]);
    }

    /// Marks that would take more than the table are given up.
    #[test]
    fn a_table_that_loses_more_than_it_has_makes_a_base() {
        let mut table = filled(30_000);
        table.freeze(Freeze::Base);
        while table.sweep(Instant::now()) {}
        assert!((0..20_000).all(|key| table.remove(&key).is_some()));
        assert!(table.marks.is_none());
        assert!(table.freeze(Freeze::Delta).base);
    }

    #[test]
    fn a_table_that_is_dropped_in_a_sweep_leaves_an_error() {
        let mut table = filled(30_000);
        let frozen = table.freeze(Freeze::Whole);
        drop(table);
        assert!(frozen.entries.for_each(|_| Ok(())).is_err());
    }
}
