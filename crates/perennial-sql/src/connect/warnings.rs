//! The warnings of a plan, with those that depend on its connectors.

use perennial_sql_planner::physical::{Join, JoinStrategy, Operator, Plan, Source, Step};
use perennial_sql_planner::table::ColumnKind;
use perennial_sql_planner::updates::needs_transactions;

use super::registry::delivery_guarantee;
use super::{elasticsearch, is_upsert_table, jdbc, kafka};
use crate::options::Options;

/// What every way of running or explaining a plan shows.
pub fn warnings(plan: &Plan) -> Vec<String> {
    let mut warnings = plan.warnings();
    for step in &plan.steps {
        let (Operator::Source(Source { table, .. }) | Operator::Sink(table)) = &step.operator else { continue };
        let mut own = kafka::unknown_properties(table);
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
    warnings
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
