//! `GROUP BY` over inserts, with one result for each group.

use perennial::{DataStream, KeyState, Record, Timer, UserError};
use perennial_sql_expr::Row;
use perennial_sql_planner::physical::Aggregate;
use perennial_sql_planner::table::Changes;

use super::END_OF_INPUT;
use crate::operators::aggregate::{Aggregator, Group, Multisets, Needs, combine, setup};
use crate::operators::keyed::{Call, Keyed, RowFunction};
use crate::operators::{Context, key_by, lineage};

/// Whether the step has results, and must not revise them. `DISTINCT` need not wait.
pub(crate) fn applies(spec: &Aggregate, context: &Context<'_>) -> bool {
    context.settings.is_batch && context.step.changes == Changes::InsertOnly && !spec.calls.is_empty()
}

pub(crate) fn build(rows: &DataStream<Row>, spec: &Aggregate, context: &Context<'_>) -> DataStream<Row> {
    let calls = lineage::calls(context, &spec.calls);
    let needs = Needs::new(context, false);
    let mut aggregator = Aggregator::new(&calls, context.input_columns(0), needs);
    let rows = if combine::applies(spec, context) {
        combine::build(rows, &spec.keys, None, &mut aggregator, context)
    } else {
        rows.clone()
    };
    let setup = setup(context, &spec.keys, &calls, needs, "final aggregates");
    context.identify(&key_by(&rows, &spec.keys, None).transform(setup, Keyed::new(FinalAggregate { aggregator })))
}

#[derive(Clone, Default, Record)]
struct GroupState {
    group: Group,
    sets: Multisets,
}

struct FinalAggregate {
    aggregator: Aggregator,
}

impl RowFunction<GroupState> for FinalAggregate {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, GroupState>, call: Call<'_, '_>) -> Result<(), UserError> {
        let GroupState { group, sets } = &mut **state;
        if group.rows() == 0 {
            *group = self.aggregator.group();
            call.key.register_event_time_timer(END_OF_INPUT);
        }
        self.aggregator.apply(group, &row, sets);
        Ok(())
    }

    fn on_timer(&self, _: Timer, state: &mut KeyState<'_, GroupState>, call: Call<'_, '_>) -> Result<(), UserError> {
        let mut values = call.key.key().0.values()?;
        self.aggregator.append_results(&state.group, &state.sets, &mut values);
        call.out.push(Row::insert(values));
        state.clear();
        Ok(())
    }
}
