//! The pages in which windows and joins store their records once their state exceeds the memory budget.
//!
//! Pages are entries of a second store, in the key group of their key. A page is written once and never loaded into that store again,
//! so only compaction rewrites it.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use perennial_state::{KeyedStore, PageStore, Pages, StateHome};
use perennial_types::layout::decoded;
use perennial_types::pages::{Page, PageId};
use perennial_types::{DecodeError, Key, Record};

use super::extent::Extent;
use crate::{ChainEvent, StateContext, TaskError, cancellation};

/// Memory of the records in the first page of an extent. Small, because records in no page are rewritten with their key.
const PAGE_BYTES_MIN: usize = 256;

/// Each page is this much larger than the one before, so a key with many records needs fewer reads for each.
const PAGE_BYTES_STEP: usize = 4;

/// A join decodes a whole page to find one record.
const PAGE_BYTES_MAX: usize = 4 << 10;

/// A shorter list is not paged, however large its records: it is rewritten only a few times.
const RECORDS_MIN: usize = 4;

/// Most pages that are read together.
const READ_AHEAD_MAX: u32 = 32;

#[derive(Debug, thiserror::Error)]
enum PageError {
    #[error("the state of a window is incomplete: some of its buffered records are missing")]
    Missing,
    #[error("the records buffered in a window's state cannot be deserialized")]
    Decode(#[source] DecodeError),
}

impl From<PageError> for TaskError {
    fn from(error: PageError) -> Self {
        Self::user("keyed state", error)
    }
}

/// The pages of one window or join operator.
pub struct RecordPages {
    home: StateHome,
    source: PageSource,
    is_paging: bool,
}

impl RecordPages {
    /// Name of the state, with the version of its format.
    pub(crate) const STATE: &str = Pages::RECORDS;

    pub(crate) fn new(home: &StateHome, restored: Option<PageStore>) -> Self {
        let is_paging = restored.as_ref().is_some_and(KeyedStore::has_spilled);
        let source = PageSource(restored.map(|store| Arc::new(Mutex::new(store))));
        Self { home: home.clone(), source, is_paging }
    }

    /// Starts paging once `values` have spilled. Called for each batch.
    pub(super) fn follow<K: Key, V: Record>(&mut self, values: &KeyedStore<K, V>) {
        self.is_paging |= values.has_spilled();
    }

    /// Whether new records go into pages.
    #[inline]
    pub(super) fn is_paging(&self) -> bool {
        self.is_paging
    }

    /// Whether any list may have pages.
    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.source.0.is_some()
    }

    pub(super) fn source(&self) -> &PageSource {
        &self.source
    }

    /// Writes the next records as one page at the end of an extent, and returns them. Returns none when `records` has ended.
    pub(super) fn append_page<E: Record>(
        &mut self,
        extent: &mut Extent,
        records: &mut impl Iterator<Item = Result<E, TaskError>>,
    ) -> Result<Vec<E>, TaskError> {
        cancellation::check();
        let mut page = Vec::new();
        let mut bytes = 0;
        while bytes < page_bytes(extent.count)
            && let Some(record) = records.next().transpose()?
        {
            bytes += memory_bytes(&record);
            page.push(record);
        }
        if !page.is_empty() {
            let mut encoded = Vec::with_capacity(bytes + size_of::<u32>());
            page.encode(&mut encoded);
            self.source.0.get_or_insert_with(|| Arc::new(Mutex::new(KeyedStore::for_pages(&self.home))));
            self.source.lock()?.set(extent.page(extent.count), Some(Page(encoded.into())))?;
            extent.count += 1;
        }
        Ok(page)
    }

    pub(super) fn delete(&mut self, extent: Extent) -> Result<(), TaskError> {
        cancellation::check();
        let mut store = self.source.lock()?;
        Ok(extent.pages().try_for_each(|page| store.set(page, None))?)
    }

    /// Snapshots, compacts or releases the pages, as the event requires.
    pub(super) fn control(&mut self, of: &StateContext, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        if self.is_used() { event.keyed(of, Self::STATE, &mut *self.source.lock()?) } else { Ok(()) }
    }
}

/// An extent without pages. It starts at a random number, because subtasks take over each other's pages.
pub(super) fn new_extent(key: &impl Key) -> Extent {
    Extent { key_hash: key.key_hash(), first: RandomState::new().hash_one(()), count: 0 }
}

/// Whether these records fill the page that follows `page_count` others. Only the last is measured, because that can be expensive.
pub(super) fn fills_page<'a, E: Record>(records: impl Iterator<Item = &'a E> + Clone, page_count: u32) -> bool {
    let count = records.clone().count();
    (page_count > 0 || count >= RECORDS_MIN)
        && records.last().is_some_and(|last| count * memory_bytes(last) >= page_bytes(page_count))
}

fn page_bytes(index: u32) -> usize {
    (PAGE_BYTES_MIN + PAGE_BYTES_STEP * index as usize).min(PAGE_BYTES_MAX)
}

pub(super) fn memory_bytes<E: Record>(record: &E) -> usize {
    size_of::<E>().max(1) + record.heap_bytes()
}

/// Reads pages. The store is created with the first page, so the snapshots of state without pages keep their format.
#[derive(Clone, Default)]
pub(super) struct PageSource(Option<Arc<Mutex<PageStore>>>);

impl PageSource {
    fn lock(&self) -> Result<MutexGuard<'_, PageStore>, PageError> {
        Ok(self.0.as_ref().ok_or(PageError::Missing)?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn pages(&self, extent: Extent) -> Result<Vec<Page>, TaskError> {
        cancellation::check();
        let ids: Vec<PageId> = extent.pages().collect();
        let mut pages = vec![None; ids.len()];
        self.lock()?.peek(&ids, |id, page| {
            if let Some(slot) = pages.get_mut(id.number.wrapping_sub(extent.first) as usize) {
                *slot = Some(page.clone());
            }
        })?;
        Ok(pages.into_iter().collect::<Option<_>>().ok_or(PageError::Missing)?)
    }

    /// Decodes the start of one page as `P`.
    pub(super) fn read<P: Record>(&self, extent: Extent, index: u32) -> Result<P, TaskError> {
        let page = self.pages(Extent { first: extent.page(index).number, count: 1, ..extent })?.pop();
        Ok(P::decode(&mut &*page.ok_or(PageError::Missing)?.0).map_err(PageError::Decode)?)
    }

    /// The records of an extent. Read-ahead doubles, so a caller that stops early has caused few reads.
    pub(super) fn records<E: Record>(self, mut extent: Extent) -> impl Iterator<Item = Result<E, TaskError>> {
        let mut read_ahead = 1;
        let mut pages = Vec::new().into_iter();
        let mut records = Vec::new().into_iter();
        let mut next = move || loop {
            if let Some(record) = records.next() {
                return Ok(Some(record));
            } else if let Some(Page(bytes)) = pages.next() {
                records = decoded::<Vec<E>>(&bytes).map_err(PageError::Decode)?.into_iter();
            } else if extent.count > 0 {
                pages = self.pages(extent.take_front(read_ahead))?.into_iter();
                read_ahead = (2 * read_ahead).min(READ_AHEAD_MAX);
            } else {
                return Ok(None);
            }
        };
        std::iter::from_fn(move || next().transpose())
    }
}
