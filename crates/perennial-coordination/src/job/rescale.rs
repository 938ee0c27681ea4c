//! Another parallelism for a job that runs.
//!
//! A rescale costs what a restart costs, so everything that takes long comes before the tasks are stopped: first the slots that
//! the new parallelism needs beside those held, with executors on them; then a fresh checkpoint, from which next to nothing has
//! to be done again. Until then the job runs as before, and the wish can be given up without anybody noticing.
//!
//! ```text
//! wanted ─> Slots ──> Checkpoint ──> Deciding ─ committed ─> Stopping ─ all terminal ─> Reshaping ─ committed ─> Deploying
//!             └─ none in time ─> given up ▲                                                                         │
//!                                         └────────────────── no slots in time: back to the parallelism before ─────┤
//!                                                                                     every task runs: done <───────┘
//! ```
//! That the tasks are stopped is in the log before the first is told, and the new graph is before any of it is placed. From there
//! the way is that of every start: the new graph has new regions without a place. So a leader that dies leaves its successor
//! with a step of the same path. All subtasks get an attempt number that is higher than any before, also of subtasks that will be
//! gone and come back with a later rescale: an executor never takes a new one for one that it knows.
//!
//! A rescale that waits for slots or for its checkpoint is withdrawn when a user asks for another.
//!
//! A job that does not run waits for no checkpoint. A failure before the tasks are stopped is handled as any other; once they are
//! stopped, how each of them ends makes no difference.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use perennial_types::{
    CheckpointId, ExceptionKind, JobStatus, RequestId, Rescale, RescaleMove, RescaleStep, TaskManagerId, VertexId,
    VertexParallelism, WaitCause,
};

use super::{Effect, ExecutionAttemptId, Host, Intent, Job, Phase, Regions, Stage, Step, Timer};
use crate::checkpoint;
use crate::execution_graph::Assignment;
use crate::slot::{SharedSlot, sharing};

/// How far a rescale is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// Slots are gathered; the job runs.
    Slots,
    /// A checkpoint newer than this one is waited for, until the wait of this number is over; the job runs.
    Checkpoint { newer_than: Option<CheckpointId>, wait: u32 },
    /// That checkpoint came before the new executors were ready. Another one follows when they are; the job runs.
    Executors { wait: u32 },
    /// That the tasks stop is on its way into the log.
    Deciding,
    /// Tasks are cancelled.
    Stopping,
    /// The new graph is on its way into the log.
    Reshaping { first_attempt: u32 },
    /// The new graph is placed and deployed.
    Deploying,
}

/// A wish for another parallelism that is under way.
#[derive(Debug)]
pub(super) struct Rescaling {
    request: RequestId,
    /// What every vertex gets.
    wanted: VertexParallelism,
    /// What every vertex had.
    before: VertexParallelism,
    /// Whether it was given up, and `wanted` is what it had at first.
    goes_back: bool,
    progress: Progress,
    /// Slots the job will need.
    slots: usize,
    /// Slots it has got beside those it holds for its tasks now.
    spare: VecDeque<Assignment>,
}

impl Rescaling {
    /// Whether its tasks end, or have ended, and no other may begin before the new graph is there.
    fn has_stopped(&self) -> bool {
        matches!(self.progress, Progress::Stopping | Progress::Reshaping { .. })
    }
}

impl Job {
    /// A user's wish is committed. One that is known, or has been moved on since, changes nothing.
    pub(super) fn want_rescale(&mut self, index: u64, wish: Rescale) {
        self.index = self.index.max(index);
        let takes_it = self.rescaling.is_none() && matches!(self.phase, Phase::Fresh | Phase::Active);
        if takes_it && wish.step == RescaleStep::Wanted && self.given_up_rescale != Some(wish.request) {
            self.rescaling = Some(self.begin_rescale(wish, Progress::Slots));
        }
    }

    /// Goes on where an earlier leader was.
    pub(super) fn recover_rescale(&mut self, wish: Rescale) {
        let progress = match wish.step {
            RescaleStep::Wanted => Progress::Slots,
            RescaleStep::Stopping => Progress::Stopping,
            RescaleStep::Reshaped => Progress::Deploying,
            RescaleStep::Done => return,
        };
        self.rescaling = Some(self.begin_rescale(wish, progress));
        for region in self.regions.all().filter(|_| progress != Progress::Slots) {
            self.regions.show_restart(region);
            if progress == Progress::Stopping {
                self.regions.set(region, Step::Restarting { wait: self.restart_wait, waits: false });
            }
        }
    }

    fn begin_rescale(&self, wish: Rescale, progress: Progress) -> Rescaling {
        let Rescale { request, wanted, before, given_up, .. } = wish;
        let mut graph = (*self.graph).clone();
        graph.set_parallelism(&wanted);
        let slots = graph.slots_needed() as usize;
        let (goes_back, spare) = (given_up.is_some(), VecDeque::new());
        Rescaling { request, wanted, before, goes_back, progress, slots, spare }
    }

    /// Moves the rescale on as far as it can go by itself.
    pub(super) fn rescale(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        if self.regions.any_reconciling() {
            return;
        }
        if self.progress() == Some(Progress::Slots) {
            if self.is_told && !self.checkpoints.are_taken() {
                let reason =
                    "the job has no checkpoint to resume from; set execution.checkpointing.interval".to_owned();
                self.give_up_rescale(reason, now_ms, out);
            } else if self.slots_for_rescale() == 0 {
                self.await_checkpoint(out);
            }
        }
        match self.progress() {
            Some(Progress::Checkpoint { .. } | Progress::Executors { .. }) if !self.regions.all_running() => {
                self.decide_to_stop(None, out);
            }
            Some(Progress::Executors { wait }) if !self.is_starting_spare_executors() => {
                let newer_than = self.checkpoints.completed().map(|newest| newest.checkpoint());
                self.set_progress(Progress::Checkpoint { newer_than, wait });
                self.coordinate(checkpoint::Event::Hurry, out);
            }
            Some(Progress::Checkpoint { newer_than, wait }) => {
                let newest = self.checkpoints.completed();
                // With the last one there is nothing left to be done at any parallelism.
                let is_new = newest.is_some_and(|newest| Some(newest.checkpoint()) > newer_than && !newest.is_last());
                if is_new && self.is_starting_spare_executors() {
                    self.set_progress(Progress::Executors { wait });
                } else if is_new {
                    self.decide_to_stop(None, out);
                }
            }
            Some(Progress::Stopping) if self.executions.have_ended() => {
                let first_attempt = self.executions.newest_attempt() + 1;
                self.set_progress(Progress::Reshaping { first_attempt });
                self.record_rescale(RescaleMove::Reshape { first_attempt }, out);
            }
            _ => {}
        }
    }

    fn is_starting_spare_executors(&self) -> bool {
        let mut spare = self.rescaling.iter().flat_map(|rescaling| &rescaling.spare);
        spare.any(|at| self.stage(&at.taskmanager) == Some(&Stage::Starting))
    }

    /// Every slot is there: their executors start, and the next checkpoint is taken at once.
    fn await_checkpoint(&mut self, out: &mut Vec<Effect>) {
        let newer_than = self.checkpoints.completed().map(|newest| newest.checkpoint());
        self.rescale_wait += 1;
        self.set_progress(Progress::Checkpoint { newer_than, wait: self.rescale_wait });
        if !self.regions.all_running() {
            return;
        }
        let spare = self.rescaling.iter().flat_map(|rescaling| &rescaling.spare);
        let names: Vec<TaskManagerId> = spare.map(|at| at.taskmanager.clone()).collect();
        for name in names {
            if self.stage(&name) == Some(&Stage::Empty) {
                self.start_executor(&name, out);
            }
        }
        self.wait = Some((WaitCause::Rescale, "a checkpoint from which to rescale".to_owned()));
        self.coordinate(checkpoint::Event::Hurry, out);
        out.push(Effect::SetTimer(Timer::Rescale(self.rescale_wait), self.checkpoints.timeout()));
    }

    /// No newer checkpoint was completed in time: it goes on from the newest there is.
    pub(super) fn on_rescale_timeout(&mut self, due: u32, now_ms: u64, out: &mut Vec<Effect>) {
        let waits = matches!(self.progress(), Some(Progress::Checkpoint { wait, .. } | Progress::Executors { wait }) if wait == due);
        if !waits || self.phase != Phase::Active {
            return;
        }
        match self.checkpoints.completed() {
            Some(newest) if newest.is_last() => {}
            Some(_) => self.decide_to_stop(None, out),
            None => {
                let waited = perennial_types::format_duration(self.checkpoints.timeout());
                let reason = format!("no checkpoint was completed within {waited} (execution.checkpointing.timeout)");
                self.give_up_rescale(reason, now_ms, out);
            }
        }
    }

    fn decide_to_stop(&mut self, back: Option<String>, out: &mut Vec<Effect>) {
        self.set_progress(Progress::Deciding);
        self.record_rescale(RescaleMove::Stop { back }, out);
    }

    /// Slots for the new parallelism do not come, and the job has none of its tasks: it goes back to the parallelism before.
    /// Returns whether it can.
    pub(super) fn go_back(&mut self, reason: &str, now_ms: u64, out: &mut Vec<Effect>) -> bool {
        let Some(rescaling) = self.rescaling.as_mut() else { return false };
        if rescaling.progress != Progress::Deploying || rescaling.goes_back {
            return false;
        }
        rescaling.goes_back = true;
        std::mem::swap(&mut rescaling.wanted, &mut rescaling.before);
        self.note_given_up(reason, now_ms);
        self.decide_to_stop(Some(reason.to_owned()), out);
        true
    }

    /// The job goes on as it is.
    pub(super) fn give_up_rescale(&mut self, reason: String, now_ms: u64, out: &mut Vec<Effect>) {
        self.note_given_up(&reason, now_ms);
        self.wait = None;
        self.record_given_up(reason, out);
    }

    /// Makes way for another rescale. After the graph has changed, the job keeps the new graph and still waits for its slots.
    pub(super) fn withdraw_rescale(&mut self, request: RequestId, step: RescaleStep, out: &mut Vec<Effect>) {
        let Some(rescaling) = self.rescaling.as_ref().filter(|rescaling| rescaling.request == request) else { return };
        let is_waiting = match rescaling.progress {
            Progress::Slots | Progress::Checkpoint { .. } | Progress::Executors { .. } => step == RescaleStep::Wanted,
            Progress::Deploying => step == RescaleStep::Reshaped && self.lacks_slots(),
            Progress::Deciding | Progress::Stopping | Progress::Reshaping { .. } => false,
        };
        if is_waiting && !self.is_over() {
            self.wait.take_if(|(cause, _)| matches!(cause, WaitCause::Rescale | WaitCause::RescaleSlots));
            self.record_given_up("a later request has replaced the rescale".to_owned(), out);
        }
    }

    fn record_given_up(&mut self, reason: String, out: &mut Vec<Effect>) {
        self.given_up_rescale = self.rescaling.as_ref().map(|rescaling| rescaling.request);
        self.record_rescale(RescaleMove::GiveUp { reason }, out);
        self.drop_rescale(out);
    }

    /// The log has another idea of it.
    pub(super) fn drop_rescale(&mut self, out: &mut Vec<Effect>) {
        let Some(rescaling) = self.rescaling.take() else { return };
        out.extend(rescaling.spare.into_iter().map(Effect::ReleaseSlot));
        self.stop_idle_executors(out);
        self.touched.extend(self.regions.all());
    }

    fn note_given_up(&mut self, reason: &str, now_ms: u64) {
        let text = format!("the job keeps its parallelism: {reason}");
        let failure = self.describe_failure(ExceptionKind::RescaleGivenUp, text.clone(), &[]);
        self.open_exception(&failure, &text, now_ms);
    }

    fn record_rescale(&self, advance: RescaleMove, out: &mut Vec<Effect>) {
        if let Some(Rescaling { request, .. }) = self.rescaling {
            out.push(Effect::Record(Intent::Rescale { request, advance }));
        }
    }

    /// It is committed that the tasks stop.
    pub(super) fn on_stop_decided(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        if self.phase != Phase::Active || self.progress() != Some(Progress::Deciding) {
            return;
        }
        self.set_progress(Progress::Stopping);
        if self.is_told {
            self.logged = JobStatus::Restarting;
        }
        self.coordinate(checkpoint::Event::TasksLost, out);
        for region in self.regions.all() {
            self.regions.set(region, Step::Restarting { wait: self.restart_wait, waits: false });
            self.regions.set_exception(region, None);
            if self.is_told {
                self.regions.show_restart(region);
            }
            self.touched.insert(region);
        }
        self.stop_for_rescale(now_ms, out);
    }

    /// Cancels every task of a job whose tasks are to end for a rescale.
    pub(super) fn stop_for_rescale(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        if self.phase == Phase::Active && self.progress() == Some(Progress::Stopping) {
            self.wait = Some((WaitCause::Rescale, "its tasks to stop for the rescale".to_owned()));
            let all: Vec<ExecutionAttemptId> = self.executions.executions().map(|(attempt, _)| attempt).collect();
            self.cancel_tasks(all, now_ms, out);
        }
    }

    /// The new graph is committed: its regions have yet to be placed.
    pub(super) fn on_reshaped(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        let Some(rescaling) = self.rescaling.as_mut().filter(|_| self.phase == Phase::Active) else { return };
        let Progress::Reshaping { first_attempt } = rescaling.progress else { return };
        rescaling.progress = Progress::Deploying;
        let spare = std::mem::take(&mut rescaling.spare);
        Arc::make_mut(&mut self.graph).set_parallelism(&rescaling.wanted);
        self.executions.reshape(&self.graph, first_attempt, now_ms);
        self.regions = Regions::new(&self.graph);
        if self.is_told {
            self.regions.all().for_each(|region| self.regions.show_restart(region));
        }
        self.touched = self.regions.all().collect();
        self.unrecorded.clear();
        self.wait = None;
        self.divide_slots(spare, out);
        self.stop_idle_executors(out);
    }

    /// Keeps slots for the subtasks that they were for, fills up from what is left over, and gives back the rest.
    fn divide_slots(&mut self, spare: VecDeque<Assignment>, out: &mut Vec<Effect>) {
        let group = |slot: &SharedSlot| {
            let vertex = slot.subtasks.first().and_then(|(vertex, _)| self.graph.vertices.get(*vertex));
            vertex.map_or("", |vertex| vertex.slot_sharing_group.as_str()).to_owned()
        };
        let mut held: BTreeMap<String, VecDeque<Assignment>> = BTreeMap::new();
        for (slot, at) in self.slots.iter().zip(std::mem::take(&mut self.held)) {
            held.entry(group(slot)).or_default().extend(at);
        }
        let slots = sharing(&self.graph);
        let mut divided: Vec<Option<Assignment>> =
            slots.iter().map(|slot| held.get_mut(&group(slot)).and_then(VecDeque::pop_front)).collect();
        let mut left = held.into_values().flatten().chain(spare);
        for lacking in divided.iter_mut().filter(|at| at.is_none()) {
            *lacking = left.next();
        }
        out.extend(left.map(Effect::ReleaseSlot));
        (self.slots, self.held) = (slots, divided);
    }

    /// An executor that holds no slot of the job any more has nothing to do.
    fn stop_idle_executors(&mut self, out: &mut Vec<Effect>) {
        let needed = |name: &TaskManagerId| self.held.iter().flatten().any(|at| at.taskmanager == *name);
        let idle = |(name, host): &(&TaskManagerId, &Host)| {
            matches!(host.stage, Stage::Starting | Stage::Ready { .. }) && !needed(name)
        };
        let idle: Vec<TaskManagerId> = self.hosts.iter().filter(idle).map(|(name, _)| name.clone()).collect();
        idle.iter().for_each(|name| self.stop_executor(name, out));
    }

    /// Every task runs. Returns whether that ends a rescale, and has it recorded.
    pub(super) fn finish_rescale(&mut self, out: &mut Vec<Effect>) -> bool {
        let ends = self.progress() == Some(Progress::Deploying);
        if ends {
            self.record_rescale(RescaleMove::Finish, out);
            self.rescaling = None;
        }
        ends
    }

    /// Slots that are to be asked for once no task lacks one. Fewer than now need not be gathered.
    pub(super) fn slots_for_rescale(&self) -> u32 {
        let gathers =
            |rescaling: &&Rescaling| rescaling.progress == Progress::Slots && rescaling.slots > self.slots.len();
        let Some(rescaling) = self.rescaling.as_ref().filter(gathers) else { return 0 };
        let there = self.held.iter().flatten().count() + rescaling.spare.len();
        rescaling.slots.saturating_sub(there) as u32
    }

    /// Whether slots are there that no task has yet.
    pub(super) fn has_spare_slots(&self) -> bool {
        self.rescaling.as_ref().is_some_and(|rescaling| !rescaling.spare.is_empty())
    }

    /// A slot for a task that lacks one: the parallelism to come can wait.
    pub(super) fn take_spare_slot(&mut self) -> Option<Assignment> {
        self.rescaling.as_mut()?.spare.pop_front()
    }

    /// Takes slots for the parallelism to come.
    pub(super) fn take_spare_slots(&mut self, granted: &mut impl Iterator<Item = Assignment>) {
        let count = self.slots_for_rescale() as usize;
        let Some(rescaling) = self.rescaling.as_mut() else { return };
        for at in granted.take(count) {
            self.hosts.entry(at.taskmanager.clone()).or_insert_with(|| Host::new(Stage::Empty));
            rescaling.spare.push_back(at);
        }
    }

    /// A TaskManager is gone with its slots. What has been gathered beyond them is asked for again, if there is time.
    pub(super) fn lose_spare_slots(&mut self, taskmanager: &TaskManagerId) {
        let Some(rescaling) = self.rescaling.as_mut() else { return };
        let before = rescaling.spare.len();
        rescaling.spare.retain(|at| at.taskmanager != *taskmanager);
        if rescaling.spare.len() < before
            && matches!(rescaling.progress, Progress::Checkpoint { .. } | Progress::Executors { .. })
        {
            rescaling.progress = Progress::Slots;
        }
    }

    /// Whether tasks end, or have ended, for a rescale, and nothing may be placed before the new graph is there.
    pub(super) fn is_stopped_for_rescale(&self) -> bool {
        self.rescaling.as_ref().is_some_and(Rescaling::has_stopped)
    }

    /// Whether the tasks are about to be stopped, so that nothing is placed any more.
    pub(super) fn is_stopping_for_rescale(&self) -> bool {
        self.is_stopped_for_rescale() || self.progress() == Some(Progress::Deciding)
    }

    /// Whether the new graph is there and has not run yet.
    pub(super) fn deploys_rescaled(&self) -> bool {
        self.progress() == Some(Progress::Deploying)
    }

    /// What every vertex is to have, while that is not what it has.
    pub fn wanted_parallelism(&self) -> Option<&[(VertexId, u32)]> {
        self.rescaling.as_ref().map(|rescaling| rescaling.wanted.as_slice())
    }

    fn progress(&self) -> Option<Progress> {
        Some(self.rescaling.as_ref()?.progress)
    }

    fn set_progress(&mut self, progress: Progress) {
        if let Some(rescaling) = &mut self.rescaling {
            rescaling.progress = progress;
        }
    }
}
