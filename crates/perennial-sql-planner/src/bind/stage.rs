//! Builds the operations of a `SELECT`, and rewrites its bound expressions to read their results.

use perennial_sql_expr::{Expr, ExprKind, functions};

use super::block::{Block, Deferred, OUTER};
use super::decorrelate::is_correlated;
use super::subquery::{Subquery, Test};
use super::{Binder, Result, build};
use crate::SqlError;
use crate::logical::Relation;

/// The operations so far. Except for grouping, each keeps the columns of its input in place.
pub(super) struct Stage<'a> {
    pub(super) block: &'a Block<'a>,
    pub(super) relation: Relation,
    /// Bound expressions that are already computed, and how to read each from `relation`.
    pub(super) computed: Vec<(Expr, Expr)>,
    /// The columns of `FROM` are gone.
    pub(super) is_grouped: bool,
}

impl<'a> Stage<'a> {
    pub(super) fn new(block: &'a Block<'a>, relation: Relation) -> Self {
        Self { block, relation, computed: Vec::new(), is_grouped: false }
    }

    /// Rewrites a bound expression to one over `relation`, and joins the subqueries in it.
    pub(super) fn lower(&mut self, expr: &Expr) -> Result<Expr> {
        build::try_replace(expr, &mut |part| self.replacement(part))
    }

    pub(super) fn lower_all<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> Result<Vec<Expr>> {
        exprs.into_iter().map(|expr| self.lower(expr)).collect()
    }

    /// The columns of `relation` that hold these bound expressions.
    pub(super) fn columns<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> Result<Vec<usize>> {
        let exprs = self.lower_all(exprs)?;
        self.block.binder.materialize(&mut self.relation, exprs)
    }

    fn replacement(&mut self, part: &Expr) -> Result<Option<Expr>> {
        // A literal stays one even if it is a group key, since functions need some arguments to be constant.
        if matches!(part.kind, ExprKind::Literal(_)) {
            return Ok(None);
        }
        let block = self.block;
        if let Some((_, result)) = self.computed.iter().find(|(bound, _)| bound == part) {
            return block.binder.copy(result).map(Some);
        }
        if let Some(placeholder) = block.placeholder(part) {
            let binder = block.binder.at(placeholder.span);
            let Deferred::Subquery(subquery) = &placeholder.value else {
                return Err(binder
                    .error("window functions cannot be nested")
                    .hint("compute the inner function in a subquery"));
            };
            let result = self.subquery_value(binder, subquery)?;
            self.computed.push((part.clone(), result.clone()));
            return Ok(Some(result));
        }
        match part.as_column() {
            Some(column) if self.is_grouped && column < OUTER => Err(self.not_grouped(column)),
            _ => Ok(None),
        }
    }

    fn not_grouped(&self, column: usize) -> SqlError {
        let binder = self.block.binder;
        match self.block.uses.iter().find(|(used, _)| *used == column) {
            Some((_, name)) => binder
                .at_name(name)
                .error(format!("the column `{}` is neither in GROUP BY nor in an aggregate", name.value))
                .hint(format!("add `{0}` to GROUP BY, or write an aggregate such as MAX({0})", name.value)),
            None => binder.error("a subquery uses a column that is not in GROUP BY").hint("add the column to GROUP BY"),
        }
    }

    /// Applies `WHERE`, `HAVING` or `QUALIFY`.
    pub(super) fn filter(&mut self, binder: Binder, condition: Expr) -> Result<()> {
        let has_subquery = |expr: &Expr| {
            let mut found = false;
            expr.visit(&mut |part| {
                found |= self.block.placeholder(part).is_some_and(|part| matches!(part.value, Deferred::Subquery(_)))
            });
            found
        };
        // Simple conditions come first, so that joins keep fewer rows; correlated ones last, where they can be pulled up.
        let mut follows_subquery = false;
        let (late, simple): (Vec<_>, Vec<_>) = build::conjuncts(condition).into_iter().partition(|part| {
            follows_subquery |= has_subquery(part);
            // An earlier subquery may remove the rows on which this fails. But an equality may be the key of a join.
            let is_guarded =
                follows_subquery && functions::can_fail(part) && !matches!(part.kind, ExprKind::Call("=", _));
            is_guarded || has_subquery(part) || is_correlated(part)
        });
        let simple = self.lower_all(&simple)?;
        self.relation = binder.filter(build::take(&mut self.relation), simple)?;
        let mut remaining = Vec::new();
        for conjunct in &late {
            match self.existence_test(conjunct, false) {
                Some((subquery, negated)) => self.semi_join(binder.at(subquery.relation.span), subquery, negated)?,
                None => remaining.push(self.lower(conjunct)?),
            }
        }
        self.relation = binder.filter(build::take(&mut self.relation), remaining)?;
        Ok(())
    }

    /// The subquery of `[NOT] IN` or `[NOT] EXISTS`, and whether it is negated.
    fn existence_test(&self, expr: &Expr, negated: bool) -> Option<(&'a Subquery, bool)> {
        if let ExprKind::Call("NOT", operands) = &expr.kind {
            return self.existence_test(operands.first()?, !negated);
        }
        match &self.block.placeholder(expr)?.value {
            Deferred::Subquery(subquery) if subquery.test != Test::Scalar => Some((subquery, negated)),
            _ => None,
        }
    }
}
