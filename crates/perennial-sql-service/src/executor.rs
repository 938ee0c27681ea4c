//! Carries out a planned statement, for the shell and for the SQL gateway. Each of them is a [`Frontend`], and shows the result.

use std::sync::Arc;
use std::time::Duration;

use perennial_base::BoxFuture;
use perennial_client::{ApplyDeployment, PlannedRestore, Prepared, request_for_state};
use perennial_commands::Failure;
use perennial_commands::args::Format;
use perennial_jobmanager::sql::{Started, Wait};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::sql::{CatalogChange, CatalogOutcome, Output};
use perennial_rpc::dispatcher::{DispatcherGateway, RequestError};
use perennial_types::config::options::CHECKPOINTING_INTERVAL;
use perennial_types::sql_catalog::Change;
use perennial_types::{Configuration, JobId, PlanRequest, RequestId, RestoreSettings, WarningKind};
use tokio::time::{Instant, sleep};

use crate::catalog::{Dropping, job_rows, table_rows, table_spec};
use crate::statement::{Effect, PlannedStatement, StopJob, Table, output, restore_of};
use crate::with_options;

/// How often a change of the catalog is sent again while an earlier one is rolled out.
pub(crate) const BUSY_INTERVAL: Duration = Duration::from_millis(200);

const NO_CHECKPOINTS: &str = "execution.checkpointing.interval is 0, so the job cannot resume after a failure, and \
    files and transactions are committed only when its input ends";

/// Why a statement has not started.
pub enum ExecuteError {
    /// The catalog has changed, so the statement has to be planned again.
    Outdated,
    /// The leader has refused a request, or is unavailable.
    Request(RequestError),
    /// An error of the command line's code, with an exit code and a hint.
    Command(Failure),
}

impl From<RequestError> for ExecuteError {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}

impl From<Failure> for ExecuteError {
    fn from(failure: Failure) -> Self {
        Self::Command(failure)
    }
}

/// The result of a step of a statement.
pub type Result<T, E = ExecuteError> = std::result::Result<T, E>;

/// What differs between the shell, which is a client with a terminal, and the gateway, which runs on the leader.
pub trait Frontend: Sync {
    /// Passes a line to the user.
    fn warn(&self, line: String);

    /// The connection to the leader.
    fn dispatcher(&self) -> BoxFuture<'_, Result<&dyn DispatcherGateway>>;

    /// Plans a job of this executable.
    fn prepare(&self, request: PlanRequest) -> BoxFuture<'_, Result<Arc<Prepared>>>;

    /// Stores the job's artifact in the cluster.
    fn upload<'a>(&'a self, prepared: &'a Prepared) -> BoxFuture<'a, Result<()>>;

    /// Submits the job, and uploads its artifact if the cluster lacks it.
    fn submit(&self, prepared: Arc<Prepared>, restore: Option<RestoreSettings>) -> BoxFuture<'_, Result<JobId>>;

    /// Carries out `STOP JOB`.
    fn stop_job(&self, stop: StopJob) -> BoxFuture<'_, Result<Started>>;

    /// Refuses if a change of the catalog must not be sent. `busy_for` is how long it has waited for an earlier change.
    fn check_change(&self, busy_for: Option<Duration>) -> Result<()>;
}

/// Carries out one statement.
pub struct StatementExecutor<'a> {
    /// The shell or the gateway.
    pub frontend: &'a dyn Frontend,
    /// The id of a change of the catalog, so that its repetition changes nothing.
    pub request: RequestId,
    /// Decides how `SHOW JOBS` writes dates.
    pub format: Format,
}

impl StatementExecutor<'_> {
    /// Returns once the cluster has accepted the statement.
    ///
    /// The warnings about a change of the catalog hold only if it is rolled out, so they are part of its [`Wait::Change`].
    pub async fn execute(&self, mut statement: PlannedStatement) -> Result<Started> {
        let frontend = self.frontend;
        if !statement.changes_catalog() {
            statement.warnings.drain(..).for_each(|line| frontend.warn(line));
        }
        let PlannedStatement { effect, mut warnings } = statement;
        Ok(match effect {
            Effect::Output(output) => Started::Finished(output),
            Effect::ShowJobs => Started::Finished(output(&job_rows(frontend.dispatcher().await?, self.format).await?)),
            Effect::ShowMaterializedTables(names) => {
                Started::Finished(output(&table_rows(frontend.dispatcher().await?, &names).await?))
            }
            Effect::Query { request, columns } => {
                frontend.submit(frontend.prepare(request).await?, None).await?;
                Started::Query(columns)
            }
            Effect::Insert { request, waits } => {
                let job = self.insert(request).await?;
                if waits { Started::Waiting(Wait::Job(job)) } else { Started::Finished(Output::of_job(job)) }
            }
            Effect::StopJob(stop) => frontend.stop_job(stop).await?,
            Effect::ChangeCatalog { version, change } => {
                let dispatcher = frontend.dispatcher().await?;
                let dropping = Dropping::of(dispatcher, &change).await?;
                let outcome = self.change_catalog(version, change, None).await?;
                if let Some(dropping) = dropping {
                    warnings.extend(dropping.warnings(dispatcher).await.iter().map(ToString::to_string));
                }
                Started::Waiting(Wait::Change(outcome, warnings))
            }
            Effect::Materialize { version, table } => {
                Started::Waiting(Wait::Change(self.materialize(version, table).await?, warnings))
            }
            Effect::Rebuild { version, tables, is_forced } => {
                let (mut specs, mut last) = (Vec::new(), None);
                for (entry, request) in tables {
                    let prepared = last.insert(frontend.prepare(request).await?);
                    specs.push(*table_spec(entry, prepared)?);
                }
                let change = Change::Rebuild { specs, is_forced };
                Started::Waiting(Wait::Change(self.change_catalog(version, change, last.as_deref()).await?, warnings))
            }
        })
    }

    async fn insert(&self, request: PlanRequest) -> Result<JobId> {
        let (frontend, config) = (self.frontend, with_options(Configuration::new(), &request.config));
        if config.is_set(&CHECKPOINTING_INTERVAL) && config.checkpointing_interval().is_none() {
            frontend.warn(WarningKind::Delay.warning(NO_CHECKPOINTS).to_string());
        }
        let prepared = frontend.prepare(request).await?;
        frontend.submit(prepared, restore_of(&config)?).await
    }

    /// Plans the job again for as long as the leader refuses it because the table's state needs an older plan.
    async fn materialize(&self, version: u64, (entry, mut request): Table) -> Result<CatalogOutcome> {
        loop {
            let prepared = self.frontend.prepare(request).await?;
            let spec = table_spec(entry.clone(), &prepared)?;
            let response = self.change_catalog(version, Change::Materialize(spec.clone()), Some(&prepared)).await;
            let Err(ExecuteError::Request(RequestError::Refused { .. })) = &response else { return response };
            let planned = PlannedRestore::Deployment(Box::new(ApplyDeployment::new(entry.name.to_string(), *spec)));
            let older = request_for_state(self.frontend.dispatcher().await?, planned, &prepared.request).await;
            let Some(older) = older.map_err(RequestError::from)? else { return response };
            request = older;
        }
    }

    /// `job` has the artifact of a change that deploys one.
    async fn change_catalog(&self, version: u64, change: Change, mut job: Option<&Prepared>) -> Result<CatalogOutcome> {
        let change = CatalogChange { request: self.request, version, change };
        let (mut busy_since, mut busy_for) = (None, None);
        loop {
            self.frontend.check_change(busy_for.take())?;
            match self.frontend.dispatcher().await?.request(request::ChangeCatalog(change.clone())).await? {
                CatalogOutcome::Outdated => return Err(ExecuteError::Outdated),
                CatalogOutcome::UnknownArtifact if let Some(job) = job.take() => self.frontend.upload(job).await?,
                CatalogOutcome::Busy => {
                    sleep(BUSY_INTERVAL).await;
                    let now = Instant::now();
                    busy_for = Some(now - *busy_since.get_or_insert(now));
                }
                outcome => return Ok(outcome),
            }
        }
    }
}
