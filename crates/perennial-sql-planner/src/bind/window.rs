//! Window table functions, and the older group windows, which become the same operation.

use perennial_sql_expr::{DataType, Expr, Field};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

use super::block::{Block, Clause, Deferred};
use super::from::Source;
use super::scope::Scope;
use super::{Binder, Result, syntax};
use crate::calls::{Window, WindowKind};
use crate::logical::{Node, Relation};

pub(super) const EXAMPLE: &str = "write a window like FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE))";
const WINDOWS_PER_ROW_MAX: usize = 1_000_000;

/// A window in `GROUP BY`, such as `TUMBLE(ts, INTERVAL '1' MINUTE)`.
#[derive(PartialEq)]
pub(super) struct GroupWindow {
    pub(super) window: Window,
    pub(super) time: Expr,
}

/// The first three are in the order in which [`Node::Window`] appends them.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum WindowColumn {
    Start,
    End,
    Time,
    ProcessingTime,
}

impl WindowColumn {
    fn ty(self, time: &DataType) -> DataType {
        match (self, time) {
            (Self::ProcessingTime, _) | (Self::Time, DataType::TimestampLtz(_)) => DataType::TimestampLtz(3),
            _ => DataType::Timestamp(3),
        }
    }
}

fn window_columns(time: &DataType) -> Vec<Field> {
    let columns =
        [("window_start", WindowColumn::Start), ("window_end", WindowColumn::End), ("window_time", WindowColumn::Time)];
    columns.map(|(name, column)| Field::new(name, column.ty(time))).into()
}

/// Splits a name such as `TUMBLE_START`.
pub(super) fn auxiliary_function(name: &str) -> Option<(&str, WindowColumn)> {
    let (kind, suffix) = name.split_once('_').filter(|(kind, _)| matches!(*kind, "TUMBLE" | "HOP" | "SESSION"))?;
    let column = match suffix {
        "START" => WindowColumn::Start,
        "END" => WindowColumn::End,
        "ROWTIME" => WindowColumn::Time,
        "PROCTIME" => WindowColumn::ProcessingTime,
        _ => return None,
    };
    Some((kind, column))
}

impl Block<'_> {
    pub(super) fn group_window(&mut self, binder: Binder, kind: &str, arguments: &[&ast::Expr]) -> Result<GroupWindow> {
        let (time, step, size) = match (kind, arguments) {
            ("HOP", [time, slide, size]) => (time, Some(*slide), size),
            ("TUMBLE" | "SESSION", [time, size]) => (time, None, size),
            _ => {
                let intervals = if kind == "HOP" { "a slide and a size" } else { "an interval" };
                let error = binder.error(format!("{kind} in GROUP BY takes a time column and {intervals}"));
                return Err(error.hint(format!("for an offset, {EXAMPLE}")));
            }
        };
        let time = self.within(Clause::AggregateArgument, |block| block.expr(time))?;
        Ok(GroupWindow { window: binder.definition(kind, step, size)?, time })
    }

    pub(super) fn window_column(&mut self, kind: &str, column: WindowColumn, arguments: &[&ast::Expr]) -> Result<Expr> {
        let window = self.group_window(self.binder, kind, arguments)?;
        let ty = column.ty(&window.time.ty);
        self.defer(Deferred::WindowColumn(window, column), ty, self.binder.span)
    }
}

impl Binder<'_> {
    pub(super) fn window(
        self,
        mut input: Relation,
        window: Window,
        time: Expr,
        partition: Vec<usize>,
    ) -> Result<Relation> {
        if !time.ty.is_timestamp() {
            let error =
                self.error(format!("a window needs a TIMESTAMP or TIMESTAMP_LTZ column, but this is {}", time.ty));
            return Err(error.hint("use a column with a WATERMARK, or one that is computed as PROCTIME()"));
        }
        let added = window_columns(&time.ty);
        let time = self.materialize_one(&mut input, time)?;
        self.append(input, Node::Window { window, time, partition }, added)
    }

    pub(super) fn window_function(self, name: &str, arguments: &[FunctionArg]) -> Result<Source> {
        let parameters: &[&str] = match name {
            "TUMBLE" => &["DATA", "TIMECOL", "SIZE", "OFFSET"],
            "HOP" => &["DATA", "TIMECOL", "SLIDE", "SIZE", "OFFSET"],
            "CUMULATE" => &["DATA", "TIMECOL", "STEP", "SIZE", "OFFSET"],
            "SESSION" => &["DATA", "TIMECOL", "GAP"],
            _ => {
                let error = self.error(format!("there is no table function `{name}`"));
                return Err(error.suggest(name, ["TUMBLE", "HOP", "CUMULATE", "SESSION", "UNNEST"]));
            }
        };
        let (data, descriptor, step, size, offset) = match *self.match_arguments(parameters, arguments)? {
            [Some(data), Some(time), Some(gap)] => (data, time, None, gap, None),
            [Some(data), Some(time), Some(size), offset] => (data, time, None, size, offset),
            [Some(data), Some(time), Some(step), Some(size), offset] => (data, time, Some(step), size, offset),
            _ => {
                let signature = parameters.join(", ").replace(", OFFSET", " [, OFFSET]");
                return Err(self
                    .error(format!(
                        "{name}({signature}) lacks an argument for a required \
                    parameter"
                    ))
                    .hint(EXAMPLE));
            }
        };
        let (Source { mut relation, scope }, partition) = self.table_argument(data)?;
        self.refuse(&[(name != "SESSION" && !partition.is_empty(), "PARTITION BY in a window other than SESSION")])?;
        let partition = self.materialize(&mut relation, partition)?;
        let Some(&[column @ ast::Expr::Identifier(_)]) = self.arguments_of("DESCRIPTOR", descriptor)?.as_deref() else {
            return Err(self.at_expr(descriptor).error("expected DESCRIPTOR with the name of a column").hint(EXAMPLE));
        };
        let time = self.scalar(column, &scope, "DESCRIPTOR")?;
        let offset = offset.map_or(Ok(0), |offset| self.duration(offset, "the offset of a window"))?;
        let window = Window { offset, ..self.definition(name, step, size)? };
        // From the original names: if the input has a `window_start` too, that name is ambiguous.
        let scope = Scope::of(&[relation.columns.clone(), window_columns(&time.ty)].concat());
        Ok(Source { relation: self.at_expr(column).window(relation, window, time, partition)?, scope })
    }

    /// The argument of each parameter.
    fn match_arguments<'e>(
        self,
        parameters: &[&str],
        arguments: &'e [FunctionArg],
    ) -> Result<Vec<Option<&'e ast::Expr>>> {
        let mut matched = vec![None; parameters.len()];
        for (position, argument) in arguments.iter().enumerate() {
            let (position, value) = match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (position, value),
                FunctionArg::ExprNamed {
                    name: ast::Expr::Identifier(name),
                    arg: FunctionArgExpr::Expr(value),
                    operator: _,
                } => {
                    let position = parameters.iter().position(|parameter| parameter.eq_ignore_ascii_case(&name.value));
                    let unknown = || {
                        self.at_name(name).error(format!(
                            "the window function has no parameter \
                        `{}`",
                            name.value
                        ))
                    };
                    (position.ok_or_else(|| unknown().suggest(&name.value, parameters))?, value)
                }
                _ => return Err(self.error("invalid argument for a window function").hint(EXAMPLE)),
            };
            let Some(slot @ None) = matched.get_mut(position) else {
                let error = self.at_expr(value).error("the window function has too many arguments");
                return Err(error.hint(format!("the function's parameters are {}", parameters.join(", "))));
            };
            *slot = Some(value);
        }
        Ok(matched)
    }

    /// The input of a window, and its `PARTITION BY`.
    fn table_argument(self, data: &ast::Expr) -> Result<(Source, Vec<Expr>)> {
        let invalid = || {
            self.at_expr(data)
                .error(
                    "expected `TABLE table_name` or a subquery as the window function's \
            input",
                )
                .hint(EXAMPLE)
        };
        let arguments = self.arguments_of("TABLE", data)?;
        let (table, partition) = arguments.as_ref().and_then(|all| all.split_first()).unwrap_or((&data, &[]));
        let source = match syntax::without_parentheses(table) {
            ast::Expr::Subquery(query) => Source::of(self.nested().query(query)?),
            ast::Expr::CompoundIdentifier(path) if arguments.is_some() => self.table(path)?,
            ast::Expr::Identifier(name) if arguments.is_some() => self.table(std::slice::from_ref(name))?,
            _ => return Err(invalid()),
        };
        let partition =
            partition.iter().map(|key| self.scalar(key, &source.scope, "PARTITION BY")).collect::<Result<_>>()?;
        Ok((source, partition))
    }

    fn definition(self, kind: &str, step: Option<&ast::Expr>, size: &ast::Expr) -> Result<Window> {
        let positive = |expr| match self.duration(expr, "the length of a window")? {
            millis @ 1.. => Ok(millis),
            _ => Err(self
                .at_expr(expr)
                .error("the length of a window must be positive")
                .hint("the minimum is INTERVAL '0.001' SECOND")),
        };
        let binder = self.at_expr(size);
        let size = positive(size)?;
        let step = step.map_or(Ok(size), positive)?;
        binder.check(usize::try_from(size / step).unwrap_or(usize::MAX), WINDOWS_PER_ROW_MAX, "windows per row")?;
        let kind = match kind {
            "TUMBLE" => WindowKind::Tumble,
            "HOP" => WindowKind::Hop(step),
            "SESSION" => WindowKind::Session,
            _ if size % step == 0 => WindowKind::Cumulate(step),
            _ => {
                return Err(binder
                    .error("the size of CUMULATE must be a multiple of its step")
                    .hint("the step comes first, then the size"));
            }
        };
        Ok(Window { kind, size, offset: 0 })
    }
}
