//! What a map and a list in pages have in common.

use std::sync::Arc;

use perennial_types::heap::{ARC_HEADER, allocation};
use perennial_types::layout::decoded;
use perennial_types::pages::{Page, PageCall, PageId, PageList, PageReader};
use perennial_types::{Record, error_chain};

/// A collection goes into pages when it has more elements.
pub(super) const WHOLE_MAX: usize = if cfg!(test) { 32 } else { 4096 };

/// A collection with fewer elements is never paged.
pub(super) const PAGED_LEN_MIN: usize = 16;

/// Elements for so many full pages are encoded at a time, so a large collection is never in memory twice.
const PAGES_AT_ONCE: usize = if cfg!(test) { 2 } else { 64 };

/// The pages of a collection.
#[derive(Clone)]
pub(super) struct OwnPages {
    list: Arc<PageList>,
    /// There while a job's code has the collection.
    reader: Option<Arc<dyn PageReader>>,
}

impl OwnPages {
    pub(super) fn new(list: PageList) -> Self {
        Self { list: Arc::new(list), reader: None }
    }

    /// The list, if the collection lies in its operator's state and no function has it. Only there it is copied and encoded without its pages.
    pub(super) fn at_rest(&self) -> Option<&PageList> {
        self.reader.is_none().then_some(&self.list)
    }

    pub(super) fn len(&self) -> usize {
        self.list.numbers.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        allocation(ARC_HEADER + size_of::<PageList>()) + self.list.numbers.heap_bytes()
    }

    pub(super) fn numbers_mut(&mut self) -> &mut Vec<u64> {
        &mut Arc::make_mut(&mut self.list).numbers
    }

    pub(super) fn borrow_from(&mut self, call: &mut dyn PageCall) {
        self.reader.get_or_insert_with(|| call.lend(&self.list));
    }

    /// Whether the pages stay in the store. They do not if the collection was moved here from an earlier call.
    pub(super) fn keep(&mut self, call: &mut dyn PageCall) -> bool {
        self.reader.take_if(|reader| call.keep(reader)).is_some()
    }

    /// The elements of a page.
    pub(super) fn read<C: Record>(&self, at: usize) -> C {
        let id = self.list.numbers.get(at).map(|&number| PageId { key_hash: self.list.key_hash, number });
        let page = self.reader.as_ref().zip(id).and_then(|(reader, id)| reader.read(id));
        let Some(Page(bytes)) = page else {
            panic!("a page of a large `MapState` or `ListState` is missing: was it moved out of its keyed state?")
        };
        decoded(&bytes).unwrap_or_else(|error| panic!("a page of the state cannot be read: {}", error_chain(&error)))
    }
}

/// Encodes elements piece by piece. A piece of at most `bytes_max` is one page, and a larger piece gives pages of half that size. `each` gets
/// each page with its first element.
pub(super) fn cut<E: Copy>(
    mut elements: impl ExactSizeIterator<Item = E>,
    encode: impl Fn(E, &mut Vec<u8>),
    bytes_max: usize,
    mut each: impl FnMut(E, &[u8]),
) {
    let (mut bytes, mut ends) = (Vec::with_capacity(2 * bytes_max), Vec::with_capacity(elements.len().min(bytes_max)));
    let mut page = Vec::new();
    while elements.len() > 0 {
        bytes.clear();
        ends.clear();
        while bytes.len() < PAGES_AT_ONCE * bytes_max
            && let Some(element) = elements.next()
        {
            encode(element, &mut bytes);
            ends.push((element, bytes.len()));
        }
        let bytes_min = if bytes.len() <= bytes_max { usize::MAX } else { bytes_max / 2 };
        let (mut rest, mut start) = (ends.as_slice(), 0);
        while let Some(&(first, _)) = rest.first() {
            let count = (rest.partition_point(|(_, end)| end - start < bytes_min) + 1).min(rest.len());
            let taken = rest.split_off(..count).unwrap_or_default();
            let end = taken.last().map_or(start, |(_, end)| *end);
            page.clear();
            (count as u32).encode(&mut page);
            page.extend_from_slice(bytes.get(start..end).unwrap_or_default());
            each(first, &page);
            start = end;
        }
    }
}
