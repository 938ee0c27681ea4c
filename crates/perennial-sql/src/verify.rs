//! Connects the tables of a job to `perennial chaos`.

use std::fmt;

use perennial::testing::Verifier;
use perennial::{DataStream, Record};
use perennial_sql_expr::{Row, Value, text};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::Step;
use perennial_sql_planner::table::{ColumnKind, Table};

use crate::connect;
use crate::operators::Context;

/// Throttles a source to the rate of the scenario, if there is one.
pub(crate) fn source(verifier: Option<&Verifier>, rows: DataStream<Row>, step: &Step) -> DataStream<Row> {
    let Some(verifier) = verifier else { return rows };
    // With the source's parallelism it is chained to it, and keeps the order of changes.
    let parallelism = rows.parallelism().unwrap_or(rows.environment().parallelism());
    verifier.wrap_source(&rows).set_parallelism(parallelism).uid(&format!("{}/verifier", step.uid))
}

/// The verifier prints results with `Debug`, which would quote a `String` into a single field.
#[derive(Clone, Record)]
struct Line(String);

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Quotes a field as CSV does, so that `--upsert-key` counts columns. A result must also stay on one line.
fn quoted(field: String) -> String {
    if field.contains([',', '"', '\n']) {
        format!("\"{}\"", field.replace('"', "\"\"").replace('\n', "\\n"))
    } else {
        field
    }
}

/// Reports each row as its comma-separated physical columns. A retraction has the further field `deleted`.
pub(crate) fn sink(
    verifier: &Verifier,
    rows: &DataStream<Row>,
    table: &Table,
    context: &Context<'_>,
) -> Result<(), SqlError> {
    let columns = table.columns.clone();
    let zone = context.settings.zone.clone();
    let lines = rows.map(move |row| {
        let physical = row.values.iter().zip(&columns).filter(|(_, column)| column.kind == ColumnKind::Physical);
        let fields = physical.map(|(value, column)| match value {
            Value::Null => String::new(),
            _ => quoted(text::format(value, &column.ty, &zone)),
        });
        Line(fields.chain(row.kind.is_retraction().then(|| "deleted".to_owned())).collect::<Vec<_>>().join(","))
    });
    let stores_nothing =
        table.option("connector").is_some_and(|it| ["blackhole", "print"].contains(&it.value.as_str()));
    let mut attached = Ok(());
    let sink = if stores_nothing {
        verifier.sink(&lines)
    } else {
        verifier.wrap_sink(&lines, |line| line.0.clone(), |_| attached = connect::sink(rows, table, context))
    };
    sink.uid(&format!("{}/verifier", context.step.uid));
    attached
}
