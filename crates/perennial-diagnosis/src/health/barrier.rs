//! Which subtask a checkpoint waits for.

use perennial_types::CheckpointStats;

use crate::Symptoms;
use crate::tasks::{Task, Vertex};

/// Share of its time from which a task's own work explains a late barrier.
const BUSY_MIN: f64 = 0.5;

/// The subtask that delays a checkpoint.
pub(super) struct Holder {
    subtask: u32,
    /// The quoted name of its vertex.
    vertex: String,
    /// The share of its time that it works.
    busy: f64,
}

impl Holder {
    /// `None` if every running subtask has acknowledged the checkpoint.
    pub(super) fn of(job: &Symptoms<'_>, checkpoint: &CheckpointStats) -> Option<Self> {
        let vertices = Vertex::all(job.graph, job.executions);
        let mut missing: Vec<(&Vertex<'_>, &Task<'_>)> = Vec::new();
        for vertex in &vertices {
            let Some(acks) = checkpoint.vertices.iter().find(|acks| acks.vertex == vertex.about.id) else { continue };
            for (subtask, _) in acks.subtasks.iter().filter(|(_, ack)| ack.is_none()) {
                missing.extend(vertex.tasks.iter().find(|task| task.subtask() == *subtask).map(|task| (vertex, task)));
            }
        }
        // The first missing subtask may only be back-pressured by a slow one further downstream. Reversed, so that the first wins a tie.
        let busy = missing.iter().rev().filter(|(_, task)| task.busy() >= BUSY_MIN);
        let slowest = busy.max_by(|one, other| one.1.busy().total_cmp(&other.1.busy()));
        let (vertex, task) = slowest.or(missing.first())?;
        Some(Self { subtask: task.subtask(), vertex: vertex.name(), busy: task.busy() })
    }

    pub(super) fn is_busy(&self) -> bool {
        self.busy >= BUSY_MIN
    }

    pub(super) fn describe(&self) -> String {
        let Self { subtask, vertex, busy } = self;
        if self.is_busy() {
            let percent = (busy * 100.0).round().min(100.0);
            format!("subtask {subtask} of {vertex} holds the barrier and is busy {percent} % of the time")
        } else {
            format!("subtask {subtask} of {vertex} has not acknowledged the checkpoint")
        }
    }

    /// `job` is the id as commands take it.
    pub(super) fn advice(&self, job: &str) -> String {
        if self.is_busy() {
            format!(
                "Speed up this operator or the system that it calls: `perennial job explain {job}` shows why it is slow."
            )
        } else {
            format!("Check the disk and network of this subtask's TaskManager, then run `perennial job explain {job}`.")
        }
    }
}
