//! The state of binding the expressions of one `SELECT`.

use perennial_sql_expr::{DataType, Expr};
use sqlparser::ast::{self, Ident};

use super::aggregate::Aggregate;
use super::match_recognize::MatchValue;
use super::over::Over;
use super::scope::Scope;
use super::subquery::Subquery;
use super::window::{GroupWindow, WindowColumn};
use super::{Binder, Result, syntax};
use crate::Span;

/// Column `PLACEHOLDER + n` stands for the `n`-th [`Deferred`] value. No relation has that many columns.
pub(super) const PLACEHOLDER: usize = 1 << 20;
/// Column `OUTER + n` is column `n` of the enclosing query.
pub(super) const OUTER: usize = 1 << 24;
/// They are searched linearly.
const DEFERRED_MAX: usize = 1_024;

/// Where an expression is, which decides what it may contain.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Clause {
    /// Only columns and scalar functions.
    Scalar(&'static str),
    Where,
    GroupBy,
    AggregateArgument,
    Having,
    OverArgument,
    /// Also `QUALIFY` and `ORDER BY`.
    Select,
}

impl Clause {
    pub(super) fn follows_grouping(self) -> bool {
        matches!(self, Self::Having | Self::OverArgument | Self::Select)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Scalar(name) => name,
            Self::Where => "WHERE",
            Self::GroupBy => "GROUP BY",
            Self::AggregateArgument => "an aggregate",
            Self::Having => "HAVING",
            Self::OverArgument => "a window function",
            Self::Select => "SELECT",
        }
    }
}

/// A value that needs an operation of its own.
#[derive(PartialEq)]
pub(super) enum Deferred {
    Aggregate(Aggregate),
    Grouping(Vec<Expr>),
    WindowColumn(GroupWindow, WindowColumn),
    Over(Over),
    Subquery(Subquery),
    Match(MatchValue),
}

pub(super) struct Placeholder {
    pub(super) expr: Expr,
    pub(super) value: Deferred,
    pub(super) span: Span,
}

/// An item of the select list.
#[derive(Clone)]
pub(super) struct Output {
    pub(super) name: String,
    pub(super) expr: Expr,
}

pub(super) struct Block<'a> {
    pub(super) binder: Binder<'a>,
    pub(super) scope: &'a Scope,
    pub(super) clause: Clause,
    pub(super) windows: &'a [ast::NamedWindowDefinition],
    /// The select list, once it is bound. In `QUALIFY` and `ORDER BY`, its names hide those of the scope.
    pub(super) outputs: Vec<Output>,
    pub(super) placeholders: Vec<Placeholder>,
    /// Where columns are used outside of aggregates, for the error that one is not grouped.
    pub(super) uses: Vec<(usize, Ident)>,
}

impl<'a> Block<'a> {
    pub(super) fn new(binder: Binder<'a>, scope: &'a Scope, clause: Clause) -> Self {
        Self { binder, scope, clause, windows: &[], outputs: Vec::new(), placeholders: Vec::new(), uses: Vec::new() }
    }

    pub(super) fn within<T>(&mut self, clause: Clause, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let enclosing = std::mem::replace(&mut self.clause, clause);
        let result = bind(self);
        self.clause = enclosing;
        result
    }

    /// The placeholder of a value. Equal values share one.
    pub(super) fn defer(&mut self, value: Deferred, ty: DataType, span: Span) -> Result<Expr> {
        if let Some(known) = self.placeholders.iter().find(|known| known.value == value) {
            return Ok(known.expr.clone());
        }
        let expr = Expr::column(PLACEHOLDER + self.placeholders.len(), ty);
        self.placeholders.push(Placeholder { expr: expr.clone(), value, span });
        self.binder.check(self.placeholders.len(), DEFERRED_MAX, "aggregates and subqueries in one SELECT")?;
        Ok(expr)
    }

    pub(super) fn placeholder(&self, expr: &Expr) -> Option<&Placeholder> {
        self.placeholders.get(expr.as_column()?.checked_sub(PLACEHOLDER)?)
    }

    /// Binds `column`, `table.column` or `column.field`.
    pub(super) fn path(&mut self, path: &[Ident]) -> Result<Expr> {
        if let [name] = path
            && let Some(output) = self.output(name)?
        {
            return Ok(output);
        }
        let (column, fields) = match self.scope.find(path)? {
            Some((column, fields)) => {
                if let Some(name) = path.iter().rev().nth(fields.len()) {
                    self.record_use(column, name);
                }
                (self.binder.copy(column)?, fields)
            }
            None => self.outer_column(path)?,
        };
        fields.iter().try_fold(column, |row, name| self.binder.field(row, name))
    }

    pub(super) fn record_use(&mut self, column: &Expr, name: &Ident) {
        if self.clause.follows_grouping() {
            column.visit(&mut |part| self.uses.extend(part.as_column().map(|index| (index, name.clone()))));
        }
    }

    fn output(&self, name: &Ident) -> Result<Option<Expr>> {
        let mut matches = self.outputs.iter().filter(|output| output.name == name.value);
        let Some(first) = matches.next().filter(|_| self.clause.follows_grouping()) else { return Ok(None) };
        if matches.any(|other| other.expr != first.expr) {
            let error = self.binder.error(format!("the column `{}` is ambiguous", name.value));
            return Err(error.hint("give the selected columns different names with AS"));
        }
        self.binder.copy(&first.expr).map(Some)
    }

    fn outer_column<'p>(&self, path: &'p [Ident]) -> Result<(Expr, &'p [Ident])> {
        let binder = self.binder.at(syntax::path_position(path));
        let mut searched = self.scope;
        for (level, scope) in binder.outer.iter().rev().enumerate() {
            if searched.has_table_of(path) {
                break;
            }
            searched = scope;
            let Some((column, fields)) = scope.find(path)? else { continue };
            if level > 0 {
                return Err(binder
                    .unsupported("a reference to a column of an outer query two or more levels up")
                    .hint("rewrite one of the nested subqueries as a join"));
            }
            if self.clause != Clause::Where && !(binder.is_lateral && self.clause == Clause::Select) {
                let error = binder.unsupported(format!("using a column of the outer query in {}", self.clause.name()));
                return Err(error.hint("use the column in the subquery's WHERE, or rewrite the subquery as a join"));
            }
            return Ok((binder.copy(column)?.remap(&|index| OUTER + index), fields));
        }
        Err(if searched.has_table_of(path) { searched } else { self.scope }.unknown(path))
    }
}
