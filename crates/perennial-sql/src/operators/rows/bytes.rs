//! The bytes of a stored row.

use perennial::{DecodeError, Record, Shape, Types};
use perennial_types::heap::allocation;

/// With the tag and the length, it takes as much space as a vector.
const INLINE_MAX: usize = 22;

/// Stored as a `Vec<u8>`. A row of a few numbers needs no allocation, and reading it costs no further cache miss.
#[derive(Clone, Debug)]
pub(super) enum RowBytes {
    Inline { length: u8, padded: [u8; INLINE_MAX] },
    Heap(Box<[u8]>),
}

impl RowBytes {
    #[inline]
    pub(super) fn new(bytes: &[u8]) -> Self {
        let mut padded = [0; INLINE_MAX];
        let Some(content) = padded.get_mut(..bytes.len()) else { return Self::Heap(bytes.into()) };
        content.copy_from_slice(bytes);
        Self::Inline { length: bytes.len() as u8, padded }
    }

    #[inline]
    pub(super) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Inline { length, padded } => padded.get(..usize::from(*length)).unwrap_or_default(),
            Self::Heap(bytes) => bytes,
        }
    }
}

impl Record for RowBytes {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        let bytes = self.as_slice();
        u32::try_from(bytes.len()).unwrap_or(u32::MAX).encode(out);
        out.extend_from_slice(bytes);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (needed, left) = (u32::decode(input)? as usize, input.len());
        input.split_off(..needed).map(Self::new).ok_or(DecodeError::EndsEarly { needed, left })
    }

    fn shape(types: &mut Types) -> Shape {
        Vec::<u8>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        if let Self::Heap(bytes) = self { allocation(bytes.len()) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::{decoded, encoded};

    use super::*;

    #[test]
    fn any_length_is_stored_as_a_vector() {
        for length in 0..50 {
            let bytes = Vec::from_iter(1..=length);
            let stored = encoded(&bytes);
            assert_eq!(encoded(&RowBytes::new(&bytes)), stored);
            assert_eq!(decoded::<RowBytes>(&stored).unwrap().as_slice(), bytes);
            assert!(decoded::<RowBytes>(&stored[..stored.len() - 1]).is_err());
        }
    }
}
