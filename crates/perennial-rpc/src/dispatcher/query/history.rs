//! The checkpoints of a job without what each subtask has said of them: a hundred thousand subtasks may have a share in each.

use perennial_types::{CheckpointId, CheckpointStatistics, CheckpointStats};
use serde::{Deserialize, Serialize};

/// What is known of a job's checkpoints, with the subtasks of one at most.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointHistory {
    /// How many there were, and the newest of them. None has its vertices.
    pub statistics: CheckpointStatistics,
    /// Size of the state and written bytes of each checkpoint of the history.
    pub bytes: Vec<(u64, u64)>,
    /// The checkpoint that was asked about, whole.
    pub chosen: Option<CheckpointStats>,
}

impl CheckpointHistory {
    /// Sums up all but the chosen one.
    pub fn new(all: &CheckpointStatistics, chosen: Option<CheckpointId>) -> Self {
        let CheckpointStatistics { latest_completed, latest_savepoint, latest_failed, .. } = all;
        let latest = [latest_completed, latest_savepoint, latest_failed];
        let mut known = all.history.iter().chain(latest.into_iter().flatten());
        Self {
            statistics: CheckpointStatistics {
                history: all.history.iter().map(summed_up).collect(),
                latest_completed: latest_completed.as_ref().map(summed_up),
                latest_savepoint: latest_savepoint.as_ref().map(summed_up),
                latest_failed: latest_failed.as_ref().map(summed_up),
                latest_restored: all.latest_restored.clone(),
                window: all.window.clone(),
                ..*all
            },
            bytes: all.history.iter().map(|stats| (stats.state_bytes(), stats.written_bytes())).collect(),
            chosen: known.find(|stats| Some(stats.checkpoint) == chosen).cloned(),
        }
    }
}

fn summed_up(stats: &CheckpointStats) -> CheckpointStats {
    CheckpointStats { location: stats.location.clone(), failure: stats.failure.clone(), vertices: Vec::new(), ..*stats }
}

#[cfg(test)]
mod tests {
    use perennial_types::{CheckpointProgress, SubtaskCheckpoint, VertexCheckpoint, VertexId};

    use super::*;

    #[test]
    fn only_the_chosen_checkpoint_has_its_subtasks() {
        let said =
            SubtaskCheckpoint { ack_ms: 1, state_bytes: 30, written_bytes: 2, sync_ms: 0, async_ms: 0, align_ms: 0 };
        let vertex = VertexCheckpoint { vertex: VertexId::from_bytes([1; 16]), subtasks: vec![(0, Some(said)); 2] };
        let stats = |id| CheckpointStats {
            checkpoint: CheckpointId(id),
            savepoint: false,
            progress: CheckpointProgress::Completed,
            trigger_ms: 0,
            end_ms: None,
            location: Some("here".to_owned()),
            discarded: false,
            failure: None,
            failure_cause: None,
            vertices: vec![vertex.clone()],
        };
        let all = CheckpointStatistics { completed: 7, history: vec![stats(7), stats(6)], ..Default::default() };
        let seen = CheckpointHistory::new(&all, Some(CheckpointId(6)));
        assert_eq!((seen.statistics.completed, seen.bytes), (7, vec![(60, 4), (60, 4)]));
        assert!(seen.statistics.history.iter().all(|stats| stats.vertices.is_empty() && stats.location.is_some()));
        assert_eq!(seen.chosen, Some(stats(6)));
    }
}
