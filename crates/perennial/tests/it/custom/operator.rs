//! The stateful operator of docs/writing-operators.md.

use std::time::Duration;

use perennial::operator::{Operator, OperatorSetup};
use perennial::prelude::*;

use super::{Results, assert_complete, fail_and_rescale, numbers};

/// Groups records into batches of 100, and emits smaller ones at each tick.
#[derive(Clone, Default)]
struct Batches {
    buffer: Vec<u64>,
}

impl Batches {
    fn flush(&mut self, out: &mut Collector<'_, Vec<u64>>) {
        if !self.buffer.is_empty() {
            out.collect(std::mem::take(&mut self.buffer));
        }
    }
}

impl ProcessFunction<u64, Vec<u64>> for Batches {
    fn initialize_state(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        self.buffer = state.list_state("buffer")?;
        Ok(())
    }

    fn process_element(&mut self, id: u64, out: &mut Collector<'_, Vec<u64>>) -> Result<(), UserError> {
        self.buffer.push(id);
        if self.buffer.len() >= 100 {
            self.flush(out);
        }
        Ok(())
    }

    fn snapshot_state(&mut self, state: &mut FunctionSnapshotContext) -> Result<(), UserError> {
        state.list_state("buffer", self.buffer.iter().copied());
        Ok(())
    }
}

impl Operator<Vec<u64>> for Batches {
    fn on_tick(&mut self, _now_ms: i64, out: &mut Collector<'_, Vec<u64>>) -> Result<(), UserError> {
        self.flush(out);
        Ok(())
    }

    fn finish(&mut self, out: &mut Collector<'_, Vec<u64>>) -> Result<(), UserError> {
        self.flush(out);
        Ok(())
    }
}

fn batches(ids: &DataStream<u64>) -> DataStream<Vec<u64>> {
    let setup = OperatorSetup::new("Batches").with_tick_interval(Duration::from_millis(20));
    ids.transform(setup, Batches::default()).uid("batches")
}

#[test]
fn buffered_records_survive_failures_and_rescaling() {
    let results = Results::new();
    fail_and_rescale(|env, ends| results.collect(&batches(&numbers(env, ends))), "Batches", || results.all().len());
    assert_complete(results.all().concat());
}
