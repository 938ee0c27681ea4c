//! What a checkpoint consists of.

use std::collections::BTreeMap;
use std::sync::Arc;

use perennial_types::{
    CheckpointId, CheckpointMetadata, ExecutionAttemptId, JobGraph, Location, OperatorInfo, SnapshotKind, TaskSnapshot,
    VertexSnapshot,
};

/// A checkpoint whose metadata is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredCheckpoint {
    /// Its number in the log.
    pub id: CheckpointId,
    /// What it consists of. That of a savepoint has the number of the checkpoint that it is a copy of.
    pub metadata: CheckpointMetadata,
    /// What it is to the job. One that the job was started from is none of its own stops, whatever it was to the job before.
    pub kind: SnapshotKind,
    /// When it was begun, in milliseconds of the Unix epoch.
    pub started_ms: u64,
    /// The metadata as it was written.
    pub encoded: Arc<[u8]>,
    /// CRC-32 of that.
    pub crc: u32,
    /// Directory of the checkpoint, which the names of its files are relative to.
    pub location: Location,
}

impl StoredCheckpoint {
    /// Its number in the log.
    pub fn checkpoint(&self) -> CheckpointId {
        self.id
    }

    /// Whether every task had finished in it, or the job was stopped with it: nothing is left to be done, and no checkpoint comes
    /// after it.
    pub fn is_last(&self) -> bool {
        if self.kind.ends_job() {
            return true;
        }
        let mut subtasks = self.metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks).peekable();
        subtasks.peek().is_some() && subtasks.all(|subtask| subtask.finished)
    }

    /// Whether a deployment has ended its job with it. Tasks treat it as a stop, but it is stored and deleted as a checkpoint.
    pub fn is_final_checkpoint(&self) -> bool {
        self.kind.ends_job() && !self.metadata.kind.is_savepoint()
    }

    /// Size of its files, in bytes.
    pub fn bytes(&self) -> u64 {
        self.metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks).map(|subtask| subtask.bytes).sum()
    }
}

/// The snapshots of executions by vertex and subtask; a subtask of which there is none had finished.
pub(crate) fn by_vertex(graph: &JobGraph, snapshots: Vec<(ExecutionAttemptId, TaskSnapshot)>) -> Vec<VertexSnapshot> {
    let tasks = snapshots.into_iter().map(|(attempt, snapshot)| ((attempt.vertex, attempt.subtask), snapshot));
    let mut tasks: BTreeMap<_, _> = tasks.collect();
    let finished = || TaskSnapshot { finished: true, ..TaskSnapshot::default() };
    let vertices = graph.vertices.iter().map(|vertex| VertexSnapshot {
        vertex: vertex.id,
        name: vertex.name.clone(),
        operators: vertex.operators.iter().map(of_checkpoint).collect(),
        max_parallelism: vertex.max_parallelism.get(),
        subtasks: (0..vertex.parallelism)
            .map(|subtask| tasks.remove(&(vertex.id, subtask)).unwrap_or_else(finished))
            .collect(),
    });
    vertices.collect()
}

/// What a checkpoint says of an operator. Files of keyed state say themselves how it is laid out.
fn of_checkpoint(operator: &OperatorInfo) -> OperatorInfo {
    let OperatorInfo { id, uid, name, state_version, states, numbered_uid, .. } = operator;
    let without_key = states.iter().filter(|state| state.key.is_none()).cloned().collect();
    OperatorInfo {
        id: *id,
        state_version: *state_version,
        states: without_key,
        numbered_uid: numbered_uid.clone(),
        ..OperatorInfo::new(uid, name)
    }
}
