//! How far time was for each key group of an operator, kept in its snapshots.
//!
//! Subtasks can have different watermarks at one barrier, because each sees its channels become idle and active in another order. A
//! subtask continues from the lowest watermark of its key groups, and the others keep their own until it has caught up.
//!
//! The state is a union list of `i64`: a header that names a range of key groups, then its time, and so on. Releases up to 0.1.5 wrote one
//! time for each subtask and restore the minimum of all elements, so a header is later than any time.

use perennial_types::layout::{decoded, encoded};
use perennial_types::{DecodeError, Key, KeyGroupRange, MaxParallelism, key_group};

use crate::{SnapshotWriter, StateContext, TaskError};

/// The upper half of a header. The lower half has the first and the last key group.
const HEADER: i64 = 0x7fff_fffe;

/// The restored times of a subtask's key groups.
pub(crate) struct Progress {
    /// Cover the subtask's key groups, in their order.
    ranges: Vec<(KeyGroupRange, i64)>,
    highest: i64,
    max_parallelism: MaxParallelism,
}

impl Progress {
    /// What the snapshot says; before all time without one.
    pub(super) fn restore(of: &mut StateContext) -> Result<Self, TaskError> {
        let elements = take_elements(of).map_err(|error| of.error(error))?;
        Ok(Self::decode(of, &elements))
    }

    /// Like [`restore`](Self::restore), for a keyed operator. Its uid may have belonged to a function with named lists, whose elements are
    /// longer.
    pub(crate) fn restore_if_saved(of: &mut StateContext) -> Self {
        let elements = take_elements(of).unwrap_or_default();
        Self::decode(of, &elements)
    }

    /// Before all time.
    pub(super) fn none(of: &StateContext) -> Self {
        Self::decode(of, &[])
    }

    fn decode(of: &StateContext, elements: &[i64]) -> Self {
        let own = of.home.groups;
        let (pairs, _) = elements.as_chunks::<2>();
        let saved: Option<Vec<_>> = pairs.iter().map(|[header, time]| Some((range_of(*header)?, *time))).collect();
        let saved = saved.filter(|saved| !saved.is_empty());
        let saved = saved.unwrap_or_else(|| Vec::from_iter(elements.iter().min().map(|time| (own, *time))));
        let mut times = vec![i64::MIN; own.count()];
        for (range, time) in saved {
            let groups = range.first.max(own.first)..=range.last.min(own.last);
            for group in groups {
                times.get_mut(usize::from(group - own.first)).into_iter().for_each(|of_group| *of_group = time);
            }
        }
        let groups = (own.first..=own.last).map(|group| KeyGroupRange { first: group, last: group });
        let highest = times.iter().copied().max().unwrap_or(i64::MIN);
        Self { ranges: merged(groups.zip(times)), highest, max_parallelism: of.home.max_parallelism }
    }

    /// The time that the subtask continues from.
    pub(crate) fn lowest(&self) -> i64 {
        self.ranges.iter().map(|(_, time)| *time).min().unwrap_or(i64::MIN)
    }

    /// No key is ahead of a subtask that has reached this time.
    #[inline(always)]
    pub(crate) fn highest(&self) -> i64 {
        self.highest
    }

    /// The time of a key in a subtask whose own is `time`.
    #[inline(always)]
    pub(crate) fn of_key(&self, key: &impl Key, time: i64) -> i64 {
        if time >= self.highest { time } else { self.of_hash(key.key_hash()).max(time) }
    }

    #[cold]
    fn of_hash(&self, hash: u32) -> i64 {
        let group = key_group(hash, self.max_parallelism);
        let at = self.ranges.partition_point(|(range, _)| range.last < group.0);
        self.ranges.get(at).map_or(i64::MIN, |(_, time)| *time)
    }

    /// Keeps the times in the snapshot of a subtask whose own is `time`.
    pub(crate) fn save(&self, writer: &mut SnapshotWriter, of: &StateContext, time: i64) {
        let ranges = merged(self.ranges.iter().map(|(range, restored)| (*range, time.max(*restored))));
        let elements = ranges.into_iter().flat_map(|(range, time)| [header(range), time]);
        writer.union_list(of, elements.map(|element| encoded(&element)).collect());
    }
}

fn take_elements(of: &mut StateContext) -> Result<Vec<i64>, DecodeError> {
    of.take_union_list().unwrap_or_default().iter().map(|element| decoded(element)).collect()
}

fn header(range: KeyGroupRange) -> i64 {
    (HEADER << 32) | (i64::from(range.first) << 16) | i64::from(range.last)
}

fn range_of(header: i64) -> Option<KeyGroupRange> {
    (header >> 32 == HEADER).then_some(KeyGroupRange { first: (header >> 16) as u16, last: header as u16 })
}

/// Joins neighbouring ranges that have the same time.
fn merged(ranges: impl Iterator<Item = (KeyGroupRange, i64)>) -> Vec<(KeyGroupRange, i64)> {
    let mut merged: Vec<(KeyGroupRange, i64)> = Vec::new();
    for (range, time) in ranges {
        match merged.last_mut() {
            Some((last, of_last)) if *of_last == time => last.last = range.last,
            _ => merged.push((range, time)),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use perennial_types::{CheckpointId, OperatorId, SnapshotKind};

    use super::*;

    fn subtask(first: u16, last: u16) -> StateContext {
        let mut of = StateContext::fresh(OperatorId::of_uid("windows"), "windows");
        of.home.groups = KeyGroupRange { first, last };
        of
    }

    /// The elements of a subtask that was restored from `elements`, and has reached `time`.
    fn saved(of: &StateContext, elements: &[i64], time: i64) -> Vec<i64> {
        let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
        Progress::decode(of, elements).save(&mut writer, of, time);
        writer.parts.into_values().flat_map(|part| part.union_list).map(|bytes| decoded(&bytes).unwrap()).collect()
    }

    #[test]
    fn the_watermarks_of_key_groups_keep_their_bytes() {
        let both = [saved(&subtask(0, 63), &[], 25), saved(&subtask(64, 127), &[], 2)].concat();
        assert_eq!(both, [0x7fff_fffe_0000_003f, 25, 0x7fff_fffe_0040_007f, 2]);
        assert_eq!(both.iter().min(), Some(&2), "what release 0.1.5 restores");
        assert_eq!(saved(&subtask(43, 85), &both, 10), [0x7fff_fffe_002b_003f, 25, 0x7fff_fffe_0040_0055, 10]);
        assert_eq!(saved(&subtask(43, 85), &both, 30), [0x7fff_fffe_002b_0055, 30]);
    }

    #[test]
    fn the_times_of_older_releases_restore_as_their_minimum() {
        for elements in [&[2][..], &[25, 2], &[25, 7, 2]] {
            let progress = Progress::decode(&subtask(0, 63), elements);
            assert_eq!((progress.lowest(), progress.highest()), (2, 2));
        }
    }
}
