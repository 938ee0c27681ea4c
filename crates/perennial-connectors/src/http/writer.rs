//! Gathers records and sends them.

use std::sync::Arc;
use std::time::Duration;

use perennial::{RuntimeContext, Sink, UserError};

use super::client::{Certificates, Client, Sent, agent};
use super::error::HttpError;
use super::sink::{Body, Settings};

/// The sink of a subtask.
pub(super) struct HttpWriter<T> {
    settings: Arc<Settings<T>>,
    encode: Body<T>,
    client: Client,
    batch: Vec<T>,
    /// What this attempt's keys begin with, and how many there are.
    keys: (u64, u64),
}

impl<T> HttpWriter<T> {
    pub(super) fn new(settings: Arc<Settings<T>>) -> Result<Self, UserError> {
        let client = Client::new(
            settings.uri.clone(),
            settings.headers.clone(),
            agent(settings.timeout, Certificates::Verified),
        );
        let keys = (getrandom::u64()?, 0);
        let encode = (settings.encode)();
        Ok(Self { settings, encode, client, batch: Vec::new(), keys })
    }

    /// Sends records in as many requests as the server wants.
    fn send(&mut self, records: &[T]) -> Result<(), UserError> {
        let mut left = vec![records];
        while let Some(records) = left.pop() {
            let mut body = Vec::new();
            (self.encode)(records, &mut body)?;
            self.keys.1 += 1;
            let key = format!("{:016x}-{}", self.keys.0, self.keys.1);
            match self.client.send(&key, &body, records.len() > 1).map_err(HttpError::for_task)? {
                Sent::Taken(answer) => {
                    if let Some(check) = &self.settings.check {
                        check(&answer?)?;
                    }
                }
                Sent::TooLarge => {
                    let (first, second) = records.split_at(records.len() / 2);
                    left.extend([second, first]);
                }
            }
        }
        Ok(())
    }
}

impl<T: Send> Sink<T> for HttpWriter<T> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.client.open(context);
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        for record in batch.drain(..) {
            self.batch.push(record);
            if self.batch.len() >= self.settings.batch_size {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), UserError> {
        let records = std::mem::take(&mut self.batch);
        if records.is_empty() { Ok(()) } else { self.send(&records) }
    }

    fn flush_interval(&self) -> Option<Duration> {
        Some(self.settings.batch_interval)
    }

    fn is_blocking(&self) -> bool {
        true
    }
}
