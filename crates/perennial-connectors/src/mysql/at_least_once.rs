//! Writes each batch in a transaction, at least once.

use std::time::Duration;

use perennial::{RuntimeContext, Sink, UserError};

use super::TableSink;
use super::batch::Batch;
use super::connection::Connection;
use super::error::MySqlError;
use super::session::Session;
use super::sink::{Encode, KeyCheck, NOT_OPEN};

pub(super) struct AtLeastOnceSink<T> {
    sink: TableSink,
    encode: Encode<T>,
    opened: Option<(Session, Batch, KeyCheck)>,
}

impl<T> AtLeastOnceSink<T> {
    pub(super) fn new(sink: TableSink, encode: Encode<T>) -> Self {
        Self { sink, encode, opened: None }
    }
}

impl<T> Sink<T> for AtLeastOnceSink<T> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let mut session = self.sink.fenced_session(context);
        session.retries.count(context);
        let (batch, key_check) = self.sink.open(&mut session, context)?;
        self.opened = Some((session, batch, key_check));
        Ok(())
    }

    fn write(&mut self, records: &mut Vec<T>) -> Result<(), UserError> {
        for record in records.drain(..) {
            let (_, batch, key_check) = self.opened.as_mut().ok_or(NOT_OPEN)?;
            let change = (self.encode)(record);
            key_check.check(&change)?;
            batch.push(&change);
            if self.sink.limits().are_reached(batch.records, batch.bytes) {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), UserError> {
        if let Some((session, batch, _)) = self.opened.as_mut().filter(|(_, batch, _)| batch.records > 0) {
            let write = async |connection: &mut Connection| {
                connection.execute("BEGIN").await?;
                self.sink.write(connection, batch).await
            };
            session.run_and_commit(write).map_err(MySqlError::for_task)?;
            batch.clear();
        }
        Ok(())
    }

    fn flush_interval(&self) -> Option<Duration> {
        Some(self.sink.limits().interval)
    }

    fn is_blocking(&self) -> bool {
        true
    }
}
