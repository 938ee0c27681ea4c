//! From wishes to places: which slots the regions need, which they hold, and the record of it.

use std::collections::BTreeSet;

use perennial_types::{AllocationId, ExceptionKind, JobStatus, WaitCause};

use super::{Effect, Host, Intent, Job, Phase, Stage, Step, Timer};
use crate::execution_graph::{Assignment, Placement};
use crate::restart_strategy::{Decision, FailureKind};

impl Job {
    /// What the log says the job holds. Tasks of several regions may share a slot; where they differ, one that is still
    /// expected to run knows better than one that has finished.
    pub(super) fn recover_slots(&mut self, lost: &BTreeSet<AllocationId>) {
        for (slot, held) in self.slots.iter().zip(&mut self.held) {
            let executions = slot.subtasks.iter().filter_map(|task| Some(self.executions.at(*task)?.1));
            let placed =
                executions.filter_map(|execution| Some((execution.state().is_terminal(), execution.assignment()?)));
            let holding = placed.filter(|(_, at)| !lost.contains(&at.allocation));
            *held = holding.min_by_key(|(has_ended, _)| *has_ended).map(|(_, at)| at.clone());
        }
    }

    /// Places every region that has all its slots, and asks for those that others lack.
    pub(super) fn place(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        self.release_slots_if_too_old();
        self.release_replaced_slots(out);
        if self.regions.unplaced().is_empty() || self.is_stopping_for_rescale() || !self.may_run() {
            self.want_slots(self.slots_for_rescale(), true, out);
            return;
        }
        if self.has_spare_slots() {
            self.use_spare_slots();
        }
        let mut missing = 0;
        let mut short = BTreeSet::new();
        for (slot, held) in self.slots.iter().zip(&self.held) {
            let regions = slot.subtasks.iter().filter_map(|task| self.regions.of(*task));
            let needing: Vec<usize> = regions.filter(|region| self.regions.unplaced().contains(region)).collect();
            if held.is_none() && !needing.is_empty() {
                missing += 1;
                short.extend(needing);
            }
        }
        match missing {
            0 => self.want_slots(self.slots_for_rescale(), true, out),
            missing => self.want_slots(missing, false, out),
        }
        let ready: Vec<usize> = self.regions.unplaced().difference(&short).copied().collect();
        if ready.is_empty() || self.waits_for_relocation(&ready, now_ms, out) {
            return;
        }
        let mut placements = Vec::new();
        for (slot, held) in self.slots.iter().zip(&self.held) {
            let Some(at) = held else { continue };
            for task in &slot.subtasks {
                let placed = self.regions.of(*task).is_some_and(|region| ready.binary_search(&region).is_ok());
                if let Some((attempt, _)) = self.executions.at(*task).filter(|_| placed) {
                    placements.push(Placement { attempt, assignment: at.clone() });
                }
            }
        }
        for Placement { attempt, assignment } in &placements {
            self.executions.assign(*attempt, assignment.clone(), now_ms);
        }
        let ready = ready.into_iter().map(|region| {
            self.regions.set(region, Step::Placing);
            (region, self.attempt_of(region))
        });
        let ready = ready.collect();
        self.placing.push_back(ready);
        out.push(Effect::Record(Intent::Placement(placements)));
    }

    /// What was gathered for another parallelism goes to tasks that lack a slot first.
    fn use_spare_slots(&mut self) {
        for position in 0..self.slots.len() {
            let Some((slot, None)) = self.slots.get(position).zip(self.held.get(position)) else { continue };
            let mut regions = slot.subtasks.iter().filter_map(|task| self.regions.of(*task));
            if regions.any(|region| self.regions.unplaced().contains(&region)) {
                let spare = self.take_spare_slot();
                if let Some(held) = self.held.get_mut(position) {
                    *held = spare;
                }
            }
        }
    }

    /// A placement is committed: executors and tasks of its regions are started. Those that have failed meanwhile are
    /// placed again.
    pub(super) fn on_placed(&mut self, out: &mut Vec<Effect>) {
        let Some(placed) = self.placing.pop_front() else { return };
        if self.phase != Phase::Active {
            return;
        }
        for (region, attempt) in placed {
            if self.regions.step(region) == Step::Placing && self.attempt_of(region) == attempt {
                self.regions.set(region, Step::Deploying);
            }
        }
        self.record_deployment(out);
    }

    /// While executors start, which takes longer, it is recorded that tasks will be told to run.
    pub(super) fn record_deployment(&mut self, out: &mut Vec<Effect>) {
        if self.logged == JobStatus::Initializing {
            self.logged = JobStatus::Created;
            out.push(Effect::Record(Intent::Deployment));
        }
    }

    /// All executions of a region have the same attempt.
    fn attempt_of(&self, region: usize) -> u32 {
        let first = self.regions.tasks(region).first();
        first.and_then(|task| self.executions.at(*task)).map_or(0, |(attempt, _)| attempt.attempt)
    }

    /// Has so many slots asked for, unless that was done. A job waits for as long as it lacks any; a wait for those that its
    /// tasks lack is another than one for those of another parallelism.
    fn want_slots(&mut self, missing: u32, for_rescale: bool, out: &mut Vec<Effect>) {
        let same_purpose = missing == 0 || self.wanted_for_rescale == for_rescale;
        if missing == self.wanted && same_purpose {
            return;
        }
        self.wanted = missing;
        self.wanted_for_rescale = for_rescale;
        out.push(Effect::RequestSlots(missing));
        if missing == 0 {
            self.stop_waiting_for_slots();
        } else if !std::mem::replace(&mut self.waits_for_slots, true) || !same_purpose {
            self.slot_wait += 1;
            out.push(Effect::SetTimer(Timer::Slots(self.slot_wait), self.patience.slots));
        }
    }

    fn stop_waiting_for_slots(&mut self) {
        if std::mem::replace(&mut self.waits_for_slots, false) {
            self.wait = None;
        }
    }

    /// Takes granted slots for those that are missing. What nobody needs any more goes back.
    pub(super) fn take_slots(&mut self, granted: Vec<Assignment>, out: &mut Vec<Effect>) {
        self.wanted = 0;
        self.relocation.slots_granted();
        let mut granted = granted.into_iter();
        if self.phase == Phase::Active {
            for (slot, held) in self.slots.iter().zip(&mut self.held).filter(|(_, held)| held.is_none()) {
                let mut regions = slot.subtasks.iter().filter_map(|task| self.regions.of(*task));
                if !regions.any(|region| self.regions.unplaced().contains(&region)) {
                    continue;
                }
                let Some(at) = granted.next() else { break };
                self.hosts.entry(at.taskmanager.clone()).or_insert_with(|| Host::new(Stage::Empty));
                *held = Some(at);
            }
            self.take_spare_slots(&mut granted);
            self.stop_waiting_if_complete();
        }
        out.extend(granted.map(Effect::ReleaseSlot));
    }

    fn stop_waiting_if_complete(&mut self) {
        let lacks = self.slots.iter().zip(&self.held).any(|(slot, held)| {
            let mut regions = slot.subtasks.iter().filter_map(|task| self.regions.of(*task));
            held.is_none() && regions.any(|region| self.regions.unplaced().contains(&region))
        });
        if !lacks && self.slots_for_rescale() == 0 {
            self.stop_waiting_for_slots();
        }
    }

    /// How many slots the job holds without being able to use them. None unless it waits because it has lost slots.
    pub fn idle_slots(&self) -> Option<u32> {
        let idle = self.idle_positions().len() as u32;
        (self.lacks_slots() && (self.has_run || idle > 0)).then_some(idle)
    }

    /// Whether tasks wait for slots, rather than another parallelism.
    pub fn lacks_slots(&self) -> bool {
        self.wanted > 0 && !self.wanted_for_rescale
    }

    fn idle_positions(&self) -> Vec<usize> {
        let is_unplaced =
            |task: &_| self.regions.of(*task).is_some_and(|region| self.regions.unplaced().contains(&region));
        let slots = self.slots.iter().zip(&self.held).enumerate();
        slots
            .filter(|(_, (slot, held))| held.is_some() && slot.subtasks.iter().all(is_unplaced))
            .map(|(at, _)| at)
            .collect()
    }

    /// Gives up the slots that the job cannot use yet. It asks for more first, or they would be granted to it again.
    pub(super) fn release_idle_slots(&mut self, out: &mut Vec<Effect>) {
        if self.phase != Phase::Active || !self.lacks_slots() {
            return;
        }
        let positions = self.idle_positions().into_iter();
        let idle: Vec<Assignment> = positions.filter_map(|at| self.held.get_mut(at)?.take()).collect();
        self.want_slots(self.wanted + idle.len() as u32, false, out);
        self.relocation.release(idle);
    }

    pub(super) fn note_shortage(&mut self, reason: String) {
        if self.waits_for_slots && self.phase == Phase::Active {
            self.wait = Some(match self.wanted_for_rescale {
                true => (WaitCause::RescaleSlots, format!("the new parallelism {reason}")),
                false => (WaitCause::Slots, reason),
            });
        }
    }

    pub(super) fn on_slots_timeout(&mut self, wait: u32, now_ms: u64, out: &mut Vec<Effect>) {
        if self.waits_for_slots && self.slot_wait == wait {
            let waited = perennial_types::format_duration(self.patience.slots);
            let missing = match &self.wait {
                None => format!("needs {} slots", self.wanted),
                Some((_, shortage)) => shortage.clone(),
            };
            let cause = format!("{missing} (waited {waited}, slot.request.timeout)");
            if self.wanted_for_rescale {
                self.give_up_rescale(cause, now_ms, out);
            } else if !self.go_back(&cause, now_ms, out) {
                self.wait_on_for_slots(cause, now_ms, out);
            }
        }
    }

    /// That no slots came in time is a failure like another: the restart strategy says whether the job goes on waiting. What has run waits
    /// like what has lost its machine.
    fn wait_on_for_slots(&mut self, cause: String, now_ms: u64, out: &mut Vec<Effect>) {
        let mut failure = self.describe_failure(ExceptionKind::JobFailed, cause, &[]);
        // A new job that a failed task would end may have a client that waits for it.
        let outlasts_failures = self.checkpoints.are_taken() && self.strategy.suppresses(FailureKind::Task).is_none();
        if self.has_run || outlasts_failures {
            failure.kind = FailureKind::Loss;
        }
        let cause = failure.cause.clone();
        match self.strategy.decide(failure.kind, now_ms) {
            Decision::Restart { .. } => {
                // One entry, however long it takes: the history has room for few.
                let is_known = self.exceptions().last().is_some_and(|newest| newest.root.text == cause);
                if !is_known {
                    self.open_exception(&failure, &cause, now_ms);
                }
                out.push(Effect::Record(Intent::Exceptions));
                self.slot_wait += 1;
                out.push(Effect::SetTimer(Timer::Slots(self.slot_wait), self.patience.slots));
            }
            Decision::Suppress { reason } if self.has_run => {
                self.fail_for(&failure, format!("{cause}; {reason}"), now_ms, out);
            }
            Decision::Suppress { .. } => self.fail_for(&failure, cause, now_ms, out),
        }
    }
}
