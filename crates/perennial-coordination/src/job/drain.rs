//! Moves the tasks off a TaskManager that is drained or shuts down. A checkpoint comes first, so that next to no input is read again.
//!
//! The wait is not in the log: a new leader moves the tasks at once.

use std::collections::BTreeSet;
use std::time::Duration;

use perennial_types::{CheckpointId, ExceptionKind, TaskManagerId};

use super::{Command, Effect, Event, Job, Phase, Timer};
use crate::checkpoint;

/// The tasks move without their checkpoint after this time, or after the timeout of checkpoints if that is shorter.
const CHECKPOINT_WAIT_MAX: Duration = Duration::from_secs(30);

/// The TaskManagers whose tasks wait for a checkpoint.
#[derive(Debug, Default)]
pub(super) struct Drain {
    taskmanagers: BTreeSet<TaskManagerId>,
    /// The newest checkpoint that was begun before the drain.
    stale: CheckpointId,
    /// Number of the newest timer.
    wait: u32,
}

impl Job {
    pub(super) fn on_drained(&mut self, taskmanager: TaskManagerId, now_ms: u64, out: &mut Vec<Effect>) {
        if self.drain.taskmanagers.contains(&taskmanager) {
            return;
        }
        if !self.checkpoints.are_taken() || !self.can_checkpoint() || self.alive_on(&taskmanager).is_empty() {
            // The registration that follows stops its executor, as a leftover.
            return self.leave_drained(&taskmanager, now_ms, out);
        }
        self.drain.taskmanagers.insert(taskmanager);
        self.drain.stale = self.checkpoints.counter();
        self.drain.wait += 1;
        self.coordinate(checkpoint::Event::Hurry, out);
        out.push(Effect::SetTimer(Timer::Drain(self.drain.wait), self.checkpoints.timeout().min(CHECKPOINT_WAIT_MAX)));
    }

    /// A TaskManager that shuts down does not wait long. The loss of its tasks is then still a move, and uses no restart attempt.
    pub(super) fn end_drain_before(&mut self, event: &Event, now_ms: u64, out: &mut Vec<Effect>) {
        if let Event::ExecutorLost { taskmanager, .. }
        | Event::TaskManagerDetached { taskmanager }
        | Event::TaskManagerLost { taskmanager, .. } = event
            && self.drain.taskmanagers.contains(taskmanager)
        {
            self.end_drain(now_ms, out);
        }
    }

    /// Moves the tasks once the checkpoint is complete, or cannot be taken.
    pub(super) fn end_drain_if_due(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        if self.drain.taskmanagers.is_empty() {
            return;
        }
        // After a stop or the last checkpoint, the tasks only commit and finish where they are.
        let newest = self.checkpoints.completed().filter(|newest| !newest.kind.ends_job() && !newest.is_last());
        if newest.is_some_and(|newest| newest.checkpoint() > self.drain.stale) || !self.can_checkpoint() {
            self.end_drain(now_ms, out);
        }
    }

    pub(super) fn on_drain_timeout(&mut self, wait: u32, now_ms: u64, out: &mut Vec<Effect>) {
        if wait == self.drain.wait {
            self.end_drain(now_ms, out);
        }
    }

    fn end_drain(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        for taskmanager in std::mem::take(&mut self.drain.taskmanagers) {
            // A job that ends leaves by itself.
            if self.phase == Phase::Active {
                self.send(&taskmanager, Command::StopExecutor, out);
                self.leave_drained(&taskmanager, now_ms, out);
            }
        }
    }

    fn leave_drained(&mut self, taskmanager: &TaskManagerId, now_ms: u64, out: &mut Vec<Effect>) {
        let cause = format!("TaskManager {taskmanager} is drained: its tasks restart on other TaskManagers");
        self.lose_taskmanager(taskmanager, ExceptionKind::TaskManagerDrained, &cause, now_ms, out);
    }
}
