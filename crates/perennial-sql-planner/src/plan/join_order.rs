//! Orders inner joins so that no avoidable cross product remains.
//!
//! Without statistics, the written order is the best guess. An input is only postponed until an equality connects it.

use std::collections::BTreeSet;
use std::ops::Range;

use perennial_sql_expr::Expr;
use perennial_sql_expr::functions::{can_fail, is_deterministic};

use super::exprs::{self, Columns};
use crate::Span;
use crate::calls::JoinKind;
use crate::logical::{Node, Relation};

/// Expects conditions in their joins. Those of reordered joins end up in a filter above them. Returns whether there are any.
pub(super) fn reorder(relation: &mut Relation) -> bool {
    let reordered = Chain::of(relation).reordered(relation);
    let is_reordered = reordered.is_some();
    if let Some(reordered) = reordered {
        *relation = reordered;
    }
    relation.inputs.iter_mut().fold(is_reordered, |any, input| reorder(input) | any)
}

/// Consecutive inner joins. Conditions refer to the columns of all inputs in their written order.
#[derive(Default)]
struct Chain<'a> {
    inputs: Vec<(&'a Relation, Range<usize>)>,
    conditions: Vec<Expr>,
}

/// The inputs that each side of an equality reads.
type Edge = [BTreeSet<usize>; 2];

impl<'a> Chain<'a> {
    fn of(relation: &'a Relation) -> Self {
        let (mut chain, input) = match (&relation.node, relation.inputs.as_slice()) {
            // A TTL hint belongs to the inputs of one particular join.
            (Node::Join { kind: JoinKind::Inner, condition, as_of: None }, [left, right])
                if relation.ttls == [None; 2] && is_deterministic(condition) =>
            {
                let mut chain = Self::of(left);
                chain.conditions.extend(exprs::conjuncts(condition));
                (chain, right)
            }
            _ => (Self::default(), relation),
        };
        let start = chain.inputs.last().map_or(0, |(_, columns)| columns.end);
        chain.inputs.push((input, start..start + input.columns.len()));
        chain
    }

    fn edges(&self) -> Vec<Edge> {
        let inputs = |columns: Columns| {
            let is_read = |(_, own): &(_, Range<usize>)| columns.range(own.clone()).next().is_some();
            (0..).zip(&self.inputs).filter(|(_, input)| is_read(input)).map(|(index, _)| index).collect()
        };
        let equalities = self.conditions.iter().filter(|condition| is_equality(condition)).flat_map(exprs::comparisons);
        equalities.map(|(a, _, b)| [a, b].map(|side| inputs(exprs::reads([side])))).collect()
    }

    /// `None` unless another order has fewer cross products, or has them later.
    fn reordered(&self, top: &Relation) -> Option<Relation> {
        // Another order would compute a key for rows that an earlier join has removed so far.
        let is_fallible_key = |condition: &Expr| is_equality(condition) && can_fail(condition);
        if self.inputs.len() < 3 || self.conditions.iter().any(is_fallible_key) {
            return None;
        }
        let edges = self.edges();
        let written = Vec::from_iter(0..self.inputs.len());
        let is_cross = |input: &usize| !connects(&edges, written.get(..*input).unwrap_or_default(), *input);
        let groups = connected_groups(&edges, written.clone());
        let is_written = groups.iter().flatten().eq(&written) && groups.iter().skip(1).all(|group| group.len() == 1);
        if is_written || groups.len() > written.iter().copied().filter(is_cross).count() {
            return None;
        }

        let input = |index: &usize| self.inputs.get(*index);
        let cross = |left, right| cross_join(left, right, top.span);
        let join_group = |group: &Vec<usize>| group.iter().filter_map(input).map(|it| it.0.clone()).reduce(cross);
        let joined = groups.iter().filter_map(join_group).reduce(cross)?;
        let old_columns = Vec::from_iter(groups.iter().flatten().filter_map(input).flat_map(|it| it.1.clone()));
        let place = |column: usize| old_columns.iter().position(|old| *old == column).unwrap_or(column);
        let moved = |expr: &Expr| expr.remap(&place);
        let above =
            |node, columns, input| Relation { node, inputs: vec![input], columns, span: top.span, ttls: [None; 2] };
        let filter = Node::Filter(exprs::conjunction(self.conditions.iter().map(moved))?);
        let projection = Node::Project(exprs::identity(&top.columns).iter().map(moved).collect());
        Some(above(projection, top.columns.clone(), above(filter, joined.columns.clone(), joined)))
    }
}

fn is_equality(condition: &Expr) -> bool {
    matches!(exprs::as_call(condition), Some(("=" | "IS NOT DISTINCT FROM", _)))
}

/// Whether joining `input` to those that are `joined` has a key.
fn connects(edges: &[Edge], joined: &[usize], input: usize) -> bool {
    edges.iter().any(|[a, b]| !a.is_empty() && a.iter().all(|it| joined.contains(it)) && b.iter().eq([&input]))
}

/// Each input of a group has a key with the earlier ones.
fn connected_groups(edges: &[Edge], mut remaining: Vec<usize>) -> Vec<Vec<usize>> {
    let mut groups = Vec::new();
    while !remaining.is_empty() {
        let mut group = vec![remaining.remove(0)];
        while let Some(next) = remaining.iter().position(|input| connects(edges, &group, *input)) {
            group.push(remaining.remove(next));
        }
        groups.push(group);
    }
    groups
}

fn cross_join(left: Relation, right: Relation, span: Span) -> Relation {
    Relation {
        node: Node::Join { kind: JoinKind::Inner, condition: exprs::boolean(true), as_of: None },
        columns: [left.columns.as_slice(), &right.columns].concat(),
        inputs: vec![left, right],
        span,
        ttls: [None; 2],
    }
}
