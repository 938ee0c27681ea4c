//! Drives one operator row by row, through savepoints and restores.

use std::time::Duration;

use fastrand::Rng;
use perennial::testing::Harness;
use perennial::{Collected, DataStream, JobError};
use perennial_sql_expr::{DataType, Field, Row, RowKind, Value};
use perennial_sql_planner::physical::{Operator, Settings, Step};
use perennial_sql_planner::table::Changes;

use super::Context;
use crate::rejects::Rejects;

/// The columns of every input.
pub(super) const KEY: usize = 0;
pub(super) const NUMBER: usize = 1;
pub(super) const TIME: usize = 2;

pub(super) type Table = Vec<Vec<Value>>;

pub(super) fn row(key: i64, number: i64, time: i64) -> Row {
    Row::insert(vec![Value::Int(key), Value::Int(number), Value::timestamp(time)])
}

pub(super) fn time(values: &[Value]) -> i64 {
    values[TIME].as_millis().unwrap()
}

/// Few distinct values, so that there are nulls, ties and duplicates.
pub(super) fn random_row(rng: &mut Rng, time: i64) -> Row {
    let mut value = |end| if rng.u8(..8) == 0 { Value::Null } else { Value::Int(rng.i64(0..end)) };
    Row::insert(vec![value(2), value(5), Value::timestamp(time)])
}

/// Adds a row to a table or retracts one, and returns the change.
pub(super) fn random_change(rng: &mut Rng, table: &mut Table, retraction_rate: f64) -> Row {
    let time = rng.i64(0..2);
    let change = match rng.choice(table.iter()).filter(|_| rng.f64() < retraction_rate) {
        Some(values) => Row::new(if rng.bool() { RowKind::Delete } else { RowKind::UpdateBefore }, values.clone()),
        None => random_row(rng, time),
    };
    apply(table, [change.clone()]);
    change
}

/// A retraction removes the oldest equal row, which must exist.
pub(super) fn apply(table: &mut Table, changes: impl IntoIterator<Item = Row>) {
    for change in changes {
        if change.kind.is_retraction() {
            let at = table.iter().position(|values| *values == change.values);
            table.remove(at.unwrap_or_else(|| panic!("{change:?} retracts nothing")));
        } else {
            table.push(change.values);
        }
    }
}

pub(super) fn sorted(mut table: Table) -> Table {
    table.sort();
    table
}

/// An operator and its surroundings.
#[derive(Clone)]
pub(super) struct Setup {
    pub(super) operator: Operator,
    pub(super) columns: Vec<Field>,
    pub(super) changes: Changes,
    pub(super) output_width: usize,
    pub(super) ttl_ms: Option<u64>,
    /// If the second input has another one.
    pub(super) right_ttl_ms: Option<Option<u64>>,
}

/// Rows with the number of their input. They reach the operator as one batch for each input.
type Batch = Vec<(usize, Row)>;

impl Setup {
    pub(super) fn new(operator: Operator, changes: Changes) -> Self {
        let columns = vec![
            Field::new("k", DataType::Int),
            Field::new("n", DataType::Int),
            Field::new("t", DataType::Timestamp(3)),
        ];
        Self { operator, columns, changes, output_width: 3, ttl_ms: None, right_ttl_ms: None }
    }

    pub(super) fn start(&self) -> Driver {
        let (harness, output) = Harness::new(|batches| self.build(batches)).unwrap();
        Driver { setup: self.clone(), harness, output, table: Table::new() }
    }

    fn build(&self, batches: &DataStream<Batch>) -> Collected<Row> {
        let count = if matches!(self.operator, Operator::Join(_)) { 2 } else { 1 };
        let input = Step {
            operator: Operator::Values(Vec::new()),
            inputs: Vec::new(),
            columns: self.columns.clone(),
            changes: self.changes,
            uid: "input".to_owned(),
            ttls: [None; 2],
        };
        let step = Step {
            operator: self.operator.clone(),
            inputs: vec![0; count],
            columns: self.columns.iter().cycle().take(self.output_width).cloned().collect(),
            changes: self.changes,
            uid: "tested".to_owned(),
            ttls: [self.ttl_ms, self.right_ttl_ms.unwrap_or(self.ttl_ms)].map(|ttl| ttl.map(Duration::from_millis)),
        };
        let steps = &[input, step];
        let settings = &Settings::default();
        let rejects = &Rejects::default();
        let context = Context::new(&steps[1], steps, settings, "Tested".to_owned(), rejects);
        let input = |index| {
            batches
                .flat_map(move |batch, out| out.extend(batch.into_iter().filter(|row| row.0 == index).map(|row| row.1)))
        };
        let inputs: Vec<_> = (0..count).map(input).collect();
        crate::graph::operator(batches.environment(), &inputs, &context).unwrap().collect()
    }
}

pub(super) struct Driver {
    setup: Setup,
    harness: Harness<Batch>,
    output: Collected<Row>,
    table: Table,
}

impl Driver {
    pub(super) fn send(&mut self, input: usize, row: Row) {
        self.send_all(vec![(input, row)]);
    }

    pub(super) fn send_all(&mut self, batch: Batch) {
        self.harness.process_element(batch, 0).unwrap();
    }

    pub(super) fn watermark(&mut self, time: i64) {
        self.harness.process_watermark(time).unwrap();
    }

    pub(super) fn set_clock(&mut self, time: i64) {
        self.harness.set_processing_time(time).unwrap();
    }

    /// The output since it was last read.
    pub(super) fn changes(&mut self) -> Vec<Row> {
        self.output.take()
    }

    /// What the output adds up to, sorted.
    pub(super) fn table(&mut self) -> Table {
        apply(&mut self.table, self.output.take());
        sorted(self.table.clone())
    }

    pub(super) fn restart(&mut self) {
        self.restart_as(&self.setup.clone()).unwrap();
    }

    pub(super) fn restart_as(&mut self, setup: &Setup) -> Result<(), JobError> {
        let savepoint = self.harness.snapshot()?;
        apply(&mut self.table, self.output.take());
        (self.harness, self.output) = Harness::restore(&savepoint, |batches| setup.build(batches))?;
        Ok(())
    }

    #[track_caller]
    pub(super) fn assert_refuses(&mut self, setup: &Setup) {
        let error = perennial_types::error_chain(&self.restart_as(setup).unwrap_err());
        assert!(error.contains("cannot be read") && error.contains("the SQL query has changed"), "{error}");
    }
}
