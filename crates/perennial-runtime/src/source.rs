//! The contract of sources.

mod backfill;
mod head;
mod raw_split;

use std::time::Duration;

use perennial_types::layout::{SPLITS, StateLayout};
use perennial_types::{CheckpointId, Record};

pub use self::head::SourceHead;
pub use self::raw_split::RawSplit;
use crate::{RuntimeContext, SuppressRestarts, UserError};

/// What a [`Source`] keeps.
pub fn splits_state<T, S: Source<T>>() -> StateLayout {
    if S::has_opaque_splits() { StateLayout::opaque(SPLITS) } else { StateLayout::plain::<S::Split>(SPLITS) }
}

/// Reads the records of one subtask, split by split: partitions of a topic, shards of a table. Flink's `SourceReader`.
///
/// The grammar of calls is `open (poll | add_split | backlog | pause_splits | snapshot | notify_checkpoint_complete)*`. All of them are on the slot's thread and return within
/// milliseconds. A client that blocks has a thread of its own, which fills a bounded queue and wakes the task with
/// [`RuntimeContext::waker`].
pub trait Source<T>: Send {
    /// A split with the position in it, as checkpoints have it.
    type Split: Record;

    /// Begins. `restored` has the splits of the checkpoint that the job goes on from, and the source reads these and no others; it is `None`
    /// in a job that begins anew.
    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<Self::Split>>) -> Result<(), UserError>;

    /// Gives records of one split, if there are any, and says when to ask again.
    fn poll(&mut self, out: &mut SourceOutput<T>) -> Result<SourceStatus, UserError>;

    /// Takes a split from the enumerator, if the source has one. Flink's `SourceReader.addSplits`.
    ///
    /// From now on the split belongs in [`snapshot`](Self::snapshot). `poll` returns `Finished` whenever all splits are read, and is
    /// called again after the next one has arrived.
    fn add_split(&mut self, split: Self::Split) -> Result<(), UserError> {
        let _ = split;
        Err(SuppressRestarts::new("a source with an enumerator has to implement `Source::add_split`").into())
    }

    /// The splits that have records which `poll` has not emitted yet, or for which that is not known yet, by the numbers given to
    /// [`SourceOutput::set_splits`]. Such a split never becomes idle.
    ///
    /// Implement it if a split can wait long for its turn while others are read. Otherwise `with_idleness` takes that split for idle,
    /// and its records become late.
    fn backlog(&self) -> Vec<u64> {
        Vec::new()
    }

    /// Whether `poll` has not yet emitted all input that existed at `open`. The first checkpoint of a backfill waits for that input,
    /// or for `Finished`.
    #[doc(hidden)]
    fn has_initial_input(&self) -> bool {
        false
    }

    /// Pauses these splits and resumes all others, by the numbers given to [`SourceOutput::set_splits`]. `poll` emits no record of a
    /// paused split. Returns whether the source supports this. Flink's `pauseOrResumeSplits`.
    ///
    /// Watermark alignment calls it when some splits of a subtask are too far ahead of the others. Without support the job then
    /// fails, unless `pipeline.watermark-alignment.allow-unaligned-source-splits` is set.
    fn pause_splits(&mut self, splits: &[u64]) -> bool {
        let _ = splits;
        false
    }

    /// The splits and how far each is read: everything that `poll` has given is before these positions.
    fn snapshot(&mut self, checkpoint: CheckpointId) -> Result<Vec<Self::Split>, UserError>;

    /// This checkpoint, and all before it, are complete: what was read before them will not be asked for again. Here a source acknowledges
    /// messages, or tells a broker how far it is.
    fn notify_checkpoint_complete(&mut self, checkpoint: CheckpointId) -> Result<(), UserError> {
        let _ = checkpoint;
        Ok(())
    }

    /// Whether `open` gets the splits of all subtasks and picks its own. Then splits are divided anew when the parallelism changes. Else each
    /// subtask gets back its own, and a higher parallelism leaves some without any.
    fn divides_all(&self) -> bool {
        false
    }

    /// Whether a split has the same number for [`SourceOutput::set_splits`] in every subtask and after every restore. Each split then
    /// continues from its own watermark. Otherwise all continue from that of their subtask, or after a rescale from the lowest of all.
    fn has_stable_split_numbers(&self) -> bool {
        false
    }

    /// Whether the low 40 bits of a split's number, modulo the parallelism, are the subtask that reads it after a rescale. Its records
    /// that wait for a lookup can then move with it.
    #[doc(hidden)]
    fn assigns_splits_by_number(&self) -> bool {
        false
    }

    /// Describes the order of the splits that `snapshot` has just returned.
    #[doc(hidden)]
    fn split_order(&self) -> Option<Vec<u8>> {
        None
    }

    /// Takes the [`split_order`](Self::split_order) of all subtasks, before `open`. Not called for a source that divides all splits.
    #[doc(hidden)]
    fn restore_split_order(&mut self, orders: Vec<Vec<u8>>) -> Result<(), UserError> {
        let _ = orders;
        Ok(())
    }

    /// Whether splits are stored without a description of their type, so that a restore neither checks nor converts them.
    ///
    /// A source returns true to restore savepoints in which its splits are plain bytes. The encoding of [`Split`](Self::Split) has to
    /// match those bytes, which [`RawSplit`] always does.
    fn has_opaque_splits() -> bool
    where
        Self: Sized,
    {
        false
    }
}

/// Takes the records of one poll. Flink's `SourceOutput`.
pub struct SourceOutput<T> {
    records: Vec<T>,
    max: usize,
    splits: Option<Vec<u64>>,
    from: Option<u64>,
    records_in_errors: u64,
}

impl<T> SourceOutput<T> {
    /// An output that asks for about `max` records at a time.
    pub fn new(max: usize) -> Self {
        Self { records: Vec::new(), max, splits: None, from: None, records_in_errors: 0 }
    }

    /// How many records there is room for. A few more do no harm.
    pub fn room(&self) -> usize {
        self.max.saturating_sub(self.records.len())
    }

    /// Gives a record.
    pub fn collect(&mut self, record: T) {
        self.records.push(record);
    }

    /// The records of this poll, to append to.
    pub fn records(&mut self) -> &mut Vec<T> {
        &mut self.records
    }

    /// Says which splits are read from now on. Each has a watermark of its own, and the least of them holds. Without this call all
    /// records count as one split. Numbers are the source's own.
    pub fn set_splits(&mut self, splits: impl IntoIterator<Item = u64>) {
        self.splits = Some(splits.into_iter().collect());
    }

    /// Says which split the records of this poll are from.
    pub fn from_split(&mut self, split: u64) {
        self.from = Some(split);
    }

    /// Counts a message that no record could be made of. Flink's `numRecordsInErrors`.
    pub fn count_error(&mut self) {
        self.count_errors(1);
    }

    /// Counts several such messages.
    pub fn count_errors(&mut self, count: u64) {
        self.records_in_errors += count;
    }
}

/// What to expect of a source next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceStatus {
    /// Poll again as soon as there is room.
    More,
    /// Nothing for now; poll again after this time.
    Wait(Duration),
    /// Nothing more, ever.
    Finished,
}
