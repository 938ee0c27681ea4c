//! A map whose entries lie in pages, in the order of their keys. A call of a function reads the pages that it needs, and its end writes those
//! that have changed.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::{Mutex, OnceLock, PoisonError};

use perennial_types::layout::decoded;
use perennial_types::pages::{PageCall, PageList};
use perennial_types::{DecodeError, Record};

use super::pages::{OwnPages, cut};

/// A `put` reads and writes one page, so pages are small.
const PAGE_BYTES_MAX: usize = if cfg!(test) { 64 } else { 1 << 10 };

/// The pages of a huge map have a byte for so many pages, so that its index, which stays in memory, grows with the square root of its size.
const PAGES_PER_BYTE: usize = 2;

const CELLS_PER_BLOCK: usize = if cfg!(test) { 4 } else { 32 };

/// Cells for adjacent pages. They are allocated only during a call, since they would double the size of the index.
type Block<K, V> = OnceLock<Box<[OnceLock<Box<Loaded<K, V>>>; CELLS_PER_BLOCK]>>;

pub(super) type Bounds<'a, K> = (Bound<&'a K>, Bound<&'a K>);

pub(super) struct PagedMap<K, V> {
    pub(super) pages: OwnPages,
    pub(super) len: usize,
    /// Where each page but the first begins.
    bounds: Vec<K>,
    loaded: Vec<Block<K, V>>,
    /// The pages that are loaded.
    filled: Mutex<Vec<usize>>,
    /// The methods of a `MapState` do not know that keys and values are records.
    read: fn(&OwnPages, usize) -> BTreeMap<K, V>,
    whole: fn(&Self) -> BTreeMap<K, V>,
}

struct Loaded<K, V> {
    entries: BTreeMap<K, V>,
    has_changed: bool,
}

impl<K, V> PagedMap<K, V> {
    fn page(&self, at: usize) -> &BTreeMap<K, V> {
        self.load(at, || Loaded { entries: (self.read)(&self.pages, at), has_changed: false })
    }

    /// Keeps a page in memory until the call ends.
    fn load(&self, at: usize, page: impl FnOnce() -> Loaded<K, V>) -> &BTreeMap<K, V> {
        let load = || {
            self.filled.lock().unwrap_or_else(PoisonError::into_inner).push(at);
            Box::new(page())
        };
        let cells = self.loaded.get(at / CELLS_PER_BLOCK).map(|block| block.get_or_init(Box::default));
        let cell = cells.and_then(|cells| cells.get(at % CELLS_PER_BLOCK));
        &cell.expect("each page has a cell").get_or_init(load).entries
    }

    fn loaded_page(&self, at: usize) -> Option<&Loaded<K, V>> {
        Some(self.loaded.get(at / CELLS_PER_BLOCK)?.get()?.get(at % CELLS_PER_BLOCK)?.get()?)
    }

    fn cell_mut(&mut self, at: usize) -> Option<&mut OnceLock<Box<Loaded<K, V>>>> {
        self.loaded.get_mut(at / CELLS_PER_BLOCK)?.get_mut()?.get_mut(at % CELLS_PER_BLOCK)
    }

    fn page_count(&self) -> usize {
        self.bounds.len() + 1
    }

    /// All entries. Their pages stay in memory until the call ends.
    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        (0..self.page_count()).flat_map(|at| self.page(at))
    }

    /// All entries, with one page in memory at a time.
    pub(super) fn for_each(&self, mut each: impl FnMut(&K, &V)) {
        for at in 0..self.page_count() {
            self.with_page(at, |page| page.iter().for_each(|(key, value)| each(key, value)));
        }
    }

    /// Reads a page without keeping it in memory.
    pub(super) fn with_page<R>(&self, at: usize, visit: impl FnOnce(&BTreeMap<K, V>) -> R) -> R {
        match self.loaded_page(at) {
            Some(loaded) => visit(&loaded.entries),
            None => visit(&(self.read)(&self.pages, at)),
        }
    }

    /// Lets `visit` change the values of a page, and keeps the page in memory only if it did.
    pub(super) fn with_values_mut<R>(&mut self, at: usize, visit: impl FnOnce(&mut BTreeMap<K, V>) -> R) -> R
    where
        V: Record,
    {
        if let Some(loaded) = self.cell_mut(at).and_then(OnceLock::get_mut) {
            loaded.has_changed = true;
            return visit(&mut loaded.entries);
        }
        // `PartialEq` could miss a change, such as the sign of a zero.
        let encoded = |entries: &BTreeMap<K, V>| {
            let mut bytes = Vec::with_capacity(PAGE_BYTES_MAX);
            entries.values().for_each(|value| value.encode(&mut bytes));
            bytes
        };
        let mut entries = (self.read)(&self.pages, at);
        let before = encoded(&entries);
        let result = visit(&mut entries);
        if encoded(&entries) != before {
            self.load(at, || Loaded { entries, has_changed: true });
        }
        result
    }

    pub(super) fn to_whole(&self) -> BTreeMap<K, V> {
        (self.whole)(self)
    }

    /// A copy that has the same pages, if no function has this map.
    pub(super) fn clone_at_rest(&self) -> Option<Self>
    where
        K: Clone,
    {
        self.pages.at_rest()?;
        let (pages, bounds, loaded) = (self.pages.clone(), self.bounds.clone(), blocks(self.page_count()));
        Some(Self { pages, bounds, loaded, filled: Mutex::default(), ..*self })
    }
}

fn blocks<K, V>(pages: usize) -> Vec<Block<K, V>> {
    std::iter::repeat_with(OnceLock::new).take(pages.div_ceil(CELLS_PER_BLOCK)).collect()
}

impl<K: Ord, V> PagedMap<K, V> {
    fn place_of(&self, key: &K) -> usize {
        self.bounds.partition_point(|bound| bound <= key)
    }

    /// The pages that can have keys in a range.
    pub(super) fn pages_in(&self, (start, end): Bounds<'_, K>) -> Range<usize> {
        let place = |bound, unbounded| match bound {
            Bound::Included(key) | Bound::Excluded(key) => self.place_of(key),
            Bound::Unbounded => unbounded,
        };
        place(start, 0)..place(end, self.bounds.len()) + 1
    }

    /// The page that has the key, or would have it.
    pub(super) fn page_of(&self, key: &K) -> &BTreeMap<K, V> {
        self.page(self.place_of(key))
    }

    /// The same page, to be changed. Afterwards it is to have the key, or not; none leaves this as it is.
    pub(super) fn page_to_change(&mut self, key: &K, will_have: Option<bool>) -> &mut BTreeMap<K, V> {
        let at = self.place_of(key);
        let has = self.page(at).contains_key(key);
        let will_have = will_have.unwrap_or(has);
        self.len = self.len + usize::from(will_have) - usize::from(has);
        let loaded = self.cell_mut(at).and_then(OnceLock::get_mut).expect("the page was just loaded");
        loaded.has_changed |= has || will_have;
        &mut loaded.entries
    }
}

impl<K: Ord + Record, V: Record> PagedMap<K, V> {
    fn new(list: PageList, len: usize, bounds: Vec<K>) -> Self {
        let whole = |map: &Self| {
            let mut entries = Vec::with_capacity(map.len);
            map.for_each(|key, value| entries.push((key.clone(), value.clone())));
            entries.into_iter().collect()
        };
        let (loaded, filled) = (blocks(list.numbers.len()), Mutex::default());
        Self { pages: OwnPages::new(list), len, bounds, loaded, filled, read: OwnPages::read, whole }
    }

    /// Puts entries into pages. There has to be an entry.
    pub(super) fn of(entries: &BTreeMap<K, V>, call: &mut dyn PageCall) -> Self {
        let mut list = call.new_list();
        let first = call.write(None, &[]);
        let (bounds, others) = write(first, entries, PAGE_BYTES_MAX, call);
        list.numbers = [vec![first], others].concat();
        Self::new(list, entries.len(), bounds)
    }

    /// Writes the pages that have changed, and lets go of all. The map has to have an entry.
    pub(super) fn write_changes(&mut self, call: &mut dyn PageCall) {
        let mut filled = std::mem::take(&mut self.filled).into_inner().unwrap_or_else(PoisonError::into_inner);
        // From the last one on, since pages come and go.
        filled.sort_unstable();
        for &at in filled.iter().rev() {
            let loaded = self.cell_mut(at).and_then(OnceLock::take).filter(|loaded| loaded.has_changed);
            let numbers = self.pages.numbers_mut();
            let (Some(loaded), Some(&number)) = (loaded, numbers.get(at)) else { continue };
            if loaded.entries.is_empty() {
                call.remove(numbers.remove(at));
                self.bounds.remove(at.saturating_sub(1));
            } else {
                let page_bytes = PAGE_BYTES_MAX.max(numbers.len() / PAGES_PER_BYTE);
                let (bounds, others) = write(number, &loaded.entries, page_bytes, call);
                self.bounds.splice(at..at, bounds);
                numbers.splice(at + 1..at + 1, others);
            }
        }
        for at in filled {
            self.loaded.get_mut(at / CELLS_PER_BLOCK).and_then(OnceLock::take);
        }
        self.loaded.resize_with(self.page_count().div_ceil(CELLS_PER_BLOCK), OnceLock::new);
    }

    /// The memory of its page index.
    pub(super) fn heap_bytes(&self) -> usize {
        let blocks = self.loaded.capacity() * size_of::<Block<K, V>>();
        size_of::<Self>() + blocks + self.pages.heap_bytes() + self.bounds.heap_bytes()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        if let Some(list) = self.pages.at_rest() {
            let mut notes = Vec::new();
            (self.len as u64).encode(&mut notes);
            self.bounds.encode(&mut notes);
            list.encode_head(&notes, out);
            0u32.encode(out);
        } else {
            u32::try_from(self.len).unwrap_or(u32::MAX).encode(out);
            self.for_each(|key, value| encode_entry((key, value), out));
        }
    }

    pub(super) fn decode(list: PageList, notes: &[u8]) -> Result<Self, DecodeError> {
        let (len, bounds): (u64, Vec<K>) = decoded(notes)?;
        if !bounds.is_sorted() {
            return Err(DecodeError::Invalid(
                "valid map: the sort order of its keys has changed; give the operator a new `state_version`",
            ));
        }
        let is_valid = bounds.len() + 1 == list.numbers.len();
        is_valid.then(|| Self::new(list, len as usize, bounds)).ok_or(DecodeError::Invalid("map in pages"))
    }
}

fn encode_entry<K: Record, V: Record>((key, value): (&K, &V), out: &mut Vec<u8>) {
    key.encode(out);
    value.encode(out);
}

/// Writes entries as the page with this number, and as more pages if they are too many. Returns where these begin, and their numbers.
fn write<K: Record, V: Record>(
    number: u64,
    entries: &BTreeMap<K, V>,
    page_bytes: usize,
    call: &mut dyn PageCall,
) -> (Vec<K>, Vec<u64>) {
    let (mut bounds, mut numbers, mut first) = (Vec::new(), Vec::new(), Some(number));
    cut(entries.iter(), encode_entry, page_bytes, |(key, _), page| match first.take() {
        Some(number) => _ = call.write(Some(number), page),
        None => {
            bounds.push(key.clone());
            numbers.push(call.write(None, page));
        }
    });
    (bounds, numbers)
}
