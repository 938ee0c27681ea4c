//! One task for each session: it runs the statements in order, watches the queries, and cancels their jobs.

use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::{boxed, next_output};
use perennial_rpc::dispatcher::sql::{Ending, Output, Statement};
use perennial_rpc::dispatcher::{CancelJobError, DispatcherGateway, ErrorCode, RequestError};
use perennial_types::config::options;
use perennial_types::sql_result::PageRequest;
use perennial_types::{JobId, JobStatus, RequestId, format_duration, lock};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::SqlGateway;
use super::runner::{SessionState, Started, StatementRunner, Task, Wait};
use super::session::{Operation, Phase, Session, query_job};
use crate::deployments::applied_change;
use crate::error::unreadable;

/// How often a driver checks an unfinished operation, and an idle session.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// How long a statement is retried. It may wait for a rollout, each of whose phases may take five minutes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(900);

/// How often the log is searched for a session whose creation had an unknown outcome.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// Time for a query whose result was read to finish by itself. With a `LIMIT` over unbounded input, it never does.
const FINISH_TIMEOUT: Duration = Duration::from_millis(500);

/// Gives each session of the log a driver, for as long as this future is polled.
pub(crate) async fn supervise(
    gateway: &Arc<SqlGateway>,
    dispatcher: &Arc<dyn DispatcherGateway>,
    runner: &Arc<dyn StatementRunner>,
) {
    let mut drivers = JoinSet::new();
    loop {
        for id in gateway.state().sql_sessions().unwrap_or_default() {
            if let Entry::Vacant(vacant) = lock(&gateway.activity).sessions.entry(id) {
                let (_, changed) = vacant.insert((Instant::now(), Arc::default())).clone();
                let (gateway, dispatcher, runner) = (Arc::clone(gateway), Arc::clone(dispatcher), Arc::clone(runner));
                drivers.spawn(boxed(Driver { id, gateway, dispatcher, runner }.run(changed)));
            }
        }
        tokio::select! {
            _ = timeout(SCAN_INTERVAL, gateway.opened.notified()) => {}
            Some(id) = next_output(&mut drivers) => drop(lock(&gateway.activity).sessions.remove(&id)),
        }
    }
}

struct Driver {
    /// The session's handle.
    id: RequestId,
    gateway: Arc<SqlGateway>,
    /// Takes the requests of statements, as it does those of clients.
    dispatcher: Arc<dyn DispatcherGateway>,
    runner: Arc<dyn StatementRunner>,
}

impl Driver {
    /// Returns the session's handle once the session is removed.
    async fn run(self, changed: Arc<Notify>) -> RequestId {
        let mut failing_since: Option<Instant> = None;
        while let Some(read) = self.gateway.read_session(self.id).transpose() {
            let failing_for = failing_since.map(|since| since.elapsed()).unwrap_or_default();
            let stepped = async { self.step(read?.1, failing_for > RETRY_TIMEOUT).await }.await;
            failing_since = stepped.is_err().then(|| failing_since.unwrap_or_else(Instant::now));
            let pause = stepped.unwrap_or_else(|error| {
                debug!(%error, "a step of a SQL session is retried");
                (failing_for / 10).clamp(BUSY_INTERVAL, IDLE_INTERVAL)
            });
            _ = timeout(pause, changed.notified()).await;
        }
        self.id
    }

    /// Returns the time until the next step.
    async fn step(&self, session: Session, is_last_attempt: bool) -> Result<Duration, RequestError> {
        let gateway = &self.gateway;
        let idle = lock(&gateway.activity).sessions.get(&self.id).map(|(used, _)| used.elapsed());
        let has_expired = idle > Some(gateway.limits.session_timeout) || session.cluster != gateway.leadership.cluster;
        if has_expired && !session.is_closed {
            return gateway.close_session(self.id).await.map(|()| Duration::ZERO);
        }
        for operation in session.operations.iter().filter(|operation| operation.may_have_job) {
            if operation.has_ended() {
                self.end_job(operation).await?;
            } else if let Phase::Query { .. } = operation.phase
                && let Some(reason) = self.query_failure(operation.id)?
            {
                gateway.end_operation(self.id, operation.id, Ending::Failed(reason)).await?;
            }
        }
        for Operation { id, phase, .. } in &session.operations {
            let advanced = match phase {
                Phase::Pending(statement) => self.start(*id, statement, &session.state).await,
                Phase::Waiting(wait) => self.poll(*id, wait, &session.state).await,
                _ => continue,
            };
            match advanced {
                Err(RequestError::Refused { message, .. }) => {
                    gateway.end_operation(self.id, *id, Ending::Failed(message)).await?;
                }
                Err(error) if is_last_attempt => {
                    let message = format!("the statement has timed out, and may or may not have taken effect: {error}");
                    gateway.end_operation(self.id, *id, Ending::Failed(message)).await?;
                }
                other => other?,
            }
            break;
        }
        Ok(if session.operations.iter().all(Operation::has_ended) { IDLE_INTERVAL } else { BUSY_INTERVAL })
    }

    async fn start(&self, request: RequestId, statement: &Statement, state: &SessionState) -> Result<(), RequestError> {
        let admit_query = || self.admit_query(request);
        let check_cancelled = || {
            let session = self.gateway.read_session(self.id)?;
            let mut operations = session.iter().flat_map(|(_, session)| &session.operations);
            let is_pending = operations.any(|operation| operation.id == request && !operation.has_ended());
            is_pending
                .then_some(())
                .ok_or_else(|| RequestError::refused(ErrorCode::Other, "the operation was cancelled"))
        };
        let task = Task {
            request,
            statement: statement.clone(),
            state: state.clone(),
            admit_query: &admit_query,
            check_cancelled: &check_cancelled,
        };
        let started = match applied_change(&self.gateway.state(), request).map_err(unreadable)? {
            Some(outcome) => Ok((state.clone(), Started::Waiting(Wait::Change(outcome, Vec::new())))),
            None => self.runner.start(&*self.dispatcher, task).await,
        };
        let (state, started) = match started {
            // An earlier attempt may have taken effect although the statement is not valid now.
            Err(refusal @ RequestError::Refused { .. }) => {
                (state.clone(), self.earlier_effect(request)?.ok_or(refusal)?)
            }
            started => started?,
        };
        let record = |session: &mut Session| {
            session.record_start(request, &state, &started);
            Ok(())
        };
        self.gateway.update_session(self.id, &record).await
    }

    fn earlier_effect(&self, request: RequestId) -> Result<Option<Started>, RequestError> {
        let change = applied_change(&self.gateway.state(), request).map_err(unreadable)?;
        let insert =
            self.gateway.state().request(request).map_err(unreadable)?.filter(|job| *job != query_job(request));
        Ok(change
            .map(|it| Started::Waiting(Wait::Change(it, Vec::new())))
            .or(insert.map(|it| Started::Finished(Output::of_job(it)))))
    }

    async fn poll(&self, operation: RequestId, wait: &Wait, state: &SessionState) -> Result<(), RequestError> {
        let Some(output) = self.runner.poll(&*self.dispatcher, state, wait).await? else { return Ok(()) };
        self.gateway.end_operation(self.id, operation, Ending::Finished(output)).await
    }

    fn admit_query(&self, operation: RequestId) -> Result<JobId, RequestError> {
        let limit = self.gateway.limits.queries_max;
        let queries = &mut lock(&self.gateway.activity).queries;
        if !queries.contains_key(&operation) && queries.len() >= limit {
            let key = options::SQL_GATEWAY_QUERIES_MAX.key;
            let message = format!("the limit of running queries ({limit}) is reached; cancel one, or raise {key}");
            return Err(RequestError::refused(ErrorCode::Limit, message));
        }
        queries.insert(operation, None);
        Ok(query_job(operation))
    }

    /// Why a query cannot continue, if so.
    fn query_failure(&self, operation: RequestId) -> Result<Option<String>, RequestError> {
        let (gateway, job, now) = (&self.gateway, query_job(operation), Instant::now());
        let limits = &gateway.limits;
        let (started, read) = *lock(&gateway.activity).queries.entry(operation).or_default().get_or_insert((now, now));
        let head = gateway.state().job_head(job).map_err(unreadable)?;
        Ok(match head {
            Some(head) if head.status == JobStatus::Failed => {
                Some(format!("the query has failed: {}", head.failure.unwrap_or_default()))
            }
            _ if head.as_ref().is_none_or(|head| head.status.is_globally_terminal()) => {
                Some(format!("the query's job {job} was cancelled or stopped"))
            }
            _ if read.elapsed() > limits.query_timeout => Some(format!(
                "the query was cancelled, because its result was not read for {} ({})",
                format_duration(limits.query_timeout),
                options::SQL_GATEWAY_QUERY_IDLE_TIMEOUT.key
            )),
            _ if started.elapsed() > limits.slot_timeout => {
                let details = gateway.masters.get(job).map(|master| master.details());
                let unplaced = details.filter(|details| details.executions.iter().all(|it| it.taskmanager.is_none()));
                unplaced.map(|details| {
                    let (timeout, reason) = (format_duration(limits.slot_timeout), details.summary.waiting_for);
                    format!("the query got no free slots within {timeout} ({reason}); end a job, or add a TaskManager")
                })
            }
            _ => None,
        })
    }

    async fn end_job(&self, operation: &Operation) -> Result<(), RequestError> {
        // An earlier leader may have carried out the statement, and died before it recorded that.
        if operation.phase == Phase::Ended(Ending::Canceled)
            && let Some(started) = self.earlier_effect(operation.id)?
        {
            let record = |session: &mut Session| {
                session.record_start(operation.id, &session.state.clone(), &started);
                Ok(())
            };
            return self.gateway.update_session(self.id, &record).await;
        }
        let (gateway, job) = (&self.gateway, query_job(operation.id));
        if let Phase::Drained { token, .. } = operation.phase {
            gateway.read_page(PageRequest { job, token: token + 1, is_plain_text: false }).await;
            let deadline = Instant::now() + FINISH_TIMEOUT;
            while gateway.masters.get(job).is_some() && Instant::now() < deadline {
                sleep(super::FETCH_INTERVAL).await;
            }
        }
        if let Err(CancelJobError::Unavailable(error)) = gateway.dispatcher.cancel(job, operation.id).await {
            return Err(error.into());
        }
        lock(&gateway.activity).queries.remove(&operation.id);
        gateway.update_operation(self.id, operation.id, &|operation| operation.may_have_job = false).await
    }
}
