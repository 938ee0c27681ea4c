//! A whole query: `WITH`, its body, and the clauses after it.

use std::rc::Rc;

use perennial_sql_expr::Field;
use sqlparser::ast::{self, SetExpr};

use super::block::{Block, Clause, Output};
use super::order::Ordering;
use super::scope::Scope;
use super::stage::Stage;
use super::{Binder, Result, syntax};
use crate::logical::{Node, Relation};
use crate::parse::query::span;

const COMMON_TABLES_MAX: usize = 1_024;

impl Binder<'_> {
    pub(super) fn query(self, query: &ast::Query) -> Result<Relation> {
        let ast::Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        let start = with.as_ref().map(|with| span(with.with_token.0.span)).unwrap_or_default();
        let common_tables = self.at(start).with(with.as_ref())?;
        let binder = Binder { common_tables: &common_tables, ..self.at(start).at(syntax::query_position(body)) };
        binder.refuse(&[
            (!locks.is_empty(), "FOR UPDATE or FOR SHARE"),
            (for_clause.is_some(), "FOR JSON, FOR XML or FOR BROWSE"),
            (settings.is_some(), "SETTINGS"),
            (format_clause.is_some(), "FORMAT"),
            (!pipe_operators.is_empty(), "a pipe operator"),
        ])?;
        let ordering = binder.ordering(order_by.as_ref(), limit_clause.as_ref(), fetch.as_ref())?;
        if let SetExpr::Select(select) = &**body {
            return binder.select(select, &ordering);
        }
        if let SetExpr::Query(inner) = &**body {
            let is_split =
                order_by.is_none() && inner.order_by.is_some() && (limit_clause.is_some() || fetch.is_some());
            binder.refuse(&[(is_split, "a LIMIT outside the parentheses that contain its ORDER BY")])?;
        }
        let relation = binder.body(body)?;
        let scope = Scope::of(&relation.columns);
        let outputs =
            scope.columns.iter().map(|column| Output { name: column.name.clone(), expr: column.expr.clone() });
        let mut block =
            Block { outputs: outputs.collect(), ..Block::new(binder, &scope, Clause::Scalar("this ORDER BY")) };
        let order = block.order_by(&ordering)?;
        Stage::new(&block, relation).finish(&ordering, &order)
    }

    /// The visible common tables, with those that the clause defines.
    fn with(self, with: Option<&ast::With>) -> Result<Vec<Rc<(String, Relation)>>> {
        let mut tables = self.common_tables.to_vec();
        let Some(ast::With { with_token: _, recursive, cte_tables }) = with else { return Ok(tables) };
        self.refuse(&[(*recursive, "WITH RECURSIVE")])?;
        self.check(tables.len() + cte_tables.len(), COMMON_TABLES_MAX, "queries in WITH")?;
        for ast::Cte { alias, query, from, materialized, closing_paren_token: _ } in cte_tables {
            // Without outer columns, since it can be used at any depth of subqueries.
            let binder = Binder { common_tables: &tables, outer: &[], ..self.nested().at_name(&alias.name) };
            binder.refuse(&[(from.is_some(), "FROM before SELECT"), (materialized.is_some(), "MATERIALIZED")])?;
            let relation = binder.rename(binder.query(query)?, &binder.alias_columns(alias)?)?;
            tables.push(Rc::new((alias.name.value.clone(), relation)));
        }
        Ok(tables)
    }

    pub(super) fn body(self, body: &SetExpr) -> Result<Relation> {
        let binder = self.at(syntax::query_position(body));
        match body {
            SetExpr::Select(select) => binder.select(select, &Ordering::default()),
            SetExpr::Query(query) => binder.query(query),
            SetExpr::Values(values) => binder.values(values),
            SetExpr::SetOperation { .. } => binder.nested().set_operations(body),
            SetExpr::Table(_) => Err(binder.unsupported("TABLE in this position").hint("write SELECT * FROM …")),
            SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_) => Err(binder
                .unsupported("a data-modifying statement inside a query")
                .hint("write INSERT INTO t WITH … SELECT …")),
        }
    }

    fn values(self, values: &ast::Values) -> Result<Relation> {
        let ast::Values { explicit_row: _, value_keyword: _, rows } = values;
        let mut columns = Vec::new();
        let mut bound = Vec::new();
        for row in rows {
            let binder = self.at(span(row.opening_token.0.span));
            let row = Block::new(binder, &Scope::default(), Clause::Scalar("VALUES")).exprs(&row.content)?;
            let own: Vec<_> = row
                .iter()
                .enumerate()
                .map(|(index, value)| Field::new(format!("EXPR${index}"), value.ty.clone()))
                .collect();
            columns = if bound.is_empty() { own } else { binder.common_columns("VALUES", &columns, &own)? };
            bound.push(row);
        }
        let rows = bound.into_iter().map(|row| self.cast_all(row, &columns)).collect::<Result<_>>()?;
        self.relation(Node::Values(rows), Vec::new(), columns)
    }
}
