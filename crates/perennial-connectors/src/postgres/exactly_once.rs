//! Rows that appear with the checkpoint they belong to, once.

use std::collections::BTreeMap;
use std::sync::Arc;

use perennial::{CheckpointId, Prepared, PreparedOutput, Record, Reopened, RuntimeContext, TaskContext, UserError};
use perennial_types::error_chain;
use serde::Serialize;
use tokio_postgres::error::SqlState;

use super::at_least_once::write_batch;
use super::batch::Batch;
use super::error::PostgresError;
use super::session::{Session, Transaction};
use super::sink::{Output, Settings, Statements};
use super::staging::{self, EarlierRows, Loss, Writer};
use super::{culprit, swap};
use crate::resumable::{Opening, ResumableSink, SinkState};
use crate::start::Start;
use crate::turn::{self, History};

/// What a subtask has staged for a checkpoint. It can be committed by whoever reaches the database.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct PostgresTransaction {
    pub(super) job: String,
    /// The attempt that has staged it.
    pub(super) writer: String,
    /// That of its first row: the writer numbers them from 1. A swap has [`swap::TRANSACTION`].
    pub(super) number: i64,
    /// 0 if it is of a version that did not count them.
    pub(super) rows: i64,
    pub(super) checkpoint: i64,
    /// Batches it consists of, perhaps none.
    pub(super) parts: i64,
    /// What writes a batch. The program may have other tables by the time it is committed.
    pub(super) statements: Vec<String>,
}

/// What a checkpoint has of one subtask, for all that go on from it.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct Memo {
    line: String,
    history: History,
    writer: String,
    /// What it has written up to the checkpoint.
    rows: i64,
}

impl SinkState for Memo {
    fn history(&self) -> &History {
        &self.history
    }
}

/// Stages batches in the database, and has the database move them when their checkpoint is complete.
pub(super) struct ExactlyOnceSink<T> {
    settings: Arc<Settings<T>>,
    session: Session,
    start: Start,
    /// The job that was the first to write, of those that have started from each other's snapshots.
    line: String,
    me: Writer,
    /// What the database calls this attempt.
    writer: String,
    /// Rows that the restored checkpoint has of each writer.
    known: BTreeMap<String, i64>,
    /// Empty transactions that check the rows of restored writers. Once this attempt has committed rows, those would be lost first.
    inherited: Vec<PostgresTransaction>,
    /// The transaction at hand, with its batches and rows so far.
    number: i64,
    parts: i64,
    rows: i64,
    batch: Batch,
    /// Whether what earlier attempts have left is gone.
    swept: bool,
    /// Whether the job takes checkpoints, without which an endless job would commit nothing.
    has_checkpoints: bool,
    /// Whether it has fallen back to at least once, and stages nothing.
    is_direct: bool,
    /// The statements of the open transaction, if it replaces the rows of the table.
    swap: Option<Vec<String>>,
}

impl<T> ExactlyOnceSink<T> {
    pub(super) fn new(settings: Arc<Settings<T>>, context: &TaskContext) -> Result<Self, PostgresError> {
        let attempt = context.attempt;
        let owner = settings.materialized_table.as_ref().map(|name| format!("@{name}")).unwrap_or_default();
        let task = format!("{}/{}{owner}", attempt.vertex, attempt.subtask);
        let me = Writer { job: context.job.to_string(), task, attempt: i64::from(attempt.attempt) };
        let session = Session::new(&settings.config)?;
        Ok(Self {
            settings,
            session,
            start: Start::default(),
            line: String::new(),
            me,
            writer: String::new(),
            known: BTreeMap::new(),
            inherited: Vec::new(),
            number: 1,
            parts: 0,
            rows: 0,
            batch: Batch::default(),
            swept: false,
            has_checkpoints: context.checkpointing_interval().is_some(),
            is_direct: false,
            swap: None,
        })
    }

    /// Stages what is gathered. A value that is none of its column's is refused here, before any checkpoint has it.
    fn stage(&mut self) -> Result<(), UserError> {
        // A swap without rows has to empty the table, so it gets an empty batch.
        let empty = (self.swap.is_some() && self.parts == 0).then(|| "[]".to_owned());
        let Some(json) = self.batch.take().or(empty) else { return Ok(()) };
        if self.is_direct {
            return write_batch(&mut self.session, self.settings.statements(), &json);
        }
        let Statements { output, check, .. } = self.settings.statements();
        let place = (self.writer.as_str(), self.number, self.parts);
        let staged = self.session.transaction(async |transaction: &Transaction<'_>| {
            check.write(transaction, &json).await?;
            staging::stage(transaction, place, &json).await
        });
        staged.map_err(|error| culprit::with_record(&mut self.session, output, &json, error).for_task())?;
        self.parts += 1;
        Ok(())
    }

    /// Makes the first transaction a swap, if this is the sink of a materialized table.
    fn begin_swap(&mut self, context: &RuntimeContext) -> Result<(), PostgresError> {
        let is_forced = context.task().is_forced_backfill();
        let Some((name, swap)) = self.settings.materialized_table.as_ref().zip(self.settings.swap(is_forced)) else {
            return Ok(());
        };
        // The fence ends the sessions of the replaced job, which could otherwise overwrite the new rows.
        let mut fenced = Session::new(&self.settings.config)?;
        fenced.end_with(context);
        fenced.set_fence(self.settings.fence(context));
        let guard = swap.guard();
        fenced.rehearsal(async |transaction: &Transaction<'_>| swap::execute(transaction, guard.as_slice()).await)?;
        let replaced = fenced.request(async |request: &Transaction<'_>| {
            swap::replaced_writers(request, &self.me.job, name, &self.settings.name).await
        })?;
        self.swap = Some(swap.statements(&self.writer, &replaced));
        self.number = swap::TRANSACTION;
        Ok(())
    }

    /// The statements that commit the open transaction. A swap has a dry run, because its checkpoint rules out a rollback.
    fn prepare_statements(&mut self) -> Result<Vec<String>, PostgresError> {
        let Some(statements) = self.swap.take() else {
            return Ok(self.settings.statements().output.statements.clone());
        };
        self.session.rehearsal(async |transaction: &Transaction<'_>| swap::execute(transaction, &statements).await)?;
        // Its last row needs a number above 0, by which a repeated commit recognizes the first.
        self.rows = self.rows.max(1) + 1;
        Ok(statements)
    }

    /// Finds the line of the job. A snapshot of a version that did not count turns only says of which job it is.
    fn find_line(&mut self, memos: &[Memo], restored: Option<&Reopened<'_, PostgresTransaction>>) -> String {
        if let Some(memo) = memos.first() {
            return memo.line.clone();
        }
        let of_transaction =
            restored.and_then(|restored| restored.transactions.first()).map(|first| first.job.as_str());
        let job = self.start.infer_restored_job(of_transaction).map(str::to_owned);
        job.unwrap_or_else(|| self.start.history().turn.name().to_owned())
    }

    /// Takes its turn. The job that the restored savepoint is of, or another one, may have written rows since.
    fn begin(&mut self, restored: Option<&Reopened<'_, PostgresTransaction>>) -> Result<(), UserError> {
        let (line, table) = (&self.line, &self.settings.name);
        let written = async |transaction: &Transaction<'_>| staging::written(transaction, line, table).await;
        let written = if self.start.is_of_job() { self.session.transaction(written)? } else { Vec::new() };
        if self.start.output() == PreparedOutput::Committed {
            self.check_stopped_job(!written.is_empty())?;
        }
        let checkpoint = restored.map(|restored| restored.checkpoint.0);
        let turns: Vec<turn::Written> = written.iter().map(|share| share.written.clone()).collect();
        // Rows with a key may be written again: they end as they would have.
        let since = self.start.begin(checkpoint, &turns).filter(|_| self.settings.statements().output.key.is_empty());
        let (Some(since), Some(checkpoint)) = (since, checkpoint) else { return Ok(()) };
        let of = self.start.restored().job();
        let problem = match since.turn.job() {
            job if job == of => {
                format!("{} (job {job})", PostgresError::LaterRows { checkpoint: checkpoint.try_into()? })
            }
            job => format!(
                "job {job} has written rows since checkpoint {checkpoint} of job {of}, which would be duplicated"
            ),
        };
        let known = |writer| self.known.get(writer).copied().unwrap_or_default();
        let later = written.iter().filter(|share| self.start.is_since(checkpoint, &share.written));
        let rows: Option<i64> = later.map(|share| Some((share.rows? - known(&share.writer)).max(0))).sum();
        let rows = rows.map_or_else(|| " does not say how many rows".to_owned(), |rows| format!(" has {rows} of them"));
        let (server, way_out) = (self.session.server(), self.start.where_to_start());
        let table = &self.settings.name;
        self.start.refuse(&format!(
            "{problem}: {table} in {server}{rows}. Give the sink a key so that it upserts, or {way_out}"
        ))
    }

    /// Looks for the rows of a stopped job, which leaves no transactions whose commits would do so.
    fn check_stopped_job(&mut self, has_lineage: bool) -> Result<(), UserError> {
        let writers = Vec::from_iter(self.known.keys());
        let found =
            self.session.request(async |request: &Transaction<'_>| staging::committed_rows(request, &writers).await)?;
        let missing = self.known.values().sum::<i64>() - found.iter().sum::<i64>();
        if missing > 0 {
            let problem = self.went_back(missing, "the stopped job");
            if has_lineage || !found.is_empty() {
                return self.start.refuse(&problem);
            }
            // Stopping is how a job is moved to another database.
            tracing::warn!("{problem}");
        }
        Ok(())
    }

    /// Fails the task if the database has lost batches of the open transaction. Until a checkpoint has them, a restart replays them.
    fn check_staged(&mut self) -> Result<(), UserError> {
        let count = async |request: &Transaction<'_>| staging::staged_parts(request, &self.writer, self.number).await;
        if self.parts > 0 && self.session.request(count)? != self.parts {
            let source = "the database has lost pre-committed rows; a restart writes them again".into();
            return Err(PostgresError::Unavailable { server: self.session.server(), source }.into());
        }
        Ok(())
    }

    fn make_tables(&mut self) -> Result<(), PostgresError> {
        let mut made =
            self.session.transaction(async |transaction: &Transaction<'_>| staging::make_tables(transaction).await);
        if let Err(PostgresError::Refused { what, .. }) = &mut made {
            "to create perennial_staged and perennial_commits, the tables that exactly-once delivery needs (create \
             them, and GRANT SELECT, INSERT, UPDATE, DELETE on both)"
                .clone_into(what);
        }
        made
    }

    /// Why exactly once is impossible, if it is.
    fn obstacle(&mut self) -> Result<Option<String>, PostgresError> {
        if !self.has_checkpoints {
            return Ok(Some("the job takes no checkpoints".to_owned()));
        }
        let usable = self.make_tables().and_then(|()| {
            self.session.rehearsal(async |transaction: &Transaction<'_>| staging::check_rights(transaction).await)
        });
        // The second code means that the search path has no schema that the user may use.
        let is_denied = |state: &str| {
            [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::INVALID_SCHEMA_NAME].iter().any(|code| code.code() == state)
        };
        match usable {
            Err(error) if matches!(&error, PostgresError::Refused { state, .. } if is_denied(state)) => {
                Ok(Some(error.to_string()))
            }
            usable => usable.map(|()| None),
        }
    }

    fn register(&mut self) -> Result<(), PostgresError> {
        let id = Some(self.writer.as_str()).filter(|id| !id.is_empty());
        let register = async |transaction: &Transaction<'_>| staging::register(transaction, &self.me, id).await;
        self.writer = self.session.transaction(register)?;
        Ok(())
    }

    /// Whether the database has fewer rows of a writer than came before this transaction. An outage does not fail a job that has
    /// nothing to write.
    fn finds_gap(&mut self, empty: &PostgresTransaction) -> bool {
        let read = async |transaction: &Transaction<'_>| staging::committed_rows(transaction, &[&empty.writer]).await;
        // After a failover, the first attempt only finds the old connection closed.
        match self.session.try_once(read).or_else(|_| self.session.try_once(read)) {
            Ok(rows) => rows.iter().sum::<i64>() < empty.number - 1,
            Err(error) => {
                tracing::warn!(
                    "cannot check whether the committed rows are still in PostgreSQL at {}: {}",
                    self.session.server(),
                    error_chain(&error)
                );
                false
            }
        }
    }

    fn commit_restored(&mut self, prepared: &PostgresTransaction) -> Result<(), UserError> {
        let is_counted = prepared.rows > 0 || self.known.contains_key(&prepared.writer);
        let earlier = if is_counted { EarlierRows::Required } else { EarlierRows::Uncounted };
        let number = prepared.number + prepared.rows;
        if self.commit_rows(prepared, earlier)? && is_counted && number > 1 {
            self.inherited.push(PostgresTransaction { number, rows: 0, parts: 0, ..prepared.clone() });
        }
        Ok(())
    }

    fn commit_own(&mut self, prepared: &PostgresTransaction) -> Result<(), UserError> {
        let has_rows = prepared.parts > 0;
        let sweeps = !self.swept && prepared.checkpoint > 0;
        for check in std::mem::take(&mut self.inherited) {
            // The sweep would delete rows that are staged again because their commit was lost.
            let is_due = has_rows || sweeps || self.finds_gap(&check);
            let is_intact = !is_due || self.commit_rows(&check, EarlierRows::Required)?;
            if is_intact && !has_rows {
                self.inherited.push(check);
            }
        }
        if has_rows || (prepared.number > 1 && self.finds_gap(prepared)) {
            self.commit_rows(prepared, EarlierRows::Required)?;
        }
        if sweeps {
            let me = &self.me;
            self.session.transaction(async |transaction: &Transaction<'_>| staging::sweep(transaction, me).await)?;
            self.swept = true;
        }
        Ok(())
    }

    /// Commits a transaction, and checks the earlier rows of its writer. False if the job has accepted a loss.
    fn commit_rows(&mut self, prepared: &PostgresTransaction, earlier: EarlierRows) -> Result<bool, UserError> {
        let mut loss = self.try_commit(prepared, earlier)?;
        if loss != Loss::default() {
            self.refuse_lost(prepared, loss)?;
            // The job accepts the loss, so it writes what is left.
            if prepared.writer == self.writer {
                self.register()?;
            }
            if earlier == EarlierRows::Required {
                loss = self.try_commit(prepared, EarlierRows::Optional)?;
            }
        }
        if prepared.parts > 0 && !loss.has_prepared {
            self.start.write(prepared.checkpoint.try_into()?, true);
        }
        Ok(loss == Loss::default())
    }

    fn try_commit(&mut self, prepared: &PostgresTransaction, earlier: EarlierRows) -> Result<Loss, UserError> {
        let dependency = self.settings.statements().output.dependency;
        let commit =
            async |transaction: &Transaction<'_>| staging::commit(transaction, prepared, earlier, dependency).await;
        self.session.transaction(commit).map_err(|refused| self.blame(prepared, refused).for_task())
    }

    fn went_back(&self, rows: i64, writer: &str) -> String {
        format!(
            "{rows} rows of {writer} are missing in {}: PostgreSQL at {} does not have the rows that it had \
             committed. It has failed over to a replica that was behind, was restored from a backup, or is another \
             database. A restore from an older savepoint rewrites the missing rows, but if the sink has no key, it \
             also duplicates the other rows written since that savepoint",
            self.settings.name,
            self.session.server(),
        )
    }

    /// The database does not have what is to be committed, or what was.
    fn refuse_lost(&self, prepared: &PostgresTransaction, loss: Loss) -> Result<(), UserError> {
        if loss.committed_rows > 0 && self.start.cause_of_loss().is_none_or(|_| !loss.has_prepared) {
            let rows = loss.committed_rows + if loss.has_prepared { prepared.rows } else { 0 };
            return self.start.refuse(&self.went_back(rows, "one subtask"));
        }
        let (server, checkpoint) = (self.session.server(), prepared.checkpoint);
        let lost = PostgresError::Lost { server, checkpoint };
        let cause = self.start.cause_of_loss().unwrap_or(
            "The server may be another database, or a replica that was \
            behind",
        );
        let count = match prepared.rows {
            0 => format!("{} batches", prepared.parts),
            rows => rows.to_string(),
        };
        self.start.refuse(&format!("{lost}: {count} for {} are missing. {cause}", self.settings.name))
    }

    /// Removes what is staged for a transaction that nobody will commit.
    fn discard(&mut self, number: i64) {
        let writer = self.writer.as_str();
        let discard = async |transaction: &Transaction<'_>| staging::discard(transaction, writer, number).await;
        if let Err(error) = self.session.try_once(discard) {
            tracing::warn!(
                "cannot delete the rows of an aborted transaction, so these pre-committed rows remain in the staging \
                 table of PostgreSQL at {}: {}",
                self.session.server(),
                error_chain(&error)
            );
        }
    }

    /// Names the record for which a transaction is refused.
    fn blame(&mut self, prepared: &PostgresTransaction, mut refused: PostgresError) -> PostgresError {
        if prepared.number == swap::TRANSACTION {
            return refused;
        }
        let output = Output { statements: prepared.statements.clone(), ..self.settings.statements().output.clone() };
        for part in 0..prepared.parts {
            let json = self.session.rehearsal(async |transaction: &Transaction<'_>| {
                staging::take(transaction, &prepared.writer, prepared.number, part).await
            });
            let Ok(Some(json)) = json else { break };
            if output.rehearse(&mut self.session, &json).is_err() {
                refused = culprit::with_record(&mut self.session, &output, &json, refused);
                break;
            }
        }
        refused
    }
}

impl<T: Serialize + Send> ResumableSink<T> for ExactlyOnceSink<T> {
    type Transaction = PostgresTransaction;
    type State = Memo;

    const IS_BLOCKING: bool = true;

    fn state(&self) -> Memo {
        let history = self.start.history().clone();
        Memo { line: self.line.clone(), history, writer: self.writer.clone(), rows: self.number - 1 }
    }

    fn resume(&mut self, opening: Opening<'_, PostgresTransaction, Memo>) -> Result<(), UserError> {
        let Opening { context, start, restored, states } = opening;
        self.start = start;
        self.line = self.find_line(&states, restored.as_ref());
        self.known =
            states.into_iter().filter(|memo| !memo.writer.is_empty()).map(|memo| (memo.writer, memo.rows)).collect();
        self.session.count_retries(context);
        self.settings.open(&mut self.session).map_err(PostgresError::for_task)?;
        self.settings.warn_of_parallelism(context);
        let has_staged_rows = restored.as_ref().is_some_and(|restored| !restored.transactions.is_empty());
        if self.settings.may_fall_back
            && (!has_staged_rows || !self.has_checkpoints)
            && let Some(obstacle) = self.obstacle()?
        {
            let table = &self.settings.name;
            tracing::warn!(
                "{table} is written with at-least-once delivery, so a restart may leave stale rows; exactly-once is \
                 not possible: {obstacle}"
            );
            self.is_direct = true;
            self.session.set_fence(self.settings.fence(context));
            // Reconnects now: a predecessor must be fenced even if no row arrives.
            self.settings.open(&mut self.session).map_err(PostgresError::for_task)?;
            if !has_staged_rows {
                return Ok(());
            }
        }
        self.make_tables()?;
        self.begin(restored.as_ref())?;
        let (turn, table) = (&self.start.history().turn, &self.settings.name);
        self.me.task = format!("{} {} {turn} {table}", self.me.task, self.line);
        self.register()?;
        if context.task().is_backfill() && context.subtask() == 0 && restored.is_none() {
            self.begin_swap(context)?;
        }
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.rows += i64::try_from(batch.len())?;
        for record in batch.drain(..) {
            if self.settings.add(&record, &mut self.batch)? {
                self.stage()?;
            }
        }
        // No timer flushes a sink with transactions.
        if self.is_direct { self.stage() } else { Ok(()) }
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<PostgresTransaction>>, UserError> {
        if self.is_direct {
            return Ok(None);
        }
        self.stage()?;
        self.check_staged()?;
        self.start.take_part();
        // An empty transaction has two uses. Its commit checks the earlier rows, and the first one removes what earlier attempts left.
        let has_earlier_rows = self.number > 1 || !self.inherited.is_empty();
        let checks = has_earlier_rows && (!end_of_input || checkpoint == CheckpointId(0));
        if self.parts == 0 && !checks && (end_of_input || self.swept) {
            return Ok(None);
        }
        let statements = self.prepare_statements()?;
        let transaction = PostgresTransaction {
            job: self.me.job.clone(),
            writer: self.writer.clone(),
            number: self.number,
            rows: self.rows,
            checkpoint: i64::try_from(checkpoint.0)?,
            parts: self.parts,
            statements,
        };
        (self.number, self.parts, self.rows) = (self.number + self.rows, 0, 0);
        // All of it is in the database.
        Ok(Some(Prepared { transaction, durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, prepared: &PostgresTransaction) -> Result<(), UserError> {
        if prepared.writer == self.writer { self.commit_own(prepared) } else { self.commit_restored(prepared) }
    }

    fn abort(&mut self, prepared: &PostgresTransaction) {
        if prepared.parts > 0 {
            self.discard(prepared.number);
        }
    }
}

impl<T> Drop for ExactlyOnceSink<T> {
    /// The task ends early: no checkpoint will have what is staged since the last one.
    fn drop(&mut self) {
        if self.parts > 0 {
            self.discard(self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::decoded;

    use super::*;
    use crate::turn::HISTORY_V1;

    #[test]
    fn version_1_of_a_memo_is_read() {
        let bytes = [&b"\x01\0\0\0l"[..], HISTORY_V1, b"\x01\0\0\0w\x09\0\0\0\0\0\0\0"].concat();
        let history = decoded(HISTORY_V1).unwrap();
        let expected = Memo { line: "l".to_owned(), history, writer: "w".to_owned(), rows: 9 };
        assert_eq!(decoded::<Memo>(&bytes).unwrap(), expected);
    }

    #[test]
    fn the_state_that_f8346b3_wrote_is_read() {
        let state: Memo = crate::resumable::read_fixture(include_bytes!("../../fixtures/f8346b3-postgres.note"));
        assert_eq!((state.writer.as_str(), state.rows), ("a43cae55-5d15-4e37-900f-0195e7fd9cfc", 101));
    }
}
