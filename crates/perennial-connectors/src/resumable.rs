//! How all exactly-once sinks of this crate are opened, and how their union state is stored.
//!
//! Version 1 of the state has no header, and fixtures freeze its layouts. It is still written, so a job can be rolled back to a
//! release. A changed layout must begin with [`HEADER`] and its version as a little-endian `u32`, and keep the old type for reading.

use perennial::{
    CheckpointId, Prepared, Record, Reopened, RuntimeContext, SinkInit, SuppressRestarts, TwoPhaseSink, UserError,
};
use perennial_types::DecodeError;
use perennial_types::layout::{decoded, encoded};

use crate::start::Start;
use crate::turn::History;

/// The newest version of the state that this build reads.
const VERSION: u32 = 1;

/// Version 1 never begins with these bytes: it begins with a writer generation or the length of a name.
const HEADER: [u8; 8] = [0xff; 8];

/// What a subtask stores in a checkpoint for all subtasks that restore it.
pub(crate) trait SinkState: Record {
    /// The lineage of the output.
    fn history(&self) -> &History;
}

impl SinkState for History {
    fn history(&self) -> &History {
        self
    }
}

/// What a [`ResumableSink`] is opened with.
pub(crate) struct Opening<'a, X, S> {
    pub(crate) context: &'a RuntimeContext,
    /// Has the restored lineage. The sink compares it with its output, and keeps it current.
    pub(crate) start: Start,
    pub(crate) restored: Option<Reopened<'a, X>>,
    /// The states of all subtasks. Releases before f8346b3 stored none.
    pub(crate) states: Vec<S>,
}

/// A [`TwoPhaseSink`] with typed state, once it is wrapped in [`Resumable`]. Methods of the same name have the same contract.
pub(crate) trait ResumableSink<T>: Send {
    type Transaction: Record;
    type State: SinkState;

    const IS_BLOCKING: bool;

    fn former_transaction(_bytes: &[u8]) -> Option<Self::Transaction> {
        None
    }

    /// Opens the sink, with or without restored state. Called once, first.
    fn resume(&mut self, opening: Opening<'_, Self::Transaction, Self::State>) -> Result<(), UserError>;

    /// The state for the checkpoint that was just prepared.
    fn state(&self) -> Self::State;

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError>;

    fn try_write(&mut self, _batch: &mut Vec<T>) -> Result<(), UserError> {
        Ok(())
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<Self::Transaction>>, UserError>;

    fn commit(&mut self, transaction: &Self::Transaction) -> Result<(), UserError>;

    fn abort(&mut self, _transaction: &Self::Transaction) {}
}

/// Stores and restores the state of a sink.
pub(crate) struct Resumable<S>(pub(crate) S);

impl<T, S: ResumableSink<T>> TwoPhaseSink<T> for Resumable<S> {
    type Transaction = S::Transaction;

    fn former_transaction(bytes: &[u8]) -> Option<S::Transaction> {
        S::former_transaction(bytes)
    }

    fn initialize(&mut self, init: SinkInit<'_, S::Transaction>) -> Result<(), UserError> {
        let SinkInit { context, restored, notes, .. } = init;
        let mut states = Vec::<S::State>::new();
        for note in &notes {
            match decode(note) {
                Ok(state) => states.push(state),
                Err(newer @ StateError::Newer(_)) => return Err(SuppressRestarts::new(newer).into()),
                Err(error) => context
                    .on_inexact_output(&format!("{error}. Without that state, records may be duplicated or lost"))?,
            }
        }
        let start = Start::new(context, states.first().map(SinkState::history));
        self.0.resume(Opening { context, start, restored, states })
    }

    fn is_blocking(&self) -> bool {
        S::IS_BLOCKING
    }

    fn note(&self) -> Option<Vec<u8>> {
        Some(encoded(&self.0.state()))
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.0.write(batch)
    }

    fn try_write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.0.try_write(batch)
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<S::Transaction>>, UserError> {
        self.0.prepare(checkpoint, end_of_input)
    }

    fn commit(&mut self, transaction: &S::Transaction) -> Result<(), UserError> {
        self.0.commit(transaction)
    }

    fn abort(&mut self, transaction: &S::Transaction) {
        self.0.abort(transaction);
    }
}

/// Why the state of a sink cannot be restored.
#[derive(Debug, thiserror::Error)]
enum StateError {
    #[error(
        "the sink's state has version {0}, and this job reads up to version {VERSION}: compile the job with the newer Perennial \
         that wrote the state"
    )]
    Newer(u32),
    #[error(
        "the sink's state has a format that this job cannot read ({0}): it is damaged, or from another kind of sink"
    )]
    Damaged(DecodeError),
}

fn decode<S: SinkState>(bytes: &[u8]) -> Result<S, StateError> {
    let Some(versioned) = bytes.strip_prefix(&HEADER) else { return decoded(bytes).map_err(StateError::Damaged) };
    match versioned.first_chunk().copied().map(u32::from_le_bytes) {
        Some(version) if version > VERSION => Err(StateError::Newer(version)),
        _ => Err(StateError::Damaged(DecodeError::Invalid("version"))),
    }
}

/// Checks that state which a release wrote is read and written back unchanged, and that no other length of it is accepted.
#[cfg(test)]
pub(crate) fn read_fixture<S: SinkState>(bytes: &[u8]) -> S {
    let longer = [bytes, &[0]].concat();
    for length in (0..=longer.len()).filter(|length| *length != bytes.len()) {
        assert!(matches!(decode::<S>(&longer[..length]), Err(StateError::Damaged(_))), "{length} bytes");
    }
    let state = decode(bytes).unwrap();
    assert_eq!(encoded(&state), bytes);
    state
}
