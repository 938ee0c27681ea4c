//! The stored watermarks of an operator with keyed state.
//!
//! The state is a union list of `i64`: a header that names a range of key groups, then its time, and so on. Two more elements of each subtask
//! have the halves of [`StoredProgress::fired`]. Releases up to 0.1.5 wrote one time for each subtask and restore the minimum of all elements,
//! so all other elements are later than any time.

use perennial_types::layout::{decoded, encoded};
use perennial_types::{DecodeError, KeyGroupRange};

/// The upper half of a header. The lower half has the first and the last key group.
const RANGE: i64 = 0x7fff_fffe;

/// The upper half of both elements of `fired`.
const FIRED: i64 = 0x7fff_fffd;

const ALL_GROUPS: KeyGroupRange = KeyGroupRange { first: 0, last: u16::MAX };

/// How far time was for some or all subtasks of an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredProgress {
    /// The watermarks of key groups.
    pub ranges: Vec<(KeyGroupRange, i64)>,
    /// No window or timer after this time has fired, so the watermarks can go back to it without repeating a result.
    pub fired: i64,
}

impl StoredProgress {
    /// With these watermarks, and nothing fired after `fired`.
    pub fn new(ranges: Vec<(KeyGroupRange, i64)>, fired: i64) -> Self {
        Self { ranges, fired }
    }

    /// Reads the elements of all subtasks. Where they do not say what has fired, everything up to the highest watermark may have.
    pub fn decode(elements: &[Vec<u8>]) -> Result<Self, DecodeError> {
        let elements: Vec<i64> = elements.iter().map(|element| decoded(element)).collect::<Result<_, _>>()?;
        let (mut ranges, mut fired) = (Vec::new(), None);
        for [first, second] in elements.as_chunks::<2>().0 {
            match first >> 32 {
                RANGE => ranges.push((KeyGroupRange { first: (first >> 16) as u16, last: *first as u16 }, *second)),
                FIRED => fired = fired.max(Some((first << 32) | i64::from(*second as u32))),
                _ => {}
            }
        }
        if ranges.is_empty() {
            ranges.extend(elements.iter().min().map(|time| (ALL_GROUPS, *time)));
        }
        let stored = Self { ranges, fired: i64::MIN };
        Ok(Self { fired: fired.unwrap_or(stored.highest()), ..stored })
    }

    /// Its elements.
    pub fn encode(&self) -> Vec<Vec<u8>> {
        let header = |range: &KeyGroupRange| (RANGE << 32) | (i64::from(range.first) << 16) | i64::from(range.last);
        let fired = [self.fired >> 32, self.fired].map(|half| (FIRED << 32) | i64::from(half as u32));
        let elements = self.ranges.iter().flat_map(|(range, time)| [header(range), *time]).chain(fired);
        elements.map(|element| encoded(&element)).collect()
    }

    /// The highest watermark.
    pub(super) fn highest(&self) -> i64 {
        self.ranges.iter().map(|(_, time)| *time).max().unwrap_or(i64::MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn elements(numbers: &[i64]) -> Vec<Vec<u8>> {
        numbers.iter().map(|number| number.to_le_bytes().to_vec()).collect()
    }

    #[test]
    fn the_watermarks_of_key_groups_keep_their_bytes() {
        let stored = StoredProgress::new(vec![(KeyGroupRange { first: 64, last: 127 }, 25)], -2);
        let numbers = [0x7fff_fffe_0040_007f, 25, 0x7fff_fffd_ffff_ffff, 0x7fff_fffd_ffff_fffe];
        assert_eq!(stored.encode(), elements(&numbers));
        assert_eq!(StoredProgress::decode(&elements(&numbers)), Ok(stored));
        assert_eq!(numbers.iter().min(), Some(&25), "what release 0.1.5 restores");
    }

    #[test]
    fn the_times_of_older_releases_restore_as_their_minimum() {
        for numbers in [&[2][..], &[25, 2], &[25, 7, 2]] {
            assert_eq!(StoredProgress::decode(&elements(numbers)), Ok(StoredProgress::new(vec![(ALL_GROUPS, 2)], 2)));
        }
    }
}
