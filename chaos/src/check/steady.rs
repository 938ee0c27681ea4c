//! Tells whether a gap between records is a pause. Behind a window or a filter, a gap only means that the job had no result.

use std::ops::Range;

use perennial::testing::wire::{End, Slice, Task};

/// The longest gap of a steady flow without faults.
const GAP_MAX_US: u64 = 250_000;

/// With fewer results in the baseline, long gaps occur by chance. Sources need no minimum, because the test paces them.
const RESULTS_MIN: u64 = 50;

/// The records that have passed one subtask of a source or sink, in all its attempts.
#[derive(Debug)]
pub(super) struct Flow<'a> {
    pub(super) task: &'a Task,
    /// With the time at which each was reported. The pause of a restart is in the first slice after it.
    pub(super) slices: Vec<(u64, Slice)>,
}

impl Flow<'_> {
    /// `checkpoints` last from the pre-commit of a transaction to its commit.
    pub(super) fn is_steady(&self, baseline: &Range<u64>, checkpoints: &[Range<u64>]) -> bool {
        let before = || self.slices.iter().filter(|(us, _)| baseline.contains(us));
        let times = || before().map(|(us, _)| *us);
        let mut gaps = [baseline.start].into_iter().chain(times()).zip(times().chain([baseline.end]));
        if gaps.any(|(from_us, until_us)| until_us.saturating_sub(from_us) > GAP_MAX_US) {
            return false;
        }
        match self.task.end {
            // The test's own source always has input.
            End::Source => !self.task.is_wrapper || !self.was_idle(baseline.end, checkpoints),
            End::Sink => {
                before().map(|(_, slice)| slice.records).sum::<u64>() >= RESULTS_MIN
                    && !self.was_idle(baseline.end, checkpoints)
            }
        }
    }

    /// Whether a checkpoint has passed through the job during a long gap, which it cannot do while a task is stalled.
    fn was_idle(&self, after_us: u64, checkpoints: &[Range<u64>]) -> bool {
        self.slices.iter().filter(|(us, slice)| *us >= after_us && slice.pause_us > GAP_MAX_US).any(|(us, slice)| {
            let idle_from_us = us.saturating_sub(slice.pause_us) + GAP_MAX_US;
            checkpoints.iter().any(|checkpoint| checkpoint.start >= idle_from_us && checkpoint.end < *us)
        })
    }
}
