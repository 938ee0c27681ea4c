//! Turns retractions into upserts for a sink whose key differs from the stream's. Flink's `SinkUpsertMaterializer`.
//!
//! Changes of one sink key then come from several subtasks, so the retraction of an old row can follow the new row.

use perennial::{DataStream, KeyState, UserError};
use perennial_sql_expr::{Row, RowKind};
use perennial_sql_planner::updates::{Expiry, expiry};

use super::{Order, Sorted};
use crate::operators::keyed::{Call, Keyed, RowFunction};
use crate::operators::rows::StoredRow;
use crate::operators::{Context, key_by};

pub(crate) fn build(rows: &DataStream<Row>, keys: &[usize], context: &Context<'_>) -> DataStream<Row> {
    let order = Order { fields: Vec::new(), later_wins: false, takes_retractions: true };
    let setup = context.keyed_setup(keys, &format!("materialized {}", order.signature(context)));
    let ttl = context.ttl().filter(|_| expiry(context.steps, context.step) != Expiry::Never);
    context.identify(&key_by(rows, keys, ttl).transform(setup, Keyed::new(Materialize { order })))
}

struct Materialize {
    order: Order,
}

impl RowFunction<Sorted> for Materialize {
    fn on_row(&self, mut row: Row, state: &mut KeyState<'_, Sorted>, call: Call<'_, '_>) -> Result<(), UserError> {
        let order = &self.order;
        if !row.kind.is_retraction() {
            if !state.rows.is_empty() {
                row.kind = RowKind::UpdateAfter;
            }
            let position = order.next_position(&row, state);
            order.register(&row, state);
            state.rows.insert(position, StoredRow::new(&row));
            call.out.push(row);
        } else if let Some(position) = order.unregister(&row, state)? {
            state.rows.remove(&position);
            match state.rows.last() {
                None => call.out.push(row),
                Some((latest, stored)) if *latest < position => call.out.push(stored.with_kind(RowKind::UpdateAfter)?),
                Some(_) => {}
            }
        }
        if state.rows.is_empty() {
            state.clear();
        }
        Ok(())
    }
}
