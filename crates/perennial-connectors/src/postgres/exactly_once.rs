//! PostgreSQL's dialect of the [transactional sink](crate::transactional).

use std::sync::Arc;
use std::thread;

use perennial::{RuntimeContext, UserError};
use serde::Serialize;
use tokio_postgres::Config;
use tokio_postgres::error::SqlState;

use super::batch::Batch;
use super::error::PostgresError;
use super::session::{Session, Transaction};
use super::sink::{Output, Settings, Statements};
use super::staging::{self, Tables};
use super::{culprit, repeated, swap};
use crate::transactional::{self, Database, EarlierRows, Loss, Obstacle, Part, SWAP, Share, StagedTransaction, Writer};

/// Stages batches as JSON, which the statements of their transaction turn into rows.
pub(super) struct Postgres<T> {
    settings: Arc<Settings<T>>,
    session: Session,
    batch: Batch,
    /// The statements of the open transaction, if it replaces the rows of the table.
    swap: Option<Vec<String>>,
}

/// Checks the rights on the protocol's tables, and changes nothing. An unreachable server passes: tasks may reach what the client cannot.
pub(super) fn check_at_submission(config: &Config) -> Option<Obstacle> {
    let check = || {
        let mut session = Session::new(config).ok()?;
        let create = async |transaction: &Transaction<'_>| staging::make_tables(transaction).await;
        let failure = session.try_rehearsal(create).err()?;
        obstacle(&PostgresError::refused(session.server(), failure.refusal()?))
    };
    // The job's builder may itself run in an asynchronous runtime.
    thread::scope(|scope| scope.spawn(check).join()).ok()?
}

fn obstacle(error: &PostgresError) -> Option<Obstacle> {
    // The second code means that the search path has no schema that the user may use.
    let denials = [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::INVALID_SCHEMA_NAME];
    let PostgresError::Refused { state, .. } = error else { return None };
    denials.iter().any(|code| code.code() == state).then(|| Obstacle::Rights(error.to_string()))
}

impl<T> Postgres<T> {
    pub(super) fn new(settings: Arc<Settings<T>>) -> Result<Self, PostgresError> {
        let session = Session::new(&settings.config)?;
        Ok(Self { settings, session, batch: Batch::default(), swap: None })
    }

    /// A session that ends those of the table's at-least-once writers when it connects.
    fn fenced_session(&self, context: &RuntimeContext) -> Result<Session, PostgresError> {
        let mut fenced = Session::new(&self.settings.config)?;
        fenced.end_with(context);
        fenced.set_fence(self.settings.fence(context));
        Ok(fenced)
    }

    fn commit_with(
        &mut self,
        output: &Output,
        prepared: &StagedTransaction,
        earlier: EarlierRows,
    ) -> Result<Loss, PostgresError> {
        self.session.transaction(async |transaction: &Transaction<'_>| {
            transactional::commit(&mut Tables { transaction, output }, prepared, earlier).await
        })
    }

    /// Names the record for which a transaction is refused.
    fn blame(&mut self, output: &Output, prepared: &StagedTransaction, refused: PostgresError) -> PostgresError {
        if prepared.number == SWAP || !matches!(refused, PostgresError::Refused { .. }) {
            return refused;
        }
        for part in 0..prepared.parts {
            let json = self.session.rehearsal(async |transaction: &Transaction<'_>| {
                staging::take(transaction, &prepared.writer, prepared.number, part).await
            });
            let Ok(Some(json)) = json else { break };
            if output.rehearse(&mut self.session, &json).is_err() {
                return culprit::with_record(&mut self.session, output, &json, refused);
            }
        }
        refused
    }
}

impl<T: Serialize> Database for Postgres<T> {
    type Record = T;

    fn server(&self) -> String {
        format!("PostgreSQL at {}", self.session.server())
    }

    fn table(&self) -> &str {
        &self.settings.name
    }

    fn has_key(&self) -> bool {
        !self.settings.statements().output.key.is_empty()
    }

    fn materialized_table(&self) -> Option<&str> {
        self.settings.materialized_table.as_deref()
    }

    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.session.count_retries(context);
        self.batch = self.settings.open(&mut self.session, context).map_err(PostgresError::for_task)?;
        Ok(())
    }

    fn create_tables(&mut self) -> Result<Option<Obstacle>, UserError> {
        match self.session.transaction(async |transaction: &Transaction<'_>| staging::make_tables(transaction).await) {
            Ok(()) => Ok(None),
            Err(error) => obstacle(&error).map(Some).ok_or_else(|| error.into()),
        }
    }

    fn fence_direct_writers(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let mut fenced = self.fenced_session(context)?;
        Ok(fenced.request(async |request: &Transaction<'_>| request.control("SELECT 1").await)?)
    }

    fn begin_swap(&mut self, context: &RuntimeContext, job: &str, writer: &str) -> Result<bool, UserError> {
        let is_forced = context.task().is_forced_backfill();
        let Some((name, swap)) = self.settings.materialized_table.as_ref().zip(self.settings.swap(is_forced)) else {
            return Ok(false);
        };
        // The sessions of the replaced job could otherwise overwrite the new rows.
        let mut fenced = self.fenced_session(context)?;
        let guard = swap.guard();
        fenced.rehearsal(async |transaction: &Transaction<'_>| swap::execute(transaction, guard.as_slice()).await)?;
        let replaced = fenced.request(async |request: &Transaction<'_>| {
            swap::replaced_writers(request, job, name, &self.settings.name).await
        })?;
        self.swap = Some(swap.statements(writer, &replaced));
        Ok(true)
    }

    fn register(&mut self, writer: &Writer, id: Option<&str>) -> Result<String, UserError> {
        let register = async |transaction: &Transaction<'_>| staging::register(transaction, writer, id).await;
        Ok(self.session.transaction(register)?)
    }

    fn written(&mut self, line: &str) -> Result<Vec<Share>, UserError> {
        let table = &self.settings.name;
        Ok(self.session.transaction(async |request: &Transaction<'_>| staging::written(request, line, table).await)?)
    }

    fn has_committed_at_end(&mut self, writer: &Writer) -> Result<bool, UserError> {
        let read = async |request: &Transaction<'_>| staging::has_committed_at_end(request, writer).await;
        Ok(self.session.request(read)?)
    }

    fn committed_rows(&mut self, writers: &[&str]) -> Result<Vec<i64>, UserError> {
        Ok(self.session.request(async |request: &Transaction<'_>| staging::committed_rows(request, writers).await)?)
    }

    fn try_committed_rows(&mut self, writer: &str) -> Result<Vec<i64>, UserError> {
        Ok(self
            .session
            .try_once(async |request: &Transaction<'_>| staging::committed_rows(request, &[writer]).await)?)
    }

    fn add(&mut self, record: T) -> Result<bool, UserError> {
        self.settings.add(&record, &mut self.batch)
    }

    fn stage(&mut self, part: Part<'_>) -> Result<i64, UserError> {
        // A swap without rows has to empty the table, so it gets an empty batch.
        let empty = (self.swap.is_some() && part.index == 0).then(|| "[]".to_owned());
        let Some(json) = self.batch.take().or(empty) else { return Ok(0) };
        let Statements { output, check, .. } = self.settings.statements();
        let staged = self.session.transaction(async |transaction: &Transaction<'_>| {
            check.write(transaction, &json).await?;
            staging::stage(transaction, part, &json).await
        });
        staged.map_err(|error| culprit::with_record(&mut self.session, output, &json, error).for_task())?;
        Ok(1)
    }

    fn staged_parts(&mut self, writer: &str, number: i64) -> Result<i64, UserError> {
        let count = async |request: &Transaction<'_>| staging::staged_parts(request, writer, number).await;
        Ok(self.session.request(count)?)
    }

    /// A swap has a dry run, because its checkpoint rules out a rollback.
    fn prepare(&mut self) -> Result<Vec<String>, UserError> {
        let Some(statements) = self.swap.take() else {
            return Ok(self.settings.statements().output.statements.clone());
        };
        self.session.rehearsal(async |transaction: &Transaction<'_>| swap::execute(transaction, &statements).await)?;
        Ok(statements)
    }

    fn commit(&mut self, prepared: &StagedTransaction, earlier: EarlierRows) -> Result<Loss, UserError> {
        let settings = Arc::clone(&self.settings);
        let current = settings.statements();
        let output = Output { statements: prepared.statements.clone(), ..current.output.clone() };
        let refused = match self.commit_with(&output, prepared, earlier) {
            Ok(loss) => return Ok(loss),
            Err(refused) => refused,
        };
        // An at-least-once predecessor may have written some of the rows after its last checkpoint.
        let table = current.table.as_ref().filter(|_| output.statements == current.output.statements);
        let missing = table.and_then(|table| repeated::output(&mut self.session, table, current.row_count(), &refused));
        let Some(missing) = missing else { return Err(self.blame(&output, prepared, refused).for_task()) };
        self.commit_with(&missing, prepared, earlier)
            .map_err(|refused| self.blame(&missing, prepared, refused).for_task())
    }

    fn try_discard(&mut self, writer: &str, number: i64) -> Result<(), UserError> {
        let discard = async |transaction: &Transaction<'_>| staging::discard(transaction, writer, number).await;
        Ok(self.session.try_once(discard)?)
    }

    fn sweep(&mut self, writer: &Writer) -> Result<(), UserError> {
        Ok(self.session.transaction(async |transaction: &Transaction<'_>| staging::sweep(transaction, writer).await)?)
    }
}
