//! Corrects the stored watermarks that would make a restored job drop its input as late.
//!
//! A watermark is wrong if it is further ahead of the clock than the job allows, or if its table now computes it in another way. It goes back
//! to the last window or timer that has fired, so none fires twice. If that time is in the future too, the restore is refused. The clock
//! is the time of the checkpoint, so every attempt decides the same.

use std::time::Duration;

use perennial_types::config::ConfigValue;
use perennial_types::config::options::{STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT, WATERMARK_MAX_FUTURE_SKEW};
use perennial_types::layout::WatermarkDeclaration;
use perennial_types::{CheckpointMetadata, JobGraph, JobVertex, OperatorId, OperatorInfo};

use super::changes::{Moves, defined, stored};
use super::fit::{CannotRestore, taken_as};
use super::progress::StoredProgress;

/// The clocks of producers may be this far ahead of the leader's without any fault in a watermark's expression.
const CLOCK_TOLERANCE_MS: i64 = 60_000;

/// How the watermark of a table has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// The stored watermark was right for its time, even if a time zone puts it ahead of the clock.
    LongerDelay,
    Expression,
}

/// What a job makes of the watermarks in a checkpoint.
pub(super) struct Corrections {
    /// By the uid of the source.
    changes: Vec<(String, Change)>,
    now_ms: i64,
    /// The latest time that may advance the job's watermarks.
    horizon: i64,
    accepts_repeats: bool,
}

/// A watermark that cannot go back far enough.
pub(super) struct Irreparable {
    watermark: i64,
    is_beyond_limit: bool,
}

impl Corrections {
    pub(super) fn new(metadata: &CheckpointMetadata, graph: &JobGraph) -> Self {
        let stored = stored(metadata);
        let changes = defined(graph).filter_map(|source| {
            let (now, before) = (declared(source)?, declared(stored.get(&source.id)?)?);
            let change = match now.expression == before.expression {
                true => (now.delay_ms > before.delay_ms).then_some(Change::LongerDelay)?,
                false => Change::Expression,
            };
            Some((source.uid.clone(), change))
        });
        let now_ms = i64::try_from(metadata.at_ms).unwrap_or(i64::MAX);
        let skew = graph.config.get(WATERMARK_MAX_FUTURE_SKEW.key).and_then(|text| Duration::parse(text));
        let skew_ms = skew.filter(|skew| !skew.is_zero()).and_then(|skew| i64::try_from(skew.as_millis()).ok());
        let accepts = graph.config.get(STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key).and_then(|text| bool::parse(text));
        Self {
            changes: changes.collect(),
            now_ms,
            horizon: skew_ms.map_or(i64::MAX, |skew_ms| now_ms.saturating_add(skew_ms)),
            accepts_repeats: accepts == Some(true),
        }
    }

    /// Whether the watermark generators of a vertex have to start without their state. They are chained to their sources.
    pub(super) fn resets_generators(&self, vertex: &JobVertex) -> bool {
        vertex.operators.iter().any(|operator| self.changes.iter().any(|(uid, _)| *uid == operator.uid))
    }

    /// The union state that an operator gets in place of `elements`, if that is another.
    pub(super) fn correct(
        &self,
        operator: &OperatorInfo,
        elements: &[Vec<u8>],
    ) -> Result<Option<Vec<Vec<u8>>>, Irreparable> {
        let is_keyed = operator.states.iter().any(|state| state.key.is_some());
        // The uid may have belonged to a function with named lists, whose elements are longer.
        let Some(mut progress) = is_keyed.then(|| StoredProgress::decode(elements).ok()).flatten() else {
            return Ok(None);
        };
        let watermark = progress.highest();
        let sources = operator.definition().map(|definition| definition.sources).unwrap_or_default();
        let change = self.changes.iter().filter(|(uid, _)| sources.contains(uid)).map(|(_, change)| *change).max();
        // The end of a drained input is no wrong time.
        if watermark == i64::MIN || watermark == i64::MAX || change.is_none() && watermark <= self.horizon {
            return Ok(None);
        }
        let is_beyond_limit = progress.fired > self.horizon;
        let is_ahead = progress.fired > self.now_ms.saturating_add(CLOCK_TOLERANCE_MS);
        if is_beyond_limit || is_ahead && change == Some(Change::Expression) {
            return if self.accepts_repeats {
                Ok(Some(Vec::new()))
            } else {
                Err(Irreparable { watermark, is_beyond_limit })
            };
        }
        progress.ranges.iter_mut().for_each(|(_, time)| *time = progress.fired.min(*time));
        Ok(Some(progress.encode()))
    }
}

fn declared(source: &OperatorInfo) -> Option<WatermarkDeclaration> {
    source.definition()?.table?.watermark
}

/// Refuses a job with a wrong watermark that cannot be corrected.
pub(super) fn check(metadata: &CheckpointMetadata, moves: &Moves, graph: &JobGraph) -> Result<(), CannotRestore> {
    let corrections = Corrections::new(metadata, graph);
    let union_list = |id: OperatorId| {
        let subtasks = metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks);
        let snapshots = subtasks.flat_map(|subtask| &subtask.operators).filter(|snapshot| snapshot.operator == id);
        Vec::from_iter(snapshots.flat_map(|snapshot| &snapshot.union_list).cloned())
    };
    for operator in graph.vertices.iter().flat_map(|vertex| &vertex.operators) {
        let elements = taken_as(metadata, moves, operator).map(union_list).unwrap_or_default();
        if let Err(Irreparable { watermark, is_beyond_limit }) = corrections.correct(operator, &elements) {
            let uid = operator.uid.clone();
            return Err(match is_beyond_limit {
                true => CannotRestore::FutureWatermark { uid, watermark },
                false => CannotRestore::ChangedWatermark { uid, watermark },
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use perennial_types::KeyGroupRange;
    use perennial_types::layout::{Definition, StateLayout, encoded, kept};

    use super::*;

    const NOW: i64 = 1_000_000;
    const HORIZON: i64 = 2_000_000;

    /// The watermark that an operator over the source `a` continues from, or none if it is refused.
    fn restored(elements: &[Vec<u8>], change: Option<(&str, Change)>, accepts_repeats: bool) -> Option<i64> {
        let mut definition = Definition::default();
        definition.sources.push("a".to_owned());
        let states = vec![StateLayout::keyed::<u64, u64>("state", kept::<u64>), definition.to_state()];
        let operator = OperatorInfo { states, ..OperatorInfo::new("windows", "windows") };
        let changes = Vec::from_iter(change.map(|(uid, change)| (uid.to_owned(), change)));
        let corrections = Corrections { changes, now_ms: NOW, horizon: HORIZON, accepts_repeats };
        let corrected = corrections.correct(&operator, elements).ok()?;
        Some(StoredProgress::decode(corrected.as_deref().unwrap_or(elements)).unwrap().highest())
    }

    #[test]
    fn a_wrong_watermark_goes_back_to_what_has_fired() {
        use Change::{Expression, LongerDelay};
        for (watermark, fired, change, expected) in [
            (HORIZON, 7, None, Some(HORIZON)),
            (HORIZON + 1, 7, None, Some(7)),
            (HORIZON + 9, HORIZON, None, Some(HORIZON)),
            (HORIZON + 9, HORIZON + 1, None, None),
            (i64::MAX, HORIZON + 1, Some(("a", Expression)), Some(i64::MAX)),
            (9, 7, Some(("a", Expression)), Some(7)),
            (9, 7, Some(("b", Expression)), Some(9)),
            (HORIZON, HORIZON - 1, Some(("a", LongerDelay)), Some(HORIZON - 1)),
            (HORIZON, HORIZON - 1, Some(("a", Expression)), None),
        ] {
            let elements = StoredProgress::new(vec![(KeyGroupRange { first: 0, last: 9 }, watermark)], fired).encode();
            assert_eq!(restored(&elements, change, false), expected, "{watermark}, {fired}, {change:?}");
            assert_eq!(
                restored(&elements, change, true),
                expected.or(Some(i64::MIN)),
                "{watermark}, {fired}, {change:?}"
            );
        }
    }

    #[test]
    fn a_future_watermark_of_an_older_release_cannot_go_back() {
        assert_eq!(restored(&[encoded(&HORIZON)], None, false), Some(HORIZON));
        assert_eq!(restored(&[encoded(&(HORIZON + 1))], None, false), None);
        assert_eq!(restored(&[encoded(&(HORIZON + 1))], None, true), Some(i64::MIN));
    }
}
