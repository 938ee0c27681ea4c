//! A map as a part of a key's state.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, ControlFlow, RangeBounds};

use perennial_types::layout::{Shape, Types};
use perennial_types::pages::{PageCall, PageList, StatePart};
use perennial_types::{DecodeError, Record};

use super::paged_map::{Bounds, PagedMap};
use super::pages::{PAGED_LEN_MIN, WHOLE_MAX};

/// A map in pages is made whole again when it has fewer entries.
const PAGED_MIN: usize = PAGED_LEN_MIN / 4;

/// Memory of a whole map. It is read and written with each use of a key that is on disk.
const WHOLE_BYTES_MAX: usize = 8 << 10;

/// A map, in the order of its keys. Flink's `MapState`.
///
/// Where an operator's state is larger than its memory, a map of more than about 8 KiB is stored in pages. A call of a function then costs what it
/// touches.
pub struct MapState<K, V> {
    /// Empty while the map is in pages.
    whole: BTreeMap<K, V>,
    paged: Option<Box<PagedMap<K, V>>>,
}

impl<K, V> Default for MapState<K, V> {
    fn default() -> Self {
        Self::of(BTreeMap::new())
    }
}

impl<K, V> MapState<K, V> {
    fn of(whole: BTreeMap<K, V>) -> Self {
        Self { whole, paged: None }
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.whole.iter().chain(self.paged.iter().flat_map(|paged| paged.entries()))
    }
}

impl<K: Ord, V> MapState<K, V> {
    /// The entries among which a key is.
    #[inline]
    fn around(&self, key: &K) -> &BTreeMap<K, V> {
        self.paged.as_ref().map_or(&self.whole, |paged| paged.page_of(key))
    }

    #[inline]
    fn around_mut(&mut self, key: &K, will_have: Option<bool>) -> &mut BTreeMap<K, V> {
        self.paged.as_mut().map_or(&mut self.whole, |paged| paged.page_to_change(key, will_have))
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.around(key).get(key)
    }

    /// The value of a key, to be changed in place.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.around_mut(key, None).get_mut(key)
    }

    /// Sets the value of a key and gives the one it had.
    pub fn put(&mut self, key: K, value: V) -> Option<V> {
        self.around_mut(&key, Some(true)).insert(key, value)
    }

    /// The value of a key, made first when there is none.
    pub fn get_or_insert_with(&mut self, key: K, value: impl FnOnce() -> V) -> &mut V {
        self.around_mut(&key, Some(true)).entry(key).or_insert_with(value)
    }

    /// Removes a key and gives its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let value = self.around_mut(key, Some(false)).remove(key);
        if self.whole.is_empty() {
            // Frees the root node, which `heap_bytes` cannot see.
            self.whole.clear();
        }
        value
    }

    /// Whether the key has a value.
    pub fn contains(&self, key: &K) -> bool {
        self.around(key).contains_key(key)
    }

    /// Keys and values. Of a map in pages, all that were handed out stay in memory until the function returns.
    pub fn entries(&self) -> impl Iterator<Item = (&K, &V)> {
        Ends { all: self.iter(), is_sorted: true }
    }

    /// Calls a function with each key and its value. Of a map in pages, one page is in memory at a time.
    pub fn for_each(&self, mut each: impl FnMut(&K, &V)) {
        match &self.paged {
            None => self.whole.iter().for_each(|(key, value)| each(key, value)),
            Some(paged) => paged.for_each(each),
        }
    }

    /// The entry with the least key.
    pub fn first(&self) -> Option<(&K, &V)> {
        self.paged.as_ref().map_or_else(|| self.whole.first_key_value(), |paged| paged.entries().next())
    }

    /// The entry with the greatest key.
    pub fn last(&self) -> Option<(&K, &V)> {
        self.paged.as_ref().map_or_else(|| self.whole.last_key_value(), |paged| paged.entries().next_back())
    }

    /// Visits the entries in `range` in ascending order until `each` breaks, and returns the value that it breaks with. A range that
    /// ends before it starts is empty. Of a map in pages, one page is in memory at a time.
    pub fn scan<B>(&self, range: impl RangeBounds<K>, mut each: impl FnMut(&K, &V) -> ControlFlow<B>) -> Option<B> {
        let range = bounds(&range)?;
        let mut visit = |page: &BTreeMap<K, V>| page.range(range).try_for_each(|(key, value)| each(key, value));
        match &self.paged {
            None => visit(&self.whole).break_value(),
            Some(paged) => paged.pages_in(range).try_for_each(|at| paged.with_page(at, &mut visit)).break_value(),
        }
    }

    /// As [`scan`](Self::scan), in descending order.
    pub fn scan_rev<B>(&self, range: impl RangeBounds<K>, mut each: impl FnMut(&K, &V) -> ControlFlow<B>) -> Option<B> {
        let range = bounds(&range)?;
        let mut visit = |page: &BTreeMap<K, V>| page.range(range).rev().try_for_each(|(key, value)| each(key, value));
        match &self.paged {
            None => visit(&self.whole).break_value(),
            Some(paged) => paged.pages_in(range).rev().try_for_each(|at| paged.with_page(at, &mut visit)).break_value(),
        }
    }

    /// As [`scan`](Self::scan), and `each` may change the values. Only pages that have changed stay in memory until the process
    /// function returns. To change more than fits into memory, break and continue from a timer.
    pub fn scan_mut<B>(
        &mut self,
        range: impl RangeBounds<K>,
        mut each: impl FnMut(&K, &mut V) -> ControlFlow<B>,
    ) -> Option<B>
    where
        V: Record,
    {
        let range = bounds(&range)?;
        let mut visit = |page: &mut BTreeMap<K, V>| page.range_mut(range).try_for_each(|(key, value)| each(key, value));
        match &mut self.paged {
            None => visit(&mut self.whole).break_value(),
            Some(paged) => paged.pages_in(range).try_for_each(|at| paged.with_values_mut(at, &mut visit)).break_value(),
        }
    }

    /// Keys.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        Ends { all: self.iter().map(|(key, _)| key), is_sorted: true }
    }

    /// Values.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        Ends { all: self.iter().map(|(_, value)| value), is_sorted: false }
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.paged.as_ref().map_or(self.whole.len(), |paged| paged.len)
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

/// `None` for the empty ranges on which [`BTreeMap::range`] panics.
fn bounds<K: Ord>(range: &impl RangeBounds<K>) -> Option<Bounds<'_, K>> {
    use Bound::{Excluded, Included};
    match (range.start_bound(), range.end_bound()) {
        (Excluded(start), Excluded(end)) if start == end => None,
        (Included(start) | Excluded(start), Included(end) | Excluded(end)) if start > end => None,
        bounds => Some(bounds),
    }
}

/// An iterator that finds its last item without the others, as those of a `BTreeMap` do.
struct Ends<I> {
    all: I,
    is_sorted: bool,
}

impl<I: DoubleEndedIterator> Iterator for Ends<I> {
    type Item = I::Item;

    #[inline]
    fn next(&mut self) -> Option<I::Item> {
        self.all.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.all.size_hint()
    }

    fn last(mut self) -> Option<I::Item> {
        self.all.next_back()
    }

    fn min(mut self) -> Option<I::Item>
    where
        I::Item: Ord,
    {
        if self.is_sorted { self.all.next() } else { self.all.min() }
    }

    fn max(mut self) -> Option<I::Item>
    where
        I::Item: Ord,
    {
        if self.is_sorted { self.all.next_back() } else { self.all.max() }
    }
}

impl<K: Clone, V: Clone> Clone for MapState<K, V> {
    fn clone(&self) -> Self {
        let Some(paged) = &self.paged else { return Self::of(self.whole.clone()) };
        match paged.clone_at_rest() {
            Some(paged) => Self { whole: BTreeMap::new(), paged: Some(Box::new(paged)) },
            None => Self::of(paged.to_whole()),
        }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for MapState<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for MapState<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for MapState<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MapState").field(&fmt::from_fn(|f| f.debug_map().entries(self.iter()).finish())).finish()
    }
}

impl<K: Ord + Record, V: Record> Record for MapState<K, V> {
    const FIXED_BYTES: Option<usize> = None;
    const STATE_PARTS: usize = 1;

    fn shape(types: &mut Types) -> Shape {
        BTreeMap::<K, V>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        match &self.paged {
            Some(paged) => paged.heap_bytes(),
            None if self.whole.is_empty() => 0,
            None => self.whole.heap_bytes(),
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match &self.paged {
            None => self.whole.encode(out),
            Some(paged) => paged.encode(out),
        }
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let paged = PageList::decode_head(input)?.map(|(list, notes)| PagedMap::decode(list, notes)).transpose()?;
        Ok(Self { whole: Record::decode(input)?, paged: paged.map(Box::new) })
    }

    fn state_parts(&mut self, each: &mut dyn FnMut(&mut dyn StatePart)) {
        each(self);
    }
}

impl<K: Ord + Record, V: Record> StatePart for MapState<K, V> {
    fn begin(&mut self, call: &mut dyn PageCall) {
        self.paged.iter_mut().for_each(|paged| paged.pages.borrow_from(call));
    }

    fn end(&mut self, call: &mut dyn PageCall) {
        if let Some(paged) = &mut self.paged {
            if paged.len >= PAGED_MIN && paged.pages.keep(call) {
                return paged.write_changes(call);
            }
            *self = Self::of(paged.to_whole());
        }
        let len = self.whole.len();
        // The last entry stands for all, so that a call costs the same for any length.
        let is_heavy = |(key, value): (&K, &V)| {
            len * (size_of::<(K, V)>() + key.heap_bytes() + value.heap_bytes()) > WHOLE_BYTES_MAX
        };
        if len > WHOLE_MAX || (len >= PAGED_LEN_MIN && self.whole.last_key_value().is_some_and(is_heavy)) {
            self.paged = Some(Box::new(PagedMap::of(&std::mem::take(&mut self.whole), call)));
        }
    }
}
