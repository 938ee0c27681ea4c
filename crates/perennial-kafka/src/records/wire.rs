//! Integers and lengths of Kafka's records.

/// Bytes that are still to be read. Each call takes its bytes from the front, or answers `None` if they are not there.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    #[inline(always)]
    pub(super) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (front, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(front)
    }

    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (front, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*front)
    }

    /// A zigzag varint of at most 64 bits.
    #[inline(always)]
    pub(super) fn varlong(&mut self) -> Option<i64> {
        // Almost all are of one or two bytes.
        match *self.0 {
            [first @ ..0x80, ref rest @ ..] => {
                self.0 = rest;
                Some(unzigzag(u64::from(first)))
            }
            [first, second @ ..0x80, ref rest @ ..] => {
                self.0 = rest;
                Some(unzigzag(u64::from(first & 0x7f) | u64::from(second) << 7))
            }
            _ => {
                let (value, rest) = long_varlong(self.0)?;
                self.0 = rest;
                Some(value)
            }
        }
    }

    /// A zigzag varint of at most 32 bits.
    #[inline(always)]
    pub(super) fn varint(&mut self) -> Option<i32> {
        self.varlong()?.try_into().ok()
    }

    /// A length and as many bytes. The length −1 is null.
    #[inline(always)]
    pub(super) fn nullable(&mut self) -> Option<Option<&'a [u8]>> {
        match self.varint()? {
            -1 => Some(None),
            length => self.take(usize::try_from(length).ok()?).map(Some),
        }
    }
}

/// A varint of any length, and what follows it. A cursor whose address a function has could not stay in registers.
#[inline(never)]
fn long_varlong(bytes: &[u8]) -> Option<(i64, &[u8])> {
    let mut value = 0;
    for (index, &byte) in bytes.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some((unzigzag(value), bytes.get(index + 1..)?));
        }
    }
    None
}

#[inline(always)]
fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[inline(always)]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// Bytes that [`Room::varlong`] takes.
#[inline(always)]
pub(super) fn varlong_bytes(value: i64) -> usize {
    match zigzag(value) {
        ..0x80 => 1,
        0x80..0x4000 => 2,
        value => (64 - value.leading_zeros() as usize).div_ceil(7),
    }
}

/// Bytes that [`Room::nullable`] takes.
#[inline(always)]
pub(super) fn nullable_bytes(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| varlong_bytes(bytes.len() as i64) + bytes.len())
}

/// Memory that is still to be written. Each call writes at its front; what does not fit is left out.
///
/// All calls are inlined. The compiler otherwise makes a call of `memcpy` for single bytes, and records take a quarter longer.
pub(super) struct Room<'a>(pub(super) &'a mut [u8]);

impl Room<'_> {
    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self, bytes: [u8; N]) {
        if let Some((front, rest)) = std::mem::take(&mut self.0).split_first_chunk_mut() {
            *front = bytes;
            self.0 = rest;
        }
    }

    #[inline(always)]
    fn bytes(&mut self, bytes: &[u8]) {
        if let Some((front, rest)) = std::mem::take(&mut self.0).split_at_mut_checked(bytes.len()) {
            front.copy_from_slice(bytes);
            self.0 = rest;
        }
    }

    /// Writes a zigzag varint.
    #[inline(always)]
    pub(super) fn varlong(&mut self, value: i64) {
        // Almost all are of one or two bytes.
        match zigzag(value) {
            value @ ..0x80 => self.array([value as u8]),
            value @ ..0x4000 => self.array([value as u8 | 0x80, (value >> 7) as u8]),
            value => self.0 = write_long_varlong(std::mem::take(&mut self.0), value),
        }
    }

    /// Writes a length and the bytes, or −1 for null.
    #[inline(always)]
    pub(super) fn nullable(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            None => self.array([1]),
            Some(bytes) => {
                self.varlong(bytes.len() as i64);
                self.bytes(bytes);
            }
        }
    }
}

/// Writes a varint of any length. Gives the rest of the memory, for the same reason as [`long_varlong`].
#[inline(never)]
fn write_long_varlong(memory: &mut [u8], mut value: u64) -> &mut [u8] {
    let mut room = Room(memory);
    while value >= 0x80 {
        room.array([value as u8 | 0x80]);
        value >>= 7;
    }
    room.array([value as u8]);
    room.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn varints_come_back_in_the_size_that_was_said(value: i64) {
            let mut bytes = [0; 10];
            let mut room = Room(&mut bytes);
            room.varlong(value);
            let written = 10 - room.0.len();
            prop_assert_eq!(written, varlong_bytes(value));
            let bytes = &bytes[..written];
            let mut cursor = Cursor(bytes);
            prop_assert_eq!(cursor.varlong(), Some(value));
            prop_assert!(cursor.0.is_empty());
            prop_assert_eq!(Cursor(bytes).varint(), i32::try_from(value).ok());
        }
    }

    #[test]
    fn bytes_that_are_missing_are_no_value() {
        assert_eq!(Cursor(&[0x80]).varlong(), None);
        assert_eq!(Cursor(&[0x80; 11]).varlong(), None);
        assert_eq!(Cursor(&[10, 1, 2]).nullable(), None, "five bytes were announced");
        assert_eq!(Cursor(&[3, 1, 2]).nullable(), None, "a length below −1");
    }
}
