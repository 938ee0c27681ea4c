//! Small queries on the syntax tree.

use sqlparser::ast::{self, Expr, Ident, SetExpr};

use super::{Binder, Result};
use crate::Span;
use crate::parse::query::span;

/// The first name or literal of an expression. `sqlparser`'s own `span` recurses over the whole tree.
pub(super) fn position(mut expr: &Expr) -> Span {
    loop {
        expr = match expr {
            Expr::Identifier(name) | Expr::Prefixed { prefix: name, .. } => return span(name.span),
            Expr::CompoundIdentifier(parts) => return path_position(parts),
            Expr::Function(function) => return path_position(&path(&function.name)),
            Expr::Value(value) => return span(value.span),
            Expr::Case { case_token, .. } => return span(case_token.0.span),
            Expr::Subquery(query) | Expr::Exists { subquery: query, .. } => return query_position(&query.body),
            Expr::Tuple(items) => match items.first() {
                Some(first) => first,
                None => return Span::default(),
            },
            Expr::BinaryOp { left, .. } | Expr::AnyOp { left, .. } | Expr::AllOp { left, .. } => left,
            Expr::IsNull(left) | Expr::IsNotNull(left) | Expr::IsUnknown(left) | Expr::IsNotUnknown(left) => left,
            Expr::IsTrue(left) | Expr::IsNotTrue(left) | Expr::IsFalse(left) | Expr::IsNotFalse(left) => left,
            Expr::IsDistinctFrom(left, _) | Expr::IsNotDistinctFrom(left, _) => left,
            Expr::In { expr, .. } | Expr::Between { expr, .. } | Expr::IsJson { expr, .. } => expr,
            Expr::Like { expr, .. } | Expr::ILike { expr, .. } | Expr::RLike { expr, .. } => expr,
            Expr::SimilarTo { expr, .. } | Expr::Collate { expr, .. } | Expr::IsNormalized { expr, .. } => expr,
            Expr::UnaryOp { expr, .. } | Expr::Named { expr, .. } | Expr::Nested(expr) | Expr::OuterJoin(expr) => expr,
            Expr::CompoundFieldAccess { root, .. } => root,
            Expr::Interval(interval) => &interval.value,
            _ => return Span::default(),
        }
    }
}

pub(super) fn query_position(mut body: &SetExpr) -> Span {
    loop {
        body = match body {
            SetExpr::Select(select) => return span(select.select_token.0.span),
            SetExpr::Values(values) => {
                return values.rows.first().map(|row| span(row.opening_token.0.span)).unwrap_or_default();
            }
            SetExpr::Query(query) => &query.body,
            SetExpr::SetOperation { left, .. } => left,
            _ => return Span::default(),
        }
    }
}

pub(super) fn path(name: &ast::ObjectName) -> Vec<Ident> {
    name.0.iter().filter_map(|part| part.as_ident().cloned()).collect()
}

pub(super) fn path_position(parts: &[Ident]) -> Span {
    span(sqlparser::tokenizer::Span::union_iter(parts.iter().map(|part| part.span)))
}

pub(super) fn function_name(name: &ast::ObjectName) -> String {
    path(name).iter().map(|part| part.value.to_ascii_uppercase()).collect::<Vec<_>>().join(".")
}

pub(super) fn without_parentheses(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// The parts of a call that Flink's dialect has.
pub(super) struct Call<'a> {
    /// In upper case.
    pub(super) name: String,
    pub(super) arguments: &'a [ast::FunctionArg],
    pub(super) distinct: bool,
    pub(super) filter: Option<&'a Expr>,
    pub(super) null_treatment: Option<ast::NullTreatment>,
    pub(super) over: Option<&'a ast::WindowType>,
}

impl Binder<'_> {
    pub(super) fn call_syntax(self, function: &ast::Function) -> Result<Call<'_>> {
        let ast::Function { name, uses_odbc_syntax, parameters, args, within_group, filter, null_treatment, over } =
            function;
        self.refuse(&[
            (*uses_odbc_syntax, "{fn …}"),
            (!matches!(parameters, ast::FunctionArguments::None), "a function call with a second list of arguments"),
            (!within_group.is_empty(), "WITHIN GROUP"),
        ])?;
        let mut null_treatment = *null_treatment;
        let (arguments, distinct) = match args {
            ast::FunctionArguments::None => (&[][..], false),
            ast::FunctionArguments::Subquery(_) => {
                return Err(self.unsupported("passing a query as a function's argument list"));
            }
            ast::FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment, args, clauses }) => {
                match clauses.as_slice() {
                    [ast::FunctionArgumentClause::IgnoreOrRespectNulls(treatment)] => null_treatment = Some(*treatment),
                    _ => self.refuse(&[(
                        !clauses.is_empty(),
                        "a clause such as ORDER BY among the arguments of a \
                        function",
                    )])?,
                }
                (args.as_slice(), *duplicate_treatment == Some(ast::DuplicateTreatment::Distinct))
            }
        };
        let name = function_name(name);
        Ok(Call { name, arguments, distinct, filter: filter.as_deref(), null_treatment, over: over.as_ref() })
    }

    /// Refuses the clauses that only an aggregate can have.
    pub(super) fn check_plain(self, call: &Call) -> Result<()> {
        if call.distinct || call.filter.is_some() || call.null_treatment.is_some() || call.over.is_some() {
            let error = self.error(format!("{} is not an aggregate function", call.name));
            return Err(error.hint("DISTINCT, FILTER, IGNORE NULLS and OVER apply only to aggregates"));
        }
        Ok(())
    }

    pub(super) fn positional(self, arguments: &[ast::FunctionArg]) -> Result<Vec<&Expr>> {
        let exprs = arguments.iter().map(|argument| match argument {
            ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => Ok(expr),
            ast::FunctionArg::Unnamed(_) => Err(self.error("only COUNT(*) takes `*`").hint("specify a column")),
            _ => Err(self.unsupported("passing a named argument to this function").hint("pass the arguments in order")),
        });
        exprs.collect()
    }

    /// The arguments, if the expression is a call of this function.
    pub(super) fn arguments_of<'e>(self, name: &str, expr: &'e Expr) -> Result<Option<Vec<&'e Expr>>> {
        match expr {
            Expr::Function(function) if function_name(&function.name) == name => {
                let binder = self.at_expr(expr);
                let call = binder.call_syntax(function)?;
                binder.check_plain(&call)?;
                binder.positional(call.arguments).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The items of `(a, b)` or `ROW(a, b)`, or else the expression itself.
    pub(super) fn row_items(self, expr: &Expr) -> Result<Vec<&Expr>> {
        match without_parentheses(expr) {
            Expr::Tuple(items) => Ok(items.iter().collect()),
            other => Ok(self.arguments_of("ROW", other)?.filter(|items| items.len() > 1).unwrap_or(vec![expr])),
        }
    }
}
