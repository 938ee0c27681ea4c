//! `LATERAL` subqueries, as joins.

use perennial_sql_expr::functions::is_deterministic;
use perennial_sql_expr::{DataType, Expr};
use sqlparser::ast::{self, JoinConstraint};

use super::block::{Block, Clause, OUTER};
use super::decorrelate::{has_correlation, is_correlated};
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
        self.refuse_repeated_evaluation(&right.relation, kind, &on, own.len())?;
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
        Ok(Source { relation, scope })
    }

    /// The join copies expressions to where they are used, and copies of a call such as `RAND()` would differ.
    fn refuse_repeated_evaluation(self, subquery: &Relation, kind: JoinKind, on: &Expr, left: usize) -> Result<()> {
        let (width, is_single_row) = (subquery.columns.len(), is_single_row(subquery));
        // Such a join guards each value with all conditions.
        let condition_copies = if kind == JoinKind::Left && is_single_row { width } else { 1 };
        let (inlining, mut uses) =
            (Inlining { is_single_row, condition_copies }, [vec![0; left], vec![1; width]].concat());
        if count_uses(on, condition_copies, &mut uses) && inlining.evaluates_once(subquery, uses.split_off(left)) {
            return Ok(());
        }
        let error =
            self.unsupported("a LATERAL join that uses the value of a non-deterministic function more than once");
        Err(error.hint("compute that value in a subquery without LATERAL, or after the join"))
    }

    /// Evaluates a subquery that [has a single row](is_single_row), and joins its aggregates to `left`.
    fn single_row(self, left: &mut Relation, subquery: &Relation) -> Result<SingleRow> {
        let Some(input) = subquery.inputs.first() else { return Ok(SingleRow::default()) };
        if let Node::Aggregate { calls, .. } = &subquery.node {
            let scope = Scope::default();
            let block = Block::new(self, &scope, Clause::Select);
            let mut stage = Stage::new(&block, build::take(left));
            let values = stage.aggregates(self.at(subquery.span), self.decorrelate(input)?, calls, false)?;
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

/// How the expressions of a subquery become those of a join.
#[derive(Clone, Copy)]
struct Inlining {
    is_single_row: bool,
    /// The copies of each condition that moves into the join.
    condition_copies: usize,
}

impl Inlining {
    /// A condition that moves above an aggregate or a top-N decides for many rows at once, which is as wrong as a copy.
    const BELOW_GROUPS: Self = Self { is_single_row: false, condition_copies: 2 };

    /// Whether no non-deterministic expression is copied. `uses` is the number of copies of each column of the subquery.
    fn evaluates_once(self, subquery: &Relation, mut uses: Vec<usize>) -> bool {
        let is_inlined = self.is_single_row || has_correlation(subquery);
        let Some(input) = subquery.inputs.first().filter(|_| is_inlined) else { return true };
        match &subquery.node {
            Node::Project(exprs) => {
                let mut input_uses = vec![0; input.columns.len()];
                exprs.iter().zip(uses).all(|(expr, copies)| count_uses(expr, copies, &mut input_uses))
                    && self.evaluates_once(input, input_uses)
            }
            Node::Filter(condition) => {
                let all_move = self.is_single_row || projects_outer_columns(input);
                let copies = |part: &Expr| if all_move || is_correlated(part) { self.condition_copies } else { 1 };
                build::conjuncts(condition.clone()).iter().all(|part| count_uses(part, copies(part), &mut uses))
                    && self.evaluates_once(input, uses)
            }
            Node::Sort { order, .. } => {
                order.iter().for_each(|field| add_uses(&mut uses, field.column, 1));
                Self::BELOW_GROUPS.evaluates_once(input, uses)
            }
            _ => Self::BELOW_GROUPS.evaluates_once(input, vec![1; input.columns.len()]),
        }
    }
}

fn projects_outer_columns(relation: &Relation) -> bool {
    matches!(&relation.node, Node::Project(exprs) if exprs.iter().any(is_correlated))
        || relation.inputs.iter().any(projects_outer_columns)
}

/// Adds the columns that `copies` copies of an expression use. Returns false if the copies could differ.
fn count_uses(expr: &Expr, copies: usize, uses: &mut [usize]) -> bool {
    expr.visit(&mut |part| part.as_column().into_iter().for_each(|column| add_uses(uses, column, copies)));
    copies <= 1 || is_deterministic(expr)
}

/// Ignores a column of the outer query.
fn add_uses(uses: &mut [usize], column: usize, count: usize) {
    if let Some(uses) = uses.get_mut(column) {
        *uses = uses.saturating_add(count);
    }
}

fn has_aggregate(subquery: &Relation) -> bool {
    matches!(subquery.node, Node::Aggregate { .. }) || subquery.inputs.iter().any(has_aggregate)
}
