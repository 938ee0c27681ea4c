//! Interprets the checkpoints of earlier releases: numbered uids, state without definitions, and older SQL plans.

use std::collections::BTreeMap;

use perennial_types::layout::{Definition, DefinitionPart, Layout, OlderPlan, TypeLayout};
use perennial_types::{CheckpointMetadata, JobGraph, OperatorId, OperatorInfo};

use super::assign::taken_with;
use super::changes::{defined, stored};
use super::fit::{CannotRestore, Taken};

/// The id of an operator in the release that wrote the checkpoint.
pub(super) fn own_id(metadata: &CheckpointMetadata, operator: &OperatorInfo) -> OperatorId {
    match operator.numbered_id() {
        Some(numbered) if taken_with(metadata, operator.id).is_none() && taken_with(metadata, numbered).is_some() => {
            numbered
        }
        _ => operator.id,
    }
}

/// Whether the job has the same operators as a checkpoint of release 0.1.0, which kept nothing of the graph but their numbered uids.
pub(super) fn has_same_numbered_uids(metadata: &CheckpointMetadata, graph: &JobGraph) -> bool {
    let operators = graph.vertices.iter().flat_map(|vertex| &vertex.operators);
    let mut now: Vec<&String> = operators.map(|it| it.numbered_uid.as_ref().unwrap_or(&it.uid)).collect();
    let mut before: Vec<&String> =
        metadata.vertices.iter().flat_map(|vertex| &vertex.operators).map(|it| &it.uid).collect();
    before.sort_unstable();
    now.sort_unstable();
    before == now
}

/// The plan that the state in a checkpoint needs, if the job has a newer one. A job that is planned with it may need a second one too.
pub fn older_plan(taken: &Taken<'_>, graph: &JobGraph) -> Option<OlderPlan> {
    let metadata = taken.metadata;
    if let Some(zone) = stored_zone(taken, graph) {
        return Some(OlderPlan::TimeZone(zone));
    }
    if let Some(millis) = stored_query_time(metadata, graph) {
        return Some(OlderPlan::QueryTime(millis));
    }
    if needs_truncated_times(metadata, graph) {
        return Some(OlderPlan::TruncatedTimes);
    }
    older_planner(metadata, graph)
}

/// Refuses a job whose query is valid only for the state of an older planner.
pub fn check_query(graph: &JobGraph) -> Result<(), CannotRestore> {
    let refusal = defined(graph).find_map(|operator| operator.definition()?.refusal);
    refusal.map_or(Ok(()), |reason| Err(CannotRestore::RefusedQuery { reason }))
}

/// The version of the SQL planner that has written the checkpoint, if it gives the job another plan.
fn older_planner(metadata: &CheckpointMetadata, graph: &JobGraph) -> Option<OlderPlan> {
    let mark = DefinitionPart::PlannerVersion.to_string();
    let differs_from_first = |definition: &Definition| definition.parts.contains_key(&mark);
    // Release 0.1.4 has marked only the plans that differ, so its other state fits version 1.
    let version = |it: Definition| it.planner_version.unwrap_or(if differs_from_first(&it) { 2 } else { 1 });
    let stored = stored(metadata);
    let mut restored = defined(graph).filter(|now| stored.contains_key(&now.id)).filter_map(OperatorInfo::definition);
    match stored.values().filter_map(|operator| operator.definition()).map(version).max().unwrap_or(1) {
        1 => restored.any(|it| differs_from_first(&it) || it.differs_from_planner_2).then_some(OlderPlan::FirstPlanner),
        2 => restored.any(|it| it.differs_from_planner_2).then_some(OlderPlan::SecondPlanner),
        _ => None,
    }
}

/// The time zone of a checkpoint, if the job has another one only because its script sets none. Up to release 0.1.5, the shell took
/// the zone of its machine.
fn stored_zone(taken: &Taken<'_>, graph: &JobGraph) -> Option<String> {
    let stored = stored(taken.metadata);
    defined(graph).filter(|now| now.definition().is_some_and(|it| it.has_default_zone)).find_map(|now| {
        // The layouts of keyed state are in its files, not in the metadata.
        let of_windows = || taken.keyed.iter().filter(|it| it.operator == now.id).find_map(|it| it.time_zone());
        let before = stored.get(&now.id)?.time_zone().or_else(of_windows)?;
        (before != now.time_zone()?).then_some(before)
    })
}

/// The current time of the batch query in a checkpoint, if the job has another one.
fn stored_query_time(metadata: &CheckpointMetadata, graph: &JobGraph) -> Option<i64> {
    let time = |operator: &OperatorInfo| operator.definition()?.query_time_ms;
    let now = defined(graph).find_map(time)?;
    stored(metadata).values().find_map(|operator| time(operator)).filter(|before| *before != now)
}

/// Whether the checkpoint has parsed times in milliseconds, where the job would parse more digits. Release 0.1.3, which stored no
/// definitions, always truncated them.
fn needs_truncated_times(metadata: &CheckpointMetadata, graph: &JobGraph) -> bool {
    let stored = stored(metadata);
    let keeps_digits =
        |now: &&OperatorInfo| now.definition().is_some_and(|it| it.truncates_parsed_times == Some(false));
    let mut restored = defined(graph).filter(keeps_digits).filter_map(|now| stored.get(&now.id));
    restored.any(|before| before.definition().is_none_or(|it| it.truncates_parsed_times == Some(true)))
}

/// The aggregates of an operator in a checkpoint without definitions, and those that it has now, as parts of definitions. Release 0.1.3
/// stored no definitions, but the layouts in its files name the aggregates.
pub(super) fn aggregates(
    taken: &Taken<'_>,
    before: &OperatorInfo,
    now: &OperatorInfo,
) -> Option<[BTreeMap<String, String>; 2]> {
    let written = taken.keyed.iter().filter(|state| state.operator == before.id);
    let old = accumulators(written.filter_map(|state| Some(state.layout?.1)));
    (!old.is_empty()).then(|| [old, accumulators(now.states.iter().map(|state| &state.value))])
}

fn accumulators<'a>(layouts: impl Iterator<Item = &'a Layout>) -> BTreeMap<String, String> {
    let records = layouts.flat_map(|layout| &layout.types).filter_map(|layout| match layout {
        TypeLayout::Struct { name, fields } if name == "DynamicRecord" => Some(fields),
        _ => None,
    });
    records.flatten().map(|field| (format!("aggregate {}", field.name), String::new())).collect()
}
