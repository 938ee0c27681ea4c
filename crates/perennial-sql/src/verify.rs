//! Connects the tables of a job to `perennial chaos`.
//!
//! This file has the side of the job, and [`Script`] the side of the command. The command passes its choices as arguments.

mod lines;
mod script;

use std::path::{Path, PathBuf};

use perennial::testing::Verifier;
use perennial::{Args, DataStream};
use perennial_sql_expr::Row;
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::{Operator, Plan, Settings, Step};
use perennial_sql_planner::table::{Changes, Table};

use self::lines::Encoder;
pub use self::script::{Copies, Script, TableError};
use crate::connect;
use crate::connect::isolation::{Namespace, TableCopy, repeatable, stores_nothing};
use crate::operators::Context;

/// The directory in which the user has started the command.
const WORKING_DIRECTORY: &str = "verifier-working-directory";
/// The parts of a [`Namespace`].
const COPIES: &str = "verifier-copies";
const COPIES_DIRECTORY: &str = "verifier-copies-directory";
/// Only with this flag does the job write to the tables of its script.
const REAL_SINKS: &str = "verifier-real-sinks";

/// How a job runs under `perennial chaos`.
pub(crate) struct ChaosTest {
    verifier: Verifier,
    working_directory: PathBuf,
    copies: Option<Namespace>,
    writes_real_sinks: bool,
}

impl ChaosTest {
    /// `None` for an ordinary job.
    pub(crate) fn of(args: &Args) -> Option<Self> {
        let directory = args.get(COPIES_DIRECTORY).map(PathBuf::from);
        Some(Self {
            verifier: Verifier::new(args).ok()?,
            working_directory: args.get(WORKING_DIRECTORY).unwrap_or_default().into(),
            copies: args.get(COPIES).map(|id| Namespace { id: id.to_owned(), directory }),
            writes_real_sinks: args.has(REAL_SINKS),
        })
    }

    /// The plan that the test runs.
    pub(crate) fn adapt(&self, plan: &Plan) -> Plan {
        with_repeatable_sources(plan, &self.working_directory)
    }

    /// Throttles a source to the rate of the scenario.
    pub(crate) fn source(&self, rows: &DataStream<Row>, step: &Step) -> DataStream<Row> {
        // With the source's parallelism it is chained to it, and keeps the order of changes.
        let parallelism = rows.parallelism().unwrap_or(rows.environment().parallelism());
        self.verifier.wrap_source(rows).set_parallelism(parallelism).uid(&format!("{}/verifier", step.uid))
    }

    /// Reports each change to the command, and writes it to the table's copy if there is one.
    pub(crate) fn sink(&self, rows: &DataStream<Row>, table: &Table, context: &Context<'_>) -> Result<(), SqlError> {
        let sinks = sinks(context.steps, context.settings);
        let changes = context.inputs.first().map_or(Changes::InsertOnly, |input| input.changes);
        // The script of `--committed` prints no table names.
        let has_name = sinks.len() > 1 && !self.writes_real_sinks;
        let encoder = Encoder::new(table, changes, has_name, &context.settings.zone);
        let lines = rows.map(move |row| encoder.line(&row));
        let target = match (&self.copies, sinks.iter().position(|sink| *sink == table)) {
            _ if stores_nothing(table) => None,
            _ if self.writes_real_sinks => Some(table.clone()),
            (Some(namespace), Some(number)) => TableCopy::of(table, namespace, number).ok().map(|copy| copy.table),
            _ => None,
        };
        let mut attached = Ok(());
        let sink = match target {
            Some(target) => {
                let attach = |_: &DataStream<_>| attached = connect::sink(rows, &target, context);
                self.verifier.wrap_sink(&lines, |line| line.0.clone(), attach)
            }
            None => self.verifier.sink(&lines),
        };
        sink.uid(&format!("{}/verifier", context.step.uid));
        attached
    }
}

/// The tables that a plan writes, each once.
fn sinks<'a>(steps: &'a [Step], settings: &'a Settings) -> Vec<&'a Table> {
    let mut tables = Vec::new();
    for step in steps {
        if let Operator::Sink(table) = &step.operator
            && !tables.contains(&&**table)
        {
            tables.push(&**table);
        }
    }
    tables.extend(settings.rejects.iter().map(|rejects| &*rejects.table));
    tables
}

fn with_repeatable_sources(plan: &Plan, working_directory: &Path) -> Plan {
    let mut plan = plan.clone();
    for step in &mut plan.steps {
        if let Operator::Source(source) = &mut step.operator {
            source.table = repeatable(&source.table, working_directory).into();
        }
    }
    plan
}
