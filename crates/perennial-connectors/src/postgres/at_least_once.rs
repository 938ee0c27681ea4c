//! Rows that are written as records come.

use std::sync::Arc;
use std::time::Duration;

use perennial::{RuntimeContext, Sink, UserError};
use serde::Serialize;

use super::batch::Batch;
use super::error::PostgresError;
use super::session::{Session, Transaction};
use super::sink::{Output, Settings, Statements};
use super::{culprit, repeated};

/// Writes batches, each in a transaction of the database. What a failure leaves unclear is written again.
pub(super) struct AtLeastOnceSink<T> {
    settings: Arc<Settings<T>>,
    session: Session,
    batch: Batch,
}

impl<T> AtLeastOnceSink<T> {
    pub(super) fn new(settings: Arc<Settings<T>>) -> Result<Self, PostgresError> {
        let session = Session::new(&settings.config)?;
        Ok(Self { settings, session, batch: Batch::default() })
    }
}

fn write(session: &mut Session, output: &Output, json: &str) -> Result<(), PostgresError> {
    session.transaction(async |transaction: &Transaction<'_>| output.write(transaction, json).await)
}

/// Writes a batch that the table may already have.
fn write_batch(session: &mut Session, statements: &Statements, json: &str) -> Result<(), UserError> {
    let Statements { output, table, .. } = statements;
    let Err(error) = write(session, output, json) else { return Ok(()) };
    let missing = table.as_ref().and_then(|table| repeated::output(session, table, statements.row_count(), &error));
    let (output, error) = match &missing {
        None => (output, error),
        Some(missing) => match write(session, missing, json) {
            Ok(()) => return Ok(()),
            Err(error) => (missing, error),
        },
    };
    Err(culprit::with_record(session, output, json, error).for_task())
}

impl<T: Serialize> Sink<T> for AtLeastOnceSink<T> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.session.count_retries(context);
        self.session.end_with(context);
        self.session.set_fence(self.settings.fence(context));
        self.batch = self.settings.open(&mut self.session, context).map_err(PostgresError::for_task)?;
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        for record in batch.drain(..) {
            if self.settings.add(&record, &mut self.batch)? {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), UserError> {
        self.batch.take().map_or(Ok(()), |json| write_batch(&mut self.session, self.settings.statements(), &json))
    }

    fn flush_interval(&self) -> Option<Duration> {
        Some(self.settings.limits.interval)
    }

    fn is_blocking(&self) -> bool {
        true
    }
}
