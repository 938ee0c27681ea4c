//! Random choices that a seed repeats.

use std::ops::Range;

use perennial_examples::running_sums::number_of;

/// SplitMix64. A printed seed has to make the same choices in every version, which a library does not promise.
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    /// The choices of a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A number of the range. An empty range gives its start.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        range.start + number_of(self.0) % range.end.saturating_sub(range.start).max(1)
    }

    /// One of these. It takes one draw even if there is none, so that later choices do not depend on who is there.
    pub(crate) fn pick<'a, T>(&mut self, all: &'a [T]) -> Option<&'a T> {
        all.get(self.within(0..all.len() as u64) as usize)
    }

    /// The same for a list that is not empty.
    pub(crate) fn one_of<T: Clone + Default>(&mut self, all: &[T]) -> T {
        self.pick(all).cloned().unwrap_or_default()
    }

    /// True with this probability.
    pub(crate) fn percent(&mut self, percent: u64) -> bool {
        self.within(0..100) < percent
    }
}

/// A seed that nobody has chosen.
pub fn fresh_seed() -> u64 {
    number_of(perennial_base::unix_ms()) % 1_000_000
}
