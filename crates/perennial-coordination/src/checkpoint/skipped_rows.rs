//! A job that continues after the error of a row relies on its retraction to have the same error. So its failing expressions must not
//! change, not even by a guard such as `NULLIF`: the retraction of a skipped row would then reach state that never had the row.
//!
//! The opposite case, a retraction that fails although its row has passed, fails the job when it arrives. The job tells it by the row's
//! values. A message that cannot be decoded has none, so a restore has to rule that case out.

use perennial_types::layout::Fallible;
use perennial_types::{CheckpointMetadata, JobGraph};

use super::changes::{Moves, stored};

/// The difference, if rows and their retractions may fail differently.
pub(super) fn change(old: Fallible, new: Fallible) -> Option<&'static str> {
    if old.skips_errors && old.hash.is_some() && old.hash != new.hash {
        return Some(
            "gets updates through expressions or types that have changed, so it may get the retractions of rows that the job \
             has skipped for their errors; the results are right only if all such rows have been retracted",
        );
    }
    (new.skips_errors && old.ignores_parse_errors && !new.ignores_parse_errors).then_some(
        "may have emitted rows that only 'ignore-parse-errors' accepts, so a rejects table would take their retractions; set \
         that option again, or use no rejects table; the results are right only if all such rows have been retracted",
    )
}

/// Marks the operators whose state is from a job that has skipped or ignored errors, because the retractions of those rows may still
/// arrive.
pub(super) fn inherit(metadata: &CheckpointMetadata, moves: &Moves, graph: &mut JobGraph) {
    let stored = stored(metadata);
    for operator in graph.vertices.iter_mut().flat_map(|vertex| &mut vertex.operators) {
        let before = moves.origin(operator.id).and_then(|id| stored.get(&id)?.definition());
        let Some(mut definition) = operator.definition().filter(|it| !it.fallible.skips_errors) else { continue };
        let Some(before) = before.map(|it| it.fallible).filter(|it| it.skips_errors || it.ignores_parse_errors) else {
            continue;
        };
        definition.fallible.skips_errors = before.skips_errors;
        definition.fallible.ignores_parse_errors |= before.ignores_parse_errors;
        let marked = definition.to_state();
        operator.states.iter_mut().filter(|it| it.name == marked.name).for_each(|it| it.clone_from(&marked));
    }
}
