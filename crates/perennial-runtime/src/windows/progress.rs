//! How far time was for each key group of an operator, kept in its snapshots.
//!
//! Subtasks can have different watermarks at one barrier, because each sees its channels become idle and active in another order. A
//! subtask continues from the lowest watermark of its key groups, and the others keep their own until it has caught up.

use perennial_coordination::checkpoint::StoredProgress;
use perennial_types::{DecodeError, Key, KeyGroupRange, MaxParallelism, key_group};

use crate::{SnapshotWriter, StateContext, TaskError};

/// The restored times of a subtask's key groups.
pub(crate) struct Progress {
    /// Cover the subtask's key groups, in their order.
    ranges: Vec<(KeyGroupRange, i64)>,
    highest: i64,
    /// The time of the latest window or timer that has fired, in this attempt or in any subtask before it.
    fired: i64,
    max_parallelism: MaxParallelism,
}

impl Progress {
    /// What the snapshot says; before all time without one.
    pub(super) fn restore(of: &mut StateContext) -> Result<Self, TaskError> {
        let stored = take_stored(of).map_err(|error| of.error(error))?;
        Ok(Self::new(of, stored))
    }

    /// Like [`restore`](Self::restore), for a keyed operator. Its uid may have belonged to a function with named lists, whose elements are
    /// longer.
    pub(crate) fn restore_if_saved(of: &mut StateContext) -> Self {
        match take_stored(of) {
            Ok(stored) => Self::new(of, stored),
            Err(_) => Self::none(of),
        }
    }

    /// Before all time.
    pub(super) fn none(of: &StateContext) -> Self {
        Self::new(of, StoredProgress::new(Vec::new(), i64::MIN))
    }

    fn new(of: &StateContext, stored: StoredProgress) -> Self {
        let own = of.home.groups;
        let mut times = vec![i64::MIN; own.count()];
        for (range, time) in stored.ranges {
            let groups = range.first.max(own.first)..=range.last.min(own.last);
            for group in groups {
                times.get_mut(usize::from(group - own.first)).into_iter().for_each(|of_group| *of_group = time);
            }
        }
        let groups = (own.first..=own.last).map(|group| KeyGroupRange { first: group, last: group });
        let highest = times.iter().copied().max().unwrap_or(i64::MIN);
        Self {
            ranges: merged(groups.zip(times)),
            highest,
            fired: stored.fired,
            max_parallelism: of.home.max_parallelism,
        }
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

    /// Notes that a window or timer has fired at this time. A wrong watermark can be corrected only down to the latest of them.
    #[inline(always)]
    pub(crate) fn note_fired(&mut self, time: i64) {
        self.fired = self.fired.max(time);
    }

    /// Keeps the times in the snapshot of a subtask whose own is `time`.
    pub(crate) fn save(&self, writer: &mut SnapshotWriter, of: &StateContext, time: i64) {
        let ranges = merged(self.ranges.iter().map(|(range, restored)| (*range, time.max(*restored))));
        writer.union_list(of, StoredProgress::new(ranges, self.fired).encode());
    }
}

fn take_stored(of: &mut StateContext) -> Result<StoredProgress, DecodeError> {
    StoredProgress::decode(&of.take_union_list().unwrap_or_default())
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

    /// The elements of a subtask that was restored from `elements`, and has reached `time` and fired just before it.
    fn saved(of: &StateContext, elements: &[Vec<u8>], time: i64) -> Vec<Vec<u8>> {
        let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
        let mut progress = Progress::new(of, StoredProgress::decode(elements).unwrap());
        progress.note_fired(time - 1);
        progress.save(&mut writer, of, time);
        writer.parts.into_values().flat_map(|part| part.union_list).collect()
    }

    #[test]
    fn key_groups_keep_their_watermarks_through_a_rescale() {
        let both = [saved(&subtask(0, 63), &[], 25), saved(&subtask(64, 127), &[], 2)].concat();
        let rescaled = |time| StoredProgress::decode(&saved(&subtask(43, 85), &both, time)).unwrap();
        let range = |first, last, time| (KeyGroupRange { first, last }, time);
        assert_eq!(rescaled(10), StoredProgress::new(vec![range(43, 63, 25), range(64, 85, 10)], 24));
        assert_eq!(rescaled(30), StoredProgress::new(vec![range(43, 85, 30)], 29));
    }
}
