//! `LATERAL` subqueries, as joins.

use perennial_sql_expr::functions::is_deterministic;
use perennial_sql_expr::{DataType, Expr};
use sqlparser::ast::{self, JoinConstraint};

use super::block::{Block, Clause, OUTER};
use super::decorrelate::has_correlation;
use super::from::Source;
use super::scope::Scope;
use super::stage::Stage;
use super::{Binder, Result, build};
use crate::calls::JoinKind;
use crate::logical::{Node, Relation};

/// A subquery that gives one row for each left row that satisfies the conditions. Both are over the left rows.
#[derive(Default)]
struct SingleRow {
    values: Vec<Expr>,
    conditions: Vec<Expr>,
}

impl Binder<'_> {
    /// Binds a subquery that can use the columns of `left`.
    pub(super) fn lateral_query(self, query: &ast::Query, left: &Scope) -> Result<Relation> {
        let outer = [self.outer, &[left]].concat();
        Binder { outer: &outer, is_lateral: true, ..self }.query(query)
    }

    /// Joins a subquery that uses columns of `left`.
    pub(super) fn correlated_join(
        self,
        left: Source,
        right: Source,
        kind: JoinKind,
        constraint: &JoinConstraint,
    ) -> Result<Source> {
        if !matches!(kind, JoinKind::Inner | JoinKind::Left) {
            let error = self.error("a RIGHT or FULL JOIN cannot have a LATERAL subquery that uses the left table");
            return Err(error.hint("use a CROSS, INNER or LEFT JOIN"));
        }
        let ttls = [self.ttl_of(&left.scope), self.ttl_of(&right.scope)];
        let own = build::references(&left.relation.columns);
        let columns = [left.relation.columns.as_slice(), &right.relation.columns].concat();
        let (scope, on) = self.constrain(left.scope, right.scope.shifted(own.len()), kind, constraint)?;
        let written_calls = varying_calls(&on) + varying_calls_in(&left.relation) + varying_calls_in(&right.relation);
        let on = |values: &[Expr]| self.substitute(&on, &[&own, values].concat());

        let (mut relation, subquery) = (left.relation, right.relation);
        // Each right value is null unless `is_matched` is true.
        let (values, is_matched) = if is_single_row(&subquery) {
            let SingleRow { values, mut conditions } = self.single_row(&mut relation, &subquery)?;
            if has_aggregate(&subquery) {
                relation.ttls = ttls;
            }
            conditions.push(on(&values)?);
            if kind == JoinKind::Inner {
                relation = self.filter(relation, std::mem::take(&mut conditions))?;
            }
            (values, self.all_of(conditions)?)
        } else {
            let mut rows = self.decorrelate(&subquery)?;
            let place = |column: usize| column.checked_sub(OUTER).unwrap_or(own.len() + column);
            let values = Vec::from_iter(rows.values.iter().map(|value| value.remap(&place)));
            let conditions = rows.conditions.iter().map(|condition| condition.remap(&place)).chain([on(&values)?]);
            let condition = self.all_of(conditions.collect())?;
            let mut is_matched = build::boolean(true);
            // An outer join pads only the columns of its right input.
            if kind == JoinKind::Left && rows.values.iter().any(|it| it.as_column().is_none_or(|it| it >= OUTER)) {
                let marker = self.materialize_one(&mut rows.relation, is_matched)?;
                is_matched = Expr::column(place(marker), DataType::Boolean);
            }
            relation = Relation { ttls, ..self.join(kind, [relation, rows.relation], condition, None)? };
            (values, is_matched)
        };
        let padded = values.into_iter().map(|value| self.null_unless(&is_matched, value));
        let exprs = own.iter().cloned().map(Ok).chain(padded).collect::<Result<_>>()?;
        let relation = self.project(relation, exprs, columns)?;
        // The join copies expressions to where they are used, and copies of a call such as `RAND()` would differ.
        if varying_calls_in(&relation) > written_calls {
            let error =
                self.unsupported("a LATERAL join that uses the value of a non-deterministic function more than once");
            return Err(error.hint("compute that value in a subquery without LATERAL, or after the join"));
        }
        Ok(Source { relation, scope })
    }

    /// Evaluates a subquery that [has a single row](is_single_row), and joins its aggregates to `left`.
    fn single_row(self, left: &mut Relation, subquery: &Relation) -> Result<SingleRow> {
        let Some(input) = subquery.inputs.first() else { return Ok(SingleRow::default()) };
        if let Node::Aggregate { calls, .. } = &subquery.node {
            let scope = Scope::default();
            let block = Block::new(self, &scope, Clause::Select);
            let mut stage = Stage::new(&block, build::take(left));
            let values = stage.aggregates(self.at(subquery.span), self.decorrelate(input)?, calls)?;
            *left = stage.relation;
            return Ok(SingleRow { values, conditions: Vec::new() });
        }
        let mut row = self.single_row(left, input)?;
        let exprs = build::expressions(&subquery.node).into_iter().map(|expr| {
            Ok(self.substitute(expr, &row.values)?.remap(&|column| column.checked_sub(OUTER).unwrap_or(column)))
        });
        let exprs = exprs.collect::<Result<_>>()?;
        match subquery.node {
            Node::Project(_) => row.values = exprs,
            _ => row.conditions.extend(exprs),
        }
        Ok(row)
    }

    fn all_of(self, mut conditions: Vec<Expr>) -> Result<Expr> {
        conditions.retain(|condition| *condition != build::boolean(true));
        self.and(conditions)
    }

    fn null_unless(self, condition: &Expr, value: Expr) -> Result<Expr> {
        if *condition == build::boolean(true) {
            return Ok(value);
        }
        let null = build::null(value.ty.clone());
        self.call("CASE", vec![self.copy(condition)?, value, null])
    }
}

/// Whether it only filters and projects one row: that of a `SELECT` without `FROM`, or of a correlated aggregate without `GROUP BY`.
fn is_single_row(subquery: &Relation) -> bool {
    match &subquery.node {
        Node::Values(rows) => rows.len() == 1 && subquery.columns.is_empty(),
        Node::Aggregate { keys, .. } => keys.is_empty() && has_correlation(subquery),
        Node::Project(_) | Node::Filter(_) => subquery.inputs.iter().all(is_single_row),
        _ => false,
    }
}

/// Counts the innermost calls that are not deterministic.
fn varying_calls(expr: &Expr) -> usize {
    if is_deterministic(expr) { 0 } else { expr.operands().iter().map(varying_calls).sum::<usize>().max(1) }
}

fn varying_calls_in(relation: &Relation) -> usize {
    let own = build::expressions(&relation.node).into_iter().map(varying_calls);
    own.chain(relation.inputs.iter().map(varying_calls_in)).sum()
}

fn has_aggregate(subquery: &Relation) -> bool {
    matches!(subquery.node, Node::Aggregate { .. }) || subquery.inputs.iter().any(has_aggregate)
}
