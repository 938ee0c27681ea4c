//! What is shown of the job's checkpoints: kept beside the core, which needs none of it to decide.
//!
//! It is no part of the log. The next leader goes on from the newest checkpoint, which says how many there were before it.

mod sizes;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use perennial_coordination::checkpoint::StoredCheckpoint;
use perennial_coordination::job::{Event, Job};
use perennial_types::{
    CheckpointCause, CheckpointCounts, CheckpointId, CheckpointMetadata, CheckpointProgress, CheckpointStatistics,
    CheckpointStats, ExecutionState, JobStatus, RestoredCheckpoint, SnapshotKind, SubtaskCheckpoint, TaskSnapshot,
    VertexCheckpoint,
};

/// Completed checkpoints whose sizes and durations are summed up.
const WINDOW: usize = 1000;

/// Follows the checkpoints of one job.
#[derive(Debug)]
pub(super) struct Statistics {
    /// Checkpoints shown, those on their way not counted (`web.checkpoints.history`).
    history_max: usize,
    /// Checkpoints whose files are kept.
    retained: usize,
    restarts: Option<u32>,
    pending: BTreeMap<CheckpointId, OnItsWay>,
    /// Oldest first.
    over: VecDeque<CheckpointStats>,
    totals: CheckpointStatistics,
    shown: Arc<CheckpointStatistics>,
    /// Whether something has changed since that was made.
    stale: bool,
}

#[derive(Debug)]
struct OnItsWay {
    stats: CheckpointStats,
    stored: Option<Arc<StoredCheckpoint>>,
}

impl Statistics {
    pub(super) fn new(history_max: usize, retained: usize) -> Self {
        Self {
            history_max,
            retained,
            restarts: None,
            pending: BTreeMap::new(),
            over: VecDeque::new(),
            totals: CheckpointStatistics::default(),
            shown: Arc::default(),
            stale: false,
        }
    }

    /// How many there were.
    pub(super) fn counts(&self) -> CheckpointCounts {
        let CheckpointStatistics { completed, failed, restored, .. } = self.totals;
        CheckpointCounts { completed, failed, restored }
    }

    /// Goes on from the newest checkpoint of an earlier leader.
    pub(super) fn recover(&mut self, newest: &StoredCheckpoint) {
        let StoredCheckpoint { metadata, kind, started_ms, location, .. } = newest;
        let CheckpointCounts { completed, failed, restored } = metadata.counts;
        (self.totals.completed, self.totals.failed, self.totals.restored) = (completed, failed, restored);
        self.completed(CheckpointStats {
            checkpoint: metadata.checkpoint,
            savepoint: kind.is_savepoint() && !newest.is_final_checkpoint(),
            progress: CheckpointProgress::Completed,
            trigger_ms: *started_ms,
            end_ms: Some(metadata.at_ms),
            location: Some(location.to_string()),
            discarded: false,
            failure: None,
            failure_cause: None,
            vertices: shares(metadata),
        });
    }

    /// What is shown now.
    pub(super) fn shown(&mut self) -> Arc<CheckpointStatistics> {
        if std::mem::take(&mut self.stale) {
            let on_their_way = self.pending.values().map(|pending| &pending.stats);
            let mut history: Vec<CheckpointStats> = self.over.iter().chain(on_their_way).cloned().collect();
            history.sort_by_key(|stats| std::cmp::Reverse(stats.checkpoint));
            self.shown = Arc::new(CheckpointStatistics { history, ..self.totals.clone() });
        }
        Arc::clone(&self.shown)
    }

    /// Something is about to happen to the job.
    pub(super) fn note(&mut self, now_ms: u64, event: &Event) {
        match event {
            Event::Snapshot { attempt, checkpoint, result: Ok(snapshot), .. } => {
                let Some(pending) = self.pending.get_mut(checkpoint) else { return };
                let mut vertices = pending.stats.vertices.iter_mut();
                let Some(vertex) = vertices.find(|vertex| vertex.vertex == attempt.vertex) else { return };
                if let Ok(position) = vertex.subtasks.binary_search_by_key(&attempt.subtask, |(index, _)| *index)
                    && let Some((_, said @ None)) = vertex.subtasks.get_mut(position)
                {
                    *said = Some(ack(now_ms, snapshot));
                    self.stale = true;
                }
            }
            Event::MetadataWritten { checkpoint, result: Ok(stored) } => {
                if let Some(pending) = self.pending.get_mut(checkpoint) {
                    pending.stored = Some(Arc::clone(stored));
                }
            }
            _ => {}
        }
    }

    /// It is being recorded that a checkpoint will never be completed.
    pub(super) fn aborting(&mut self, checkpoint: CheckpointId, cause: CheckpointCause, reason: &str) {
        if let Some(pending) = self.pending.get_mut(&checkpoint) {
            (pending.stats.failure_cause, pending.stats.failure) = (Some(cause), Some(reason.to_owned()));
        }
    }

    /// Something has happened to the job.
    pub(super) fn follow(&mut self, now_ms: u64, job: &Job) {
        let coordinator = job.checkpoints();
        self.note_restores(now_ms, job);
        for checkpoint in coordinator.pending() {
            if let Entry::Vacant(vacant) = self.pending.entry(checkpoint) {
                vacant.insert(OnItsWay { stats: begun(now_ms, checkpoint, job), stored: None });
                self.stale = true;
            }
        }
        let gone: Vec<CheckpointId> =
            self.pending.keys().filter(|known| !coordinator.pending().any(|still| still == **known)).copied().collect();
        for checkpoint in gone {
            if let Some(pending) = self.pending.remove(&checkpoint) {
                self.end(now_ms, pending);
            }
        }
    }

    /// A job begins from what it was submitted with, and restarts from its newest checkpoint.
    fn note_restores(&mut self, now_ms: u64, job: &Job) {
        let restarts = job.restarts();
        let is_start = job.status() == JobStatus::Initializing;
        let begins = self.restarts.map_or(is_start, |before| restarts > before);
        self.restarts = Some(restarts);
        let Some(from) = job.checkpoints().completed().filter(|_| begins) else { return };
        self.totals.restored += 1;
        self.totals.latest_restored = Some(RestoredCheckpoint {
            checkpoint: from.checkpoint(),
            at_ms: now_ms,
            savepoint: from.metadata.kind.is_savepoint(),
            location: from.location.to_string(),
        });
        self.stale = true;
    }

    fn end(&mut self, now_ms: u64, OnItsWay { mut stats, stored }: OnItsWay) {
        stats.end_ms = Some(now_ms);
        match stored.filter(|_| stats.failure.is_none()) {
            Some(stored) => {
                stats.progress = CheckpointProgress::Completed;
                stats.savepoint = stored.metadata.kind.is_savepoint();
                stats.location = Some(stored.location.to_string());
                if stored.kind == SnapshotKind::Savepoint {
                    // No task has said anything: it is a copy.
                    stats.vertices = shares(&stored.metadata);
                } else {
                    sizes::divide_shared_runs(&mut stats.vertices, &stored.metadata);
                }
                self.completed(stats);
            }
            None => {
                stats.progress = CheckpointProgress::Failed;
                stats.failure.get_or_insert_with(|| "a newer checkpoint was completed first".to_owned());
                stats.failure_cause.get_or_insert(CheckpointCause::Interrupted);
                self.totals.failed += 1;
                self.totals.latest_failed = Some(stats.clone());
                self.push(stats);
            }
        }
    }

    fn completed(&mut self, stats: CheckpointStats) {
        self.totals.completed += 1;
        let duration_ms = stats.end_ms.unwrap_or_default().saturating_sub(stats.trigger_ms);
        if self.totals.window.len() == WINDOW {
            self.totals.window.remove(0);
        }
        self.totals.window.push((duration_ms, stats.state_bytes(), stats.written_bytes()));
        match stats.savepoint {
            true => self.totals.latest_savepoint = Some(stats.clone()),
            false => self.totals.latest_completed = Some(stats.clone()),
        }
        self.push(stats);
    }

    fn push(&mut self, stats: CheckpointStats) {
        self.stale = true;
        self.over.push_back(stats);
        while self.over.len() > self.history_max {
            self.over.pop_front();
        }
        let checkpoints = self.over.iter_mut().rev();
        let completed = checkpoints.filter(|stats| stats.progress == CheckpointProgress::Completed && !stats.savepoint);
        completed.skip(self.retained).for_each(|stats| stats.discarded = true);
    }
}

/// A checkpoint of every task that has not finished.
fn begun(now_ms: u64, checkpoint: CheckpointId, job: &Job) -> CheckpointStats {
    let mut vertices: Vec<VertexCheckpoint> = Vec::new();
    let mut positions = HashMap::new();
    for (attempt, execution) in job.executions().executions() {
        if execution.state() == ExecutionState::Finished {
            continue;
        }
        let position = *positions.entry(attempt.vertex).or_insert_with(|| {
            vertices.push(VertexCheckpoint { vertex: attempt.vertex, subtasks: Vec::new() });
            vertices.len() - 1
        });
        if let Some(vertex) = vertices.get_mut(position) {
            vertex.subtasks.push((attempt.subtask, None));
        }
    }
    CheckpointStats {
        checkpoint,
        savepoint: false,
        progress: CheckpointProgress::InProgress,
        trigger_ms: now_ms,
        end_ms: None,
        location: None,
        discarded: false,
        failure: None,
        failure_cause: None,
        vertices,
    }
}

/// What each subtask has in a checkpoint that was read or copied.
fn shares(metadata: &CheckpointMetadata) -> Vec<VertexCheckpoint> {
    let vertices = metadata.vertices.iter().map(|vertex| {
        let said = vertex.subtasks.iter().map(|snapshot| Some(ack(metadata.at_ms, snapshot)));
        VertexCheckpoint { vertex: vertex.vertex, subtasks: (0..).zip(said).collect() }
    });
    let mut vertices: Vec<_> = vertices.collect();
    sizes::divide_shared_runs(&mut vertices, metadata);
    vertices
}

fn ack(now_ms: u64, snapshot: &TaskSnapshot) -> SubtaskCheckpoint {
    SubtaskCheckpoint {
        ack_ms: now_ms,
        state_bytes: sizes::state_bytes(snapshot),
        written_bytes: snapshot.bytes,
        sync_ms: snapshot.sync_us.div_ceil(1000),
        async_ms: snapshot.async_ms,
        align_ms: snapshot.align_us.div_ceil(1000),
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::{JobId, VertexId};

    use super::*;

    fn on_its_way(number: u64) -> OnItsWay {
        let said = |state_bytes| SubtaskCheckpoint {
            ack_ms: 150,
            state_bytes,
            written_bytes: state_bytes / 2,
            sync_ms: 1,
            async_ms: 2,
            align_ms: 0,
        };
        let subtasks = vec![(0, Some(said(10 * number))), (1, Some(said(4)))];
        OnItsWay {
            stats: CheckpointStats {
                checkpoint: CheckpointId(number),
                savepoint: false,
                progress: CheckpointProgress::InProgress,
                trigger_ms: 100,
                end_ms: None,
                location: None,
                discarded: false,
                failure: None,
                failure_cause: None,
                vertices: vec![VertexCheckpoint { vertex: VertexId::from_bytes([7; 16]), subtasks }],
            },
            stored: None,
        }
    }

    fn stored(number: u64) -> Arc<StoredCheckpoint> {
        let metadata = CheckpointMetadata {
            job: JobId::from_bytes([1; 16]),
            checkpoint: CheckpointId(number),
            kind: SnapshotKind::Checkpoint,
            at_ms: 170,
            vertices: Vec::new(),
            counts: Default::default(),
            output: None,
        };
        let location = format!("file:///c/chk-{number}").into();
        let (id, kind) = (CheckpointId(number), SnapshotKind::Checkpoint);
        Arc::new(StoredCheckpoint { id, metadata, kind, started_ms: 100, encoded: Arc::new([]), crc: 0, location })
    }

    #[test]
    fn the_newest_are_shown_and_what_does_not_count_any_more_is_said() {
        use CheckpointProgress::{Completed, Failed, InProgress};
        let mut statistics = Statistics::new(3, 1);
        for number in 1..=4 {
            statistics.end(200, OnItsWay { stored: Some(stored(number)), ..on_its_way(number) });
        }
        let mut failed = on_its_way(5);
        failed.stats.failure = Some("it took too long".to_owned());
        statistics.end(300, failed);
        statistics.pending.insert(CheckpointId(6), on_its_way(6));
        let shown = statistics.shown();
        assert_eq!((shown.completed, shown.failed, shown.restored), (4, 1, 0));
        let history: Vec<(u64, CheckpointProgress, bool)> =
            shown.history.iter().map(|stats| (stats.checkpoint.0, stats.progress, stats.discarded)).collect();
        let expect = [(6, InProgress, false), (5, Failed, false), (4, Completed, false), (3, Completed, true)];
        assert_eq!(history, expect);
        let newest = shown.latest_completed.as_ref().unwrap();
        assert_eq!((newest.state_bytes(), newest.written_bytes(), newest.location.is_some()), (44, 22, true));
        assert_eq!(shown.latest_failed.as_ref().unwrap().failure.as_deref(), Some("it took too long"));
        assert_eq!(shown.window.last(), Some(&(100, 44, 22)));
        assert!(Arc::ptr_eq(&shown, &statistics.shown()), "it is made anew only after a change");
    }

    #[test]
    fn the_next_leader_counts_on() {
        let mut newest = (*stored(7)).clone();
        newest.metadata.counts = CheckpointCounts { completed: 5, failed: 1, restored: 2 };
        let mut statistics = Statistics::new(3, 1);
        statistics.recover(&newest);
        let shown = statistics.shown();
        assert_eq!((shown.completed, shown.failed, shown.restored, shown.history.len()), (6, 1, 2, 1));
        assert_eq!(shown.latest_completed.as_ref().map(|stats| stats.checkpoint), Some(CheckpointId(7)));
        assert_eq!(statistics.counts().completed, 6);
    }
}
