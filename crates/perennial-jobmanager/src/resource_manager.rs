//! The ResourceManager: which TaskManagers are there, and which job holds which of their slots.
//!
//! Waits for nobody. Slots reach a job through a `watch` of its own, in which a newer word replaces an older one.

mod alignment;
pub(crate) mod connection;
mod leases;
mod links;
mod prefetch;
pub(crate) mod session;
pub(crate) mod taskmanagers;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_base::unix_ms;
use perennial_coordination::execution_graph::Assignment;
use perennial_coordination::failure_detector::{self, FailureDetector, should_move};
use perennial_coordination::job::Event;
use perennial_coordination::provisioning::{Provisioner, Target};
use perennial_coordination::slot::{Fault, Ledger, Priority};
use perennial_rpc::dispatcher::TaskManagerSummary;
use perennial_rpc::dispatcher::query::{OutageEvent, TaskManagerLoss};
use perennial_rpc::taskmanager::ToTaskManager;
use perennial_types::{AllocationId, ClusterId, Incarnation, JobId, LeaderEpoch, TaskManagerId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::failure_detector::FailureDetectorHandle;
use crate::job_master::masters::{Mail, Masters};
use crate::leadership::Leadership;
use crate::outages::OutageRecorder;
use crate::provisioning::Status;
use crate::settings::Settings;
use session::{Session, Sessions};

/// Requests waiting: one for each job and stream at a time, with room for a burst after an election.
const INBOX_CAPACITY: usize = 1024;

/// What the ResourceManager says to a job that asked for slots.
#[derive(Debug, Default)]
pub(crate) struct Offer {
    /// Slots the job has not taken out yet, each with the life and host of its TaskManager. At most as many as it needs.
    pub(crate) granted: Vec<GrantedSlot>,
    /// The answer to a request for replacements that the job has not taken out yet: slots that it holds, each with the new one.
    pub(crate) relocated: Option<Vec<(Assignment, GrantedSlot)>>,
    /// What is missing, for people, while it has to wait. The newest word holds.
    pub(crate) missing: Option<String>,
    /// Whether it is to release the slots that it cannot use while it waits.
    pub(crate) reclaims: bool,
}

/// A slot and its TaskManager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GrantedSlot {
    pub(crate) assignment: Assignment,
    pub(crate) incarnation: Incarnation,
    pub(crate) host: String,
}

enum Request {
    Register { session: Arc<Session>, done: oneshot::Sender<()> },
    Detached { taskmanager: TaskManagerId, number: u64 },
    Suspect { taskmanager: TaskManagerId, silence: Duration, jobs_with_leases: Vec<JobId> },
    Slots { job: JobId, count: u32, priority: Priority, offers: watch::Sender<Offer> },
    Relocate { job: JobId, slots: Vec<Assignment>, faults: Vec<Fault>, offers: watch::Sender<Offer> },
    ReleaseSlot { job: JobId, slot: Assignment },
    Transfer { job: JobId, successor: JobId },
    TransferOnRelease { job: JobId, successor: JobId },
    ReleaseOn { job: JobId, taskmanager: TaskManagerId },
    Release { job: JobId },
    Describe { answer: oneshot::Sender<Vec<TaskManagerSummary>> },
    Plan { answer: oneshot::Sender<Target> },
    Abort { target: Target, may_be_stopping: bool },
    Report { status: Status },
    ProviderStatus { answer: oneshot::Sender<Option<Status>> },
    Requested { answer: oneshot::Sender<Option<u32>> },
}

/// Reaches the ResourceManager. After the end of its leadership nothing said to it has an effect.
#[derive(Clone)]
pub(crate) struct ResourceManagerHandle {
    inbox: mpsc::Sender<Request>,
}

impl ResourceManagerHandle {
    /// Sends a request and waits for its answer; `None` when this leadership is over.
    async fn ask<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (sender, answer) = oneshot::channel();
        self.inbox.send(request(sender)).await.ok()?;
        answer.await.ok()
    }

    /// Takes a TaskManager in, tells it so, and gives its free slots away. Returns false when this leadership is over.
    pub(crate) async fn register(&self, session: Arc<Session>) -> bool {
        self.ask(|done| Request::Register { session, done }).await.is_some()
    }

    /// The stream of a session has ended.
    pub(crate) async fn detached(&self, taskmanager: TaskManagerId, number: u64) {
        _ = self.inbox.send(Request::Detached { taskmanager, number }).await;
    }

    /// Most JobManagers have not heard a TaskManager for so long.
    pub(crate) async fn suspect(&self, taskmanager: TaskManagerId, silence: Duration, jobs_with_leases: Vec<JobId>) {
        _ = self.inbox.send(Request::Suspect { taskmanager, silence, jobs_with_leases }).await;
    }

    /// Asks for so many slots instead of those asked for before. What comes of it is told through `offers`.
    pub(crate) async fn request(&self, job: JobId, count: u32, priority: Priority, offers: watch::Sender<Offer>) {
        _ = self.inbox.send(Request::Slots { job, count, priority, offers }).await;
    }

    /// Asks for replacements of held slots, so that none of `faults` affects them. The answer is told through `offers`.
    pub(crate) async fn relocate(
        &self,
        job: JobId,
        slots: Vec<Assignment>,
        faults: Vec<Fault>,
        offers: watch::Sender<Offer>,
    ) {
        _ = self.inbox.send(Request::Relocate { job, slots, faults, offers }).await;
    }

    /// Reserves the slots of a job that is about to end for its successor.
    pub(crate) async fn transfer(&self, job: JobId, successor: JobId) {
        _ = self.inbox.send(Request::Transfer { job, successor }).await;
    }

    /// The same for a job that may still continue: the successor gets only the slots that the job gives back.
    pub(crate) async fn transfer_on_release(&self, job: JobId, successor: JobId) {
        _ = self.inbox.send(Request::TransferOnRelease { job, successor }).await;
    }

    /// Gives back one slot.
    pub(crate) async fn release_slot(&self, job: JobId, slot: Assignment) {
        _ = self.inbox.send(Request::ReleaseSlot { job, slot }).await;
    }

    /// Gives back what a job holds on a TaskManager.
    pub(crate) async fn release_on(&self, job: JobId, taskmanager: TaskManagerId) {
        _ = self.inbox.send(Request::ReleaseOn { job, taskmanager }).await;
    }

    /// Gives back all a job holds; it wants no more.
    pub(crate) async fn release(&self, job: JobId) {
        _ = self.inbox.send(Request::Release { job }).await;
    }

    /// Every registered TaskManager, by name; none when this leadership is over.
    pub(crate) async fn describe(&self) -> Option<Vec<TaskManagerSummary>> {
        self.ask(|answer| Request::Describe { answer }).await
    }

    /// The next target for the provider; none in a standalone cluster, or when this leadership is over.
    pub(crate) async fn plan(&self) -> Option<Target> {
        self.ask(|answer| Request::Plan { answer }).await
    }

    /// The provider has not carried out this target.
    pub(crate) async fn abort(&self, target: Target, may_be_stopping: bool) {
        _ = self.inbox.send(Request::Abort { target, may_be_stopping }).await;
    }

    /// Reports the status of the provider.
    pub(crate) async fn report(&self, status: Status) {
        _ = self.inbox.send(Request::Report { status }).await;
    }

    /// The status that was reported last.
    pub(crate) async fn provider_status(&self) -> Option<Status> {
        self.ask(|answer| Request::ProviderStatus { answer }).await?
    }

    /// How many TaskManagers the last target asked for.
    pub(crate) async fn requested_taskmanagers(&self) -> Option<u32> {
        self.ask(|answer| Request::Requested { answer }).await?
    }
}

/// A registered TaskManager.
struct Known {
    session: Arc<Session>,
    /// Whether its connection is broken.
    is_detached: bool,
}

/// The owner of the slot ledger. See the [module](self).
pub(crate) struct ResourceManager {
    cluster: ClusterId,
    epoch: LeaderEpoch,
    /// Slots promised under this leadership.
    promises: u64,
    heartbeat_timeout: Duration,
    detector: FailureDetectorHandle,
    ledger: Ledger,
    /// `None` in a standalone cluster.
    provisioner: Option<Provisioner>,
    provider_status: Option<Status>,
    requested_taskmanagers: Option<u32>,
    known: BTreeMap<TaskManagerId, Known>,
    /// TaskManagers with tasks from before this leadership, until they register or count as lost.
    expected: BTreeSet<TaskManagerId>,
    outages: OutageRecorder,
    started: Instant,
    offers: HashMap<JobId, watch::Sender<Offer>>,
    /// Shared with JobMasters, which send commands through it.
    sessions: Arc<Sessions>,
    masters: Arc<Masters>,
    inbox: mpsc::Receiver<Request>,
    token: CancellationToken,
}

impl ResourceManager {
    /// A ResourceManager whose jobs hold slots already, on the TaskManagers that are `expected`.
    pub(crate) fn new(
        leadership: &Leadership,
        settings: &Settings,
        mut ledger: Ledger,
        expected: BTreeSet<TaskManagerId>,
        sessions: Arc<Sessions>,
        masters: Arc<Masters>,
        outages: OutageRecorder,
    ) -> (Self, ResourceManagerHandle) {
        let (sender, inbox) = mpsc::channel(INBOX_CAPACITY);
        let (known, offers) = (BTreeMap::new(), HashMap::new());
        settings.failure_detector.apply(failure_detector::Event::Elected { expected: expected.clone() });
        let this = Self {
            cluster: leadership.cluster,
            epoch: leadership.epoch,
            promises: 0,
            heartbeat_timeout: settings.heartbeat_timeout,
            detector: settings.failure_detector.clone(),
            provisioner: settings.provisioning.as_ref().map(|options| Provisioner::new(options.policy, &mut ledger)),
            provider_status: None,
            requested_taskmanagers: None,
            ledger,
            known,
            expected,
            outages,
            started: Instant::now(),
            offers,
            sessions,
            masters,
            inbox,
            token: leadership.token().clone(),
        };
        (this, ResourceManagerHandle { inbox: sender })
    }

    /// Serves until the leadership ends.
    pub(crate) async fn run(mut self) -> Result<(), Infallible> {
        loop {
            tokio::select! {
                () = self.token.cancelled() => return Ok(()),
                request = self.inbox.recv() => match request {
                    Some(request) => self.take(request),
                    None => return Ok(()),
                },
                () = tokio::time::sleep_until(self.detector.next_check()) => self.lose_silent(),
            }
        }
    }

    fn take(&mut self, request: Request) {
        match request {
            Request::Register { session, done } => {
                self.register(session);
                _ = done.send(());
            }
            Request::Detached { taskmanager, number } => {
                self.sessions.remove(&taskmanager, number);
                if let Some(known) = self.known.get_mut(&taskmanager).filter(|known| known.session.number == number) {
                    if self.ledger.is_cordoned(&taskmanager) {
                        return self.remove_released(taskmanager);
                    }
                    info!(%taskmanager, "connection of a TaskManager broke");
                    known.is_detached = true;
                    // It may come back with all it runs, but nothing new goes there.
                    self.ledger.lose(&taskmanager);
                    self.tell_all(Event::TaskManagerDetached { taskmanager });
                    self.grant();
                }
            }
            Request::Suspect { taskmanager, silence, jobs_with_leases } => {
                self.suspect(&taskmanager, silence, &jobs_with_leases)
            }
            Request::Slots { job, count, priority, offers } => {
                self.offers.insert(job, offers);
                self.ledger.request(job, count);
                self.ledger.prioritize(job, priority);
                self.grant();
            }
            Request::Relocate { job, slots, faults, offers } => {
                let moves = self.relocate(job, &slots, &faults);
                offers.send_modify(|offer| offer.relocated = Some(moves));
            }
            Request::Transfer { job, successor } => self.ledger.transfer(job, successor),
            Request::TransferOnRelease { job, successor } => self.ledger.transfer_on_release(job, successor),
            Request::ReleaseSlot { job, slot } => {
                self.ledger.release_slot(job, &slot);
                self.grant();
            }
            Request::ReleaseOn { job, taskmanager } => {
                self.ledger.release_on(job, &taskmanager);
                self.grant();
            }
            Request::Release { job } => {
                self.ledger.release(job);
                self.offers.remove(&job);
                self.grant();
            }
            Request::Describe { answer } => _ = answer.send(self.describe()),
            Request::Plan { answer } => {
                if let Some(provisioner) = &mut self.provisioner {
                    let target = provisioner.plan(&mut self.ledger, self.started.elapsed());
                    self.requested_taskmanagers = Some(target.count);
                    _ = answer.send(target);
                    // A release may have timed out.
                    self.grant();
                }
            }
            Request::Abort { target, may_be_stopping } => {
                if let Some(provisioner) = &mut self.provisioner {
                    provisioner.abort(&mut self.ledger, &target, may_be_stopping);
                    self.grant();
                }
            }
            Request::Report { status } => {
                self.provider_status = Some(status);
                self.grant();
            }
            Request::ProviderStatus { answer } => _ = answer.send(self.provider_status.clone()),
            Request::Requested { answer } => _ = answer.send(self.requested_taskmanagers),
        }
    }

    /// Moves the jobs that [`should_move`] as far as slots are free, oldest first. The others wait for the TaskManager, as for any that has
    /// disconnected. Its stream is closed, so it registers again if it returns, and what has moved is stopped there.
    fn suspect(&mut self, taskmanager: &TaskManagerId, silence: Duration, jobs_with_leases: &[JobId]) {
        if let Some(Known { session, .. }) = self.known.get(taskmanager) {
            if session.is_superseded() || self.ledger.is_cordoned(taskmanager) {
                return;
            }
            session.close();
            self.sessions.remove(taskmanager, session.number);
        }
        self.ledger.lose(taskmanager);
        let held = self.ledger.jobs_on(taskmanager).filter_map(|job| self.masters.get(job));
        let candidates = held.filter(|master| {
            let age = master.view.borrow().checkpoint_age(unix_ms());
            let has_leases = jobs_with_leases.contains(&master.about.job);
            should_move(has_leases, master.about.checkpointing.when.interval, age, self.heartbeat_timeout)
        });
        let by_age: BTreeSet<(u64, JobId)> =
            candidates.map(|master| (master.about.submitted_ms, master.about.job)).collect();
        let moving = self.ledger.movable(taskmanager, by_age.into_iter().map(|(_, job)| job).collect());
        let silent_ms = silence.as_millis() as u64;
        warn!(%taskmanager, silent_ms, moving_jobs = moving.len(), "TaskManager sends no heartbeats and is suspected to have failed");
        for job in moving {
            // A job whose inbox is full waits for heartbeat.timeout instead.
            self.masters
                .mention(job, Mail::Event(Event::TaskManagerSuspected { taskmanager: taskmanager.clone(), silence }));
        }
    }

    /// A released TaskManager has disconnected. It is not expected back, so nothing waits for its heartbeats.
    fn remove_released(&mut self, taskmanager: TaskManagerId) {
        info!(%taskmanager, "idle TaskManager released");
        self.known.remove(&taskmanager);
        self.detector.apply(failure_detector::Event::Released { taskmanager: taskmanager.clone() });
        self.ledger.lose(&taskmanager);
        self.tell_all(Event::TaskManagerLost { taskmanager, reason: "it was idle and has been released".to_owned() });
    }

    fn register(&mut self, session: Arc<Session>) {
        let id = session.taskmanager.clone();
        info!(taskmanager = %id, host = session.host, slots = session.slots, pid = session.pid, "TaskManager registered");
        if let Some(problem) = &session.unfit {
            warn!(taskmanager = %id, problem, "TaskManager cannot start executor processes, which run the jobs' \
                tasks, and so offers no slots");
        }
        if let Some(old) = self.known.get(&id).filter(|old| old.session.incarnation != session.incarnation) {
            let silence = self.detector.silence(&id).unwrap_or_default();
            self.record_loss_of(&old.session, silence, "its process ended or hung, and a new one took its name");
        }
        self.expected.remove(&id);
        self.outages.record(OutageEvent::TaskManagerRegistered { taskmanager: id.clone(), at_ms: unix_ms() });
        self.detector.apply(failure_detector::Event::Registered { taskmanager: id.clone(), session: session.number });
        if let Some(old) = self.sessions.insert(Arc::clone(&session)) {
            if old.incarnation != session.incarnation {
                warn!(taskmanager = %id, old_pid = old.pid, new_pid = session.pid, "TaskManager registered again from a new process");
            }
            old.broken.cancel();
        }
        session.send(ToTaskManager::Registered { cluster: self.cluster, grants_leases: true });
        self.ledger.register(id.clone(), session.slots);
        self.known.insert(id, Known { session, is_detached: false });
        self.grant();
    }

    fn granted(&self, assignment: Assignment) -> Option<GrantedSlot> {
        let session = &self.known.get(&assignment.taskmanager)?.session;
        Some(GrantedSlot { assignment, incarnation: session.incarnation, host: session.host.clone() })
    }

    fn relocate(&mut self, job: JobId, slots: &[Assignment], faults: &[Fault]) -> Vec<(Assignment, GrantedSlot)> {
        let moves = self.ledger.relocate(job, slots, faults, || {
            self.promises += 1;
            AllocationId::numbered(self.epoch, self.promises)
        });
        match moves.len() {
            0 => {
                warn!(job_id = %job, ?faults, "too few free slots to move the job away from a TaskManager that may be \
                    faulty; the job restarts in its current slots")
            }
            slots => info!(job_id = %job, ?faults, slots, "slots of a job move to other TaskManagers to avoid a fault"),
        }
        moves.into_iter().filter_map(|(old, new)| Some((old, self.granted(new)?))).collect()
    }

    /// Serves who can be served and tells the others what they wait for.
    fn grant(&mut self) {
        for grant in self.ledger.grant(|| {
            self.promises += 1;
            AllocationId::numbered(self.epoch, self.promises)
        }) {
            if let Some(provisioner) = &mut self.provisioner {
                grant.slots.iter().for_each(|slot| provisioner.mark_used(&slot.taskmanager));
            }
            let slots: Vec<GrantedSlot> = grant.slots.into_iter().filter_map(|slot| self.granted(slot)).collect();
            if let Some(offers) = self.offers.remove(&grant.job) {
                offers.send_modify(|offer| {
                    offer.granted.extend(slots);
                    offer.missing = None;
                });
            }
        }
        for job in self.ledger.reclaim() {
            info!(job_id = %job, "a waiting job releases its idle slots, so that another can run");
            self.offers.get(&job).inspect(|offers| offers.send_modify(|offer| offer.reclaims = true));
        }
        let unfit = self.known.iter().filter_map(|(id, known)| Some((id, known.session.unfit.as_ref()?)));
        let unfit: String = unfit
            .map(|(id, problem)| {
                format!("; {id} offers no slots, because it cannot start executors (job processes): {problem}")
            })
            .collect();
        let over_limit = self.provisioner.as_ref().map(|provisioner| provisioner.over_limit(&self.ledger));
        let provider = self.provider_status.as_ref().map(|status| format!("; {}", status.text())).unwrap_or_default();
        for (job, shortage) in self.ledger.waiting() {
            if let Some(offers) = self.offers.get(&job) {
                let provisioning = match &over_limit {
                    Some(jobs) if jobs.contains(&job) => {
                        "; the total number of slots needed exceeds slotmanager.number-of-slots.max"
                    }
                    _ => &provider,
                };
                let missing = Some(format!("{shortage}{provisioning}{unfit}"));
                offers.send_if_modified(|offer| {
                    let changed = offer.missing != missing;
                    offer.missing = missing;
                    changed
                });
            }
        }
    }

    /// Removes the TaskManagers that the detector declares lost.
    fn lose_silent(&mut self) {
        self.record_absent();
        let lost = self.detector.with(FailureDetector::take_lost);
        if lost.is_empty() {
            return;
        }
        let timeout = perennial_types::format_duration(self.heartbeat_timeout);
        for taskmanager in lost {
            let Some(Known { session, is_detached }) = self.known.remove(&taskmanager) else { continue };
            let reason = match is_detached {
                true => format!("its connection broke, and it sent no heartbeat for {timeout} (heartbeat.timeout)"),
                false => format!("no heartbeat for {timeout} (heartbeat.timeout)"),
            };
            warn!(%taskmanager, reason, "TaskManager lost");
            self.record_loss_of(&session, self.heartbeat_timeout, &reason);
            if let Some(provisioner) = &mut self.provisioner {
                provisioner.mark_lost(taskmanager.clone(), self.started.elapsed());
            }
            session.broken.cancel();
            self.sessions.remove(&taskmanager, session.number);
            self.ledger.lose(&taskmanager);
            self.tell_all(Event::TaskManagerLost { taskmanager, reason });
        }
        self.grant();
    }

    /// Records the TaskManagers that were lost together with the previous leader, or while there was none. Their jobs notice that themselves.
    fn record_absent(&mut self) {
        let waited = self.started.elapsed();
        if waited >= self.heartbeat_timeout {
            for taskmanager in std::mem::take(&mut self.expected) {
                let timeout = perennial_types::format_duration(self.heartbeat_timeout);
                let reason = format!("it did not register with the new leader within {timeout} (heartbeat.timeout)");
                info!(%taskmanager, reason, "TaskManager lost");
                self.record_loss(taskmanager, waited, reason);
            }
        }
    }

    /// A TaskManager that was drained, or released by the provisioner, is expected to stop.
    fn record_loss_of(&self, session: &Session, silence: Duration, reason: &str) {
        let is_drained = session.slots == 0 && session.unfit.is_none();
        if !is_drained && !self.ledger.is_cordoned(&session.taskmanager) {
            self.record_loss(session.taskmanager.clone(), silence, reason.to_owned());
        }
    }

    fn record_loss(&self, taskmanager: TaskManagerId, silence: Duration, reason: String) {
        let at_ms = unix_ms().saturating_sub(silence.as_millis() as u64);
        let loss = TaskManagerLoss { taskmanager, epoch: self.epoch, at_ms, reason, returned_ms: None };
        self.outages.record(OutageEvent::TaskManagerLost(loss));
    }

    /// Tells every JobMaster, in a task of its own: that may wait for them, which this one never does. A JobMaster compares
    /// what it hears so with the sessions there are.
    fn tell_all(&self, event: Event) {
        let (masters, token) = (Arc::clone(&self.masters), self.token.clone());
        perennial_base::spawn(token.run_until_cancelled_owned(async move { masters.tell_all(|| event.clone()).await }));
    }

    fn describe(&self) -> Vec<TaskManagerSummary> {
        let known = self.known.iter().map(|(id, known)| TaskManagerSummary {
            id: id.clone(),
            host: known.session.host.clone(),
            pid: known.session.pid,
            slots: known.session.slots,
            free_slots: self.ledger.free_on(id),
            heartbeat_age_ms: self.detector.silence(id).unwrap_or_default().as_millis() as u64,
            stale_commands: known.session.stale_commands(),
            allocated: self.ledger.jobs_on(id).collect(),
            hardware: known.session.hardware,
            process: known.session.process(),
            unfit: known.session.unfit.clone(),
        });
        known.collect()
    }
}
