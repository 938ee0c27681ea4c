//! The SQL gateway's [`Frontend`], on the leader: a [child process](crate::planner) plans each statement, and its warnings become part of its result.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use perennial_base::{BoxFuture, boxed};
use perennial_client::{Prepared, submit_for_state};
use perennial_commands::args::Format;
use perennial_commands::sql::{JOB, await_final_commit};
use perennial_jobmanager::ArtifactHandle;
use perennial_jobmanager::sql::{SessionState, Started, StatementRunner, SubmittedJob, Task, Wait};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::sql::Output;
use perennial_rpc::dispatcher::{
    Ask, DispatcherGateway, MaybeUnavailable, RequestError, SnapshotStatus, SubmitJobError, TakeSnapshot, Unavailable,
    query,
};
use perennial_types::config::options;
use perennial_types::{
    Configuration, JobId, JobStatus, PlanRequest, ReplicationSlot, RestoreSettings, SnapshotKind, error_chain,
};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::catalog::{refused, report};
use crate::executor::{BUSY_INTERVAL, ExecuteError, Frontend, Result, StatementExecutor};
use crate::planner::{Input, Planned, ROLE};
use crate::slots;
use crate::statement::{Effect, StopJob, TEXT_COLUMN};

/// Statements that are planned at a time: each is a process that may use a whole core.
const PLANS_MAX: usize = 2;

/// How long a change waits for an earlier one before the session's driver gets control back.
const BUSY_WAIT: Duration = Duration::from_secs(3);

/// Runs the statements of the gateway's sessions.
pub struct Runner {
    artifacts: ArtifactHandle,
    plans: Semaphore,
    /// Viewers take at most one of those permits, so that they cannot delay submitters.
    restricted_plans: Semaphore,
    plan_timeout: Duration,
    /// Of the planner's process, in bytes.
    memory_max: u64,
    /// It has the digest of the executable, which takes longer than planning a statement.
    first_job: OnceLock<Arc<Prepared>>,
}

/// After an upgrade of the package, the path names another file or none.
fn executable() -> PathBuf {
    let named = std::env::current_exe().ok().filter(|path| path.exists());
    named.unwrap_or_else(|| format!("/proc/{}/exe", std::process::id()).into())
}

/// Runs a child process that reads `input`. A panic's message may quote a statement, so it stays out of the log.
async fn run_child(command: &mut Command, input: Vec<u8>) -> std::io::Result<std::process::Output> {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(&input).await?;
    }
    child.wait_with_output().await
}

fn request_error(error: impl MaybeUnavailable) -> RequestError {
    match error.unavailable() {
        // A full disk needs an operator.
        None | Some(Unavailable::NoRoom { .. }) => refused(error),
        Some(unavailable) => unavailable.clone().into(),
    }
}

/// Makes the driver start the statement again.
fn retry() -> RequestError {
    Unavailable::Store { reason: "the catalog is being changed by another statement".to_owned() }.into()
}

impl Runner {
    /// `artifacts` stores the executable of the jobs that statements start.
    pub fn new(artifacts: ArtifactHandle, config: &Configuration) -> Self {
        Self {
            artifacts,
            plans: Semaphore::new(PLANS_MAX),
            restricted_plans: Semaphore::new(1),
            first_job: OnceLock::new(),
            plan_timeout: config.get(&options::JOBMANAGER_PLAN_TIMEOUT),
            memory_max: config.get(&options::SQL_GATEWAY_PLANNER_MEMORY_MAX).0,
        }
    }

    async fn run(
        &self,
        dispatcher: &dyn DispatcherGateway,
        task: Task<'_>,
    ) -> Result<(SessionState, Started), RequestError> {
        let (statement, state) = (task.statement.clone(), task.state.clone());
        let catalog = dispatcher.request(request::Catalog).await?;
        let catalog = if statement.restriction.is_some() { catalog.masked() } else { catalog };
        let (mut state, planned) = self.plan(&Input { statement, state, catalog, memory_max: self.memory_max }).await?;
        wait_for_rollouts(dispatcher, &planned.effect).await?;
        (task.check_cancelled)()?;
        let query_job = matches!(planned.effect, Effect::Query { .. }).then(task.admit_query).transpose()?;
        let operation = Operation { runner: self, dispatcher, task, query_job, warnings: Mutex::default() };
        let executor =
            StatementExecutor { frontend: &operation, request: operation.task.request, format: Format::Table };
        let started = executor.execute(planned).await.map_err(|error| match error {
            ExecuteError::Outdated => retry(),
            ExecuteError::Request(error) => request_error(error),
            ExecuteError::Command(failure) => refused(failure.reason()),
        })?;
        state.warnings = operation.warnings.into_inner().unwrap_or_else(PoisonError::into_inner);
        let started = match started {
            Started::Finished(output) => Started::Finished(with_warnings(output, std::mem::take(&mut state.warnings))),
            unfinished => unfinished,
        };
        Ok((state, started))
    }

    async fn plan(&self, input: &Input) -> Result<Planned, RequestError> {
        let _restricted = match input.statement.restriction {
            Some(_) => Some(self.restricted_plans.acquire().await),
            None => None,
        };
        let _permit = self.plans.acquire().await;
        let exchange =
            async { run_child(Command::new(executable()).arg(ROLE).env_clear(), serde_json::to_vec(input)?).await };
        let ended = timeout(self.plan_timeout, exchange).await;
        let ended = ended.map_err(|_| {
            refused(
                "the statement was not planned within jobmanager.plan-timeout; raise \
            that option",
            )
        })?;
        let ended = ended.map_err(|error| refused(format!("cannot run the SQL planner process: {error}")))?;
        let planned: Result<Planned, String> = serde_json::from_slice(&ended.stdout)
            .map_err(|_| refused(format!("the SQL planner process has failed ({})", ended.status)))?;
        planned.map_err(refused)
    }
}

/// One statement of a session.
struct Operation<'a> {
    runner: &'a Runner,
    dispatcher: &'a dyn DispatcherGateway,
    task: Task<'a>,
    /// The id for the job of a `SELECT`.
    query_job: Option<JobId>,
    warnings: Mutex<Vec<String>>,
}

impl Frontend for Operation<'_> {
    fn warn(&self, line: String) {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).push(line);
    }

    fn dispatcher(&self) -> BoxFuture<'_, Result<&dyn DispatcherGateway>> {
        boxed(async { Ok(self.dispatcher) })
    }

    fn prepare(&self, request: PlanRequest) -> BoxFuture<'_, Result<Arc<Prepared>>> {
        let Runner { plans, first_job, plan_timeout, .. } = self.runner;
        boxed(async move {
            let _permit = plans.acquire().await;
            let path = executable();
            let prepared = match first_job.get().filter(|first| first.artifact.path() == path) {
                Some(first) => first.with_request(request, *plan_timeout).await,
                None => Prepared::by_server(&path, request, *plan_timeout).await,
            };
            let prepared = Arc::new(prepared.map_err(|error| refused(error_chain(&error)))?);
            first_job.get_or_init(|| Arc::clone(&prepared));
            Ok(prepared)
        })
    }

    fn upload<'a>(&'a self, prepared: &'a Prepared) -> BoxFuture<'a, Result<()>> {
        boxed(async { Ok(prepared.artifact.store(&self.runner.artifacts).await.map_err(request_error)?) })
    }

    fn submit(&self, prepared: Arc<Prepared>, restore: Option<RestoreSettings>) -> BoxFuture<'_, Result<JobId>> {
        let (mut job, mut is_uploaded) = (prepared.submission(self.task.request, self.query_job, restore), false);
        // A statement that is cancelled while it is planned must not submit its job.
        let prepare = move |request| async move {
            let prepared = self.prepare(request).await?;
            (self.task.check_cancelled)()?;
            Ok::<_, ExecuteError>(prepared)
        };
        boxed(async move {
            loop {
                (self.task.check_cancelled)()?;
                match submit_for_state(self.dispatcher, &mut job, prepare).await? {
                    Err(SubmitJobError::UnknownArtifact { .. }) if !is_uploaded => {
                        self.upload(&prepared).await?;
                        is_uploaded = true;
                    }
                    submitted => return Ok(submitted.map_err(request_error)?),
                }
            }
        })
    }

    fn stop_job(&self, StopJob { job, savepoint, drain, directory }: StopJob) -> BoxFuture<'_, Result<Started>> {
        boxed(async move {
            // After a failover, a name could stand for another job.
            let job = job.parse().map_err(|_| refused("STOP JOB needs the job's id, which SHOW JOBS lists"))?;
            let request = self.task.request;
            if !savepoint {
                self.dispatcher.cancel_job(job, request).await.map_err(request_error)?;
                await_final_commit(self.dispatcher, job).await.into_iter().for_each(|line| self.warn(line));
                return Ok(Started::Finished(Output::default()));
            }
            let stop = TakeSnapshot { job, request, kind: SnapshotKind::Suspend { drain }, directory };
            self.dispatcher.request_snapshot(stop).await.map_err(request_error)?;
            Ok(Started::Waiting(Wait::Savepoint(job, request)))
        })
    }

    fn check_change(&self, busy_for: Option<Duration>) -> Result<()> {
        (self.task.check_cancelled)()?;
        if busy_for > Some(BUSY_WAIT) { Err(retry().into()) } else { Ok(()) }
    }
}

/// Saves planning jobs for tables that the leader would report as busy.
async fn wait_for_rollouts(dispatcher: &dyn DispatcherGateway, effect: &Effect) -> Result<(), RequestError> {
    let tables = match effect {
        Effect::Materialize { table, .. } => std::slice::from_ref(table),
        Effect::Rebuild { tables, .. } => tables,
        _ => return Ok(()),
    };
    let names = Vec::from_iter(tables.iter().map(|(entry, _)| entry.name.to_string()));
    let (deadline, mut result) = (Instant::now() + BUSY_WAIT, Ok(()));
    while Instant::now() < deadline
        && dispatcher.deployments().await?.iter().any(|it| it.phase.is_some() && names.contains(&it.name))
    {
        result = Err(retry());
        sleep(BUSY_INTERVAL).await;
    }
    result
}

/// Flink's API has no place for warnings but the result. Clients expect a single row from `INSERT` and from `EXPLAIN`.
fn with_warnings(mut output: Output, warnings: Vec<String>) -> Output {
    match output.rows.as_mut_slice() {
        _ if warnings.is_empty() => {}
        [row] if output.job.is_some() => {
            output.columns.push("warnings".to_owned());
            row.push(warnings.join("\n"));
        }
        [plan] => *plan = vec![[plan.clone(), warnings].concat().join("\n")],
        _ => output = Output::column(TEXT_COLUMN, warnings),
    }
    output
}

async fn poll(
    dispatcher: &dyn DispatcherGateway,
    state: &SessionState,
    wait: &Wait,
) -> Result<Option<Output>, RequestError> {
    let unlisted = || refused("the job is no longer known to the cluster");
    match wait {
        Wait::Change(outcome, warnings) => {
            let lines = report(dispatcher, outcome).await?;
            Ok(lines.map(|lines| with_warnings(Output::default(), [lines, warnings.clone()].concat())))
        }
        &Wait::Job(job) => {
            let summary = dispatcher.ask(query::Job(job)).await?.ok_or_else(unlisted)?.summary;
            match summary.status {
                JobStatus::Finished => Ok(Some(with_warnings(Output::of_job(job), state.warnings.clone()))),
                JobStatus::Failed => Err(refused(format!("job {job} has failed: {}", summary.failure))),
                JobStatus::Canceled => Err(refused(format!("job {job} was cancelled"))),
                _ => Ok(None),
            }
        }
        &Wait::Savepoint(job, request) => {
            match dispatcher.ask(query::Snapshot(job, request)).await?.ok_or_else(unlisted)?.status {
                SnapshotStatus::InProgress(_) => Ok(None),
                SnapshotStatus::Completed { location, .. } => {
                    Ok(Some(Output::column("savepoint path", vec![location])))
                }
                SnapshotStatus::Failed { reason } => Err(refused(format!("the savepoint has failed: {reason}"))),
            }
        }
    }
}

impl StatementRunner for Runner {
    fn start<'a>(
        &'a self,
        dispatcher: &'a dyn DispatcherGateway,
        task: Task<'a>,
    ) -> BoxFuture<'a, Result<(SessionState, Started), RequestError>> {
        boxed(self.run(dispatcher, task))
    }

    fn poll<'a>(
        &'a self,
        dispatcher: &'a dyn DispatcherGateway,
        state: &'a SessionState,
        wait: &'a Wait,
    ) -> BoxFuture<'a, Result<Option<Output>, RequestError>> {
        boxed(poll(dispatcher, state, wait))
    }

    fn replication_slots(
        &self,
        (artifact, job): SubmittedJob,
        dropped: Vec<ReplicationSlot>,
    ) -> BoxFuture<'_, Result<Vec<ReplicationSlot>, RequestError>> {
        boxed(async move {
            if job.job.as_deref() != Some(JOB) {
                return Err(refused("the cluster knows the database's password only for SQL jobs"));
            }
            // The leader may have no replica, as when its disk is nearly full.
            let local = self.artifacts.local_path(artifact);
            let copy =
                if local.exists() { None } else { Some(self.artifacts.download(artifact).await.map_err(refused)?) };
            let input = serde_json::to_vec(&(job, copy.as_deref().unwrap_or(&local), dropped)).map_err(refused)?;
            let ended = timeout(self.plan_timeout, run_child(Command::new(executable()).arg(slots::ROLE), input)).await;
            let ended = ended.map_err(|_| refused("the database has not answered in time"))?.map_err(refused)?;
            let slots: Result<_, String> = serde_json::from_slice(&ended.stdout).map_err(|_| {
                refused(format!("the process that connects to the database has failed ({})", ended.status))
            })?;
            slots.map_err(refused)
        })
    }
}
