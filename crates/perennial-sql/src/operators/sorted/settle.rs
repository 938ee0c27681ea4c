//! Turns a changelog into inserts, for sessions, which cannot be split again: a row waits until the watermark reaches its time.

use perennial::{DataStream, KeyState, Timer, UserError};
use perennial_sql_expr::{Row, RowKind, SortField};

use super::{Order, Sorted};
use crate::operators::keyed::{Call, Keyed, ROWS_PER_CALL, RowFunction};
use crate::operators::rows::StoredRow;
use crate::operators::window::event_time;
use crate::operators::{Context, key_by};
use crate::rejects::Stage;

pub(in crate::operators) fn build(
    rows: &DataStream<Row>,
    keys: &[usize],
    time: usize,
    context: &Context<'_>,
) -> DataStream<Row> {
    let fields = vec![SortField { column: time, descending: false, nulls_first: true }];
    let order = Order { fields, later_wins: false, takes_retractions: true };
    let setup = context.keyed_setup(keys, &format!("unsettled {}", order.signature(context)));
    let operator = Keyed::new(Settle { order, time }).rejecting(context);
    context.identify_part(&context.rejecting(key_by(rows, keys, None).transform(setup, operator)), "changes")
}

struct Settle {
    order: Order,
    time: usize,
}

impl RowFunction<Sorted> for Settle {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, Sorted>, mut call: Call<'_, '_>) -> Result<(), UserError> {
        let time = match event_time(row.get(self.time)) {
            Ok(time) => time,
            Err(error) => return call.reject(Stage::EventTime, &row, error),
        };
        if time <= call.key.current_watermark() {
            call.reject_late(&row)?;
        } else if !row.kind.is_retraction() {
            let position = self.order.next_position(&row, state);
            // Only the earliest row gets a timer, because a key's timers are not paged.
            if state.rows.first().is_none_or(|(first, _)| position < *first) {
                call.key.register_event_time_timer(time);
            }
            self.order.register(&row, state);
            state.rows.insert(position, StoredRow::new(&row));
        } else if let Some(position) = self.order.unregister(&row, state)? {
            state.rows.remove(&position);
        }
        if state.rows.is_empty() {
            state.clear();
        }
        Ok(())
    }

    fn on_timer(&self, _: Timer, state: &mut KeyState<'_, Sorted>, call: Call<'_, '_>) -> Result<(), UserError> {
        let limit = call.out.len() + ROWS_PER_CALL;
        while let Some((_, first)) = state.rows.first() {
            let row = first.with_kind(RowKind::Insert)?;
            let time = event_time(row.get(self.time))?;
            if time > call.key.current_watermark() || call.out.len() == limit {
                call.key.register_event_time_timer(time);
                return Ok(());
            }
            self.order.unregister(&row, state)?;
            state.rows.pop_first();
            call.key.note_fired(time);
            call.out.push(row);
        }
        state.clear();
        Ok(())
    }

    fn uses_event_time(&self) -> bool {
        true
    }
}
