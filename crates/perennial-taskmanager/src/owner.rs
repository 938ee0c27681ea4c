//! The owner task: everything a TaskManager knows is in one place, and one loop changes it.
//!
//! Events come from the attachments (what JobManagers say), from the executors' tasks and from the handle. The loop
//! never waits for any of them: what it tells a JobManager or an executor goes into a bounded queue, and one that is
//! full means that the other side is not well, which ends the stream or fails the command.

mod commands;
mod executors;
mod metrics;
mod transfers;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use perennial_base::{OnError, ProcessMeter, TaskGroup, telemetry};
use perennial_rpc::executor::ExecutorAction;
use perennial_rpc::taskmanager::{
    CheckpointReport, Decision, Deploy, FromTaskManager, LeaseRequest, LogLevel, Program, Pulse, Registrar,
    Registration, STREAM_CAPACITY, StoredRun, StreamId, ToTaskManager, look,
};
use perennial_types::OLDEST_PEER;
use perennial_types::{ClusterId, Fence, Incarnation, JobId, JobManagerId, LeaderEpoch, ProcessMetrics};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Duration, Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::artifacts::ArtifactCache;
use crate::attachment::{self, Pulsing, Stream};
use crate::executor::{ExecutorEvent, Sink};
use crate::fitness::Fitness;
use crate::ledger::Ledger;
use crate::links::Prober;
use crate::settings::Settings;
use crate::slots::SlotTable;
use crate::sql_result;
use crate::transfer::{self, DownloadError, Transfer};
use crate::working_dir::WorkingDir;
use crate::{hardware, prefetch};
use executors::Executor;
pub(crate) use metrics::Measured;

/// Events under way to the owner. Attachments and executors wait while it is behind, so this only evens out bursts.
const EVENTS_MAX: usize = 1024;

/// JobManagers dialled at most. Groups have three to seven members; the bound keeps a confused peer from adding more.
const ATTACHMENTS_MAX: usize = 32;

/// Time after which a TaskManager that was refused asks again: a person has to mend something.
const REFUSED_RETRY: Duration = Duration::from_secs(5);

/// What the owner hears.
#[derive(Debug)]
pub(crate) enum Event {
    /// A stream to a JobManager is open.
    Attached(StreamId, Stream),
    /// A JobManager has said something.
    Heard(StreamId, ToTaskManager),
    /// A stream has ended.
    Detached(StreamId),
    /// The task of a job's executor reports.
    Executor(JobId, ExecutorEvent),
    /// The upload of a snapshot's files has succeeded or failed.
    Uploaded(CheckpointReport),
    /// The download that `task` performed has ended. The deployment now has the local paths of its files.
    Downloaded { job: JobId, task: tokio::task::Id, deploy: Result<Box<Deploy>, DownloadError> },
    /// Whether executors can be started here, or what is wrong.
    Examined(Result<(), String>),
    /// Somebody wants to see what is measured.
    Measure(oneshot::Sender<Measured>),
    /// Have the leader move everything elsewhere; told when no executor is left. Without a leader nobody is told.
    HandOver(oneshot::Sender<()>),
    /// Stop every executor; told when all are gone.
    StopExecutors(oneshot::Sender<()>),
}

/// Where events for the owner go. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Events(mpsc::Sender<Event>);

impl Events {
    /// Delivers an event; waits while the owner is behind. Without an owner the process is ending, and nobody cares.
    pub(crate) async fn tell(&self, event: Event) {
        _ = self.0.send(event).await;
    }
}

/// The events of one job's executor.
#[derive(Debug)]
struct ExecutorEvents {
    job: JobId,
    events: Events,
}

impl Sink for ExecutorEvents {
    async fn tell(&self, event: ExecutorEvent) {
        self.events.tell(Event::Executor(self.job, event)).await;
    }
}

/// How a TaskManager stands, for people and tests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskManagerStatus {
    /// The leader it is registered at.
    pub leader: Option<(JobManagerId, LeaderEpoch)>,
    /// The cluster it belongs to, once known.
    pub cluster: Option<ClusterId>,
    /// JobManagers it has a stream to.
    pub attached: usize,
    /// Executors, in whatever stage.
    pub executors: usize,
    /// Slots no job holds.
    pub free_slots: usize,
    /// Commands of deposed leaders that it and its executors have refused.
    pub stale_commands: u64,
}

/// Why a TaskManager ends by itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// No JobManager has accepted it.
    #[error(
        "no JobManager has accepted this TaskManager within {} s (`taskmanager.registration.timeout`); tried {}",
        waited.as_secs(),
        tried.join(", ")
    )]
    NotRegistered {
        /// How long it has tried.
        waited: Duration,
        /// Where.
        tried: Vec<String>,
    },
    /// The leader grants no leases, so sinks could not write.
    #[error(
        "the JobManager at {address} runs a release before {OLDEST_PEER}, which this TaskManager cannot work with; upgrade the \
         JobManagers first"
    )]
    LeaderTooOld {
        /// Where it was reached.
        address: String,
    },
}

/// A JobManager that is listening.
#[derive(Debug)]
struct Peer {
    stream: Stream,
    /// When it last said something.
    heard: Instant,
    knows_leader: bool,
}

/// The owner's state.
pub(crate) struct Owner {
    settings: Arc<Settings>,
    dir: WorkingDir,
    incarnation: Incarnation,
    /// The host of the last registration, and of the executors in the ledger.
    host: String,
    prober: Option<Prober>,
    cache: ArtifactCache,
    transfer: Arc<Transfer>,
    pending: transfers::Pending,
    /// Whether executors can read runs through this process. If not, tasks wait for all their files.
    has_relay: bool,
    tasks: TaskGroup,
    /// Ends executors' tasks and leaves their processes running.
    leave: CancellationToken,
    events: Events,
    inbox: mpsc::Receiver<Event>,
    status: watch::Sender<TaskManagerStatus>,
    /// Whether this TaskManager is registered at a leader, for its executors.
    has_leader: watch::Sender<bool>,
    /// Why it has to end.
    fatal: Option<Fatal>,
    pulse: watch::Sender<Pulsing>,
    /// The programs that are downloaded in advance.
    prefetched: watch::Sender<prefetch::Wanted>,
    prefetched_runs: watch::Sender<Vec<StoredRun>>,

    registrar: Registrar,
    peers: HashMap<StreamId, Peer>,
    /// Every address that is dialled.
    dialled: Vec<String>,
    /// A registration that waits until all executors of an earlier process are adopted or given up.
    postponed: Option<(StreamId, LeaderEpoch)>,
    /// When to ask a leader again that has refused.
    retry: Option<(StreamId, Instant)>,
    /// Set until the first registration.
    register_by: Option<Instant>,

    fence: Fence,
    stale_commands: u64,
    /// Whether it offers no slots: what runs here is for the leader to move.
    is_drained: bool,
    fitness: Fitness,
    /// Until when it asks no leader, after one has refused it.
    refused_until: Option<Instant>,
    slots: SlotTable,
    ledger: Ledger,
    /// Jobs whose executors have ended, of which the leader has not been told since the registration.
    untold: Vec<JobId>,
    executors: BTreeMap<JobId, Executor>,
    meter: ProcessMeter,
    process: ProcessMetrics,
    /// Orders that executors have not answered.
    tickets: HashMap<u64, commands::Ticket>,
    next_ticket: u64,
    /// Whether it ends its executors itself, and starts none.
    is_stopping: bool,
    /// Told when no executor is left.
    emptied: Option<oneshot::Sender<()>>,
}

impl Owner {
    /// A TaskManager that has not dialled anybody.
    pub(crate) fn new(
        settings: Arc<Settings>,
        dir: WorkingDir,
        tasks: TaskGroup,
        leave: CancellationToken,
    ) -> (Self, Events, watch::Receiver<TaskManagerStatus>) {
        let (sender, inbox) = mpsc::channel(EVENTS_MAX);
        let events = Events(sender);
        let (status, statuses) = watch::channel(TaskManagerStatus::default());
        let owner = Self {
            cache: ArtifactCache::open(dir.artifacts(), settings.artifact_cache_bytes_max),
            transfer: Transfer::new(dir.checkpoints()),
            pending: transfers::Pending::default(),
            has_relay: false,
            incarnation: Incarnation::random(),
            host: settings.host.get(),
            prober: None,
            tasks,
            leave,
            events: events.clone(),
            inbox,
            status,
            has_leader: watch::Sender::new(false),
            fatal: None,
            pulse: watch::Sender::new(Pulsing {
                pulse: Pulse { from: dir.id().clone(), executors: None, jobs_with_leases: Vec::new() },
                until: Instant::now(),
            }),
            prefetched: watch::Sender::default(),
            prefetched_runs: watch::Sender::default(),
            registrar: Registrar::new(None),
            peers: HashMap::new(),
            dialled: Vec::new(),
            postponed: None,
            retry: None,
            register_by: Some(Instant::now() + settings.registration_timeout),
            fence: Fence::default(),
            stale_commands: 0,
            is_drained: false,
            fitness: Fitness::default(),
            refused_until: None,
            slots: SlotTable::new(settings.slots),
            ledger: Ledger::default(),
            untold: Vec::new(),
            executors: BTreeMap::new(),
            meter: ProcessMeter::default(),
            process: ProcessMetrics::default(),
            tickets: HashMap::new(),
            next_ticket: commands::first_ticket(),
            is_stopping: false,
            emptied: None,
            settings,
            dir,
        };
        (owner, events, statuses)
    }

    /// Adopts what an earlier process left, dials every JobManager and serves until asked to stop.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> Result<(), Fatal> {
        self.prober = Prober::start(&self.settings, self.incarnation, &self.tasks).await;
        self.start_relay();
        let programs = prefetch::run(self.cache.clone(), self.prefetched.subscribe());
        self.tasks.spawn_until_stopped("program-prefetch", programs);
        let runs = transfer::prefetch(self.transfer.clone(), self.prefetched_runs.subscribe());
        self.tasks.spawn_until_stopped("run-prefetch", runs);
        self.adopt_all();
        for address in self.settings.jobmanagers.clone() {
            self.dial(address);
        }
        let mut tick = tokio::time::interval(self.settings.heartbeat_interval);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                event = self.inbox.recv() => match event {
                    Some(event) => self.apply(event),
                    None => return Ok(()),
                },
                now = tick.tick() => {
                    self.update_jobmanagers();
                    self.tick(now)?;
                }
                () = stop.cancelled() => return Ok(()),
            }
            self.fatal.take().map_or(Ok(()), Err)?;
            self.publish();
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Attached(id, stream) => {
                self.peers.insert(id, Peer { stream, heard: Instant::now(), knows_leader: false });
            }
            Event::Heard(id, message) => self.heard(id, message),
            Event::Detached(id) => self.detached(id),
            Event::Executor(job, event) => self.executor(job, event),
            Event::Uploaded(report) => self.on_upload_finished(report),
            Event::Downloaded { job, task, deploy } => self.on_download_finished(job, task, deploy),
            Event::Examined(found) => self.examined(found),
            // Whoever asked may have stopped waiting.
            Event::Measure(answer) => _ = answer.send(self.measure()),
            Event::HandOver(done) => self.hand_over(done),
            Event::StopExecutors(done) => self.stop_executors(done),
        }
    }

    fn heard(&mut self, id: StreamId, message: ToTaskManager) {
        // A stream that was given up may still have something in the queue.
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.heard = Instant::now();
        match message {
            ToTaskManager::Heartbeat => self.prefetch(Vec::new(), Vec::new()),
            ToTaskManager::Prefetch { programs, runs } => self.prefetch(programs, runs),
            ToTaskManager::PauseTransfers => _ = self.transfer.pause.begin(),
            ToTaskManager::GroupWatermark(answer) => {
                if let Some(executor) = self.executors.get(&answer.job) {
                    executor.handle.pass_answer(ExecutorAction::GroupWatermark(answer));
                }
            }
            ToTaskManager::Lease(grant) => {
                if let Some(executor) = self.executors.get(&grant.job) {
                    executor.handle.pass_answer(ExecutorAction::Lease(grant));
                }
            }
            ToTaskManager::Leadership(leadership) => {
                debug!(from = %leadership.from, epoch = %leadership.epoch, leader = ?leadership.leader, "leadership heard");
                peer.knows_leader = leadership.leader.is_some();
                let jobmanagers = leadership.jobmanagers.clone();
                let decision = self.registrar.heard(id, leadership);
                // Members added since this process was configured; only a JobManager of this cluster is believed.
                if self.registrar.cluster().is_some() && !matches!(decision, Decision::Foreign(..)) {
                    jobmanagers.into_iter().for_each(|address| self.dial(address));
                }
                self.decided(decision);
            }
            ToTaskManager::Registered { cluster, grants_leases: true } => self.registered(id, cluster),
            ToTaskManager::Registered { grants_leases: false, .. } => {
                self.fatal = Some(Fatal::LeaderTooOld { address: peer.stream.address.clone() });
            }
            ToTaskManager::Refused { reason } => {
                let jobmanager = &peer.stream.address;
                error!(%jobmanager, reason, "TaskManager registration refused by the JobManager, retrying later");
                let until = Instant::now() + REFUSED_RETRY;
                (self.retry, self.refused_until) = (Some((id, until)), Some(until));
            }
            ToTaskManager::Command(command) => self.command(id, command),
            ToTaskManager::Drain { fence, on } => self.drain(id, fence, on),
            ToTaskManager::LogLevel(LogLevel { filter, lasts }) => {
                if let Err(error) = telemetry::change_level(&filter, lasts) {
                    warn!(%error, "cannot change the log level");
                }
            }
            ToTaskManager::ProbeLinks(probes) => {
                if let Some(prober) = &self.prober {
                    prober.request(probes, &peer.stream.to);
                }
            }
            ToTaskManager::Inquiry { id, inquiry } => {
                let to = peer.stream.to.clone();
                let result = sql_result::request(&inquiry).map(|page| (self.files(page.job).result_socket(), page));
                // On a thread for it, as it reads files. The leader bounds how many there are.
                perennial_base::spawn_blocking(move || {
                    let finding =
                        result.map_or_else(|| look(&inquiry), |(socket, page)| sql_result::fetch(&socket, page));
                    _ = to.try_send(FromTaskManager::Found { id, finding });
                });
            }
        }
    }

    /// Has the programs and runs of running jobs downloaded while their tasks could move here, as many as fit.
    fn prefetch(&self, mut programs: Vec<Program>, mut runs: Vec<StoredRun>) {
        let is_spare = self.slots.free() > 0 && !self.is_drained && self.fitness.problem().is_none();
        runs.retain(|_| is_spare);
        self.prefetched_runs.send_replace(runs);
        let mut bytes = 0_u64;
        programs.retain(|program| {
            bytes = bytes.saturating_add(program.size);
            is_spare && bytes <= self.settings.artifact_cache_bytes_max
        });
        self.prefetched.send_if_modified(|wanted| {
            wanted.jobmanagers = self.jobmanagers();
            std::mem::replace(&mut wanted.programs, programs) != wanted.programs
        });
    }

    /// Has the next pulses say where the executors listen, and which have leases.
    fn update_pulse(&self) {
        let addresses =
            self.executors.keys().filter_map(|job| Some((*job, self.ledger.data_address(*job)?.to_owned())));
        let with_leases = self.executors.iter().filter(|(_, executor)| executor.has_leases);
        self.pulse.send_modify(|pulsing| {
            pulsing.pulse.executors = Some(addresses.collect());
            pulsing.pulse.jobs_with_leases = with_leases.map(|(job, _)| *job).collect();
        });
    }

    fn detached(&mut self, id: StreamId) {
        self.peers.remove(&id);
        self.postponed.take_if(|(stream, _)| *stream == id);
        self.retry.take_if(|(stream, _)| *stream == id);
        let decision = self.registrar.lost(id);
        self.decided(decision);
    }

    fn decided(&mut self, decision: Decision) {
        match decision {
            Decision::Stay => {}
            Decision::Register(stream, epoch) => {
                if let Some(until) = self.refused_until.filter(|until| *until > Instant::now()) {
                    // Also a new leader: when two have one name, the one that was accepted comes to it first.
                    self.retry = Some((stream, until));
                } else if self.is_adopting() || !self.fitness.is_known() {
                    self.postponed = Some((stream, epoch));
                } else {
                    self.register(stream, epoch);
                }
            }
            Decision::Dial(address) => self.dial(address),
            Decision::Foreign(stream, theirs) => {
                let (ours, jobmanager) = (self.registrar.cluster(), self.address(stream));
                warn!(
                    jobmanager, cluster = %theirs, ?ours,
                    "a JobManager belongs to another cluster than this TaskManager; the TaskManager switches clusters \
                     only when it runs no job and all JobManagers that it is configured with belong to the other \
                     cluster"
                );
            }
        }
    }

    /// Joins the cluster that all JobManagers belong to now. They have lost their data, or were restored from a copy.
    fn move_over(&mut self) {
        // Only the cluster that has started them can go on with the tasks here.
        if !self.executors.is_empty() {
            return;
        }
        if let Some(decision) = self.registrar.move_over(self.dialled.len()) {
            info!("all JobManagers belong to another cluster now, joining it");
            // Epochs and jobs of one cluster mean nothing to another.
            (self.fence, self.ledger) = (Fence::default(), Ledger::default());
            self.untold.clear();
            self.decided(decision);
        }
    }

    /// It has looked at itself, or executors fail to start: the leader hears of it by a new registration.
    fn examined(&mut self, found: Result<(), String>) {
        if let Err(problem) = &found {
            error!(problem, "this TaskManager cannot start job processes, so no slots are offered");
        } else if self.fitness.is_known() {
            info!("executors can be started here");
        }
        let is_first = !self.fitness.is_known();
        self.fitness.examined(found);
        if is_first { self.register_postponed() } else { self.register_anew() }
    }

    /// Tells the leader again what is here.
    fn register_anew(&mut self) {
        if let Some((leader, epoch)) = self.registrar.leader() {
            self.register(leader, epoch);
        }
    }

    /// Sends the registration that waited for adoptions, or for the first look at this TaskManager.
    fn register_postponed(&mut self) {
        if !self.is_adopting()
            && self.fitness.is_known()
            && let Some((stream, epoch)) = self.postponed.take()
        {
            self.register(stream, epoch);
        }
    }

    /// Tells a leader all that is here. From now on the leaders before it are refused.
    fn register(&mut self, stream: StreamId, epoch: LeaderEpoch) {
        self.fence.admit(Fence { epoch, index: 0 });
        let host = self.settings.host.get();
        if host != self.host {
            self.ledger.change_host(&host);
            self.host = host;
            self.update_pulse();
        }
        let registration = Registration {
            cluster: self.registrar.cluster(),
            id: self.dir.id().clone(),
            incarnation: self.incarnation,
            host: self.host.clone(),
            slots: self.settings.slots,
            target: format!("{}-{}", std::env::consts::ARCH, std::env::consts::OS),
            pid: std::process::id(),
            executors: self.ledger.live(),
            hardware: hardware::describe(self.settings.managed_bytes),
            drained: self.is_drained,
            unfit: self.fitness.problem().map(str::to_owned),
            version: Some(perennial_base::version::full().to_owned()),
            probe_port: self.prober.as_ref().map(|prober| prober.port),
        };
        if let Some(peer) = self.peers.get_mut(&stream) {
            peer.heard = Instant::now();
        }
        let (jobmanager, executors) = (self.address(stream), registration.executors.len());
        info!(jobmanager, %epoch, executors, "registering at the leader");
        self.send(stream, FromTaskManager::Register(registration));
    }

    /// Offers no slots any more, or offers them again, by registering anew.
    fn drain(&mut self, stream: StreamId, fence: Fence, on: bool) {
        if !self.fence.admit(fence) {
            let (seen, jobmanager) = (self.fence, self.address(stream));
            return warn!(jobmanager, %fence, %seen, "ignored a request to drain this TaskManager: it came from a \
                JobManager that is no longer the leader");
        }
        info!(on, "told whether to offer no slots");
        self.is_drained = on;
        self.register(stream, fence.epoch);
    }

    /// Offers no slots any more, so that the leader starts all tasks elsewhere and stops those here.
    fn hand_over(&mut self, done: oneshot::Sender<()>) {
        if self.executors.is_empty() || self.registrar.leader().is_none() {
            return;
        }
        info!(executors = self.executors.len(), "handing all tasks over");
        (self.is_drained, self.emptied) = (true, Some(done));
        self.register_anew();
    }

    fn registered(&mut self, stream: StreamId, cluster: ClusterId) {
        let jobmanager = self.address(stream);
        if !self.registrar.accepted(stream, cluster) {
            warn!(jobmanager, %cluster, "this TaskManager's registration was accepted by an unexpected JobManager, or \
                by one of another cluster; reconnecting");
            // That JobManager would wait for reports that never come. On a new stream it announces its role again.
            return self.give_up(stream);
        }
        info!(jobmanager, %cluster, epoch = %self.fence.epoch, "registered");
        self.update_jobmanagers();
        if let Err(error) = self.dir.follow(cluster, self.fence.epoch) {
            warn!(%error, "cannot save the current cluster id and leader epoch (Raft term) in the TaskManager's \
                working directory");
        }
        self.register_by = None;
        self.retry = None;
        // So that this leader knows what it counts without waiting for the next one.
        self.send(stream, self.heartbeat(stream));
        self.untold = self.ledger.lost_jobs();
        self.tell_lost();
    }

    /// Tells the leader of executors that have ended, as many as its queue has room for; the others at the next tick.
    fn tell_lost(&mut self) {
        let Some((leader, _)) = self.registrar.leader() else { return };
        while let Some(peer) = self.peers.get(&leader)
            && let Some(job) = self.untold.last()
        {
            let messages = self.ledger.ended(*job);
            if messages.len() > peer.stream.to.capacity() / 2 && peer.stream.to.capacity() < STREAM_CAPACITY {
                return;
            }
            self.untold.pop();
            // The last says that the executor was lost, which is the least the leader has to know.
            let skipped = messages.len().saturating_sub(STREAM_CAPACITY / 2);
            for message in messages.into_iter().skip(skipped) {
                self.send(leader, message);
            }
        }
    }

    fn tick(&mut self, now: Instant) -> Result<(), Fatal> {
        if self.register_by.is_some_and(|by| now >= by) {
            let (waited, tried) = (self.settings.registration_timeout, self.dialled.clone());
            return Err(Fatal::NotRegistered { waited, tried });
        }
        if self.host != self.settings.host.get() {
            self.register_anew();
        }
        if self.fitness.tick(now) {
            info!("slots are offered again");
            self.register_anew();
        }
        self.pulse.send_if_modified(|pulsing| {
            pulsing.until = Instant::now() + self.settings.heartbeat_timeout;
            false
        });
        self.sample_processes();
        let streams: Vec<StreamId> = self.peers.keys().copied().collect();
        for stream in streams {
            self.send(stream, self.heartbeat(stream));
        }
        if let Some(leader) = self.registrar.expecting()
            && let Some(peer) = self.peers.get(&leader)
            && now.saturating_duration_since(peer.heard) > self.settings.heartbeat_timeout
        {
            let silent_ms = peer.heard.elapsed().as_millis() as u64;
            warn!(jobmanager = %peer.stream.address, silent_ms, "no heartbeat from the leading JobManager, reconnecting");
            self.give_up(leader);
        }
        if let Some((stream, _)) = self.retry.take_if(|(_, at)| now >= *at) {
            self.give_up(stream);
        }
        self.expire_tickets(now);
        self.move_over();
        self.tell_lost();
        Ok(())
    }

    fn heartbeat(&self, stream: StreamId) -> FromTaskManager {
        let (from, stale_commands, process) = (Some(self.dir.id().clone()), self.stale_commands, self.process);
        // Epochs of one cluster say nothing to another.
        let is_ours = self.registrar.jobmanager(stream).is_some();
        let epoch = if is_ours { self.fence.epoch } else { LeaderEpoch::default() };
        FromTaskManager::Heartbeat { from, stale_commands, process, epoch }
    }

    /// Puts a message into a stream's queue.
    fn send(&mut self, stream: StreamId, message: FromTaskManager) {
        let Some(peer) = self.peers.get(&stream) else { return };
        if let Err(mpsc::error::TrySendError::Full(_)) = peer.stream.to.try_send(message) {
            warn!(jobmanager = %peer.stream.address, "the queue of messages to the JobManager is full, reconnecting");
            self.give_up(stream);
        }
    }

    /// Tells the leader something, also one that has not accepted the registration yet: it hears this after that, which said
    /// how things were before. Without one the ledger has it for the next.
    fn report(&mut self, message: FromTaskManager) {
        if let Some(leader) = self.registrar.expecting() {
            self.send(leader, message);
        }
    }

    /// Executors repeat their requests, so those that piled up during a pause of this process must not fill the leader's queue.
    fn request_lease(&self, request: LeaseRequest) {
        let leader = self.registrar.leader().and_then(|(stream, _)| self.peers.get(&stream));
        if let Some(peer) = leader.filter(|peer| peer.stream.to.capacity() > STREAM_CAPACITY / 2) {
            _ = peer.stream.to.try_send(FromTaskManager::Lease(request));
        }
    }

    /// Tells the leader that an executor has ended. One that has not accepted the registration yet is told by [`Self::tell_lost`].
    fn report_lost(&mut self, job: JobId, cause: String, own_doing: bool) {
        if let Some((leader, _)) = self.registrar.leader() {
            self.send(leader, FromTaskManager::ExecutorLost { job, cause, own_doing });
        }
    }

    /// Ends a stream; its attachment dials again.
    fn give_up(&mut self, stream: StreamId) {
        if let Some(peer) = self.peers.remove(&stream) {
            peer.stream.close.cancel();
        }
        self.detached(stream);
    }

    fn dial(&mut self, address: String) {
        if self.dialled.contains(&address) || self.dialled.len() >= ATTACHMENTS_MAX {
            return;
        }
        self.dialled.push(address.clone());
        let (number, events, stop) = (self.dialled.len() as u64, self.events.clone(), self.tasks.token().clone());
        let pulse = self.pulse.subscribe();
        let host = self.settings.host.clone();
        self.tasks.spawn("attachment", OnError::Report, async move {
            attachment::keep(address, number, host, events, pulse, stop).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }

    fn address(&self, stream: StreamId) -> String {
        self.peers.get(&stream).map_or_else(|| "(gone)".to_owned(), |peer| peer.stream.address.clone())
    }

    fn publish(&mut self) {
        let leader = self.registrar.leader();
        let has_leader = leader.is_some_and(|(stream, _)| self.peers.contains_key(&stream));
        self.has_leader.send_if_modified(|known| std::mem::replace(known, has_leader) != has_leader);
        let status = TaskManagerStatus {
            leader: leader.and_then(|(stream, epoch)| Some((self.registrar.jobmanager(stream)?, epoch))),
            cluster: self.registrar.cluster(),
            attached: self.peers.len(),
            executors: self.executors.len(),
            free_slots: self.slots.free(),
            stale_commands: self.stale_commands,
        };
        self.status.send_if_modified(|current| {
            let changed = *current != status;
            *current = status;
            changed
        });
    }
}
