//! Moves a subquery's conditions on the outer query to its top, where they can become the condition of a join.

use perennial_sql_expr::functions::is_deterministic;
use perennial_sql_expr::{DataType, Expr, ExprKind, Field, SortField};

use super::block::OUTER;
use super::{Binder, Result, build};
use crate::calls::AggregateCall;
use crate::logical::{Node, Ranking, Relation};

/// A subquery in the form `SELECT values FROM relation WHERE conditions`. `relation` uses no outer columns, and only the values of a
/// `LATERAL` subquery do.
pub(super) struct Decorrelated {
    pub(super) relation: Relation,
    pub(super) conditions: Vec<Expr>,
    pub(super) values: Vec<Expr>,
}

pub(super) fn is_correlated(expr: &Expr) -> bool {
    build::uses(expr, &|column| column >= OUTER)
}

fn is_inner(expr: &Expr) -> bool {
    build::uses(expr, &|column| column < OUTER)
}

pub(super) fn has_correlation(relation: &Relation) -> bool {
    build::expressions(&relation.node).into_iter().any(is_correlated) || relation.inputs.iter().any(has_correlation)
}

impl Binder<'_> {
    pub(super) fn decorrelate(self, relation: &Relation) -> Result<Decorrelated> {
        if !has_correlation(relation) {
            let values = build::references(&relation.columns);
            return Ok(Decorrelated { relation: self.copy_relation(relation)?, conditions: Vec::new(), values });
        }
        let binder = self.at(relation.span);
        let obstacle = match (&relation.node, relation.inputs.as_slice()) {
            (Node::Filter(condition), [input]) => {
                let input = self.decorrelate(input)?;
                let condition = binder.substitute(condition, &input.values)?;
                return input.filter(binder, build::conjuncts(condition));
            }
            (Node::Project(exprs), [input]) => {
                let input = self.decorrelate(input)?;
                let values = exprs.iter().map(|expr| binder.substitute(expr, &input.values)).collect::<Result<_>>()?;
                return Ok(Decorrelated { values, ..input });
            }
            (Node::Aggregate { keys, calls, .. }, [input]) if !keys.is_empty() => {
                return self.decorrelate_for_groups(input)?.group(binder, keys, calls);
            }
            (Node::Sort { order, offset, limit: Some(limit) }, [input]) if !order.is_empty() => {
                return self.decorrelate_for_groups(input)?.top(binder, order, *offset, *limit);
            }
            (Node::Aggregate { .. }, _) => "this aggregate without GROUP BY",
            (Node::Sort { .. }, _) => "OFFSET without LIMIT, or an unordered LIMIT",
            (Node::Match(_), _) => "MATCH_RECOGNIZE",
            (Node::Union, _) => "UNION",
            (Node::Window { .. } | Node::Over { .. } | Node::RowNumber { .. }, _) => "a window",
            _ => "a join or a nested subquery",
        };
        Err(binder
            .unsupported(format!("a correlated subquery that applies {obstacle} after a condition on the outer query"))
            .hint("rewrite the subquery as a join"))
    }

    /// The same for the input of an aggregate or a top-N, whose conditions then decide for many rows at once.
    pub(super) fn decorrelate_for_groups(self, relation: &Relation) -> Result<Decorrelated> {
        let rows = self.decorrelate(relation)?;
        self.at(relation.span).refuse_random(&rows.conditions)?;
        Ok(rows)
    }

    /// Refuses conditions on the outer query that would have to be evaluated for each pair of rows.
    pub(super) fn refuse_random(self, conditions: &[Expr]) -> Result<()> {
        if self.catalog.is_second_version.get() || !conditions.iter().any(is_random) {
            return Ok(());
        }
        let feature = "in this kind of subquery, a non-deterministic function in a condition on the outer query";
        Err(self
            .unsupported(feature)
            .hint("compute that value as a column of the outer or the inner table, or use a join"))
    }
}

/// Whether it is not deterministic for another reason than the clock, which many rows may read at once.
fn is_random(expr: &Expr) -> bool {
    if !expr.operands().iter().all(is_deterministic) {
        return expr.operands().iter().any(is_random);
    }
    !(is_deterministic(expr) || expr.ty.is_timestamp() || matches!(expr.ty, DataType::Date | DataType::Time(_)))
}

impl Decorrelated {
    /// Adds conditions over `relation` and the outer query.
    pub(super) fn filter(mut self, binder: Binder, conditions: Vec<Expr>) -> Result<Self> {
        let (correlated, own): (Vec<_>, Vec<_>) = conditions.into_iter().partition(is_correlated);
        self.conditions.extend(correlated);
        self.relation = binder.filter(self.relation, own)?;
        Ok(self)
    }

    /// Whether each condition that reads the subquery equates a value of it with one of the outer query.
    pub(super) fn has_only_equalities(&self) -> bool {
        self.conditions.iter().filter(|condition| is_inner(condition)).all(is_key_equality)
    }

    /// Aggregates `values`. The inner side of each condition becomes another key, so an outer row matches whole groups.
    pub(super) fn group(self, binder: Binder, keys: &[usize], calls: &[AggregateCall]) -> Result<Self> {
        let Self { relation, mut conditions, mut values } = self;
        refuse_outer_columns(binder, &values, "GROUP BY or DISTINCT")?;
        let mut all_keys = keys.to_vec();
        for inner in inner_sides(binder, &mut conditions)? {
            let key = build::intern(&mut all_keys, build::intern(&mut values, inner.clone()));
            inner.kind = ExprKind::Column(key);
        }
        let columns = values.iter().map(|value| build::field_for(value, &relation.columns)).collect();
        let added = keys.len()..all_keys.len();
        let relation = binder.group_by(binder.project(relation, values, columns)?, all_keys, calls.to_vec())?;
        let mut values = build::references(&relation.columns);
        values.drain(added);
        Ok(Self { relation, conditions, values })
    }

    /// Applies `ORDER BY … LIMIT` to the rows of each outer row, as a top-N that the inner sides of the conditions partition.
    fn top(mut self, binder: Binder, order: &[SortField], offset: u64, limit: u64) -> Result<Self> {
        let keys = Vec::from_iter(order.iter().filter_map(|field| self.values.get(field.column).cloned()));
        refuse_outer_columns(binder, &keys, "ORDER BY")?;
        let sides = inner_sides(binder, &mut self.conditions)?.into_iter().map(|side| side.clone()).collect();
        let mut partition = Vec::new();
        for column in binder.materialize(&mut self.relation, sides)? {
            build::intern(&mut partition, column);
        }
        let columns = binder.materialize(&mut self.relation, keys)?;
        let order = order.iter().zip(columns).map(|(field, column)| SortField { column, ..*field }).collect();
        let rank = Expr::column(self.relation.columns.len(), DataType::BigInt);
        let node = Node::RowNumber { function: Ranking::RowNumber, partition, order };
        let ranked = binder.append(self.relation, node, vec![Field::new("ROW_NUMBER()", DataType::BigInt)])?;
        let compare = |sign, bound: u64| {
            binder.call(sign, vec![rank.clone(), build::bigint(bound.try_into().unwrap_or(i64::MAX))])
        };
        let bounds = vec![compare(">", offset)?, compare("<=", offset.saturating_add(limit))?];
        Ok(Self { relation: binder.filter(ranked, bounds)?, ..self })
    }
}

/// Whether a condition is an equality of which one side reads only the subquery, and the other does not read it.
fn is_key_equality(condition: &Expr) -> bool {
    matches!(&condition.kind, ExprKind::Call("=" | "IS NOT DISTINCT FROM", sides)
        if !sides.iter().all(is_inner) && sides.iter().any(|side| is_inner(side) && !is_correlated(side)))
}

/// The subquery's side of each condition that reads it. Fails unless all those are equalities with the outer query.
fn inner_sides<'e>(binder: Binder, conditions: &'e mut [Expr]) -> Result<Vec<&'e mut Expr>> {
    let inner_side = |condition: &'e mut Expr| {
        let is_equality = is_key_equality(condition);
        let sides = match &mut condition.kind {
            ExprKind::Call(_, sides) if is_equality => sides.as_mut_slice(),
            _ => &mut [],
        };
        sides.iter_mut().find(|side| is_inner(side)).ok_or_else(|| {
            let error = binder.unsupported(
                "in this kind of subquery, comparing with a column of the outer query by an operator other than `=`",
            );
            error.hint(
                "give each query its own side of `=`; or use a join, or a simple IN or EXISTS subquery that is combined with other conditions only by AND",
            )
        })
    };
    conditions.iter_mut().filter(|condition| is_inner(condition)).map(inner_side).collect()
}

fn refuse_outer_columns(binder: Binder, values: &[Expr], clause: &str) -> Result<()> {
    if !values.iter().any(is_correlated) {
        return Ok(());
    }
    let error = binder.unsupported(format!("using a column of the outer query in the input of {clause}"));
    Err(error.hint("use the column outside the subquery"))
}
