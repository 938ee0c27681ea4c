//! Decides which changelogs are read by their primary keys.
//!
//! Debezium repeats changes after a crash, and its before images may have only the key. Change capture that starts without a snapshot
//! retracts rows that the job has never read. A `Normalize` behind the source makes all of that harmless.

use crate::SqlError;
use crate::physical::{Operator, Plan, Settings, Source, Step};
use crate::session::options::REPEATED_CHANGES;
use crate::table::{Changes, Connectors, TABLE_REPEATS_CHANGES, Table};
use crate::updates::{consumers, is_added_by_planner, is_applied_by_key};

/// Reads the selected changelogs as upserts if they have a primary key, so that neither repeated changes nor their old rows matter.
pub(super) struct ByKey<'a> {
    pub(super) connectors: &'a dyn Connectors,
    pub(super) selects: &'a dyn Fn(&Table) -> bool,
}

impl Connectors for ByKey<'_> {
    fn source(&self, table: &Table) -> Result<Changes, SqlError> {
        let applies = !table.primary_key.is_empty() && !table.is_captured_in_full() && (self.selects)(table);
        Ok(match self.connectors.source(table)? {
            Changes::Retract if applies => Changes::Upsert,
            changes => changes,
        })
    }

    fn sink(&self, table: &Table) -> Result<Changes, SqlError> {
        self.connectors.sink(table)
    }

    fn lookup(&self, table: &Table) -> Result<(), SqlError> {
        self.connectors.lookup(table)
    }
}

/// What the table declares, or else the session.
pub(super) fn has_repeats(table: &Table, settings: &Settings) -> Option<bool> {
    let own = table.value(TABLE_REPEATS_CHANGES).map(|value| value.trim().eq_ignore_ascii_case("true"));
    own.or(settings.has_repeated_changes)
}

/// The tables whose changes this plan cannot take as they are. Fails if such a table has no primary key.
pub(super) fn to_read_by_key(plan: &Plan) -> Result<Vec<&Table>, SqlError> {
    let mut tables = Vec::new();
    for step in plan.steps.iter().filter(|step| step.changes == Changes::Retract) {
        let Operator::Source(Source { table, .. }) = &step.operator else { continue };
        let is_exact = table.is_captured_in_full() || has_repeats(table, &plan.settings) == Some(false);
        if is_exact || is_applied_by_key(&plan.steps, step) {
            continue;
        }
        match (reaches_state(&plan.steps, step), table.primary_key.is_empty()) {
            (true, true) => return Err(refusal(table)),
            (false, true) => {}
            // Its old rows are whole, and a sink may have the rows that the job has not read.
            (false, false) if table.is_captured() => {}
            (_, false) => tables.push(&**table),
        }
    }
    Ok(tables)
}

/// Marks the sources that only the planner's selection reads by key, and removes the TTL of their `Normalize`s.
///
/// An expired row could not be retracted, although the state that counts it lives on, such as the sum of a busy group.
pub(super) fn mark_keyed_sources(plan: &mut Plan, selects: &dyn Fn(&Table) -> bool) {
    for step in plan.steps.iter_mut().filter(|step| step.changes == Changes::Upsert) {
        if let Operator::Source(Source { table, is_keyed_by_planner, .. }) = &mut step.operator {
            *is_keyed_by_planner = selects(table) && has_repeats(table, &plan.settings) != Some(true);
        }
    }
    let added = Vec::from_iter(plan.steps.iter().map(|step| is_added_by_planner(&plan.steps, step)));
    for (step, _) in plan.steps.iter_mut().zip(added).filter(|(_, is_added)| *is_added) {
        step.ttls = [None; 2];
    }
}

/// Whether some state counts the changes of a step.
fn reaches_state(steps: &[Step], step: &Step) -> bool {
    consumers(steps, step).any(|(consumer, _)| match &consumer.operator {
        Operator::Sink(_) | Operator::Collect | Operator::Normalize(_) => false,
        operator => !operator.is_stateless() || reaches_state(steps, consumer),
    })
}

fn refusal(table: &Table) -> SqlError {
    let (risk, promise) = match table.is_captured() {
        true => (
            "starts without a snapshot, so it can retract rows that the job has not read",
            "the table is empty at the start",
        ),
        false => ("can repeat a change or send an incomplete before image", "each change arrives once and whole"),
    };
    let message =
        format!("the changelog `{}` {risk}; without a primary key, this query would then be wrong", table.name);
    SqlError::new(table.span, message).hint(format!(
        "declare its PRIMARY KEY; or, if {promise}, SET '{REPEATED_CHANGES}' = 'false', or \
         give the table '{TABLE_REPEATS_CHANGES}' = 'false'"
    ))
}
