//! The warnings of a plan, with those that depend on its connectors.

use std::time::Duration;

use perennial_sql_planner::physical::{Operator, Plan, Source, Step};
use perennial_sql_planner::table::Table;
use perennial_sql_planner::updates::needs_transactions;
use perennial_types::{Warning, WarningKind, format_duration};

use super::{cdc, elasticsearch, iceberg, is_transactional_by_default, kafka};

/// From this checkpoint interval on, a table that waits for checkpoints looks stalled.
const LONG_INTERVAL: Duration = Duration::from_secs(30);

/// What every way of running or explaining a plan shows.
pub fn warnings(plan: &Plan) -> Vec<Warning> {
    let mut warnings = plan.warnings();
    for step in &plan.steps {
        let (Operator::Source(Source { table, .. }) | Operator::Sink(table)) = &step.operator else { continue };
        let mut own = kafka::unknown_properties(table);
        own.extend(elasticsearch::warnings(table));
        own.extend(iceberg::warnings(table));
        own.extend(cdc::debezium::harmless_keys(table).iter().map(|key| no_effect(table, key)));
        own.retain(|warning| !warnings.contains(warning));
        warnings.extend(own);
    }
    let is_unbounded = !super::is_bounded(plan);
    warnings.extend(plan.division_warning().filter(|_| is_unbounded));
    if plan.settings.is_batch && is_unbounded {
        let text = "the job reads an unbounded table, so it does not end although it runs in batch mode";
        warnings.push(WarningKind::NoEffect.warning(text));
    }
    warnings
}

/// The warning about an option of Flink that is accepted and ignored.
pub(super) fn no_effect(table: &Table, key: &str) -> Warning {
    WarningKind::NoEffect.warning(format!("the option `{key}` of `{}` has no effect, and can be removed", table.name))
}

/// The warnings that depend on a job's checkpoint interval: about sinks that are exactly-once without being declared so.
pub fn interval_warnings(plan: &Plan, interval: Duration) -> Vec<Warning> {
    let warning = |step: &Step| {
        let Operator::Sink(table) = &step.operator else { return None };
        let is_delayed =
            interval >= LONG_INTERVAL && is_transactional_by_default(table, needs_transactions(&plan.steps, step));
        is_delayed.then(|| {
            WarningKind::Delay.warning(format!(
                "rows appear in `{}` only with each checkpoint, every {}, because this query needs exactly-once \
                 writes; shorten execution.checkpointing.interval, or set the table's 'sink.delivery-guarantee'",
                table.name,
                format_duration(interval)
            ))
        })
    };
    plan.steps.iter().filter_map(warning).collect()
}
