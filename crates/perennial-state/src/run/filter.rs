//! A Bloom filter of the keys of a run: four bits of one word for each key, so a question touches one line of the cache.

use super::Rank;
use crate::memory::{MappedVec, Memory, prefetch};

/// With so many bits for each key, two or three of a hundred strangers pass.
const BITS_PER_KEY: u64 = 10;

/// With so many, fewer than one in a thousand pass.
const BITS_PER_KEY_MAX: u64 = 32;

/// With so many, a third of the strangers pass. A smaller filter is not worth its memory.
const BITS_PER_KEY_MIN: u64 = 3;

/// Without words it lets every key pass.
#[derive(Debug)]
pub(super) struct Filter(pub(super) MappedVec<u64>);

impl Filter {
    /// An empty filter of so many bytes.
    pub(super) fn new(bytes: u64) -> Self {
        let mut words = MappedVec::new_in(Memory);
        words.resize((bytes / 8) as usize, 0);
        Self(words)
    }

    /// Bytes of a filter for so many keys, if it may take no more than `bytes_max`. Up to `precise_bytes`, it gets more bits than usual.
    pub(super) fn bytes_for(keys: u64, precise_bytes: u64, bytes_max: u64) -> u64 {
        let [fewest, usual, most] =
            [BITS_PER_KEY_MIN, BITS_PER_KEY, BITS_PER_KEY_MAX].map(|bits| keys.saturating_mul(bits).div_ceil(64));
        let wanted = (precise_bytes / 8).clamp(usual, most);
        Some(wanted.min(bytes_max / 8)).filter(|words| *words >= fewest).map_or(0, |words| 8 * words)
    }

    pub(super) fn bytes(&self) -> u64 {
        8 * self.0.len() as u64
    }

    /// Starts to load the word of a rank into the CPU's cache.
    #[inline(always)]
    pub(super) fn prefetch(&self, rank: Rank) {
        prefetch(self.0.as_ptr().wrapping_add(self.place(rank).0));
    }

    #[inline]
    pub(super) fn add(&mut self, rank: Rank) {
        let (word, bits) = self.place(rank);
        if let Some(word) = self.0.get_mut(word) {
            *word |= bits;
        }
    }

    #[inline]
    pub(super) fn may_have(&self, rank: Rank) -> bool {
        let (word, bits) = self.place(rank);
        self.0.get(word).is_none_or(|word| word & bits == bits)
    }

    /// The upper bits of the hash choose the word, so the writer of a key group goes through the words in order.
    #[inline]
    fn place(&self, Rank(rank): Rank) -> (usize, u64) {
        let word = (u128::from(rank << 16) * self.0.len() as u128) >> 64;
        (word as usize, [0, 6, 12, 18].into_iter().fold(0, |bits, shift| bits | 1 << (rank >> shift & 63)))
    }
}
