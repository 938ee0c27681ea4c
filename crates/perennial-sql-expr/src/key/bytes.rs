//! Byte strings that are compared and hashed as whole words if they are short.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

/// The longest string without an allocation.
pub(super) const INLINE_MAX: usize = 31;

/// Each string has exactly one representation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[repr(u64)]
pub(super) enum Bytes {
    /// Padded with zeros, with the length in the last byte. Such arrays sort as their strings do.
    Inline([u8; INLINE_MAX + 1]),
    Heap(Box<[u8]>),
}

impl Bytes {
    #[inline]
    pub(super) fn new(bytes: &[u8]) -> Self {
        let mut padded = [0; INLINE_MAX + 1];
        let [content @ .., length] = &mut padded;
        let Some(content) = content.get_mut(..bytes.len()) else { return Self::Heap(bytes.into()) };
        content.copy_from_slice(bytes);
        *length = bytes.len() as u8;
        Self::Inline(padded)
    }

    /// The `length` lowest bytes of a number whose other bytes are zero.
    #[inline(always)]
    pub(super) fn from_number(bytes: u128, length: usize) -> Self {
        let mut padded = [0; INLINE_MAX + 1];
        padded[..16].copy_from_slice(&bytes.to_le_bytes());
        padded[16..].copy_from_slice(&(length as u128).to_be_bytes());
        Self::Inline(padded)
    }

    #[inline]
    pub(super) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Inline([content @ .., length]) => content.get(..usize::from(*length)).unwrap_or_default(),
            Self::Heap(bytes) => bytes,
        }
    }
}

impl Default for Bytes {
    fn default() -> Self {
        Self::new(&[])
    }
}

impl Hash for Bytes {
    #[inline(always)]
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Inline(padded) => {
                padded.as_chunks().0.iter().for_each(|half| state.write_u128(u128::from_le_bytes(*half)))
            }
            Self::Heap(bytes) => state.write(bytes),
        }
    }
}

impl Ord for Bytes {
    #[inline(always)]
    fn cmp(&self, other: &Self) -> Ordering {
        let (Self::Inline(a), Self::Inline(b)) = (self, other) else { return self.as_slice().cmp(other.as_slice()) };
        let difference = a.as_chunks().0.iter().zip(b.as_chunks().0).find(|(a, b)| a != b);
        difference.map_or(Ordering::Equal, |(a, b)| u64::from_be_bytes(*a).cmp(&u64::from_be_bytes(*b)))
    }
}

impl PartialOrd for Bytes {
    #[inline(always)]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_changes_neither_order_nor_equality() {
        let strings: Vec<Vec<u8>> =
            (0..35).flat_map(|zeros| [&[][..], &[1], &[255, 0]].map(|end| [&vec![0; zeros], end].concat())).collect();
        for (a, b) in strings.iter().flat_map(|a| strings.iter().map(move |b| (a, b))) {
            assert_eq!(Bytes::new(a).as_slice(), a);
            assert_eq!((Bytes::new(a).cmp(&Bytes::new(b)), Bytes::new(a) == Bytes::new(b)), (a.cmp(b), a == b));
        }
    }
}
