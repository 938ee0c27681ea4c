//! Decides when the runs of a store hold so much garbage that they are compacted, although their sizes do not call for it.
//!
//! A tombstone is far smaller than the value that it removes, and may never leave memory. So compaction by size alone would keep expired
//! and cleared state for ever.

use std::sync::Arc;

use crate::background::{Background, Patience};
use crate::run::{LiveEntry, RunSizes, SAMPLED_BYTES, sample_live};
use crate::{Run, StateFileError};

/// Runs are compacted when less of them is live, so a compaction writes no more than it frees.
const LIVE_MIN: f64 = 0.5;

/// Runs are compacted when this part of them belongs to other subtasks. That happens once after a rescale.
const FOREIGN_PART: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cleanup {
    /// Merge all runs.
    Compact,
    /// Write the memtables, which make most of the runs obsolete.
    Flush,
}

/// What is known of the garbage in the runs since their last compaction.
#[derive(Default)]
pub(super) struct Garbage {
    /// The highest number among the sampled runs.
    sampled: Option<u64>,
    sample: Option<Background<Result<Vec<LiveEntry>, StateFileError>>>,
    live: Vec<LiveEntry>,
}

/// The encoded size that a key and its value have in the memtables: 0 for a tombstone, none if they do not have the key.
pub(super) type SizeInMemory<'a> = &'a dyn Fn(&[u8]) -> Result<Option<usize>, StateFileError>;

impl Garbage {
    /// What is to be done now. New runs are first sampled in the background.
    pub(super) fn assess(
        &mut self,
        runs: &[Arc<Run>],
        size_in_memory: SizeInMemory<'_>,
    ) -> Result<Option<Cleanup>, StateFileError> {
        if runs.is_empty() || runs.iter().any(|run| run.is_under_way()) {
            return Ok(None);
        }
        if runs.iter().map(|run| run.foreign_bytes()).sum::<u64>() > RunSizes::of(runs).disk_bytes / FOREIGN_PART {
            return Ok(Some(Cleanup::Compact));
        }
        let newest = runs.iter().map(|run| run.number()).max();
        if self.sample.is_none() && self.sampled != newest {
            self.sampled = newest;
            let runs = runs.to_vec();
            self.sample =
                Some(Background::start(usize::MAX, move || sample_live(&runs)).map_err(StateFileError::Write)?);
        }
        if let Some(sample) = &mut self.sample {
            let Some(live) = sample.take(Patience::NONE) else { return Ok(None) };
            self.sample = None;
            self.live = live?;
        }
        let live_min = LIVE_MIN * SAMPLED_BYTES as f64;
        if (self.live.len() as f64) < live_min {
            return Ok(Some(Cleanup::Compact));
        }
        let mut live = 0.0;
        for same in self.live.chunk_by(|one, next| one.key == next.key) {
            let Some(LiveEntry { key, value_bytes }) = same.first() else { continue };
            let stored = (key.len() + value_bytes).max(1);
            live += (same.len() * size_in_memory(key)?.unwrap_or(stored).min(stored)) as f64 / stored as f64;
        }
        Ok((live < live_min).then_some(Cleanup::Flush))
    }
}
