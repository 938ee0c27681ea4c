//! Gives an aggregate without keys, or a grouping set without keys, its result for no rows.
//!
//! A placeholder row creates the group, and all calls filter that row out. Batch mode does this for every aggregate, and streaming mode
//! for those of subqueries.

use perennial_sql_expr::{DataType, Expr, ExprKind, Field, Value, functions};

use super::exprs::{self, Columns};
use crate::logical::{Node, Relation};

/// Adds the placeholders of subqueries in streaming mode. Returns the columns that may be 0 until such a subquery gets its first row.
///
/// A divisor that reads such a column gives null for 0 instead of an error, or `x / (SELECT COUNT(*) …)` would fail whenever `x` arrives first.
pub(super) fn keep_in_subqueries(relation: &mut Relation) -> Columns {
    let (mut zeros, mut offset) = (Columns::new(), 0);
    for input in &mut relation.inputs {
        zeros.extend(keep_in_subqueries(input).into_iter().map(|column| offset + column));
        offset += if matches!(relation.node, Node::Join { .. }) { input.columns.len() } else { 0 };
    }
    match &mut relation.node {
        Node::Aggregate { keys, calls, keeps_empty_groups, .. } => {
            let keeps_empty_groups = *keeps_empty_groups;
            let results = calls
                .iter()
                .map(|call| keeps_empty_groups || call.arguments.iter().any(|column| zeros.contains(column)));
            zeros = positions(keys.iter().map(|key| zeros.contains(key)).chain(results));
            if keeps_empty_groups {
                add_placeholders(relation);
            }
        }
        Node::Project(projection) => {
            projection.iter_mut().for_each(|expr| guard_divisors(expr, &zeros));
            zeros = positions(projection.iter().map(|expr| reads_any(expr, &zeros)));
        }
        Node::Filter(condition) | Node::Join { condition, .. } => guard_divisors(condition, &zeros),
        Node::Match(_) => zeros.clear(),
        _ => {}
    }
    zeros.retain(|column| *column < relation.columns.len());
    zeros
}

fn positions(flags: impl Iterator<Item = bool>) -> Columns {
    flags.enumerate().filter_map(|(column, is_set)| is_set.then_some(column)).collect()
}

fn reads_any(expr: &Expr, columns: &Columns) -> bool {
    !exprs::reads([expr]).is_disjoint(columns)
}

fn guard_divisors(expr: &mut Expr, zeros: &Columns) {
    let ExprKind::Call(name, operands) = &mut expr.kind else { return };
    operands.iter_mut().for_each(|operand| guard_divisors(operand, zeros));
    if let ("/" | "%" | "MOD", [_, divisor]) = (*name, operands.as_mut_slice())
        && reads_any(divisor, zeros)
        && let Ok(zero) = functions::cast(Expr::literal(Value::Int(0), DataType::Int), &divisor.ty)
        && let Ok(guarded) = functions::call("NULLIF", vec![divisor.clone(), zero])
    {
        *divisor = guarded;
    }
}

/// Changes an aggregate that has a group without keys.
pub(super) fn add_placeholders(relation: &mut Relation) {
    let Node::Aggregate { keys, calls, empty_sets, .. } = &mut relation.node else { return };
    let Some(input) = relation.inputs.pop_if(|_| keys.is_empty() || !empty_sets.is_empty()) else { return };
    // The definition of the state lists the placeholders' columns, and must not depend on unused ones.
    let operands = calls.iter_mut().flat_map(|call| call.arguments.iter_mut().chain(&mut call.filter));
    let references = Vec::from_iter(keys.iter_mut().chain(operands));
    let used = Vec::from_iter(Columns::from_iter(references.iter().map(|column| **column)));
    references.into_iter().for_each(|column| *column = used.partition_point(|other| *other < *column));
    // A placeholder is null in the new column, and also in the column of any `FILTER`.
    for call in calls {
        call.filter.get_or_insert(used.len());
    }
    relation.inputs.push(with_placeholders(input, &used, keys.last().copied(), empty_sets));
}

/// Selects the used columns and a column that is true. Then adds rows of nulls, which create the groups of an empty input: one row, or
/// one for each empty grouping set, with its number in `set_column`.
fn with_placeholders(input: Relation, used: &[usize], set_column: Option<usize>, empty_sets: &[Expr]) -> Relation {
    let span = input.span;
    let mut projection = Vec::from_iter(used.iter().map(|column| exprs::column(&input.columns, *column)));
    projection.push(exprs::boolean(true));
    let mut columns = Vec::from_iter(used.iter().map(|column| exprs::field(&input.columns, *column)));
    columns.push(Field::new("$is_input", DataType::Boolean));
    let nulls = Vec::from_iter(columns.iter().map(|column| exprs::null(&column.ty)));
    let placeholder = |number| {
        let value = |(column, null)| if Some(column) == set_column { number } else { null };
        Vec::from_iter(nulls.iter().enumerate().map(value).cloned())
    };
    let rows = if set_column.is_some() { empty_sets.iter().map(placeholder).collect() } else { vec![nulls.clone()] };
    let relation = |node, inputs| Relation { node, inputs, columns: columns.clone(), span, ttls: [None; 2] };
    let marked = relation(Node::Project(projection), vec![input]);
    relation(Node::Union, vec![marked, relation(Node::Values(rows), Vec::new())])
}
