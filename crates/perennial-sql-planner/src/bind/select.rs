//! One `SELECT`, clause by clause.

use perennial_sql_expr::{DataType, Expr};
use sqlparser::ast::{self, Ident, SelectItem};

use super::block::{Block, Clause, Deferred, Output};
use super::from::Source;
use super::order::Ordering;
use super::scope::Scope;
use super::stage::Stage;
use super::{Binder, Result, syntax};
use crate::SqlError;
use crate::logical::Relation;
use crate::parse::query::hints;

impl Binder<'_> {
    pub(super) fn select(self, select: &ast::Select, ordering: &Ordering) -> Result<Relation> {
        let keys = self.check_clauses(select)?;
        let ttls = hints::state_ttls(&select.optimizer_hints)?;
        let hinted = Binder { ttls: &ttls, ..self.nested() };
        let Source { relation, scope } = hinted.from(&select.from)?;
        let is_distinct = matches!(select.distinct, Some(ast::Distinct::Distinct));
        let mut block = Block { windows: &select.named_window, ..Block::new(self, &scope, Clause::Select) };
        let explain = |error| explain_alias(error, &select.projection);
        let outputs = block.select_list(&select.projection).map_err(explain)?;
        let filter = block.optional_condition(Clause::Where, select.selection.as_ref()).map_err(explain)?;
        let grouping = block.within(Clause::GroupBy, |block| block.grouping(keys)).map_err(explain)?;
        let having = block.optional_condition(Clause::Having, select.having.as_ref()).map_err(explain)?;
        block.outputs = outputs;
        let qualify = block.optional_condition(Clause::Select, select.qualify.as_ref())?;
        let order = block.order_by(ordering)?;

        let mut stage = Stage::new(&block, relation);
        if let Some((binder, condition)) = filter {
            stage.filter(binder, condition)?;
        }
        let aggregate =
            block.placeholders.iter().find(|each| !matches!(each.value, Deferred::Over(_) | Deferred::Subquery(_)));
        let grouped_at =
            keys.first().or(select.having.as_ref()).map(syntax::position).or(aggregate.map(|each| each.span));
        hinted.check_ttls(&scope, grouped_at.is_some() || is_distinct)?;
        if let Some(span) = grouped_at {
            stage.group(self.at(span), &grouping)?;
            stage.relation.ttls = [hinted.ttl_of(&scope), None];
        }
        if let Some((binder, condition)) = having {
            stage.filter(binder, condition)?;
        }
        stage.window_functions()?;
        if let Some((binder, condition)) = qualify {
            stage.filter(binder, condition)?;
        }
        if is_distinct {
            stage.distinct(ordering, &order)?;
            stage.relation.ttls = [hinted.ttl_of(&scope), None];
        }
        stage.finish(ordering, &order)
    }

    /// Refuses a `STATE_TTL` hint that would have no effect.
    fn check_ttls(self, from: &Scope, is_grouped: bool) -> Result<()> {
        let names: Vec<&String> = from.tables().into_iter().filter_map(<[String]>::last).collect();
        if let Some((name, _)) = self.ttls.iter().find(|(name, _)| !names.contains(&name)) {
            return Err(self
                .error(format!(
                    "the STATE_TTL hint names `{name}`, which is not in \
                FROM"
                ))
                .suggest(name, names));
        }
        if !self.ttls.is_empty() && names.len() == 1 && !is_grouped {
            return Err(self
                .error("STATE_TTL needs a join or GROUP BY in the SELECT that has the hint")
                .hint("to set a TTL for the whole query, use SET 'table.exec.state.ttl'"));
        }
        Ok(())
    }

    /// Refuses the clauses of other dialects, and returns the items of `GROUP BY`.
    fn check_clauses(self, select: &ast::Select) -> Result<&[ast::Expr]> {
        // Every field is named, so that one which a new `sqlparser` adds cannot be ignored.
        let ast::Select {
            select_token: _,
            projection: _,
            from: _,
            selection: _,
            having: _,
            named_window: _,
            qualify: _,
            window_before_qualify: _,
            top_before_distinct: _,
            optimizer_hints: _,
            distinct,
            select_modifiers,
            top,
            exclude,
            into,
            lateral_views,
            prewhere,
            connect_by,
            group_by,
            cluster_by,
            distribute_by,
            sort_by,
            value_table_mode,
            flavor,
        } = select;
        if let Some(view) = lateral_views.first() {
            return Err(self.at_expr(&view.lateral_view).unsupported("LATERAL VIEW").hint("use CROSS JOIN UNNEST"));
        }
        self.refuse(&[
            (matches!(distinct, Some(ast::Distinct::On(_))), "DISTINCT ON"),
            (select_modifiers.is_some() || value_table_mode.is_some(), "this modifier after SELECT"),
            (top.is_some(), "TOP"),
            (exclude.is_some(), "EXCLUDE"),
            (into.is_some(), "SELECT INTO"),
            (prewhere.is_some(), "PREWHERE"),
            (!connect_by.is_empty(), "CONNECT BY"),
            (!cluster_by.is_empty(), "CLUSTER BY"),
            (!distribute_by.is_empty(), "DISTRIBUTE BY"),
            (!sort_by.is_empty(), "SORT BY"),
            (*flavor != ast::SelectFlavor::Standard, "FROM before SELECT"),
        ])?;
        match group_by {
            ast::GroupByExpr::Expressions(items, modifiers) if modifiers.is_empty() => Ok(items),
            ast::GroupByExpr::Expressions(..) => Err(self.error("expected a comma before GROUPING SETS")),
            ast::GroupByExpr::All(_) => Err(self.unsupported("GROUP BY ALL").hint("list the columns")),
        }
    }
}

/// Other databases let `WHERE`, `GROUP BY` and `HAVING` use an alias of the select list, so this mistake is common.
fn explain_alias(error: SqlError, items: &[SelectItem]) -> SqlError {
    let is_missing = |alias: &Ident| error.missing_column.as_deref() == Some(&alias.value);
    let is_earlier = |alias: &Ident| {
        (alias.span.start.line, alias.span.start.column) < (error.span.line.into(), error.span.column.into())
    };
    if items
        .iter()
        .any(|item| matches!(item, SelectItem::ExprWithAlias { alias, .. } if is_missing(alias) && is_earlier(alias)))
    {
        return error.hint("an alias of the select list is not visible here: repeat its expression");
    }
    error
}

impl<'a> Block<'a> {
    fn optional_condition(
        &mut self,
        clause: Clause,
        condition: Option<&ast::Expr>,
    ) -> Result<Option<(Binder<'a>, Expr)>> {
        let Some(condition) = condition else { return Ok(None) };
        Ok(Some((self.binder.at_expr(condition), self.within(clause, |block| block.condition(condition))?)))
    }

    fn select_list(&mut self, items: &[SelectItem]) -> Result<Vec<Output>> {
        let mut outputs = Vec::new();
        for item in items {
            match item {
                SelectItem::UnnamedExpr(expr) => {
                    outputs.push(Output { name: column_name(expr, outputs.len()), expr: self.expr(expr)? })
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    self.binder.at_expr(expr).check_quotes(alias)?;
                    outputs.push(Output { name: alias.value.clone(), expr: self.expr(expr)? });
                }
                SelectItem::Wildcard(options) => outputs.extend(self.wildcard(&[], options)?),
                SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(name), options) => {
                    outputs.extend(self.wildcard(&syntax::path(name), options)?);
                }
                SelectItem::QualifiedWildcard(..) | SelectItem::ExprWithAliases { .. } => {
                    return Err(self
                        .binder
                        .unsupported("expanding an expression into columns")
                        .hint("select each field"));
                }
            }
            self.binder.check_columns(outputs.len())?;
        }
        Ok(outputs)
    }

    fn wildcard(&mut self, qualifier: &[Ident], options: &ast::WildcardAdditionalOptions) -> Result<Vec<Output>> {
        let named = |name: &str| Ident::with_span(options.wildcard_token.0.span, name);
        let binder = self.binder.at_name(&named("*"));
        binder.refuse(&[(
            *options != ast::WildcardAdditionalOptions::default(),
            "a modifier such as EXCEPT after `*`",
        )])?;
        binder.catalog.column_order.expands.set(true);
        let mut outputs = Vec::new();
        for column in self.scope.within(qualifier) {
            self.record_use(&column.expr, &named(&column.name));
            outputs.push(Output { name: column.name.clone(), expr: binder.copy(&column.expr)? });
        }
        if !outputs.is_empty() {
            return Ok(outputs);
        }
        if qualifier.is_empty() {
            return Err(binder.error("`*` needs a table").hint("add a FROM clause"));
        }
        if self.scope.find(qualifier)?.is_none() {
            return Err(self.scope.unknown(&[qualifier, &[named("*")]].concat()));
        }
        let row = self.path(qualifier)?;
        let DataType::Row(fields) = &row.ty else {
            return Err(binder
                .error(format!("`.*` needs a table or a ROW, but this is {}", row.ty))
                .hint("remove `.*`"));
        };
        let field =
            |name: &String| Ok(Output { name: name.clone(), expr: binder.field(binder.copy(&row)?, &named(name))? });
        fields.iter().map(|each| field(&each.name)).collect()
    }
}

/// Flink's name for a selected expression without an alias.
fn column_name(expr: &ast::Expr, position: usize) -> String {
    let name = match syntax::without_parentheses(expr) {
        ast::Expr::Identifier(name) => Some(name.value.clone()),
        ast::Expr::CompoundIdentifier(path) => path.last().map(|name| name.value.clone()),
        ast::Expr::Function(ast::Function { name, args: ast::FunctionArguments::None, .. }) => Some(name.to_string()),
        _ => None,
    };
    name.unwrap_or_else(|| format!("EXPR${position}"))
}
