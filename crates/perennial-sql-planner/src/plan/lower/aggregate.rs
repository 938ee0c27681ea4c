//! `GROUP BY`, with and without a window among its keys.

use perennial_sql_expr::{DataType, Field};

use super::Context;
use super::stream::{Attribute, Stream};
use super::window::WindowedInput;
use crate::calls::AggregateCall;
use crate::logical::Relation;
use crate::physical::{Aggregate, Operator, WindowAggregate, WindowEnd, Windowing};
use crate::plan::exprs;
use crate::plan::tree::Tree;
use crate::table::Changes;
use crate::{Span, SqlError};

pub(super) fn lower(
    relation: &Relation,
    keys: &[usize],
    calls: &[AggregateCall],
    context: Context<'_>,
) -> Result<Stream, SqlError> {
    let aggregate = Aggregate { keys: keys.to_vec(), calls: calls.to_vec() };
    if let Some(windowed) = WindowedInput::find(relation.input(0)?).filter(|input| input.can_merge(&aggregate)) {
        return windowed.aggregate(aggregate, relation, context);
    }
    let input = super::lower(relation.input(0)?, context)?;
    if let Some((start, end)) = input.window(keys) {
        return Ok(attached(input, aggregate, start, end, relation));
    }
    // DISTINCT never revises a row unless its input does, and batch mode emits each result once.
    let changes = super::retracts_if(!context.is_batch && (input.tree.is_updating() || !calls.is_empty()));
    let tree = relation.tree(Operator::Aggregate(aggregate), vec![input.tree], changes);
    Ok(Stream::keyed(tree, (0..keys.len()).collect()))
}

/// Aggregates rows that already carry their window.
fn attached(input: Stream, aggregate: Aggregate, start: usize, end: WindowEnd, relation: &Relation) -> Stream {
    let attributes = aggregate.keys.iter().map(|key| input.attribute(*key).after_window()).collect();
    let bounds = [start, end.column];
    let mut window: Vec<Field> = bounds.iter().map(|column| exprs::field(&input.tree.columns, *column)).collect();
    window.push(Field::new("window_time", if end.local { DataType::TimestampLtz(3) } else { DataType::Timestamp(3) }));
    let role = |key| bounds.iter().position(|bound| *bound == key);
    let operator = WindowAggregate { aggregate, windowing: Windowing::Attached(start, end) };
    Stream { attributes, ..windowed(input.tree, operator, &role, &window, relation) }
}

/// A window aggregate that gives all keys, then the results.
///
/// The keys of `operator` still include the window. `role` says which of the three columns `window` a key is.
pub(super) fn windowed(
    input: Tree,
    mut operator: WindowAggregate,
    role: &dyn Fn(usize) -> Option<usize>,
    window: &[Field],
    relation: &Relation,
) -> Stream {
    let all_keys = operator.aggregate.keys.clone();
    let Aggregate { keys, calls } = &mut operator.aggregate;
    keys.retain(|key| role(*key).is_none());
    let results = keys.len()..keys.len() + calls.len();
    let position = |key: &usize| match role(*key) {
        Some(role) => Some(results.end + role),
        None => keys.iter().position(|kept| kept == key),
    };
    let order: Vec<usize> = all_keys.iter().filter_map(position).chain(results.clone()).collect();
    let stream = window_aggregate(input, operator, window, relation.span).select(order, &relation.columns);
    Stream { keys: vec![(0..all_keys.len()).collect()], ..stream }
}

/// Gives the keys, the results, and the three columns `window`.
pub(super) fn window_aggregate(input: Tree, operator: WindowAggregate, window: &[Field], span: Span) -> Stream {
    let Aggregate { keys, calls } = &operator.aggregate;
    let mut columns: Vec<Field> = keys.iter().map(|key| exprs::field(&input.columns, *key)).collect();
    columns.extend(calls.iter().map(|call| Field::new(&call.identity, call.ty.clone())));
    let mut attributes = vec![Attribute::Plain; columns.len()];
    columns.extend_from_slice(window);
    if let Windowing::Assign(_, time) = operator.windowing {
        attributes.extend(super::window::attributes(&input, time));
    }
    let tree = Tree { columns, span, ..input.then(Operator::WindowAggregate(operator), Changes::InsertOnly) };
    Stream { attributes, ..Stream::plain(tree) }
}
