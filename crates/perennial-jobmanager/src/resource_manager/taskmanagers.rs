//! TaskManagers on the leader: taken in, listened to, and told what no job owns.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use perennial_base::OnError;
use perennial_coordination::job::{CommandKind, Event, ExecutionUpdate, ExecutorState};
use perennial_coordination::slot::Ledger;
use perennial_rpc::dispatcher::{TaskManagerSummary, Unavailable};
use perennial_rpc::group::{GroupError, Instruction};
use perennial_rpc::taskmanager::{
    Action, CheckpointReport, CommandAnswer, CommandDone, CommandError, ExecutionReport, ExecutorReport, Finding,
    FromTaskManager, Inquiry, Registration, TaskProgress, ToTaskManager,
};
use perennial_types::OLDEST_PEER;
use perennial_types::frozen_text::FailureCause;
use perennial_types::{CheckpointId, Fence, JobId, TaskManagerId};
use tokio::sync::{mpsc, watch};
use tracing::{debug, info, warn};

use super::alignment::GroupWatermarks;
use super::links::Links;
use super::session::{Pending, Session, Sessions};
use super::{ResourceManager, ResourceManagerHandle, leases, prefetch};
use crate::error::unreadable;
use crate::job_master::masters::{Mail, Masters};
use crate::leadership::Leadership;
use crate::outages::OutageRecorder;
use crate::provisioning;
use crate::settings::Settings;

/// Unique in the process, because the failure detector outlives leaderships.
static NEXT_SESSION: AtomicU64 = AtomicU64::new(1);

/// Time a TaskManager has to say something of its process: less than who forwards the question waits.
const INQUIRY_DEADLINE: Duration = Duration::from_secs(5);

/// Time in which the end of a process is noticed by its connection: the next one may register before.
const END_NOTICED: Duration = Duration::from_secs(1);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Time in which all TaskManagers that live have registered with a new leader. Less than who forwards an instruction waits.
const ALL_REGISTERED: Duration = Duration::from_secs(3);

/// Why a TaskManager was not taken in.
pub(crate) enum NotRegistered {
    /// A person has to mend something; the TaskManager is told.
    Refused(String),
    /// This leadership is over.
    LeadershipOver,
}

/// The leader's end of the TaskManagers' streams.
pub(crate) struct TaskManagers {
    pub(crate) resources: ResourceManagerHandle,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) links: Arc<Links>,
    leadership: Arc<Leadership>,
    settings: Arc<Settings>,
    masters: Arc<Masters>,
    group_watermarks: Mutex<GroupWatermarks>,
    lease_requests: mpsc::Sender<leases::Request>,
    prefetch_plan: watch::Receiver<prefetch::Plan>,
}

impl TaskManagers {
    /// Starts the ResourceManager and the other tasks that serve TaskManagers. Jobs hold slots of the `expected` ones already.
    pub(crate) fn start(
        leadership: &Arc<Leadership>,
        settings: &Arc<Settings>,
        masters: &Arc<Masters>,
        ledger: Ledger,
        expected: BTreeSet<TaskManagerId>,
        outages: OutageRecorder,
    ) -> Arc<Self> {
        let pause = settings.blobs.transfer_pause();
        let sessions = Arc::new(Sessions::new(leadership.epoch, settings.command_deadline, pause));
        let (manager, resources) = ResourceManager::new(
            leadership,
            settings,
            ledger,
            expected,
            Arc::clone(&sessions),
            Arc::clone(masters),
            outages,
        );
        leadership.tasks.spawn("resource-manager", OnError::Report, manager.run());
        if let Some(options) = &settings.provisioning {
            let work = provisioning::run(options.provider(), resources.clone(), leadership.meta.clone());
            leadership.spawn("provisioning", work);
        }
        let (lease_requests, inbox) = mpsc::channel(leases::REQUESTS_MAX);
        leadership.spawn("leases", leases::run(Arc::clone(leadership), Arc::clone(masters), inbox));
        let links = Arc::<Links>::default();
        if let Some(interval) = settings.link_probe_interval {
            let probing = Arc::clone(&links).probe(interval, resources.clone(), Arc::clone(&sessions));
            leadership.spawn("link-probes", probing);
        }
        let (plans, prefetch_plan) = watch::channel(prefetch::Plan::new());
        let prefetching = prefetch::run(Arc::clone(settings), Arc::clone(masters), resources.clone(), plans);
        leadership.spawn("prefetch", prefetching);
        Arc::new(Self {
            resources,
            sessions,
            links,
            leadership: Arc::clone(leadership),
            settings: Arc::clone(settings),
            masters: Arc::clone(masters),
            group_watermarks: Mutex::default(),
            lease_requests,
            prefetch_plan,
        })
    }

    /// Takes a TaskManager in: tells it so, then every job what it runs, and stops what no job owns.
    pub(crate) async fn register(
        &self,
        registration: Registration,
        to: mpsc::Sender<ToTaskManager>,
    ) -> Result<Arc<Session>, NotRegistered> {
        if let Some(theirs) = registration.cluster.filter(|theirs| *theirs != self.leadership.cluster) {
            return Err(NotRegistered::Refused(format!(
                "TaskManager {} belongs to cluster {theirs}, but tried to register with cluster {}; correct \
                 taskmanager.jobmanagers, or give the TaskManager an empty process.working-dir to join this cluster",
                registration.id, self.leadership.cluster
            )));
        }
        if registration.version.is_none() {
            return Err(NotRegistered::Refused(format!(
                "TaskManager {} runs a release before {OLDEST_PEER}, which this JobManager cannot work with; stop that TaskManager, \
                 and start it with the JobManagers' release",
                registration.id
            )));
        }
        if let Some(refusal) = self.is_name_taken(&registration).await {
            return Err(NotRegistered::Refused(refusal));
        }
        let number = NEXT_SESSION.fetch_add(1, Ordering::Relaxed);
        let session = Arc::new(Session::new(number, &registration, to));
        if !self.resources.register(Arc::clone(&session)).await {
            return Err(NotRegistered::LeadershipOver);
        }
        let mut executors: HashMap<JobId, ExecutorState> = HashMap::new();
        let mut reports = Vec::new();
        let mut told: HashMap<JobId, CheckpointId> = HashMap::new();
        for ExecutorReport { job, data_address, mut executions, checkpoint } in registration.executors {
            told.insert(job, checkpoint);
            reports.extend(executions.iter_mut().flat_map(|execution| std::mem::take(&mut execution.checkpoints)));
            let executions = executions.into_iter().map(update).collect();
            executors.insert(job, ExecutorState { data_address, executions });
        }
        let mut orphans = Vec::new();
        for handle in self.masters.all() {
            let job = handle.about.job;
            let executor = executors.remove(&job);
            let runs = executor.is_some();
            if registration.drained {
                // The job takes a checkpoint if it can, gives up its slots there and continues elsewhere.
                let taskmanager = session.taskmanager.clone();
                self.masters.tell(job, Mail::Event(Event::TaskManagerDrained { taskmanager })).await;
            }
            if session.unfit.is_some() {
                let taskmanager = session.taskmanager.clone();
                self.masters.tell(job, Mail::Event(Event::TaskManagerWithdrawn { taskmanager })).await;
            }
            let event = Event::TaskManagerHere { taskmanager: session.taskmanager.clone(), executor };
            let checkpoint = told.get(&job).copied().unwrap_or_default();
            let here = Mail::Here { session: Arc::clone(&session), event, checkpoint };
            if handle.inbox.send(here).await.is_err() && runs {
                orphans.push(job);
            }
        }
        // What it has said of checkpoints and nobody has settled may not have been heard.
        for report in reports {
            let job = report.job;
            self.masters.tell(job, Mail::Event(snapshot(session.taskmanager.clone(), report))).await;
        }
        // Of jobs without a JobMaster, and of those whose JobMaster has just ended.
        orphans.extend(executors.into_keys());
        for job in orphans {
            info!(taskmanager = %session.taskmanager, job_id = %job, "stopping an executor no job owns");
            self.stop_orphan(&session.taskmanager, job);
        }
        Ok(session)
    }

    /// Why a TaskManager cannot have its name: another process has it. One that was replaced while it hung stays out when it wakes.
    async fn is_name_taken(&self, registration: &Registration) -> Option<String> {
        let Registration { id, incarnation, host, pid, .. } = registration;
        let remedy = "give each TaskManager a unique taskmanager.resource-id";
        if self.sessions.is_replaced(id, *incarnation) {
            return Some(format!(
                "the TaskManager process {pid} at {host} was unresponsive, and another process has taken its name \
                 {id}; stop process {pid}, or {remedy}"
            ));
        }
        let deadline = Instant::now() + END_NOTICED;
        loop {
            let other = self.sessions.get(id).filter(|other| other.incarnation != *incarnation)?;
            if self.settings.failure_detector.silence(id)? >= self.settings.heartbeat_timeout / 2 {
                return None;
            }
            if Instant::now() >= deadline {
                return Some(format!(
                    "two TaskManagers are called {id}: process {} at {} is already registered, and process {pid} at \
                     {host} is trying to register; {remedy}",
                    other.pid, other.host
                ));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Takes one message of a registered TaskManager.
    pub(crate) async fn hear(&self, session: &Arc<Session>, message: FromTaskManager) {
        let taskmanager = session.taskmanager.clone();
        match message {
            FromTaskManager::Heartbeat { from: _, stale_commands, process, epoch: _ } => {
                session.count_stale(stale_commands);
                session.note_process(process);
                let programs = self.masters.programs();
                let runs = self.prefetch_plan.borrow().get(&taskmanager).cloned().unwrap_or_default();
                session.send(if programs.is_empty() && runs.is_empty() {
                    ToTaskManager::Heartbeat
                } else {
                    ToTaskManager::Prefetch { programs, runs }
                });
            }
            FromTaskManager::Answer(answer) => self.take_answer(session, answer).await,
            FromTaskManager::Execution(report) => {
                let job = report.job;
                if self.masters.get(job).is_some() {
                    let event = Event::Execution { taskmanager, update: update(report) };
                    self.masters.tell(job, Mail::Event(event)).await;
                } else if !report.state.is_terminal() {
                    info!(%taskmanager, job_id = %job, "stopping an executor no job owns");
                    self.stop_orphan(&taskmanager, job);
                }
            }
            FromTaskManager::Progress(progress) => self.take_progress(progress),
            FromTaskManager::GroupWatermark(mut report) => {
                let mut watermarks = self.group_watermarks.lock().unwrap_or_else(PoisonError::into_inner);
                report.watermark = watermarks.report(&taskmanager, &report, Instant::now());
                session.send(ToTaskManager::GroupWatermark(report));
            }
            FromTaskManager::ExecutorLost { job, cause, own_doing } => {
                warn!(%taskmanager, job_id = %job, cause, own_doing, "executor lost");
                self.masters.tell(job, Mail::Event(Event::ExecutorLost { taskmanager, cause, own_doing })).await;
            }
            FromTaskManager::Lease(request) => _ = self.lease_requests.try_send((Arc::clone(session), request)),
            FromTaskManager::Found { id, finding } => session.found(id, finding),
            FromTaskManager::LinksProbed(results) => self.links.monitor().record(&taskmanager, results),
            // The connection takes these.
            FromTaskManager::Register(_) | FromTaskManager::Pulse(_) => {}
            FromTaskManager::Checkpoint(report) => {
                self.masters.tell(report.job, Mail::Event(snapshot(taskmanager, report))).await;
            }
        }
    }

    /// Tells a TaskManager something about itself.
    pub(crate) async fn instruct(
        &self,
        taskmanager: &TaskManagerId,
        instruction: Instruction,
    ) -> Result<(), GroupError> {
        let unknown = || GroupError::UnknownMember(format!("there is no TaskManager {taskmanager}"));
        let session = self.session(taskmanager).await.ok_or_else(unknown)?;
        if instruction == Instruction::Maintenance(true) {
            // Slots of those that have not registered yet count as well.
            while let Err(refusal) = self.may_drain(taskmanager).await {
                if self.have_all_registered() {
                    return Err(refusal);
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        }
        session.send(match instruction {
            Instruction::Maintenance(on) => {
                let Leadership { epoch, index, .. } = *self.leadership;
                ToTaskManager::Drain { fence: Fence { epoch, index }, on }
            }
            Instruction::LogLevel(level) => ToTaskManager::LogLevel(level),
        });
        Ok(())
    }

    /// The session of a TaskManager. It may still be on its way to a new leader.
    pub(crate) async fn session(&self, taskmanager: &TaskManagerId) -> Option<Arc<Session>> {
        loop {
            let session = self.sessions.get(taskmanager);
            if session.is_some() || self.have_all_registered() {
                return session;
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Stops an executor that no job owns.
    pub(crate) fn stop_orphan(&self, taskmanager: &TaskManagerId, job: JobId) {
        if let Some(session) = self.sessions.get(taskmanager) {
            self.sessions.command(&session, self.leadership.index, job, None, Action::StopExecutor);
        }
    }

    /// Registered TaskManagers.
    pub(crate) async fn list(&self) -> Result<Vec<TaskManagerSummary>, Unavailable> {
        let over = || Unavailable::NoLeader { reason: "the leader has just changed".to_owned() };
        self.resources.describe().await.ok_or_else(over)
    }

    /// The version of each connected TaskManager that reports one.
    pub(crate) fn versions(&self) -> BTreeMap<TaskManagerId, String> {
        let sessions = self.sessions.names().into_iter().filter_map(|name| self.sessions.get(&name));
        sessions.filter_map(|session| Some((session.taskmanager.clone(), session.version.clone()?))).collect()
    }

    fn have_all_registered(&self) -> bool {
        self.leadership.started.elapsed() >= ALL_REGISTERED
    }

    /// Whether what runs on a TaskManager can go on elsewhere.
    async fn may_drain(&self, taskmanager: &TaskManagerId) -> Result<(), GroupError> {
        let (mut allocated, mut free) = (Vec::new(), 0);
        for one in self.resources.describe().await.unwrap_or_default() {
            match one.id == *taskmanager {
                true => allocated = one.allocated,
                false => free += one.free_slots as usize,
            }
        }
        let (state, mut held) = (self.leadership.meta.state(), Vec::new());
        for job in allocated {
            // A job that ends leaves by itself.
            if state.job_head(job).map_err(unreadable)?.is_some_and(|head| !head.desired.ends(head.status)) {
                held.push(job);
            }
        }
        if held.len() > free {
            let remedy = match self.settings.provisioning {
                Some(_) => {
                    "raise slotmanager.number-of-slots.min, so that TaskManagers with spare slots are started \
                    automatically"
                }
                None => "start another TaskManager first",
            };
            return Err(GroupError::Refused(format!(
                "jobs hold {} slots of TaskManager {taskmanager}, and {free} are free elsewhere, which is too few to \
                 move their tasks; {remedy}",
                held.len()
            )));
        }
        let begins_anew = |job: &JobId| {
            self.masters.get(*job).is_some_and(|master| master.about.checkpointing.when.interval.is_none())
        };
        match held.into_iter().find(begins_anew) {
            Some(job) => Err(GroupError::Refused(format!(
                "job {job} takes no checkpoints (execution.checkpointing.interval) and would restart without state \
                 on another TaskManager; cancel the job first, or stop TaskManager {taskmanager} without draining it"
            ))),
            None => Ok(()),
        }
    }

    /// Asks a TaskManager about its process; `None` when there is no such TaskManager.
    pub(crate) async fn inspect(
        &self,
        taskmanager: &TaskManagerId,
        inquiry: Inquiry,
    ) -> Result<Option<Finding>, Unavailable> {
        let Some(session) = self.session(taskmanager).await else { return Ok(None) };
        let reason = match tokio::time::timeout(INQUIRY_DEADLINE, session.ask(inquiry)).await {
            Ok(Some(finding)) => return Ok(Some(finding)),
            Ok(None) => "has too many pending requests, or was lost".to_owned(),
            Err(_) => format!("did not answer within {} s", INQUIRY_DEADLINE.as_secs()),
        };
        Err(Unavailable::Store { reason: format!("TaskManager {taskmanager} {reason}") })
    }

    async fn take_answer(&self, session: &Session, answer: CommandAnswer) {
        let taskmanager = session.taskmanager.clone();
        let Some(Pending { job, kind, caller, .. }) = session.answered(answer.id) else {
            debug!(%taskmanager, command = answer.id, "answer to a command nobody waits for");
            return;
        };
        if let (Some(caller), Err(error @ (CommandError::Failed(_) | CommandError::ArtifactTooOld))) =
            (caller, &answer.result)
        {
            _ = caller.failure.set(error.to_string());
        }
        let event = match (kind, answer.result) {
            (_, Err(CommandError::Stale { seen })) => {
                warn!(%taskmanager, job_id = %job, epoch = %self.leadership.epoch, %seen, "TaskManager is already registered with a newer leading JobManager");
                return session.supersede();
            }
            (None, result) => return debug!(%taskmanager, job_id = %job, ?result, "answer that no job waits for"),
            (Some(CommandKind::StartExecutor), Ok(CommandDone::ExecutorReady { data_address })) => {
                Event::ExecutorReady { taskmanager, data_address }
            }
            (Some(command @ CommandKind::StartExecutor), Ok(CommandDone::Done)) => {
                let reason =
                    "internal error: the TaskManager did not report the data port of the job's process".to_owned();
                Event::CommandFailed { taskmanager, command, reason }
            }
            (Some(command), Ok(_)) => Event::CommandDone { taskmanager, command },
            (Some(CommandKind::StartExecutor), Err(CommandError::Unfit(reason))) => {
                Event::TaskManagerUnfit { taskmanager, reason }
            }
            (Some(_), Err(CommandError::ArtifactTooOld)) => Event::ArtifactTooOld { taskmanager },
            (Some(command), Err(CommandError::Failed(reason) | CommandError::Unfit(reason))) => {
                Event::CommandFailed { taskmanager, command, reason }
            }
        };
        self.masters.tell(job, Mail::Event(event)).await;
    }

    fn take_progress(&self, progress: Vec<TaskProgress>) {
        let mut by_job: HashMap<JobId, Vec<_>> = HashMap::new();
        for task in progress {
            by_job.entry(task.job).or_default().push((task.attempt, task.metrics));
        }
        for (job, metrics) in by_job {
            self.masters.mention(job, Mail::Progress(metrics));
        }
    }

    /// Fails commands that were not answered in time.
    pub(crate) async fn fail_overdue(&self, session: &Session) {
        for Pending { job, kind, .. } in session.overdue(Instant::now()) {
            let Some(command) = kind else { continue };
            let deadline = perennial_types::format_duration(self.settings.command_deadline);
            let reason = format!("no answer within {deadline}");
            let event = Event::CommandFailed { taskmanager: session.taskmanager.clone(), command, reason };
            self.masters.tell(job, Mail::Event(event)).await;
        }
    }
}

fn update(report: ExecutionReport) -> ExecutionUpdate {
    ExecutionUpdate {
        attempt: report.attempt,
        state: report.state,
        cause: report.failure.as_deref().and_then(FailureCause::decode),
        failure: report.failure,
        peer_lost: report.peer_lost,
        unreachable: report.unreachable,
        unrecoverable: report.unrecoverable,
        metrics: report.progress.map(|progress| progress.metrics),
        start_ms: report.start_ms,
        input_ended: report.ended,
    }
}

fn snapshot(taskmanager: TaskManagerId, report: CheckpointReport) -> Event {
    let CheckpointReport { job: _, attempt, checkpoint, result } = report;
    Event::Snapshot { taskmanager, attempt, checkpoint, result }
}
