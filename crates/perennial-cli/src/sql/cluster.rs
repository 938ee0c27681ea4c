//! The statements that need a cluster.

use perennial_client::{Ask, query};
use perennial_commands::args::{Format, Global, Restore};
use perennial_commands::{Exit, Failure, output, restore_settings, settings, sql};
use perennial_sql::{Error, warnings};
use perennial_sql_planner::physical::{Operator, Source};
use perennial_sql_planner::session::Rows;
use perennial_sql_planner::{Job, Session};
use perennial_types::config::{Origin, options};
use perennial_types::{Configuration, PlanRequest, RestoreSettings};

use super::runner::print_rows;

pub(super) struct Cluster<'a> {
    session: &'a Session,
    global: &'a Global,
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
        for (key, value) in session.options().of_job() {
            config.set(&key, &value, Origin::Flag("SET".to_owned()))?;
        }
        Ok(Self { session, global, config, format })
    }

    fn request(&self, job: &Job) -> Result<PlanRequest, Failure> {
        perennial_sql::job::request(sql::JOB, job, sql::job_options(self.global, &self.config))
            .map_err(|error| Failure::new(Exit::Failed, Error::rendered(self.session, &error)))
    }

    pub(super) fn warn(&self, job: &Job) {
        let own = job.plan.steps.iter().filter_map(|step| match &step.operator {
            Operator::Source(Source { table, .. }) => table.option("scan.parallelism")?.value.trim().parse().ok(),
            _ => None,
        });
        let parallelism = own.fold(self.config.get(&options::PARALLELISM_DEFAULT).get(), u32::max);
        sql::warn(warnings(&job.plan), parallelism, &self.config);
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

    pub(super) async fn show_jobs(&self) -> Result<Exit, Failure> {
        let mut jobs = settings::client(self.global, &self.config)?.ask(query::Jobs).await?;
        jobs.sort_by_key(|job| job.start_ms);
        let date = if self.format == Format::Json { output::flink_date } else { output::date };
        let rows = jobs
            .into_iter()
            .map(|job| [job.job.to_string(), job.name, job.status.to_string(), date(job.start_ms) + " UTC"]);
        print_rows(Rows::new(["job id", "job name", "status", "start time"], rows), self.format)?;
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
