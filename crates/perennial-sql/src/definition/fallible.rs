//! What can fail on the updates that reach a step. While a job skips failing rows, a row and its retraction must fail alike, so a
//! restore compares this as [`Definition::fallible`](perennial_types::layout::Definition::fallible).

use std::collections::BTreeSet;

use perennial::Key;
use perennial_sql_expr::functions::{can_fail, can_fail_or_overflow};
use perennial_sql_expr::{DataType, Expr, ExprKind, Field};
use perennial_sql_planner::physical::{Operator, Plan, Source, Step, Usage};
use perennial_sql_planner::table::{Changes, ColumnKind, Table};

use super::{Meaning, guards, set};
use crate::connect::{option_spec, required_columns};
use crate::declaration;
use crate::operators::lineage::Lineage;

/// The words that a restore reads before the hash. A source lets rows pass that a stricter declaration would reject.
const TOLERANT: &str = "tolerant ";
/// A call fails on an overflow that release 0.1.5 lets pass.
const CHECKED: &str = "checked ";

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
                found.extend(fails_only_by_overflow(part).then(|| CHECKED.to_owned()));
            }
        });
    }
    if let Operator::Sink(table) = &step.operator {
        let required = required_columns(table).filter_map(|index| table.columns.get(index));
        found.extend(required.map(|column| format!("{} NOT NULL", column.name)));
    }
    found
}

/// Whatever its operands may do.
fn fails_only_by_overflow(call: &Expr) -> bool {
    let ExprKind::Call(name, operands) = &call.kind else { return false };
    let plain =
        |it: &Expr| if matches!(it.kind, ExprKind::Literal(_)) { it.clone() } else { Expr::column(0, it.ty.clone()) };
    let alone = Expr { kind: ExprKind::Call(name, operands.iter().map(plain).collect()), ty: call.ty.clone() };
    (call.ty.is_integer() || matches!(call.ty, DataType::Decimal(..)))
        && can_fail_or_overflow(&alone)
        && !can_fail(&alone)
}

/// What decides which rows a source rejects, besides its types. The delay of its watermark does not.
fn source_checks(step: &Step, table: &Table) -> BTreeSet<String> {
    let declared = declaration::of(&step.operator).and_then(|declaration| declaration.watermark);
    let mut found = BTreeSet::from_iter(declared.map(|watermark| format!("WATERMARK {}", watermark.expression)));
    let mut is_tolerant = false;
    if let Some(watermark) = &table.watermark {
        let has_guard = |expr: &Expr| guards::without_guards(expr) != *expr;
        is_tolerant = has_guard(&watermark.expr);
        if let Some(ColumnKind::Computed(time)) = table.columns.get(watermark.column).map(|column| &column.kind) {
            found.insert(format!("time {}", Lineage::of_columns(table.fields()).describe(time)));
            is_tolerant |= has_guard(time);
        }
    }
    for option in table.options.iter().filter(|option| option.value.trim().eq_ignore_ascii_case("true")) {
        let (own_key, _) = option_spec(table, &option.key);
        if matches!(own_key, "ignore-parse-errors" | "fail-on-missing-field") {
            found.insert(option.key.clone());
            is_tolerant |= own_key == "ignore-parse-errors";
        }
    }
    found.extend(is_tolerant.then(|| TOLERANT.to_owned()));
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

/// Empty if no retraction can harm the step.
pub(super) fn hash(fallible: &BTreeSet<String>, step: &Step, plan: &Plan) -> String {
    // Deleting a key that was never written has no effect.
    if fallible.is_empty() || matches!(&step.operator, Operator::Sink(table) if !table.primary_key.is_empty()) {
        return String::new();
    }
    let word = |word: &'static str| if fallible.contains(word) { word } else { "" };
    let (source, overflow) = (word(TOLERANT), if plan.settings.wraps_integers { "wrapping " } else { word(CHECKED) });
    format!("{source}{overflow}{:08x}", set(fallible.iter().cloned(), ", ").key_hash())
}
