//! A Bloom filter of the keys of a run: four bits of one word for each key, so a question touches one line of the cache.

use super::Rank;

/// With so many bits for each key, two or three of a hundred strangers pass.
const BITS_PER_KEY: u64 = 10;

/// Without words it lets every key pass.
#[derive(Debug, Default)]
pub(super) struct Filter(pub(super) Vec<u64>);

impl Filter {
    /// A filter for so many keys, if that takes no more than so many bytes.
    pub(super) fn new(keys: u64, bytes_max: u64) -> Self {
        let words = keys.saturating_mul(BITS_PER_KEY).div_ceil(64);
        Self(vec![0; if words <= bytes_max / 8 { words as usize } else { 0 }])
    }

    pub(super) fn bytes(&self) -> u64 {
        8 * self.0.len() as u64
    }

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
