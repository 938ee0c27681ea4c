//! Turns a changelog into inserts of the rows that it leaves.

use perennial::{DataStream, KeyState, Record, Timer, UserError};
use perennial_sql_expr::{Row, RowKind};

use super::END_OF_INPUT;
use crate::operators::keyed::{Call, Keyed, ROWS_PER_CALL, RowFunction};
use crate::operators::rows::StoredRow;
use crate::operators::{Context, key_by};

pub(crate) fn build(rows: &DataStream<Row>, context: &Context<'_>) -> DataStream<Row> {
    let columns = Vec::from_iter(0..context.input_columns(0).len());
    let setup = context.keyed_setup(&columns, &format!("final rows of {}", context.describe_rows(0)));
    context.identify(&key_by(rows, &columns, None).transform(setup, Keyed::new(FinalRows)))
}

/// Equal rows that are not retracted.
#[derive(Clone, Record)]
struct Copies {
    /// The key has the same values, but in a canonical form that turns -0.0 into 0.0.
    row: StoredRow,
    count: u64,
}

struct FinalRows;

impl RowFunction<Option<Copies>> for FinalRows {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, Option<Copies>>, call: Call<'_, '_>) -> Result<(), UserError> {
        match (&mut **state, row.kind.is_retraction()) {
            (None, false) => {
                **state = Some(Copies { row: StoredRow::new(&row), count: 1 });
                call.key.register_event_time_timer(END_OF_INPUT);
            }
            (Some(copies), false) => copies.count += 1,
            (Some(copies), true) if copies.count > 1 => copies.count -= 1,
            // A changelog that is not read from its start can retract a row that was never added.
            (_, true) => {
                state.clear();
                call.key.delete_event_time_timer(END_OF_INPUT);
            }
        }
        Ok(())
    }

    fn on_timer(
        &self,
        _: Timer,
        state: &mut KeyState<'_, Option<Copies>>,
        call: Call<'_, '_>,
    ) -> Result<(), UserError> {
        if let Some(copies) = &mut **state {
            let portion = copies.count.min(ROWS_PER_CALL as u64);
            call.out.extend(std::iter::repeat_n(copies.row.with_kind(RowKind::Insert)?, portion as usize));
            copies.count -= portion;
            if copies.count > 0 {
                call.key.register_event_time_timer(END_OF_INPUT);
                return Ok(());
            }
        }
        state.clear();
        Ok(())
    }
}
