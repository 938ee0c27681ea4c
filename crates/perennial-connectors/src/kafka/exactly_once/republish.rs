//! Publishes the records of a restored transaction again, after Kafka has aborted it.
//!
//! The copy is a transaction with the note of the original, so whoever restores the checkpoint again finds it committed. Its id depends only on
//! the original, so two attempts fence each other.

use std::time::{Duration, Instant};

use perennial::{PreparedOutput, RuntimeContext, UserError};
use perennial_kafka::producer::{EndError, Extent, Outcome, PreparedTransaction, Producer, SendError, is_committed};
use perennial_kafka::records::NewRecord;
use perennial_types::error_chain;

use super::{ABORT_PATIENCE, COMMIT_PATIENCE, ExactlyOnceSink, is_denied};
use crate::kafka::judge::{Origin, is_pending};
use crate::kafka::progress::{Board, Fate, Notes};
use crate::kafka::transaction::KafkaTransaction;
use crate::kafka::{KafkaError, cluster};
use crate::turn::Written;

/// Time between two checks of the transactions of other subtasks, and the longest wait for a full producer.
const PAUSE: Duration = Duration::from_millis(100);

/// The transactions of the restored checkpoint.
#[derive(Default)]
pub(super) struct Restored {
    context: Option<RuntimeContext>,
    /// Where their notes are.
    board: Board,
    /// Those that this subtask commits, oldest first.
    own: Vec<PreparedTransaction>,
    /// The ids of those that must be committed before this subtask writes.
    awaited: Vec<String>,
}

impl Restored {
    pub(super) fn has(&self, transaction: &PreparedTransaction) -> bool {
        self.own.contains(transaction)
    }

    pub(super) fn awaits_others(&self) -> bool {
        !self.awaited.is_empty()
    }
}

/// What became of the records of an aborted transaction.
pub(super) enum Republished {
    /// They are committed, by this attempt or an earlier one.
    Committed,
    /// Why no copy can be made.
    Impossible(String),
}

impl<S> ExactlyOnceSink<S> {
    pub(super) fn find_pending(&self, context: &RuntimeContext, board: Board, own: &[KafkaTransaction]) -> Restored {
        let own = Vec::from_iter(own.iter().filter_map(KafkaTransaction::prepared));
        // After a rescale or a change of the job, this subtask may get keys whose older records another one has to publish.
        let keys_may_move =
            self.origin != Origin::Own || self.progress.restored_parallelism() != self.names.parallelism;
        // A transaction whose loss is accepted is never committed.
        let accepts_loss = self.plan.accepts_loss || self.start.accepts_all();
        let waits = keys_may_move && !accepts_loss && self.start.output() != PreparedOutput::Committed;
        let is_awaited = |name: &&String| waits && own.iter().all(|own| own.transactional_id != **name);
        let awaited = self.progress.restored_with_notes().filter(is_awaited).cloned().collect();
        Restored { context: Some(context.clone()), board, own, awaited }
    }

    /// Waits until no other subtask can still have to publish restored records. Consumers read in the order of writing, not of committing.
    pub(super) fn await_other_subtasks(&mut self) -> Result<(), UserError> {
        if !self.pending.awaits_others() {
            return Ok(());
        }
        // A copy that takes longer is aborted itself.
        let deadline = Instant::now() + self.plan.settings.producer.transaction_timeout.max(COMMIT_PATIENCE);
        let mut notes = self.restored_notes()?;
        while let Some(name) = self.pending.awaited.last().cloned() {
            let fate = self.progress.fate(&name, &notes.counts);
            if fate == Fate::Committed || !is_pending(fate, is_committed(&mut self.cluster, COMMIT_PATIENCE, &name)?) {
                self.pending.awaited.pop();
            } else if Instant::now() > deadline || self.has_ended() {
                return Err(KafkaError::Overtaking { topic: self.plan.topic.clone(), transaction: name }.into());
            } else {
                std::thread::sleep(PAUSE);
                notes = self.restored_notes()?;
            }
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.pending.context.as_ref().is_some_and(RuntimeContext::has_ended)
    }

    fn restored_notes(&mut self) -> Result<Notes, UserError> {
        self.read_boards(vec![self.pending.board.clone()])
    }

    /// Commits a copy of a restored transaction, if Kafka has aborted it and still has all its records.
    pub(super) fn republish(&mut self, original: &PreparedTransaction) -> Result<Republished, UserError> {
        let impossible = |why: &str| Ok(Republished::Impossible(why.to_owned()));
        let PreparedTransaction { transactional_id: name, producer_id, producer_epoch, extents, .. } = original;
        if extents.is_empty() {
            return impossible("the checkpoint does not have their offsets");
        }
        let share = self.progress.share(name).copied().filter(|share| share.is_noted);
        let Some((share, place)) = share.and_then(|share| Some((share, self.pending.board.place(share.subtask)?)))
        else {
            return impossible("the sink could not keep its record counts in Kafka");
        };
        // Without a dash, the suffix leaves the id one of its subtask, which aborts it if a crash leaves it open.
        let copy_id = format!("{name}.copy.{producer_id}.{producer_epoch}");
        let (notes, checkpoint) = (self.restored_notes()?, self.restored.0.0);
        if self.progress.fate(name, &notes.counts) == Fate::Committed
            || is_committed(&mut self.cluster, COMMIT_PATIENCE, &copy_id)? == Some(true)
        {
            return Ok(Republished::Committed);
        }
        if notes.last.iter().any(|(written, _)| self.start.is_since(checkpoint, written)) {
            return impossible("newer records are committed");
        }
        match original.outcome(&mut self.cluster, COMMIT_PATIENCE) {
            Ok(Outcome::Aborted) => {}
            Ok(Outcome::Committed) => return Ok(Republished::Committed),
            Ok(Outcome::Incomplete) => return impossible("Kafka no longer has all of them"),
            Ok(Outcome::Unconfirmed) => return impossible("Kafka does not confirm the abort"),
            Err(error) if is_denied(&error) => return impossible(&error_chain(&error)),
            Err(error) => return Err(KafkaError::from(error).into()),
        }
        self.abort_successors(original, share.subtask)?;
        let copy = self.write_copy(original, &copy_id)?;
        // The copy has fenced all earlier ones, so only now can none of them be committed any more.
        let notes = self.restored_notes()?;
        if self.progress.fate(name, &notes.counts) == Fate::Committed {
            copy.abort(&mut self.cluster, COMMIT_PATIENCE)?;
            return Ok(Republished::Committed);
        }
        let written = Written { turn: self.start.restored().clone(), checkpoint, is_end: false };
        if !self.note(&copy, &place, &share.note(&written))? {
            _ = copy.abort(&mut self.cluster, ABORT_PATIENCE);
            return impossible("the sink cannot keep its record counts in Kafka");
        }
        let uncommitted = |source| KafkaError::Uncommitted { topic: self.plan.topic.clone(), source: Box::new(source) };
        copy.commit(&mut self.cluster, COMMIT_PATIENCE).map_err(uncommitted)?;
        tracing::info!(
            transaction = name,
            records = share.records,
            "published the records of an aborted Kafka transaction again"
        );
        Ok(Republished::Committed)
    }

    /// Aborts the later transactions of the subtask that wrote `original`. Their records are before the copy in the log, so they need copies too.
    fn abort_successors(&mut self, original: &PreparedTransaction, subtask: u32) -> Result<(), KafkaError> {
        let later = self.pending.own.iter().skip_while(|own| *own != original).skip(1);
        for transaction in later {
            if self.progress.share(&transaction.transactional_id).is_some_and(|share| share.subtask == subtask)
                && let Err(source @ (EndError::Unclear { .. } | EndError::Refused { .. })) =
                    transaction.abort(&mut self.cluster, COMMIT_PATIENCE)
            {
                return Err(KafkaError::Uncommitted { topic: self.plan.topic.clone(), source: Box::new(source) });
            }
        }
        Ok(())
    }

    fn write_copy(&mut self, original: &PreparedTransaction, id: &str) -> Result<PreparedTransaction, UserError> {
        let (settings, topic) = (&self.plan.settings, || self.plan.topic.clone());
        let producer = Producer::start(cluster(settings), settings.producer.clone())?;
        drop(producer.begin(id));
        let context = self.pending.context.as_ref();
        let is_whole = original.read_back(&mut self.cluster, COMMIT_PATIENCE, |extent, record| {
            match context.is_some_and(RuntimeContext::has_ended) {
                true => Err(KafkaError::Aborted { topic: topic() }),
                false => send(&producer, extent, record),
            }
        });
        if !matches!(is_whole, Ok(true)) {
            producer.abandon();
            // The next attempt finds out whether the records are gone for good.
            return Err(is_whole.err().unwrap_or_else(|| KafkaError::Aborted { topic: topic() }).for_task());
        }
        let flushed = producer.flush().wait(settings.producer.delivery_timeout);
        let copy = flushed.map_err(|source| KafkaError::Flush { topic: topic(), source }.for_task())?;
        Ok(copy.ok_or_else(|| KafkaError::Aborted { topic: topic() })?)
    }
}

/// Waits while the producer is full. It fails by itself after `delivery.timeout.ms`.
fn send(producer: &Producer, extent: &Extent, record: &NewRecord<'_>) -> Result<(), KafkaError> {
    loop {
        match producer.send(&extent.topic, Some(extent.partition.unsigned_abs()), record) {
            Err(SendError::Full) => producer.wait_for_room(PAUSE),
            sent => return sent.map_err(|source| KafkaError::Send { topic: extent.topic.clone(), source }),
        }
    }
}
