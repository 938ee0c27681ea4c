//! Reads and searches the entries of a block. A method returns none if the block is malformed.

use std::cmp::Ordering;
use std::ops::Range;

use super::{Located, PACKED, PACKED_VERSION, PLAIN, WORD_BYTES};
use crate::run::Rank;

/// The words of a row that hold its two lengths.
const LENGTH_WORDS: usize = 2;

/// A position in a block. Each method takes the bytes that [`open`](Self::open) got.
#[derive(Clone, Default)]
pub(in crate::run) struct BlockReader {
    is_packed: bool,
    /// The entries after the current one: their bytes in a plain block, their row numbers in a packed one.
    left: Range<usize>,
    /// The current entry, in a plain block or in `row`.
    current: Located,
    /// The columns whose rows differ. `row` already has the words of the others.
    columns: Vec<Column>,
    row: Vec<[u8; WORD_BYTES]>,
    /// The offset of the value in `row`.
    value_at: usize,
}

#[derive(Clone)]
struct Column {
    /// Its index in a row.
    word: usize,
    shared: u32,
    shift: u8,
    width: u8,
    /// The offset of its bits.
    at: usize,
}

impl BlockReader {
    /// Goes in front of the first entry of the block in this range.
    pub(in crate::run) fn open(&mut self, bytes: &[u8], block: Range<usize>, version: u32) -> Option<()> {
        self.is_packed = false;
        self.left = block.clone();
        if version < PACKED_VERSION {
            return Some(());
        }
        self.left.start += 1;
        match bytes.get(block.clone())?.split_first()? {
            (&PLAIN, _) => Some(()),
            (&PACKED, packed) => self.open_packed(packed, block.end),
            _ => None,
        }
    }

    fn open_packed(&mut self, packed: &[u8], end: usize) -> Option<()> {
        let (counts, mut rest) = packed.split_first_chunk::<6>()?;
        let &[rows, key_words, value_words] = counts.as_chunks().0 else { return None };
        let [rows, key_words, value_words] = [rows, key_words, value_words].map(u16::from_le_bytes).map(usize::from);
        self.is_packed = true;
        self.left = 0..rows;
        self.value_at = (LENGTH_WORDS + key_words) * WORD_BYTES;
        self.columns.clear();
        self.row.clear();
        for word in 0..LENGTH_WORDS + key_words + value_words {
            let (&[shared @ .., shift, width], bits) = rest.split_first_chunk::<6>()?;
            if u32::from(shift) + u32::from(width) > u32::BITS {
                return None;
            }
            self.row.push(shared);
            if width > 0 {
                let shared = u32::from_le_bytes(shared);
                self.columns.push(Column { word, shared, shift, width, at: end - bits.len() });
            }
            rest = bits.get((rows * usize::from(width)).div_ceil(8)..)?;
        }
        (rows > 0 && rest.is_empty()).then_some(())
    }

    /// Whether [`advance`](Self::advance) has an entry to go to.
    #[inline(always)]
    pub(in crate::run) fn has_next(&self) -> bool {
        !self.left.is_empty()
    }

    /// Goes to the next entry.
    #[inline(always)]
    pub(in crate::run) fn advance(&mut self, bytes: &[u8]) -> Option<()> {
        if self.is_packed {
            let row = self.left.next()?;
            return self.unpack(bytes, row);
        }
        self.current = Located::at(bytes.get(..self.left.end)?, self.left.start)?;
        self.left.start = self.current.end;
        Some(())
    }

    #[inline(always)]
    fn unpack(&mut self, bytes: &[u8], row: usize) -> Option<()> {
        for &Column { word, shared, shift, width, at } in &self.columns {
            let bit = row * usize::from(width);
            let bits = (eight_bytes(bytes.get(at + bit / 8..)?) >> (bit % 8)) & ((1 << width) - 1);
            *self.row.get_mut(word)? = (shared | (bits << shift) as u32).to_le_bytes();
        }
        let [key_bytes, value_bytes] = self.row.first_chunk()?.map(|length| u32::from_le_bytes(length) as usize);
        let key_at = LENGTH_WORDS * WORD_BYTES;
        let end = self.value_at + value_bytes.saturating_sub(1);
        let value = (value_bytes > 0).then_some(self.value_at..end);
        self.current = Located { key: key_at..key_at + key_bytes, value, end };
        (self.current.key.end <= self.value_at && end <= self.row.len() * WORD_BYTES).then_some(())
    }

    /// The key of the current entry.
    #[inline(always)]
    pub(in crate::run) fn key<'a>(&'a self, bytes: &'a [u8]) -> &'a [u8] {
        self.part(bytes, self.current.key.clone())
    }

    /// The value of the current entry, unless its key is removed.
    #[inline(always)]
    pub(in crate::run) fn value<'a>(&'a self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        self.current.value.clone().map(|value| self.part(bytes, value))
    }

    #[inline(always)]
    fn part<'a>(&'a self, bytes: &'a [u8], range: Range<usize>) -> &'a [u8] {
        let entries = if self.is_packed { self.row.as_flattened() } else { bytes };
        entries.get(range).unwrap_or_default()
    }

    /// Goes to the entry of a key in a block that was just opened. Returns whether there is one.
    pub(in crate::run) fn seek(&mut self, bytes: &[u8], rank: Rank, key: &[u8]) -> Option<bool> {
        if !self.is_packed {
            return self.scan(bytes, key);
        }
        while self.has_next() {
            let middle = self.left.start.midpoint(self.left.end);
            self.unpack(bytes, middle)?;
            let other = self.key(bytes);
            match Rank::of(rank.group(), other).cmp(&rank).then_with(|| other.cmp(key)) {
                Ordering::Less => self.left.start = middle + 1,
                Ordering::Greater => self.left.end = middle,
                Ordering::Equal => return Some(true),
            }
        }
        Some(false)
    }

    fn scan(&mut self, bytes: &[u8], key: &[u8]) -> Option<bool> {
        let mut rest = bytes.get(self.left.clone())?;
        let mut parts = Located::default();
        let mut lengths = None;
        while !rest.is_empty() {
            // Most entries have the lengths of the entry before. Then the processor knows where the next entry is, and reads ahead.
            if lengths.is_none() || lengths != rest.first_chunk::<2>().copied() {
                parts = Located::at(rest, 0)?;
                lengths = rest.get(..parts.key.start).and_then(|lengths| lengths.try_into().ok());
            }
            let (entry, later) = rest.split_at_checked(parts.end)?;
            if entry.get(parts.key.clone()).is_some_and(|other| is_same(other, key)) {
                self.left.start = self.left.end - rest.len();
                return self.advance(bytes).map(|()| true);
            }
            rest = later;
        }
        Some(false)
    }

    /// Goes to the entry that accounts for a byte of a block that was just opened. The block begins at offset 0.
    pub(in crate::run) fn seek_byte(&mut self, bytes: &[u8], offset: usize) -> Option<()> {
        if self.is_packed {
            self.left.start = (offset * self.left.end).checked_div(bytes.len())?;
            return self.advance(bytes);
        }
        self.advance(bytes)?;
        while self.has_next() && self.current.end <= offset {
            self.advance(bytes)?;
        }
        Some(())
    }
}

/// The first eight bytes, padded with zeros.
#[inline(always)]
fn eight_bytes(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

/// Most keys of a block differ in their first or last byte, and then no call compares the rest.
#[inline(always)]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.first() == other.first() && one.last() == other.last() && one == other
}
