//! The JobMaster: the task that owns the core of one job and performs what it decides.

mod claiming;
pub(crate) mod crash_points;
mod probe;
mod roll_call;
mod statistics;
mod storage;
mod view;
pub(crate) mod wire;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_base::unix_ms;
use perennial_base::{Backoff, boxed};
use perennial_coordination::checkpoint::{Snapshot, StateAssigner};
use perennial_coordination::execution_graph::{Assignment, Placement};
use perennial_coordination::job::{Command as JobCommand, Effect, Event, Intent, IntentKind, Job, Timer};
use perennial_meta::{ArtifactRecord, Command, ExecutionRecord, MetaStore, Outcome, WriteError};
use perennial_rpc::taskmanager::Action;
use perennial_state::Places;
use perennial_types::{
    CheckpointId, CheckpointMetadata, ClusterId, Incarnation, JobId, JobOrigin, JobStatus, PlanRequest, TaskManagerId,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use crate::blobs::BlobHandle;
use crate::checkpoints::{self, CannotClaim, ClusterPlaces, InUse};
use crate::masters::{JobMasterHandle, JobView, Mail};
use crate::resource_manager::{GrantedSlot, Offer, ResourceManagerHandle};
use crate::session::Sessions;
use crate::settings::Checkpointing;
use crate::takeover::{self, Takeover};
use statistics::Statistics;

/// Mail waiting for a JobMaster: the reports of a large job's deployment; senders wait when it is full.
const INBOX_CAPACITY: usize = 1024;

/// Mail taken at once, before the job is shown anew: bounds how long a change stays unseen.
const BATCH_MAX: usize = 256;

/// First and longest wait between attempts to record something: the log is not there during an election.
const RECORD_RETRY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// Placements in one entry: with the longest names of TaskManagers they take less than the log accepts.
const PLACEMENTS_MAX: usize = 20_000;

/// What does not change about a job.
pub(crate) struct About {
    pub(crate) job: JobId,
    pub(crate) cluster: ClusterId,
    pub(crate) plan: PlanRequest,
    pub(crate) artifact: ArtifactRecord,
    pub(crate) submitted_ms: u64,
    /// Effective options of the job.
    pub(crate) config: BTreeMap<String, String>,
    /// What it was started from, with its number.
    pub(crate) origin: Option<(CheckpointId, JobOrigin)>,
    /// How its checkpoints are taken and kept.
    pub(crate) checkpointing: Checkpointing,
    /// Where checkpoints and savepoints may lie.
    pub(crate) places: Places,
    /// The files of those that the cluster keeps.
    pub(crate) blobs: BlobHandle,
    /// Directory of all jobs' checkpoints in which the newest one of this job lies, if they go to another one now.
    pub(crate) moves_from: Option<String>,
    /// Whether somebody has named the directory; else the cluster keeps the checkpoints itself as soon as it can.
    pub(crate) has_directory: bool,
    /// Whether all members know such checkpoints.
    pub(crate) cluster_places: ClusterPlaces,
    /// Failures of it that the log remembers.
    pub(crate) exceptions_kept: u32,
    /// Checkpoints of it that are shown after their end.
    pub(crate) checkpoints_shown: u32,
    /// Whether this leader has found it in the log, and was not given it by a user.
    pub(crate) is_found: bool,
    /// Where jobs of this leader keep checkpoints.
    pub(crate) in_use: Arc<InUse>,
    /// Whether jobs from a backup may start.
    pub(crate) takeover: Takeover,
}

impl About {
    /// Whether the cluster keeps the checkpoints of the job itself: nobody has named a directory, and all members and TaskManagers know how.
    pub(crate) fn is_for_cluster(&self, sessions: &Sessions) -> bool {
        !self.has_directory && self.cluster_places.are_known() && sessions.carry_checkpoints()
    }

    /// Directory of a checkpoint below that of all jobs; a savepoint has one of its own.
    fn location(&self, all: &str, checkpoint: CheckpointId, own: Option<String>) -> String {
        own.unwrap_or_else(|| checkpoints::location(all, self.job, checkpoint))
    }
}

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
    /// Writes, timers and probes; each ends with what it has to tell the job.
    tasks: JoinSet<Event>,
    /// Intents behind the one that is being recorded, oldest first.
    intents: VecDeque<Intent>,
    recording: bool,
    /// Log index of what was recorded last.
    index: u64,
    /// Which revision of the exception history the log has, and which one is on its way there.
    exceptions_recorded: u64,
    exceptions_recording: u64,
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
    roll_calls: roll_call::RollCalls,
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
            intents: VecDeque::new(),
            recording: false,
            index: 0,
            exceptions_recorded: 0,
            exceptions_recording: 0,
            places,
            heard: HashMap::new(),
            ended_ms: None,
            first_checkpoint: None,
            statistics,
            claim: storage::Claim::new(&about),
            awaited_takeover: None,
            cleaning: JoinSet::new(),
            cleaning_elsewhere: JoinSet::new(),
            roll_calls: roll_call::RollCalls::default(),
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
            if let Some(moved) = self.hand_to_cluster() {
                events.insert(0, moved);
            }
        }
    }

    /// Reads what came too late: an executor of a TaskManager that was given up has nobody else to stop it.
    async fn stop_leftovers(&mut self) {
        self.inbox.close();
        while let Some(mail) = self.inbox.recv().await {
            if let Mail::Here { session, event: Event::TaskManagerHere { executor: Some(_), .. }, .. } = mail {
                self.sessions.command(&session, self.index, self.about.job, None, Action::StopExecutor);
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
            Some(Ok(event)) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                if let Event::Recorded { index, .. } = &event {
                    self.index = *index;
                    self.exceptions_recorded = self.exceptions_recording;
                }
                if matches!(event, Event::Recorded { .. } | Event::NotRecorded { .. }) {
                    self.recording = false;
                    self.record_next();
                }
                vec![event]
            }
            Some(cleaned) = self.cleaning.join_next(), if !self.cleaning.is_empty() => {
                self.on_cleaned(cleaned.unwrap_or_else(|_| Ok(Vec::new())))
            }
            Some(gone) = self.cleaning_elsewhere.join_next(), if !self.cleaning_elsewhere.is_empty() => {
                self.on_cleaned(Ok(gone.unwrap_or_default()))
            }
            () = self.roll_calls.answered() => {
                self.trigger_after_roll_call();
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
                    Event::TaskManagerDetached { taskmanager } | Event::TaskManagerLost { taskmanager, .. },
                ) if self.sessions.get(&taskmanager).is_some() => {}
                Mail::Event(event) => events.push(event),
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
        let (mut slots, mut relocated, mut missing) = (Vec::new(), None, None);
        self.offered.send_if_modified(|offer| {
            (slots, relocated, missing) =
                (std::mem::take(&mut offer.granted), offer.relocated.take(), offer.missing.clone());
            false
        });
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
        events
    }

    async fn perform(&mut self, effect: Effect) {
        let job = self.about.job;
        match effect {
            Effect::Record(intent) => {
                if matches!(intent, Intent::End { .. }) {
                    // What has not begun to be recorded is no news any more.
                    self.intents.clear();
                }
                self.intents.push_back(intent);
                self.record_next();
            }
            Effect::RequestSlots(count) => self.resources.request(job, count, self.offered.clone()).await,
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
                self.call_roll(checkpoint, taskmanager, index, trigger);
            }
            Effect::Send { taskmanager, index, command } => self.send(&taskmanager, index, command),
            Effect::WriteMetadata { snapshot, started_ms, vertices } => {
                let is_requested = self.job.checkpoints().is_requested(snapshot.checkpoint);
                crash_points::reach_of("all-acknowledged", is_requested);
                let Snapshot { checkpoint, kind, location, .. } = snapshot;
                let counts = self.statistics.counts();
                let (at_ms, output) = (unix_ms(), None);
                let metadata = CheckpointMetadata { job, checkpoint, kind, at_ms, vertices, counts, output };
                let location = self.about.location(&self.claim.directory, checkpoint, location);
                self.write_metadata(metadata, location, started_ms);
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
            info!(checkpoint, duration_ms, bytes, location = stored.location, "checkpoint completed");
        }
    }

    /// A savepoint is complete.
    fn note_savepoint(&self) {
        if let Some(stored) = self.job.checkpoints().savepoint() {
            let duration_ms = stored.metadata.at_ms.saturating_sub(stored.started_ms);
            let (savepoint, bytes) = (stored.checkpoint().0, stored.bytes());
            info!(savepoint, duration_ms, bytes, location = stored.location, "savepoint completed");
        }
    }

    /// Gives a command to a TaskManager, unless it has no session, or one by which it is yet to be heard what it runs: that is compared
    /// with what it should, and would be older than the command.
    fn send(&mut self, taskmanager: &TaskManagerId, index: u64, command: JobCommand) {
        let command_kind = command.kind();
        match wire::action(&self.about, &self.claim.directory, self.job.graph(), &mut self.assigner, command) {
            Ok(action) => {
                let Some(session) = self.sessions.get(taskmanager) else { return };
                if *self.heard.entry(taskmanager.clone()).or_insert(session.number) == session.number {
                    self.sessions.command(&session, index, self.about.job, Some(command_kind), action);
                }
            }
            Err(reason) => {
                // Nobody is told, and the job takes it as if the TaskManager had refused.
                warn!(%taskmanager, command = ?command_kind, reason, "command cannot be given");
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

    /// Records intents one after the other: their order in the log is the order they were decided in.
    fn record_next(&mut self) {
        if self.recording {
            return;
        }
        let Some(mut intent) = self.intents.pop_front() else { return };
        self.recording = true;
        let kind = intent.kind();
        if matches!(intent, Intent::End { .. }) {
            self.ended_ms = Some(unix_ms());
        }
        if let Intent::AbortCheckpoint { checkpoint, reason, .. } = &intent {
            warn!(checkpoint = checkpoint.0, reason, "checkpoint aborted");
            self.statistics.aborting(*checkpoint, reason);
        }
        let first = self.first_commands(&mut intent);
        let stopped = self.stopped_with(&intent);
        let last = self.command_of(intent).map(|command| self.with_exceptions(command));
        let (meta, job, places) = (self.meta.clone(), self.about.job, self.about.places.clone());
        self.tasks.spawn(boxed(async move {
            if let Some(savepoint) = stopped {
                storage::note_committed(places, savepoint).await;
            }
            let recorded = async {
                for command in first {
                    record(&meta, job, command).await?;
                }
                record(&meta, job, last?).await
            }
            .await;
            match recorded {
                Ok(index) => Event::Recorded { kind, index },
                Err(reason) => Event::NotRecorded { kind, reason },
            }
        }));
        match kind {
            IntentKind::CompleteCheckpoint(checkpoint) => {
                crash_points::reach_of("completing", self.job.checkpoints().is_requested(checkpoint));
            }
            IntentKind::Reshape => crash_points::reach("rescale-stopped"),
            _ => {}
        }
    }

    /// The savepoint that a job was stopped with, when it is about to be recorded that the job has finished.
    fn stopped_with(&self, intent: &Intent) -> Option<String> {
        let has_finished = matches!(intent, Intent::End { status: JobStatus::Finished, .. });
        let newest = self.job.checkpoints().completed().filter(|newest| has_finished && newest.kind.ends_job());
        newest.map(|newest| newest.location.clone())
    }

    /// Takes from an intent what its last entry does not say, as entries to be written before.
    ///
    /// Of a large placement the last entry has no room for everything; a new leader that finds some of them without the last withdraws them. And
    /// the log does not know that a checkpoint is taken for a savepoint, so the end of the request does not end the checkpoint.
    fn first_commands(&self, intent: &mut Intent) -> Vec<Command> {
        let placements = match intent {
            Intent::Placement(placements) => placements,
            Intent::AbortCheckpoint { checkpoint, reason, fails: Some(_) } => {
                return vec![self.abort_command(*checkpoint, reason.clone())];
            }
            _ => return Vec::new(),
        };
        let mut first = Vec::new();
        while placements.len() > PLACEMENTS_MAX {
            let rest = placements.split_off(PLACEMENTS_MAX);
            first.push(self.place_executions(std::mem::replace(placements, rest)));
        }
        first
    }

    fn abort_command(&self, checkpoint: CheckpointId, reason: String) -> Command {
        Command::AbortCheckpoint { job: self.about.job, checkpoints: vec![checkpoint], reason }
    }

    fn place_executions(&self, placements: Vec<Placement>) -> Command {
        let executions = placements.into_iter().map(|placement| self.execution_record(placement)).collect();
        Command::PlaceExecutions { job: self.about.job, executions, at_ms: unix_ms() }
    }

    /// The entry that says it, or why the log has none for it.
    fn command_of(&mut self, intent: Intent) -> Result<Command, String> {
        let (job, at_ms) = (self.about.job, unix_ms());
        Ok(match intent {
            Intent::Placement(placements) => self.place_executions(placements),
            Intent::Deployment => Command::SetStatus { job, status: JobStatus::Created, at_ms, failure: None },
            Intent::Running => Command::SetStatus { job, status: JobStatus::Running, at_ms, failure: None },
            Intent::Restarting { cause } => {
                Command::SetStatus { job, status: JobStatus::Restarting, at_ms, failure: Some(cause) }
            }
            Intent::Failing { cause } => {
                Command::SetStatus { job, status: JobStatus::Failing, at_ms, failure: Some(cause) }
            }
            Intent::FinishExecutions { attempts } => Command::FinishExecutions { job, attempts },
            Intent::End { status, failure } => {
                let retain_checkpoints = self.about.checkpointing.externalized.keeps(status);
                Command::EndJob { job, status, at_ms: self.ended_ms.unwrap_or(at_ms), failure, retain_checkpoints }
            }
            Intent::ReserveCheckpoint(Snapshot { checkpoint, kind, request, location }) => Command::ReserveCheckpoint {
                job,
                checkpoint,
                kind,
                directory: location.unwrap_or_else(|| checkpoints::directory(&self.claim.directory, job)),
                request,
                deleted: std::mem::take(&mut self.deleted),
                at_ms,
            },
            Intent::CompleteCheckpoint(stored) => Command::CompleteCheckpoint {
                job,
                completed: checkpoints::completed(&stored),
                retained: self.job.checkpoints().retained(stored.checkpoint(), self.about.checkpointing.retained),
            },
            Intent::AbortCheckpoint { reason, fails: Some(request), .. } => {
                Command::FailSnapshot { job, request, reason }
            }
            Intent::AbortCheckpoint { checkpoint, reason, fails: None } => self.abort_command(checkpoint, reason),
            Intent::Rescale { request, advance } => Command::AdvanceRescale { job, request, advance, at_ms },
            Intent::Exceptions => {
                let (news, kept) = (self.job.exceptions_since(self.exceptions_recorded), self.about.exceptions_kept);
                Command::RecordExceptions { job, news, kept, then: None }
            }
        })
    }

    /// What has failed since the last entry goes with the next one.
    fn with_exceptions(&mut self, command: Command) -> Command {
        self.exceptions_recording = self.job.exceptions_revision();
        let (job, kept) = (self.about.job, self.about.exceptions_kept);
        match (command, self.job.exceptions_since(self.exceptions_recorded)) {
            (command @ Command::RecordExceptions { .. }, _) => command,
            (command, news) if news.entries.is_empty() => command,
            (command, news) => Command::RecordExceptions { job, news, kept, then: Some(Box::new(command)) },
        }
    }

    fn execution_record(&self, Placement { attempt, assignment }: Placement) -> ExecutionRecord {
        let place = self.places.get(&assignment.taskmanager);
        ExecutionRecord {
            attempt,
            incarnation: place.map_or(Incarnation::from_bytes([0; 16]), |place| place.incarnation),
            taskmanager: assignment.taskmanager,
            slot: assignment.slot,
            allocation: assignment.allocation,
        }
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
        if self.job.checkpoints().are_taken() {
            view.checkpoint_directory = self.job_directory().path;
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

/// Resolves when there is something in the offer that was not read.
async fn news(mut offers: watch::Receiver<Offer>) {
    // The JobMaster has a sender itself, so the channel stays open.
    _ = offers.changed().await;
}

/// Writes a command until it is committed, and returns where; or why it never will be.
///
/// Ends only with the task it runs in while the metadata store cannot write: a leader that has lost its quorum keeps what
/// it wants to record until it is deposed.
pub(crate) async fn record(meta: &MetaStore, job: JobId, command: Command) -> Result<u64, String> {
    let mut backoff = Backoff::new(RECORD_RETRY.0, RECORD_RETRY.1);
    loop {
        match meta.write(command.clone()).await {
            Ok(written) => {
                return match written.outcome {
                    Outcome::Done | Outcome::Ignored => Ok(written.index),
                    Outcome::UnknownJob(_) => Err("the job is not known any more".to_owned()),
                    Outcome::AlreadyEnded(_, status) => Err(format!("the job has ended already: {status}")),
                    outcome => Err(format!("{outcome:?}")),
                };
            }
            Err(error @ WriteError::TooLarge { .. }) => return Err(error.to_string()),
            Err(error) => {
                warn!(job_id = %job, command = command.name(), %error, "not recorded yet, trying again");
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }
    }
}
