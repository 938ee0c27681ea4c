//! What people are shown of a job's checkpoints.

use serde::{Deserialize, Serialize};

use crate::{CheckpointCause, CheckpointId, VertexId};

/// Checkpoints of a job under one leader: how many there were, and the newest of them. Travels as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointStatistics {
    /// Completed ones, savepoints included.
    pub completed: u64,
    /// Those that came to nothing.
    pub failed: u64,
    /// How often the job was started from one.
    pub restored: u64,
    /// The newest, those on their way included, newest first.
    pub history: Vec<CheckpointStats>,
    /// The newest completed checkpoint.
    pub latest_completed: Option<CheckpointStats>,
    /// The newest completed savepoint.
    pub latest_savepoint: Option<CheckpointStats>,
    /// The newest that came to nothing.
    pub latest_failed: Option<CheckpointStats>,
    /// The one the job was last started from.
    pub latest_restored: Option<RestoredCheckpoint>,
    /// Duration in milliseconds, whole size and written size in bytes of the newest completed ones.
    pub window: Vec<(u64, u64, u64)>,
}

/// How far a checkpoint is, or has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckpointProgress {
    /// It is on its way.
    InProgress,
    /// It counts.
    Completed,
    /// It came to nothing.
    Failed,
}

/// One checkpoint. Times are milliseconds of the Unix epoch by the leader's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointStats {
    /// Which.
    pub checkpoint: CheckpointId,
    /// Whether it belongs to who asked for it.
    pub savepoint: bool,
    /// How far it is.
    pub progress: CheckpointProgress,
    /// When it was begun.
    pub trigger_ms: u64,
    /// When it was over.
    pub end_ms: Option<u64>,
    /// Where a completed one is.
    pub location: Option<String>,
    /// Whether its files do not count any more.
    pub discarded: bool,
    /// Why it came to nothing.
    pub failure: Option<String>,
    /// The code of that failure. Only the leader's diagnosis uses it, so responses and archives do not have it.
    #[serde(skip)]
    pub failure_cause: Option<CheckpointCause>,
    /// The vertices that have a share in it.
    pub vertices: Vec<VertexCheckpoint>,
}

/// The share of a vertex: one entry for each subtask that has one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VertexCheckpoint {
    /// Which.
    pub vertex: VertexId,
    /// Its subtasks by index, each with what it has said.
    pub subtasks: Vec<(u32, Option<SubtaskCheckpoint>)>,
}

/// What a subtask has said of its share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubtaskCheckpoint {
    /// When it said so.
    pub ack_ms: u64,
    /// Size of its state in bytes.
    pub state_bytes: u64,
    /// Bytes that were written for it.
    pub written_bytes: u64,
    /// Milliseconds it stood still.
    pub sync_ms: u64,
    /// Milliseconds the rest took beside it.
    pub async_ms: u64,
    /// Milliseconds from its first barrier to its last.
    pub align_ms: u64,
}

/// A checkpoint that the job was started from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredCheckpoint {
    /// Which.
    pub checkpoint: CheckpointId,
    /// When the job was started from it.
    pub at_ms: u64,
    /// Whether it is a savepoint.
    pub savepoint: bool,
    /// Where it is.
    pub location: String,
}

impl CheckpointStatistics {
    /// How many have failed since one was completed, and why the newest of them did.
    pub fn failed_in_a_row(&self) -> (u32, &str) {
        let ended = self.history.iter().filter(|one| one.progress != CheckpointProgress::InProgress);
        let mut failed = ended.take_while(|one| one.progress == CheckpointProgress::Failed).peekable();
        let why = failed.peek().and_then(|newest| newest.failure.as_deref()).unwrap_or_default();
        (failed.fold(0, |count, _| count + 1), why)
    }
}

impl CheckpointStats {
    /// What its subtasks have said.
    pub fn acks(&self) -> impl Iterator<Item = &SubtaskCheckpoint> {
        self.vertices.iter().flat_map(VertexCheckpoint::acks)
    }

    /// Size of the state in it, as far as it is told.
    pub fn state_bytes(&self) -> u64 {
        self.acks().map(|ack| ack.state_bytes).sum()
    }

    /// Bytes that were written for it, as far as it is told.
    pub fn written_bytes(&self) -> u64 {
        self.acks().map(|ack| ack.written_bytes).sum()
    }
}

impl VertexCheckpoint {
    /// What its subtasks have said.
    pub fn acks(&self) -> impl Iterator<Item = &SubtaskCheckpoint> {
        self.subtasks.iter().filter_map(|(_, said)| said.as_ref())
    }
}
