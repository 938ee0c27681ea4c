//! `GROUP BY` without a window, and the accumulators that windows and `OVER` share with it.

mod accumulator;
pub(crate) mod combine;
mod dyadic;
mod exact;
mod group;
mod layout;
#[cfg(test)]
pub(super) mod model;
mod multisets;
mod numeric;
mod percentile;
#[cfg(test)]
mod tests;

use perennial::{DataStream, KeyState, Record, UserError};
use perennial_sql_expr::{Row, RowKind};
use perennial_sql_planner::calls::AggregateFunction;
use perennial_sql_planner::physical::Aggregate;
use perennial_sql_planner::table::Changes;

pub(super) use self::accumulator::Needs;
pub(super) use self::group::{Aggregator, Group};
pub(super) use self::layout::setup;
pub(super) use self::multisets::Multisets;
use super::keyed::{Call, Keyed, RowFunction};
use super::{Context, key_by, lineage};

pub(crate) fn build(rows: &DataStream<Row>, spec: &Aggregate, context: &Context) -> DataStream<Row> {
    let calls = lineage::calls(context, &spec.calls);
    let needs = Needs::new(context, context.is_updating(0));
    let mut aggregator = Aggregator::new(&calls, context.input_columns(0), needs);
    let is_combined = combine::applies(spec, context);
    let rows =
        &if is_combined { combine::build(rows, &spec.keys, None, &mut aggregator, context) } else { rows.clone() };
    let counts_rows = calls
        .iter()
        .any(|call| call.function == AggregateFunction::Count && call.arguments.is_empty() && call.filter.is_none());
    let function = GroupBy {
        omits_old_rows: context.omits_old_rows,
        counts_rows,
        aggregator,
        key_count: spec.keys.len(),
        repeats_results: context.refreshes_state() && context.step.changes != Changes::InsertOnly,
    };
    let setup = setup(context, &spec.keys, &calls, needs, "aggregates");
    context.identify(&key_by(rows, &spec.keys, context.ttl()).transform(setup, Keyed::new(function)))
}

#[derive(Clone, Default, Record)]
struct GroupState {
    group: Group,
    sets: Multisets,
}

struct GroupBy {
    aggregator: Aggregator,
    omits_old_rows: bool,
    /// With `COUNT(*)`, each insert changes the result.
    counts_rows: bool,
    key_count: usize,
    /// Emits unchanged results too, so that they do not expire downstream while their group is active.
    repeats_results: bool,
}

impl RowFunction<GroupState> for GroupBy {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, GroupState>, call: Call<'_, '_>) -> Result<(), UserError> {
        let is_new = state.group.rows() == 0;
        if is_new && self.aggregator.net_rows(&row) <= 0 {
            return Ok(());
        }
        let aggregator = &self.aggregator;
        let GroupState { group, sets } = &mut **state;
        aggregator.remove_unused([&*group], sets);
        if is_new {
            *group = aggregator.group();
        }
        let ignores_old_result = is_new || (self.omits_old_rows && self.counts_rows);
        if ignores_old_result {
            aggregator.apply(group, &row, sets);
        }
        let mut current = Vec::with_capacity(self.key_count + aggregator.width());
        call.key.key().0.append_values(&mut current)?;
        aggregator.append_results(group, sets, &mut current);
        if ignores_old_result {
            call.out.push(Row::new(if is_new { RowKind::Insert } else { RowKind::UpdateAfter }, current));
            return Ok(());
        }
        aggregator.apply(group, &row, sets);
        if group.rows() == 0 {
            call.out.push(Row::new(RowKind::Delete, current));
            state.clear();
            return Ok(());
        }
        let mut updated = row.values;
        updated.clear();
        updated.reserve_exact(current.len());
        updated.extend(current.iter().take(self.key_count).cloned());
        aggregator.append_results(group, sets, &mut updated);
        if self.repeats_results || updated.get(self.key_count..) != current.get(self.key_count..) {
            if !self.omits_old_rows {
                call.out.push(Row::new(RowKind::UpdateBefore, current));
            }
            call.out.push(Row::new(RowKind::UpdateAfter, updated));
        }
        Ok(())
    }

    fn state_prefetcher(&self) -> Option<fn(&GroupState)> {
        Some(|state| state.group.prefetch())
    }
}
