//! Maps and lists of a key's state whose elements lie in pages: what the collections, the store of pages and conversions agree on.
//!
//! ```text
//! collection   u32 count, elements                         as everywhere
//! in pages     u32::MAX, list of pages, notes, collection  the elements of the pages, and then those of the collection
//! page         collection
//! ```
//! Notes are a `u32` length and bytes that only the map or list reads. A reader that knows no pages finds too few bytes for the count.
//! This form stays within a key's state and its files: a collection that a function copies or emits is whole.

use std::panic::RefUnwindSafe;
use std::sync::Arc;

use crate::heap::{ARC_HEADER, allocation};
use crate::record::take;
use crate::{DecodeError, Key, Record};

/// Stands in place of the count.
const IN_PAGES: u32 = u32::MAX;

/// Names a page. The page is of the same key group as its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PageId {
    /// [`Key::key_hash`] of the key whose state it belongs to.
    pub key_hash: u32,
    /// No other page has it.
    pub number: u64,
}

impl Record for PageId {
    const FIXED_BYTES: Option<usize> = Some(12);

    fn encode(&self, out: &mut Vec<u8>) {
        (self.key_hash, self.number).encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Record::decode(input).map(|(key_hash, number)| Self { key_hash, number })
    }
}

impl Key for PageId {
    fn has_unique_encoding() -> bool {
        true
    }

    fn key_hash(&self) -> u32 {
        self.key_hash
    }
}

/// Some elements, encoded as a collection.
#[derive(Debug, Clone)]
pub struct Page(pub Arc<[u8]>);

impl Record for Page {
    const FIXED_BYTES: Option<usize> = None;

    fn heap_bytes(&self) -> usize {
        allocation(ARC_HEADER + self.0.len())
    }

    fn encode(&self, out: &mut Vec<u8>) {
        encode_bytes(&self.0, out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        decode_bytes(input).map(|bytes| Self(bytes.into()))
    }
}

fn encode_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).encode(out);
    out.extend_from_slice(bytes);
}

fn decode_bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let length = u32::decode(input)?;
    take(input, length as usize)
}

/// The pages of one collection, in the order of their elements.
#[derive(Debug, Clone)]
pub struct PageList {
    /// As in [`PageId`].
    pub key_hash: u32,
    /// Of each page.
    pub numbers: Vec<u64>,
}

impl PageList {
    /// Its pages.
    pub fn ids(&self) -> impl Iterator<Item = PageId> {
        self.numbers.iter().map(|&number| PageId { key_hash: self.key_hash, number })
    }

    /// Appends what stands in front of the elements that are in no page.
    pub fn encode_head(&self, notes: &[u8], out: &mut Vec<u8>) {
        (IN_PAGES, self.key_hash).encode(out);
        self.numbers.encode(out);
        encode_bytes(notes, out);
    }

    /// Takes list and notes off the front of a collection, if it is in pages.
    #[inline]
    pub fn decode_head<'a>(input: &mut &'a [u8]) -> Result<Option<(Self, &'a [u8])>, DecodeError> {
        let Some(rest) = input.strip_prefix(&IN_PAGES.to_le_bytes()) else { return Ok(None) };
        *input = rest;
        let (key_hash, numbers) = Record::decode(input)?;
        Ok(Some((Self { key_hash, numbers }, decode_bytes(input)?)))
    }
}

/// Gives pages.
pub trait PageReader: Send + Sync + RefUnwindSafe {
    /// A page, if there is one of this name.
    ///
    /// # Panics
    ///
    /// When the disk fails: the collections' methods return no errors. The task fails with the message.
    fn read(&self, page: PageId) -> Option<Page>;

    /// The pages of the collection with this list and these notes, in order.
    fn ids(&self, list: &PageList, _notes: &[u8]) -> Result<Vec<PageId>, DecodeError> {
        Ok(list.ids().collect())
    }
}

/// The store of pages during one call of a job's function.
pub trait PageCall {
    /// Lets a collection read its pages. They are removed after the call unless the collection [keeps](Self::keep) them.
    fn lend(&mut self, list: &Arc<PageList>) -> Arc<dyn PageReader>;

    /// The collection with this reader is still in the key's state. False says that the reader is of another call.
    fn keep(&mut self, reader: &Arc<dyn PageReader>) -> bool;

    /// A list without pages, for a collection of the key.
    fn new_list(&mut self) -> PageList;

    /// Writes a page of the key, a new one unless it has a number. Returns its number.
    fn write(&mut self, number: Option<u64>, page: &[u8]) -> u64;

    /// Removes a page of the key.
    fn remove(&mut self, number: u64);
}

/// A collection in a key's state that can lie in pages.
pub trait StatePart {
    /// A function is about to be called with the state.
    fn begin(&mut self, call: &mut dyn PageCall);

    /// The call has ended: changes go into pages.
    fn end(&mut self, call: &mut dyn PageCall);
}
