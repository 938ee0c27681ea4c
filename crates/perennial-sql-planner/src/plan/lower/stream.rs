//! What is known about the rows of a tree, and how filters and projections preserve it.

use perennial_sql_expr::{Expr, Field, functions};

use crate::physical::{Calc, Operator, Time, WindowEnd};
use crate::plan::exprs::{self, Columns};
use crate::plan::tree::Tree;
use crate::table::Changes;
use crate::{Span, SqlError};

/// How a column relates to the progress of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attribute {
    Plain,
    /// Watermarks apply to it.
    EventTime,
    ProcessingTime,
    /// Of an event-time window, as are the next two.
    WindowStart,
    /// See [`WindowEnd`].
    WindowEnd {
        local: bool,
    },
    /// Event time that remains valid when rows wait for the end of their window.
    WindowTime,
}

impl Attribute {
    /// After an operator that emits rows when their window is complete.
    pub(super) fn after_window(self) -> Self {
        if matches!(self, Self::EventTime | Self::ProcessingTime) { Self::Plain } else { self }
    }

    pub(super) fn without_window(self) -> Self {
        match self {
            Self::WindowStart | Self::WindowEnd { .. } => Self::Plain,
            Self::WindowTime => Self::EventTime,
            other => other,
        }
    }
}

/// A tree with the properties of its output.
pub(super) struct Stream {
    pub(super) tree: Tree,
    /// For each column. Those beyond the end are plain.
    pub(super) attributes: Vec<Attribute>,
    /// Upsert keys: each value has at most one row at a time, and its changes pass through one subtask in order.
    pub(super) keys: Vec<Columns>,
    /// Set if each `-U` is followed by its `+U`: the columns in which the two are equal.
    pub(super) unchanged: Option<Columns>,
}

impl Stream {
    /// A stream about which nothing is known.
    pub(super) fn plain(tree: Tree) -> Self {
        let unchanged = (!tree.is_updating()).then(|| tree.all_columns());
        Self { tree, attributes: Vec::new(), keys: Vec::new(), unchanged }
    }

    /// A stream that has one row for each value of `key`, and replaces it by `-U` and `+U`.
    pub(super) fn keyed(tree: Tree, key: Columns) -> Self {
        let plain = Self::plain(tree);
        Self { keys: vec![key.clone()], unchanged: plain.unchanged.or(Some(key)), ..plain }
    }

    /// Adds an operator that forwards the columns in time, and may append others and repeat rows.
    pub(super) fn extend(self, operator: Operator, columns: Vec<Field>, span: Span) -> Self {
        let changes = self.tree.changes;
        let tree = Tree { columns, span, ..self.tree.then(operator, changes) };
        Self { attributes: self.attributes, ..Self::plain(tree) }
    }

    pub(super) fn filter(mut self, conditions: impl IntoIterator<Item = Expr>, span: Span) -> Self {
        let Some(condition) = exprs::conjunction(conditions) else { return self };
        if !self.is_unchanged(&condition) {
            self.unchanged = None;
        }
        let columns = self.tree.columns.clone();
        let calc = Calc { filter: Some(condition), projection: exprs::identity(&columns) };
        Self { tree: self.tree.calc(calc, columns, span), ..self }
    }

    pub(super) fn project(self, projection: Vec<Expr>, columns: Vec<Field>, span: Span) -> Self {
        let attributes = projection.iter().map(|expr| match exprs::as_call(expr) {
            Some(("PROCTIME", _)) => Attribute::ProcessingTime,
            _ => expr.as_column().map_or(Attribute::Plain, |column| self.attribute(column)),
        });
        let position =
            |column: &usize| projection.iter().position(|expr| exprs::injective_source(expr) == Some(*column));
        let unchanged = (0..).zip(&projection).filter(|(_, expr)| self.is_unchanged(expr)).map(|(index, _)| index);
        Self {
            attributes: attributes.collect(),
            keys: self.keys.iter().filter_map(|key| key.iter().map(position).collect()).collect(),
            unchanged: self.unchanged.is_some().then(|| unchanged.collect()),
            tree: self.tree.calc(Calc { filter: None, projection }, columns, span),
        }
    }

    /// Returns a column for each expression, and appends those that are not columns yet.
    pub(super) fn with_columns(self, wanted: impl IntoIterator<Item = Expr>, span: Span) -> (Self, Vec<usize>) {
        let mut columns = self.tree.columns.clone();
        let mut projection = exprs::identity(&columns);
        let mut indexes = Vec::new();
        for expr in wanted {
            indexes.push(expr.as_column().unwrap_or_else(|| {
                columns.push(Field::new(expr.display(&self.tree.columns), expr.ty.clone()));
                projection.push(expr);
                projection.len() - 1
            }));
        }
        (if columns.len() == self.tree.width() { self } else { self.project(projection, columns, span) }, indexes)
    }

    /// Keeps the columns at `indexes`, under the names of `columns`.
    pub(super) fn select(self, indexes: impl IntoIterator<Item = usize>, columns: &[Field]) -> Self {
        let projection = indexes.into_iter().map(|index| exprs::column(&self.tree.columns, index)).collect();
        let span = self.tree.span;
        self.project(projection, columns.to_vec(), span)
    }

    /// Prepares for an operator that holds rows back by this clock: by any other event time they may then be late.
    pub(super) fn delayed_by(mut self, time: Time) -> Self {
        for (column, attribute) in self.attributes.iter_mut().enumerate() {
            if *attribute == Attribute::EventTime && time != Time::Event(column) {
                *attribute = Attribute::Plain;
            }
        }
        self
    }

    /// Prepares for an operator that emits rows in the order of this clock. By processing time they need not wait.
    pub(super) fn ordered_by(self, time: Time) -> Self {
        if time == Time::Processing { self } else { self.delayed_by(time) }
    }

    /// Prepares for an operator whose rows no longer belong to the windows of its input.
    pub(super) fn without_window(self) -> Self {
        Self { attributes: self.map_attributes(Attribute::without_window), ..self }
    }

    fn is_unchanged(&self, expr: &Expr) -> bool {
        let covers = |unchanged: &Columns| exprs::reads([expr]).is_subset(unchanged);
        !self.tree.is_updating() || (self.unchanged.as_ref().is_some_and(covers) && functions::is_deterministic(expr))
    }

    pub(super) fn attribute(&self, column: usize) -> Attribute {
        self.attributes.get(column).copied().unwrap_or(Attribute::Plain)
    }

    /// One attribute for each column.
    pub(super) fn map_attributes(&self, map: fn(Attribute) -> Attribute) -> Vec<Attribute> {
        (0..self.tree.width()).map(|column| map(self.attribute(column))).collect()
    }

    pub(super) fn time(&self, column: usize) -> Option<Time> {
        match self.attribute(column) {
            Attribute::EventTime | Attribute::WindowTime => Some(Time::Event(column)),
            Attribute::ProcessingTime => Some(Time::Processing),
            _ => None,
        }
    }

    pub(super) fn window_end(&self, column: usize) -> Option<WindowEnd> {
        if let Attribute::WindowEnd { local } = self.attribute(column) {
            Some(WindowEnd { column, local })
        } else {
            None
        }
    }

    /// The start and end of a window, if both are among `columns`.
    pub(super) fn window(&self, columns: &[usize]) -> Option<(usize, WindowEnd)> {
        let start = columns.iter().copied().find(|column| self.attribute(*column) == Attribute::WindowStart);
        start.zip(columns.iter().find_map(|column| self.window_end(*column)))
    }

    /// The keys that remain after an exchange by `columns`. A row that moves between subtasks loses its order.
    pub(super) fn keys_after_exchange(&self, columns: &[usize]) -> Vec<Columns> {
        let remains = |key: &&Columns| !self.tree.is_updating() || columns.iter().all(|column| key.contains(column));
        self.keys.iter().filter(remains).cloned().collect()
    }

    /// The clock of a column that `user` needs to be a time attribute.
    pub(super) fn require_time(&self, column: usize, user: &str, span: Span) -> Result<Time, SqlError> {
        self.time(column).ok_or_else(|| super::refusals::no_time_attribute(&self.tree, column, user, span))
    }

    pub(super) fn require_inserts(&self, user: &str, span: Span, hint: &str) -> Result<(), SqlError> {
        if self.tree.changes == Changes::InsertOnly {
            return Ok(());
        }
        let origin = super::refusals::origin_of_updates(&self.tree);
        Err(SqlError::new(span, format!("{user} accepts only inserts, but {origin} produces updates")).hint(hint))
    }
}
