//! Refuses a new stateful operator over a restored updating stream: it would get retractions of rows that it never had.
//!
//! A new operator has no state to compare, so the producer of the stream stores who consumes it. A keyed operator does that in its
//! signature. A source has none, and is followed by a [`guard`]. The [definitions](crate::definition) refuse the same before the job
//! starts, unless the state is of release 0.1.3, which has none.

use std::collections::BTreeSet;

use perennial::operator::{self, OperatorSetup};
use perennial::{
    Collector, DataStream, FunctionInitializationContext, FunctionSnapshotContext, ProcessFunction, RuntimeContext,
    SuppressRestarts, UserError,
};
use perennial_sql_expr::Row;
use perennial_sql_planner::physical::{Operator, Source};
use perennial_sql_planner::table::Changes;

use super::{Context, old_rows};

const STATE: &str = "consumers";

/// The uids of the nearest stateful operators that get a step's retractions.
pub(super) fn of(context: &Context) -> Vec<String> {
    if context.step.changes == Changes::InsertOnly {
        return Vec::new();
    }
    let mut reached = BTreeSet::from_iter(context.steps.iter().position(|step| step.uid == context.step.uid));
    let mut uids = Vec::new();
    for (index, step) in context.steps.iter().enumerate() {
        if step.inputs.iter().any(|input| reached.contains(input)) {
            match &step.operator {
                operator if operator.is_stateless() => _ = reached.insert(index),
                Operator::Sink(_) | Operator::Collect => {}
                _ => uids.push(step.uid.clone()),
            }
        }
    }
    uids
}

/// Passes on the rows of a source with retractions. Fails before the first one if a restored job has a new consumer for them, and
/// at an [incomplete one](old_rows).
pub(crate) fn guard(rows: &DataStream<Row>, source: &Source, context: &Context) -> DataStream<Row> {
    let old_rows = old_rows::Check::new(source, context);
    let guard = Guard { table: source.table.name.clone(), consumers: of(context), old_rows };
    rows.transform(OperatorSetup::new("RestoreCheck"), guard).uid(&format!("{}/consumers", context.step.uid))
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the operator `{uid}` is new, and would get retractions of rows that the table `{table}` emitted before the \
     savepoint; start without the savepoint, or read the changelog from its beginning through a table with \
     another name"
)]
struct NewConsumer {
    uid: String,
    table: String,
}

#[derive(Clone)]
struct Guard {
    table: String,
    consumers: Vec<String>,
    old_rows: Option<old_rows::Check>,
}

impl operator::Operator<Row> for Guard {}

impl ProcessFunction<Row, Row> for Guard {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.old_rows.iter_mut().for_each(|check| check.open(context));
        Ok(())
    }

    fn initialize_state(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        self.old_rows.iter_mut().try_for_each(|check| check.restore(state))?;
        let Some(known) = state.union_list_state::<Vec<String>>(STATE)?.pop() else { return Ok(()) };
        match self.consumers.iter().find(|uid| !known.contains(uid)) {
            Some(uid) => Err(SuppressRestarts::new(NewConsumer { uid: uid.clone(), table: self.table.clone() }).into()),
            None => Ok(()),
        }
    }

    fn process_element(&mut self, mut row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.old_rows.iter_mut().try_for_each(|check| check.apply(&mut row))?;
        out.collect(row);
        Ok(())
    }

    fn snapshot_state(&mut self, state: &mut FunctionSnapshotContext) -> Result<(), UserError> {
        state.union_list_state(STATE, [self.consumers.clone()]);
        self.old_rows.iter().for_each(|check| check.snapshot(state));
        Ok(())
    }
}
