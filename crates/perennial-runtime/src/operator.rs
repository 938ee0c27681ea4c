//! What operators are to each other.

use std::time::Instant;

use perennial_exchange::ExchangeError;
use perennial_state::{KeyedStore, Pages, StateFileError, TimeQueue};
use perennial_types::frozen_text::NOT_RESTORED;
use perennial_types::layout::Unreadable;
use perennial_types::{CheckpointId, DecodeError, Key, Record, TaskManagerId};

use crate::{SnapshotWriter, StateContext};

/// An error of the user's code.
pub type UserError = Box<dyn std::error::Error + Send + Sync>;

/// An error of the user's code after which running again is of no use: the job fails at once, whatever its restart strategy. Flink's
/// `SuppressRestartsException`.
///
/// It reads as what it holds. Return it where the next step is the user's, such as output that is in the way.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SuppressRestarts(pub UserError);

impl SuppressRestarts {
    /// What is wrong, and stays wrong.
    pub fn new(error: impl Into<UserError>) -> Self {
        Self(error.into())
    }
}

/// Why a task ends in FAILED.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TaskError {
    /// The user's code returned an error.
    #[error("operator `{operator}` failed")]
    User {
        /// Name of the operator.
        operator: String,
        /// What it returned.
        source: UserError,
    },
    /// The user's code panicked.
    #[error("the task panicked: {message}")]
    Panic {
        /// The panic's message and place.
        message: String,
    },
    /// Another executor of the job is gone or sends what is not of the protocol.
    #[error("exchange with {peer} failed: {reason}")]
    Exchange {
        /// The other executor.
        peer: String,
        /// What happened.
        reason: String,
    },
    /// The network does not lead to another executor of the job.
    #[error("exchange with {peer} failed: {reason}")]
    #[non_exhaustive]
    Unreachable {
        /// The TaskManager of the other executor.
        taskmanager: TaskManagerId,
        /// The other executor.
        peer: Box<str>,
        /// What happened.
        reason: Box<str>,
    },
    /// Records of another executor are not what the job's types say.
    #[error("a batch of records received on the task's input {input} cannot be deserialized")]
    Decode {
        /// Number of the in-edge among those of the vertex.
        input: usize,
        /// What is wrong with it.
        source: DecodeError,
    },
    /// The state of an operator in a checkpoint cannot be had.
    #[error("the state of operator `{operator}` {NOT_RESTORED}")]
    Restore {
        /// Name of the operator.
        operator: String,
        /// What is wrong with it.
        source: UserError,
    },
    /// The job's code and its JobGraph do not belong together.
    #[error("the job graph differs from the one that was submitted: {reason}")]
    WrongJob {
        /// What differs.
        reason: String,
    },
}

impl TaskError {
    /// The error of an operator's user code.
    pub fn user(operator: &str, source: impl Into<UserError>) -> Self {
        Self::User { operator: operator.to_owned(), source: source.into() }
    }

    /// Whether running again is of no use: the user's code says so, or state cannot be decoded.
    pub fn is_unrecoverable(&self) -> bool {
        match self {
            Self::User { source, .. } => source.is::<SuppressRestarts>(),
            Self::Restore { source, .. } => match source.downcast_ref::<StateFileError>() {
                Some(error) => !matches!(error, StateFileError::Read(_) | StateFileError::Write(_)),
                None => source.is::<SuppressRestarts>() || source.is::<DecodeError>() || source.is::<Unreadable>(),
            },
            _ => false,
        }
    }
}

/// State cannot be written to the local disk, or read from there.
impl From<StateFileError> for TaskError {
    fn from(error: StateFileError) -> Self {
        Self::user("keyed state", error)
    }
}

impl From<ExchangeError> for TaskError {
    fn from(ExchangeError { peer, reason, unreachable }: ExchangeError) -> Self {
        match unreachable {
            Some(name) => {
                Self::Unreachable { taskmanager: TaskManagerId(name.into()), peer: peer.into(), reason: reason.into() }
            }
            None => Self::Exchange { peer, reason },
        }
    }
}

/// What happens between two batches of a chain.
pub enum ChainEvent<'a> {
    /// Here a checkpoint cuts: whoever has state adds it. What was pushed before is in it, what is pushed after is not.
    Snapshot(&'a mut SnapshotWriter),
    /// There is time to go on with the tables of the last snapshot.
    Sweep(&'a mut Sweeping),
    /// This checkpoint, and all before it, are complete and will be restored rather than older ones.
    Completed(CheckpointId),
    /// This checkpoint will never be complete.
    Aborted(CheckpointId),
    /// No record of this or an earlier event time is expected any more, but late ones: ms since 1970. It never falls, and may
    /// come a second time. `i64::MAX` comes once the input has ended, before [`Output::finish`]. Who acts on it emits first
    /// and then passes it on.
    Watermark(i64),
    /// Nobody shall wait for a watermark of this input until its next one.
    Idle,
    /// The source reads these splits from now on, and no others: each has an event time of its own. Exchanges do not pass it on.
    Splits(&'a [u64]),
    /// Comes before the first [`Splits`](Self::Splits) if a split has the same number in every subtask and attempt.
    StableSplits,
    /// The source [assigns its splits by their numbers](crate::Source::assigns_splits_by_number).
    SplitsAssignedByNumber,
    /// The records that follow are from this split.
    From(u64),
    /// From now on these splits, and no others, have records that the source has not emitted yet. They are not idle.
    Backlog(&'a [u64]),
    /// The task has not read its input since the last [`Time`](Self::Time), so a lack of records says nothing about the input. Comes
    /// right before the next `Time`.
    InputPaused,
    /// Somebody in the chain asked for this processing time, in ms since 1970, or an earlier one: see
    /// [`TaskClock::wake_at`](crate::TaskClock::wake_at).
    Time(i64),
    /// Operators that stopped at the end of a time slice continue, those nearest to the tail first.
    Resume,
    /// Comes at regular intervals once state is on disk, also without records and checkpoints: stores collect their garbage.
    Maintenance,
    /// The last event: the last checkpoint is complete, or none is to be waited for. What would have waited for a checkpoint is done now,
    /// durably. It comes after [`Output::finish`], or without it when the job was stopped with a savepoint: then another run goes on
    /// from there, and nothing is emitted.
    End,
}

impl ChainEvent<'_> {
    /// Does for a store of an operator whatever the event asks of stores. Called once for each store and event, by the name
    /// the operator has for the store alone: whatever comes to be in a snapshot under it, [`StateContext::take_store`] gives back.
    #[inline(never)]
    pub fn keyed<K: Key, V: Record>(
        &mut self,
        of: &StateContext,
        name: &str,
        store: &mut KeyedStore<K, V>,
    ) -> Result<(), TaskError> {
        match self {
            Self::Snapshot(writer) => writer.keyed(of, name, store)?,
            Self::Sweep(sweeping) => {
                sweeping.more |= store.sweep(sweeping.until);
                sweeping.load(&mut || store.continue_loading())?;
            }
            Self::Completed(_) => store.tidy()?,
            Self::Maintenance => store.collect_garbage()?,
            Self::End => store.retire(),
            _ => {}
        }
        Ok(())
    }

    /// Does for a queue whatever the event asks of queues. Called after [`keyed`](Self::keyed) for its store, with the same name.
    pub(crate) fn queue<K: Key>(
        &mut self,
        of: &StateContext,
        name: &str,
        queue: &mut TimeQueue<K>,
    ) -> Result<(), TaskError> {
        if let Self::Snapshot(writer) = self { writer.queue(of, name, queue) } else { Ok(()) }
    }

    /// Like [`keyed`](Self::keyed), for the values of a job's function, and the pages of their large collections.
    pub(crate) fn values<K: Key, V: Record>(
        &mut self,
        of: &StateContext,
        values: &mut KeyedStore<K, V>,
        pages: &Pages,
    ) -> Result<(), TaskError> {
        self.keyed(of, crate::keyed::STATE, values)?;
        pages.store().map_or(Ok(()), |mut pages| self.keyed(of, &Pages::name::<V>(), &mut pages))
    }

    /// The same for a state that lies in several stores, which come with the numbers of their parts, in any order but always the
    /// same. [`StateContext::take_parts`] gives it back.
    pub fn keyed_parts<'t, K: Key, V: Record>(
        &mut self,
        of: &StateContext,
        name: &str,
        mut parts: impl Iterator<Item = (i64, &'t mut KeyedStore<K, V>)>,
    ) -> Result<(), TaskError> {
        match self {
            Self::Snapshot(writer) => writer.keyed_parts(of, name, parts)?,
            Self::Sweep(sweeping) => sweeping.sweep(parts.map(|(_, store)| store)),
            Self::Completed(_) => parts.try_for_each(|(_, store)| store.tidy())?,
            _ => {}
        }
        Ok(())
    }
}

/// A pause between two batches in which tables that were frozen are encoded.
pub struct Sweeping {
    until: Instant,
    more: bool,
}

impl Sweeping {
    /// Does a step of a lazy restore. Its time is not taken from the snapshots of the stores that follow.
    pub(crate) fn load(
        &mut self,
        step: &mut dyn FnMut() -> Result<bool, StateFileError>,
    ) -> Result<(), StateFileError> {
        let begun = Instant::now();
        if step()? {
            (self.more, self.until) = (true, self.until + begun.elapsed());
        }
        Ok(())
    }

    /// A pause that ends then. Each table does a little even if that time has come.
    pub(crate) fn new(until: Instant) -> Self {
        Self { until, more: false }
    }

    /// Goes on with some of these tables: together they do a little even if the time has come.
    pub(crate) fn sweep<'t, K: Key, V: Record>(&mut self, tables: impl Iterator<Item = &'t mut KeyedStore<K, V>>) {
        let mut left = tables.filter(|table| table.is_swept());
        while let Some(table) = left.next() {
            if table.sweep(self.until) || Instant::now() >= self.until {
                self.more |= table.is_swept() || left.next().is_some();
                return;
            }
        }
    }

    /// Whether a table is not done yet.
    pub(crate) fn more(&self) -> bool {
        self.more
    }
}

/// Where an operator's records go: the next operator of the chain, an exchange, or nowhere.
///
/// The grammar of calls is `(push | control)* finish control*`: events come in band, between batches, never per record. After
/// `finish` nothing may be pushed.
pub trait Output<T>: Send {
    /// Takes all records of `batch` and leaves it empty, its capacity kept for the caller's next records.
    ///
    /// An exchange never blocks here: what finds no room waits in the exchange, and the task is not polled until it left.
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError>;

    /// Takes copies of these records, because another consumer of the stream takes the records themselves. `copies` is empty before and after.
    ///
    /// An operator that only looks at most records copies no others.
    fn push_copies(&mut self, records: &[T], copies: &mut Vec<T>) -> Result<(), TaskError>
    where
        T: Clone,
    {
        copies.extend_from_slice(records);
        self.push(copies)
    }

    /// Takes records from the front of `batch` for as long as that waits for nobody. What is left comes with [`push`](Self::push).
    ///
    /// Asked of ends of chains that have threads of their own, on that of the task.
    fn try_push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        let _ = batch;
        Ok(())
    }

    /// Something happened at this place of the stream: does its part, head before tail, and passes the event on to everything
    /// behind it in the chain.
    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError>;

    /// The input has ended: emits what is held back and passes the end on. Called once.
    fn finish(&mut self) -> Result<(), TaskError>;
}
