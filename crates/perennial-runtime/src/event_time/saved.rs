//! What checkpoints have of the watermarks that a subtask makes, and what a subtask continues from at any parallelism.

use std::collections::BTreeMap;

use perennial_coordination::checkpoint::WATERMARKS_TAG;
use perennial_types::layout::decoded;
use perennial_types::{DecodeError, Record};

use super::horizon::Horizon;

/// Event time of a split, or of all splits of a subtask.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SplitTime {
    pub(super) watermark: i64,
    /// The watermark after the next interval, if no record comes.
    pub(super) pending: i64,
    /// Time without records.
    pub(super) quiet_ms: i64,
}

impl SplitTime {
    /// The time that makes no record of either late.
    pub(super) fn min(self, other: Self) -> Self {
        Self {
            watermark: self.watermark.min(other.watermark),
            pending: self.pending.min(other.pending),
            quiet_ms: self.quiet_ms.min(other.quiet_ms),
        }
    }
}

/// Event time of a subtask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Saved {
    /// Holds for all of its splits.
    pub(super) time: SplitTime,
    /// The watermark when all its splits are idle.
    pub(super) highest: i64,
    /// The splits whose numbers mean the same after a restore.
    pub(super) splits: BTreeMap<u64, SplitTime>,
}

/// The index of a subtask, and the parallelism.
pub(super) type Subtask = (u32, u32);

type StoredTime = (i64, i64, i64);
type Stored = (Subtask, StoredTime, i64, Vec<(u64, StoredTime)>);

impl Saved {
    /// An element of the union state.
    pub(super) fn encode(&self, subtask: Subtask) -> Vec<u8> {
        let store = |time: &SplitTime| (time.watermark, time.pending, time.quiet_ms);
        let splits = self.splits.iter().map(|(id, time)| (*id, store(time))).collect();
        let stored: Stored = (subtask, store(&self.time), self.highest, splits);
        let mut element = WATERMARKS_TAG.to_vec();
        stored.encode(&mut element);
        element
    }

    /// Without the watermarks beyond the horizon, which a job with another limit or clock has stored.
    pub(super) fn within(mut self, horizon: &mut Horizon) -> Self {
        let times = self.splits.values_mut().chain([&mut self.time]);
        for watermark in times.flat_map(|time| [&mut time.watermark, &mut time.pending]).chain([&mut self.highest]) {
            if *watermark != i64::MAX && !horizon.contains(*watermark) {
                *watermark = i64::MIN;
            }
        }
        self
    }

    /// What a subtask continues from, out of the elements of all. After a rescale it may get records that any other would have got.
    pub(super) fn restore(elements: &[Vec<u8>], subtask: Subtask) -> Result<Option<Self>, DecodeError> {
        let load = |(watermark, pending, quiet_ms): StoredTime| SplitTime { watermark, pending, quiet_ms };
        // The uid may have belonged to another kind of operator.
        let tagged = elements.iter().filter_map(|element| element.strip_prefix(WATERMARKS_TAG));
        let all: Vec<Stored> = tagged.map(decoded).collect::<Result<_, _>>()?;
        let mut splits = BTreeMap::<u64, SplitTime>::new();
        for (id, time) in all.iter().flat_map(|(.., splits)| splits) {
            splits.entry(*id).and_modify(|known| *known = known.min(load(*time))).or_insert(load(*time));
        }
        if let Some((_, time, highest, _)) = all.iter().find(|(owner, ..)| *owner == subtask) {
            return Ok(Some(Self { time: load(*time), highest: *highest, splits }));
        }
        // One subtask is enough to emit the highest watermark when all are idle. The others can still hold event time back later.
        let inherits = subtask.0 == 0 && splits.is_empty();
        let highest = all.iter().map(|(_, _, highest, _)| *highest).max().filter(|_| inherits).unwrap_or(i64::MIN);
        let time = all.iter().map(|(_, time, ..)| load(*time)).reduce(SplitTime::min);
        Ok(time.map(|time| Self { time, highest, splits }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watermarks_of_splits_keep_their_bytes() {
        let time = |watermark| SplitTime { watermark, pending: watermark + 1, quiet_ms: watermark + 2 };
        let saved = Saved { time: time(3), highest: 6, splits: [(7, time(8))].into() };
        let numbers = |numbers: &[i64]| Vec::from_iter(numbers.iter().flat_map(|number| number.to_le_bytes()));
        let (head, count) = (b"\xffwatermarks 1\x01\0\0\0\x02\0\0\0".to_vec(), vec![1, 0, 0, 0]);
        let bytes = [head, numbers(&[3, 4, 5, 6]), count, numbers(&[7, 8, 9, 10])].concat();
        assert_eq!(saved.encode((1, 2)), bytes);
        assert_eq!(Saved::restore(&[bytes], (1, 2)), Ok(Some(saved)));
    }
}
