//! Tells a temporal join how far event time was in the versioned table when a row was deleted.
//!
//! A deletion often has the time of the row that it removes, which says nothing about when it happened. It happened after the watermark
//! that precedes it. The join cannot use its own watermark instead, because that depends on how fast the other input is read.

use perennial::operator::{Operator, OperatorSetup};
use perennial::{Collector, DataStream, ProcessFunction, UserError};
use perennial_sql_expr::{Row, RowKind, Value};
use perennial_sql_planner::physical;
use perennial_sql_planner::table::Changes;

use crate::operators::Context;

/// Appends the watermark to each deletion of the right input, if it can have any.
pub(super) fn stamp(versions: &DataStream<Row>, context: &Context<'_>) -> DataStream<Row> {
    let mut upstream =
        std::iter::successors(context.inputs.get(1).copied(), |step| context.steps.get(*step.inputs.first()?));
    if !upstream
        .any(|step| matches!(step.operator, physical::Operator::Source(_)) && step.changes != Changes::InsertOnly)
    {
        return versions.clone();
    }
    let stamped = versions.transform(OperatorSetup::new("Deletions").stateless(), Stamp { watermark: i64::MIN });
    stamped.uid(&format!("{}/deletions", context.step.uid))
}

/// Removes the appended watermark from a row that has `width` columns.
pub(super) fn take_watermark(row: &mut Row, width: usize) -> i64 {
    row.values.drain(width.min(row.values.len())..).next().and_then(|value| value.as_int()).unwrap_or(i64::MIN)
}

#[derive(Clone)]
struct Stamp {
    watermark: i64,
}

impl Operator<Row> for Stamp {
    fn on_watermark(&mut self, watermark: i64, _: &mut Collector<'_, Row>) -> Result<i64, UserError> {
        self.watermark = watermark;
        Ok(watermark)
    }
}

impl ProcessFunction<Row, Row> for Stamp {
    fn process_element(&mut self, mut row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        if row.kind == RowKind::Delete {
            row.values.push(Value::Int(self.watermark));
        }
        out.collect(row);
        Ok(())
    }
}
