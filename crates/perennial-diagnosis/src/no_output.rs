//! The operator at which the output of a job ends: records go in, and none has come out.

use perennial_types::OperatorInfo;
use perennial_types::metrics::{NEXT_EVENT_TIMER, NEXT_PROCESSING_TIMER};

use super::tasks::{Task, Vertex, own};
use super::{Cause, new_cause, quoted, span};

/// With fewer records, a selective operator may just not have had a match yet.
const RECORDS_MIN: u64 = 100;

/// The same for the milliseconds that the operator has run.
const AGE_MIN_MS: u64 = 10_000;

/// The first such operator. It is never a sink, whose records count as output, too.
pub(super) fn cause(vertices: &[Vertex<'_>]) -> Option<Cause> {
    vertices.iter().find_map(|vertex| vertex.chain().iter().find_map(|operator| of(vertex, operator)))
}

fn of(vertex: &Vertex<'_>, operator: &OperatorInfo) -> Option<Cause> {
    let subtasks = || vertex.operators_with_ended().filter(|one| one.operator == operator.id);
    let records = subtasks().map(|one| one.records_in).fold(0, u64::saturating_add);
    let age_ms = vertex.tasks.iter().map(Task::age_ms).min()?;
    if records < RECORDS_MIN || age_ms < AGE_MIN_MS || subtasks().any(|one| one.records_out > 0) {
        return None;
    }
    // The rules for event time and for bad records explain these.
    if subtasks().any(|one| own(one, NEXT_EVENT_TIMER) != 0.0 || one.bad_records().dropped() > 0) {
        return None;
    }
    // Only an operator with state has timers. Jobs built with older releases do not report theirs, nor always their state.
    let is_stateful = !operator.states.is_empty();
    let may_wait = |task: &Task<'_>| task.gauge(NEXT_PROCESSING_TIMER).is_none_or(|time| is_stateful && time != 0.0);
    if vertex.tasks.iter().any(may_wait) {
        return None;
    }
    let (name, age) = (quoted(&operator.name), span(age_ms));
    let cause = format!("The operator {name} has received {records} records in {age} and emitted none.");
    let next = if is_stateful {
        "Common causes: the operator uses `emit_at_end` and the input has not ended, it uses `GlobalWindows` without \
         a trigger, or it is a join whose keys never match."
    } else {
        "Check the operator's function: it drops every record."
    };
    Some(new_cause("no-output", cause, next))
}
