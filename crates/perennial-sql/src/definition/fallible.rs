//! What can fail on the updates that reach a step. While a job skips failing rows, a row and its retraction must fail alike, so a
//! restore compares this as [`Definition::fallible`](perennial_types::layout::Definition::fallible).

use std::collections::BTreeSet;

use perennial::Key;
use perennial_sql_expr::functions::can_fail_or_overflow;
use perennial_sql_expr::{ExprKind, Field};
use perennial_sql_planner::physical::{Operator, Plan, Source, Step, Usage};
use perennial_sql_planner::table::Changes;

use super::{Meaning, guards, set};
use crate::operators::lineage::Lineage;

/// The calls since the previous stateful steps, the step's own included, and the types that those steps had to fit.
pub(super) fn of_input(step: &Step, inputs: &[&Meaning]) -> BTreeSet<String> {
    let mut found = BTreeSet::from_iter(inputs.iter().flat_map(|input| input.fallible.clone()));
    if step.changes == Changes::InsertOnly && inputs.iter().all(|input| input.retracting_sources.is_empty()) {
        return found;
    }
    let lineage = Lineage::of_columns(inputs.iter().flat_map(|input| input.columns.clone()).collect());
    for expr in guards::expressions(&mut step.operator.clone()) {
        expr.visit(&mut |part| {
            if matches!(part.kind, ExprKind::Call(..)) && can_fail_or_overflow(part) {
                found.insert(format!("{} {}", lineage.describe(part), part.ty));
            }
        });
    }
    found
}

/// The columns of a source or a stateful step whose values may exceed their types.
pub(super) fn of_output(step: &Step, output: &Meaning) -> BTreeSet<String> {
    let describe = |column: &Field| format!("{} {}", column.name, column.ty);
    match &step.operator {
        _ if step.changes == Changes::InsertOnly => BTreeSet::new(),
        Operator::Source(Source { usage, .. }) => {
            let used = output.columns.iter().enumerate().filter(|(index, _)| usage.get(*index) != Some(&Usage::Unused));
            used.map(|(_, column)| describe(column)).collect()
        }
        // Their arguments have been checked before, and may have guards over inserts.
        Operator::Aggregate(_) | Operator::UpdatingOver(_) => {
            let mut types = Vec::from_iter(output.columns.iter().map(|column| column.ty.to_string()));
            types.sort();
            BTreeSet::from([types.join(", ")])
        }
        _ => BTreeSet::new(),
    }
}

/// Empty if no retraction can harm the step.
pub(super) fn hash(fallible: &BTreeSet<String>, step: &Step, plan: &Plan) -> String {
    // Deleting a key that was never written has no effect.
    if fallible.is_empty() || matches!(&step.operator, Operator::Sink(table) if !table.primary_key.is_empty()) {
        return String::new();
    }
    let overflow = if plan.settings.wraps_integers { "wrapping " } else { "" };
    format!("{overflow}{:08x}", set(fallible.iter().cloned(), ", ").key_hash())
}
