//! Sends one batch at a time, and retries the actions that failed.

use std::sync::Arc;
use std::time::Duration;

use perennial::{Counter, RuntimeContext, Sink, SuppressRestarts, UserError, WriteMode};

use super::Settings;
use super::batch::{Batch, BulkAction};
use super::response::{Outcome, outcomes};
use crate::http::HttpError;
use crate::http::answer::Next;
use crate::http::client::{Client, RETRY_AFTER_MAX, shown};
use crate::pauses::wait;

/// Keeps a response with an error for each action within the client's limit.
const REQUEST_ACTIONS_MAX: usize = 10_000;

const NOT_OPEN: &str = "internal error: the sink is not open";

pub(super) type Emit<T> = Arc<dyn Fn(&T) -> Result<BulkAction, UserError> + Send + Sync>;

pub(super) struct BulkWriter<T> {
    emit: Emit<T>,
    settings: Settings,
    clients: Arc<[Client]>,
    sender: Option<Sender>,
}

impl<T> BulkWriter<T> {
    pub(super) fn new(emit: Emit<T>, settings: Settings, clients: Arc<[Client]>) -> Self {
        Self { emit, settings, clients, sender: None }
    }
}

impl<T> Sink<T> for BulkWriter<T> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.sender = Some(Sender {
            settings: self.settings.clone(),
            clients: with_lease(&self.clients, context, WriteMode::Append),
            mode: WriteMode::Append,
            host: context.subtask() as usize,
            batch: Batch::default(),
            retries: context.metrics().counter("retries"),
            skipped: context.metrics().counter("numRecordsSendErrors"),
            task: context.clone(),
        });
        Ok(())
    }

    fn write(&mut self, records: &mut Vec<T>) -> Result<(), UserError> {
        let sender = self.sender.as_mut().ok_or(NOT_OPEN)?;
        records.drain(..).try_for_each(|record| sender.add((self.emit)(&record)?))
    }

    fn flush(&mut self) -> Result<(), UserError> {
        self.sender.as_mut().ok_or(NOT_OPEN)?.flush()
    }

    fn flush_interval(&self) -> Option<Duration> {
        Some(self.settings.batch_interval)
    }

    fn is_blocking(&self) -> bool {
        true
    }
}

fn with_lease(clients: &[Client], task: &RuntimeContext, mode: WriteMode) -> Arc<[Client]> {
    let lease = Arc::new(task.lease(mode));
    clients.iter().map(|client| client.with_lease(&lease)).collect()
}

/// How a request has ended.
enum Reply {
    Items(Vec<Outcome>),
    TooLarge,
    /// With the pause that the server asks for.
    Failed(Duration, String),
}

struct Sender {
    settings: Settings,
    clients: Arc<[Client]>,
    /// The sink appends until its first action with a document id.
    mode: WriteMode,
    /// Selects the client, modulo their number.
    host: usize,
    batch: Batch,
    retries: Counter,
    skipped: Counter,
    task: RuntimeContext,
}

impl Sender {
    fn add(&mut self, mut action: BulkAction) -> Result<(), UserError> {
        if let Some(defect) = action.defect() {
            return self.reject(&action, defect);
        }
        if self.mode == WriteMode::Append && action.has_id() {
            self.mode = WriteMode::Upsert;
            self.clients = with_lease(&self.clients, &self.task, self.mode);
        }
        while let Some(postponed) = self.batch.add(action) {
            self.flush()?;
            action = postponed;
        }
        let is_full = self.batch.actions.len() >= self.settings.batch_size.min(REQUEST_ACTIONS_MAX)
            || self.batch.bytes >= self.settings.batch_bytes;
        if is_full { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), UserError> {
        let mut pending = std::mem::take(&mut self.batch).actions;
        let (mut limit, mut failures) = (pending.len(), 0);
        while !pending.is_empty() {
            let client = self.clients.get(self.host % self.clients.len()).ok_or(NOT_OPEN)?;
            let rest = pending.split_off(limit.min(pending.len()));
            let count = pending.len();
            let failure = match self.send(client, &pending)? {
                Reply::Items(outcomes) => {
                    self.retain_failed(&mut pending, outcomes)?.map(|reason| (Duration::ZERO, reason))
                }
                Reply::TooLarge => {
                    limit = count.div_ceil(2);
                    None
                }
                Reply::Failed(wanted, reason) => {
                    // A request that is too large can also end in a reset, or trip the server's circuit breaker.
                    limit = count.div_ceil(2);
                    self.host += 1;
                    Some((wanted, reason))
                }
            };
            if pending.len() < count {
                failures = 0;
            }
            pending.extend(rest);
            if let Some((wanted, reason)) = failure {
                self.back_off(client.server(), failures, wanted, reason.into())?;
                failures += 1;
            }
        }
        Ok(())
    }

    fn send(&self, client: &Client, actions: &[BulkAction]) -> Result<Reply, UserError> {
        // The next attempt may have written newer changes.
        if self.task.has_ended() {
            return Err("the task was cancelled".into());
        }
        let mut body = Vec::new();
        actions.iter().for_each(|action| action.encode(&mut body));
        Ok(match client.ask(None, &body) {
            Err(error) | Ok((Next::Done, _, Err(error))) => Reply::Failed(Duration::ZERO, error.to_string()),
            Ok((Next::Done, _, Ok(response))) => match outcomes(&response, actions.len()) {
                Some(outcomes) => Reply::Items(outcomes),
                None => Reply::Failed(
                    Duration::ZERO,
                    format!(
                        "Elasticsearch's answer is not a complete bulk \
                    response: {}",
                        shown(Ok(response))
                    ),
                ),
            },
            Ok((Next::Again(wanted), status, response)) => {
                Reply::Failed(wanted, format!("status {status}: {}", shown(response)))
            }
            Ok((Next::Halve, ..)) if actions.len() > 1 => Reply::TooLarge,
            Ok((Next::Halve, ..)) => Reply::Items(vec![Outcome::Rejected(format!(
                "a request of {} bytes is too large for the Elasticsearch \
                    server",
                body.len()
            ))]),
            Ok((Next::Fail, status, response)) => {
                return Err(HttpError::Refused { server: client.server(), status, answer: shown(response) }.for_task());
            }
        })
    }

    /// Keeps the actions to retry, and returns the reason of the first.
    fn retain_failed(
        &self,
        actions: &mut Vec<BulkAction>,
        outcomes: Vec<Outcome>,
    ) -> Result<Option<String>, UserError> {
        let mut first_reason = None;
        for (action, outcome) in std::mem::take(actions).into_iter().zip(outcomes) {
            match outcome {
                Outcome::Applied => {}
                Outcome::Retry(reason) => {
                    first_reason.get_or_insert(reason);
                    actions.push(action);
                }
                Outcome::Rejected(reason) => self.reject(&action, &reason)?,
                Outcome::Denied(reason) => return Err(format!("the server refused {action}: {reason}").into()),
            }
        }
        Ok(first_reason)
    }

    fn reject(&self, action: &BulkAction, reason: &str) -> Result<(), UserError> {
        if !self.settings.skips_rejected {
            return Err(SuppressRestarts::new(format!("{action} was rejected: {reason}")).into());
        }
        tracing::warn!("skipping {action}: {reason}");
        self.skipped.inc();
        Ok(())
    }

    fn back_off(&self, server: String, failures: usize, wanted: Duration, source: UserError) -> Result<(), HttpError> {
        // Without this, a sink that has no back-off would never reach its other hosts.
        let untried_host = (failures + 1 < self.clients.len()).then_some(&Duration::ZERO);
        let pause = self.settings.backoff.get(failures).or(untried_host);
        if !pause
            .is_some_and(|pause| wait(wanted.min(RETRY_AFTER_MAX).max(*pause), &server, &*source, Some(&self.task)))
        {
            return Err(HttpError::Unavailable { server, source });
        }
        self.retries.inc();
        Ok(())
    }
}
