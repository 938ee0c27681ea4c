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
        let calls = &mut self.roll_calls.0;
        if calls.back().is_none_or(|newest| newest.checkpoint != checkpoint) {
            calls.push_back(RollCall { checkpoint, triggers: Vec::new(), answers: Vec::new() });
        }
        let Some(call) = calls.back_mut() else { return };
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
