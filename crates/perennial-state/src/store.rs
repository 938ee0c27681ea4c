//! One keyed state of one operator in one subtask, of any size.
//!
//! Records always meet a single [`KeyedTable`]. Before a batch, [`KeyedStore::begin`] brings its keys there from wherever else they are:
//!
//! ```text
//! whole     [ table ]                            nothing to bring
//! growing   [ table ] ◄── [ smaller table ]      the rest moves over in pieces, so that no record waits for all of it
//! spilled   [ table ] ◄── [ old ] ◄── runs       once the budget does not let the table grow: spilled.rs
//! loading   [ table ] ◄── runs                   restored state that fits into memory, until all of it is there: loading.rs
//! ```
//! In each case the store has one list of runs, to which snapshots add their changes: snapshot.rs.

mod garbage;
mod generation;
mod loading;
mod next_table;
mod peek;
mod runs;
mod scan;
mod sizes;
mod snapshot;
mod spilled;
#[cfg(test)]
mod tests;

use std::borrow::Borrow;
use std::mem::needs_drop;
use std::time::Instant;

use perennial_types::{Key, Record, murmur};

use crate::background::drop_aside;
use crate::budget::Account;
use crate::sweep::Change;
use crate::{KeySelector, KeyedTable, StateFileError, StateHome};
use generation::Generation;
use loading::Loading;
use next_table::NextTable;
use runs::Runs;
pub(crate) use runs::{JOINS_TIMES, first_to_merge};
pub use scan::{ScanCursor, Visitor};
use sizes::{Sizes, is_large};
pub use snapshot::UnsortedBudget;
pub(crate) use spilled::decode;
use spilled::{Means, Spilled};

/// A smaller table grows at once, within a millisecond or two.
const PIECES_MIN: usize = 1 << 15;

/// A table with so many entries begins to grow when it has no more room than this. Records go on while the memory of the next table is
/// made ready. The part is larger if many keys have come since the last look, because then its room lasts for few batches.
fn last_part(entries: usize, new_keys: usize) -> usize {
    entries / 32 + (entries / 4).min(100 * new_keys.min(LOOK_EVERY))
}

/// Bytes of a store before it spills. The rest of its share is for the first young table, and for sorting.
fn unspilled_max(share: u64) -> u64 {
    share - share / 8
}

/// Buckets of the smaller table that move with each record.
const MOVED_PER_RECORD: usize = 8;

/// Records after which a store looks at its budget, and at the work beside it.
const LOOK_EVERY: usize = 1024;

/// A busy task spends about as much time on a lazy restore as on its records.
const LOADING_STEPS_PER_LOOK: usize = 4;

/// The keys of a batch may take an eighth of the share, and this much in any case.
const BATCH_BYTES_MIN: u64 = 1 << 20;

/// A store with so many entries in memory is freed in the background when it is dropped. A restart would wait seconds for gigabytes.
const FREED_IN_BACKGROUND_MIN: usize = 1 << 18;

/// Fewest records of a batch, and between two looks.
const RECORDS_MIN: usize = 4;

/// Whether values of this mean size are likely to have collections that are large enough for pages.
fn will_page<V: Record>(owned_bytes: u64) -> bool {
    V::STATE_PARTS > 0 && owned_bytes > 2 << 10
}

/// New keys are many when one in so many records has one. Each misses the caches, which costs as much as dozens of prefetches.
const MANY_NEW_KEYS: usize = 32;

/// The generations get what the largest value leaves, but at least half of the share.
fn means<'a, K>(account: &'a Account, sizes: &Sizes<K>, bucket_bytes: usize) -> Means<'a> {
    let share = account.share();
    let Sizes { owned_bytes, outlier_bytes, .. } = *sizes;
    Means { home: &account.home, share: share - outlier_bytes.min(share / 2), owned_bytes, outlier_bytes, bucket_bytes }
}

/// A value for each key. A key has to be [begun](Self::begin) or [loaded](Self::load) before it is used, and is at hand until the next
/// such call. Only these calls read files, and fail.
pub struct KeyedStore<K, V> {
    table: KeyedTable<K, V>,
    behind: Behind<K, V>,
    /// Set while restored runs are not all in the table. A store that has spilled loads nothing.
    loading: Option<Box<Loading<K>>>,
    runs: Box<Runs>,
    /// Entries at the last snapshot.
    frozen_len: usize,
    /// Keys that may come before the next look.
    credit: usize,
    /// The credit at the last look.
    granted: usize,
    batch_max: usize,
    /// Entries of the table at the last look.
    last_len: usize,
    /// Whether many keys came to the table before the last look.
    has_new_keys: bool,
    sizes: Sizes<K>,
    account: Account,
    /// `Drop` cannot have the bounds that this function needs.
    on_drop: fn(&mut Self),
}

impl<K, V> Drop for KeyedStore<K, V> {
    fn drop(&mut self) {
        (self.on_drop)(self);
    }
}

/// What a store has beside its table.
enum Behind<K, V> {
    Nothing,
    /// Nothing, and the next table is being made.
    Larger(NextTable<K, V>),
    /// The table before. Its buckets from this number on are still to move.
    Smaller(Box<KeyedTable<K, V>>, usize),
    Spilled(Box<Spilled<K, V>>),
}

impl<K, V> Behind<K, V> {
    fn smaller(&self) -> Option<&KeyedTable<K, V>> {
        if let Self::Smaller(smaller, _) = self { Some(smaller) } else { None }
    }
}

impl<K: Key, V: Record> KeyedStore<K, V> {
    const BUCKET_BYTES: usize = KeyedTable::<K, V>::BUCKET_BYTES;

    /// An empty store.
    #[inline(never)]
    pub fn new(home: &StateHome) -> Self {
        let (table, sizes, account) = (KeyedTable::new(), Sizes::new(), Account::open(home));
        Self {
            table,
            behind: Behind::Nothing,
            loading: None,
            runs: Box::default(),
            frozen_len: 0,
            credit: 0,
            granted: 0,
            batch_max: usize::MAX,
            last_len: 0,
            has_new_keys: false,
            sizes,
            account,
            on_drop: Self::retire_if_large,
        }
    }

    fn second_table(&self) -> Option<&KeyedTable<K, V>> {
        match &self.behind {
            Behind::Spilled(spilled) => spilled.old().map(|old| &old.table),
            other => other.smaller(),
        }
    }

    fn retire_if_large(&mut self) {
        if self.table.len() + self.second_table().map_or(0, KeyedTable::len) >= FREED_IN_BACKGROUND_MIN {
            self.retire();
        } else if self.runs.entries() >= FREED_IN_BACKGROUND_MIN as u64 {
            self.runs.clear();
        }
    }

    /// An empty store for the pages of one that has just spilled. It spills within a quarter of the budget, because the memory of values
    /// that became pages is fragmented, and the allocator cannot return it yet.
    pub fn for_pages(home: &StateHome) -> Self {
        let mut store = Self::new(home);
        store.account.may_take_all = false;
        store
    }

    /// Most records that [`begin`](Self::begin) should get, because the values of all their keys are in memory together.
    #[inline]
    pub fn batch_max(&self) -> usize {
        self.batch_max
    }

    /// Has the keys of these records at hand.
    #[inline]
    pub fn begin<T, S: KeySelector<T, Key = K>>(&mut self, batch: &[T], selector: &S) -> Result<(), StateFileError> {
        self.make_room(batch.len(), |sizes| {
            // A fixed position would never meet a key that comes at regular intervals.
            let position = murmur(sizes.records() as u32) as usize % batch.len().max(1);
            batch.get(position).inspect(|record| sizes.will_use(selector.key(record).borrow()));
        })?;
        self.table.prefetch(batch, selector, self.has_new_keys);
        if self.is_table() {
            return Ok(());
        }
        batch.iter().for_each(|record| self.want(selector.key(record).borrow()));
        self.fetch()
    }

    /// Prefetches the entries of a few records of the batch, and has `prefetch_heap` do the same for the memory that their values own.
    #[inline]
    pub fn prefetch_values<T, S: KeySelector<T, Key = K>>(&self, records: &[T], selector: &S, prefetch_heap: fn(&V)) {
        self.table.prefetch_values(records, selector, prefetch_heap);
    }

    /// Has one key at hand.
    #[inline]
    pub fn load(&mut self, key: &K) -> Result<(), StateFileError> {
        self.make_room(1, |sizes| sizes.will_use(key))?;
        if self.is_table() {
            return Ok(());
        }
        self.want(key);
        self.fetch()
    }

    /// The entry of a record's key, made with `init` when there is none: key, value, and whether it was made.
    #[inline(always)]
    pub fn entry<T, S: KeySelector<T, Key = K>>(
        &mut self,
        record: &T,
        selector: &S,
        init: impl FnOnce(&T) -> V,
    ) -> (&K, &mut V, bool) {
        self.table.entry(record, selector, init)
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.table.get(key)
    }

    /// The value of a key, to be changed in place.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.table.get_mut(key)
    }

    /// The value of a key, made with `init` when there is none.
    pub fn get_or_insert_with(&mut self, key: &K, init: impl FnOnce() -> V) -> &mut V {
        self.table.get_or_insert_with(key, init)
    }

    /// Removes a key and gives its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        if let Behind::Spilled(spilled) = &mut self.behind {
            let (key, value, _) = self.table.take_entry(key)?;
            spilled.gone.insert(key, ());
            return Some(value);
        }
        let (key, value) = self.table.remove_entry(key)?;
        if let Some(loading) = &mut self.loading {
            loading.gone.insert(key, ());
        }
        Some(value)
    }

    /// Takes back an entry that was made just now. No file has to hear of it.
    pub fn unmake(&mut self, key: &K) {
        self.table.remove(key);
    }

    /// Sets the value of a key, or removes the key, without reading what it had. The key need not be at hand.
    pub fn set(&mut self, key: K, value: Option<V>) -> Result<(), StateFileError> {
        self.make_room(1, |sizes| sizes.will_use(&key))?;
        match &mut self.behind {
            Behind::Smaller(smaller, _) => {
                if let Some((key, value, change)) = smaller.take_entry(&key) {
                    self.table.insert_as(key, value, change);
                }
            }
            Behind::Spilled(spilled) => {
                spilled.supersede(&key);
                if value.is_none() {
                    spilled.gone.insert(key.clone(), ());
                }
            }
            Behind::Nothing | Behind::Larger(_) => {}
        }
        match (value, &mut self.loading) {
            (Some(value), None) => self.table.insert(key, value),
            (None, None) => drop(self.table.remove(&key)),
            // The runs may have the key.
            (Some(value), Some(_)) => self.table.insert_as(key, value, Change::Updated),
            (None, Some(loading)) => {
                self.table.take_entry(&key);
                self.table.record_removal(&key);
                loading.gone.insert(key, ());
            }
        }
        Ok(())
    }

    /// So many entries with so many encoded bytes are about to be set. The table grows once, if they fit.
    pub fn expect(&mut self, entries: u64, bytes: u64) {
        let all = entries.saturating_add(self.table.len() as u64);
        // The last part stays free, or the first batch would have the table grow again.
        let spare = last_part(all as usize, LOOK_EVERY) + (all as usize / 8).min(8 * LOOK_EVERY);
        let (table, share) =
            (KeyedTable::<K, V>::bytes_for((all as usize).saturating_add(spare)), self.account.share());
        let room = (entries as usize).saturating_add(spare);
        match self.behind {
            Behind::Nothing if table.saturating_add(bytes) < unspilled_max(share) => self.table.reserve(room),
            Behind::Spilled(_) if self.table.is_empty() => {
                let owned_bytes = if needs_drop::<(K, V)>() { bytes / entries.max(1) } else { 0 };
                let means = Means {
                    home: &self.account.home,
                    share,
                    owned_bytes,
                    outlier_bytes: 0,
                    bucket_bytes: Self::BUCKET_BYTES,
                };
                self.table.reserve(room.min(means.generation()));
            }
            _ => return,
        }
        self.credit = 0;
    }

    /// All entries, in no order, unless some may be on disk.
    pub fn unspilled(&self) -> Option<impl Iterator<Item = (&K, &V)>> {
        self.is_in_memory().then(|| self.in_memory())
    }

    /// Whether the state has outgrown its memory.
    #[inline]
    pub fn has_spilled(&self) -> bool {
        matches!(self.behind, Behind::Spilled(_))
    }

    fn is_in_memory(&self) -> bool {
        !self.has_spilled() && self.loading.is_none()
    }

    pub(crate) fn home(&self) -> &StateHome {
        &self.account.home
    }

    fn in_memory(&self) -> impl Iterator<Item = (&K, &V)> {
        self.table.iter().chain(self.second_table().into_iter().flat_map(|table| table.iter()))
    }

    /// Removes all entries. Returns whether the store is worth keeping for as many again: it has the room for them, and not much more.
    pub fn recycle(&mut self) -> bool {
        let is_worth = matches!(self.behind, Behind::Nothing)
            && self.loading.is_none()
            && self.table.capacity() / 8 <= self.table.len();
        if is_worth {
            self.runs.clear();
            self.table.clear()
        } else {
            self.retire()
        }
        self.account.set(self.table.bytes(0), 0);
        is_worth
    }

    /// Gives up all entries. Nobody has to wait until their memory and their files are freed.
    #[inline(never)]
    pub fn retire(&mut self) {
        self.table.retire();
        self.runs.clear();
        self.end_loading();
        match std::mem::replace(&mut self.behind, Behind::Nothing) {
            Behind::Smaller(mut smaller, _) => smaller.retire(),
            Behind::Spilled(spilled) => spilled.retire(),
            Behind::Nothing | Behind::Larger(_) => {}
        }
        self.credit = 0;
    }

    /// Whether something is left of what was frozen last.
    #[inline(never)]
    pub fn is_swept(&self) -> bool {
        self.table.is_swept()
            || match &self.behind {
                Behind::Nothing | Behind::Larger(_) => false,
                Behind::Smaller(smaller, _) => smaller.is_swept(),
                Behind::Spilled(spilled) => spilled.is_swept(),
            }
    }

    /// Goes on with what was frozen until there is nothing left, or this time has come. Returns whether there is something left.
    #[inline(never)]
    pub fn sweep(&mut self, until: Instant) -> bool {
        self.table.sweep(until)
            || match &mut self.behind {
                Behind::Nothing | Behind::Larger(_) => false,
                Behind::Smaller(smaller, _) => smaller.sweep(until),
                Behind::Spilled(spilled) => spilled.sweep(until),
            }
    }

    /// Keeps to the budget and takes the results of work beside the task, also while no records come. No key stays at hand.
    pub fn tidy(&mut self) -> Result<(), StateFileError> {
        self.grant(0)
    }

    /// [Tidies](Self::tidy), and compacts runs that are mostly garbage. That takes several calls, and no records.
    pub fn collect_garbage(&mut self) -> Result<(), StateFileError> {
        self.tidy()?;
        let Behind::Spilled(spilled) = &mut self.behind else { return Ok(()) };
        spilled.collect_garbage(&self.table, &mut self.runs, means(&self.account, &self.sizes, Self::BUCKET_BYTES))
    }

    /// Values have become much smaller than the store has learnt.
    pub(crate) fn forget_sizes(&mut self) {
        self.sizes.invalidate();
    }

    /// Whether the table has all entries.
    #[inline(always)]
    fn is_table(&self) -> bool {
        matches!(self.behind, Behind::Nothing | Behind::Larger(_)) && self.loading.is_none()
    }

    /// Brings a key to the table from elsewhere in memory, or leaves it to the next [`fetch`](Self::fetch).
    #[inline(always)]
    fn want(&mut self, key: &K) {
        if self.table.get(key).is_none() {
            self.bring(key);
        }
    }

    #[inline(never)]
    fn bring(&mut self, key: &K) {
        let found = match &mut self.behind {
            Behind::Nothing | Behind::Larger(_) => None,
            Behind::Smaller(smaller, _) => smaller.take_entry(key),
            Behind::Spilled(spilled) => {
                spilled.want(key, &mut self.runs, &self.account.home).map(|(key, value)| (key, value, Change::Created))
            }
        };
        match (found, &mut self.loading) {
            (Some((key, value, change)), _) => self.table.insert_as(key, value, change),
            (None, Some(loading)) => loading.want(key, &mut self.runs, &self.account.home),
            (None, None) => {}
        }
    }

    /// Brings the wanted keys from the runs to the table.
    #[inline(never)]
    fn fetch(&mut self) -> Result<(), StateFileError> {
        let change = if self.has_spilled() { Change::Created } else { Change::Unchanged };
        let Self { table, runs, account, sizes, .. } = self;
        let share = account.share();
        runs.fetch(&account.home.meter, &mut |key, value| {
            let key = decode::<K, V, K>(key)?;
            if needs_drop::<V>() && is_large(value.len() as u64, share) {
                sizes.add_large(key.clone());
            }
            table.insert_as(key, decode::<K, V, V>(value)?, change);
            Ok(())
        })
    }

    #[inline(always)]
    fn make_room(&mut self, keys: usize, name_a_key: impl FnOnce(&mut Sizes<K>)) -> Result<(), StateFileError> {
        if self.credit < keys {
            self.look(keys)?;
            if needs_drop::<(K, V)>() {
                name_a_key(&mut self.sizes);
            }
        }
        self.credit -= keys;
        Ok(())
    }

    /// Continues a lazy restore, and makes room for so many keys at least.
    #[inline(never)]
    fn look(&mut self, wanted: usize) -> Result<(), StateFileError> {
        for _ in 0..LOADING_STEPS_PER_LOOK {
            self.continue_loading()?;
        }
        self.grant(wanted)
    }

    /// Makes room for so many keys at least, within the budget.
    #[inline(never)]
    fn grant(&mut self, wanted: usize) -> Result<(), StateFileError> {
        let share = self.account.share();
        let headroom = match self.behind {
            Behind::Spilled(_) => 0,
            _ => unspilled_max(share).saturating_sub(self.memory_bytes() + self.spill_reserve(share)),
        };
        let records = std::mem::take(&mut self.granted).saturating_sub(self.credit);
        self.sizes.is_resizing = self.behind.smaller().is_some();
        self.sizes.follow(&self.table, records, share, headroom);
        let room = match &mut self.behind {
            Behind::Spilled(spilled) => spilled.make_room(
                &mut self.table,
                &mut self.runs,
                wanted,
                means(&self.account, &self.sizes, Self::BUCKET_BYTES),
            )?,
            _ => match self.grow(wanted, share)? {
                Some(room) => room,
                None => {
                    self.spill();
                    return self.grant(wanted);
                }
            },
        };
        if self.table.is_empty() {
            self.sizes.invalidate();
        }
        // A record may load a whole value from the disk.
        let loaded = if matches!(self.behind, Behind::Spilled(_)) { self.sizes.owned_bytes } else { 0 };
        let per_record = self.sizes.growth.max(loaded) + Self::BUCKET_BYTES as u64;
        let fitting = (share / 8).max(BATCH_BYTES_MIN) / per_record;
        self.batch_max = usize::try_from(fitting).unwrap_or(usize::MAX).max(RECORDS_MIN);
        // Little is known of the first records.
        let step = (share / 32 / per_record).min(self.sizes.records() / 4).min(LOOK_EVERY as u64) as usize;
        let step = step.max(RECORDS_MIN).max(wanted);
        self.credit = room.min(step).max(wanted);
        self.granted = self.credit;
        self.has_new_keys = self.table.len().saturating_sub(self.last_len) > step / MANY_NEW_KEYS;
        self.last_len = self.table.len();
        let disk_bytes = if self.has_spilled() { self.runs.sizes().disk_bytes } else { 0 };
        self.account.set(self.memory_bytes(), disk_bytes);
        Ok(())
    }

    #[inline(never)]
    fn memory_bytes(&self) -> u64 {
        let owned_bytes = self.sizes.owned_bytes;
        self.table.bytes(owned_bytes)
            + self.sizes.outlier_bytes
            + self.loading.as_ref().map_or(0, |loading| loading.gone.bytes(0))
            + if self.is_in_memory() { 0 } else { self.runs.sizes().memory_bytes }
            + match &self.behind {
                Behind::Nothing => 0,
                Behind::Larger(_) => 2 * self.table.bytes(0),
                Behind::Smaller(smaller, _) => smaller.bytes(owned_bytes),
                Behind::Spilled(spilled) => spilled.memory_bytes(),
            }
    }

    /// Memory for the copies of values that are made when the store spills: encodings, and the first pages of collections.
    fn spill_reserve(&self, share: u64) -> u64 {
        self.sizes.copied_bytes().max(if will_page::<V>(self.sizes.owned_bytes) { share / 4 } else { 0 })
    }

    /// Makes room in memory for so many keys, and returns for how many there is room. None says that the share does not allow it.
    fn grow(&mut self, wanted: usize, share: u64) -> Result<Option<usize>, StateFileError> {
        let (len, room, bytes) = (self.table.len(), self.table.room(), self.memory_bytes());
        let last_part = last_part(len, len.saturating_sub(self.last_len));
        let needed = bytes + self.spill_reserve(share);
        match &mut self.behind {
            Behind::Nothing if len > 0 && needed > unspilled_max(share) => return Ok(None),
            _ if self.sizes.growth > 0 && len > 0 && needed > share => return Ok(None),
            // A small table grows by itself when its keys come. Most records have keys that it knows.
            Behind::Nothing if len < PIECES_MIN => {
                let can_double = len == 0 || bytes + 2 * self.table.bytes(0) <= share;
                return Ok(if can_double { Some(usize::MAX) } else { (room >= wanted).then_some(room) });
            }
            Behind::Nothing if wanted > 0 && room < wanted + last_part => {
                let entries = (len + wanted) / 2 * 3;
                // About a quarter more keys come until the smaller table is freed.
                let meanwhile = len as u64 / 4 * self.sizes.owned_bytes;
                if bytes + meanwhile + KeyedTable::<K, V>::bytes_for(entries) > share {
                    // The table is used up before state goes to disk.
                    return Ok((room >= wanted + len / 32).then_some(room));
                }
                let larger = NextTable::start(&self.table, entries);
                self.behind = Behind::Larger(larger.map_err(StateFileError::Write)?);
                return self.grow(wanted, share);
            }
            Behind::Larger(larger) => {
                if let Some(larger) = larger.take(room, wanted) {
                    self.behind = Behind::Smaller(Box::new(self.table.replace_with(larger)), 0);
                }
            }
            Behind::Smaller(smaller, next) => {
                let buckets = MOVED_PER_RECORD * wanted.max(LOOK_EVERY);
                if !smaller.move_to(&mut self.table, next, buckets) && !smaller.is_swept() {
                    drop_aside(len, std::mem::replace(&mut self.behind, Behind::Nothing));
                }
            }
            Behind::Nothing | Behind::Spilled(_) => {}
        }
        Ok(Some(self.table.room()))
    }

    /// From now on the store keeps to its share of the budget.
    #[cold]
    #[inline(never)]
    fn spill(&mut self) {
        if let Behind::Smaller(smaller, next) = &mut self.behind {
            smaller.finish_sweep();
            smaller.move_to(&mut self.table, next, usize::MAX);
        }
        if self.loading.is_none() {
            // These runs cannot be searched: they have no filters in memory, and no table has the keys that were removed since.
            self.runs.clear();
            self.table.forget_changes();
        }
        let gone = self.loading.take().map(|loading| loading.gone).unwrap_or_default();
        // All these tombstones are written again, so the entries that have replaced some have to be written, too.
        gone.iter().for_each(|(key, ())| _ = self.table.get_mut(key));
        self.account.spill();
        let means = means(&self.account, &self.sizes, Self::BUCKET_BYTES);
        let most = means.generation();
        // The first young table is small, because the table before it may have most of the memory. A restore says what it needs.
        // A table without heap memory stops at a power of two, and so leaves more.
        let entries = if self.sizes.owned_bytes == 0 { most / 2 } else { most / 8 };
        let young = KeyedTable::with_capacity(if self.table.is_empty() { 0 } else { entries });
        let old = Generation { table: std::mem::replace(&mut self.table, young), gone };
        self.behind = Behind::Spilled(Box::new(Spilled::new(old, means)));
        self.credit = 0;
    }
}
