//! `ORDER BY` event time: one subtask emits the rows that the watermark has reached.

use perennial::{DataStream, KeyState, Timer, UserError};
use perennial_sql_expr::{Row, SortField};
use perennial_sql_planner::physical::Time;

use super::{Order, Sorted};
use crate::operators::keyed::{Call, Keyed, ROWS_PER_CALL, RowFunction, Side};
use crate::operators::rows::StoredRow;
use crate::operators::{Context, event_time, key_by};

pub(crate) fn build(rows: &DataStream<Row>, fields: &[SortField], context: &Context<'_>) -> DataStream<Row> {
    let time = fields.first().map_or(0, |field| field.column);
    let order = Order { fields: fields.to_vec(), later_wins: false, takes_retractions: false };
    let setup = context.keyed_setup(&[], &format!("sorted {}", order.signature(context)));
    let operator = Keyed::new(TemporalSort { order, time });
    let operator = operator.requiring_time(Side::Left, context.required_time(0, Time::Event(time))).rejecting(context);
    context.identify(&context.rejecting(key_by(rows, &[], None).transform(setup, operator)))
}

struct TemporalSort {
    order: Order,
    time: usize,
}

impl RowFunction<Sorted> for TemporalSort {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, Sorted>, mut call: Call<'_, '_>) -> Result<(), UserError> {
        let time = event_time(&row.values, self.time);
        // As in Flink, a row behind the watermark is kept as long as it can still be emitted in order.
        if Some(time) <= state.emitted_until {
            return call.reject_late(&row);
        }
        let position = self.order.next_position(&row, state);
        // Only the earliest row gets a timer, because a key's timers are not paged.
        if state.rows.first().is_none_or(|(first, _)| position < *first) {
            call.key.register_event_time_timer(time);
        }
        self.order.register(&row, state);
        state.rows.insert(position, StoredRow::new(&row));
        Ok(())
    }

    fn on_timer(&self, _: Timer, state: &mut KeyState<'_, Sorted>, call: Call<'_, '_>) -> Result<(), UserError> {
        let limit = call.out.len() + ROWS_PER_CALL;
        while let Some((_, first)) = state.rows.first() {
            let row = first.row()?;
            let time = event_time(&row.values, self.time);
            if time > call.key.current_watermark() || call.out.len() == limit {
                call.key.register_event_time_timer(time);
                break;
            }
            state.rows.pop_first();
            call.key.note_fired(time);
            state.emitted_until = state.emitted_until.max(Some(time));
            call.out.push(row);
        }
        Ok(())
    }

    fn uses_event_time(&self) -> bool {
        true
    }
}
