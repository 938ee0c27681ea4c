//! The statements that need a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use perennial_client::{Ask, Client, JobSummary, Prepared, Unavailable, query};
use perennial_commands::args::{Format, Global, Restore};
use perennial_commands::{Exit, Failure, output, restore_settings, settings, sql};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::sql::{CatalogChange, CatalogOutcome};
use perennial_rpc::dispatcher::{ErrorCode, RequestError};
use perennial_sql::Error;
use perennial_sql_planner::session::Rows;
use perennial_sql_planner::{Job, Session};
use perennial_types::config::options;
use perennial_types::sql_catalog::{Catalog, Change, Entry, Name};
use perennial_types::{Configuration, PlanRequest, RequestId, RestoreSettings};
use tokio::time::{Instant, sleep};

use super::catalog::{Dropping, older_plan, report, table_rows, table_spec};
use super::runner::print_rows;
use super::warnings;

/// How often the leader is asked about a rollout.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a change waits for an earlier one, each of whose phases may take five minutes.
const BUSY_TIMEOUT: Duration = Duration::from_secs(900);

/// A change of the catalog as the planner gives it.
pub(super) enum Planned<'a> {
    Change(Change),
    Materialize(Box<Entry>, &'a Job),
    Rebuild { tables: &'a [(Box<Entry>, Job)], is_forced: bool },
}

pub(super) struct Cluster<'a> {
    session: &'a Session,
    global: &'a Global,
    /// The job options of the command line and the configuration. A planned job has those of the session.
    job_options: BTreeMap<String, String>,
    /// With what the session has set.
    config: Configuration,
    format: Format,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(
        session: &'a Session,
        global: &'a Global,
        mut config: Configuration,
        format: Format,
    ) -> anyhow::Result<Self> {
        let job_options = sql::job_options(global, &config);
        super::set_job_options(&mut config, &session.options().of_job())?;
        Ok(Self { session, global, job_options, config, format })
    }

    fn request(&self, job: &Job) -> Result<PlanRequest, Failure> {
        perennial_sql::job::request(sql::JOB, job, self.job_options.clone())
            .map_err(|error| Failure::new(Exit::Failed, Error::rendered(self.session, &error)))
    }

    pub(super) fn restore(&self) -> Result<Option<RestoreSettings>, Failure> {
        restore_settings(&Restore { from: None, allow_non_restored: false, claim: None }, &self.config)
    }

    pub(super) async fn insert(&self, job: &Job, waits: bool) -> Result<Exit, Failure> {
        if self.config.is_set(&options::CHECKPOINTING_INTERVAL) && self.config.checkpointing_interval().is_none() {
            eprintln!(
                "warning: execution.checkpointing.interval is 0, so the job cannot recover its state, and files and \
                 transactions are committed only when its input ends"
            );
        }
        let id = sql::submit(self.request(job)?, self.restore()?, self.global, &self.config).await?;
        match self.format {
            Format::Json => output::line(serde_json::json!({ "job": id }))?,
            _ => output::line(format_args!("Job has been submitted with JobID {id}"))?,
        }
        if waits {
            sql::wait(id, self.global, &self.config).await
        } else {
            sql::detach(id, self.global, &self.config).await
        }
    }

    /// Shows what an `INSERT` would restore, if the session has a savepoint.
    pub(super) async fn check_savepoint(&self, job: &Job) -> Result<Exit, Failure> {
        let Some(restore) = self.restore()?.filter(|_| job.result_columns().is_none()) else { return Ok(Exit::Done) };
        sql::check_savepoint(self.request(job)?, restore, self.format, self.global, &self.config).await
    }

    /// The catalog `cluster`. A viewer gets it without its secrets.
    pub(super) async fn catalog(&self, client: &Client) -> Result<Catalog, Failure> {
        let catalog = match client.request(request::Catalog).await {
            Err(RequestError::Unavailable(Unavailable::Denied { .. })) => client.request(request::MaskedCatalog).await,
            read => read,
        };
        catalog.map_err(failure)
    }

    async fn plan_table(&self, entry: Box<Entry>, request: PlanRequest) -> Result<(Change, Prepared), Failure> {
        let prepared = sql::prepare(request, &self.config).await?;
        let mut spec = table_spec(entry, &prepared);
        if let Some(restore) = self.restore()? {
            (spec.initial_savepoint, spec.allow_non_restored_state) = (Some(restore.path), restore.allow_non_restored);
        }
        Ok((Change::Materialize(spec), prepared))
    }

    /// Applies a change and waits for its rollout. Returns false if the statement has to be planned again.
    pub(super) async fn change_catalog(
        &self,
        client: &Client,
        version: u64,
        planned: Planned<'_>,
    ) -> Result<bool, Failure> {
        let (change, mut table) = match planned {
            Planned::Change(change) => (change, None),
            Planned::Materialize(entry, job) => {
                let (change, prepared) = self.plan_table(entry.clone(), self.request(job)?).await?;
                (change, Some((entry, prepared)))
            }
            Planned::Rebuild { tables, is_forced } => {
                let (mut specs, mut last) = (Vec::new(), None::<(Box<Entry>, Prepared)>);
                for (entry, job) in tables {
                    let prepared = match &last {
                        // The executable is hashed only once.
                        Some((_, last)) => {
                            last.with_request(self.request(job)?, self.config.get(&options::JOBMANAGER_PLAN_TIMEOUT))
                                .await?
                        }
                        None => sql::prepare(self.request(job)?, &self.config).await?,
                    };
                    specs.push(*table_spec(entry.clone(), &prepared));
                    last = Some((entry.clone(), prepared));
                }
                (Change::Rebuild { specs, is_forced }, last)
            }
        };
        let dropping = Dropping::of(client, &change).await.map_err(failure)?;
        let mut change = CatalogChange { request: RequestId::random(), version, change };
        let (mut busy_since, mut is_uploaded) = (None, false);
        let outcome = loop {
            let response = client.request(request::ChangeCatalog(change.clone())).await;
            if let Some((entry, prepared)) = &mut table
                && let Some(older) = older_plan(client, prepared, &change.change, &response).await.map_err(failure)?
            {
                (change.change, *prepared) = self.plan_table(entry.clone(), older).await?;
                continue;
            }
            match response.map_err(failure)? {
                CatalogOutcome::Outdated => return Ok(false),
                CatalogOutcome::UnknownArtifact if !is_uploaded && let Some((_, prepared)) = &table => {
                    is_uploaded = true;
                    client.upload_for_job(&prepared.artifact).await?
                }
                CatalogOutcome::Busy if busy_since.is_none() => {
                    eprintln!("waiting for another change of the materialized table to finish");
                    busy_since = Some(Instant::now());
                }
                CatalogOutcome::Busy if busy_since.is_some_and(|it| it.elapsed() < BUSY_TIMEOUT) => {
                    sleep(POLL_INTERVAL).await
                }
                outcome => break outcome,
            }
        };
        let of_rollout =
            |failure: Failure| if failure.is_unavailable() { failure } else { failure.with_exit(Exit::Failed) };
        // The leader times out each phase of the rollout.
        loop {
            if let Some(lines) = report(client, &outcome).await.map_err(failure).map_err(of_rollout)? {
                lines.iter().chain(&warnings::of_catalog(self.session)).for_each(|line| eprintln!("{line}"));
                if let Some(dropping) = dropping {
                    dropping.warnings(client).await.iter().for_each(|line| eprintln!("{line}"));
                }
                return Ok(true);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn show_jobs(&self) -> Result<Exit, Failure> {
        let jobs = settings::client(self.global, &self.config)?.ask(query::Jobs).await?;
        print_rows(job_rows(jobs, self.format), self.format)?;
        Ok(Exit::Done)
    }

    pub(super) async fn show_tables(&self, names: &[Name]) -> Result<Exit, Failure> {
        let client = settings::client(self.global, &self.config)?;
        print_rows(table_rows(&client, names).await.map_err(failure)?, self.format)?;
        Ok(Exit::Done)
    }

    pub(super) async fn stop(&self, job: String, savepoint: bool, drain: bool) -> Result<Exit, Failure> {
        if savepoint {
            sql::stop(job, drain, self.format, self.global, &self.config).await
        } else {
            sql::cancel(job, self.global, &self.config).await
        }
    }
}

fn failure(error: RequestError) -> Failure {
    match error {
        RequestError::Unavailable(error) => error.into(),
        RequestError::Refused { code: ErrorCode::Unsupported, message } => Failure::new(
            Exit::Refused,
            anyhow!("all JobManagers must be upgraded before this statement can use the catalog `cluster`: {message}"),
        ),
        error => Failure::new(Exit::Refused, error),
    }
}

/// The result of `SHOW JOBS`.
pub(super) fn job_rows(mut jobs: Vec<JobSummary>, format: Format) -> Rows {
    jobs.sort_by_key(|job| job.start_ms);
    let date = if format == Format::Json { output::flink_date } else { output::date };
    let rows = jobs
        .into_iter()
        .map(|job| [job.job.to_string(), job.name, job.status.to_string(), date(job.start_ms) + " UTC"]);
    Rows::new(["job id", "job name", "status", "start time"], rows)
}
