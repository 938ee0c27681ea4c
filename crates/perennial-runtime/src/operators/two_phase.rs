//! Sinks whose output becomes visible with a checkpoint, once.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use perennial_types::layout::{StateLayout, TRANSACTIONS, encoded};
use perennial_types::planted::Bug;
use perennial_types::{CheckpointId, JobOrigin, PreparedOutput, Record, SnapshotKind};

use crate::pacing::CallCost;
use crate::{ChainEvent, Counters, Durable, Output, Restored, RuntimeContext, StateContext, TaskError, UserError};

/// What a [`TwoPhaseSink`] keeps.
pub fn transactions_state<X: Record>() -> StateLayout {
    StateLayout::plain::<X>(TRANSACTIONS)
}

/// The checkpoint that a sink prepares for when none comes any more.
const END: CheckpointId = CheckpointId(0);

/// What a sink has written up to a checkpoint and will make visible later.
pub struct Prepared<X> {
    /// Names it, well enough for any subtask to make it visible.
    pub transaction: X,
    /// What has to be done before the transaction outlives this process: it waits for a disk, so another thread does it.
    ///
    /// If it fails, or is never called because the checkpoint was given up, then the next checkpoint commits this transaction with its own: its
    /// work has to cover both.
    pub durable: Durable,
}

/// What a checkpoint has of a sink.
#[derive(Debug)]
pub struct Reopened<'a, X> {
    /// Its number.
    pub checkpoint: CheckpointId,
    /// Whether it is a savepoint that did not stop its job, which may have written more since. [`RuntimeContext::origin`] says whether the job has
    /// committed with it.
    pub job_went_on: bool,
    /// Transactions that this subtask commits next; none from the savepoint of a job that was stopped and has committed them. After a
    /// change of the parallelism they may have been prepared by another subtask, and what this one prepared for the checkpoint or for one before
    /// may be another's now.
    pub transactions: &'a [X],
}

/// Everything that a [`TwoPhaseSink`] is initialized with.
#[non_exhaustive]
pub struct SinkInit<'a, X> {
    /// The subtask, its metrics, and what the job was started from.
    pub context: &'a RuntimeContext,
    /// The restored checkpoint and this subtask's transactions. `None` if the sink starts without state.
    pub restored: Option<Reopened<'a, X>>,
    /// Union state: the [notes](TwoPhaseSink::note) of all subtasks that had not finished at the restored checkpoint.
    pub notes: Vec<Vec<u8>>,
}

impl<'a, X> SinkInit<'a, X> {
    /// Lets a test initialize a sink without a job.
    pub fn new(context: &'a RuntimeContext, restored: Option<Reopened<'a, X>>, notes: Vec<Vec<u8>>) -> Self {
        Self { context, restored, notes }
    }
}

/// A sink that writes in transactions: what it wrote before a checkpoint becomes visible when the checkpoint is complete, and
/// exactly once. Flink's Sink V2, writer and committer in one.
///
/// The grammar of calls is `initialize (write | prepare | commit)* abort*`. All of them are on the slot's thread and should not wait for a disk or a
/// server, unless the sink says that it [blocks](Self::is_blocking).
pub trait TwoPhaseSink<T>: Send {
    /// Names something that is to be made visible. It lives in checkpoints.
    type Transaction: Record;

    /// Reads a transaction that is no [`Transaction`](Self::Transaction) of today. Checkpoints of the first release do not say which fields their
    /// transactions have, so only the sink knows.
    fn former_transaction(bytes: &[u8]) -> Option<Self::Transaction> {
        let _ = bytes;
        None
    }

    /// Opens the sink. Called once, first; the restored transactions are committed next. The sink should abort what earlier attempts
    /// left and the checkpoint does not have.
    fn initialize(&mut self, init: SinkInit<'_, Self::Transaction>) -> Result<(), UserError> {
        let _ = init;
        Ok(())
    }

    /// Whether calls may take long, `commit` included. Then all of them are made on a thread of the sink's own, and nothing else waits.
    fn is_blocking(&self) -> bool {
        false
    }

    /// What all subtasks are to know that go on from the checkpoint for which the sink was just prepared. Few bytes: each subtask gets the notes of
    /// all others.
    fn note(&self) -> Option<Vec<u8>> {
        None
    }

    /// Takes all records of the batch; whatever is left in it is dropped by the caller.
    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError>;

    /// Takes records from the front of the batch for as long as that waits for nobody. What is left comes with [`write`](Self::write).
    ///
    /// A sink that [blocks](Self::is_blocking) is asked so on the slot's thread while its own has nothing to do. One that fills a buffer saves the way
    /// from thread to thread.
    fn try_write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        let _ = batch;
        Ok(())
    }

    /// Ends the transaction at hand, if there is anything in it. What is written from now on belongs to the next.
    ///
    /// With `end_of_input` nothing is to be held back for a later one: the input has ended, or the job stops with this checkpoint. If
    /// it is not completed then the job goes on all the same.
    ///
    /// When no checkpoint comes any more it is asked once more, for checkpoint 0: for what is in no checkpoint, if the job takes none,
    /// and for what has to be done until the commits so far are durable. What it gives is made durable and committed at once.
    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<Self::Transaction>>, UserError>;

    /// Makes a transaction visible. It may have been made visible before, by this call in another life: then nothing is to be
    /// done.
    fn commit(&mut self, transaction: &Self::Transaction) -> Result<(), UserError>;

    /// Drops a transaction that no checkpoint will ever commit, so that nobody waits for it. Called at the end of a task that ends early, of
    /// a cancelled job for example. It may not be called: what is left then is for the next [`initialize`](Self::initialize) to drop.
    fn abort(&mut self, transaction: &Self::Transaction) {
        let _ = transaction;
    }
}

/// The end of a chain: a [`TwoPhaseSink`] and its transactions.
pub struct TwoPhaseOperator<T, S: TwoPhaseSink<T>> {
    state: StateContext,
    sink: S,
    /// Transactions that are not known to be committed, by the checkpoint that commits them.
    prepared: BTreeMap<CheckpointId, Vec<S::Transaction>>,
    /// The newest checkpoint that this attempt has a part in.
    taken: CheckpointId,
    /// Checkpoints and savepoints with a part of this attempt that may still commit what is prepared.
    undecided: BTreeSet<CheckpointId>,
    write_cost: CallCost,
    counters: Arc<Counters>,
    input: PhantomData<fn(T)>,
}

impl<T, S: TwoPhaseSink<T>> TwoPhaseOperator<T, S> {
    /// Opens the sink and commits what the checkpoint that is restored has of it: that checkpoint was complete.
    pub fn new(
        mut state: StateContext,
        mut sink: S,
        context: &RuntimeContext,
        counters: Arc<Counters>,
    ) -> Result<Self, TaskError> {
        let (from, origin) = match &state.restored {
            Restored::Fresh => (None, None),
            Restored::From(state) => {
                let doubtful = JobOrigin { output: PreparedOutput::Doubtful, ..JobOrigin::default() };
                // Of a savepoint, a leader of a released version says no more than that it did not stop its job.
                let origin = state.origin.clone().or(state.job_went_on.then_some(doubtful));
                (Some((state.checkpoint, state.job_went_on)), origin)
            }
        };
        let is_committed = origin.as_ref().is_some_and(|origin| origin.output == PreparedOutput::Committed);
        let context = context.clone().starting_from(origin);
        let mut restored = Vec::new();
        for bytes in state.take_list().unwrap_or_default() {
            restored
                .push(state.decode(TRANSACTIONS, &bytes).or_else(|error| S::former_transaction(&bytes).ok_or(error))?);
        }
        if is_committed || Bug::SinkForgetsTransactions.is_planted() {
            // What they name may be out of reach by now, with the output of another cluster.
            restored.clear();
        }
        let notes = state.take_union_list().unwrap_or_default();
        let user = |error| TaskError::user(&state.name, error);
        let transactions = &restored;
        let reopened = from.map(|(checkpoint, job_went_on)| Reopened { checkpoint, job_went_on, transactions });
        sink.initialize(SinkInit::new(&context, reopened, notes)).map_err(user)?;
        restored.iter().try_for_each(|transaction| sink.commit(transaction)).map_err(user)?;
        let (prepared, taken, undecided) = (BTreeMap::new(), CheckpointId(0), BTreeSet::new());
        Ok(Self {
            state,
            sink,
            prepared,
            taken,
            undecided,
            write_cost: CallCost::default(),
            counters,
            input: PhantomData,
        })
    }

    /// Commits what was prepared for this checkpoint and those before it, oldest first.
    fn commit(&mut self, checkpoint: CheckpointId) -> Result<(), TaskError> {
        while let Some(first) = self.prepared.first_entry().filter(|first| *first.key() <= checkpoint) {
            for transaction in first.remove() {
                self.sink.commit(&transaction).map_err(|error| TaskError::user(&self.state.name, error))?;
            }
        }
        // Only now: after a failed commit, `drop` must not abort the later transactions of this completed checkpoint.
        self.undecided.retain(|undecided| *undecided > checkpoint);
        Ok(())
    }

    /// Commits what no checkpoint will, and makes all commits durable.
    fn end(&mut self) -> Result<(), TaskError> {
        // Once for what is not committed, once for the commits.
        for _ in 0..2 {
            if let Some(Prepared { transaction, durable }) =
                self.sink.prepare(END, true).map_err(|error| self.user(error))?
            {
                durable().map_err(|error| self.user(error.into()))?;
                self.prepared.entry(CheckpointId(u64::MAX)).or_default().push(transaction);
            }
            self.commit(CheckpointId(u64::MAX))?;
        }
        Ok(())
    }

    fn user(&self, error: UserError) -> TaskError {
        TaskError::user(&self.state.name, error)
    }
}

impl<T: Send, S: TwoPhaseSink<T>> Output<T> for TwoPhaseOperator<T, S> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        let count = batch.len() as u64;
        let written = self.write_cost.write(batch, &mut |batch| self.sink.write(batch));
        self.counters.records_out.fetch_add(count, Ordering::Relaxed);
        written.map_err(|error| self.user(error))
    }

    fn try_push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        let before = batch.len();
        let written = self.sink.try_write(batch);
        self.counters.records_out.fetch_add((before - batch.len()) as u64, Ordering::Relaxed);
        written.map_err(|error| self.user(error))
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Snapshot(writer) => {
                let checkpoint = writer.checkpoint();
                self.taken = self.taken.max(checkpoint);
                self.undecided.insert(checkpoint);
                let end_of_input = writer.is_finished() || matches!(writer.kind(), SnapshotKind::Suspend { .. });
                let prepared = self.sink.prepare(checkpoint, end_of_input).map_err(|error| self.user(error))?;
                if let Some(Prepared { transaction, durable }) = prepared {
                    writer.durable(durable);
                    self.prepared.entry(checkpoint).or_default().push(transaction);
                }
                if Bug::SinkCommitsEarly.is_planted() {
                    self.commit(checkpoint)?;
                }
                let transactions = self.prepared.values().flatten().map(encoded).collect();
                writer.uncommitted(&self.state, transactions, self.sink.note());
            }
            // One taken without this attempt is of the attempt that has replaced it, which has written the same records again.
            ChainEvent::Completed(checkpoint) if *checkpoint > self.taken => {}
            ChainEvent::Completed(checkpoint) => {
                let checkpoint = *checkpoint;
                self.commit(checkpoint)?;
            }
            // What was prepared for it goes with the next one.
            ChainEvent::Aborted(checkpoint) => drop(self.undecided.remove(checkpoint)),
            ChainEvent::End => self.end()?,
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        // Its last transaction is prepared for the last checkpoint, or at the end.
        Ok(())
    }
}

impl<T, S: TwoPhaseSink<T>> Drop for TwoPhaseOperator<T, S> {
    /// What only aborted checkpoints have is nobody's. The rest is for the next attempt, or for a job that goes on from a savepoint.
    fn drop(&mut self) {
        if self.undecided.is_empty() && !std::thread::panicking() {
            self.prepared.values().flatten().for_each(|transaction| self.sink.abort(transaction));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use perennial_types::OperatorId;

    use super::*;
    use crate::SnapshotWriter;

    /// Notes for which checkpoints it was prepared, and whether nothing follows.
    #[derive(Clone, Default)]
    struct Notes(Arc<Mutex<Vec<(u64, bool)>>>);

    impl TwoPhaseSink<u64> for Notes {
        type Transaction = u64;

        fn write(&mut self, _batch: &mut Vec<u64>) -> Result<(), UserError> {
            Ok(())
        }

        fn prepare(
            &mut self,
            checkpoint: CheckpointId,
            end_of_input: bool,
        ) -> Result<Option<Prepared<u64>>, UserError> {
            self.0.lock().unwrap().push((checkpoint.0, end_of_input));
            Ok(None)
        }

        fn commit(&mut self, _transaction: &u64) -> Result<(), UserError> {
            Ok(())
        }
    }

    #[test]
    fn a_failed_commit_aborts_no_transaction_of_the_completed_checkpoint() {
        struct Unavailable(Arc<Mutex<Vec<u64>>>);
        impl TwoPhaseSink<u64> for Unavailable {
            type Transaction = u64;
            fn write(&mut self, _: &mut Vec<u64>) -> Result<(), UserError> {
                Ok(())
            }
            fn prepare(&mut self, checkpoint: CheckpointId, _: bool) -> Result<Option<Prepared<u64>>, UserError> {
                Ok(Some(Prepared { transaction: checkpoint.0, durable: Box::new(|| Ok(())) }))
            }
            fn commit(&mut self, _: &u64) -> Result<(), UserError> {
                Err("the store is down".into())
            }
            fn abort(&mut self, transaction: &u64) {
                self.0.lock().unwrap().push(*transaction);
            }
        }
        let (aborted, of) = (Arc::default(), StateContext::fresh(OperatorId::of_uid("sink"), "sink"));
        let mut sink =
            TwoPhaseOperator::new(of, Unavailable(Arc::clone(&aborted)), &RuntimeContext::for_tests(), Arc::default())
                .unwrap();
        for checkpoint in [1, 2].map(CheckpointId) {
            sink.control(&mut ChainEvent::Snapshot(&mut SnapshotWriter::new(checkpoint, SnapshotKind::Checkpoint)))
                .unwrap();
        }
        sink.control(&mut ChainEvent::Aborted(CheckpointId(1))).unwrap();
        assert!(sink.control(&mut ChainEvent::Completed(CheckpointId(2))).is_err());
        drop(sink);
        assert!(aborted.lock().unwrap().is_empty());
    }

    #[test]
    fn a_sink_is_told_when_nothing_follows_a_checkpoint() {
        let (notes, of) = (Notes::default(), StateContext::fresh(OperatorId::of_uid("sink"), "sink"));
        let mut sink = TwoPhaseOperator::new(of, notes.clone(), &RuntimeContext::for_tests(), Arc::default()).unwrap();
        let id = CheckpointId;
        for mut writer in [
            SnapshotWriter::new(id(1), SnapshotKind::Checkpoint),
            SnapshotWriter::new(id(2), SnapshotKind::Savepoint),
            SnapshotWriter::new(id(3), SnapshotKind::Suspend { drain: false }),
            SnapshotWriter::of_finished(id(4), SnapshotKind::Checkpoint),
        ] {
            sink.control(&mut ChainEvent::Snapshot(&mut writer)).unwrap();
        }
        sink.control(&mut ChainEvent::End).unwrap();
        let expect = [(1, false), (2, false), (3, true), (4, true), (0, true), (0, true)];
        assert_eq!(*notes.0.lock().unwrap(), expect);
    }
}
