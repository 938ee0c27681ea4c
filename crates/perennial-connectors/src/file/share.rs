//! Reads a subtask's share of the files that are there when the job starts.

use perennial::{CheckpointId, RuntimeContext, Source, SourceOutput, SourceStatus, UserError};

use super::find::Split;

/// Numbers for watermarks. Splits are read one after the other and an unread one holds the watermark back, so only the last needs its own.
const EARLIER: u64 = 0;
const LAST: u64 = 1;

/// How a bounded source divides its files.
#[derive(Clone, Copy)]
pub(super) struct Sharing {
    /// Files are cut only at multiples of this.
    pub(super) block_bytes: u64,
    pub(super) watermarks_per_file: bool,
}

pub(super) struct ShareReader<R> {
    reader: R,
    watermarks_per_file: bool,
    /// Splits that `reader` has not been given: all until it is open, then at most the last.
    withheld: Vec<Split>,
    /// Whether `reader` has read all that it was given.
    is_drained: bool,
}

impl<R> ShareReader<R> {
    pub(super) fn new(reader: R, splits: Vec<Split>, sharing: Sharing) -> Self {
        Self { reader, watermarks_per_file: sharing.watermarks_per_file, withheld: splits, is_drained: false }
    }
}

impl<T, R: Source<T, Split = Split>> Source<T> for ShareReader<R> {
    type Split = Split;

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<Split>>) -> Result<(), UserError> {
        let mut splits = restored.unwrap_or(std::mem::take(&mut self.withheld));
        self.withheld.extend(splits.pop_if(|_| self.watermarks_per_file));
        self.reader.open(context, Some(splits))
    }

    fn poll(&mut self, out: &mut SourceOutput<T>) -> Result<SourceStatus, UserError> {
        if let Some(last) = self.withheld.pop_if(|_| self.is_drained) {
            self.reader.add_split(last)?;
            out.set_splits([LAST]);
            out.from_split(LAST);
        }
        let status = self.reader.poll(out)?;
        if self.withheld.is_empty() {
            return Ok(status);
        }
        out.set_splits([EARLIER, LAST]);
        out.from_split(EARLIER);
        self.is_drained = status == SourceStatus::Finished;
        Ok(if self.is_drained { SourceStatus::More } else { status })
    }

    fn backlog(&self) -> Vec<u64> {
        Vec::from_iter(self.watermarks_per_file.then_some(LAST))
    }

    fn has_initial_input(&self) -> bool {
        true
    }

    fn snapshot(&mut self, checkpoint: CheckpointId) -> Result<Vec<Split>, UserError> {
        let mut splits = self.reader.snapshot(checkpoint)?;
        splits.extend_from_slice(&self.withheld);
        Ok(splits)
    }

    fn has_opaque_splits() -> bool {
        true
    }
}
