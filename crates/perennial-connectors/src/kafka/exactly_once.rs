//! Records in transactions that checkpoints commit.

mod republish;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use perennial::{CheckpointId, Prepared, Reopened, SuppressRestarts, TaskContext, UserError};
use perennial_kafka::kafka_protocol::ResponseError as Code;
use perennial_kafka::producer::{
    EndError, NotePlace, PreparedTransaction, await_commits, begin_empty, committed_transactions, fence,
    lists_transactions, open_transactions,
};
use perennial_kafka::{Cluster, Failure};
use perennial_types::error_chain;

use self::republish::{Republished, Restored};
use super::ages::Ages;
use super::hidden::Hidden;
use super::inexact::Output;
use super::judge::{Origin, Verdict, judge, would_know_copy};
use super::leftovers::Leftovers;
use super::names::{Names, owner};
use super::progress::{Board, Fate, Memo, Notes, Progress};
use super::sink::Plan;
use super::slots::Slots;
use super::transaction::KafkaTransaction;
use super::writer::Writer;
use super::{KafkaError, KafkaRecordSerializationSchema, cluster, migrate};
use crate::resumable::{Opening, ResumableSink};
use crate::start::Start;
use crate::turn;

/// How long a commit is tried. Then the task fails, and its next attempt tries on.
const COMMIT_PATIENCE: Duration = Duration::from_secs(60);

/// How long a task that ends early tries to abort a transaction. Readers of committed records wait for that.
const ABORT_PATIENCE: Duration = Duration::from_secs(2);

/// How long Kafka may take to name the partitions of the topic.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// Most slots of an attempt that are fenced on brokers that list no transactions. An attempt uses three unless checkpoints fail.
const PROBED_SLOTS_MAX: usize = 32;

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
    /// Its transactions, in case Kafka has aborted some.
    pending: Restored,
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
            pending: Restored::default(),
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

    /// Finds the place of the notes. A topic that is missing is waited for only if it `has_records`.
    fn find_board(&mut self, has_records: bool) {
        if self.progress.board.partitions == 0 || self.progress.board.topic != self.plan.topic {
            let partitions = self.count_partitions(has_records);
            self.progress.write_to(&self.plan.topic, partitions);
        }
    }

    fn count_partitions(&mut self, has_records: bool) -> u32 {
        let topic = &self.plan.topic;
        let partitions = self.cluster.persist(METADATA_TIMEOUT, |cluster| match cluster.partitions(topic) {
            Err(error) if !has_records && error.code() == Some(Code::UnknownTopicOrPartition) => Ok(Vec::new()),
            partitions => partitions,
        });
        partitions.map_or(0, |partitions| partitions.len() as u32)
    }

    /// Tries a transaction without records, so that a missing permission or an unsuitable broker ends the job before it writes.
    fn check_transactions(&mut self) -> Result<(), UserError> {
        let slot = self.slots.take();
        let name = self.names.of(slot);
        self.slots.unused(slot);
        let trial = begin_empty(&mut self.cluster, &name, &self.plan.settings.producer).map_err(|error| {
            match error.is_lasting() || is_denied(&error) {
                true => {
                    KafkaError::NoTransactions { topic: self.plan.topic.clone(), cause: error_chain(&error) }.for_task()
                }
                false => KafkaError::from(error).into(),
            }
        })?;
        // The first record may have to create the topic.
        let has_topic = self.count_partitions(false) >= self.progress.board.partitions;
        let place = self.progress.board.place(self.names.subtask).filter(|_| self.has_notes && has_topic);
        let (Some(trial), Some(place)) = (trial, place) else { return Ok(()) };
        let noted = self.note(&trial, &place, "");
        fence(&mut self.cluster, &name, COMMIT_PATIENCE)?;
        self.has_notes = noted?;
        Ok(())
    }

    /// Adds a note to a transaction. Returns false if Kafka refuses notes and the job accepts that.
    fn note(&mut self, transaction: &PreparedTransaction, place: &NotePlace, text: &str) -> Result<bool, UserError> {
        match transaction.note(&mut self.cluster, COMMIT_PATIENCE, place, text) {
            Ok(()) => Ok(true),
            Err(source) if is_gone(&source) => Err(KafkaError::Gone { topic: self.plan.topic.clone(), source }.into()),
            Err(error) => self.refuse_without_notes(&place.group, error).map(|()| false),
        }
    }

    /// Fails the task because of notes that Kafka has not given or taken, and the job if another attempt would fail too.
    fn refuse_without_notes(&self, group: &str, error: perennial_kafka::Error) -> Result<(), UserError> {
        if !is_denied(&error) && error.code() != Some(Code::UnknownTopicOrPartition) {
            return Err(KafkaError::from(error).into());
        }
        self.start.refuse(&self.output().without_notes(group, &error))
    }

    /// Moves the notes under a new prefix. All jobs that restore the lineage with that prefix derive the same group.
    fn apply_prefix(&mut self) {
        let board = &mut self.progress.board;
        if !board.group.starts_with(&self.names.prefix) {
            self.former_board = Some(board.clone());
            board.group.insert_str(0, &self.names.prefix);
        }
    }

    fn read_notes(&mut self) -> Result<Notes, UserError> {
        let boards = Vec::from_iter([self.progress.board.clone()].into_iter().chain(self.former_board.clone()));
        self.read_boards(boards)
    }

    fn read_boards(&mut self, boards: Vec<Board>) -> Result<Notes, UserError> {
        await_commits(&mut self.cluster, COMMIT_PATIENCE, |name| self.names.is_of_operator(name))?;
        let subtasks = self.names.parallelism.max(self.progress.restored_parallelism());
        let mut notes = Notes::default();
        for board in boards.into_iter().filter(|board| board.partitions > 0) {
            match board.read(&mut self.cluster, COMMIT_PATIENCE, subtasks) {
                Ok(read) => notes.merge(read),
                Err(error) => self.refuse_without_notes(&board.group, error)?,
            }
        }
        Ok(notes)
    }

    /// Takes its turn. Somebody may have written after the savepoint or checkpoint that the job was started from.
    fn begin_with(&mut self, checkpoint: u64, job_went_on: bool) -> Result<(), UserError> {
        let is_start = self.origin != Origin::Own || self.start.is_of_job();
        let notes = if is_start { self.read_notes()? } else { Notes::default() };
        let records = self.progress.written_since(&notes.counts);
        self.progress.catch_up(&notes.counts);
        let written: Vec<_> = notes.last.iter().map(|(written, _)| written.clone()).collect();
        if let Some(since) = self.start.begin(Some(checkpoint), &written) {
            // A job that has begun with an older checkpoint may not have come as far as this one, and has written other records all the same.
            let later = notes.last.iter().filter(|(written, _)| self.start.is_since(checkpoint, written));
            let least = later.map(|(_, records)| records).sum();
            return self.refuse_doubled(records.unwrap_or_default().max(least), since.turn.job());
        }
        // Notes also expire while a job is idle or stopped. Only a savepoint that did not stop its job is known to have a sequel.
        if job_went_on && records.is_none() {
            let why = "Kafka no longer has the commit history of the job, which continued after this savepoint";
            return self.start.refuse(&self.output().maybe_doubled(why));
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
        let committed = committed_transactions(&mut self.cluster, COMMIT_PATIENCE, |name| writer(name).is_some())?;
        for written in restored.transactions.iter().filter_map(KafkaTransaction::prepared) {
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
            let answer = written.commit(&mut self.cluster, COMMIT_PATIENCE);
            if matches!(answer, Err(EndError::Lost { .. })) || committed.iter().any(is_later) {
                return self.refuse_doubled(0, self.start.restored().job());
            }
        }
        Ok(())
    }

    /// Has Kafka keep the number of records with a transaction that is prepared.
    fn count(&mut self, prepared: &PreparedTransaction, checkpoint: CheckpointId) -> Result<(), UserError> {
        // The first record may have made the topic.
        self.find_board(prepared.extents.iter().any(|extent| extent.topic == self.plan.topic));
        let name = &prepared.transactional_id;
        let share = self.progress.prepare(name);
        let written =
            turn::Written { turn: self.start.history().turn.clone(), checkpoint: checkpoint.0, is_end: false };
        let Some(place) = self.progress.board.place(self.names.subtask).filter(|_| self.has_notes) else {
            return Ok(());
        };
        // Tells a job that restores the old snapshot without the prefix that this one has written.
        if let Some(former) = self.former_board.take().and_then(|former| former.place(self.names.subtask)) {
            self.note(prepared, &former, &share.note(&written))?;
        }
        self.has_notes = self.note(prepared, &place, &share.note(&written))?;
        if self.has_notes {
            self.progress.noted(name);
        }
        Ok(())
    }

    /// Kafka has not committed a transaction that a checkpoint has.
    fn explain(&mut self, transaction: &PreparedTransaction, answer: EndError) -> Result<(), UserError> {
        let (topic, name) = (self.plan.topic.clone(), &transaction.transactional_id);
        let records = self.progress.share(name).map(|share| share.records);
        let fate = match (records, &answer) {
            (Some(_), EndError::Lost { .. } | EndError::Forgotten { .. }) => {
                let notes = self.read_notes()?;
                self.progress.fate(name, &notes.counts)
            }
            // A savepoint before release 0.1.2 does not say that the job was stopped with it, and must still be restored.
            (None, EndError::Forgotten { .. }) if self.origin == Origin::Own => return Ok(()),
            _ => Fate::Unknown,
        };
        let can_copy = would_know_copy(&answer, fate);
        let mut problem = match judge(&answer, fate, self.origin) {
            Verdict::There => return Ok(()),
            Verdict::Open => return Err(KafkaError::Uncommitted { topic, source: Box::new(answer) }.into()),
            Verdict::Lost => self.output().lost(records, answer),
            Verdict::Doubtful => self.output().maybe_lost(records, &answer),
        };
        if can_copy && self.pending.has(transaction) {
            match self.republish(transaction)? {
                Republished::Committed => return Ok(()),
                Republished::Impossible(why) => problem += &format!(". They cannot be published again, because {why}"),
            }
        } else if can_copy && self.prepared.get(name).is_some_and(|checkpoint| checkpoint.0 > 0) {
            // This attempt has sent newer records. A restart aborts them, so that the copy comes first.
            return Err(KafkaError::Aborted { topic }.into());
        }
        if self.plan.accepts_loss {
            tracing::error!("{problem}. The job continues anyway: its sink is configured to accept lost transactions");
            return Ok(());
        }
        self.start.refuse(&problem)
    }
}

/// Whether a permission or a feature of the brokers is missing.
fn is_denied(error: &perennial_kafka::Error) -> bool {
    matches!(error.failure(), Failure::Unsupported { .. })
        || matches!(
            error.code(),
            Some(
                Code::TransactionalIdAuthorizationFailed
                    | Code::GroupAuthorizationFailed
                    | Code::TopicAuthorizationFailed
                    | Code::ClusterAuthorizationFailed
            )
        )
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

    fn former_transaction(bytes: &[u8]) -> Option<KafkaTransaction> {
        migrate::transaction(bytes)
    }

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
        let has_state = !states.is_empty();
        self.restore(states);
        let restored_board = self.progress.board.clone();
        let mut kept = Vec::new();
        // The job may live whose savepoint this is.
        let may_be_alive = restored.as_ref().is_none_or(|restored| restored.job_went_on);
        self.names.keep_former(may_be_alive);
        self.find_group(restored.as_ref());
        self.find_board(false);
        self.apply_prefix();
        if let Some(restored) = restored {
            self.newest = restored.checkpoint;
            self.restored.0 = restored.checkpoint;
            if restored.job_went_on {
                self.origin = Origin::Other;
            }
            self.begin_with(restored.checkpoint.0, restored.job_went_on)?;
            if self.start.is_of_job() && self.start.restored().is_uncounted() {
                self.refuse_unnoted(&restored)?;
            }
            let written = restored.transactions.iter().filter_map(|transaction| transaction.written.as_ref());
            kept.extend(written.map(|written| written.transactional_id.clone()));
            self.hidden.suspect();
            self.pending = self.find_pending(context, restored_board, restored.transactions);
        }
        kept.iter().filter_map(|name| self.names.slot(name)).for_each(|slot| self.slots.restored(slot));
        let names = self.names.clone();
        self.abort_open(|name| names.is_left_here(name) && !kept.iter().any(|kept| kept == name))?;
        if !has_state || self.origin != Origin::Own || self.start.is_of_job() {
            self.check_transactions()?;
        }
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.await_other_subtasks()?;
        self.begin();
        self.progress.write(batch.len());
        self.writer.as_mut().map_or(Ok(()), |writer| writer.write(batch, &self.plan))?;
        self.ages.check().map_err(KafkaError::for_task)
    }

    fn try_write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        if self.pending.awaits_others() {
            return Ok(());
        }
        self.begin();
        let before = batch.len();
        self.writer.as_mut().map_or(Ok(()), |writer| writer.try_write(batch, &self.plan))?;
        self.progress.write(before - batch.len());
        self.ages.check().map_err(KafkaError::for_task)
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
        self.ages.check().map_err(KafkaError::for_task)?;
        let mut written = None;
        if let (Some(writer), Some(slot)) = (&self.writer, self.open) {
            let flushed = writer.producer.flush().wait(self.plan.settings.producer.delivery_timeout);
            let failed = |source| KafkaError::Flush { topic: self.plan.topic.clone(), source }.for_task();
            let flushed = flushed.map_err(failed)?;
            self.open = None;
            if let Some(prepared) = flushed {
                if let Err(error) = self.count(&prepared, checkpoint) {
                    // The job may end, and then no later attempt aborts it.
                    _ = prepared.abort(&mut self.cluster, ABORT_PATIENCE);
                    return Err(error);
                }
                self.prepared.insert(prepared.transactional_id.clone(), checkpoint);
                written = Some(prepared);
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
        Ok(Some(Prepared { transaction: KafkaTransaction::new(written), durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, transaction: &KafkaTransaction) -> Result<(), UserError> {
        if let Some(written) = transaction.prepared() {
            if let Err(answer) = written.commit(&mut self.cluster, COMMIT_PATIENCE) {
                self.explain(&written, answer)?;
            }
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
            // A checkpoint of this attempt is complete, so all subtasks have committed the restored one.
            self.pending = Restored::default();
            self.abort_remains()?;
        }
        Ok(())
    }

    fn abort(&mut self, transaction: &KafkaTransaction) {
        let Some(written) = transaction.prepared() else { return };
        if let Err(error) = written.abort(&mut self.cluster, ABORT_PATIENCE) {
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
