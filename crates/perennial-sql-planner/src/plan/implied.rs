//! Conditions that follow from those of a join, and that can be applied earlier.
//!
//! Only deterministic conditions that cannot fail are copied or moved, because they lose the conditions that guarded them.

use std::ops::Range;

use perennial_sql_expr::functions::{can_fail, is_deterministic};
use perennial_sql_expr::{DataType, Expr};

use super::exprs::{self, Columns, Equality, as_call, conjunction, conjuncts, predicate, reads_only};

fn is_movable(condition: &Expr) -> bool {
    is_deterministic(condition) && !can_fail(condition)
}

/// The conjuncts of each operand of nested `OR`s.
fn branches(condition: &Expr) -> Vec<Vec<Expr>> {
    match as_call(condition) {
        Some(("OR", operands)) => operands.iter().flat_map(branches).collect(),
        _ => vec![conjuncts(condition)],
    }
}

/// `None` if a branch is empty, and therefore true.
fn disjunction(branches: Vec<Vec<Expr>>) -> Option<Expr> {
    Some(predicate("OR", branches.into_iter().map(conjunction).collect::<Option<_>>()?))
}

/// Takes `a = b` for `b = a`.
fn is_same(a: &Expr, b: &Expr) -> bool {
    a == b || exprs::comparisons(a).first().is_some_and(|written| exprs::comparisons(b).contains(written))
}

/// Turns `(a AND b) OR (a AND c)` into `a` and `b OR c`.
pub(super) fn factor(condition: &Expr) -> Vec<Expr> {
    let mut branches = branches(condition);
    let mut common = match branches.as_slice() {
        [first, _, ..] => first.clone(),
        _ => Vec::new(),
    };
    common.retain(|part| is_movable(part) && branches.iter().all(|branch| branch.iter().any(|it| is_same(it, part))));
    if common.is_empty() {
        return vec![condition.clone()];
    }
    for branch in &mut branches {
        branch.retain(|part| !common.iter().any(|it| is_same(it, part)));
    }
    common.extend(disjunction(branches));
    common
}

/// What an `OR` requires of some columns alone, if each of its branches requires something.
pub(super) fn of_columns(condition: &Expr, columns: Range<usize>) -> Option<Expr> {
    let mut branches = Some(branches(condition)).filter(|branches| branches.len() > 1)?;
    let is_own = |part: &Expr| !exprs::reads([part]).is_empty() && reads_only(part, columns.clone());
    branches.iter_mut().for_each(|branch| branch.retain(|part| is_own(part) && is_movable(part)));
    disjunction(branches)
}

/// The columns of a key, left and right, if equal values of them are indistinguishable. `0.0` and `-0.0` are not.
pub(super) fn key_columns(Equality { left, right, .. }: &Equality) -> Option<[usize; 2]> {
    use DataType::{Array, Double, Float, Map, Multiset, Row};
    let is_exact =
        left.ty == right.ty && !matches!(left.ty, Float | Double | Array(_) | Map(..) | Multiset(_) | Row(_));
    Some([left.as_column()?, right.as_column()?]).filter(|_| is_exact)
}

/// A condition on the column `from` alone, as one on the equal column `to`.
pub(super) fn across_key(condition: &Expr, from: usize, to: usize) -> Option<Expr> {
    (exprs::reads([condition]) == Columns::from([from]) && is_movable(condition)).then(|| condition.remap(&|_| to))
}
