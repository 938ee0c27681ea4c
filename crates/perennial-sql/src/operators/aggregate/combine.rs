//! Aggregates the rows of each batch before the shuffle, so that a hot key does not load one subtask.
//!
//! Several rows with one key become a *partial* row: the first of them, as a `+U`, with the encoded accumulators as a further value.

use foldhash::HashMap;
use perennial::operator::{Operator, OperatorSetup};
use perennial::{Collector, DataStream, DecodeError, ProcessFunction, Record, UserError};
use perennial_sql_expr::{DataType, Row, RowKey, RowKind, Value};
use perennial_sql_planner::calls::{AggregateCall, AggregateFunction};
use perennial_sql_planner::physical::Aggregate;

use super::{Aggregator, Group, Multisets};
use crate::operators::Context;
use crate::operators::batch::Bypass;

/// Whether the results are the same wherever batches end. Floating-point sums would be rounded differently.
pub(super) fn applies(spec: &Aggregate, context: &Context) -> bool {
    let is_float = |column: &usize| {
        context.input_columns(0).get(*column).is_none_or(|field| matches!(field.ty, DataType::Float | DataType::Double))
    };
    let can_merge = |call: &AggregateCall| match call.function {
        AggregateFunction::Min | AggregateFunction::Max => true,
        AggregateFunction::Count => !call.distinct,
        AggregateFunction::Sum | AggregateFunction::Avg => !call.distinct && !call.arguments.iter().any(is_float),
        _ => false,
    };
    context.may_skip_results && !context.is_updating(0) && spec.calls.iter().all(can_merge)
}

pub(super) fn build(
    rows: &DataStream<Row>,
    keys: &[usize],
    aggregator: Aggregator,
    context: &Context,
) -> DataStream<Row> {
    let (groups, positions, sets, bypass) = Default::default();
    let combine = Combine { keys: keys.to_vec(), aggregator, groups, positions, sets, bypass };
    rows.transform(OperatorSetup::new("LocalAggregate").stateless(), combine)
        .uid(&format!("{}/local", context.step.uid))
}

/// Takes the accumulators out of a row that [`build`] has emitted, if it is partial.
pub(super) fn take_partial(row: &mut Row) -> Result<Option<Group>, DecodeError> {
    match row.values.pop_if(|_| row.kind == RowKind::UpdateAfter) {
        Some(Value::Bytes(bytes)) => Group::decode(&mut bytes.as_slice()).map(Some),
        Some(_) => Err(DecodeError::Invalid("partial aggregate")),
        None => Ok(None),
    }
}

#[derive(Clone)]
struct Combine {
    keys: Vec<usize>,
    aggregator: Aggregator,
    /// The first row of each key, and the accumulators if there are more.
    groups: Vec<(Row, Option<Group>)>,
    positions: HashMap<RowKey, usize>,
    /// Stays empty: these aggregates keep no values.
    sets: Multisets,
    bypass: Bypass,
}

impl ProcessFunction<Row, Row> for Combine {
    fn process_element(&mut self, mut row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        let Self { keys, aggregator, groups, positions, sets, bypass } = self;
        row.kind = RowKind::Insert;
        if bypass.skips_row() {
            out.collect(row);
            return Ok(());
        }
        let position = *positions.entry(RowKey::new(&row.values, keys)).or_insert(groups.len());
        let Some((first, group)) = groups.get_mut(position) else {
            groups.push((row, None));
            return Ok(());
        };
        let group = group.get_or_insert_with(|| {
            let mut group = aggregator.group();
            aggregator.add(&mut group, &first.values, sets);
            group
        });
        aggregator.add(group, &row.values, sets);
        Ok(())
    }
}

impl Operator<Row> for Combine {
    fn on_batch_end(&mut self, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.bypass.end_batch(self.groups.len());
        self.positions.clear();
        for (mut row, group) in self.groups.drain(..) {
            if let Some(group) = group {
                let mut bytes = Vec::new();
                group.encode(&mut bytes);
                row.values.push(Value::Bytes(bytes));
                row.kind = RowKind::UpdateAfter;
            }
            out.collect(row);
        }
        Ok(())
    }
}
