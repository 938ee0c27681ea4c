//! Window table functions, alone or merged into the aggregate above them.

use perennial_sql_expr::{DataType, Expr, ExprKind, Field};

use super::Context;
use super::stream::{Attribute, Stream};
use crate::calls::{AggregateCall, AggregateFunction, Window, WindowKind};
use crate::logical::{Node, Relation};
use crate::physical::{Aggregate, AssignWindows, Operator, Time, Unnest, WindowAggregate, Windowing};
use crate::plan::exprs::{self, Columns};
use crate::plan::tree::Tree;
use crate::{Span, SqlError};

pub(super) fn assign(
    input: Stream,
    window: &Window,
    time: usize,
    partition: &[usize],
    relation: &Relation,
) -> Result<Stream, SqlError> {
    let time = clock(&input, window, time, relation.span)?;
    if window.kind == WindowKind::Session {
        return Ok(assign_sessions(input, window, time, partition, relation));
    }
    if time == Time::Processing {
        // A retraction would get another window than its row.
        let hint = "group by `window_start` and `window_end` directly, or use a column with a WATERMARK";
        input.require_inserts("a processing-time window without an aggregate", relation.span, hint)?;
    }
    // Only the window's own time remains an attribute: a row that waits for it is never late for its window.
    let input = input.without_window().ordered_by(time);
    let mut all = input.map_attributes(|same| same);
    all.extend(attributes(&input.tree, time));
    let operator = Operator::AssignWindows(AssignWindows { window: window.clone(), time });
    Ok(Stream { attributes: all, ..input.extend(operator, relation.columns.clone(), relation.span) })
}

/// A session's bounds are known only when it ends, so its rows are collected until then, and unnested again.
fn assign_sessions(input: Stream, window: &Window, time: Time, partition: &[usize], relation: &Relation) -> Stream {
    let fields = input.tree.columns.clone();
    let row = Expr { kind: ExprKind::Call("ROW", exprs::identity(&fields)), ty: DataType::Row(fields.clone()) };
    let rows = DataType::Multiset(Box::new(row.ty.clone()));
    let collection = Expr::column(partition.len(), rows.clone());
    let (input, arguments) = input.with_columns([row], relation.span);
    let collect = AggregateCall {
        function: AggregateFunction::Collect,
        arguments,
        distinct: false,
        filter: None,
        ty: rows,
        identity: "COLLECT(*)".to_owned(),
    };
    let aggregate = Aggregate { keys: partition.to_vec(), calls: vec![collect] };
    let operator = WindowAggregate { aggregate, windowing: Windowing::Assign(window.clone(), time) };
    let bounds = relation.columns.get(fields.len()..).unwrap_or_default();
    let sessions = super::aggregate::window_aggregate(input.tree, operator, bounds, relation.span);

    let width = sessions.tree.width();
    let columns = [sessions.tree.columns.clone(), fields].concat();
    let order = (width..columns.len()).chain(width - bounds.len()..width);
    let unnest = Operator::Unnest(Unnest { collection, outer: false });
    sessions.extend(unnest, columns, relation.span).select(order, &relation.columns)
}

/// Of `window_start`, `window_end` and `window_time`. No watermark completes a processing-time window.
pub(super) fn attributes(input: &Tree, time: Time) -> [Attribute; 3] {
    let Time::Event(column) = time else { return [Attribute::Plain, Attribute::Plain, Attribute::ProcessingTime] };
    let local = matches!(exprs::field(&input.columns, column).ty, DataType::TimestampLtz(_));
    [Attribute::WindowStart, Attribute::WindowEnd { local }, Attribute::WindowTime]
}

fn clock(input: &Stream, window: &Window, column: usize, span: Span) -> Result<Time, SqlError> {
    let time = input.require_time(column, "a window", span)?;
    if window.kind == WindowKind::Session && time == Time::Processing {
        input.require_inserts("SESSION in processing time", span, "use a column with a WATERMARK")?;
    }
    Ok(time)
}

/// An aggregate's input that consists of a window table function and stateless operations above it.
pub(super) struct WindowedInput<'a> {
    function: &'a Relation,
    window: &'a Window,
    time: usize,
    partition: &'a [usize],
    /// The number of columns before the window's.
    width: usize,
    /// The stateless operations, from the function upwards.
    layers: Vec<&'a Relation>,
}

impl<'a> WindowedInput<'a> {
    pub(super) fn find(relation: &'a Relation) -> Option<Self> {
        let input = relation.inputs.first()?;
        match &relation.node {
            Node::Window { window, time, partition } => {
                let width = input.columns.len();
                Some(Self { function: relation, window, time: *time, partition, width, layers: Vec::new() })
            }
            Node::Filter(_) | Node::Project(_) | Node::Unnest { .. } => {
                let mut found = Self::find(input)?;
                found.layers.push(relation);
                Some(found)
            }
            _ => None,
        }
    }

    /// The column of the function's result that this one forwards.
    fn origin(&self, column: usize) -> Option<usize> {
        self.layers.iter().rev().try_fold(column, |column, layer| match &layer.node {
            Node::Project(projection) => projection.get(column)?.as_column(),
            _ => (column < layer.inputs.first()?.columns.len()).then_some(column),
        })
    }

    /// 0 for `window_start`, 1 for `window_end` and 2 for `window_time`.
    fn role(&self, column: usize) -> Option<usize> {
        self.origin(column)?.checked_sub(self.width)
    }

    /// Whether the aggregate groups by the window, and nothing else reads the window's columns.
    pub(super) fn can_merge(&self, aggregate: &Aggregate) -> bool {
        let roles: Columns = aggregate.keys.iter().filter_map(|key| self.role(*key)).collect();
        let mut read: Columns = aggregate.keys.iter().copied().filter(|key| self.role(*key).is_none()).collect();
        let partition: Option<Columns> = read.iter().map(|key| self.origin(*key)).collect();
        read.extend(aggregate.calls.iter().flat_map(|call| call.arguments.iter().chain(&call.filter)));
        for layer in self.layers.iter().rev() {
            match &layer.node {
                Node::Project(projection) => {
                    read = exprs::reads(read.iter().filter_map(|index| projection.get(*index)))
                }
                // A row that the layer removes still extends its session.
                _ if self.window.kind == WindowKind::Session => return false,
                Node::Unnest { collection, .. } => {
                    read.retain(|column| layer.inputs.iter().any(|input| *column < input.columns.len()));
                    read.extend(exprs::reads([collection]));
                }
                Node::Filter(condition) => read.extend(exprs::reads([condition])),
                _ => {}
            }
        }
        roles.is_superset(&[0, 1].into())
            && read.iter().all(|column| *column < self.width)
            && (self.window.kind != WindowKind::Session || partition == Some(self.partition.iter().copied().collect()))
    }

    pub(super) fn aggregate(
        &self,
        aggregate: Aggregate,
        relation: &Relation,
        context: Context<'_>,
    ) -> Result<Stream, SqlError> {
        let input = super::lower(self.function.input(0)?, context)?;
        let input = super::batch::with_event_time(input, self.time, context);
        let clock = clock(&input, self.window, self.time, self.function.span)?;
        let window = self.function.columns.get(self.width..).unwrap_or_default();
        let (input, time) = self.apply_layers(input, window);
        let time = if clock == Time::Processing { clock } else { Time::Event(time) };
        let operator = WindowAggregate { aggregate, windowing: Windowing::Assign(self.window.clone(), time) };
        Ok(super::aggregate::windowed(input.tree, operator, &|key| self.role(key), window, relation))
    }

    /// Applies the layers to the function's input, with nulls for the window's columns. Also returns the time column.
    fn apply_layers(&self, input: Stream, window: &[Field]) -> (Stream, usize) {
        let mut stream = input.with_columns(window.iter().map(|field| exprs::null(&field.ty)), self.function.span).0;
        let mut time = self.time;
        for layer in &self.layers {
            let width = layer.inputs.first().map_or(0, |input| input.columns.len());
            let mut projection = exprs::identity(&layer.columns);
            match &layer.node {
                Node::Project(own) => projection.clone_from(own),
                Node::Filter(condition) => stream = stream.filter([condition.clone()], layer.span),
                Node::Unnest { collection, outer } => {
                    // The time column may be between the layer's input and the elements.
                    let added = stream.tree.width() - width;
                    projection.iter_mut().skip(width).for_each(|expr| *expr = expr.remap(&|column| column + added));
                    let columns = stream.tree.columns.iter().chain(layer.columns.iter().skip(width)).cloned().collect();
                    let unnest = Unnest { collection: collection.clone(), outer: *outer };
                    stream = stream.extend(Operator::Unnest(unnest), columns, layer.span);
                }
                _ => {}
            }
            let mut columns = layer.columns.clone();
            time = projection.iter().position(|expr| expr.as_column() == Some(time)).unwrap_or_else(|| {
                projection.push(exprs::column(&stream.tree.columns, time));
                columns.push(exprs::field(&stream.tree.columns, time));
                columns.len() - 1
            });
            stream = stream.project(projection, columns, layer.span);
        }
        (stream, time)
    }
}
