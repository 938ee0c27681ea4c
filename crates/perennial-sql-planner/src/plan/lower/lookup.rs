//! `FOR SYSTEM_TIME AS OF` processing time: a query to a database for each row.

use std::sync::Arc;

use perennial_sql_expr::{Expr, functions};

use super::Context;
use super::stream::Stream;
use crate::SqlError;
use crate::logical::{Node, Relation};
use crate::physical::{JoinKey, Lookup, Operator};
use crate::plan::exprs::{self, Equality};
use crate::table::Table;

pub(super) fn lower(
    left: Stream,
    conditions: Vec<Expr>,
    outer: bool,
    relation: &Relation,
    context: Context<'_>,
) -> Result<Stream, SqlError> {
    let span = relation.span;
    let width = left.tree.width();
    let Some(view) = TableView::of(relation.input(1)?).and_then(|view| view.joined(&left, &conditions)) else {
        return Err(SqlError::new(span, "the right side of a lookup join must be a table, or a simple view of one")
            .hint(
                "use a regular join, or an event-time temporal join: FOR SYSTEM_TIME AS OF a column with a WATERMARK",
            ));
    };
    context.connectors.lookup(view.table)?;
    let (values, mut keys, residual) = split_keys(view.conditions, width);
    let (left, key_columns) = left.with_columns(values, span);
    keys.iter_mut().zip(key_columns).for_each(|(key, column)| key.left = column);
    let Some(first_key) = keys.first() else {
        return Err(SqlError::new(
            span,
            format!("a lookup join needs an equality with a column of `{}`", view.table.name),
        )
        .hint(
            "in ON, use `=` on a non-computed column of the lookup table, and cast the other operand to that \
            column's type",
        ));
    };

    let added = left.tree.width() - width;
    let shift = |expr: &Expr| expr.remap(&|column| if column < width { column } else { column + added });
    let columns = [left.tree.columns.clone(), view.table.fields()].concat();
    let is_padded = exprs::predicate("IS NULL", vec![exprs::column(&columns, width + added + first_key.right)]);
    let is_found = exprs::predicate("NOT", vec![is_padded]);
    // A computed column is null in a row without a match, whatever its expression makes of nulls.
    let pad =
        |expr: Expr| if outer && expr.as_column().is_none() { exprs::guarded(is_found.clone(), expr) } else { expr };
    let projection = view.projection.iter().map(shift).map(pad).collect();
    let condition = exprs::conjunction(residual.iter().map(shift));
    let lookup = Lookup { table: Arc::clone(view.table), keys, condition, outer };
    Ok(left.extend(Operator::Lookup(lookup), columns, span).project(projection, relation.columns.clone(), span))
}

/// The values to look up, a key for each whose left column is still to be set, and the remaining conditions.
fn split_keys(conditions: Vec<Expr>, width: usize) -> (Vec<Expr>, Vec<JoinKey>, Vec<Expr>) {
    let mut values = Vec::new();
    let mut keys: Vec<JoinKey> = Vec::new();
    let mut residual = Vec::new();
    for condition in conditions {
        let key = exprs::comparisons(&condition).into_iter().find_map(|(value, name, stored)| {
            (name == "=" && exprs::reads_only(value, 0..width)).then(|| lookup_key(value, stored, width))?
        });
        let is_exact = Equality::of(&condition, width).is_some_and(|equality| equality.right.as_column().is_some());
        let key = key.filter(|(_, column)| keys.iter().all(|key| key.right != *column));
        if key.is_none() || !is_exact {
            residual.push(condition);
        }
        if let Some((value, right)) = key {
            values.push(value);
            keys.push(JoinKey { left: 0, right, nulls_match: false });
        }
    }
    (values, keys, residual)
}

/// The value in the type of the table's column, and that column. A narrowed value can find a row that is not equal.
fn lookup_key(value: &Expr, stored: &Expr, width: usize) -> Option<(Expr, usize)> {
    let column = exprs::injective_source(stored)?.checked_sub(width)?;
    match stored.operands() {
        [] => Some((value.clone(), column)),
        [original] if original.as_column().is_some() => {
            Some((functions::try_cast(value.clone(), &original.ty).ok()?, column))
        }
        _ => None,
    }
}

/// Filters and projections of one table, over the columns that its connector gives.
struct TableView<'a> {
    table: &'a Arc<Table>,
    conditions: Vec<Expr>,
    projection: Vec<Expr>,
}

impl<'a> TableView<'a> {
    fn of(relation: &'a Relation) -> Option<Self> {
        if let Node::Scan(table) = &relation.node {
            return Some(Self { table, conditions: Vec::new(), projection: super::definitions(table) });
        }
        let mut view = Self::of(relation.inputs.first()?)?;
        match &relation.node {
            Node::Filter(condition) => view.conditions.extend(view.inline(&exprs::conjuncts(condition))?),
            Node::Project(projection) => view.projection = view.inline(projection)?,
            _ => return None,
        }
        Some(view)
    }

    /// Puts the left columns before the table's, and adds the join's conditions.
    fn joined(mut self, left: &Stream, conditions: &[Expr]) -> Option<Self> {
        for expr in self.conditions.iter_mut().chain(&mut self.projection) {
            *expr = expr.remap(&|column| column + left.tree.width());
        }
        self.projection.splice(..0, exprs::identity(&left.tree.columns));
        self.conditions.extend(self.inline(conditions)?);
        Some(self)
    }

    fn inline(&self, exprs: &[Expr]) -> Option<Vec<Expr>> {
        exprs.iter().map(|expr| exprs::inline(expr, &self.projection)).collect()
    }
}
