//! Puts the elements of paged collections back into their values.

use std::sync::{Arc, Mutex, PoisonError};

use perennial_types::layout::{Conversion, Layout, Shape};
use perennial_types::pages::{Page, PageId, PageList, PageReader};
use perennial_types::{DecodeError, KeyGroupRange, MaxParallelism, Record, key_group};

use super::{Downgrade, DowngradeError, Layer};
use crate::{Budget, PageStore, Pages, StateFileError, StateHeader, StateHome};

/// Memory for the pages that are in no run. The rest spills.
const BUDGET_BYTES: u64 = 64 << 20;

/// The pages that one subtask wrote for one operator.
pub(super) struct PageInliner {
    store: Mutex<PageStore>,
    /// Why a page could not be read. A [`PageReader`] cannot return errors.
    failure: Mutex<Option<StateFileError>>,
    has_records: bool,
    groups: KeyGroupRange,
    max_parallelism: MaxParallelism,
}

impl PageInliner {
    /// Opens the state with the pages. None if it has no layers.
    pub(super) fn load(downgrade: &Downgrade<'_>, layers: &[Layer<'_>]) -> Result<Option<Self>, DowngradeError> {
        let Some(&(file, newest)) = layers.last() else { return Ok(None) };
        let has_records = newest.name == Pages::RECORDS;
        if !has_records && !Pages::is_name_for_collections(&newest.name) {
            return Err(DowngradeError::UnknownPages(newest.name.clone()));
        }
        let (groups, max_parallelism) = (downgrade.groups, file.header().max_parallelism);
        let mut store = PageStore::new(&StateHome {
            budget: Budget::new(BUDGET_BYTES),
            directory: Arc::clone(&downgrade.scratch),
            groups,
            max_parallelism,
            meter: Arc::default(),
        });
        store.open(downgrade.open_runs(&newest.runs)?, None);
        let mut changes = Vec::new();
        for &(file, state) in layers {
            for block in file.removed(state, groups) {
                block?.read(None, |id: PageId, ()| changes.push((id, None)))?;
                changes.drain(..).try_for_each(|(id, page)| store.set(id, page))?;
            }
            for block in file.blocks(state, groups) {
                block?.read(None, |id: PageId, page: Page| changes.push((id, Some(page))))?;
                changes.drain(..).try_for_each(|(id, page)| store.set(id, page))?;
            }
        }
        Ok(Some(Self { store: Mutex::new(store), failure: Mutex::default(), has_records, groups, max_parallelism }))
    }

    /// A value of `state` as it is encoded without pages.
    pub(super) fn inline(&self, state: &StateHeader, value: &[u8]) -> Result<Vec<u8>, DowngradeError> {
        let (_, layout) = state.layout.as_ref().ok_or(DecodeError::Invalid("layout"))?;
        let inlined = layout.joined(value, self);
        if let Some(error) = self.failure.lock().unwrap_or_else(PoisonError::into_inner).take() {
            return Err(error.into());
        }
        let inlined = inlined?;
        if self.has_records && state.name == Pages::INTERVAL_JOIN_STATE && inlined != value {
            return Ok(sort_by_time(layout, &inlined)?);
        }
        Ok(inlined)
    }
}

impl PageReader for PageInliner {
    fn read(&self, id: PageId) -> Option<Page> {
        let mut found = None;
        let mut store = self.store.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = store.peek(&[id], |_, page| found = Some(page.clone())) {
            *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        }
        found
    }

    fn ids(&self, list: &PageList, notes: &[u8]) -> Result<Vec<PageId>, DecodeError> {
        // Unsorted blocks also have the keys of other subtasks. The job skips those entries, and their pages are not loaded.
        if !self.groups.contains(key_group(list.key_hash, self.max_parallelism)) {
            return Ok(Vec::new());
        }
        if self.has_records { Pages::record_ids(list, notes) } else { Ok(list.ids().collect()) }
    }
}

/// Sorts both sides of an interval join's value. Pages overlap in time, but older jobs do a binary search.
fn sort_by_time(layout: &Layout, mut value: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let Shape::Tuple(sides) = &layout.shape else { return Err(DecodeError::Invalid("layout")) };
    let mut sorted = Vec::with_capacity(value.len());
    for side in sides {
        let Shape::List(element) = side else { return Err(DecodeError::Invalid("layout")) };
        let element = Conversion::as_written(&Layout { shape: (**element).clone(), types: layout.types.clone() });
        let count = u32::decode(&mut value)?;
        let mut records = Vec::new();
        for _ in 0..count {
            let mut record = Vec::new();
            element.convert(&mut value, &mut record)?;
            records.push((i64::decode(&mut record.as_slice())?, record));
        }
        records.sort_by_key(|(time, _)| *time);
        count.encode(&mut sorted);
        sorted.extend(records.into_iter().flat_map(|(_, record)| record));
    }
    Ok(sorted)
}
