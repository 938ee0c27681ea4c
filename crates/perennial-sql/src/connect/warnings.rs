//! The warnings of a plan, with those that depend on its connectors.

use std::time::Duration;

use perennial_sql_planner::physical::{Join, JoinStrategy, Operator, Plan, Source, Step};
use perennial_sql_planner::table::{Changes, ColumnKind, Table};
use perennial_sql_planner::updates::needs_transactions;
use perennial_types::format_duration;

use super::registry::delivery_guarantee;
use super::{cdc, elasticsearch, iceberg, is_upsert_table, jdbc, kafka};
use crate::options::Options;

/// From this checkpoint interval on, a table that waits for checkpoints looks stalled.
const LONG_INTERVAL: Duration = Duration::from_secs(30);

/// What every way of running or explaining a plan shows.
pub fn warnings(plan: &Plan) -> Vec<String> {
    let mut warnings = plan.warnings();
    for step in &plan.steps {
        let (Operator::Source(Source { table, .. }) | Operator::Sink(table)) = &step.operator else { continue };
        let mut own = kafka::unknown_properties(table);
        let is_updating = step.changes != Changes::InsertOnly;
        own.extend(elasticsearch::warnings(table, is_updating));
        own.extend(iceberg::warnings(table, is_updating));
        own.extend(cdc::debezium::harmless_keys(table).iter().map(|key| no_effect(table, key)));
        // Kafka's transactions need rights on their ids, and consumers that ask for committed records.
        if is_upsert_table(table)
            && needs_transactions(&plan.steps, step)
            && matches!(delivery_guarantee(&Options::new(table, "")), Ok(None))
        {
            own.push(format!(
                "a restart can leave stale rows in `{}`: set its 'sink.delivery-guarantee' to 'exactly-once'",
                table.name
            ));
        }
        let mysql = jdbc::mysql::location(&Options::new(table, "")).map(|_| "MySQL");
        if let Some(target) = mysql.or(elasticsearch::is_index(table).then_some("an Elasticsearch or OpenSearch index"))
            && needs_transactions(&plan.steps, step)
            && matches!(delivery_guarantee(&Options::new(table, "")), Ok(None))
        {
            own.push(format!(
                "a restart can leave stale rows in `{}`, because writes to {target} are only at-least-once; to \
                 silence this warning, set its 'sink.delivery-guarantee' to 'at-least-once'",
                table.name
            ));
        }
        own.retain(|warning| !warnings.contains(warning));
        warnings.extend(own);
    }
    warnings.extend(plan.steps.iter().filter_map(|step| tombstone_warning(plan, step)));
    let is_unbounded = !super::is_bounded(plan);
    warnings.extend(plan.division_warning().filter(|_| is_unbounded));
    if plan.settings.is_batch && is_unbounded {
        warnings.push("the job reads an unbounded table, so it does not end although it runs in batch mode".to_owned());
    }
    warnings
}

/// The warning about an option of Flink that is accepted and ignored.
pub(super) fn no_effect(table: &Table, key: &str) -> String {
    format!("the option `{key}` of `{}` has no effect, and can be removed", table.name)
}

/// The warnings that depend on a job's checkpoint interval: about PostgreSQL sinks that are exactly-once without being declared so.
pub fn interval_warnings(plan: &Plan, interval: Duration) -> Vec<String> {
    let warning = |step: &Step| {
        let Operator::Sink(table) = &step.operator else { return None };
        let options = Options::new(table, "");
        let is_delayed = interval >= LONG_INTERVAL
            && table.option("connector").is_some_and(|option| option.value == jdbc::JDBC.name)
            && jdbc::mysql::location(&options).is_none()
            && needs_transactions(&plan.steps, step)
            && matches!(delivery_guarantee(&options), Ok(None));
        is_delayed.then(|| {
            format!(
                "rows appear in `{}` only with each checkpoint, every {}, because this query needs exactly-once \
                 writes; shorten execution.checkpointing.interval, or set the table's 'sink.delivery-guarantee'",
                table.name,
                format_duration(interval)
            )
        })
    };
    plan.steps.iter().filter_map(warning).collect()
}

/// A tombstone has no value, so it has an event time only if that comes from the record's timestamp or key.
fn tombstone_warning(plan: &Plan, join: &Step) -> Option<String> {
    let Operator::Join(Join { strategy: JoinStrategy::Temporal(..), .. }) = &join.operator else { return None };
    let right = plan.steps.get(*join.inputs.last()?);
    let source = std::iter::successors(right, |step| plan.steps.get(*step.inputs.first()?)).last()?;
    let Operator::Source(Source { table, .. }) = &source.operator else { return None };
    let mut reads_value = false;
    table.watermark.as_ref()?.expr.visit(&mut |part| {
        let column = part.as_column().filter(|column| !table.primary_key.contains(column));
        reads_value |=
            column.and_then(|column| table.columns.get(column)).is_some_and(|it| it.kind == ColumnKind::Physical);
    });
    (is_upsert_table(table) && reads_value).then(|| {
        format!(
            "a tombstone of `{}` has no event time, so the temporal join `{}` loses the deleted version for earlier \
             rows too: declare the WATERMARK for a column with METADATA FROM 'timestamp'",
            table.name, join.uid
        )
    })
}
