//! The entries of one block of a run, in plain or packed form.
//!
//! ```text
//! plain     for each entry: length of the key, length of the value plus 1 (0: the key is removed), key, value
//! packed    u16 entries, u16 words of the longest key, u16 words of the longest value, columns
//! column    u32 shared bits, u8 shift, u8 width, `width` bits for each entry, padded to a byte
//! ```
//! A block of version 1 is plain. In version 2 a first byte names the form: 0 is plain, 1 is packed. Lengths are LEB128.
//!
//! A packed block is a table of 32-bit words with a row for each entry. Its columns are the length of the key, the length of the
//! value plus 1, the words of the key, and the words of the value. Shorter keys and values are padded with zeros. A column stores
//! only the `width` bits from bit `shift` on, because all rows agree in the other bits. So equal lengths, common prefixes and the
//! leading zeros of numbers take no space. Unlike a compressed block, a packed block is searched without decoding all of it.

mod read;
#[cfg(test)]
mod tests;
mod write;

use std::ops::Range;

pub(super) use read::BlockReader;
pub(super) use write::BlockWriter;

use super::Entry;

/// The first version whose blocks name their form.
const PACKED_VERSION: u32 = 2;

const PLAIN: u8 = 0;
const PACKED: u8 = 1;

const WORD_BYTES: usize = size_of::<u32>();

/// Where the parts of an entry are.
#[derive(Debug, Clone, Default)]
pub(super) struct Located {
    pub(super) key: Range<usize>,
    pub(super) value: Option<Range<usize>>,
    pub(super) end: usize,
}

impl Located {
    /// Parses the plain entry at an offset.
    #[inline(always)]
    pub(super) fn at(bytes: &[u8], mut at: usize) -> Option<Self> {
        let (key_bytes, value_bytes) = (length(bytes, &mut at)?, length(bytes, &mut at)?.checked_sub(1));
        let key = at..at.checked_add(key_bytes)?;
        let end = key.end.checked_add(value_bytes.unwrap_or(0)).filter(|end| *end <= bytes.len())?;
        Some(Self { value: value_bytes.map(|_| key.end..end), key, end })
    }
}

#[inline(always)]
fn length(bytes: &[u8], at: &mut usize) -> Option<usize> {
    let (mut length, mut shift) = (0, 0);
    loop {
        let byte = *bytes.get(*at)?;
        *at += 1;
        length |= usize::from(byte & 0x7f).checked_shl(shift)?;
        if byte < 0x80 {
            return Some(length);
        }
        shift += 7;
    }
}

impl Entry<'_> {
    /// Appends the entry in plain form.
    #[inline(always)]
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        put_length(self.key.len(), out);
        put_length(self.value.map_or(0, |value| value.len() + 1), out);
        append(self.key, out);
        append(self.value.unwrap_or_default(), out);
    }
}

#[inline(always)]
fn put_length(mut length: usize, out: &mut Vec<u8>) {
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
}

/// Many keys and values are one number of 64 bits. A call of `memcpy` would take several times as long as their copy.
#[inline(always)]
fn append(bytes: &[u8], out: &mut Vec<u8>) {
    match <[u8; 8]>::try_from(bytes) {
        Ok(number) => out.extend(number),
        Err(_) => out.extend_from_slice(bytes),
    }
}
