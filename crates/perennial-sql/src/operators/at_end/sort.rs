//! `ORDER BY` with `OFFSET` and `LIMIT`. One subtask emits all rows, so they stay in order up to a sink.

use perennial::{DataStream, KeyState, Record, Timer, UserError};
use perennial_sql_expr::{Row, SortField, SortKey};
use perennial_sql_planner::physical::Sort;

use super::END_OF_INPUT;
use crate::operators::keyed::{Call, Keyed, ROWS_PER_CALL, RowFunction};
use crate::operators::rows::{RowMap, StoredRow};
use crate::operators::{Context, key_by};

pub(crate) fn build(rows: &DataStream<Row>, spec: &Sort, context: &Context<'_>) -> DataStream<Row> {
    let capacity = spec.limit.map_or(u64::MAX, |limit| limit.saturating_add(spec.offset));
    let setup = context.keyed_setup(&[], &signature(spec, capacity, context));
    let function = FullSort { order: spec.order.clone(), offset: spec.offset, capacity };
    context.identify(&key_by(rows, &[], None).transform(setup, Keyed::new(function)))
}

fn signature(spec: &Sort, capacity: u64, context: &Context<'_>) -> String {
    let describe = |field: &SortField| {
        let direction = if field.descending { "DESC" } else { "ASC" };
        let nulls = if field.nulls_first { "FIRST" } else { "LAST" };
        format!("{} {direction} NULLS {nulls}", context.describe(0, [field.column]))
    };
    let order = Vec::from_iter(spec.order.iter().map(describe)).join(", ");
    format!("rows after {} up to {capacity} of {} sorted by {order}", spec.offset, context.describe_rows(0))
}

#[derive(Clone, Default, Record)]
struct SortState {
    /// The number breaks ties by arrival.
    rows: RowMap<(SortKey, u64), StoredRow>,
    arrivals: u64,
    /// The rows of the offset that are already removed.
    skipped: u64,
}

struct FullSort {
    order: Vec<SortField>,
    offset: u64,
    /// Later rows in the order are beyond the limit.
    capacity: u64,
}

impl RowFunction<SortState> for FullSort {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, SortState>, call: Call<'_, '_>) -> Result<(), UserError> {
        let position = (SortKey::new(&row.values, &self.order), state.arrivals);
        if state.rows.is_empty() {
            call.key.register_event_time_timer(END_OF_INPUT);
        } else if state.rows.len() >= self.capacity {
            if state.rows.last().is_some_and(|(last, _)| *last < position) {
                return Ok(());
            }
            state.rows.pop_last();
        }
        state.arrivals += 1;
        state.rows.insert(position, StoredRow::new(&row));
        Ok(())
    }

    fn on_timer(&self, _: Timer, state: &mut KeyState<'_, SortState>, call: Call<'_, '_>) -> Result<(), UserError> {
        for _ in 0..ROWS_PER_CALL {
            let Some((_, row)) = state.rows.pop_first() else {
                state.clear();
                return Ok(());
            };
            if state.skipped < self.offset {
                state.skipped += 1;
            } else {
                call.out.push(row.row()?);
            }
        }
        call.key.register_event_time_timer(END_OF_INPUT);
        Ok(())
    }
}
