//! Carries out the statements of the SQL gateway on the leader: a [child process](super::planner) plans each, and this sends its requests.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use perennial_base::{BoxFuture, boxed};
use perennial_client::Prepared;
use perennial_commands::args::{Format, Restore};
use perennial_commands::restore_settings;
use perennial_commands::sql::JOB;
use perennial_jobmanager::ArtifactHandle;
use perennial_jobmanager::sql::{SessionState, Started, StatementRunner, SubmittedJob, Task, Wait};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::sql::{CatalogChange, CatalogOutcome, Output};
use perennial_rpc::dispatcher::{
    Ask, DispatcherGateway, MaybeUnavailable, RequestError, SnapshotStatus, SubmitJob, SubmitJobError, TakeSnapshot,
    Unavailable, query,
};
use perennial_types::config::options;
use perennial_types::sql_catalog::{Change, Name};
use perennial_types::{Configuration, JobId, JobStatus, PlanRequest, ReplicationSlot, SnapshotKind, error_chain};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::catalog::{Dropping, older_plan, refused, report, table_rows, table_spec};
use super::cluster::job_rows;
use super::planner::{Effect, Input, Planned, ROLE, output};
use super::slots;

/// Statements that are planned at a time: each is a process that may use a whole core.
const PLANS_MAX: usize = 2;

/// How long a change waits for an earlier one before the session's driver gets control back, and how often it looks.
const BUSY_WAIT: Duration = Duration::from_secs(3);
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Runner {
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
fn retry(reason: &str) -> RequestError {
    Unavailable::Store { reason: reason.to_owned() }.into()
}

impl Runner {
    pub(crate) fn new(artifacts: ArtifactHandle, config: &Configuration) -> Self {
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
        let (id, statement, state) = (task.request, task.statement.clone(), task.state.clone());
        let catalog = dispatcher.request(request::Catalog).await?;
        let version = catalog.version;
        let catalog = if statement.restriction.is_some() { catalog.masked() } else { catalog };
        let (state, effect) = self.plan(&Input { statement, state, catalog, memory_max: self.memory_max }).await?;
        (task.check_cancelled)()?;
        let change = |change: Change| CatalogChange { request: id, version, change };
        // After a failover, a name could stand for another job.
        let find = |job: String| job.parse().map_err(|_| refused("STOP JOB needs the job's id, which SHOW JOBS lists"));
        let started = match effect {
            Effect::Output(output) => Started::Finished(output),
            Effect::ShowJobs => Started::Finished(output(&job_rows(dispatcher.ask(query::Jobs).await?, Format::Table))),
            Effect::ShowMaterializedTables(names) => Started::Finished(output(&table_rows(dispatcher, &names).await?)),
            Effect::Query { request, columns } => {
                self.submit(dispatcher, &task, Some((task.admit_query)()?), request).await?;
                Started::Query(columns)
            }
            Effect::Insert { request, waits } => {
                let job = self.submit(dispatcher, &task, None, request).await?;
                if waits { Started::Waiting(Wait::Job(job)) } else { Started::Finished(Output::of_job(job)) }
            }
            Effect::Change { change: planned, mut warnings } => {
                let dropping = Dropping::of(dispatcher, &planned).await?;
                let outcome = self.change(dispatcher, &task, change(planned), None).await?;
                if let Some(dropping) = dropping {
                    warnings.extend(dropping.warnings(dispatcher).await);
                }
                Started::Waiting(Wait::Change(outcome, warnings))
            }
            Effect::Materialize { entry, mut request, warnings } => {
                wait_for_rollout(dispatcher, &entry.name).await?;
                loop {
                    let prepared = self.prepare(request).await?;
                    let change = change(Change::Materialize(table_spec(entry.clone(), &prepared)));
                    let response = self.change(dispatcher, &task, change.clone(), Some(&prepared)).await;
                    match older_plan(dispatcher, &prepared, &change.change, &response).await? {
                        Some(older) => request = older,
                        None => break Started::Waiting(Wait::Change(response?, warnings)),
                    }
                }
            }
            Effect::Rebuild { tables, is_forced, warnings } => {
                let (mut specs, mut last) = (Vec::new(), None);
                for (entry, request) in tables {
                    wait_for_rollout(dispatcher, &entry.name).await?;
                    let prepared = self.prepare(request).await?;
                    specs.push(*table_spec(entry, &prepared));
                    last = Some(prepared);
                }
                let change = change(Change::Rebuild { specs, is_forced });
                Started::Waiting(Wait::Change(self.change(dispatcher, &task, change, last.as_deref()).await?, warnings))
            }
            Effect::CancelJob(job) => {
                dispatcher.cancel_job(find(job)?, id).await.map_err(request_error)?;
                Started::Finished(Output::default())
            }
            Effect::StopJob { job, drain, directory } => {
                let job = find(job)?;
                let stop = TakeSnapshot { job, request: id, kind: SnapshotKind::Suspend { drain }, directory };
                dispatcher.request_snapshot(stop).await.map_err(request_error)?;
                Started::Waiting(Wait::Savepoint(job, id))
            }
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

    async fn prepare(&self, request: PlanRequest) -> Result<Arc<Prepared>, RequestError> {
        let _permit = self.plans.acquire().await;
        let path = executable();
        let prepared = match self.first_job.get().filter(|first| first.artifact.path() == path) {
            Some(first) => first.with_request(request, self.plan_timeout).await,
            None => Prepared::by_server(&path, request, self.plan_timeout).await,
        };
        let prepared = Arc::new(prepared.map_err(|error| refused(error_chain(&error)))?);
        self.first_job.get_or_init(|| Arc::clone(&prepared));
        Ok(prepared)
    }

    async fn upload(&self, prepared: &Prepared) -> Result<(), RequestError> {
        prepared.artifact.store(&self.artifacts).await.map_err(request_error)
    }

    async fn submit(
        &self,
        dispatcher: &dyn DispatcherGateway,
        task: &Task<'_>,
        job: Option<JobId>,
        plan: PlanRequest,
    ) -> Result<JobId, RequestError> {
        let mut config = Configuration::new();
        super::set_job_options(&mut config, &plan.config).map_err(refused)?;
        let flags = Restore { from: None, allow_non_restored: false, claim: None };
        let restore = restore_settings(&flags, &config).map_err(|failure| refused(failure.reason()))?;
        let (mut prepared, mut is_uploaded) = (self.prepare(plan).await?, false);
        loop {
            (task.check_cancelled)()?;
            let (artifact, plan, graph) =
                (prepared.artifact.digest(), prepared.request.clone(), prepared.plan.graph.clone());
            match dispatcher
                .submit_job(SubmitJob { request: task.request, job, artifact, plan, graph, restore: restore.clone() })
                .await
            {
                Err(SubmitJobError::UnknownArtifact { .. }) if !is_uploaded => {
                    self.upload(&prepared).await?;
                    is_uploaded = true;
                }
                Err(SubmitJobError::CannotRestore { reason }) => {
                    let planned = perennial_client::PlannedRestore::job(restore.as_ref(), &prepared.plan.graph);
                    let older = prepared.request_for_state(dispatcher, planned, &reason).await?;
                    prepared = self.prepare(older.ok_or_else(|| refused(reason))?).await?;
                }
                submitted => return submitted.map_err(request_error),
            }
        }
    }

    async fn change(
        &self,
        dispatcher: &dyn DispatcherGateway,
        task: &Task<'_>,
        change: CatalogChange,
        mut prepared: Option<&Prepared>,
    ) -> Result<CatalogOutcome, RequestError> {
        loop {
            (task.check_cancelled)()?;
            let outcome = dispatcher.request(request::ChangeCatalog(change.clone())).await.map_err(request_error)?;
            match (outcome, prepared.take()) {
                (CatalogOutcome::UnknownArtifact, Some(prepared)) => self.upload(prepared).await?,
                (CatalogOutcome::Outdated | CatalogOutcome::Busy, _) => {
                    return Err(retry("the catalog is being changed by another statement"));
                }
                (accepted, _) => return Ok(accepted),
            }
        }
    }
}

/// Saves planning a job for a table that the leader would report as busy.
async fn wait_for_rollout(dispatcher: &dyn DispatcherGateway, table: &Name) -> Result<(), RequestError> {
    let (deadline, mut result) = (Instant::now() + BUSY_WAIT, Ok(()));
    let name = table.to_string();
    while Instant::now() < deadline
        && dispatcher.deployments().await?.iter().any(|it| it.name == name && it.phase.is_some())
    {
        result = Err(retry("the table is being changed by another statement"));
        sleep(BUSY_INTERVAL).await;
    }
    result
}

async fn poll(dispatcher: &dyn DispatcherGateway, wait: &Wait) -> Result<Option<Output>, RequestError> {
    let unlisted = || refused("the job is no longer known to the cluster");
    match wait {
        Wait::Change(outcome, warnings) => {
            Ok(report(dispatcher, outcome).await?.map(|lines| match lines.len() + warnings.len() {
                0 => Output::default(),
                _ => Output::column("result", [lines, warnings.clone()].concat()),
            }))
        }
        &Wait::Job(job) => {
            let summary = dispatcher.ask(query::Job(job)).await?.ok_or_else(unlisted)?.summary;
            match summary.status {
                JobStatus::Finished => Ok(Some(Output::of_job(job))),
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
        wait: &'a Wait,
    ) -> BoxFuture<'a, Result<Option<Output>, RequestError>> {
        boxed(poll(dispatcher, wait))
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
            let input = serde_json::to_vec(&(job, self.artifacts.local_path(artifact), dropped)).map_err(refused)?;
            let ended = timeout(self.plan_timeout, run_child(Command::new(executable()).arg(slots::ROLE), input)).await;
            let ended = ended.map_err(|_| refused("the database has not answered in time"))?.map_err(refused)?;
            let slots: Result<_, String> = serde_json::from_slice(&ended.stdout).map_err(|_| {
                refused(format!("the process that connects to the database has failed ({})", ended.status))
            })?;
            slots.map_err(refused)
        })
    }
}
