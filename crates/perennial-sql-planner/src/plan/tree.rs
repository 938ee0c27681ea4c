//! The operators of one query, before they are shared and named.

use std::time::Duration;

use perennial_sql_expr::{Expr, Field, functions};

use super::exprs::{self, Columns};
use crate::Span;
use crate::physical::{Calc, Operator};
use crate::table::Changes;

/// An operator that owns its inputs.
#[derive(Clone)]
pub(super) struct Tree {
    pub(super) operator: Operator,
    pub(super) inputs: Vec<Tree>,
    pub(super) columns: Vec<Field>,
    pub(super) changes: Changes,
    /// Where an error about this operator points.
    pub(super) span: Span,
    /// For each input, the TTL that a hint sets. Zero is forever.
    pub(super) ttls: [Option<Duration>; 2],
}

impl Tree {
    pub(super) fn width(&self) -> usize {
        self.columns.len()
    }

    pub(super) fn all_columns(&self) -> Columns {
        (0..self.width()).collect()
    }

    pub(super) fn is_updating(&self) -> bool {
        self.changes != Changes::InsertOnly
    }

    /// Adds an operator that keeps the columns.
    pub(super) fn then(self, operator: Operator, changes: Changes) -> Self {
        Self { operator, columns: self.columns.clone(), changes, span: self.span, inputs: vec![self], ttls: [None; 2] }
    }

    /// Adds a `Calc`.
    pub(super) fn calc(self, calc: Calc, columns: Vec<Field>, span: Span) -> Self {
        Self {
            operator: Operator::Calc(calc),
            columns,
            changes: self.changes,
            span,
            inputs: vec![self],
            ttls: [None; 2],
        }
    }

    /// Adds a `Calc`, merged with those below it where possible, unless it changes nothing.
    pub(super) fn merge_calc(mut self, calc: Calc, columns: Vec<Field>, span: Span) -> Self {
        if calc.filter.is_none() && columns == self.columns && calc.projection == exprs::identity(&columns) {
            return self;
        }
        if let Operator::Calc(inner) = &self.operator
            && let Some(merged) = merge(&calc, inner)
            && let Some(input) = self.inputs.pop()
        {
            return input.merge_calc(merged, columns, if inner.is_deterministic() { span } else { self.span });
        }
        self.calc(calc, columns, span)
    }

    /// Turns the changes of a source into retractions that repeat the last row of their key.
    pub(super) fn normalize(self, key: Vec<usize>) -> Self {
        let upserts = if self.changes == Changes::Retract {
            self.then(Operator::DropUpdateBefore, Changes::Upsert)
        } else {
            self
        };
        upserts.then(Operator::Normalize(key), Changes::Retract)
    }
}

impl Calc {
    pub(super) fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.filter.iter().chain(&self.projection)
    }

    pub(super) fn is_deterministic(&self) -> bool {
        self.exprs().all(functions::is_deterministic)
    }
}

/// One `Calc` for both, unless its projection would compute something twice.
///
/// Its filter may repeat a deterministic part of the projection: the rest is then computed only for rows that pass.
fn merge(outer: &Calc, inner: &Calc) -> Option<Calc> {
    let mut seen = Columns::new();
    let mut repeated = Columns::new();
    for expr in &outer.projection {
        expr.visit(&mut |part| repeated.extend(part.as_column().filter(|column| !seen.insert(*column))));
    }
    let definitions = |columns: Columns| columns.into_iter().filter_map(|column| inner.projection.get(column));
    if !definitions(repeated).all(exprs::is_trivial)
        || !definitions(exprs::reads(&outer.filter)).all(functions::is_deterministic)
    {
        return None;
    }
    let inline = |exprs: &[Expr]| -> Option<Vec<Expr>> {
        exprs.iter().map(|expr| exprs::inline(expr, &inner.projection)).collect()
    };
    let filter = exprs::conjunction(inner.filter.iter().cloned().chain(inline(outer.filter.as_slice())?));
    Some(Calc { filter, projection: inline(&outer.projection)? })
}
