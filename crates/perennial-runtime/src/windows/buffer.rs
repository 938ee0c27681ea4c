//! The records of one key in one window or pane.

use std::borrow::Cow;
use std::sync::OnceLock;

use perennial_types::heap::allocation;
use perennial_types::layout::{Shape, Types};
use perennial_types::{DecodeError, Key, Record};

use super::AggregateFunction;
use super::extent::{Extent, Extents};
use super::pages::{PageSource, RecordPages, fills_page, new_extent};
use crate::TaskError;

pub use stored::Vec as RecordBuffer;

/// The inner side of a join is held in memory if it has at most so many pages: less than 1 MiB of small records.
const INNER_PAGES_MAX: u64 = if cfg!(test) { 2 } else { 512 };

/// Savepoints without layouts identify a state by its type name without the path, and they know this type as `Vec`.
mod stored {
    /// Records in the order of their arrival. Without pages it is encoded like a plain list.
    ///
    /// A clone refers to the same pages. The operator deletes them with their window.
    #[derive(Clone)]
    pub struct Vec<T> {
        /// The records that are in no page.
        pub(super) inline: std::vec::Vec<T>,
        pub(super) paged: Option<Box<super::PagedRecords>>,
    }
}

/// The part of a [`RecordBuffer`] that is stored in pages.
#[derive(Clone, Default)]
pub struct PagedRecords {
    /// Each with the number of inline records that precede it, which is 0 unless buffers were concatenated.
    extents: Extents<u32>,
    /// Set before the window fires.
    source: OnceLock<PageSource>,
}

/// Lets the buffers of an accumulator read their pages.
#[inline]
pub(super) fn attach_pages<T, A: AggregateFunction<T>>(accumulator: &A::Accumulator, pages: &RecordPages) {
    for paged in A::paged_records(accumulator).into_iter().flatten() {
        paged.source.get_or_init(|| pages.source().clone());
    }
}

/// Deletes the pages of an accumulator that is dropped.
#[inline]
pub(super) fn delete_pages<T, A: AggregateFunction<T>>(
    accumulator: &A::Accumulator,
    pages: &mut RecordPages,
) -> Result<(), TaskError> {
    let mut extents = A::paged_records(accumulator).into_iter().flatten().flat_map(|paged| &paged.extents.0);
    extents.try_for_each(|(extent, _)| pages.delete(*extent))
}

impl<T> Default for RecordBuffer<T> {
    fn default() -> Self {
        Self { inline: Vec::new(), paged: None }
    }
}

impl<T: Record> RecordBuffer<T> {
    /// All records, in memory.
    #[inline]
    pub fn load(&self) -> Result<Cow<'_, [T]>, TaskError> {
        match self.paged {
            None => Ok(Cow::Borrowed(&self.inline)),
            Some(_) => self.iter().map(|record| record.map(Cow::into_owned)).collect(),
        }
    }

    /// All records, with only a few pages in memory at a time.
    pub fn iter(&self) -> impl Iterator<Item = Result<Cow<'_, T>, TaskError>> {
        let inline = |from: u32, to: usize| {
            self.inline.get(from as usize..to).unwrap_or_default().iter().map(|record| Ok(Cow::Borrowed(record)))
        };
        let mut start = 0;
        let front = self.extents().iter().flat_map(move |&(extent, position)| {
            let source = self.paged().and_then(|paged| paged.source.get()).cloned().unwrap_or_default();
            let paged = source.records::<T>(extent).map(|record| record.map(Cow::Owned));
            inline(std::mem::replace(&mut start, position), position as usize).chain(paged)
        });
        front.chain(inline(self.extents().last().map_or(0, |(_, position)| *position), self.inline.len()))
    }

    /// Calls `each` with every record and all of `others`, which come in several slices if they are too large for memory.
    pub fn cross<O: Record>(&self, others: &RecordBuffer<O>, mut each: impl FnMut(&T, &[O])) -> Result<(), TaskError> {
        if self.is_empty() || others.is_empty() {
            return Ok(());
        }
        if others.extents().iter().map(|(extent, _)| u64::from(extent.count)).sum::<u64>() > INNER_PAGES_MAX {
            return self.iter().try_for_each(|record| {
                let record = record?;
                others.iter().try_for_each(|other| other.map(|other| each(&record, std::slice::from_ref(&other))))
            });
        }
        let others = others.load()?;
        match self.paged {
            None => self.inline.iter().for_each(|record| each(record, &others)),
            Some(_) => self.iter().try_for_each(|record| record.map(|record| each(&record, &others)))?,
        }
        Ok(())
    }

    #[inline]
    pub(super) fn push(&mut self, record: T) {
        self.inline.push(record);
    }

    /// Appends the records of another buffer without reading its pages.
    pub(super) fn append(&mut self, other: &Self) {
        for (extent, position) in other.extents() {
            self.paged.get_or_insert_default().extents.push(*extent, self.inline.len() as u32 + position);
        }
        self.inline.extend_from_slice(&other.inline);
    }

    pub(super) fn paged(&self) -> Option<&PagedRecords> {
        self.paged.as_deref()
    }

    /// Moves the inline records to pages if they fill one, or if they precede an extent: a restore with a changed type expects them last.
    pub(super) fn page_out(&mut self, key: &impl Key, pages: &mut RecordPages) -> Result<(), TaskError> {
        let (page_count, position) = self.extents().last().map_or((0, 0), |(last, position)| (last.count, *position));
        if position == 0 && !(pages.is_paging() && fills_page(self.inline.iter(), page_count)) {
            return Ok(());
        }
        let extents = &mut self.paged.get_or_insert_default().extents;
        if extents.0.first().is_none_or(|(_, position)| *position > 0) {
            extents.push(new_extent(key), 0);
            extents.0.rotate_right(1);
        }
        for (extent, position) in extents.0.iter_mut().rev() {
            let position = (std::mem::take(position) as usize).min(self.inline.len());
            let mut records = self.inline.drain(position..).map(Ok);
            while !pages.append_page(extent, &mut records)?.is_empty() {}
            if position == 0 {
                break;
            }
        }
        self.inline = Vec::new();
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.inline.is_empty() && self.paged.is_none()
    }

    fn extents(&self) -> &[(Extent, u32)] {
        self.paged().map_or(&[], |paged| &paged.extents.0)
    }
}

impl<T: Record> Record for RecordBuffer<T> {
    const FIXED_BYTES: Option<usize> = None;
    const STATE_PARTS: usize = 1;

    fn shape(types: &mut Types) -> Shape {
        Vec::<T>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        self.inline.heap_bytes()
            + self.paged().map_or(0, |paged| allocation(size_of_val(paged)) + paged.extents.heap_bytes())
    }

    fn encode(&self, out: &mut Vec<u8>) {
        if let Some(paged) = &self.paged {
            paged.extents.encode_head(out);
        }
        self.inline.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let extents = Extents::decode_head(input)?;
        let paged = extents.map(|extents| Box::new(PagedRecords { extents, source: OnceLock::new() }));
        Ok(Self { paged, inline: Record::decode(input)? })
    }
}
