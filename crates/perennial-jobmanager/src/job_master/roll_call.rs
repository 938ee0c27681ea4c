//! Triggers of a checkpoint wait until all of its TaskManagers have answered an empty command.
//!
//! A trigger that reaches only some sources stops the job: tasks block the channels of those sources and wait for the other barriers.
//! A leader needs seconds to notice that the way to one TaskManager is silent. The roll call takes one round trip.

use std::collections::VecDeque;

use perennial_coordination::job::Command;
use perennial_types::{CheckpointId, TaskManagerId};
use tokio_util::sync::CancellationToken;

use super::{JobMaster, wire};

/// The checkpoints whose triggers wait. They are released in their order, because a task ignores a trigger below its newest.
#[derive(Default)]
pub(super) struct RollCalls(VecDeque<RollCall>);

struct RollCall {
    checkpoint: CheckpointId,
    triggers: Vec<(TaskManagerId, u64, Command)>,
    /// Each is cancelled by an answer, by the deadline of commands, or by the end of the session.
    answers: Vec<CancellationToken>,
}

impl RollCalls {
    /// The roll call of the newest checkpoint. Those of aborted checkpoints are dropped: they may be waiting for a lost TaskManager.
    fn of(&mut self, checkpoint: CheckpointId, is_pending: impl Fn(CheckpointId) -> bool) -> Option<&mut RollCall> {
        if self.0.back().is_none_or(|newest| newest.checkpoint != checkpoint) {
            self.0.retain(|call| is_pending(call.checkpoint));
            self.0.push_back(RollCall { checkpoint, triggers: Vec::new(), answers: Vec::new() });
        }
        self.0.back_mut()
    }

    /// Resolves when the oldest roll call is over. Cancel-safe.
    pub(super) async fn answered(&self) {
        let Some(oldest) = self.0.front() else { return std::future::pending().await };
        for answer in &oldest.answers {
            answer.cancelled().await;
        }
    }
}

impl JobMaster {
    /// Holds a trigger back. Its TaskManager is asked, unless the job has no other or no task waits for these barriers.
    pub(super) fn call_roll(
        &mut self,
        checkpoint: CheckpointId,
        taskmanager: TaskManagerId,
        index: u64,
        trigger: Command,
    ) {
        let mode = self.about.checkpointing.mode;
        let is_aligned = matches!(trigger, Command::TriggerCheckpoint { kind, .. } if wire::is_aligned(kind, mode));
        let is_pending = |earlier| self.job.checkpoints().pending().any(|pending| pending == earlier);
        let Some(call) = self.roll_calls.of(checkpoint, is_pending) else { return };
        call.triggers.push((taskmanager, index, trigger));
        let unasked = match call.triggers.len() {
            _ if !is_aligned => return,
            1 => return,
            2 => 0,
            count => count - 1,
        };
        let sessions =
            call.triggers.iter().skip(unasked).filter_map(|(taskmanager, ..)| self.sessions.get(taskmanager));
        call.answers.extend(sessions.map(|session| self.sessions.ping(&session, index, self.about.job)));
    }

    /// Sends the triggers of the oldest roll call, unless its checkpoint was given up meanwhile.
    pub(super) fn trigger_after_roll_call(&mut self) {
        let Some(RollCall { checkpoint, triggers, .. }) = self.roll_calls.0.pop_front() else { return };
        if !self.job.checkpoints().pending().any(|pending| pending == checkpoint) {
            return;
        }
        for (taskmanager, index, trigger) in triggers {
            let waits = match trigger {
                // A savepoint has a place of its own.
                Command::TriggerCheckpoint { kind, location: None, .. } => {
                    !self.is_claimed(&taskmanager, index, checkpoint, kind)
                }
                _ => false,
            };
            if !waits {
                self.send(&taskmanager, index, trigger);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn an_unanswered_probe_delays_later_checkpoints_only_while_its_own_is_pending() {
        for is_pending in [true, false] {
            let mut calls = RollCalls::default();
            calls.of(CheckpointId(1), |_| true).unwrap().answers.push(CancellationToken::new());
            calls.of(CheckpointId(2), |_| is_pending);
            assert_eq!(pin!(calls.answered()).poll(&mut Context::from_waker(Waker::noop())).is_pending(), is_pending);
        }
    }
}
