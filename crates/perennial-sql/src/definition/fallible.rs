//! What can fail on the updates that reach a step. While a job skips failing rows, a row and its retraction must fail alike, so a
//! restore compares this as [`Fallible`].

use std::collections::BTreeSet;

use perennial::Key;
use perennial_sql_expr::functions::{can_fail_or_overflow, has_legacy_form};
use perennial_sql_expr::{ExprKind, Field};
use perennial_sql_planner::physical::{Operator, Plan, Source, Step, Usage};
use perennial_sql_planner::table::{Changes, ColumnKind, Table};
use perennial_sql_planner::updates::is_applied_by_key;
use perennial_types::layout::Fallible;

use super::{Meaning, guards, set};
use crate::connect::{option_spec, required_columns};
use crate::declaration;
use crate::operators::lineage::Lineage;

const IGNORE_PARSE_ERRORS: &str = "ignore-parse-errors";

/// The calls since the previous stateful steps, the step's own included, and the types that those steps had to fit.
pub(super) fn of_input(step: &Step, inputs: &[&Meaning], plan: &Plan) -> BTreeSet<String> {
    let mut found = BTreeSet::from_iter(inputs.iter().flat_map(|input| input.fallible.clone()));
    if step.changes == Changes::InsertOnly && inputs.iter().all(|input| input.retracting_sources.is_empty()) {
        return found;
    }
    let lineage = Lineage::of_columns(inputs.iter().flat_map(|input| input.columns.clone()).collect());
    for expr in guards::expressions(&mut step.operator.clone()) {
        expr.visit(&mut |part| {
            let is_legacy_cast = plan.settings.has_legacy_functions
                && matches!(part.kind, ExprKind::Call("TRY_CAST", _))
                && has_legacy_form(part);
            if is_legacy_cast || (matches!(part.kind, ExprKind::Call(..)) && can_fail_or_overflow(part)) {
                found.insert(format!("{} {}", lineage.describe(part), part.ty));
            }
        });
    }
    if let Operator::Sink(table) = &step.operator {
        let required = required_columns(table).filter_map(|index| table.columns.get(index));
        found.extend(required.map(|column| format!("{} NOT NULL", column.name)));
    }
    found
}

/// The keys of the table's options with this name, after any prefix, that are on.
fn enabled<'a>(table: &'a Table, name: &'a str) -> impl Iterator<Item = String> {
    let on = table.options.iter().filter(|option| option.value.trim().eq_ignore_ascii_case("true"));
    on.filter(move |option| option_spec(table, &option.key).0 == name).map(|option| option.key.clone())
}

/// What decides which rows a source rejects, besides its types. The delay of its watermark does not.
fn source_checks(step: &Step, table: &Table) -> BTreeSet<String> {
    let declared = declaration::of(&step.operator).and_then(|declaration| declaration.watermark);
    let mut found = BTreeSet::from_iter(declared.map(|watermark| format!("WATERMARK {}", watermark.expression)));
    let time = table.watermark.as_ref().and_then(|watermark| table.columns.get(watermark.column));
    if let Some(ColumnKind::Computed(time)) = time.map(|column| &column.kind) {
        found.insert(format!("time {}", Lineage::of_columns(table.fields()).describe(time)));
    }
    found.extend(enabled(table, IGNORE_PARSE_ERRORS).chain(enabled(table, "fail-on-missing-field")));
    found
}

/// The columns of a source or a stateful step whose values may exceed their types.
pub(super) fn of_output(step: &Step, output: &Meaning) -> BTreeSet<String> {
    let describe = |column: &Field| format!("{} {}", column.name, column.ty);
    match &step.operator {
        _ if step.changes == Changes::InsertOnly => BTreeSet::new(),
        Operator::Source(Source { table, usage, .. }) => {
            let used = output.columns.iter().enumerate().filter(|(index, _)| usage.get(*index) != Some(&Usage::Unused));
            used.map(|(_, column)| describe(column)).chain(source_checks(step, table)).collect()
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

/// The stored form of what [`of_input`] has found.
pub(super) fn stored(found: &BTreeSet<String>, step: &Step, plan: &Plan) -> Fallible {
    let mut fallible = Fallible::default();
    let skips_errors = plan.settings.rejects.is_some();
    match &step.operator {
        // Deleting a key that was never written has no effect.
        Operator::Sink(table) if !table.primary_key.is_empty() => {}
        Operator::Source(source) if step.changes == Changes::Retract && !is_applied_by_key(&plan.steps, step) => {
            fallible.ignores_parse_errors = enabled(&source.table, IGNORE_PARSE_ERRORS).next().is_some();
            fallible.skips_errors = skips_errors;
        }
        _ if found.is_empty() => {}
        _ => {
            let wrapping = plan.settings.wraps_integers.then(|| "wrapping".to_owned());
            fallible.hash = Some(set(found.iter().cloned().chain(wrapping), ", ").key_hash());
            fallible.skips_errors = skips_errors;
        }
    }
    fallible
}
