//! Records in transactions that checkpoints commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use perennial::{CheckpointId, Prepared, Record, Reopened, SuppressRestarts, TaskContext, UserError};
use perennial_kafka::Cluster;
use perennial_kafka::kafka_protocol::ResponseError as Code;
use perennial_kafka::producer::{
    EndError, PreparedTransaction, await_commits, committed_transactions, fence, lists_transactions, open_transactions,
};
use perennial_types::error_chain;

use super::ages::Ages;
use super::hidden::Hidden;
use super::inexact::Output;
use super::judge::{Origin, Verdict, judge};
use super::leftovers::Leftovers;
use super::names::{Names, owner};
use super::progress::{Board, Fate, Memo, Notes, Progress};
use super::sink::Plan;
use super::slots::Slots;
use super::writer::Writer;
use super::{KafkaError, KafkaRecordSerializationSchema, cluster};
use crate::resumable::{Opening, ResumableSink};
use crate::start::Start;
use crate::turn;

/// How long a commit is tried. Then the task fails, and its next attempt tries on.
const COMMIT_PATIENCE: Duration = Duration::from_secs(60);

/// How long a task that ends early tries to abort a transaction. Readers of committed records wait for that.
const ABORT_PATIENCE: Duration = Duration::from_secs(2);

/// How long Kafka may take for a note. The transaction does without one then.
const NOTE_PATIENCE: Duration = Duration::from_secs(5);

/// Most slots of an attempt that are fenced on brokers that list no transactions. An attempt uses three unless checkpoints fail.
const PROBED_SLOTS_MAX: usize = 32;

/// What a checkpoint has of a sink: a transaction that any process can commit.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct KafkaTransaction {
    /// None: nothing was written, and the sink waits for the checkpoint all the same.
    written: Option<Written>,
}

#[derive(Debug, Clone, PartialEq, Eq, Record)]
struct Written {
    transactional_id: String,
    producer_id: i64,
    producer_epoch: i16,
    end_txn_version: i16,
}

#[cfg(test)]
impl KafkaTransaction {
    pub(super) fn prepared(&self) -> Option<PreparedTransaction> {
        self.written.as_ref().map(Written::transaction)
    }
}

impl Written {
    fn transaction(&self) -> PreparedTransaction {
        PreparedTransaction {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            end_txn_version: self.end_txn_version,
        }
    }
}

#[cfg(test)]
impl<S> ExactlyOnceSink<S> {
    /// Writes as the first versions of this library do.
    pub(super) fn without_notes(mut self) -> Self {
        self.has_notes = false;
        self
    }
}

/// Writes in transactions. While one waits for its checkpoint, the next is written under another transactional id.
pub(super) struct ExactlyOnceSink<S> {
    plan: Arc<Plan>,
    /// Until the sink is open.
    schema: Option<S>,
    writer: Option<Writer<S>>,
    /// For commits.
    cluster: Cluster,
    start: Start,
    names: Names,
    slots: Slots,
    progress: Progress,
    /// Where the restored snapshot has its notes, if a new prefix has moved them. Until this attempt writes its first note.
    former_board: Option<Board>,
    /// Whether Kafka keeps notes for this job.
    has_notes: bool,
    /// The transaction that records are written to.
    open: Option<usize>,
    ages: Ages,
    hidden: Hidden,
    leftovers: Leftovers,
    /// The checkpoint that each prepared transaction was prepared for, by its name.
    prepared: BTreeMap<String, CheckpointId>,
    /// The newest checkpoint that this attempt has a part in.
    newest: CheckpointId,
    /// Whether this attempt has a part in a checkpoint. Before, others may still have to commit what the restored one has.
    has_part: bool,
    /// Whether attempts of another parallelism may have left transactions open. They are aborted with the first checkpoint.
    has_remains: bool,
    /// The checkpoint that this attempt goes on from, and how names of transactions begin in its job.
    restored: (CheckpointId, String),
    /// Whose checkpoint it is.
    origin: Origin,
}

impl<S> ExactlyOnceSink<S> {
    pub(super) fn new(plan: Arc<Plan>, schema: S, context: &TaskContext) -> Result<Self, UserError> {
        let cluster = cluster(&plan.settings);
        let timeout = plan.settings.producer.transaction_timeout;
        let ages = Ages::new(&plan.topic, timeout, context.checkpointing_interval()).map_err(SuppressRestarts::new)?;
        Ok(Self {
            plan,
            schema: Some(schema),
            writer: None,
            cluster,
            start: Start::default(),
            names: Names::default(),
            slots: Slots::default(),
            progress: Progress::default(),
            former_board: None,
            has_notes: true,
            open: None,
            ages,
            hidden: Hidden::default(),
            leftovers: Leftovers::new(),
            prepared: BTreeMap::new(),
            newest: CheckpointId(0),
            has_part: false,
            has_remains: true,
            restored: (CheckpointId(0), String::new()),
            origin: Origin::Own,
        })
    }

    /// Begins a transaction, unless one is open.
    fn begin(&mut self) {
        if let (Some(writer), None) = (&self.writer, self.open) {
            let slot = self.slots.take();
            // Everything before belongs to a transaction that is prepared.
            drop(writer.producer.begin(&self.names.of(slot)));
            self.ages.begin(slot);
            self.open = Some(slot);
        }
    }

    /// Aborts open transactions whose names are so.
    fn abort_open(&mut self, is_so: impl Fn(&str) -> bool) -> Result<(), KafkaError> {
        if !lists_transactions(&mut self.cluster, COMMIT_PATIENCE)? {
            return self.abort_by_probing(is_so);
        }
        for name in open_transactions(&mut self.cluster, COMMIT_PATIENCE, is_so)? {
            fence(&mut self.cluster, &name, COMMIT_PATIENCE)?;
        }
        Ok(())
    }

    /// Fences every id that an attempt may have used. The lowest free slot is taken first, so an id that Kafka does not know is the last.
    fn abort_by_probing(&mut self, is_wanted: impl Fn(&str) -> bool) -> Result<(), KafkaError> {
        for stem in self.names.stems(self.progress.restored_parallelism()) {
            for name in (0..PROBED_SLOTS_MAX).map(|slot| format!("{stem}-{slot}")).filter(|name| is_wanted(name)) {
                match fence(&mut self.cluster, &name, COMMIT_PATIENCE) {
                    Ok(true) => {}
                    Ok(false) => break,
                    // The ACLs may no longer cover a former prefix. A listing would not show its ids either.
                    Err(error) if error.code() == Some(Code::TransactionalIdAuthorizationFailed) => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    /// Aborts what attempts of another parallelism have left, or at least this subtask's share of it.
    fn abort_remains(&mut self) -> Result<(), KafkaError> {
        let names = self.names.clone();
        self.abort_open(|name| names.is_remains(name))
    }

    fn output(&self) -> Output<'_> {
        let (checkpoint, names) = &self.restored;
        Output { topic: &self.plan.topic, checkpoint: *checkpoint, job: Names::job(names) }
    }

    fn restore(&mut self, memos: Vec<Memo>) {
        self.names.former = memos.iter().map(|memo| memo.names.clone()).collect();
        match memos.first() {
            Some(memo) => {
                self.origin = match memo.names == self.names.operator {
                    true => Origin::Own,
                    false if memo.is_last => Origin::Stopped,
                    false => Origin::Other,
                };
                self.restored.1.clone_from(&memo.names);
            }
            None => {
                self.names.former.push(self.names.released.clone());
                self.restored.1.clone_from(&self.names.operator);
            }
        }
        self.progress = Progress::new(memos, self.names.subtask, self.names.parallelism);
    }

    /// Finds the group of the notes: that of the first job of those that have started from each other's snapshots. A snapshot of a version without
    /// notes only says of which job it is.
    fn find_group(&mut self, restored: Option<&Reopened<'_, KafkaTransaction>>) {
        if self.progress.board.group.is_empty() {
            let written = || restored?.transactions.iter().find_map(|transaction| transaction.written.as_ref());
            let of_transaction = written().map(|written| Names::job(&written.transactional_id));
            if let Some(job) = self.start.infer_restored_job(of_transaction) {
                self.restored.1 = self.names.released_by(job);
            }
            self.progress.board.group.clone_from(&self.restored.1);
        }
    }

    /// Finds the place of the notes.
    fn find_board(&mut self) {
        let topic = &self.plan.topic;
        if self.progress.board.partitions == 0 || self.progress.board.topic != *topic {
            let partitions = self.cluster.persist(NOTE_PATIENCE, |cluster| cluster.partitions(topic));
            self.progress.write_to(topic, partitions.map_or(0, |partitions| partitions.len() as u32));
        }
    }

    /// Moves the notes under a new prefix. All jobs that restore the lineage with that prefix derive the same group.
    fn apply_prefix(&mut self) {
        let board = &mut self.progress.board;
        if !board.group.starts_with(&self.names.prefix) {
            self.former_board = Some(board.clone());
            board.group.insert_str(0, &self.names.prefix);
        }
    }

    fn read_notes(&mut self) -> Result<Notes, perennial_kafka::Error> {
        await_commits(&mut self.cluster, COMMIT_PATIENCE, |name| self.names.is_of_operator(name))?;
        let mut notes = self.progress.board.read(&mut self.cluster, NOTE_PATIENCE, self.names.parallelism)?;
        if let Some(former) = &self.former_board {
            match former.read(&mut self.cluster, NOTE_PATIENCE, self.names.parallelism) {
                Ok(former) => notes.merge(former),
                Err(error) => {
                    self.former_board = None;
                    tracing::warn!("{}", self.output().maybe_doubled(&error_chain(&error)));
                }
            }
        }
        Ok(notes)
    }

    /// Takes its turn. Somebody may have written after the savepoint or checkpoint that the job was started from.
    fn begin_with(&mut self, checkpoint: u64) -> Result<(), UserError> {
        let is_start = self.origin != Origin::Own || self.start.is_of_job();
        let notes =
            if is_start && self.progress.board.partitions > 0 { self.read_notes() } else { Ok(Notes::default()) };
        let (notes, unread) =
            notes.map_or_else(|error| (Notes::default(), Some(error_chain(&error))), |notes| (notes, None));
        let records = self.progress.written_since(&notes.counts);
        self.progress.catch_up(&notes.counts);
        let written: Vec<_> = notes.last.iter().map(|(written, _)| written.clone()).collect();
        if let Some(since) = self.start.begin(Some(checkpoint), &written) {
            // A job that has begun with an older checkpoint may not have come as far as this one, and has written other records all the same.
            let later = notes.last.iter().filter(|(written, _)| self.start.is_since(checkpoint, written));
            let least = later.map(|(_, records)| records).sum();
            return self.refuse_doubled(records.unwrap_or_default().max(least), since.turn.job());
        }
        if is_start && records.is_none() {
            let why = unread
                .as_deref()
                .unwrap_or("Kafka no longer has the commit history of the job that took the checkpoint");
            tracing::warn!("{}", self.output().maybe_doubled(why));
        }
        Ok(())
    }

    fn refuse_doubled(&self, records: u64, writer: &str) -> Result<(), UserError> {
        self.start.refuse(&self.output().doubled(records, writer, &self.start.where_to_start()))
    }

    /// The same for a snapshot of a version without notes. Kafka knows which transactions of its job were begun after those of the snapshot.
    fn refuse_unnoted(&mut self, restored: &Reopened<'_, KafkaTransaction>) -> Result<(), UserError> {
        let names = &self.restored.1;
        let writer = |name: &str| owner(names, name).map(|(parallelism, subtask, _)| (parallelism, subtask));
        let committed = match committed_transactions(&mut self.cluster, NOTE_PATIENCE, |name| writer(name).is_some()) {
            Ok(committed) => committed,
            Err(error) => {
                tracing::warn!("{}", self.output().maybe_doubled(&error_chain(&error)));
                return Ok(());
            }
        };
        for written in restored.transactions.iter().filter_map(|transaction| transaction.written.as_ref()) {
            let Some((name, begun)) = committed.iter().find(|(name, _)| *name == written.transactional_id) else {
                continue;
            };
            // Other subtasks of the same parallelism may have begun what the snapshot has of them a little later.
            let is_of_another_subtask = |other: &str| match (writer(other), writer(name)) {
                (Some((now, other)), Some((then, this))) => now == then && other != this,
                _ => true,
            };
            let is_later = |(other, at): &(String, i64)| at > begun && !is_of_another_subtask(other);
            // It is committed already, or its name was used again.
            let answer = written.transaction().commit(&mut self.cluster, COMMIT_PATIENCE);
            if matches!(answer, Err(EndError::Lost { .. })) || committed.iter().any(is_later) {
                return self.refuse_doubled(0, self.start.restored().job());
            }
        }
        Ok(())
    }

    /// Has Kafka keep the number of records with a transaction that is prepared. Fails only if the transaction is gone.
    fn count(&mut self, prepared: &PreparedTransaction, checkpoint: CheckpointId) -> Result<(), UserError> {
        // The first record may have made the topic.
        if self.progress.board.partitions == 0 {
            self.find_board();
        }
        let name = &prepared.transactional_id;
        let share = self.progress.prepare(name);
        let written =
            turn::Written { turn: self.start.history().turn.clone(), checkpoint: checkpoint.0, is_end: false };
        let Some(place) = self.progress.board.place(self.names.subtask).filter(|_| self.has_notes) else {
            return Ok(());
        };
        // Tells a job that restores the old snapshot without the prefix that this one has written.
        if let Some(former) = self.former_board.take().and_then(|former| former.place(self.names.subtask))
            && let Err(error) = prepared.note(&mut self.cluster, NOTE_PATIENCE, &former, &share.note(&written))
        {
            tracing::warn!(
                "cannot record this job's progress under its previous transactional id prefix, so a job restored with \
                 that prefix may write duplicates without a warning: {}",
                error_chain(&error)
            );
        }
        match prepared.note(&mut self.cluster, NOTE_PATIENCE, &place, &share.note(&written)) {
            Ok(()) => self.progress.noted(name),
            Err(source) if is_gone(&source) => {
                return Err(KafkaError::Gone { topic: self.plan.topic.clone(), source }.into());
            }
            Err(error) => {
                self.has_notes = !matches!(error, perennial_kafka::Error::GiveUp(_));
                tracing::warn!(
                    "the sink does not note in Kafka how many records it writes to the topic {}, so a start from an \
                     older savepoint may write duplicates without a warning; the sink needs the READ permission on \
                     the topic and on consumer groups that begin with `{}`. Cause: {}",
                    self.plan.topic,
                    place.group,
                    error_chain(&error)
                );
            }
        }
        Ok(())
    }

    /// Kafka has not committed a transaction that a checkpoint has.
    fn explain(&mut self, name: &str, answer: EndError) -> Result<(), UserError> {
        let topic = self.plan.topic.clone();
        let (fate, records) = match self.progress.share(name).map(|share| share.records) {
            Some(records) => {
                let notes = self.read_notes();
                (notes.map_or(Fate::Unknown, |notes| self.progress.fate(name, &notes.counts)), Some(records))
            }
            // The checkpoint is of a released version, which does not say whether the job was stopped with it.
            None if self.origin == Origin::Own && matches!(answer, EndError::Forgotten { .. }) => {
                let problem = self.output().maybe_lost(None, &answer);
                tracing::warn!("{problem}. No records are missing if the job was stopped with this savepoint");
                return Ok(());
            }
            None => (Fate::Unknown, None),
        };
        let problem = match judge(&answer, fate, self.origin) {
            Verdict::There => return Ok(()),
            Verdict::Open => return Err(KafkaError::Uncommitted { topic, source: Box::new(answer) }.into()),
            Verdict::Lost => self.output().lost(records, answer),
            Verdict::Doubtful => self.output().maybe_lost(records, &answer),
        };
        if self.plan.accepts_loss {
            tracing::error!("{problem}. The job continues anyway: its sink is configured to accept lost transactions");
            return Ok(());
        }
        self.start.refuse(&problem)
    }

    fn commit_written(&mut self, written: &Written) -> Result<(), UserError> {
        match written.transaction().commit(&mut self.cluster, COMMIT_PATIENCE) {
            Ok(()) => Ok(()),
            Err(answer) => self.explain(&written.transactional_id, answer),
        }
    }
}

/// Whether a transaction was ended by the broker or another producer, before any checkpoint relies on it.
fn is_gone(error: &perennial_kafka::Error) -> bool {
    let code = error.code();
    matches!(
        code,
        Some(
            Code::ProducerFenced | Code::InvalidProducerEpoch | Code::InvalidTxnState | Code::InvalidProducerIdMapping
        )
    )
}

impl<T, S: KafkaRecordSerializationSchema<T>> ResumableSink<T> for ExactlyOnceSink<S> {
    type Transaction = KafkaTransaction;
    type State = Memo;

    const IS_BLOCKING: bool = true;

    fn state(&self) -> Memo {
        self.progress.memo(&self.names.operator, self.start.history())
    }

    fn resume(&mut self, opening: Opening<'_, KafkaTransaction, Memo>) -> Result<(), UserError> {
        let Opening { context, start, restored, states } = opening;
        self.start = start;
        let prefix = self.plan.settings.producer.transactional_id_prefix.as_deref();
        self.names = Names::new(context.task(), context.operator(), prefix);
        self.ages.show(context.metrics());
        // The schema may create the topic, which the first request for its partitions would do with the default settings.
        let schema = self.schema.take().ok_or("internal error: the sink is already open")?;
        self.writer = Some(Writer::open(&self.plan, schema)?);
        self.restore(states);
        let mut kept = Vec::new();
        // The job may live whose savepoint this is.
        let may_be_alive = restored.as_ref().is_none_or(|restored| restored.job_went_on);
        self.names.keep_former(may_be_alive);
        self.find_group(restored.as_ref());
        self.find_board();
        self.apply_prefix();
        if let Some(restored) = restored {
            self.newest = restored.checkpoint;
            self.restored.0 = restored.checkpoint;
            if restored.job_went_on {
                self.origin = Origin::Other;
            }
            self.begin_with(restored.checkpoint.0)?;
            if self.start.is_of_job() && self.start.restored().is_uncounted() {
                self.refuse_unnoted(&restored)?;
            }
            let written = restored.transactions.iter().filter_map(|transaction| transaction.written.as_ref());
            kept.extend(written.map(|written| written.transactional_id.clone()));
            self.hidden.suspect();
        }
        kept.iter().filter_map(|name| self.names.slot(name)).for_each(|slot| self.slots.restored(slot));
        let names = self.names.clone();
        self.abort_open(|name| names.is_left_here(name) && !kept.iter().any(|kept| kept == name))?;
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.begin();
        self.progress.write(batch.len());
        self.writer.as_mut().map_or(Ok(()), |writer| writer.write(batch, &self.plan))?;
        Ok(self.ages.check()?)
    }

    fn try_write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.begin();
        let before = batch.len();
        self.writer.as_mut().map_or(Ok(()), |writer| writer.try_write(batch, &self.plan))?;
        self.progress.write(before - batch.len());
        Ok(self.ages.check()?)
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<KafkaTransaction>>, UserError> {
        let (topic, is_end) = (&self.plan.topic, checkpoint == CheckpointId(0));
        // A topic that the first record will make hides nothing, and a look would wait for it as long as for a commit.
        if self.progress.board.partitions > 0 {
            let is_ours = |name: &str| self.names.is_looked_after(name);
            self.hidden.look(&mut self.cluster, topic, COMMIT_PATIENCE, is_end, is_ours);
        }
        let has_leftovers = !is_end && self.leftovers.list(&mut self.cluster, &self.names, end_of_input);
        self.newest = self.newest.max(checkpoint);
        self.progress.is_last = end_of_input;
        self.has_part |= checkpoint > CheckpointId(0);
        self.start.take_part();
        self.ages.check()?;
        let mut written = None;
        if let (Some(writer), Some(slot)) = (&self.writer, self.open) {
            let flushed = writer.producer.flush().wait(self.plan.settings.producer.delivery_timeout);
            let failed = |source| KafkaError::Flush { topic: self.plan.topic.clone(), source }.for_task();
            let flushed = flushed.map_err(failed)?;
            self.open = None;
            if let Some(prepared) = flushed {
                self.count(&prepared, checkpoint)?;
                self.prepared.insert(prepared.transactional_id.clone(), checkpoint);
                written = Some(Written {
                    transactional_id: prepared.transactional_id,
                    producer_id: prepared.producer_id,
                    producer_epoch: prepared.producer_epoch,
                    end_txn_version: prepared.end_txn_version,
                });
            } else {
                self.slots.unused(slot);
                self.ages.end(slot);
            }
        }
        if written.is_none() && !self.has_remains && !has_leftovers {
            return Ok(None);
        }
        self.leftovers.prepared();
        // All records are acknowledged.
        Ok(Some(Prepared { transaction: KafkaTransaction { written }, durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, transaction: &KafkaTransaction) -> Result<(), UserError> {
        if let Some(written) = &transaction.written {
            self.commit_written(written)?;
            self.start.write(self.newest.0, true);
            self.progress.committed(&written.transactional_id);
            let checkpoint = self.prepared.remove(&written.transactional_id);
            if let Some(slot) = self.names.slot(&written.transactional_id) {
                checkpoint.into_iter().for_each(|checkpoint| self.slots.completed(checkpoint));
                self.slots.committed(slot, self.newest);
                self.ages.end(slot);
            }
        }
        self.leftovers.committed(&mut self.cluster);
        if self.has_part && std::mem::take(&mut self.has_remains) {
            self.abort_remains()?;
        }
        Ok(())
    }

    fn abort(&mut self, transaction: &KafkaTransaction) {
        let Some(written) = &transaction.written else { return };
        if let Err(error) = written.transaction().abort(&mut self.cluster, ABORT_PATIENCE) {
            tracing::warn!(
                "could not abort a Kafka transaction, which stays open until it times out: {}",
                error_chain(&error)
            );
        }
    }
}

impl<S> Drop for ExactlyOnceSink<S> {
    /// The task ends early: whoever reads committed records only need not wait until the open transaction times out.
    fn drop(&mut self) {
        let (Some(writer), Some(_)) = (self.writer.take(), self.open) else { return };
        // If this fails, the next attempt aborts it, or has done so.
        match writer.producer.flush().wait(ABORT_PATIENCE) {
            Ok(Some(open)) => _ = open.abort(&mut self.cluster, ABORT_PATIENCE),
            Ok(None) => {}
            // Records that reach the broker later would open a transaction behind the next attempt's back.
            Err(_) => writer.producer.abandon(),
        }
    }
}
