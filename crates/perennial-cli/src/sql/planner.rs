//! The child process that plans one statement of the SQL gateway, so that no statement can crash or stall a JobManager.
//!
//! It reads an [`Input`] and writes a result with [`Planned`], both as JSON. Parent and child are the same executable.

use std::collections::BTreeMap;
use std::io::{Write, stdin, stdout};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use perennial_commands::sql::JOB;
use perennial_jobmanager::sql::SessionState;
use perennial_rpc::dispatcher::sql::{Output, Statement};
use perennial_sql::connect::{Offline, Registry};
use perennial_sql::{describe_connector, gateway, job};
use perennial_sql_planner::session::Rows;
use perennial_sql_planner::session::options::DML_SYNC;
use perennial_sql_planner::table::Connectors;
use perennial_sql_planner::{Action, Job, Session, Span, SqlError, script};
use perennial_types::config::options::{SAVEPOINT_DIR, SQL_GATEWAY_PLANNER_MEMORY_MAX};
use perennial_types::sql_catalog::{Catalog, Change, Entry, Name};
use perennial_types::{ByteSize, Configuration, PlanRequest};
use serde::{Deserialize, Serialize};

/// The only argument of the process.
pub(crate) const ROLE: &str = "plan-sql-statement";

/// What errors call the text. The web UI finds their position by this name.
const SOURCE: &str = "<statement>";

/// How often the process measures its memory. Planning allocates a few megabytes in this time.
const MEMORY_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Serialize, Deserialize)]
pub(super) struct Input {
    pub(super) statement: Statement,
    pub(super) state: SessionState,
    pub(super) catalog: Catalog,
    /// In bytes.
    pub(super) memory_max: u64,
}

/// The session after the statement, and what remains to be done.
pub(super) type Planned = (SessionState, Effect);

#[derive(Serialize, Deserialize)]
pub(super) enum Effect {
    Output(Output),
    ShowJobs,
    ShowMaterializedTables(Vec<Name>),
    Query { request: PlanRequest, columns: String },
    Insert { request: PlanRequest, waits: bool },
    Change { change: Change, warnings: Vec<String> },
    Materialize { entry: Box<Entry>, request: PlanRequest, warnings: Vec<String> },
    Rebuild { tables: Vec<(Box<Entry>, PlanRequest)>, is_forced: bool, warnings: Vec<String> },
    CancelJob(String),
    StopJob { job: String, drain: bool, directory: Option<String> },
}

pub(crate) fn run() -> ExitCode {
    let answered = serde_json::from_reader(stdin().lock()).and_then(|input: Input| {
        let (mut session, limit) = (Session::new(), input.memory_max);
        thread::Builder::new().spawn(move || limit_memory(limit)).map_err(serde_json::Error::io)?;
        answer(&plan(&mut session, input).map_err(|error| session.render(&error)))
    });
    if answered.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Writes the only answer, and ends the process.
fn answer(result: &Result<Planned, String>) -> serde_json::Result<()> {
    let mut out = stdout().lock();
    serde_json::to_writer(&mut out, result)?;
    out.flush().map_err(serde_json::Error::io)?;
    std::process::exit(0)
}

/// Refuses the statement once the process has too much memory. A limit on its address space would count what the allocator only reserves.
fn limit_memory(limit: u64) {
    let allocated = || {
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.trim().strip_suffix(" kB")?;
        Some(kib.parse::<u64>().ok()? << 10)
    };
    while let Some(bytes) = allocated() {
        if bytes > limit {
            let (limit, key) = (ByteSize(limit), SQL_GATEWAY_PLANNER_MEMORY_MAX.key);
            _ = answer(&Err(format!(
                "planning the statement takes more than {limit} of memory; simplify it, or raise {key}"
            )));
            return;
        }
        thread::sleep(MEMORY_INTERVAL);
    }
}

fn plan(session: &mut Session, Input { statement, mut state, catalog, .. }: Input) -> Result<Planned, SqlError> {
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
        session.begin_dry_run();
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
    if let Some(reason) = statement
        .restriction
        .filter(|_| !matches!(effect, Effect::Output(_) | Effect::ShowJobs | Effect::ShowMaterializedTables(_)))
    {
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
        Action::Explain(job) => text(explained(job, &action, session)),
        Action::Rows(rows) => Effect::Output(output(rows)),
        Action::DescribeConnector(name, at) => Effect::Output(output(&describe_connector(name, *at)?)),
        Action::ShowJobs => Effect::ShowJobs,
        Action::ShowMaterializedTables(names) => Effect::ShowMaterializedTables(names.clone()),
        Action::Query(job) => Effect::Query {
            request: request(job)?,
            columns: gateway::columns(job.result_columns().unwrap_or_default(), &job.plan.result_order()),
        },
        Action::Insert(job) => Effect::Insert { request: request(job)?, waits: session.options().is(DML_SYNC, "true") },
        Action::ChangeCatalog(_, change) => {
            Effect::Change { change: change.clone(), warnings: warnings(&action, session) }
        }
        Action::Materialize(_, entry, job) => {
            Effect::Materialize { entry: entry.clone(), request: request(job)?, warnings: warnings(&action, session) }
        }
        Action::Rebuild { tables, is_forced, .. } => Effect::Rebuild {
            tables: tables
                .iter()
                .map(|(entry, job)| Ok((entry.clone(), request(job)?)))
                .collect::<Result<_, SqlError>>()?,
            is_forced: *is_forced,
            warnings: warnings(&action, session),
        },
        Action::StopJob { job, savepoint: false, .. } => Effect::CancelJob(job.clone()),
        Action::StopJob { job, drain, .. } => {
            let directory = session.options().of_job().remove(SAVEPOINT_DIR.key);
            Effect::StopJob { job: job.clone(), drain: *drain, directory }
        }
    })
}

/// The gateway has no standard error, so a plan ends with its warnings.
fn explained(job: &Job, action: &Action, session: &Session) -> String {
    warnings(action, session).iter().fold(job.plan.explain(), |text, warning| format!("{text}\n{warning}"))
}

fn warnings(action: &Action, session: &Session) -> Vec<String> {
    [super::warnings::of(action, &Configuration::new()), super::warnings::of_catalog(session)].concat()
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
        if let Some((last, others)) = action.jobs().split_last() {
            plans.extend(others.iter().map(|job| job.plan.explain()));
            plans.push(explained(last, &action, session));
        }
        match action {
            Action::Materialize(_, entry, _) | Action::ChangeCatalog(_, Change::Put(entry)) => {
                catalog.set(&entry.name.clone(), Some(*entry));
            }
            Action::Rebuild { tables, .. } => {
                for (entry, _) in tables {
                    catalog.set(&entry.name.clone(), Some(*entry));
                }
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
