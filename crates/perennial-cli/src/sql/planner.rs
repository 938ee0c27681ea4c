//! The child process that plans one statement of the SQL gateway, so that no statement can crash or stall a JobManager.
//!
//! It reads an [`Input`] and writes a result with [`Planned`], both as JSON. Parent and child are the same executable.

use std::collections::BTreeMap;
use std::io::{stdin, stdout};
use std::process::ExitCode;

use perennial_commands::sql::JOB;
use perennial_jobmanager::sql::SessionState;
use perennial_rpc::dispatcher::sql::{Output, Statement};
use perennial_sql::connect::{Offline, Registry};
use perennial_sql::{describe_connector, gateway, job};
use perennial_sql_planner::session::Rows;
use perennial_sql_planner::session::options::DML_SYNC;
use perennial_sql_planner::table::Connectors;
use perennial_sql_planner::{Action, Job, Session, Span, SqlError, script};
use perennial_types::config::options::SAVEPOINT_DIR;
use perennial_types::sql_catalog::{Catalog, Change, Entry};
use perennial_types::{Configuration, PlanRequest};
use serde::{Deserialize, Serialize};

/// The only argument of the process.
pub(crate) const ROLE: &str = "plan-sql-statement";

/// What errors call the text. The web UI finds their position by this name.
const SOURCE: &str = "<statement>";

#[derive(Serialize, Deserialize)]
pub(super) struct Input {
    pub(super) statement: Statement,
    pub(super) state: SessionState,
    pub(super) catalog: Catalog,
}

/// The session after the statement, and what remains to be done.
pub(super) type Planned = (SessionState, Effect);

#[derive(Serialize, Deserialize)]
pub(super) enum Effect {
    Output(Output),
    ShowJobs,
    Query { request: PlanRequest, columns: String },
    Insert { request: PlanRequest, waits: bool },
    Change(Change),
    Materialize { entry: Box<Entry>, request: PlanRequest, warnings: Vec<String> },
    CancelJob(String),
    StopJob { job: String, drain: bool, directory: Option<String> },
}

pub(crate) fn run() -> ExitCode {
    let answered = serde_json::from_reader(stdin().lock()).and_then(|input| {
        let mut session = Session::new();
        serde_json::to_writer(stdout(), &plan(&mut session, input).map_err(|error| session.render(&error)))
    });
    if answered.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn plan(session: &mut Session, Input { statement, mut state, catalog }: Input) -> Result<Planned, SqlError> {
    for (key, value) in &state.properties {
        session.configure(key, value).map_err(|error| error.hint("open a session without this property"))?;
    }
    for (key, value) in state.options.iter().chain(&statement.options) {
        session.set(key, value)?;
    }
    session.resume(&state.objects, catalog.clone())?;
    let statements = session.load(SOURCE, &statement.text)?;
    // Only those who may run jobs may make the leader send requests.
    let connectors: &(dyn Connectors + Sync) = if statement.restriction.is_some() { &Offline } else { &Registry };
    if statement.is_dry_run {
        return Ok((state, Effect::Output(explain(session, &statements, catalog, connectors)?)));
    }
    let only = match statements.as_slice() {
        [only] if script::is_complete(&format!("{}\n;", statement.text)) => only,
        [_, second, ..] => return Err(SqlError::new(second.span, "a request can have only one statement")),
        // With these words, Flink's SQL client reads further lines.
        _ => {
            let at = statements.first().map_or(Span::default(), |first| first.span);
            return Err(SqlError::new(at, "the statement is incomplete. Encountered \"<EOF>\""));
        }
    };
    let options = |session: &Session| {
        BTreeMap::from_iter(session.options().iter().map(|(key, value)| (key.clone(), value.clone())))
    };
    let before = options(session);
    session.load_catalog(catalog)?;
    let effect = effect(session.execute(only, connectors)?, session)?;
    if let Some(reason) = statement.restriction.filter(|_| !matches!(effect, Effect::Output(_) | Effect::ShowJobs)) {
        return Err(SqlError::new(only.span, reason));
    }
    // The options of the request itself are not kept.
    let after = options(session);
    state.options.retain(|key, _| after.contains_key(key));
    state.options.extend(
        after.into_iter().filter(|(key, value)| before.get(key) != Some(value) || !statement.options.contains_key(key)),
    );
    state.objects = session.objects();
    Ok((state, effect))
}

fn effect(action: Action, session: &Session) -> Result<Effect, SqlError> {
    let request = |planned| job::request(JOB, planned, BTreeMap::new());
    let text = |text| Effect::Output(Output::column("result", vec![text]));
    Ok(match &action {
        Action::Done | Action::Warn(_) | Action::Quit | Action::LoadCatalog => Effect::Output(Output::default()),
        Action::Text(shown) => text(shown.clone()),
        Action::Explain(job) => text(explained(job, &action)),
        Action::Rows(rows) => Effect::Output(output(rows)),
        Action::DescribeConnector(name, at) => Effect::Output(output(&describe_connector(name, *at)?)),
        Action::ShowJobs => Effect::ShowJobs,
        Action::Query(job) => Effect::Query {
            request: request(job)?,
            columns: gateway::columns(job.result_columns().unwrap_or_default()),
        },
        Action::Insert(job) => Effect::Insert { request: request(job)?, waits: session.options().is(DML_SYNC, "true") },
        Action::ChangeCatalog(_, change) => Effect::Change(change.clone()),
        Action::Materialize(_, entry, job) => {
            Effect::Materialize { entry: entry.clone(), request: request(job)?, warnings: warnings(&action) }
        }
        Action::StopJob { job, savepoint: false, .. } => Effect::CancelJob(job.clone()),
        Action::StopJob { job, drain, .. } => {
            let directory = session.options().of_job().remove(SAVEPOINT_DIR.key);
            Effect::StopJob { job: job.clone(), drain: *drain, directory }
        }
    })
}

/// The gateway has no standard error, so a plan ends with its warnings.
fn explained(job: &Job, action: &Action) -> String {
    warnings(action).iter().fold(job.plan.explain(), |text, warning| format!("{text}\n{warning}"))
}

fn warnings(action: &Action) -> Vec<String> {
    super::warnings::of(action, &Configuration::new())
}

/// The plan of each job in a script, whose changes go only to this copy of the catalog.
fn explain(
    session: &mut Session,
    statements: &[script::Statement],
    mut catalog: Catalog,
    connectors: &(dyn Connectors + Sync),
) -> Result<Output, SqlError> {
    let mut plans = Vec::new();
    for statement in statements {
        session.load_catalog(catalog.clone())?;
        let action = session.execute(statement, connectors)?;
        if let Action::Query(job) | Action::Insert(job) | Action::Explain(job) | Action::Materialize(.., job) = &action
        {
            plans.push(explained(job, &action));
        }
        match action {
            Action::Materialize(_, entry, _) | Action::ChangeCatalog(_, Change::Put(entry)) => {
                catalog.set(&entry.name.clone(), Some(*entry));
            }
            Action::ChangeCatalog(_, Change::Drop(name)) => catalog.set(&name, None),
            _ => {}
        }
    }
    Ok(Output::column("result", plans))
}

pub(super) fn output(Rows { columns, rows }: &Rows) -> Output {
    let rows =
        rows.iter().map(|row| row.values.iter().map(|value| value.as_str().unwrap_or_default().to_owned()).collect());
    Output { columns: columns.iter().map(|column| column.name.clone()).collect(), rows: rows.collect(), job: None }
}
