//! The shell's [`Frontend`]: it reaches the cluster as a client, prints results to standard output, and warnings to standard error.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::anyhow;
use perennial_base::{BoxFuture, boxed};
use perennial_client::{Client, Prepared, Unavailable};
use perennial_commands::args::{Format, Global, Sql};
use perennial_commands::{Exit, Failure, output, settings, sql};
use perennial_jobmanager::sql::{Started, Wait};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::sql::Output;
use perennial_rpc::dispatcher::{DispatcherGateway, RequestError};
use perennial_sql_service::catalog::report;
use perennial_sql_service::executor::{ExecuteError, Frontend, Result, StatementExecutor};
use perennial_sql_service::statement::{PlannedStatement, StopJob};
use perennial_types::sql_catalog::Catalog;
use perennial_types::{Configuration, JobId, PlanRequest, RequestId, RestoreSettings};
use tokio::time::sleep;

use super::runner::{Flow, print_output};

/// How often the leader is asked about a rollout.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a change waits for an earlier one, each of whose phases may take five minutes.
const BUSY_TIMEOUT: Duration = Duration::from_secs(900);

/// The cluster as one statement sees it.
pub(super) struct Cluster<'a> {
    pub(super) arguments: &'a Sql,
    pub(super) global: &'a Global,
    /// With what the session has set.
    pub(super) config: Configuration,
    /// Most statements need none.
    pub(super) client: OnceLock<Client>,
}

impl Cluster<'_> {
    /// Carries out a statement, waits for its result, and prints that.
    pub(super) async fn execute(&self, statement: PlannedStatement) -> Result<Flow, Failure> {
        let format = self.arguments.output;
        let executor = StatementExecutor { frontend: self, request: RequestId::random(), format };
        let started = match executor.execute(statement).await {
            Ok(started) => started,
            Err(ExecuteError::Outdated) => return Ok(Flow::Repeat),
            Err(ExecuteError::Request(error)) => return Err(failure(error)),
            Err(ExecuteError::Command(failure)) => return Err(failure),
        };
        match started {
            Started::Finished(Output { job: Some(job), .. }) => self.follow(job, self.arguments.wait).await,
            Started::Finished(output) => print_output(output, format),
            Started::Waiting(Wait::Job(job)) => self.follow(job, true).await,
            // The leader times out each phase of the rollout.
            Started::Waiting(Wait::Change(outcome, warnings)) => loop {
                let reported = report(self.client().await?, &outcome).await.map_err(failure);
                let reported = reported.map_err(|it| if it.is_unavailable() { it } else { it.with_exit(Exit::Failed) });
                if let Some(lines) = reported? {
                    lines.iter().chain(&warnings).for_each(|line| eprintln!("{line}"));
                    return Ok(Flow::Continue);
                }
                sleep(POLL_INTERVAL).await;
            },
            // The shell runs its queries itself, and `stop_job` has waited for its savepoint.
            Started::Query(_) | Started::Waiting(Wait::Savepoint(..)) => Ok(Flow::Continue),
        }
    }

    async fn follow(&self, job: JobId, waits: bool) -> Result<Flow, Failure> {
        match self.arguments.output {
            Format::Json => output::line(serde_json::json!({ "job": job }))?,
            _ => output::line(format_args!("Job has been submitted with JobID {job}"))?,
        }
        let client = self.client().await?;
        Ok(Flow::from(if waits { sql::wait(client, job).await? } else { sql::detach(client, job).await? }))
    }

    async fn client(&self) -> Result<&Client, Failure> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = settings::client(self.global, &self.config).await?;
        Ok(self.client.get_or_init(|| client))
    }
}

impl Frontend for Cluster<'_> {
    fn warn(&self, line: String) {
        eprintln!("{line}");
    }

    fn dispatcher(&self) -> BoxFuture<'_, Result<&dyn DispatcherGateway>> {
        boxed(async { Ok(self.client().await? as &dyn DispatcherGateway) })
    }

    fn prepare(&self, request: PlanRequest) -> BoxFuture<'_, Result<Arc<Prepared>>> {
        boxed(async { Ok(Arc::new(sql::prepare(self.client().await?, request, &self.config).await?)) })
    }

    fn upload<'a>(&'a self, prepared: &'a Prepared) -> BoxFuture<'a, Result<()>> {
        boxed(async { Ok(self.client().await?.upload_for_job(&prepared.artifact).await.map_err(Failure::from)?) })
    }

    fn submit(&self, prepared: Arc<Prepared>, restore: Option<RestoreSettings>) -> BoxFuture<'_, Result<JobId>> {
        boxed(
            async move { Ok(sql::submit(self.client().await?, &prepared, restore, self.global, &self.config).await?) },
        )
    }

    /// Scripts read the same output as from `perennial stop`.
    fn stop_job(&self, StopJob { job, savepoint, drain, directory }: StopJob) -> BoxFuture<'_, Result<Started>> {
        boxed(async move {
            if savepoint {
                sql::stop(job, drain, directory, self.arguments.output, self.global, &self.config).await?;
            } else {
                sql::cancel(self.client().await?, job).await?;
            }
            Ok(Started::Finished(Output::default()))
        })
    }

    fn check_change(&self, busy_for: Option<Duration>) -> Result<()> {
        if busy_for == Some(Duration::ZERO) {
            eprintln!("waiting for another change of the materialized table to finish");
        }
        if busy_for > Some(BUSY_TIMEOUT) {
            return Err(Failure::from(anyhow!("the catalog change was not accepted; try again")).into());
        }
        Ok(())
    }
}

/// The catalog `cluster`. A viewer gets it without its secrets.
pub(super) async fn catalog(client: &Client) -> Result<Catalog, Failure> {
    let catalog = match client.request(request::Catalog).await {
        Err(RequestError::Unavailable(Unavailable::Denied { .. })) => client.request(request::MaskedCatalog).await,
        read => read,
    };
    catalog.map_err(failure)
}

fn failure(error: RequestError) -> Failure {
    match error {
        RequestError::Unavailable(error) => error.into(),
        error => Failure::new(Exit::Refused, error),
    }
}
