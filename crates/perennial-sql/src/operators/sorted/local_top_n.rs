//! Ranks the inserts of each batch before the shuffle.
//!
//! A row that misses the top of its own batch is dropped. The others leave best first, so none of them displaces another one later.

use foldhash::HashMap;
use perennial::operator::{Operator, OperatorSetup};
use perennial::{Collector, DataStream, ProcessFunction, UserError};
use perennial_sql_expr::{Row, RowKey, SortKey};
use perennial_sql_planner::physical::TopN;

use crate::operators::Context;
use crate::operators::batch::{Bypass, keeps_order};

/// Returns `rows` if their order of arrival matters beyond ties, or if late ones have to be counted.
pub(super) fn build(rows: &DataStream<Row>, spec: &TopN, context: &Context<'_>) -> DataStream<Row> {
    if !context.may_group_input
        || !keeps_order(rows, context)
        || spec.order.is_empty()
        || spec.later_wins
        || spec.window.is_some()
    {
        return rows.clone();
    }
    let (partitions, positions, bypass) = Default::default();
    let operator = LocalTopN { spec: spec.clone(), partitions, positions, bypass };
    rows.transform(OperatorSetup::new("LocalTopN").stateless(), operator).uid(&format!("{}/local", context.step.uid))
}

#[derive(Clone)]
struct LocalTopN {
    spec: TopN,
    /// The best rows of each partition, in order.
    partitions: Vec<Vec<(SortKey, Row)>>,
    positions: HashMap<RowKey, usize>,
    bypass: Bypass,
}

impl ProcessFunction<Row, Row> for LocalTopN {
    fn process_element(&mut self, row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        if self.bypass.skips_row() {
            out.collect(row);
            return Ok(());
        }
        let position =
            *self.positions.entry(RowKey::new(&row.values, &self.spec.partition)).or_insert(self.partitions.len());
        let best = match self.partitions.get_mut(position) {
            Some(best) => best,
            None => self.partitions.push_mut(Vec::new()),
        };
        let size = usize::try_from(self.spec.last).unwrap_or(usize::MAX);
        let key = SortKey::new(&row.values, &self.spec.order);
        if best.len() < size || best.pop_if(|(worst, _)| key < *worst).is_some() {
            best.insert(best.partition_point(|(other, _)| *other <= key), (key, row));
        }
        Ok(())
    }
}

impl Operator<Row> for LocalTopN {
    fn on_batch_end(&mut self, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.bypass.end_batch(self.partitions.iter().map(Vec::len).sum());
        self.positions.clear();
        out.extend(self.partitions.drain(..).flatten().map(|(_, row)| row));
        Ok(())
    }
}
