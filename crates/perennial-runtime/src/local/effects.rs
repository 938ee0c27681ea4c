//! What the core of a JobMaster wants done: what it wants recorded counts at once, and what it wants told goes straight to the tasks.

use std::time::Instant;

use perennial_coordination::execution_graph::Assignment;
use perennial_coordination::job::{self, Command, Effect, Intent};
use perennial_types::{AllocationId, SlotIndex, TaskManagerId};

use super::commands;
use super::job_master::{HERE, JobMaster};
use crate::clock::unix_ms;

impl JobMaster {
    /// Does what the core wants done.
    pub(super) fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Record(intent) => self.record(intent),
            Effect::RequestSlots(0) | Effect::ReleaseSlotsOn(_) | Effect::ReleaseSlots => {}
            Effect::RequestSlots(count) => {
                let granted = (0..count).map(|_| self.free_slot()).collect();
                self.next.push_back(job::Event::SlotsGranted(granted));
            }
            Effect::RelocateSlots { .. } => self.next.push_back(job::Event::SlotsRelocated(Vec::new())),
            Effect::ReleaseSlot(slot) => _ = self.slots.remove(&slot.slot),
            Effect::Send { taskmanager, command, .. } => self.command(taskmanager, command),
            // Only of a TaskManager that is not connected.
            Effect::Probe { .. } => {}
            Effect::WriteMetadata { snapshot, started_ms, vertices } => {
                let checkpoint = snapshot.checkpoint;
                let result = self.checkpoints.write(snapshot, started_ms, unix_ms(), vertices);
                self.next.push_back(job::Event::MetadataWritten { checkpoint, result });
            }
            Effect::CopyCheckpoint { savepoint, of } => {
                let checkpoint = savepoint.checkpoint;
                let result = self.checkpoints.copy(savepoint, &of);
                self.next.push_back(job::Event::MetadataWritten { checkpoint, result });
            }
            Effect::SetTimer(timer, after) => {
                // Beyond what the clock can say is never.
                if let Some(due) = Instant::now().checked_add(after) {
                    self.timers_set += 1;
                    self.timers.insert((due, self.timers_set), timer);
                }
            }
            Effect::Close => self.closed = true,
        }
    }

    fn free_slot(&mut self) -> Assignment {
        let free = (0..).map(SlotIndex).find(|slot| !self.slots.contains(slot)).unwrap_or(SlotIndex(0));
        self.slots.insert(free);
        let taskmanager = TaskManagerId(HERE.to_owned());
        Assignment { taskmanager, slot: free, allocation: AllocationId::from_bytes([0; 16]) }
    }

    fn command(&mut self, taskmanager: TaskManagerId, command: Command) {
        let kind = command.kind();
        let action = commands::action(command, self.job.graph(), &mut self.checkpoints, unix_ms());
        let done = action.and_then(|action| match action {
            None => Ok(job::Event::ExecutorReady { taskmanager: taskmanager.clone(), data_address: HERE.to_owned() }),
            Some(action) => {
                let obeyed = self.tasks.obey(action).map_err(|refusal| refusal.to_string());
                obeyed.map(|()| job::Event::CommandDone { taskmanager: taskmanager.clone(), command: kind.clone() })
            }
        });
        let failed = |reason| job::Event::CommandFailed { taskmanager, command: kind, reason };
        self.next.push_back(done.unwrap_or_else(failed));
    }

    /// What a cluster would write into its metadata log: here it is true when it is said.
    fn record(&mut self, intent: Intent) {
        match &intent {
            Intent::ReserveCheckpoint(snapshot) => {
                self.reserved = snapshot.checkpoint.0;
                self.requests.begun(snapshot);
            }
            Intent::CompleteCheckpoint(stored) => {
                self.checkpoints.completed(stored, self.job.checkpoints());
                self.requests.completed(stored);
            }
            Intent::AbortCheckpoint { checkpoint, reason, fails, .. } => {
                eprintln!("job `{}`: checkpoint {checkpoint} was aborted: {reason}", self.job.graph().name);
                if let Some(location) = self.requests.aborted(*checkpoint, reason, *fails) {
                    self.checkpoints.aborted(&location.into());
                }
            }
            _ => {}
        }
        self.recorded += 1;
        self.next.push_back(job::Event::Recorded { kind: intent.kind(), index: self.recorded });
    }
}
