//! Publishes the count of fields that `ignore-parse-errors` has read as null. Formats have no access to metrics.

use std::time::Duration;

use perennial::operator::{Operator, OperatorSetup};
use perennial::{Collector, Counter, DataStream, ProcessFunction, RuntimeContext, UserError};
use perennial_sql_expr::Row;
use perennial_types::metrics::INVALID_FIELDS;

use crate::formats::NulledFields;

pub(super) fn report(rows: &DataStream<Row>, nulled: NulledFields) -> DataStream<Row> {
    let setup = OperatorSetup::new("ParseErrors").stateless().with_tick_interval(Duration::from_secs(1));
    rows.transform(setup, Reporter { nulled, counter: None })
}

/// The subtasks of a process share `nulled`, so only the sum of their counters is meaningful.
#[derive(Clone)]
struct Reporter {
    nulled: NulledFields,
    counter: Option<Counter>,
}

impl ProcessFunction<Row, Row> for Reporter {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.counter = Some(context.metrics().counter(INVALID_FIELDS));
        Ok(())
    }

    fn process_element(&mut self, row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        out.collect(row);
        Ok(())
    }
}

impl Operator<Row> for Reporter {
    fn on_tick(&mut self, _: i64, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.finish(out)
    }

    fn finish(&mut self, _: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.counter.iter().for_each(|counter| counter.add(self.nulled.take_unreported()));
        Ok(())
    }
}
