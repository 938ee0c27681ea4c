//! The child process that plans one statement of the SQL gateway, so that no statement can crash or stall a JobManager.
//!
//! It reads an [`Input`] and writes a result with [`Planned`], both as JSON. Parent and child are the same executable.

use std::collections::BTreeMap;
use std::io::{Write, stdin, stdout};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use perennial_jobmanager::sql::SessionState;
use perennial_rpc::dispatcher::sql::{Output, Statement};
use perennial_sql::connect::{Offline, Registry};
use perennial_sql_planner::table::Connectors;
use perennial_sql_planner::{Action, Session, Span, SqlError, script};
use perennial_types::config::options::SQL_GATEWAY_PLANNER_MEMORY_MAX;
use perennial_types::sql_catalog::{Catalog, Change};
use perennial_types::{ByteSize, Configuration};
use serde::{Deserialize, Serialize};

use crate::statement::{Effect, PlannedStatement, TEXT_COLUMN};
use crate::warnings;

/// The only argument of the process.
pub const ROLE: &str = "plan-sql-statement";

/// What errors call the text. The web UI finds their position by this name.
const SOURCE: &str = "<statement>";

/// With this key in a request's options, the result of a `SELECT` ends with the fields of its `ORDER BY` that it does not select.
const SORT_COLUMNS: &str = "sql-client.append-sort-columns";

/// How often the process measures its memory. Planning allocates a few megabytes in this time.
const MEMORY_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Serialize, Deserialize)]
pub(crate) struct Input {
    pub(crate) statement: Statement,
    pub(crate) state: SessionState,
    pub(crate) catalog: Catalog,
    /// In bytes.
    pub(crate) memory_max: u64,
}

/// The session after the statement, and what remains to be done.
pub(crate) type Planned = (SessionState, PlannedStatement);

/// The `main` of the process.
pub fn run() -> ExitCode {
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

fn plan(session: &mut Session, Input { mut statement, mut state, catalog, .. }: Input) -> Result<Planned, SqlError> {
    let appends_sort_columns = statement.options.remove(SORT_COLUMNS).is_some_and(|value| value == "true");
    let misspelled = session.resume_options(&state.properties, &state.options)?;
    for (key, value) in &statement.options {
        session.set(key, value)?;
    }
    session.resume(&state.objects, catalog.clone())?;
    let statements = session.load(SOURCE, &statement.text)?;
    // Only those who may run jobs may make the leader send requests.
    let connectors: &(dyn Connectors + Sync) = if statement.restriction.is_some() { &Offline } else { &Registry };
    if statement.is_dry_run {
        session.begin_dry_run();
        let effect = Effect::Output(explain(session, &statements, catalog, connectors)?);
        return Ok((state, PlannedStatement { effect, warnings: Vec::new() }));
    }
    let only = match statements.as_slice() {
        [only] if script::is_complete(&format!("{}\n;", statement.text)) => only,
        [_, second, ..] => return Err(SqlError::new(second.span, "a request can have only one statement")),
        // With these words, Flink's SQL client reads further lines.
        _ => {
            let at = statements.first().map_or(Span::default(), |first| first.span);
            let unclosed = statements.first().and_then(script::Statement::unclosed);
            let mut error = unclosed.unwrap_or_else(|| SqlError::new(at, "the statement is incomplete"));
            error.message += ". Encountered \"<EOF>\"";
            return Err(error);
        }
    };
    let options = |session: &Session| {
        BTreeMap::from_iter(session.options().iter().map(|(key, value)| (key.clone(), value.clone())))
    };
    let before = options(session);
    session.load_catalog(catalog)?;
    let mut action = session.execute(only, connectors)?;
    if appends_sort_columns && let Action::Query(job) = &mut action {
        job.plan.append_sort_columns();
    }
    let mut planned = PlannedStatement::new(&action, session, &Configuration::new(), &BTreeMap::new())?;
    planned.warnings.extend(misspelled.iter().map(ToString::to_string));
    let only_reads = matches!(planned.effect, Effect::Output(_) | Effect::ShowJobs | Effect::ShowMaterializedTables(_));
    if let Some(reason) = statement.restriction.filter(|_| !only_reads) {
        return Err(SqlError::new(only.span, reason));
    }
    // The options of the request itself are not kept.
    let after = options(session);
    state.options.retain(|key, _| after.contains_key(key));
    state.options.extend(
        after.into_iter().filter(|(key, value)| before.get(key) != Some(value) || !statement.options.contains_key(key)),
    );
    state.objects = session.objects();
    Ok((state, planned))
}

/// A row for each job in a script, the last of a statement with its warnings. The script's changes go only to this copy of the catalog.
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
        let mut rows = Vec::from_iter(action.jobs().iter().map(|job| job.plan.explain()));
        let warnings = warnings::of(&action, session, &Configuration::new());
        let last = Vec::from_iter(rows.pop().into_iter().chain(warnings.iter().map(ToString::to_string)));
        plans.extend(rows.into_iter().chain((!last.is_empty()).then(|| last.join("\n"))));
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
    Ok(Output::column(TEXT_COLUMN, plans))
}
