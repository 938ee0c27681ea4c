//! Where the paged records of one key are stored.
//!
//! A key that is used again after a flush is written again, so its value must not grow with its records. It therefore lists extents
//! instead of pages. The encoding is that of a [collection in pages](perennial_types::pages):
//!
//! ```text
//! list of pages   the first page number of each extent
//! notes           the u32 page count of each extent, then the owner's metadata of each extent
//! ```

use perennial_types::heap::allocation;
use perennial_types::pages::{PageId, PageList};
use perennial_types::{DecodeError, Record};

/// Pages with consecutive numbers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    pub(super) key_hash: u32,
    pub(super) first: u64,
    pub(super) count: u32,
}

impl Extent {
    pub(super) fn page(self, index: u32) -> PageId {
        PageId { key_hash: self.key_hash, number: self.first.wrapping_add(index.into()) }
    }

    pub(super) fn pages(self) -> impl Iterator<Item = PageId> {
        (0..self.count).map(move |index| self.page(index))
    }

    /// Removes up to `count` pages from the front and returns them.
    pub(super) fn take_front(&mut self, count: u32) -> Self {
        let front = Self { count: count.min(self.count), ..*self };
        self.first = self.page(front.count).number;
        self.count -= front.count;
        front
    }

    /// The extents of an encoded collection. Leaves their metadata in `notes`.
    pub(super) fn decode_all(list: &PageList, notes: &mut &[u8]) -> Result<Vec<Self>, DecodeError> {
        let extent = |&first| Ok(Self { key_hash: list.key_hash, first, count: u32::decode(notes)? });
        list.numbers.iter().map(extent).collect()
    }
}

/// The extents of one list of records, each with metadata `M`.
#[derive(Debug, Clone, Default)]
pub(super) struct Extents<M>(pub(super) Vec<(Extent, M)>);

impl<M: Record> Extents<M> {
    pub(super) fn push(&mut self, extent: Extent, metadata: M) {
        // Most lists have one extent, and a `Vec` would allocate for four.
        if self.0.is_empty() {
            self.0.reserve_exact(1);
        }
        self.0.push((extent, metadata));
    }

    pub(super) fn heap_bytes(&self) -> usize {
        allocation(self.0.capacity() * size_of::<(Extent, M)>())
    }

    /// Appends what precedes the records that are in no page.
    pub(super) fn encode_head(&self, out: &mut Vec<u8>) {
        let Some(&(Extent { key_hash, .. }, _)) = self.0.first() else { return };
        let mut notes = Vec::with_capacity(size_of_val(self.0.as_slice()));
        self.0.iter().for_each(|(extent, _)| extent.count.encode(&mut notes));
        self.0.iter().for_each(|(_, metadata)| metadata.encode(&mut notes));
        PageList { key_hash, numbers: self.0.iter().map(|(extent, _)| extent.first).collect() }
            .encode_head(&notes, out);
    }

    /// Reads the head of a list, if the list has pages.
    pub(super) fn decode_head(input: &mut &[u8]) -> Result<Option<Self>, DecodeError> {
        let Some((list, mut notes)) = PageList::decode_head(input)? else { return Ok(None) };
        let mut extents = Vec::with_capacity(list.numbers.len());
        for extent in Extent::decode_all(&list, &mut notes)? {
            extents.push((extent, M::decode(&mut notes)?));
        }
        Ok(Some(Self(extents)))
    }
}
