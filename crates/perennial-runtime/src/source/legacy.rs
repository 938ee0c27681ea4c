//! The deprecated source traits, and their adapter to [`Source`].

#![expect(deprecated, reason = "implements the deprecated API")]

use perennial_types::CheckpointId;

use super::{RawSplit, Source, SourceOutput, SourceStatus};
use crate::{RuntimeContext, UserError};

/// Reads the records of one subtask of a source.
#[deprecated(
    note = "implement `Source` instead; return true from `Source::has_opaque_splits` to restore existing savepoints"
)]
pub trait SourceReader<T>: Send {
    /// Hands over what the reader may use of its surroundings, such as the [`Waker`](crate::Waker) for a thread of its own. Called once, before
    /// anything else.
    fn set_runtime_context(&mut self, context: &RuntimeContext) {
        let _ = context;
    }

    /// Appends up to about `max` records to `out`.
    ///
    /// Returns soon: a reader that may have to wait longer than some milliseconds reads on a thread of its own and polls its queue.
    fn poll(&mut self, out: &mut Vec<T>, max: usize) -> Result<SourceStatus, UserError>;

    /// Records that it could not read and did not fail for, since it was opened. Flink's `numRecordsInErrors`.
    fn records_in_errors(&self) -> u64 {
        0
    }

    /// Where the reader is: one element for each split it reads, with the position in it. Readers of other subtasks may get some of
    /// them when the parallelism has changed.
    ///
    /// A source that cannot go back to a position has none, and leaves this as it is.
    fn snapshot(&mut self) -> Result<Vec<Vec<u8>>, UserError> {
        Ok(Vec::new())
    }

    /// Whether each subtask is given the splits of all of them when it is restored, and takes its own: for readers that can divide what is left
    /// among any number of subtasks. Otherwise those of a subtask are its own, and a higher parallelism leaves some without any.
    fn divides_all(&self) -> bool {
        false
    }

    /// Called once, first, on a reader that was opened as any other: from now on it reads these splits and no others. None at all
    /// means that there is nothing left for this subtask.
    ///
    /// A source without positions begins anew, and says so.
    fn restore(&mut self, splits: Vec<Vec<u8>>) -> Result<(), UserError> {
        if !splits.is_empty() {
            return Err("the source does not store read positions, but the checkpoint has read positions for it".into());
        }
        tracing::warn!(
            "a source cannot replay its input, so after this restore it restarts without its position; \
            records may be lost or repeated"
        );
        Ok(())
    }
}

/// Reads the splits that an enumerator gives to one subtask. A [`SourceReader`] that is opened without any, and `Finished` whenever it
/// has read those it was given.
#[deprecated(note = "implement `Source` with `add_split`")]
pub trait SplitReader<S, T>: SourceReader<T> {
    /// Takes one more split. Flink's `SourceReader.addSplits`.
    fn add_split(&mut self, split: S) -> Result<(), UserError>;
}

impl<T, R: SourceReader<T> + ?Sized> SourceReader<T> for Box<R> {
    fn set_runtime_context(&mut self, context: &RuntimeContext) {
        (**self).set_runtime_context(context);
    }

    fn poll(&mut self, out: &mut Vec<T>, max: usize) -> Result<SourceStatus, UserError> {
        (**self).poll(out, max)
    }

    fn records_in_errors(&self) -> u64 {
        (**self).records_in_errors()
    }

    fn snapshot(&mut self) -> Result<Vec<Vec<u8>>, UserError> {
        (**self).snapshot()
    }

    fn divides_all(&self) -> bool {
        (**self).divides_all()
    }

    fn restore(&mut self, splits: Vec<Vec<u8>>) -> Result<(), UserError> {
        (**self).restore(splits)
    }
}

/// Makes a [`Source`] of a [`SourceReader`].
pub struct ReaderAdapter<R>(pub R);

/// An error of [`SourceReader::restore`]. Reported as a failed restore, so that undecodable state causes no restarts.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct RestoreError(pub(super) UserError);

impl<T, R: SourceReader<T>> Source<T> for ReaderAdapter<R> {
    type Split = RawSplit;

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<RawSplit>>) -> Result<(), UserError> {
        self.0.set_runtime_context(context);
        if let Some(splits) = restored {
            self.0.restore(splits.into_iter().map(RawSplit::into_bytes).collect()).map_err(RestoreError)?;
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<T>) -> Result<SourceStatus, UserError> {
        let status = self.0.poll(&mut out.records, out.max);
        out.records_in_errors = self.0.records_in_errors();
        status
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<RawSplit>, UserError> {
        Ok(self.0.snapshot()?.into_iter().map(RawSplit::new).collect())
    }

    fn divides_all(&self) -> bool {
        self.0.divides_all()
    }

    fn has_opaque_splits() -> bool {
        true
    }
}
