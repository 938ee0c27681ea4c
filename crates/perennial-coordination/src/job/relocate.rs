//! Restarting away from a fault: a broken link between two TaskManagers, a full disk, a TaskManager that is unfit or cannot
//! start this job.
//!
//! A region normally restarts in its slots. If a recent fault affects them, the job first asks for replacements. It keeps the old slots
//! meanwhile, so without free ones it restarts where it was, and recovers when the fault ends. Faults are not in the log: a new leader
//! learns of one when tasks fail again.

use std::collections::{BTreeMap, BTreeSet};

use perennial_types::frozen_text::FailureCause;
use perennial_types::{AllocationId, TaskManagerId};

use super::{Effect, ExecutionUpdate, Host, Job, Phase, Stage};
use crate::execution_graph::Assignment;
use crate::slot::Fault;

/// How long a fault is avoided after it was last seen. Nothing reports its end, as no task runs there.
const REMEMBERED_MS: u64 = 10 * 60 * 1000;

/// How far the request for replacements is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Request {
    #[default]
    None,
    Pending,
    /// The next placement takes the slots as they are.
    Answered,
}

/// The faults that a job has met, and the slots that it is leaving.
#[derive(Debug, Default)]
pub(super) struct Relocation {
    /// Each with the time at which it was last seen.
    faults: BTreeMap<Fault, u64>,
    request: Request,
    /// Replaced slots. Tasks of another region may still run in them.
    replaced: Vec<Assignment>,
}

impl Relocation {
    /// Has slots released like replaced ones, together with the executors that are left without a slot.
    pub(super) fn release(&mut self, slots: Vec<Assignment>) {
        self.replaced.extend(slots);
    }

    /// The last answer was about other slots than those that the job holds now.
    pub(super) fn slots_granted(&mut self) {
        if self.request == Request::Answered {
            self.request = Request::None;
        }
    }
}

impl Job {
    pub(super) fn note_fault(&mut self, fault: Fault, now_ms: u64) {
        self.relocation.faults.insert(fault, now_ms);
    }

    /// Remembers what the failure of an execution says about its TaskManager.
    pub(super) fn note_faults_of(&mut self, update: &ExecutionUpdate, now_ms: u64) {
        let at = self.executions.get(update.attempt).and_then(|execution| execution.assignment());
        let Some(here) = at.map(|at| at.taskmanager.clone()) else { return };
        if let Some(peer) = update.unreachable.clone() {
            self.note_fault(Fault::Link(here.clone().min(peer.clone()), here.max(peer)), now_ms);
        } else if update.cause == Some(FailureCause::DiskFull) {
            self.note_fault(Fault::TaskManager(here), now_ms);
        }
    }

    /// Whether the placement of `regions`, which are sorted, has to wait for replacements of their slots. Asks for them if so.
    pub(super) fn waits_for_relocation(&mut self, regions: &[usize], now_ms: u64, out: &mut Vec<Effect>) -> bool {
        self.relocation.faults.retain(|_, seen_ms| now_ms.saturating_sub(*seen_ms) < REMEMBERED_MS);
        match self.relocation.request {
            Request::Pending => return true,
            Request::None if !self.relocation.faults.is_empty() => {}
            Request::None | Request::Answered => {
                self.relocation.request = Request::None;
                return false;
            }
        }
        let is_placed = |task: &_| self.regions.of(*task).is_some_and(|region| regions.binary_search(&region).is_ok());
        let needed = self.slots.iter().zip(&self.held).filter(|(slot, _)| slot.subtasks.iter().any(is_placed));
        let slots: Vec<Assignment> = needed.filter_map(|(_, held)| held.clone()).collect();
        let used: BTreeSet<&TaskManagerId> = slots.iter().map(|at| &at.taskmanager).collect();
        if !self.relocation.faults.keys().any(|fault| fault.affects(|name| used.contains(name))) {
            return false;
        }
        self.relocation.request = Request::Pending;
        out.push(Effect::RelocateSlots { slots, faults: self.relocation.faults.keys().cloned().collect() });
        true
    }

    /// Takes replacements. One for a slot that the job has lost or released meanwhile goes back.
    pub(super) fn on_relocated(&mut self, moves: Vec<(Assignment, Assignment)>, out: &mut Vec<Effect>) {
        self.relocation.request = Request::Answered;
        for (old, new) in moves {
            let held = self.held.iter_mut().flatten().find(|held| **held == old);
            match held.filter(|_| self.phase == Phase::Active) {
                Some(held) => {
                    self.hosts.entry(new.taskmanager.clone()).or_insert_with(|| Host::new(Stage::Empty));
                    *held = new;
                    self.relocation.replaced.push(old);
                }
                None => out.push(Effect::ReleaseSlot(new)),
            }
        }
    }

    /// Finds the slots that an earlier leader had replaced and not released yet.
    pub(super) fn recover_replaced_slots(&mut self, lost: &BTreeSet<AllocationId>) {
        let held: BTreeSet<AllocationId> = self.held.iter().flatten().map(|at| at.allocation).collect();
        // The log also holds the slots of finished tasks for the job.
        let placed = self.executions.executions().filter_map(|(_, execution)| execution.assignment());
        let others = placed.filter(|at| !held.contains(&at.allocation) && !lost.contains(&at.allocation));
        let others: BTreeMap<AllocationId, Assignment> = others.map(|at| (at.allocation, at.clone())).collect();
        self.relocation.replaced = others.into_values().collect();
    }

    /// Releases replaced slots in which nothing runs, and stops executors that have nothing left to do: that frees their disk.
    pub(super) fn release_replaced_slots(&mut self, out: &mut Vec<Effect>) {
        if self.relocation.replaced.is_empty() {
            return;
        }
        let key = |at: &Assignment| (at.taskmanager.clone(), at.allocation);
        let in_use: BTreeSet<_> = self.slots_in_use().map(key).collect();
        let empty: Vec<Assignment> = self.relocation.replaced.extract_if(.., |at| !in_use.contains(&key(at))).collect();
        let names: BTreeSet<TaskManagerId> = empty.iter().map(|at| at.taskmanager.clone()).collect();
        out.extend(empty.into_iter().map(Effect::ReleaseSlot));
        for name in names {
            let is_needed = self.held.iter().flatten().chain(self.slots_in_use()).any(|at| at.taskmanager == name);
            if !is_needed && matches!(self.stage(&name), Some(Stage::Starting | Stage::Ready { .. })) {
                self.stop_executor(&name, out);
            }
        }
    }

    fn slots_in_use(&self) -> impl Iterator<Item = &Assignment> {
        let alive = self.executions.executions().filter(|(_, execution)| !execution.state().is_terminal());
        alive.filter_map(|(_, execution)| execution.assignment())
    }
}
