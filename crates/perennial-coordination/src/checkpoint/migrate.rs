//! Interprets the checkpoints of earlier releases: numbered uids, state without definitions, and older SQL plans.

use std::collections::BTreeMap;

use perennial_types::layout::{DefinitionPart, Layout, OlderPlan, TypeLayout};
use perennial_types::{CheckpointMetadata, JobGraph, OperatorId, OperatorInfo};

use super::assign::taken_with;
use super::changes::{defined, stored};
use super::fit::Taken;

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
pub fn older_plan(metadata: &CheckpointMetadata, graph: &JobGraph) -> Option<OlderPlan> {
    if needs_truncated_times(metadata, graph) {
        return Some(OlderPlan::TruncatedTimes);
    }
    needs_first_planner(metadata, graph).then_some(OlderPlan::FirstPlanner)
}

/// Whether the checkpoint has the state of a plan that the job gets only from the first version of the SQL planner.
fn needs_first_planner(metadata: &CheckpointMetadata, graph: &JobGraph) -> bool {
    let mark = DefinitionPart::PlannerVersion.to_string();
    let is_marked = |operator: &OperatorInfo| operator.definition().is_some_and(|it| it.parts.contains_key(&mark));
    // Release 0.1.4 has marked only the plans that differ, so its other state may be of either version.
    let is_of_later_version = |operator: &OperatorInfo| {
        is_marked(operator) || operator.definition().is_some_and(|it| it.planner_version > Some(1))
    };
    let stored = stored(metadata);
    defined(graph).any(|operator| is_marked(operator) && stored.contains_key(&operator.id))
        && !stored.into_values().any(is_of_later_version)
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
