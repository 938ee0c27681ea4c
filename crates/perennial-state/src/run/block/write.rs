//! Collects the entries of a block, and packs them if that saves space.

use super::{PACKED, PACKED_VERSION, PLAIN, WORD_BYTES};
use crate::run::Entry;

/// A block stays plain unless packing saves this part of it, because plain entries are quicker to write and read.
const SAVED_PART_MIN: usize = 4;

/// A block is not packed if padding would multiply its size by more than this.
const PADDING_MAX: usize = 4;

/// So many blocks stay plain after a full block that was not worth packing. The entries of a run are alike, and an attempt takes time.
const SKIPPED_BLOCKS: usize = 31;

/// Bounds the memory for the plain entries of a block that packs very well.
const PACKING_RATIO_MAX: usize = 32;

pub(in crate::run) struct BlockWriter {
    version: u32,
    /// The intended size of a block, and the size of plain entries that is expected to give such a block.
    block_bytes: usize,
    plain_bytes_max: usize,
    plain: Vec<u8>,
    rows: Vec<Row>,
    column: Vec<u32>,
    blocks_to_skip: usize,
}

/// The positions of an entry in the plain form. They count only in a block of less than 4 GiB.
#[derive(Clone, Copy)]
struct Row {
    key_at: u32,
    value_at: u32,
    end: u32,
    has_value: bool,
}

impl BlockWriter {
    pub(in crate::run) fn new(version: u32, block_bytes: usize) -> Self {
        Self {
            version,
            block_bytes,
            plain_bytes_max: block_bytes,
            plain: Vec::new(),
            rows: Vec::new(),
            column: Vec::new(),
            blocks_to_skip: 0,
        }
    }

    pub(in crate::run) fn is_empty(&self) -> bool {
        self.plain.is_empty()
    }

    pub(in crate::run) fn is_full(&self) -> bool {
        self.plain.len() >= self.plain_bytes_max
    }

    #[inline(always)]
    pub(in crate::run) fn push(&mut self, entry: Entry<'_>) {
        entry.encode(&mut self.plain);
        let end = self.plain.len();
        let value_at = end - entry.value.map_or(0, <[u8]>::len);
        let key_at = value_at - entry.key.len();
        let has_value = entry.value.is_some();
        self.rows.push(Row { key_at: key_at as u32, value_at: value_at as u32, end: end as u32, has_value });
    }

    /// Appends the block, and begins the next one.
    pub(in crate::run) fn finish(&mut self, out: &mut Vec<u8>) {
        let start = out.len();
        if self.version < PACKED_VERSION {
            out.extend_from_slice(&self.plain);
        } else if self.blocks_to_skip > 0 || self.pack(out).is_none() {
            out.truncate(start);
            out.push(PLAIN);
            out.extend_from_slice(&self.plain);
            // The short last block of a key group says little about the next blocks.
            let skipped = if self.is_full() { SKIPPED_BLOCKS } else { 0 };
            self.blocks_to_skip = self.blocks_to_skip.checked_sub(1).unwrap_or(skipped);
        }
        if self.is_full() {
            let ratio = self.plain.len() as f64 / (out.len() - start) as f64;
            self.plain_bytes_max = (self.block_bytes as f64 * ratio.clamp(1.0, PACKING_RATIO_MAX as f64)) as usize;
        }
        self.plain.clear();
        self.rows.clear();
    }

    /// Appends the packed form. Returns none if the plain form is to be used instead.
    fn pack(&mut self, out: &mut Vec<u8>) -> Option<()> {
        let Self { plain, rows, column, .. } = self;
        u32::try_from(plain.len()).ok()?;
        let key_length = |row: &Row| row.value_at - row.key_at;
        let value_length = |row: &Row| row.end - row.value_at;
        let longest = |[key, value]: [u32; 2], row: &Row| [key.max(key_length(row)), value.max(value_length(row))];
        let [key_words, value_words] =
            rows.iter().fold([0; 2], longest).map(|bytes| (bytes as usize).div_ceil(WORD_BYTES));
        if rows.len() * (key_words + value_words) * WORD_BYTES > PADDING_MAX * plain.len() {
            return None;
        }
        let end_max = out.len() + plain.len() - plain.len() / SAVED_PART_MIN;
        out.push(PACKED);
        for count in [rows.len(), key_words, value_words] {
            out.extend(u16::try_from(count).ok()?.to_le_bytes());
        }
        pack_column(rows.iter().map(key_length), column, out);
        pack_column(rows.iter().map(|row| value_length(row) + u32::from(row.has_value)), column, out);
        for offset in (0..key_words).map(|word| word * WORD_BYTES) {
            pack_column(rows.iter().map(|row| word(plain, row.key_at as usize + offset, row.value_at)), column, out);
        }
        for offset in (0..value_words).map(|word| word * WORD_BYTES) {
            pack_column(rows.iter().map(|row| word(plain, row.value_at as usize + offset, row.end)), column, out);
        }
        (out.len() <= end_max).then_some(())
    }
}

/// The word at an offset, with zeros for the bytes from `end` on.
#[inline(always)]
fn word(bytes: &[u8], at: usize, end: u32) -> u32 {
    let part = bytes.get(at..end as usize).unwrap_or_default();
    match part.first_chunk() {
        Some(word) => u32::from_le_bytes(*word),
        None => part.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte)),
    }
}

/// Appends a column of at least one word. `buffer` is scratch memory.
#[inline(always)]
fn pack_column(words: impl Iterator<Item = u32>, buffer: &mut Vec<u32>, out: &mut Vec<u8>) {
    buffer.clear();
    buffer.extend(words);
    pack_words(buffer, out);
}

fn pack_words(words: &[u32], out: &mut Vec<u8>) {
    let first = words.first().copied().unwrap_or_default();
    let varying = words.iter().fold(0, |varying, word| varying | (word ^ first));
    let shift = varying.trailing_zeros() % u32::BITS;
    let width = u32::BITS - (varying >> shift).leading_zeros();
    let mask = (((1_u64 << width) - 1) << shift) as u32;
    out.extend((first & !mask).to_le_bytes());
    out.extend([shift as u8, width as u8]);
    if width == 0 {
        return;
    }
    let mut at = out.len();
    let end = at + (words.len() * width as usize).div_ceil(8);
    // Each store writes eight bytes, and the next store overwrites those that are not complete.
    out.resize(end + size_of::<u64>(), 0);
    let mut pending = 0_u64;
    let mut pending_bits = 0;
    for word in words {
        pending |= u64::from((word & mask) >> shift) << pending_bits;
        pending_bits += width;
        if let Some(space) = out.get_mut(at..at + size_of::<u64>()) {
            space.copy_from_slice(&pending.to_le_bytes());
        }
        at += pending_bits as usize / 8;
        pending >>= pending_bits / 8 * 8;
        pending_bits %= 8;
    }
    out.truncate(end);
}
