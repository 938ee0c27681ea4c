//! Reads all captured tables of a job that have the same connection through one source.

use std::collections::BTreeMap;
use std::path::Path;

use perennial::{DataStream, StreamExecutionEnvironment, UserError};
use perennial_connectors::PostgresCdcSource;
use perennial_connectors::mysql::{CdcDecoder, CdcSource};
use perennial_sql_expr::Row;
use perennial_sql_planner::physical::{Operator, Plan, Source, Step};
use perennial_sql_planner::table::Table;
use perennial_sql_planner::{Span, SqlError};
use perennial_types::{PlanRequest, ReplicationSlot};

use crate::connect::{Input, Scan, registry};
use crate::operators::table_copy::TableCopy;
use crate::options::Options;
use crate::rejects::Hint;

/// A captured table whose options are valid.
pub(in crate::connect) struct Capture {
    /// Equal for tables that share a reader. `None` if it reads only a snapshot.
    pub(super) connection: Option<String>,
    pub(super) database: Database,
    /// Set in upsert mode.
    pub(in crate::connect) copy: Option<TableCopy>,
}

pub(in crate::connect) enum Database {
    Postgres { source: PostgresCdcSource<Row>, slot: Option<String> },
    MySql(CdcSource, CdcDecoder<Row>),
}

/// The tables of one reader.
struct Group<'a> {
    connection: Option<String>,
    first: &'a Table,
    uids: Vec<&'a str>,
    sources: Vec<Database>,
}

/// The rows of each captured table, by the uid of its step.
pub(crate) struct Readers(BTreeMap<String, DataStream<Row>>);

impl Readers {
    pub(crate) fn add(env: &StreamExecutionEnvironment, plan: &Plan) -> Result<Self, SqlError> {
        // A `SELECT` must not advance the slot of a job that reads the same table.
        let is_query = plan.steps.iter().any(|step| step.operator == Operator::Collect);
        let mut outputs = BTreeMap::new();
        for Group { uids, sources, .. } in groups(plan, is_query)? {
            let (mut postgres, mut mysql) = (Vec::new(), Vec::new());
            for source in sources {
                match source {
                    Database::Postgres { source, slot: Some(slot) } if !is_query => {
                        postgres.push(source.with_slot(&slot))
                    }
                    Database::Postgres { source, .. } => postgres.push(source),
                    Database::MySql(source, decode) => mysql.push((source, decode)),
                }
            }
            let streams = [PostgresCdcSource::read_together(env, postgres), CdcSource::read_together(env, mysql)];
            outputs.extend(uids.into_iter().map(str::to_owned).zip(streams.into_iter().flatten()));
        }
        Ok(Self(outputs))
    }

    pub(in crate::connect) fn output(&self, step: &Step) -> Result<DataStream<Row>, SqlError> {
        let missing = || SqlError::new(Span::default(), format!("internal error: `{}` has no reader", step.uid));
        self.0.get(&step.uid).cloned().ok_or_else(missing)
    }
}

/// Connects to the databases of a submitted job, drops those of its slots that are among `dropped`, and returns all its slots. Their
/// `retained_bytes` are `None` if they do not exist.
pub fn replication_slots(
    job: &PlanRequest,
    artifact: &Path,
    dropped: &[ReplicationSlot],
) -> Result<Vec<ReplicationSlot>, UserError> {
    let (plan, mut slots) = (crate::job::plan_of(job, artifact)?, Vec::new());
    for group in groups(&plan, false)? {
        if let Some(Database::Postgres { source, slot: Some(name) }) = group.sources.into_iter().next() {
            slots.push(source.with_slot(&name).inspect_slot(dropped)?);
        }
    }
    Ok(slots)
}

fn groups(plan: &Plan, is_query: bool) -> Result<Vec<Group<'_>>, SqlError> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for step in &plan.steps {
        let Operator::Source(Source { table, usage, .. }) = &step.operator else { continue };
        if !table.is_captured() {
            continue;
        }
        let scan = Scan {
            usage,
            marks_bad_rows: plan.settings.rejects.is_some(),
            hint: Hint::of(&plan.settings),
            ..Scan::new(table, &plan.settings.zone)
        };
        let Input::Captured(capture) = registry::source(&scan)?.input else { continue };
        let Capture { connection, database, .. } = *capture;
        if let Some(group) = groups.iter_mut().find(|group| connection.is_some() && group.connection == connection) {
            group.uids.push(&step.uid);
            group.sources.push(database);
            continue;
        }
        // A slot has one position and one reader.
        let slot = table.replication_slot().filter(|_| !is_query);
        if let Some(other) = groups.iter().find(|group| slot.is_some() && group.first.replication_slot() == slot) {
            let problem = format!("names the replication slot that the table `{}` already uses", other.first.name);
            let hint = "to share the slot, give both tables the same database, user, password and TLS mode";
            return Err(Options::new(table, "").error("slot.name", problem).hint(hint));
        }
        groups.push(Group { connection, first: table, uids: vec![&step.uid], sources: vec![database] });
    }
    Ok(groups)
}
