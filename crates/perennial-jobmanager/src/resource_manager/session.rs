//! Sessions: registered TaskManagers of one leadership, and the commands they have not answered.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use perennial_coordination::job::CommandKind;
use perennial_rpc::blob::TransferPause;
use perennial_rpc::taskmanager::{
    Action, Command, Finding, Hardware, Inquiry, NotifyCheckpoint, ProbePort, ToTaskManager,
};
use perennial_types::{Fence, Incarnation, JobId, LeaderEpoch, ProcessMetrics, TaskManagerId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

/// Questions about its process that a TaskManager is asked at a time: answers are up to a quarter of a megabyte, and go before heartbeats.
const INQUIRIES_MAX: usize = 8;

/// Processes of one name that are remembered: those that hang may wake.
const LIVES_MAX: usize = 16;

/// Bytes that a TaskManager fetches in a second at the least, of the files that tasks start from.
const FETCHED_PER_SECOND: u64 = 10 << 20;

/// Id of the next command or inquiry, for all sessions. A TaskManager that registers again on its stream still answers commands of the
/// session before, and such an answer must not be taken for that of another job's command.
static NEXT_COMMAND: AtomicU64 = AtomicU64::new(1);

/// Time to download the files that tasks start from. Files in external storage count too: for a job of an old release, the TaskManager
/// rewrites them before it responds.
fn fetch_time(action: &Action) -> Duration {
    let Action::Deploy(deploy) = action else { return Duration::ZERO };
    let operators = deploy.tasks.iter().flat_map(|task| &task.restore).flat_map(|restore| &restore.operators);
    let files = operators.flat_map(|operator| &operator.keyed);
    Duration::from_secs(files.map(|(_, file)| file.bytes).sum::<u64>() / FETCHED_PER_SECOND)
}

/// One registration of a TaskManager over one stream.
pub(crate) struct Session {
    /// Tells sessions of one TaskManager apart.
    pub(crate) number: u64,
    pub(crate) taskmanager: TaskManagerId,
    pub(crate) incarnation: Incarnation,
    pub(crate) host: String,
    /// Slots it offers: none while it is drained, or cannot start executors.
    pub(crate) slots: u32,
    /// Why it cannot.
    pub(crate) unfit: Option<String>,
    pub(crate) pid: u32,
    pub(crate) hardware: Hardware,
    pub(crate) version: Option<String>,
    pub(crate) probe_port: Option<ProbePort>,
    /// Cancelled when the stream must not be used any more.
    pub(crate) broken: CancellationToken,
    /// `None` once it is closed.
    to: Mutex<Option<mpsc::Sender<ToTaskManager>>>,
    /// Commands without an answer, by their number.
    pending: Mutex<BTreeMap<u64, Pending>>,
    /// Who waits for what people want to know.
    inquiries: Mutex<BTreeMap<u64, oneshot::Sender<Finding>>>,
    /// Commands of deposed leaders it has refused, as it says.
    stale_commands: AtomicU64,
    /// What it uses of its machine, as it says.
    process: Mutex<ProcessMetrics>,
    /// It has said that it follows a newer leader.
    superseded: AtomicBool,
}

/// A command without an answer.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) job: JobId,
    pub(crate) kind: Option<CommandKind>,
    due: Instant,
    /// Tells whoever waits that the command is off the list.
    pub(crate) caller: Option<Caller>,
}

/// A command that no JobMaster waits for.
pub(crate) struct Call {
    /// Cancelled when it is answered, overdue or lost.
    pub(crate) over: CancellationToken,
    /// Set before that, if the TaskManager could not carry it out.
    pub(crate) failure: Arc<OnceLock<String>>,
}

/// The other end of a [`Call`].
#[derive(Debug)]
pub(crate) struct Caller {
    _over: DropGuard,
    pub(crate) failure: Arc<OnceLock<String>>,
}

impl Session {
    /// A session over `to`.
    pub(crate) fn new(
        number: u64,
        registration: &perennial_rpc::taskmanager::Registration,
        to: mpsc::Sender<ToTaskManager>,
    ) -> Self {
        Self {
            number,
            taskmanager: registration.id.clone(),
            incarnation: registration.incarnation,
            host: registration.host.clone(),
            slots: if registration.drained || registration.unfit.is_some() { 0 } else { registration.slots },
            unfit: registration.unfit.clone(),
            pid: registration.pid,
            hardware: registration.hardware,
            version: registration.version.clone(),
            probe_port: registration.probe_port,
            broken: CancellationToken::new(),
            to: Mutex::new(Some(to)),
            pending: Mutex::default(),
            inquiries: Mutex::default(),
            stale_commands: AtomicU64::new(0),
            process: Mutex::default(),
            superseded: AtomicBool::new(false),
        }
    }

    /// Sends without waiting. A TaskManager that does not read loses its stream, and everything is compared anew when
    /// it comes back.
    pub(crate) fn send(&self, message: ToTaskManager) {
        let to = self.to.lock().unwrap_or_else(PoisonError::into_inner);
        if to.as_ref().is_some_and(|to| to.try_send(message).is_err()) && !self.broken.is_cancelled() {
            warn!(taskmanager = %self.taskmanager, "TaskManager does not read its messages; closing its connection");
            self.broken.cancel();
        }
    }

    /// Ends the stream in both directions, although the session is still known. The TaskManager registers again when it notices.
    pub(crate) fn close(&self) {
        self.broken.cancel();
        self.to.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Asks about its process; `None` when it will not answer. An answer that nobody waits for any more is dropped.
    pub(crate) async fn ask(&self, inquiry: Inquiry) -> Option<Finding> {
        let id = NEXT_COMMAND.fetch_add(1, Ordering::Relaxed);
        let (answer, found) = oneshot::channel();
        {
            let mut inquiries = self.inquiries.lock().unwrap_or_else(PoisonError::into_inner);
            inquiries.retain(|_, waiting| !waiting.is_closed());
            if inquiries.len() >= INQUIRIES_MAX {
                return None;
            }
            inquiries.insert(id, answer);
        }
        self.send(ToTaskManager::Inquiry { id, inquiry });
        tokio::select! {
            found = found => found.ok(),
            () = self.broken.cancelled() => None,
        }
    }

    /// Takes an answer.
    pub(crate) fn found(&self, id: u64, finding: Finding) {
        let waiting = self.inquiries.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
        if let Some(waiting) = waiting {
            _ = waiting.send(finding);
        }
    }

    /// Notes how many commands of deposed leaders it has refused.
    pub(crate) fn count_stale(&self, total: u64) {
        if self.stale_commands.swap(total, Ordering::Relaxed) < total {
            warn!(taskmanager = %self.taskmanager, total, "TaskManager has refused commands from a former leader");
        }
    }

    /// Commands of deposed leaders it has refused.
    pub(crate) fn stale_commands(&self) -> u64 {
        self.stale_commands.load(Ordering::Relaxed)
    }

    /// Notes what it uses of its machine.
    pub(crate) fn note_process(&self, process: ProcessMetrics) {
        *self.process.lock().unwrap_or_else(PoisonError::into_inner) = process;
    }

    /// What it uses of its machine, with its executors.
    pub(crate) fn process(&self) -> ProcessMetrics {
        *self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// It follows a newer leader: nothing is ordered here any more, and nothing is missed from it.
    pub(crate) fn supersede(&self) {
        self.superseded.store(true, Ordering::Relaxed);
        self.pending.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Whether it follows a newer leader.
    pub(crate) fn is_superseded(&self) -> bool {
        self.superseded.load(Ordering::Relaxed)
    }

    /// Takes the answered command off the list.
    pub(crate) fn answered(&self, command: u64) -> Option<Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner).remove(&command)
    }

    /// Takes commands off the list that were not answered in time.
    pub(crate) fn overdue(&self, now: Instant) -> Vec<Pending> {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        let overdue: Vec<u64> =
            pending.iter().filter(|(_, command)| command.due <= now).map(|(number, _)| *number).collect();
        overdue.into_iter().filter_map(|number| pending.remove(&number)).collect()
    }
}

/// The sessions of one leadership by TaskManager. Every command goes through here and gets the leader's epoch.
pub(crate) struct Sessions {
    epoch: LeaderEpoch,
    command_deadline: Duration,
    by_name: RwLock<HashMap<TaskManagerId, Arc<Session>>>,
    /// The processes that have had each name, the newest last.
    lives: Mutex<HashMap<TaskManagerId, Vec<Incarnation>>>,
    /// Counts registrations.
    registrations: watch::Sender<u64>,
    transfer_pause: TransferPause,
}

impl Sessions {
    pub(crate) fn new(epoch: LeaderEpoch, command_deadline: Duration, transfer_pause: TransferPause) -> Self {
        let (by_name, lives) = (RwLock::default(), Mutex::default());
        Self { epoch, command_deadline, by_name, lives, registrations: watch::Sender::new(0), transfer_pause }
    }

    /// The session of a TaskManager.
    pub(crate) fn get(&self, taskmanager: &TaskManagerId) -> Option<Arc<Session>> {
        self.by_name.read().unwrap_or_else(PoisonError::into_inner).get(taskmanager).cloned()
    }

    /// Every TaskManager with a session.
    pub(crate) fn names(&self) -> Vec<TaskManagerId> {
        self.by_name.read().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect()
    }

    /// Whether another process has taken the place of this life of a TaskManager.
    pub(crate) fn is_replaced(&self, taskmanager: &TaskManagerId, life: Incarnation) -> bool {
        let lives = self.lives.lock().unwrap_or_else(PoisonError::into_inner);
        let lives = lives.get(taskmanager).map_or(&[][..], Vec::as_slice);
        lives.contains(&life) && lives.last() != Some(&life)
    }

    /// Replaces the session of a TaskManager.
    pub(crate) fn insert(&self, session: Arc<Session>) -> Option<Arc<Session>> {
        {
            let mut lives = self.lives.lock().unwrap_or_else(PoisonError::into_inner);
            let lives = lives.entry(session.taskmanager.clone()).or_default();
            if lives.last() != Some(&session.incarnation) {
                lives.push(session.incarnation);
                lives.drain(..lives.len().saturating_sub(LIVES_MAX));
            }
        }
        let older = {
            let mut by_name = self.by_name.write().unwrap_or_else(PoisonError::into_inner);
            by_name.insert(session.taskmanager.clone(), session)
        };
        self.registrations.send_modify(|count| *count += 1);
        older
    }

    /// Changes whenever a TaskManager has registered.
    pub(crate) fn registrations(&self) -> watch::Receiver<u64> {
        self.registrations.subscribe()
    }

    /// Forgets a session, unless a newer one has taken its place.
    pub(crate) fn remove(&self, taskmanager: &TaskManagerId, number: u64) {
        let mut by_name = self.by_name.write().unwrap_or_else(PoisonError::into_inner);
        if by_name.get(taskmanager).is_some_and(|session| session.number == number) {
            by_name.remove(taskmanager);
            drop(by_name);
            // The tasks of that TaskManager are likely to restart.
            self.pause_transfers();
        }
    }

    /// Pauses the repair of replicas here, and the background transfers of all TaskManagers.
    fn pause_transfers(&self) {
        if self.transfer_pause.begin() {
            let sessions = self.by_name.read().unwrap_or_else(PoisonError::into_inner);
            sessions.values().for_each(|session| session.send(ToTaskManager::PauseTransfers));
        }
    }

    /// Sends a command ordered by the committed entry at `index`, unless the TaskManager follows a newer leader.
    ///
    /// `kind` is what the job's JobMaster waits for; none when nobody does.
    pub(crate) fn command(&self, to: &Session, index: u64, job: JobId, kind: Option<CommandKind>, action: Action) {
        self.order(to, index, job, kind, action, None);
    }

    /// Sends a command without effect, which every version passes on to the job's executor. The token is cancelled when there is nothing
    /// to wait for any more.
    pub(crate) fn ping(&self, to: &Session, index: u64, job: JobId) -> CancellationToken {
        self.call(to, index, job, Action::NotifyCheckpoint(NotifyCheckpoint { completed: None, aborted: Vec::new() }))
            .over
    }

    /// Sends a command that no JobMaster waits for.
    pub(crate) fn call(&self, to: &Session, index: u64, job: JobId, action: Action) -> Call {
        let call = Call { over: to.broken.child_token(), failure: Arc::default() };
        let caller = Caller { _over: call.over.clone().drop_guard(), failure: Arc::clone(&call.failure) };
        self.order(to, index, job, None, action, Some(caller));
        call
    }

    fn order(
        &self,
        to: &Session,
        index: u64,
        job: JobId,
        kind: Option<CommandKind>,
        action: Action,
        caller: Option<Caller>,
    ) {
        if to.is_superseded() {
            return;
        }
        if matches!(&action, Action::Deploy(deploy) if deploy.tasks.iter().any(|task| task.restore.is_some())) {
            self.pause_transfers();
        }
        let id = NEXT_COMMAND.fetch_add(1, Ordering::Relaxed);
        let pending = Pending { job, kind, due: Instant::now() + self.command_deadline + fetch_time(&action), caller };
        to.pending.lock().unwrap_or_else(PoisonError::into_inner).insert(id, pending);
        let fence = Fence { epoch: self.epoch, index };
        to.send(ToTaskManager::Command(Command { fence, id, job, action }));
    }
}

#[cfg(test)]
mod tests {
    use perennial_rpc::taskmanager::Registration;

    use super::*;

    fn registration() -> Registration {
        Registration {
            cluster: None,
            id: TaskManagerId("tm-1".to_owned()),
            incarnation: Incarnation::random(),
            host: String::new(),
            slots: 2,
            target: String::new(),
            pid: 1,
            executors: Vec::new(),
            hardware: Hardware::default(),
            drained: false,
            unfit: None,
            version: None,
            probe_port: None,
        }
    }

    #[test]
    fn the_loss_of_a_taskmanager_pauses_the_transfers_of_the_others() {
        let sessions = Sessions::new(LeaderEpoch(1), Duration::from_secs(30), TransferPause::default());
        let [(lost, _), (_, mut sent)] = ["lost", "other"].map(|name| {
            let (id, (stream, sent)) = (TaskManagerId(name.to_owned()), mpsc::channel(1));
            sessions.insert(Arc::new(Session::new(2, &Registration { id: id.clone(), ..registration() }, stream)));
            (id, sent)
        });
        sessions.remove(&lost, 1);
        assert!(sent.try_recv().is_err(), "a newer session has replaced that one");
        sessions.remove(&lost, 2);
        assert_eq!(sent.try_recv(), Ok(ToTaskManager::PauseTransfers));
    }

    #[test]
    fn an_answer_from_before_a_new_registration_matches_no_command() {
        let registration = registration();
        let (stream, mut sent) = mpsc::channel(2);
        let sessions = Sessions::new(LeaderEpoch(1), Duration::from_secs(30), TransferPause::default());
        let [old, new] = [1, 2].map(|number| Session::new(number, &registration, stream.clone()));
        let [old_id, new_id] = [&old, &new].map(|session| {
            sessions.command(session, 1, JobId::random(), Some(CommandKind::StopExecutor), Action::StopExecutor);
            let Ok(ToTaskManager::Command(command)) = sent.try_recv() else { panic!("no command was sent") };
            command.id
        });
        assert!(new.answered(old_id).is_none());
        assert!(new.answered(new_id).is_some());
    }
}
