//! The record of outages: when no leader had a quorum, and which TaskManagers were lost.
//!
//! The metadata log stores [`Outages`] and [`OutageEvent`] as postcard, so a new field needs a new format version.

use perennial_types::{LeaderEpoch, TaskManagerId};
use serde::{Deserialize, Serialize};

/// Entries that are kept of each kind.
const ENTRIES_MAX: usize = 128;

/// The latest outages, oldest first. Times are milliseconds of the Unix epoch, by the clock of the leader that recorded them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outages {
    /// Periods without a quorum that have ended.
    pub quorum_losses: Vec<QuorumLoss>,
    /// Losses of TaskManagers.
    pub taskmanager_losses: Vec<TaskManagerLoss>,
}

/// A period in which no JobManager led with a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumLoss {
    /// The leadership that began or continued at its end.
    pub epoch: LeaderEpoch,
    /// The last contact between a leader and a quorum.
    pub start_ms: u64,
    /// When a leader served again.
    pub end_ms: u64,
}

/// A TaskManager that disappeared without being drained or released.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskManagerLoss {
    /// Its name.
    pub taskmanager: TaskManagerId,
    /// The leadership that noticed the loss.
    pub epoch: LeaderEpoch,
    /// Since when that leader has missed it.
    pub at_ms: u64,
    /// How the loss was noticed, for people.
    pub reason: String,
    /// When a TaskManager of this name registered again.
    pub returned_ms: Option<u64>,
}

/// A change of the record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutageEvent {
    /// A period without a quorum has ended.
    QuorumRegained(QuorumLoss),
    /// A TaskManager was lost.
    TaskManagerLost(TaskManagerLoss),
    /// A TaskManager has registered.
    TaskManagerRegistered {
        /// Its name.
        taskmanager: TaskManagerId,
        /// When.
        at_ms: u64,
    },
}

/// The last contact of one member with the leader of an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderContact {
    /// How long ago it was. An age does not depend on the offset between two clocks.
    pub age_ms: u64,
    /// Whether the member was that leader, so that the contact was with a quorum.
    pub was_leader: bool,
}

impl Outages {
    /// Applies an event, and returns whether the record has changed. A repeated event changes nothing.
    pub fn apply(&mut self, event: OutageEvent) -> bool {
        match event {
            OutageEvent::QuorumRegained(loss) => {
                let overlaps = |known: &QuorumLoss| known.epoch == loss.epoch && loss.start_ms < known.end_ms;
                let is_new = loss.start_ms < loss.end_ms && !self.quorum_losses.iter().any(overlaps);
                is_new.then(|| push(&mut self.quorum_losses, loss)).is_some()
            }
            OutageEvent::TaskManagerLost(loss) => {
                let is_new = self.open_loss(&loss.taskmanager).is_none();
                is_new.then(|| push(&mut self.taskmanager_losses, loss)).is_some()
            }
            OutageEvent::TaskManagerRegistered { taskmanager, at_ms } => {
                self.open_loss(&taskmanager).map(|loss| loss.returned_ms = Some(at_ms)).is_some()
            }
        }
    }

    /// The loss of a TaskManager that has not returned.
    pub fn missing(&self, taskmanager: &str) -> Option<&TaskManagerLoss> {
        self.taskmanager_losses.iter().find(|loss| loss.taskmanager.0 == taskmanager && loss.returned_ms.is_none())
    }

    fn open_loss(&mut self, taskmanager: &TaskManagerId) -> Option<&mut TaskManagerLoss> {
        self.taskmanager_losses.iter_mut().find(|loss| loss.taskmanager == *taskmanager && loss.returned_ms.is_none())
    }
}

impl QuorumLoss {
    /// Its length.
    pub fn duration_ms(&self) -> u64 {
        self.end_ms.saturating_sub(self.start_ms)
    }
}

fn push<T>(entries: &mut Vec<T>, entry: T) {
    entries.push(entry);
    entries.drain(..entries.len().saturating_sub(ENTRIES_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(name: &str, at_ms: u64) -> OutageEvent {
        let (taskmanager, epoch, reason) = (TaskManagerId(name.to_owned()), LeaderEpoch(1), String::new());
        OutageEvent::TaskManagerLost(TaskManagerLoss { taskmanager, epoch, at_ms, reason, returned_ms: None })
    }

    #[test]
    fn an_outage_is_recorded_once() {
        let registered =
            |at_ms| OutageEvent::TaskManagerRegistered { taskmanager: TaskManagerId("a".to_owned()), at_ms };
        let regained =
            |start_ms, end_ms| OutageEvent::QuorumRegained(QuorumLoss { epoch: LeaderEpoch(1), start_ms, end_ms });
        let mut outages = Outages::default();
        let events = [registered(1), lost("a", 2), lost("a", 3), registered(4), registered(5), lost("a", 6)];
        assert_eq!(events.map(|event| outages.apply(event)), [false, true, false, true, false, true]);
        assert_eq!(outages.missing("a").map(|loss| loss.at_ms), Some(6));
        let events = [regained(10, 20), regained(11, 21), regained(20, 30)];
        assert_eq!(events.map(|event| outages.apply(event)), [true, false, true]);
    }

    #[test]
    fn the_oldest_entries_are_dropped() {
        let mut outages = Outages::default();
        for number in 0..200 {
            outages.apply(lost(&number.to_string(), number));
        }
        assert_eq!((outages.taskmanager_losses.len(), outages.taskmanager_losses[0].at_ms), (ENTRIES_MAX, 72));
    }
}
