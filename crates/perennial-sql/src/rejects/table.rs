//! Writes rejected rows to the rejects table.
//!
//! Its sink is no step of the plan and has no definition, so a restore neither misses nor compares it, and jobs can share the table.

use std::fmt::Write;
use std::time::{Duration, UNIX_EPOCH};

use perennial::{DataStream, Key};
use perennial_sql_expr::{DataType, Row, Timestamp, Value};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::{Operator, Plan, Settings, Step};
use perennial_sql_planner::rejects::{Content, RejectsTable};
use perennial_sql_planner::session::options::ERRORS_MAX_RATE;
use perennial_sql_planner::table::{Changes, Table, TableOption};
use perennial_types::config::options::PIPELINE_SQL_BACKFILL;
use perennial_types::layout::SQL_REJECTS_UID;

use super::{Rejected, Rejects, Report, cut, rate};
use crate::connect;
use crate::operators::Context;
use crate::verify::ChaosTest;

/// Longer rows are cut, so that their escaped form fits into a Kafka record of the default size.
const RAW_BYTES_MAX: usize = 128 << 10;

/// Errors quote values.
const ERROR_BYTES_MAX: usize = 8 << 10;

const ROLLOVER_INTERVAL: &str = "sink.rolling-policy.rollover-interval";

/// For a job that leaves its checkpoint interval to the cluster.
const ROLLOVER_INTERVAL_DEFAULT: Duration = Duration::from_secs(60);

pub(super) fn build(
    reports: &DataStream<Report>,
    rejects: &RejectsTable,
    plan: &Plan,
    is_bounded: bool,
    test: Option<&ChaosTest>,
) -> Result<(), SqlError> {
    let env = reports.environment();
    let table = &*rejects.table;
    // Without checkpoints, each sink commits when its own input ends. A backfill replaces its output, so it can be repeated.
    let is_backfill = env.option(PIPELINE_SQL_BACKFILL.key).is_some_and(|value| value == "true");
    if is_bounded && rejects.max_rate < 1.0 && connect::has_disabled_checkpoints(env) && !is_backfill && test.is_none()
    {
        let message = "a bounded job without checkpoints commits its output before its rate of rejected rows is known";
        return Err(SqlError::new(table.span, message)
            .hint(format!("set execution.checkpointing.interval above 0, or '{ERRORS_MAX_RATE}' to '100%'")));
    }
    let encoder = Encoder {
        columns: rejects.contents.iter().copied().zip(table.columns.iter().map(|column| column.ty.clone())).collect(),
        job_name: test.is_none().then(|| env.job_name()),
    };
    let rows = rate::build(reports, rejects.max_rate, is_bounded).filter_map(move |rejected| encoder.row(&rejected));
    let rows = rows.name("RejectedRows").set_parallelism(1).set_max_parallelism(1).global();
    // Another output must not get the transactions of this one.
    let output = (table.value("connector").unwrap_or_default().to_owned(), table.output().unwrap_or_default());
    let step = Step {
        operator: Operator::Sink(rejects.table.clone()),
        inputs: Vec::new(),
        columns: table.fields(),
        changes: Changes::InsertOnly,
        uid: format!("{SQL_REJECTS_UID}sink-{:08x}", output.key_hash()),
        ttls: [None; 2],
    };
    // A rebuild replaces the rows of the materialized table, but not those of this one.
    let settings = Settings { materialized_table: None, generation: None, ..plan.settings.clone() };
    let no_rejects = Rejects::default();
    let context = Context::new(&step, &plan.steps, &settings, format!("Sink({})", table.name), &no_rejects);
    match test {
        Some(test) => test.sink(&rows, table, &context),
        None => connect::sink(&rows, &with_short_rollover(table, env.checkpointing_interval()), &context),
    }
}

/// By default, a file would hide its few rows for half an hour.
fn with_short_rollover(table: &Table, checkpoint_interval: Option<Duration>) -> Table {
    let mut table = table.clone();
    if table.value("connector") == Some("filesystem") && table.option(ROLLOVER_INTERVAL).is_none() {
        let millis = checkpoint_interval.unwrap_or(ROLLOVER_INTERVAL_DEFAULT).as_millis();
        table.options.push(TableOption::implied(ROLLOVER_INTERVAL, &format!("{millis} ms")));
    }
    table
}

#[derive(Clone)]
struct Encoder {
    columns: Vec<(Option<Content>, DataType)>,
    /// `None` in a chaos test, whose runs have to write equal rows. It gets no time either.
    job_name: Option<String>,
}

impl Encoder {
    /// Without the column `kind`, a retraction would look like a second copy of its row.
    fn row(&self, rejected: &Rejected) -> Option<Row> {
        let has_kind = || self.columns.iter().any(|(content, _)| *content == Some(Content::Kind));
        let values =
            self.columns.iter().map(|(content, ty)| content.map_or(Value::Null, |it| self.value(it, ty, rejected)));
        (!rejected.is_repetition || has_kind()).then(|| Row::insert(values.collect()))
    }

    fn value(&self, content: Content, ty: &DataType, rejected: &Rejected) -> Value {
        match (content, ty) {
            (Content::Stage, _) => text(&rejected.stage.to_string()),
            (Content::TableName, _) => text(&rejected.table),
            (Content::Position, _) => rejected.position.as_deref().map_or(Value::Null, text),
            (Content::RawRow, DataType::Bytes) => {
                Value::Bytes(rejected.raw.iter().copied().take(RAW_BYTES_MAX).collect())
            }
            (Content::RawRow, _) => Value::String(readable(&rejected.raw).into()),
            (Content::Error, _) => text(&cut(&rejected.error, ERROR_BYTES_MAX)),
            (Content::Kind, _) => text(rejected.kind.symbol()),
            (Content::Operator, _) => text(&rejected.operator),
            (Content::JobName, _) => text(self.job_name.as_deref().unwrap_or("chaos")),
            (Content::RejectedAt, _) => {
                let since_1970 = UNIX_EPOCH.elapsed().ok().filter(|_| self.job_name.is_some()).unwrap_or_default();
                let time = Timestamp { millis: since_1970.as_millis().try_into().unwrap_or_default(), nanos: 0 };
                Value::Timestamp(time.truncate(if let DataType::TimestampLtz(digits) = ty { *digits } else { 0 }))
            }
        }
    }
}

/// PostgreSQL refuses the character 0.
fn text(text: &str) -> Value {
    Value::String(text.replace('\0', "\u{fffd}").into())
}

/// Text as it is, and other bytes as a binary literal.
fn readable(raw: &[u8]) -> String {
    if let Some(text) = str::from_utf8(raw).ok().filter(|text| !text.contains('\0')) {
        return cut(text, RAW_BYTES_MAX);
    }
    let mut literal = "x'".to_owned();
    raw.iter().take(RAW_BYTES_MAX).for_each(|byte| _ = write!(literal, "{byte:02x}"));
    literal + if raw.len() > RAW_BYTES_MAX { "…" } else { "'" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_input_becomes_a_text_that_every_store_takes() {
        assert_eq!(readable("ä,\"1\"".as_bytes()), "ä,\"1\"");
        assert_eq!(readable(b"a\0"), "x'6100'");
        assert_eq!(readable(b"\xff"), "x'ff'");
        let long = readable(format!("a{}", "ä".repeat(RAW_BYTES_MAX)).as_bytes());
        assert!(long.len() <= RAW_BYTES_MAX + "…".len() && long.ends_with("ä…"));
    }
}
