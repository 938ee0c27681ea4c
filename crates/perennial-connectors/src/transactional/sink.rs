//! Rows that appear with the checkpoint they belong to, once.

use std::collections::BTreeMap;

use perennial::{CheckpointId, Prepared, PreparedOutput, Record, Reopened, SuppressRestarts, TaskContext, UserError};
use perennial_types::error_chain;

use super::{Database, EarlierRows, Loss, Part, SWAP, StagedTransaction, Writer};
use crate::resumable::{Opening, ResumableSink, SinkState};
use crate::start::Start;
use crate::turn::{self, History};

/// The state of one subtask in a checkpoint. Every subtask that resumes from that checkpoint gets it.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(crate) struct Memo {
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

#[derive(Debug, thiserror::Error)]
#[error("{0} has lost pre-committed rows; a restart writes them again")]
struct StagedRowsLost(String);

/// Stages batches in the database, and moves them when their checkpoint is complete.
pub(crate) struct ExactlyOnceSink<D: Database> {
    database: D,
    start: Start,
    /// The job that was the first to write, of those that have started from each other's snapshots.
    line: String,
    me: Writer,
    /// What the database calls this attempt.
    writer: String,
    /// Rows that the restored checkpoint has of each writer.
    known: BTreeMap<String, i64>,
    /// Empty transactions that check the rows of restored writers. Once this attempt has committed rows, those would be lost first.
    inherited: Vec<StagedTransaction>,
    /// The open transaction, with its batches and rows so far.
    number: i64,
    parts: i64,
    rows: i64,
    /// Whether what earlier attempts have left is gone.
    swept: bool,
}

impl<D: Database> ExactlyOnceSink<D> {
    pub(crate) fn new(database: D, context: &TaskContext) -> Self {
        let attempt = context.attempt;
        let owner = database.materialized_table().map(|name| format!("@{name}")).unwrap_or_default();
        let task = format!("{}/{}{owner}", attempt.vertex, attempt.subtask);
        Self {
            database,
            start: Start::default(),
            line: String::new(),
            me: Writer { job: context.job.to_string(), task, attempt: i64::from(attempt.attempt) },
            writer: String::new(),
            known: BTreeMap::new(),
            inherited: Vec::new(),
            number: 1,
            parts: 0,
            rows: 0,
            swept: false,
        }
    }

    fn stage(&mut self) -> Result<(), UserError> {
        self.parts += self.database.stage(Part { writer: &self.writer, number: self.number, index: self.parts })?;
        Ok(())
    }

    /// Finds the line of the job. A snapshot of a version that did not count turns only says of which job it is.
    fn find_line(&mut self, memos: &[Memo], restored: Option<&Reopened<'_, StagedTransaction>>) -> String {
        if let Some(memo) = memos.first() {
            return memo.line.clone();
        }
        let of_transaction =
            restored.and_then(|restored| restored.transactions.first()).map(|first| first.job.as_str());
        let job = self.start.infer_restored_job(of_transaction).map(str::to_owned);
        job.unwrap_or_else(|| self.start.history().turn.name().to_owned())
    }

    /// Takes its turn. The job that the restored savepoint is of, or another one, may have written rows since.
    fn begin(&mut self, restored: Option<&Reopened<'_, StagedTransaction>>) -> Result<(), UserError> {
        let written = if self.start.is_of_job() { self.database.written(&self.line)? } else { Vec::new() };
        if self.start.output() == PreparedOutput::Committed {
            self.check_stopped_job(!written.is_empty())?;
        }
        let checkpoint = restored.map(|restored| restored.checkpoint.0);
        let turns: Vec<turn::Written> = written.iter().map(|share| share.written.clone()).collect();
        // Rows with a key may be written again: they end as they would have.
        let since = self.start.begin(checkpoint, &turns).filter(|_| !self.database.has_key());
        let (Some(since), Some(checkpoint)) = (since, checkpoint) else { return Ok(()) };
        let of = self.start.restored().job();
        let problem = match since.turn.job() {
            job if job == of => format!(
                "the job continued after checkpoint {checkpoint} and wrote rows, which would be duplicated by a \
                 restore from that checkpoint (job {job})"
            ),
            job => format!(
                "job {job} has written rows since checkpoint {checkpoint} of job {of}, which would be duplicated"
            ),
        };
        let known = |writer| self.known.get(writer).copied().unwrap_or_default();
        let later = written.iter().filter(|share| self.start.is_since(checkpoint, &share.written));
        let rows: Option<i64> = later.map(|share| Some((share.rows? - known(&share.writer)).max(0))).sum();
        let rows = rows.map_or_else(|| " does not say how many rows".to_owned(), |rows| format!(" has {rows} of them"));
        let (server, table, way_out) = (self.database.server(), self.database.table(), self.start.where_to_start());
        self.start.refuse(&format!(
            "{problem}: {table} in {server}{rows}. Give the sink a key so that it upserts, or {way_out}"
        ))
    }

    /// Looks for the rows of a stopped job, which leaves no transactions whose commits would do so.
    fn check_stopped_job(&mut self, has_lineage: bool) -> Result<(), UserError> {
        let found = self.database.committed_rows(&Vec::from_iter(self.known.keys().map(String::as_str)))?;
        let missing = self.known.values().sum::<i64>() - found.iter().sum::<i64>();
        if missing > 0 {
            if has_lineage || !found.is_empty() {
                return self.start.refuse(&self.went_back(missing, "the stopped job"));
            }
            // Stopping is how a job is moved to another database.
            let (server, table) = (self.database.server(), self.database.table());
            tracing::info!("{table} in {server} is a new target: the stopped job wrote its {missing} rows elsewhere");
        }
        Ok(())
    }

    /// Without checkpoints, a subtask commits when its input ends, and a later failure of the job starts it over.
    fn check_earlier_attempts(&mut self) -> Result<(), UserError> {
        if self.me.attempt == 0 || self.database.has_key() || !self.database.has_committed_at_end(&self.me)? {
            return Ok(());
        }
        let (server, table) = (self.database.server(), self.database.table());
        self.start.refuse(&format!(
            "the job has restarted without a checkpoint after it had committed rows to {table} in {server}, which \
             would be duplicated. Delete them, and run the job again with execution.checkpointing.interval"
        ))
    }

    /// Fails the task if the database has lost batches of the open transaction. Until a checkpoint has them, a restart replays them.
    fn check_staged(&mut self) -> Result<(), UserError> {
        if self.parts > 0 && self.database.staged_parts(&self.writer, self.number)? != self.parts {
            return Err(StagedRowsLost(self.database.server()).into());
        }
        Ok(())
    }

    fn register(&mut self) -> Result<(), UserError> {
        let id = Some(self.writer.as_str()).filter(|id| !id.is_empty());
        self.writer = self.database.register(&self.me, id)?;
        Ok(())
    }

    /// Whether the database has fewer rows of a writer than came before this transaction. An outage does not fail a job that has
    /// nothing to write.
    fn finds_gap(&mut self, empty: &StagedTransaction) -> bool {
        let mut read = || self.database.try_committed_rows(&empty.writer);
        // After a failover, the first attempt only finds the old connection closed.
        match read().or_else(|_| read()) {
            Ok(rows) => rows.iter().sum::<i64>() < empty.number - 1,
            Err(error) => {
                let (server, error) = (self.database.server(), error_chain(&*error));
                tracing::warn!("the idle sink cannot reach {server}, and retries at the next checkpoint: {error}");
                false
            }
        }
    }

    fn commit_restored(&mut self, prepared: &StagedTransaction) -> Result<(), UserError> {
        let is_counted = prepared.rows > 0 || self.known.contains_key(&prepared.writer);
        let earlier = if is_counted { EarlierRows::Required } else { EarlierRows::Uncounted };
        let number = prepared.number + prepared.rows;
        if self.commit_rows(prepared, earlier)? && is_counted && number > 1 {
            self.inherited.push(StagedTransaction { number, rows: 0, parts: 0, ..prepared.clone() });
        }
        Ok(())
    }

    fn commit_own(&mut self, prepared: &StagedTransaction) -> Result<(), UserError> {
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
            self.database.sweep(&self.me)?;
            self.swept = true;
        }
        Ok(())
    }

    /// Commits a transaction, and checks the earlier rows of its writer. False if the job has accepted a loss.
    fn commit_rows(&mut self, prepared: &StagedTransaction, earlier: EarlierRows) -> Result<bool, UserError> {
        let mut loss = self.database.commit(prepared, earlier)?;
        if loss != Loss::default() {
            self.refuse_lost(prepared, loss)?;
            // The job accepts the loss, so it writes what is left.
            if prepared.writer == self.writer {
                self.register()?;
            }
            if earlier == EarlierRows::Required {
                loss = self.database.commit(prepared, EarlierRows::Optional)?;
            }
        }
        if prepared.parts > 0 && !loss.has_prepared {
            self.start.write(prepared.checkpoint.try_into()?, true);
        }
        Ok(loss == Loss::default())
    }

    fn went_back(&self, rows: i64, writer: &str) -> String {
        format!(
            "{rows} rows of {writer} are missing in {}: {} does not have the rows that it had committed. It has \
             failed over to a replica that was behind, was restored from a backup, or is another database. A restore \
             from an older savepoint rewrites the missing rows, but if the sink has no key, it also duplicates the \
             other rows written since that savepoint",
            self.database.table(),
            self.database.server(),
        )
    }

    /// The database does not have what is to be committed, or what was.
    fn refuse_lost(&self, prepared: &StagedTransaction, loss: Loss) -> Result<(), UserError> {
        if loss.committed_rows > 0 && self.start.cause_of_loss().is_none_or(|_| !loss.has_prepared) {
            let rows = loss.committed_rows + if loss.has_prepared { prepared.rows } else { 0 };
            return self.start.refuse(&self.went_back(rows, "one subtask"));
        }
        let (server, table, checkpoint) = (self.database.server(), self.database.table(), prepared.checkpoint);
        let cause =
            self.start.cause_of_loss().unwrap_or("The server may be another database, or a replica that was behind");
        let count = match prepared.rows {
            0 => format!("{} batches", prepared.parts),
            rows => rows.to_string(),
        };
        self.start.refuse(&format!(
            "{server} does not have the rows that checkpoint {checkpoint} has prepared: {count} for {table} are \
             missing. {cause}"
        ))
    }

    /// Removes what is staged for a transaction that nobody will commit.
    fn discard(&mut self, number: i64) {
        if let Err(error) = self.database.try_discard(&self.writer, number) {
            tracing::warn!(
                "cannot delete the rows of an aborted transaction, so they take up space in the staging table of {}: {}",
                self.database.server(),
                error_chain(&*error)
            );
        }
    }
}

impl<D: Database> ResumableSink<D::Record> for ExactlyOnceSink<D> {
    type Transaction = StagedTransaction;
    type State = Memo;

    const IS_BLOCKING: bool = true;

    fn state(&self) -> Memo {
        let history = self.start.history().clone();
        Memo { line: self.line.clone(), history, writer: self.writer.clone(), rows: self.number - 1 }
    }

    fn resume(&mut self, opening: Opening<'_, StagedTransaction, Memo>) -> Result<(), UserError> {
        let Opening { context, start, restored, states } = opening;
        self.start = start;
        self.line = self.find_line(&states, restored.as_ref());
        self.known =
            states.into_iter().filter(|memo| !memo.writer.is_empty()).map(|memo| (memo.writer, memo.rows)).collect();
        self.database.open(context)?;
        if let Some(obstacle) = self.database.create_tables()? {
            // A sink that has used the tables before waits for its rights to return.
            return Err(if self.known.is_empty() { SuppressRestarts::new(obstacle).into() } else { obstacle.into() });
        }
        // The restored job had no writers, so it wrote at least once, and a paused task of it could overwrite newer rows.
        if self.start.is_of_job() && self.known.is_empty() && self.database.has_key() {
            self.database.fence_direct_writers(context)?;
        }
        self.begin(restored.as_ref())?;
        let (turn, table) = (&self.start.history().turn, self.database.table());
        self.me.task = format!("{} {} {turn} {table}", self.me.task, self.line);
        if restored.is_none() || self.start.is_of_job() {
            self.check_earlier_attempts()?;
        }
        self.register()?;
        let is_first_subtask = context.subtask() == 0;
        if is_first_subtask && context.task().checkpointing_interval().is_none() {
            let table = self.database.table();
            tracing::warn!("the job takes no checkpoints, so rows appear in {table} only when its input ends");
        }
        let may_swap = context.task().is_backfill() && is_first_subtask && restored.is_none();
        if may_swap && self.database.begin_swap(context, &self.me.job, &self.writer)? {
            self.number = SWAP;
        }
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<D::Record>) -> Result<(), UserError> {
        self.rows += i64::try_from(batch.len())?;
        for record in batch.drain(..) {
            if self.database.add(record)? {
                self.stage()?;
            }
        }
        Ok(())
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<StagedTransaction>>, UserError> {
        self.stage()?;
        self.check_staged()?;
        self.start.take_part();
        // An empty transaction has two uses. Its commit checks the earlier rows, and the first one removes what earlier attempts left.
        let has_earlier_rows = self.number > 1 || !self.inherited.is_empty();
        let checks = has_earlier_rows && (!end_of_input || checkpoint == CheckpointId(0));
        if self.parts == 0 && !checks && (end_of_input || self.swept) {
            return Ok(None);
        }
        let statements = self.database.prepare()?;
        if self.number == SWAP {
            // Its last row needs a number above 0, by which a repeated commit recognizes the first.
            self.rows = self.rows.max(1) + 1;
        }
        let transaction = StagedTransaction {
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

    fn commit(&mut self, prepared: &StagedTransaction) -> Result<(), UserError> {
        if prepared.writer == self.writer { self.commit_own(prepared) } else { self.commit_restored(prepared) }
    }

    fn abort(&mut self, prepared: &StagedTransaction) {
        if prepared.parts > 0 {
            self.discard(prepared.number);
        }
    }
}

impl<D: Database> Drop for ExactlyOnceSink<D> {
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
