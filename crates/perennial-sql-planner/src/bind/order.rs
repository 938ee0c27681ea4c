//! `ORDER BY`, `LIMIT`, `OFFSET` and `FETCH`, and the projection around them.

use perennial_sql_expr::{DataType, Expr, Field, SortField};
use sqlparser::ast;

use super::block::Block;
use super::stage::Stage;
use super::{Binder, Result, build, literal, syntax};
use crate::Span;
use crate::logical::{Node, Relation};

/// The clauses after the body of a query.
#[derive(Default)]
pub(super) struct Ordering<'a> {
    pub(super) items: &'a [ast::OrderByExpr],
    offset: u64,
    limit: Option<u64>,
    span: Span,
}

#[derive(PartialEq)]
pub(super) struct OrderItem {
    pub(super) expr: Expr,
    pub(super) descending: bool,
    nulls_first: bool,
}

impl OrderItem {
    pub(super) fn field(&self, column: usize) -> SortField {
        SortField { column, descending: self.descending, nulls_first: self.nulls_first }
    }
}

impl Binder<'_> {
    pub(super) fn ordering<'e>(
        self,
        order: Option<&'e ast::OrderBy>,
        limit: Option<&ast::LimitClause>,
        fetch: Option<&ast::Fetch>,
    ) -> Result<Ordering<'e>> {
        let items = match order {
            None => &[][..],
            Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(items), interpolate: None }) => items,
            Some(_) => return Err(self.unsupported("this form of ORDER BY").hint("list the columns")),
        };
        let (limit, offset) = match limit {
            None => (None, None),
            Some(ast::LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
                (limit.as_ref(), offset.as_ref().map(|ast::Offset { value, rows: _ }| value))
            }
            Some(_) => return Err(self.unsupported("this form of LIMIT").hint("write LIMIT n OFFSET m")),
        };
        let span = items.first().map(|item| &item.expr).or(limit).or(offset).map_or(self.span, syntax::position);
        let offset = offset.map_or(Ok(0), |offset| self.count(offset, "OFFSET"))?;
        let mut limit = limit.map(|limit| self.count(limit, "LIMIT")).transpose()?;
        if let Some(ast::Fetch { with_ties, percent, quantity }) = fetch {
            self.at(span).refuse(&[
                (*with_ties, "WITH TIES"),
                (*percent, "PERCENT"),
                (limit.is_some(), "FETCH after LIMIT"),
            ])?;
            limit = Some(quantity.as_ref().map_or(Ok(1), |quantity| self.count(quantity, "FETCH"))?);
        }
        Ok(Ordering { items, offset, limit, span })
    }

    /// `expr` is the item's bound expression.
    pub(super) fn order_item(self, item: &ast::OrderByExpr, expr: Expr) -> Result<OrderItem> {
        let ast::OrderByExpr { expr: syntax, options: ast::OrderByOptions { sort, nulls_first }, with_fill } = item;
        self.at_expr(syntax).refuse(&[
            (with_fill.is_some(), "WITH FILL"),
            (matches!(sort, Some(ast::OrderBySort::Using(_))), "ORDER BY … USING"),
            (matches!(expr.ty, DataType::Map(..) | DataType::Multiset(_)), "ordering by a MAP or MULTISET"),
        ])?;
        let descending = matches!(sort, Some(ast::OrderBySort::Desc));
        Ok(OrderItem { expr, descending, nulls_first: nulls_first.unwrap_or(!descending) })
    }
}

impl Block<'_> {
    /// Binds a query's `ORDER BY`, in which a number is a position in the select list.
    pub(super) fn order_by(&mut self, ordering: &Ordering) -> Result<Vec<OrderItem>> {
        let items = ordering.items.iter().map(|item| {
            let binder = self.binder.at_expr(&item.expr);
            let Some(position) = literal::integer_of(&item.expr) else {
                return binder.order_item(item, self.expr(&item.expr)?);
            };
            binder.catalog.column_order.has_positions.set(true);
            match usize::try_from(position - 1).ok().and_then(|index| self.outputs.get(index)) {
                Some(output) => binder.order_item(item, binder.copy(&output.expr)?),
                None => Err(binder
                    .error(format!("there is no column number {position} in the select list"))
                    .hint(format!("use a number from 1 to {}", self.outputs.len()))),
            }
        });
        items.collect()
    }
}

impl Stage<'_> {
    /// Applies `SELECT DISTINCT`, after which only the selected expressions can be read.
    pub(super) fn distinct(&mut self, ordering: &Ordering, order: &[OrderItem]) -> Result<()> {
        let block = self.block;
        for (item, syntax) in order.iter().zip(ordering.items) {
            if !block.outputs.iter().any(|output| output.expr == item.expr) {
                let error = block
                    .binder
                    .at_expr(&syntax.expr)
                    .error("with DISTINCT, ORDER BY can use only selected expressions");
                return Err(error.hint("add the expression to the select list"));
            }
        }
        let columns = self.columns(block.outputs.iter().map(|output| &output.expr))?;
        let mut keys = Vec::new();
        self.computed.clear();
        for (output, column) in block.outputs.iter().zip(columns) {
            self.computed
                .push((output.expr.clone(), Expr::column(build::intern(&mut keys, column), output.expr.ty.clone())));
        }
        self.relation = block.binder.group_by(build::take(&mut self.relation), keys, Vec::new())?;
        Ok(())
    }

    /// Computes the select list, then sorts and limits.
    pub(super) fn finish(mut self, ordering: &Ordering, order: &[OrderItem]) -> Result<Relation> {
        let Block { binder, outputs, .. } = self.block;
        let mut exprs = self.lower_all(outputs.iter().map(|output| &output.expr))?;
        let selected: Vec<_> = outputs.iter().map(|output| Field::new(&output.name, output.expr.ty.clone())).collect();
        let Ordering { offset, limit, span, .. } = *ordering;
        if offset == 0 && limit.is_none() && (order.is_empty() || binder.is_nested) {
            return binder.project(self.relation, exprs, selected);
        }
        let order = order.iter().map(|item| Ok(item.field(build::intern(&mut exprs, self.lower(&item.expr)?))));
        let sort = Node::Sort { order: order.collect::<Result<_>>()?, offset, limit };
        let columns = exprs.iter().map(|expr| build::field_for(expr, &self.relation.columns)).collect();
        let sorted = binder.at(span).append(binder.project(self.relation, exprs, columns)?, sort, Vec::new())?;
        binder.project(sorted, build::references(&selected), selected)
    }
}
