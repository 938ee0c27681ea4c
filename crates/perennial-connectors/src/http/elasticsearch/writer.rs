//! Sends one batch at a time, and retries the actions that failed.

use std::sync::Arc;
use std::time::Duration;

use perennial::{Counter, RuntimeContext, Sink, SuppressRestarts, UserError, WriteMode};

use super::Settings;
use super::batch::{Batch, BulkAction};
use super::response::{Outcome, invalid_json, outcomes};
use crate::http::HttpError;
use crate::http::answer::Next;
use crate::http::client::{Client, RETRY_AFTER_MAX, shown};
use crate::pauses::wait;

/// Keeps a response with an error for each action within the client's limit.
const REQUEST_ACTIONS_MAX: usize = 10_000;

const NOT_OPEN: &str = "internal error: the sink is not open";

const CANCELLED: &str = "the task was cancelled";

const UNDECLARED_APPEND: &str = "a retry or restart would repeat a document without an id: use `BulkAction::new` with an id, \
     or accept duplicates with `with_delivery_guarantee(DeliveryGuarantee::AtLeastOnce)`";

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
            skipped: context.metrics().counter(perennial_types::metrics::SEND_ERRORS),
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
    /// One of several documents is not valid JSON, and the server does not say which.
    Unparsable,
    /// With the pause that the server asks for.
    Failed(Duration, String),
}

/// Why actions are sent again.
enum Failure {
    /// With the pause that the server asks for.
    Request(Duration, String),
    /// The reason of the first pending action.
    Item(String),
    /// The same for [`Outcome::Crashed`].
    Crash(String),
}

impl Failure {
    /// The error of the task when the retries have ended.
    fn into_error(self, server: String, pending: &[BulkAction]) -> UserError {
        let named = |reason: String| match pending.first() {
            Some(action) => format!("{action} failed at each attempt: {reason}"),
            None => reason,
        };
        match self {
            Self::Request(_, reason) => HttpError::Unavailable { server, source: reason.into() }.into(),
            Self::Item(reason) => HttpError::Unavailable { server, source: named(reason).into() }.into(),
            Self::Crash(reason) => SuppressRestarts::new(named(reason)).into(),
        }
    }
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
        if !action.has_id() && self.settings.guarantee.is_none() {
            return Err(SuppressRestarts::new(UNDECLARED_APPEND).into());
        }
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
        let actions = std::mem::take(&mut self.batch).actions;
        self.deliver(actions)
    }

    fn deliver(&mut self, mut pending: Vec<BulkAction>) -> Result<(), UserError> {
        let (mut limit, mut failures) = (pending.len(), 0);
        while !pending.is_empty() {
            let client = self.clients.get(self.host % self.clients.len()).ok_or(NOT_OPEN)?;
            let server = client.server();
            let rest = pending.split_off(limit.min(pending.len()));
            let count = pending.len();
            let failure = match self.send(client, &pending)? {
                Reply::Items(outcomes) => self.retain_failed(&mut pending, outcomes)?,
                Reply::Unparsable => {
                    // A lower limit would also cut the valid half into many small requests.
                    let second = pending.split_off(count / 2);
                    self.deliver(std::mem::take(&mut pending))?;
                    self.deliver(second)?;
                    None
                }
                Reply::TooLarge => {
                    limit = count.div_ceil(2);
                    None
                }
                Reply::Failed(wanted, reason) => {
                    // A request that is too large can also end in a reset, or trip the server's circuit breaker.
                    limit = count.div_ceil(2);
                    self.host += 1;
                    Some(Failure::Request(wanted, reason))
                }
            };
            if pending.len() < count {
                failures = 0;
            }
            pending.extend(rest);
            if let Some(failure) = failure {
                if !self.back_off(&server, failures, &failure)? {
                    return Err(failure.into_error(server, &pending));
                }
                failures += 1;
            }
        }
        Ok(())
    }

    fn send(&self, client: &Client, actions: &[BulkAction]) -> Result<Reply, UserError> {
        // The next attempt may have written newer changes.
        if self.task.has_ended() {
            return Err(CANCELLED.into());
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
                match response.as_deref().ok().and_then(|body| invalid_json(status, body)) {
                    Some(_) if actions.len() > 1 => Reply::Unparsable,
                    Some(reason) => Reply::Items(vec![Outcome::Rejected(reason)]),
                    None => {
                        let answer = shown(response);
                        return Err(HttpError::Refused { server: client.server(), status, answer }.for_task());
                    }
                }
            }
        })
    }

    /// Keeps the actions to retry, and returns the failure of the first.
    fn retain_failed(
        &self,
        actions: &mut Vec<BulkAction>,
        outcomes: Vec<Outcome>,
    ) -> Result<Option<Failure>, UserError> {
        let mut first = None;
        for (action, outcome) in std::mem::take(actions).into_iter().zip(outcomes) {
            let refusal = |reason: String| format!("the server refused {action}: {reason}");
            let failure = match outcome {
                Outcome::Applied => continue,
                Outcome::Rejected(reason) => {
                    self.reject(&action, &reason)?;
                    continue;
                }
                Outcome::Retry(reason) => Failure::Item(reason),
                Outcome::Crashed(reason) => Failure::Crash(reason),
                Outcome::Denied(reason) => return Err(refusal(reason).into()),
                Outcome::Unsupported(reason) => return Err(SuppressRestarts::new(refusal(reason)).into()),
            };
            first.get_or_insert(failure);
            actions.push(action);
        }
        Ok(first)
    }

    fn reject(&self, action: &BulkAction, reason: &str) -> Result<(), UserError> {
        if !self.settings.skips_rejected {
            let advice = &self.settings.advice;
            return Err(SuppressRestarts::new(format!("{action} was rejected: {reason}{advice}")).into());
        }
        tracing::warn!("skipping {action}: {reason}");
        self.skipped.inc();
        Ok(())
    }

    /// Waits before a retry. False if no retry is left.
    fn back_off(&self, server: &str, failures: usize, failure: &Failure) -> Result<bool, UserError> {
        // Without this, a sink that has no back-off would never reach its other hosts.
        let untried_host = (failures + 1 < self.clients.len()).then_some(&Duration::ZERO);
        let Some(&pause) = self.settings.backoff.get(failures).or(untried_host) else { return Ok(false) };
        let (wanted, reason) = match failure {
            Failure::Request(wanted, reason) => (*wanted, reason),
            Failure::Item(reason) | Failure::Crash(reason) => (Duration::ZERO, reason),
        };
        let problem = UserError::from(reason.as_str());
        if !wait(wanted.min(RETRY_AFTER_MAX).max(pause), server, &*problem, Some(&self.task)) {
            return Err(CANCELLED.into());
        }
        self.retries.inc();
        Ok(true)
    }
}
