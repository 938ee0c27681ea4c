//! The tables, subqueries and table functions of `FROM`, and their aliases.

use std::sync::Arc;

use perennial_sql_expr::Field;
use sqlparser::ast::{self, Ident, TableFactor};

use super::scope::Scope;
use super::{Binder, Result, build, syntax, window};
use crate::Span;
use crate::catalog::{Catalog, Entry};
use crate::logical::{Node, Relation};
use crate::parse::query::hints;
use crate::table::{Table, TableOption};

/// A relation and the names of its columns.
pub(super) struct Source {
    pub(super) relation: Relation,
    pub(super) scope: Scope,
}

impl Source {
    pub(super) fn of(relation: Relation) -> Self {
        Self { scope: Scope::of(&relation.columns), relation }
    }
}

/// An item of `FROM`. The parts that depend on the items before it are not bound yet.
pub(super) enum Factor<'a> {
    Table { source: Box<Source>, as_of: Option<&'a ast::Expr> },
    Unnest(UnnestCall<'a>),
}

#[derive(Clone, Copy)]
pub(super) struct UnnestCall<'a> {
    /// The user's table function that computes the collection from the arguments.
    pub(super) function: Option<&'static str>,
    pub(super) arguments: &'a [ast::FunctionArg],
    pub(super) alias: Option<&'a ast::TableAlias>,
    pub(super) with_ordinality: bool,
}

pub(super) fn position(factor: &TableFactor) -> Span {
    match factor {
        TableFactor::Table { name, .. } | TableFactor::Function { name, .. } => {
            syntax::path_position(&syntax::path(name))
        }
        TableFactor::Derived { subquery, .. } => syntax::query_position(&subquery.body),
        TableFactor::TableFunction { expr, .. } => syntax::position(expr),
        TableFactor::NestedJoin { table_with_joins, .. } => position(&table_with_joins.relation),
        TableFactor::MatchRecognize { table, .. } => position(table),
        _ => Span::default(),
    }
}

/// Resolves the target of an `INSERT`, and applies the `OPTIONS` hints after it to a table.
pub(crate) fn hinted(name: &ast::ObjectName, catalog: &Catalog) -> Result<Entry> {
    let path = syntax::path(name);
    let (path, options) = split_hints(&path)?;
    let name = path.to_vec().into();
    catalog.check_writable(&name)?;
    Ok(match catalog.resolve(&name, &options)? {
        Entry::Table(table) => Entry::Table(with_options(table, options)),
        view @ Entry::View(_) => view.clone(),
    })
}

pub(crate) fn without_hints(name: &ast::ObjectName) -> Result<ast::ObjectName> {
    Ok(split_hints(&syntax::path(name))?.0.to_vec().into())
}

pub(crate) fn hinted_options(name: &ast::ObjectName) -> Result<Vec<TableOption>> {
    Ok(split_hints(&syntax::path(name))?.1)
}

fn split_hints(mut path: &[Ident]) -> Result<(&[Ident], Vec<TableOption>)> {
    let mut options = Vec::new();
    while let [name @ .., last] = path
        && let Some(hinted) = hints::options(last)?
    {
        options.splice(..0, hinted);
        path = name;
    }
    Ok((path, options))
}

fn with_options(table: &Arc<Table>, overrides: Vec<TableOption>) -> Arc<Table> {
    let mut table = table.clone();
    for option in overrides {
        let options = &mut Arc::make_mut(&mut table).options;
        options.retain(|declared| declared.key != option.key);
        options.push(option);
    }
    table
}

impl Binder<'_> {
    /// `left` has the columns of the items before it.
    pub(super) fn factor<'e>(self, factor: &'e TableFactor, left: Option<&Scope>) -> Result<Factor<'e>> {
        let (source, alias, as_of) = match factor {
            TableFactor::Table {
                name,
                alias,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                json_path,
                sample,
                index_directives,
                inheritance,
            } => {
                self.refuse(&[
                    (*with_ordinality && args.is_none(), "WITH ORDINALITY"),
                    (sample.is_some(), "TABLESAMPLE"),
                    (!with_hints.is_empty() || !index_directives.is_empty(), "this form of hint"),
                    (
                        !partitions.is_empty() || json_path.is_some() || inheritance.is_some(),
                        "selecting partitions, a \
                        JSON path or inherited tables in FROM",
                    ),
                ])?;
                let as_of = match (args, version) {
                    (None, None) => None,
                    (None, Some(ast::TableVersion::ForSystemTimeAsOf(time))) => Some(time),
                    (Some(ast::TableFunctionArgs { args, settings: None }), None) => {
                        return self.table_function(
                            &syntax::function_name(name),
                            args,
                            alias.as_ref(),
                            *with_ordinality,
                        );
                    }
                    _ => {
                        return Err(self.unsupported("time travel").hint(
                            "use a temporal join: JOIN … FOR SYSTEM_TIME AS OF a time column of the left table",
                        ));
                    }
                };
                if alias.as_ref().is_some_and(|alias| !alias.columns.is_empty()) {
                    self.catalog.column_order.expands.set(true);
                }
                (self.table(&syntax::path(name))?, alias, as_of)
            }
            TableFactor::Derived { lateral, subquery, alias, sample } => {
                self.refuse(&[(sample.is_some(), "TABLESAMPLE")])?;
                let relation = match left.filter(|_| *lateral) {
                    Some(left) => self.lateral_query(subquery, left)?,
                    None => self.query(subquery)?,
                };
                (Source::of(relation), alias, None)
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                (self.from(std::slice::from_ref(table_with_joins))?, alias, None)
            }
            TableFactor::MatchRecognize { alias, .. } => (self.match_recognize(factor)?, alias, None),
            TableFactor::TableFunction { expr, alias } => return self.table_call(expr, alias.as_ref()),
            TableFactor::Function { lateral: _, name, args, with_ordinality, alias } => {
                return self.table_function(&syntax::function_name(name), args, alias.as_ref(), *with_ordinality);
            }
            _ => {
                return Err(self
                    .unsupported(
                        "this kind of table expression in \
                FROM",
                    )
                    .hint("write a table name or a subquery"));
            }
        };
        self.aliased(source, alias.as_ref(), as_of)
    }

    fn aliased<'e>(
        self,
        source: Source,
        alias: Option<&ast::TableAlias>,
        as_of: Option<&'e ast::Expr>,
    ) -> Result<Factor<'e>> {
        let source = Source { relation: source.relation, scope: self.alias(source.scope, alias)? };
        Ok(Factor::Table { source: Box::new(source), as_of })
    }

    /// The content of `TABLE(…)`.
    fn table_call<'e>(self, call: &'e ast::Expr, alias: Option<&'e ast::TableAlias>) -> Result<Factor<'e>> {
        let binder = self.at_expr(call);
        let ast::Expr::Function(function) = call else {
            return Err(binder.error("expected a table function").hint(window::EXAMPLE));
        };
        let call = binder.call_syntax(function)?;
        binder.check_plain(&call)?;
        binder.table_function(&call.name, call.arguments, alias, false)
    }

    fn table_function<'e>(
        self,
        name: &str,
        arguments: &'e [ast::FunctionArg],
        alias: Option<&'e ast::TableAlias>,
        with_ordinality: bool,
    ) -> Result<Factor<'e>> {
        self.refuse(&[(with_ordinality && name != "UNNEST", "WITH ORDINALITY")])?;
        let function = self.catalog.user_function(name);
        match (name, arguments) {
            ("TABLE", [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(call))]) => self.table_call(call, alias),
            _ if name == "UNNEST" || function.is_some() => {
                Ok(Factor::Unnest(UnnestCall { function, arguments, alias, with_ordinality }))
            }
            _ => self.aliased(self.window_function(name, arguments)?, alias, None),
        }
    }

    /// A table, view or query of `WITH`. The last parts of the path may be hints.
    pub(super) fn table(self, path: &[Ident]) -> Result<Source> {
        let (path, options) = split_hints(path)?;
        let binder = self.at(syntax::path_position(path));
        let expand = |view| match options.first() {
            Some(option) => Err(self
                .at(option.key_span)
                .error("a view has no options, so an OPTIONS hint cannot be applied to it")
                .hint("put the hint on a table inside the view")),
            None => binder.copy_relation(view),
        };
        let common = self.common_tables.iter().rfind(|table| matches!(path, [name] if name.value == table.0));
        let relation = match common {
            Some(table) => expand(&table.1)?,
            None => match binder.entry(path, &options)? {
                Entry::View(view) => expand(view)?,
                Entry::Table(table) => {
                    let columns =
                        table.columns.iter().map(|column| Field::new(&column.name, column.ty.clone())).collect();
                    binder.relation(Node::Scan(with_options(table, options)), Vec::new(), columns)?
                }
            },
        };
        Ok(Source { scope: Scope::of(&relation.columns).qualified(path), relation })
    }

    fn entry(&self, path: &[Ident], hints: &[TableOption]) -> Result<&Entry> {
        self.catalog.resolve(&path.to_vec().into(), hints).map_err(|error| {
            let mut names = self.common_tables.iter().map(|table| &table.0);
            match names.find(|name| matches!(path, [written] if strsim::osa_distance(&written.value, name) <= 1)) {
                Some(name) => error.hint(format!("did you mean `{name}`?")),
                None => error,
            }
        })
    }

    pub(super) fn alias(self, mut scope: Scope, alias: Option<&ast::TableAlias>) -> Result<Scope> {
        let Some(alias) = alias else { return Ok(scope) };
        scope.columns.retain(|column| !column.is_merged);
        let names = self.alias_columns(alias)?;
        self.check_names(&names, scope.columns.len())?;
        scope.columns.iter_mut().zip(names).for_each(|(column, name)| column.name = name.value);
        Ok(scope.qualified(std::slice::from_ref(&alias.name)))
    }

    pub(super) fn alias_columns(self, alias: &ast::TableAlias) -> Result<Vec<Ident>> {
        let ast::TableAlias { explicit: _, name, columns, at } = alias;
        self.check_quotes(name)?;
        let has_type = columns.iter().any(|ast::TableAliasColumnDef { name: _, data_type }| data_type.is_some());
        self.at_name(name).refuse(&[(at.is_some(), "AT"), (has_type, "specifying a column type in an alias")])?;
        Ok(columns.iter().map(|column| column.name.clone()).collect())
    }

    pub(super) fn check_quotes(self, name: &Ident) -> Result<()> {
        if matches!(name.quote_style, None | Some('`')) {
            return Ok(());
        }
        Err(self
            .at_name(name)
            .error("expected a name, found a string")
            .hint(format!("write `{}` in backticks", name.value)))
    }

    /// Renames all columns, or none if there are no names.
    pub(super) fn rename(self, relation: Relation, names: &[Ident]) -> Result<Relation> {
        self.check_names(names, relation.columns.len())?;
        let mut columns = relation.columns.clone();
        columns.iter_mut().zip(names).for_each(|(column, name)| column.name.clone_from(&name.value));
        self.at(relation.span).project(relation, build::references(&columns), columns)
    }

    fn check_names(self, names: &[Ident], columns: usize) -> Result<()> {
        if !names.is_empty() && names.len() != columns {
            let error = self
                .at(syntax::path_position(names))
                .error(format!("expected {columns} column names, found {}", names.len()));
            return Err(error.hint("write one name for each column"));
        }
        if !names.is_empty() {
            self.catalog.column_order.has_positions.set(true);
        }
        let mut seen = std::collections::HashSet::new();
        match names.iter().find(|name| !seen.insert(&name.value)) {
            Some(name) => {
                Err(self.at_name(name).error(format!("the name `{}` is used twice", name.value)).hint("rename one"))
            }
            None => Ok(()),
        }
    }
}
