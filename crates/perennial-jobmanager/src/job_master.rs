//! The JobMaster: the task that owns the core of one job and performs what it decides.

mod about;
mod claiming;
pub(crate) mod crash_points;
mod entries;
mod log_writer;
pub(crate) mod masters;
mod statistics;
mod storage;
mod too_old;
mod triggers;
mod view;
pub(crate) mod wire;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_base::{boxed, next_output, unix_ms};
use perennial_coordination::checkpoint::{Snapshot, StateAssigner};
use perennial_coordination::execution_graph::Assignment;
use perennial_coordination::job::{Command as JobCommand, Effect, Event, Job, Timer};
use perennial_coordination::slot::Priority;
use perennial_meta::MetaStore;
use perennial_rpc::taskmanager::Action;
use perennial_types::{CheckpointId, CheckpointMetadata, Incarnation, JobStatus, TaskManagerId};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tracing::{debug, error, info, warn};

use crate::checkpoints::{self, CannotClaim};
use crate::failure_detector::probe;
use crate::resource_manager::session::Sessions;
use crate::resource_manager::{GrantedSlot, Offer, ResourceManagerHandle};
use crate::takeover;
pub(crate) use about::About;
use log_writer::LogWriter;
pub(crate) use log_writer::record;
use masters::{JobMasterHandle, JobView, Mail};
use statistics::Statistics;

/// Mail waiting for a JobMaster: the reports of a large job's deployment; senders wait when it is full.
const INBOX_CAPACITY: usize = 1024;

/// Mail taken at once, before the job is shown anew: bounds how long a change stays unseen.
const BATCH_MAX: usize = 256;

/// Where a TaskManager of the job is and which life of it got the tasks.
struct Place {
    host: String,
    /// Where the job's executor there is or was reached; empty when it has not been known.
    data_address: String,
    incarnation: Incarnation,
}

impl Place {
    fn new(host: String, incarnation: Incarnation) -> Self {
        Self { host, data_address: String::new(), incarnation }
    }
}

/// The owner of one job. See the [module](self).
pub(crate) struct JobMaster {
    about: Arc<About>,
    job: Job,
    assigner: StateAssigner,
    inbox: mpsc::Receiver<Mail>,
    /// Both ends: what is granted is taken out here, so that no grant replaces another.
    offers: watch::Receiver<Offer>,
    offered: watch::Sender<Offer>,
    /// Timers, probes and writes of checkpoint metadata; each ends with what it has to tell the job.
    tasks: JoinSet<Event>,
    log: LogWriter,
    places: HashMap<TaskManagerId, Place>,
    /// The session by which each TaskManager has said last what it runs, or was told something for the first time.
    heard: HashMap<TaskManagerId, u64>,
    ended_ms: Option<u64>,
    /// When the first checkpoint was completed under this leader.
    first_checkpoint: Option<Instant>,
    /// What is shown of its checkpoints.
    statistics: Statistics,
    /// Where checkpoints go, once it is known whose that is.
    claim: storage::Claim,
    /// The changes of the takeover, while the job waits for it.
    awaited_takeover: Option<watch::Receiver<takeover::Phase>>,
    held_triggers: triggers::HeldTriggers,
    /// Deletes the files of checkpoints that do not count any more; ends with those that are gone. One at a time.
    cleaning: JoinSet<Result<Vec<CheckpointId>, CannotClaim>>,
    /// The same of those that lie in other directories than the next one will.
    cleaning_elsewhere: JoinSet<Vec<CheckpointId>>,
    /// Gone, and the log has not been told: it is with the next checkpoint.
    deleted: Vec<CheckpointId>,
    closed: bool,
    view: watch::Sender<Arc<JobView>>,
    pace: view::Pace,
    meta: MetaStore,
    resources: ResourceManagerHandle,
    sessions: Arc<Sessions>,
}

impl JobMaster {
    /// A JobMaster that has not started, and its handle. `places` are lives of TaskManagers known from the log.
    pub(crate) fn new(
        about: About,
        job: Job,
        places: impl IntoIterator<Item = (TaskManagerId, Incarnation)>,
        meta: MetaStore,
        resources: ResourceManagerHandle,
        sessions: Arc<Sessions>,
    ) -> (Self, JobMasterHandle) {
        let mut statistics = Statistics::new(about.checkpoints_shown as usize, about.checkpointing.retained as usize);
        // What the job was started from is another's.
        if let Some(newest) = job.checkpoints().completed().filter(|newest| newest.metadata.job == about.job) {
            statistics.recover(newest);
        }
        statistics.follow(unix_ms(), &job);
        let about = Arc::new(about);
        let (sender, inbox) = mpsc::channel(INBOX_CAPACITY);
        let (offered, offers) = watch::channel(Offer::default());
        let places: HashMap<TaskManagerId, Place> =
            places.into_iter().map(|(id, incarnation)| (id, Place::new(String::new(), incarnation))).collect();
        let first = view::of(&about, &job, &places, None, None, None);
        let (view, shown) = watch::channel(Arc::new(first));
        let this = Self {
            about: Arc::clone(&about),
            job,
            assigner: StateAssigner::default(),
            inbox,
            offers,
            offered,
            tasks: JoinSet::new(),
            log: LogWriter::new(meta.clone(), about.job, about.resolver.clone()),
            places,
            heard: HashMap::new(),
            ended_ms: None,
            first_checkpoint: None,
            statistics,
            claim: storage::Claim::new(&about),
            awaited_takeover: None,
            cleaning: JoinSet::new(),
            cleaning_elsewhere: JoinSet::new(),
            held_triggers: triggers::HeldTriggers::default(),
            deleted: Vec::new(),
            closed: false,
            view,
            pace: view::Pace::default(),
            meta,
            resources,
            sessions,
        };
        (this, JobMasterHandle { about, inbox: sender, view: shown })
    }

    /// Runs the job until it has ended and is cleaned up.
    pub(crate) async fn run(mut self) {
        let mut events: Vec<Event> = self.admit().into_iter().chain([Event::Start]).collect();
        while !self.closed {
            for event in events {
                crash_points::before(&event, |checkpoint| self.job.checkpoints().is_requested(checkpoint));
                let (before, checkpoints) = (self.job.status(), self.job.checkpoints().counts());
                let newest = self.job.checkpoints().completed().cloned();
                let now_ms = unix_ms();
                self.statistics.note(now_ms, &event);
                let effects = self.job.apply(now_ms, event);
                self.statistics.follow(now_ms, &self.job);
                self.log_change(before);
                let counts = self.job.checkpoints().counts();
                if counts.completed > checkpoints.completed {
                    match self.job.checkpoints().completed() != newest.as_ref() {
                        true => self.note_checkpoint(),
                        false => self.note_savepoint(),
                    }
                }
                if counts != checkpoints {
                    self.sweep_checkpoints();
                }
                for effect in effects {
                    self.perform(effect).await;
                }
            }
            if self.job.status() == JobStatus::Running {
                // Frees its copy of the state.
                self.assigner = StateAssigner::default();
            }
            self.show();
            if self.closed {
                self.stop_leftovers().await;
                return self.delete_checkpoints().await;
            }
            events = self.next_events().await;
        }
    }

    /// Reads what came too late: an executor of a TaskManager that was given up has nobody else to stop it.
    async fn stop_leftovers(&mut self) {
        self.inbox.close();
        while let Some(mail) = self.inbox.recv().await {
            if let Mail::Here { session, event: Event::TaskManagerHere { executor: Some(_), .. }, .. } = mail {
                self.sessions.command(&session, self.log.index(), self.about.job, None, Action::StopExecutor);
            }
        }
    }

    /// Waits for something to happen, and takes what has happened besides.
    async fn next_events(&mut self) -> Vec<Event> {
        tokio::select! {
            Some(mail) = self.inbox.recv() => {
                // A TaskManager may be lost right after its slots were granted: the grant came first.
                let mut events = self.read_offer();
                events.extend(self.read(mail));
                events
            }
            Some(event) = self.log.written() => {
                self.record_next();
                vec![event]
            }
            Some(event) = next_output(&mut self.tasks) => vec![event],
            Some(cleaned) = self.cleaning.join_next() => self.on_cleaned(or_log(cleaned).unwrap_or(Ok(Vec::new()))),
            Some(gone) = self.cleaning_elsewhere.join_next() => self.on_cleaned(Ok(or_log(gone).unwrap_or_default())),
            () = self.held_triggers.answered() => {
                self.release_triggers();
                Vec::new()
            }
            news = self.claim.news() => self.on_directory_news(news),
            Some(Ok(())) = async { Some(self.awaited_takeover.as_mut()?.changed().await) } => Vec::from_iter(self.admit()),
            () = news(self.offers.clone()) => self.read_offer(),
            () = self.pace.due() => Vec::new(),
        }
    }

    fn read(&mut self, mail: Mail) -> Vec<Event> {
        let mut events = Vec::new();
        let mut next = Some(mail);
        while let Some(mail) = next {
            match mail {
                // Said by the ResourceManager, which waits for nobody: the TaskManager may have come since.
                Mail::Event(
                    Event::TaskManagerDetached { taskmanager }
                    | Event::TaskManagerSuspected { taskmanager, .. }
                    | Event::TaskManagerLost { taskmanager, .. },
                ) if self.sessions.get(&taskmanager).is_some() => {}
                Mail::Event(mut event) => {
                    events.extend(self.fall_back_to_cluster(&mut event));
                    events.push(event);
                }
                Mail::Here { session, event, checkpoint } => {
                    events.extend(self.heard_of_checkpoint(checkpoint));
                    if let Some(place) = self.places.get_mut(&session.taskmanager) {
                        place.host.clone_from(&session.host);
                    }
                    self.heard.insert(session.taskmanager.clone(), session.number);
                    events.push(event);
                }
                Mail::Progress(measured) => {
                    events.extend(measured.into_iter().map(|(attempt, metrics)| Event::Progress { attempt, metrics }));
                }
            }
            next = if events.len() < BATCH_MAX { self.inbox.try_recv().ok() } else { None };
        }
        events
    }

    fn accept_slot(&mut self, slot: GrantedSlot) -> Assignment {
        self.places.insert(slot.assignment.taskmanager.clone(), Place::new(slot.host, slot.incarnation));
        slot.assignment
    }

    fn read_offer(&mut self) -> Vec<Event> {
        if !self.offers.has_changed().unwrap_or(false) {
            return Vec::new();
        }
        self.offers.mark_unchanged();
        let mut taken = Offer::default();
        self.offered.send_if_modified(|offer| {
            taken = std::mem::replace(offer, Offer { missing: offer.missing.clone(), ..Offer::default() });
            false
        });
        let Offer { granted: slots, relocated, missing, reclaims } = taken;
        let mut events = Vec::new();
        if !slots.is_empty() {
            events.push(Event::SlotsGranted(slots.into_iter().map(|slot| self.accept_slot(slot)).collect()));
        }
        if let Some(moves) = relocated {
            events.push(Event::SlotsRelocated(
                moves.into_iter().map(|(old, new)| (old, self.accept_slot(new))).collect(),
            ));
        }
        if let Some(text) = missing {
            debug!(reason = text, "job waits for slots");
            events.push(Event::SlotsMissing(text));
        }
        events.extend(reclaims.then_some(Event::SlotsReclaimed));
        events
    }

    async fn perform(&mut self, effect: Effect) {
        let job = self.about.job;
        match effect {
            Effect::Record(intent) => {
                self.log.push(intent);
                self.record_next();
            }
            Effect::RequestSlots(count) => {
                let since_ms = if self.job.lacks_slots() { self.about.submitted_ms } else { unix_ms() };
                let priority = Priority { since_ms, idle_slots: self.job.idle_slots() };
                self.resources.request(job, count, priority, self.offered.clone()).await;
            }
            Effect::RelocateSlots { slots, faults } => {
                self.resources.relocate(job, slots, faults, self.offered.clone()).await
            }
            Effect::ReleaseSlot(slot) => self.resources.release_slot(job, slot).await,
            Effect::ReleaseSlotsOn(taskmanager) => self.resources.release_on(job, taskmanager).await,
            Effect::ReleaseSlots => self.resources.release(job).await,
            Effect::Send {
                taskmanager,
                index,
                command: trigger @ JobCommand::TriggerCheckpoint { checkpoint, .. },
            } => {
                self.hold_trigger(checkpoint, taskmanager, index, trigger);
            }
            Effect::Send { taskmanager, index, command } => self.send(&taskmanager, index, command),
            Effect::WriteMetadata { snapshot, started_ms, vertices } => {
                let is_requested = self.job.checkpoints().is_requested(snapshot.checkpoint);
                crash_points::reach_of("all-acknowledged", is_requested);
                let Snapshot { checkpoint, kind, location, .. } = snapshot;
                let counts = self.statistics.counts();
                let (at_ms, output) = (unix_ms(), None);
                let stored_kind = checkpoints::final_checkpoint::stored_kind(kind, location.as_deref());
                let metadata =
                    CheckpointMetadata { job, checkpoint, kind: stored_kind, at_ms, vertices, counts, output };
                let location = self.about.location(&self.claim.directory, checkpoint, location);
                self.write_metadata(metadata, kind, location, started_ms);
            }
            Effect::CopyCheckpoint { savepoint, of } => self.copy_checkpoint(savepoint, of),
            Effect::Probe { taskmanager, data_address } => {
                self.tasks.spawn(boxed(async move {
                    let liveness = probe::liveness(&data_address).await;
                    Event::Probed { taskmanager, data_address, liveness }
                }));
            }
            Effect::SetTimer(timer, after) => self.set_timer(timer, after),
            Effect::Close => self.closed = true,
        }
    }

    /// The newest checkpoint counts from now on.
    fn note_checkpoint(&mut self) {
        self.first_checkpoint.get_or_insert_with(Instant::now);
        if let Some(stored) = self.job.checkpoints().completed() {
            let duration_ms = stored.metadata.at_ms.saturating_sub(stored.started_ms);
            let (checkpoint, bytes) = (stored.checkpoint().0, stored.bytes());
            info!(checkpoint, duration_ms, bytes, location = stored.location.as_str(), "checkpoint completed");
        }
    }

    /// A savepoint is complete.
    fn note_savepoint(&self) {
        if let Some(stored) = self.job.checkpoints().savepoint() {
            let duration_ms = stored.metadata.at_ms.saturating_sub(stored.started_ms);
            let (savepoint, bytes) = (stored.checkpoint().0, stored.bytes());
            info!(savepoint, duration_ms, bytes, location = stored.location.as_str(), "savepoint completed");
        }
    }

    /// Gives a command to a TaskManager, unless it has no session, or one by which it is yet to be heard what it runs: that is compared
    /// with what it should, and would be older than the command.
    fn send(&mut self, taskmanager: &TaskManagerId, index: u64, command: JobCommand) {
        let command_kind = command.kind();
        match wire::action(
            &self.about,
            &self.meta,
            &self.claim.directory,
            self.job.graph(),
            &mut self.assigner,
            command,
        ) {
            Ok(action) => {
                let Some(session) = self.sessions.get(taskmanager) else { return };
                if *self.heard.entry(taskmanager.clone()).or_insert(session.number) == session.number {
                    self.sessions.command(&session, index, self.about.job, Some(command_kind), action);
                }
            }
            Err(reason) => {
                // Nobody is told, and the job takes it as if the TaskManager had refused.
                warn!(%taskmanager, command = ?command_kind, reason, "cannot send a command to a TaskManager");
                let failed = Event::CommandFailed { taskmanager: taskmanager.clone(), command: command_kind, reason };
                self.tasks.spawn(boxed(async move { failed }));
            }
        }
    }

    fn set_timer(&mut self, timer: Timer, after: Duration) {
        // A pause of this process uses up only one step of the time that TaskManagers have to register.
        let steps = if matches!(timer, Timer::Reconciliation) { 10 } else { 1 };
        self.tasks.spawn(boxed(async move {
            for _ in 0..steps {
                tokio::time::sleep(after / steps).await;
            }
            Event::TimerFired(timer)
        }));
    }

    fn log_change(&self, before: JobStatus) {
        let status = self.job.status();
        match status {
            _ if status == before => {}
            JobStatus::Restarting => {
                warn!(from = %before, to = %status, restarts = self.job.restarts(), "job changed its status");
            }
            JobStatus::Failing | JobStatus::Failed => {
                warn!(from = %before, to = %status, failure = self.job.failure(), "job changed its status");
            }
            _ => info!(from = %before, to = %status, "job changed its status"),
        }
    }

    /// Shows how the job stands.
    fn show(&mut self) {
        let begun = Instant::now();
        if self.pace.has_to_wait(begun) && !self.closed {
            return;
        }
        for (taskmanager, place) in &mut self.places {
            if let Some(address) = self.job.data_address(taskmanager).filter(|address| *address != place.data_address) {
                place.data_address = address.to_owned();
            }
        }
        let before = Arc::clone(&self.view.borrow());
        let (ended, first) = (self.ended_ms, self.first_checkpoint);
        let mut view = view::of(&self.about, &self.job, &self.places, ended, first, Some(&before));
        view.checkpoints = self.statistics.shown();
        if self.job.is_artifact_too_old() {
            let checkpoint = view.newest_checkpoint.as_ref().map(|newest| newest.location.as_str());
            view.summary.waiting_for = too_old::advice(&self.meta.state(), self.about.job, &view.graph, checkpoint);
        }
        if self.job.checkpoints().are_taken() {
            view.checkpoint_directory = self.job_directory().path.into();
        }
        self.view.send_if_modified(|shown| {
            let changed = **shown != view;
            if changed {
                *shown = Arc::new(view);
            }
            changed
        });
        self.pace.made(begun, begun.elapsed());
    }
}

/// A cleanup that panics leaves files for the next one, which is no reason to fail the job.
fn or_log<T>(cleaned: Result<T, JoinError>) -> Option<T> {
    cleaned.inspect_err(|error| error!(%error, "old checkpoints were not deleted")).ok()
}

/// Resolves when there is something in the offer that was not read.
async fn news(mut offers: watch::Receiver<Offer>) {
    // The JobMaster has a sender itself, so the channel stays open.
    _ = offers.changed().await;
}
