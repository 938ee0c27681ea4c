//! Triggers of a checkpoint wait until all of its TaskManagers have answered a ping, which is a command without effect.
//!
//! A trigger that reaches only some sources stops the job: tasks block the channels of those sources and wait for the other barriers.
//! A leader needs seconds to notice that its link to one TaskManager is silent. The pings take one round trip.

use std::collections::VecDeque;

use perennial_coordination::job::Command;
use perennial_types::{CheckpointId, TaskManagerId};
use tokio_util::sync::CancellationToken;

use super::{JobMaster, wire};

/// The checkpoints whose triggers wait. They are released in their order, because a task ignores a trigger below its newest.
#[derive(Default)]
pub(super) struct HeldTriggers(VecDeque<Triggers>);

struct Triggers {
    checkpoint: CheckpointId,
    triggers: Vec<(TaskManagerId, u64, Command)>,
    /// Each is cancelled by an answer, by the deadline of commands, or by the end of the session.
    answers: Vec<CancellationToken>,
}

impl HeldTriggers {
    /// The entry of the newest checkpoint. Entries of aborted checkpoints are dropped: they may be waiting for a lost TaskManager.
    fn of(&mut self, checkpoint: CheckpointId, is_pending: impl Fn(CheckpointId) -> bool) -> Option<&mut Triggers> {
        if self.0.back().is_none_or(|newest| newest.checkpoint != checkpoint) {
            self.0.retain(|held| is_pending(held.checkpoint));
            self.0.push_back(Triggers { checkpoint, triggers: Vec::new(), answers: Vec::new() });
        }
        self.0.back_mut()
    }

    /// Resolves when no ping of the oldest checkpoint is outstanding. Cancel-safe.
    pub(super) async fn answered(&self) {
        let Some(oldest) = self.0.front() else { return std::future::pending().await };
        for answer in &oldest.answers {
            answer.cancelled().await;
        }
    }
}

impl JobMaster {
    /// Holds a trigger back. Its TaskManager is asked, unless the job has no other or no task waits for these barriers.
    pub(super) fn hold_trigger(
        &mut self,
        checkpoint: CheckpointId,
        taskmanager: TaskManagerId,
        index: u64,
        trigger: Command,
    ) {
        let mode = self.about.checkpointing.mode;
        let is_aligned = matches!(trigger, Command::TriggerCheckpoint { kind, .. } if wire::is_aligned(kind, mode));
        let is_pending = |earlier| self.job.checkpoints().pending().any(|pending| pending == earlier);
        let Some(held) = self.held_triggers.of(checkpoint, is_pending) else { return };
        held.triggers.push((taskmanager, index, trigger));
        let unasked = match held.triggers.len() {
            _ if !is_aligned => return,
            1 => return,
            2 => 0,
            count => count - 1,
        };
        let sessions =
            held.triggers.iter().skip(unasked).filter_map(|(taskmanager, ..)| self.sessions.get(taskmanager));
        held.answers.extend(sessions.map(|session| self.sessions.ping(&session, index, self.about.job)));
    }

    /// Sends the triggers of the oldest checkpoint, unless it has been aborted.
    pub(super) fn release_triggers(&mut self) {
        let Some(Triggers { checkpoint, triggers, .. }) = self.held_triggers.0.pop_front() else { return };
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
            let mut held = HeldTriggers::default();
            held.of(CheckpointId(1), |_| true).unwrap().answers.push(CancellationToken::new());
            held.of(CheckpointId(2), |_| is_pending);
            assert_eq!(pin!(held.answered()).poll(&mut Context::from_waker(Waker::noop())).is_pending(), is_pending);
        }
    }
}
