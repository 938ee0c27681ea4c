//! A job that continues after the error of a row relies on its retraction to have the same error. So its failing expressions must not
//! change, not even by a guard such as `NULLIF`: the retraction of a skipped row would then reach state that never had the row.

use perennial_types::layout::Definition;
use perennial_types::{CheckpointMetadata, JobGraph};

use super::changes::{Moves, stored};

/// The difference, if rows and their retractions may fail differently.
pub(super) fn change(old: &Definition, new: &Definition) -> Option<&'static str> {
    if old.fallible.is_empty() || old.fallible == new.fallible {
        None
    } else if old.skips_errors {
        Some(
            "gets updates through expressions or types that have changed, so it may get the retractions of rows that the job \
             has skipped for their errors; the results are right only if all such rows have been retracted",
        )
    } else {
        (new.skips_errors && !old.unguarded_parts.is_empty()).then_some(
            "may have rows on which the changed expressions fail, and would miss their retractions; deploy the change and \
             the rejects table separately",
        )
    }
}

/// Marks the operators whose state is from a job that has skipped errors, because the retractions of its rows may still arrive.
pub(super) fn inherit(metadata: &CheckpointMetadata, moves: &Moves, graph: &mut JobGraph) {
    let stored = stored(metadata);
    for operator in graph.vertices.iter_mut().flat_map(|vertex| &mut vertex.operators) {
        let before = moves.origin(operator.id).and_then(|id| stored.get(&id)?.definition());
        let Some(mut definition) = operator.definition().filter(|it| !it.skips_errors) else { continue };
        if before.is_some_and(|before| before.skips_errors) {
            definition.skips_errors = true;
            let marked = definition.to_state();
            operator.states.iter_mut().filter(|it| it.name == marked.name).for_each(|it| it.clone_from(&marked));
        }
    }
}
