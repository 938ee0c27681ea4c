//! What tasks do about checkpoints while no leader is in reach: they do not wait.
//!
//! A leader that dies may have told some sources to take a checkpoint and others not. Tasks that have the barriers of the first block
//! those channels until somebody tells them that the others will not come, which only the next leader can do. For as long as there
//! is none the job would stand still.
//!
//! Such a checkpoint is lost the moment its leader is: the next one aborts what it finds in flight, and one that was only out of
//! reach does so when the TaskManager is back, if a task there has not answered ([`perennial_rpc::taskmanager::Declined`] tells it
//! sooner). So a task that still waits for barriers gives the checkpoint up at once. It never answers otherwise afterwards, and a
//! snapshot it has taken before stays what it is.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Executor;
use crate::mailbox::TaskCommand;

/// Barriers of such a checkpoint may be on their way, and those of the next leader's first can be quicker than the word that there
/// is one. So what a task has begun to wait for since is given up after at most so long, and not at once.
const AGAIN: Duration = Duration::from_millis(200);

/// Whether a leader can be heard, through the TaskManager.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// Without one: when tasks are next to give up what they wait for.
    due: Option<Instant>,
    /// Set while there is none and tasks wait for the next one, for the threads that transfer state.
    pub(super) is_awaited: Arc<AtomicBool>,
}

impl Leadership {
    /// The TaskManager has a leader.
    pub(super) fn found(&mut self) {
        self.due = None;
    }

    /// The TaskManager has none, or there is no TaskManager.
    pub(super) fn lost(&mut self) {
        self.due.get_or_insert_with(Instant::now);
    }

    /// When there is something to do.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Whether it is time; then it is over until the next.
    fn take_due(&mut self, now: Instant) -> bool {
        let is_due = self.due.is_some_and(|due| due <= now);
        if is_due {
            self.due = Some(now + AGAIN);
        }
        is_due
    }
}

impl Executor<'_> {
    /// Without a leader, has tasks give up the checkpoints whose barriers they wait for.
    pub(super) fn let_nobody_wait(&mut self) {
        if self.peer.is_none() {
            self.leadership.lost();
        }
        // An executor that ends by itself must not wait for a download.
        self.leadership.is_awaited.store(self.leadership.due.is_some() && !self.tasks.stopping, Ordering::Relaxed);
        if self.leadership.take_due(Instant::now()) {
            self.tasks.post(TaskCommand::Leaderless);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_leader_nobody_waits_from_then_on() {
        let mut leadership = Leadership::default();
        let now = Instant::now() + Duration::from_secs(3600);
        assert!(!leadership.take_due(now));
        leadership.lost();
        assert!(leadership.take_due(now) && !leadership.take_due(now), "once");
        leadership.lost();
        assert!(!leadership.take_due(now), "nothing new");
        assert!(leadership.take_due(now + AGAIN));
        leadership.found();
        assert!(leadership.due().is_none() && !leadership.take_due(now + 2 * AGAIN));
    }
}
