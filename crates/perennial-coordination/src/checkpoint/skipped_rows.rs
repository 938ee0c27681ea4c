//! A job that continues after the error of a row relies on its retraction to have the same error. So its failing expressions must not
//! change, not even by a guard such as `NULLIF`: the retraction of a skipped row would then reach state that never had the row.

use perennial_types::layout::Definition;
use perennial_types::{CheckpointMetadata, JobGraph};

use super::changes::{Moves, stored};

/// In [`Definition::fallible`], it precedes the value of an earlier job whose rows the state may still have.
const AFTER: &str = " after ";

/// The difference, if rows and their retractions may fail differently.
pub(super) fn change(old: &Definition, new: &Definition) -> Option<&'static str> {
    if old.skips_errors {
        (!own(old).is_empty() && own(old) != own(new)).then_some(
            "gets updates through expressions or types that have changed, so it may get the retractions of rows that the job \
             has skipped for their errors; the results are right only if all such rows have been retracted",
        )
    } else {
        (new.skips_errors && more_tolerant(old, new).is_some()).then_some(
            "may have rows that an earlier query, option or release has accepted and on which this job fails, so a rejects \
             table would take their retractions; restore the earlier guards, such as 'table.exec.integer-overflow' = 'wrap' \
             for state of release 0.1.5, or use no rejects table; the results are right only if the state has no such row",
        )
    }
}

/// What can fail in the definition's own job.
fn own(definition: &Definition) -> &str {
    definition.fallible.split(AFTER).next().unwrap_or_default()
}

/// What could fail in an earlier job with this state, if that job may have accepted rows on which the new one fails.
fn more_tolerant<'a>(old: &'a Definition, new: &Definition) -> Option<&'a str> {
    let (latest, now) = (own(old), own(new));
    // Releases up to 0.1.5 record nothing, and check no overflow.
    let is_tolerant = latest.is_empty()
        || latest.contains("tolerant ")
        || latest.contains("wrapping ")
        || !old.unguarded_parts.is_empty();
    let earlier = old.fallible.split_once(AFTER).map(|(_, earlier)| earlier);
    let differs =
        |then: &&str| if then.is_empty() { now.contains("checked ") } else { !now.is_empty() && *then != now };
    earlier.into_iter().chain(is_tolerant.then_some(latest)).find(differs)
}

/// Marks the operators whose state is from a job that has skipped errors, or has had fewer, because the retractions of its rows may still
/// arrive.
pub(super) fn inherit(metadata: &CheckpointMetadata, moves: &Moves, graph: &mut JobGraph) {
    let stored = stored(metadata);
    for operator in graph.vertices.iter_mut().flat_map(|vertex| &mut vertex.operators) {
        let before = moves.origin(operator.id).and_then(|id| stored.get(&id)?.definition());
        let Some(mut definition) = operator.definition().filter(|it| !it.skips_errors) else { continue };
        let Some(before) = before else { continue };
        if before.skips_errors {
            definition.skips_errors = true;
        } else if let Some(earlier) = more_tolerant(&before, &definition) {
            definition.fallible = format!("{}{AFTER}{earlier}", own(&definition));
        } else {
            continue;
        }
        let marked = definition.to_state();
        operator.states.iter_mut().filter(|it| it.name == marked.name).for_each(|it| it.clone_from(&marked));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejects_table_is_refused_for_stored_forms_that_may_have_failing_rows() {
        for (stored, now, is_refused) in [
            ("", "checked 0a", true),
            ("", "wrapping 0a", false),
            ("", "0a", false),
            ("checked 0a after ", "checked 0a", true),
            ("checked 0a after ", "wrapping 0a", false),
            ("checked 0a after wrapping 0a", "checked 0a", true),
            ("checked 0a after wrapping 0a", "wrapping 0a", false),
            ("tolerant 0a", "0b", true),
            ("0b", "tolerant 0a", false),
        ] {
            let (mut old, mut new) = (Definition::default(), Definition::default());
            (old.fallible, new.fallible) = (stored.to_owned(), now.to_owned());
            assert_eq!(change(&old, &new), None);
            new.skips_errors = true;
            assert_eq!(change(&old, &new).is_some(), is_refused, "`{stored}` to `{now}`");
        }
    }
}
