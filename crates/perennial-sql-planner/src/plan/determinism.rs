//! Makes sure that a retraction equals the row that it removes, wherever an operator depends on that.
//!
//! Stateless operators compute a retraction anew, so `NOW()` over an updating input gives it another value. The same
//! holds for the metadata of a changelog, such as its Kafka offset. Such values may reach a sink outside its key.

use perennial_sql_expr::functions::is_deterministic;
use perennial_sql_expr::{Expr, Field};

use super::exprs::{self, Columns};
use super::tree::Tree;
use crate::SqlError;
use crate::physical::{Calc, Join, JoinStrategy, Operator, Time};
use crate::table::{Changes, Column, ColumnKind};

pub(super) fn ensure(tree: Tree) -> Result<Tree, SqlError> {
    require(tree, Columns::new())
}

/// Makes the tree's retractions repeat the values in the columns `stable`, or refuses it.
fn require(tree: Tree, stable: Columns) -> Result<Tree, SqlError> {
    let mut tree = compute_after_materializing(tree);
    if let Operator::Source(source) = &tree.operator
        && tree.changes == Changes::Retract
        && let Some(column) = stable.iter().filter_map(|index| source.table.columns.get(*index)).find(|c| varies(c))
    {
        let key = source.table.primary_key.clone();
        if key.is_empty() {
            let message = format!(
                "the metadata column `{}` differs between a row and its retraction, so the \
                retraction would not match the row",
                column.name
            );
            return Err(SqlError::new(tree.span, message)
                .hint(format!("add a PRIMARY KEY to `{}`, or leave the column out", source.table.name)));
        }
        return Ok(tree.normalize(key));
    }
    let recomputed = recomputed(&tree, &stable);
    if let Some(expr) = recomputed.iter().find(|expr| !is_deterministic(expr)) {
        return Err(refusal(&tree, expr));
    }
    let read = exprs::reads(recomputed);
    for (side, input) in std::mem::take(&mut tree.inputs).into_iter().enumerate() {
        let forwarded = stable.range(..input.width()).copied();
        let needed = match &tree.operator {
            Operator::Collect => Columns::new(),
            Operator::Sink(table) => table.locating_columns().collect(),
            Operator::Normalize(key) => key.iter().copied().collect(),
            Operator::Calc(_) => read.clone(),
            Operator::Union | Operator::DropUpdateBefore | Operator::Unnest(_) => {
                forwarded.chain(read.clone()).collect()
            }
            Operator::AssignWindows(assign) => match assign.time {
                Time::Event(column) => forwarded.chain([column]).collect(),
                Time::Processing => forwarded.collect(),
            },
            Operator::Join(Join { strategy: JoinStrategy::Temporal(..), keys, .. }) if side == 1 => {
                keys.iter().map(|key| key.right).collect()
            }
            _ => input.all_columns(),
        };
        tree.inputs.push(require(input, needed)?);
    }
    Ok(tree)
}

/// The expressions that must give a retraction the same result as they gave the row.
fn recomputed<'a>(tree: &'a Tree, stable: &Columns) -> Vec<&'a Expr> {
    match &tree.operator {
        _ if !tree.is_updating() => Vec::new(),
        Operator::Calc(calc) => {
            calc.filter.iter().chain(stable.iter().filter_map(|column| calc.projection.get(*column))).collect()
        }
        Operator::Unnest(unnest) => vec![&unnest.collection],
        Operator::Join(join) => join.condition.iter().collect(),
        _ => Vec::new(),
    }
}

/// Whether two messages about one row can differ in this column.
fn varies(column: &Column) -> bool {
    let ColumnKind::Metadata { key, .. } = &column.kind else { return false };
    !matches!(
        key.rsplit('.').next(),
        Some("topic" | "partition" | "database" | "table" | "database_name" | "schema_name" | "table_name")
    )
}

fn refusal(tree: &Tree, mut culprit: &Expr) -> SqlError {
    while let Some(operand) = culprit.operands().iter().find(|operand| !is_deterministic(operand)) {
        culprit = operand;
    }
    let fields: Vec<Field> = tree.inputs.iter().flat_map(|input| input.columns.clone()).collect();
    let message = format!(
        "`{}` is not deterministic, so an update could not find the row that it replaces",
        culprit.display(&fields)
    );
    SqlError::new(tree.span, message).hint(
        "compute the value while the rows are still insert-only, or in the outermost SELECT as a column that is not \
         part of the sink's key",
    )
}

/// Moves the likes of `NOW() AS updated_at` behind a `Materialize`, which compares whole rows.
fn compute_after_materializing(mut tree: Tree) -> Tree {
    let Operator::Materialize(key) = &tree.operator else { return tree };
    let [Tree { operator: Operator::Calc(calc), inputs, columns, .. }] = tree.inputs.as_mut_slice() else {
        return tree;
    };
    let width = columns.len();
    let unchanged = exprs::identity(columns);
    let mut projection = unchanged.clone();
    for (index, (before, after)) in calc.projection.iter_mut().zip(&mut projection).enumerate() {
        if !key.contains(&index) && !is_deterministic(before) {
            *after = std::mem::replace(before, exprs::null(&after.ty)).remap(&|column| column + width);
        }
    }
    let Some(input) = inputs.first().filter(|_| projection != unchanged) else { return tree };
    calc.projection.extend(exprs::identity(&input.columns));
    columns.extend(input.columns.clone());
    let output = std::mem::replace(&mut tree.columns, columns.clone());
    let span = tree.span;
    super::prune::prune(tree.calc(Calc { filter: None, projection }, output, span))
}
