//! A planned statement in the form that the [executor](crate::executor) takes. It is plain data, because the gateway plans in a child process.

use std::collections::BTreeMap;

use perennial_commands::args::Restore;
use perennial_commands::sql::JOB;
use perennial_commands::{Failure, restore_settings};
use perennial_rpc::dispatcher::sql::Output;
use perennial_sql::{describe_connector, gateway, job};
use perennial_sql_planner::session::Rows;
use perennial_sql_planner::session::options::DML_SYNC;
use perennial_sql_planner::{Action, Session, SqlError};
use perennial_types::config::options::SAVEPOINT_DIR;
use perennial_types::sql_catalog::{Change, Entry, Name};
use perennial_types::{Configuration, PlanRequest, RestoreSettings};
use serde::{Deserialize, Serialize};

use crate::warnings;

/// The only column of a result that is text, such as a plan.
pub const TEXT_COLUMN: &str = "result";

/// A materialized table, and the job that fills it.
pub(crate) type Table = (Box<Entry>, PlanRequest);

/// What a statement does, and its warnings.
#[derive(Serialize, Deserialize)]
pub struct PlannedStatement {
    pub(crate) effect: Effect,
    /// Each displayed as a whole line.
    pub(crate) warnings: Vec<String>,
}

/// What remains to be done for a statement. A `version` is that of the catalog which the change was planned against.
#[derive(Serialize, Deserialize)]
pub(crate) enum Effect {
    Output(Output),
    ShowJobs,
    ShowMaterializedTables(Vec<Name>),
    Query { request: PlanRequest, columns: String },
    Insert { request: PlanRequest, waits: bool },
    ChangeCatalog { version: u64, change: Change },
    Materialize { version: u64, table: Table },
    Rebuild { version: u64, tables: Vec<Table>, is_forced: bool },
    StopJob(StopJob),
}

/// The arguments of `STOP JOB`.
#[derive(Serialize, Deserialize)]
pub struct StopJob {
    /// The job's id, or in the shell also its name.
    pub job: String,
    /// Without a savepoint, the job is cancelled.
    pub savepoint: bool,
    /// Fires windows and timers before the savepoint.
    pub drain: bool,
    /// Where the savepoint goes, if not to the cluster's default.
    pub directory: Option<String>,
}

impl PlannedStatement {
    /// `config` and `job_options` have the options that the session does not set.
    pub fn new(
        action: &Action,
        session: &Session,
        config: &Configuration,
        job_options: &BTreeMap<String, String>,
    ) -> Result<Self, SqlError> {
        let request = |planned| job::request(JOB, planned, job_options.clone());
        let text = |text| Effect::Output(Output::column(TEXT_COLUMN, vec![text]));
        let effect = match *action {
            Action::Done | Action::Warn(_) | Action::Quit | Action::LoadCatalog => Effect::Output(Output::default()),
            Action::Text(ref shown) => text(shown.clone()),
            Action::Explain(ref job) => text(job.plan.explain()),
            Action::Rows(ref rows) => Effect::Output(output(rows)),
            Action::DescribeConnector(ref name, at) => Effect::Output(output(&describe_connector(name, at)?)),
            Action::ShowJobs => Effect::ShowJobs,
            Action::ShowMaterializedTables(ref names) => Effect::ShowMaterializedTables(names.clone()),
            Action::Query(ref job) => {
                let columns = gateway::columns(job);
                // The warnings are about jobs that run for long. `EXPLAIN` shows those of a `SELECT`.
                return Ok(Self { effect: Effect::Query { request: request(job)?, columns }, warnings: Vec::new() });
            }
            Action::Insert(ref job) => {
                Effect::Insert { request: request(job)?, waits: session.options().is(DML_SYNC, "true") }
            }
            Action::ChangeCatalog(version, ref change) => Effect::ChangeCatalog { version, change: change.clone() },
            Action::Materialize(version, ref entry, ref job) => {
                Effect::Materialize { version, table: (entry.clone(), request(job)?) }
            }
            Action::Rebuild { version, ref tables, is_forced } => {
                let tables = tables.iter().map(|(entry, job)| Ok((entry.clone(), request(job)?)));
                Effect::Rebuild { version, tables: tables.collect::<Result<_, SqlError>>()?, is_forced }
            }
            Action::StopJob { ref job, savepoint, drain } => {
                let directory = session.options().of_job().remove(SAVEPOINT_DIR.key).or(config.get(&SAVEPOINT_DIR));
                Effect::StopJob(StopJob { job: job.clone(), savepoint, drain, directory })
            }
        };
        Ok(Self { effect, warnings: warnings::of(action, session, config).iter().map(ToString::to_string).collect() })
    }

    /// Whether the statement changes the cluster's catalog.
    pub fn changes_catalog(&self) -> bool {
        matches!(self.effect, Effect::ChangeCatalog { .. } | Effect::Materialize { .. } | Effect::Rebuild { .. })
    }
}

/// The savepoint that a job's options name.
pub fn restore_of(config: &Configuration) -> Result<Option<RestoreSettings>, Failure> {
    let flags = Restore { from: None, allow_non_restored: false, claim: None };
    restore_settings(&flags, config)
}

pub(crate) fn output(Rows { columns, rows }: &Rows) -> Output {
    let rows =
        rows.iter().map(|row| row.values.iter().map(|value| value.as_str().unwrap_or_default().to_owned()).collect());
    Output { columns: columns.iter().map(|column| column.name.clone()).collect(), rows: rows.collect(), job: None }
}
