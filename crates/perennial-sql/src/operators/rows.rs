//! Rows in keyed state.

mod bytes;

use std::cell::RefCell;
use std::ops::{Bound, ControlFlow, RangeBounds, RangeInclusive};

use perennial::operator::prefetch_slice;
use perennial::{DecodeError, MapState, Record};
use perennial_sql_expr::{Row, RowKey, RowKind, Value};

use self::bytes::RowBytes;

/// A [`RowMap`] with more entries becomes a tree.
const FEW_MAX: usize = if cfg!(test) { 3 } else { 32 };

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// An encoded row. It takes a fraction of the memory of its values, and checkpoints and pages only copy it.
#[derive(Clone, Debug, Record)]
pub(super) struct StoredRow(RowBytes);

impl StoredRow {
    pub(super) fn new(row: &Row) -> Self {
        BUFFER.with_borrow_mut(|buffer| {
            buffer.clear();
            row.encode(buffer);
            Self(RowBytes::new(buffer))
        })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.0.as_slice()
    }

    /// The row, with the kind that it arrived with.
    pub(super) fn row(&self) -> Result<Row, DecodeError> {
        Row::decode(&mut self.0.as_slice())
    }

    /// The values, with capacity for `spare` more.
    pub(super) fn values(&self, spare: usize) -> Result<Vec<Value>, DecodeError> {
        Ok(Row::decode_with_spare(&mut self.0.as_slice(), spare)?.values)
    }

    pub(super) fn with_kind(&self, kind: RowKind) -> Result<Row, DecodeError> {
        Ok(Row { kind, ..self.row()? })
    }
}

/// A row's time or [hash], and a number that tells rows with the same one apart.
pub(super) type Slot = (i64, u64);

/// All slots of these times or hashes.
pub(super) fn slots(first: i64, last: i64) -> RangeInclusive<Slot> {
    (first, 0)..=(last, u64::MAX)
}

/// Equal rows have equal hashes. Maps are keyed by it because whole rows would inflate the page index, which stays in memory.
pub(super) fn hash(values: &[Value]) -> i64 {
    let hash = RowKey::hash_of(values);
    // Tests need collisions.
    i64::from(if cfg!(test) { hash & 0xf000_0000 } else { hash })
}

/// Whether a scan continues.
pub(super) type Visit<B, E> = Result<ControlFlow<B>, E>;

fn break_on_error<B, E>(visit: Visit<B, E>) -> ControlFlow<Result<B, E>> {
    visit.map_or_else(|error| ControlFlow::Break(Err(error)), |flow| flow.map_break(Ok))
}

/// A sorted map that can be paged. Most keys have few rows, for which a tree would allocate a node of eleven.
#[derive(Clone, Record)]
pub(super) struct RowMap<K: Ord, V> {
    /// Sorted. Empty unless `many` is.
    few: Vec<(K, V)>,
    many: MapState<K, V>,
}

impl<K: Ord, V> Default for RowMap<K, V> {
    fn default() -> Self {
        Self { few: Vec::new(), many: MapState::default() }
    }
}

impl<K: Ord + Record, V: Record> RowMap<K, V> {
    pub(super) fn len(&self) -> u64 {
        (self.few.len() + self.many.len()) as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Prefetches the entries of a small map.
    pub(super) fn prefetch(&self) {
        prefetch_slice(&self.few);
    }

    fn position(&self, key: &K) -> Option<usize> {
        self.few.binary_search_by(|(other, _)| other.cmp(key)).ok()
    }

    /// The position of the first entry of a small map that is not before the range.
    fn start_of(&self, range: &impl RangeBounds<K>) -> usize {
        let from_start: (Bound<&K>, Bound<&K>) = (range.start_bound(), Bound::Unbounded);
        self.few.partition_point(|(key, _)| !RangeBounds::<K>::contains(&from_start, key))
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        match self.position(key) {
            Some(at) => self.few.get(at).map(|(_, value)| value),
            None => self.many.get(key),
        }
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match self.position(key) {
            Some(at) => self.few.get_mut(at).map(|(_, value)| value),
            None => self.many.get_mut(key),
        }
    }

    /// Adds a key that the map does not have.
    pub(super) fn insert(&mut self, key: K, value: V) {
        if self.many.is_empty() && self.few.len() < FEW_MAX {
            if self.few.len() == self.few.capacity() {
                // A vector would start with four entries.
                self.few.reserve_exact(self.few.len().max(1));
            }
            self.few.insert(self.few.partition_point(|(other, _)| *other < key), (key, value));
            return;
        }
        for (key, value) in std::mem::take(&mut self.few) {
            self.many.put(key, value);
        }
        self.many.put(key, value);
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        match self.position(key) {
            Some(at) => Some(self.few.remove(at).1),
            None => self.many.remove(key),
        }
    }

    pub(super) fn first(&self) -> Option<(&K, &V)> {
        self.few.first().map(|(key, value)| (key, value)).or_else(|| self.many.first())
    }

    pub(super) fn last(&self) -> Option<(&K, &V)> {
        self.few.last().map(|(key, value)| (key, value)).or_else(|| self.many.last())
    }

    pub(super) fn pop_first(&mut self) -> Option<(K, V)> {
        self.pop_first_if(|_| true)
    }

    pub(super) fn pop_first_if(&mut self, accept: impl FnOnce(&K) -> bool) -> Option<(K, V)> {
        let key = self.first().filter(|(key, _)| accept(key))?.0.clone();
        self.remove(&key).map(|value| (key, value))
    }

    pub(super) fn pop_last(&mut self) -> Option<(K, V)> {
        let key = self.last()?.0.clone();
        self.remove(&key).map(|value| (key, value))
    }

    /// The greatest key that is at most `limit`.
    pub(super) fn floor(&self, limit: &K) -> Option<K> {
        let among_few = self.few.iter().map(|(key, _)| key).rfind(|key| *key <= limit).cloned();
        among_few.or_else(|| self.many.scan_rev(..=limit, |key, _| ControlFlow::Break(key.clone())))
    }

    /// [`MapState::scan`] with a function that can fail.
    pub(super) fn scan<B, E>(
        &self,
        range: impl RangeBounds<K>,
        mut each: impl FnMut(&K, &V) -> Visit<B, E>,
    ) -> Result<Option<B>, E> {
        if !self.many.is_empty() {
            return self.many.scan(range, |key, value| break_on_error(each(key, value))).transpose();
        }
        let mut entries = self.few.iter().skip(self.start_of(&range)).take_while(|(key, _)| range.contains(key));
        entries.try_for_each(|(key, value)| break_on_error(each(key, value))).break_value().transpose()
    }

    /// [`MapState::scan_mut`] with a function that can fail.
    pub(super) fn scan_mut<B, E>(
        &mut self,
        range: impl RangeBounds<K>,
        mut each: impl FnMut(&K, &mut V) -> Visit<B, E>,
    ) -> Result<Option<B>, E> {
        if !self.many.is_empty() {
            return self.many.scan_mut(range, |key, value| break_on_error(each(key, value))).transpose();
        }
        let start = self.start_of(&range);
        let mut entries = self.few.iter_mut().skip(start).take_while(|(key, _)| range.contains(key));
        entries.try_for_each(|(key, value)| break_on_error(each(key, value))).break_value().transpose()
    }
}
