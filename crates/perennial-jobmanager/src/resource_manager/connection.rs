//! One stream of a TaskManager: it hears who leads, and when this member does, it is listened to.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use perennial_base::boxed;
use perennial_coordination::failure_detector::Event;
use perennial_meta::{MembershipWatch, MetaStore};
use perennial_rpc::taskmanager::{
    AttachError, FromTaskManager, Incoming, Leadership, Pulse, Registration, STREAM_CAPACITY, TaskManagerGateway,
    ToTaskManager,
};
use perennial_types::JobManagerId;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use super::session::Session;
use super::taskmanagers::NotRegistered;
use crate::failure_detector::FailureDetectorHandle;
use crate::leader::Leader;
use crate::role::{Role, RoleWatch};

/// How often commands are looked through for overdue answers; their deadline is a minute and more.
const OVERDUE_CHECK: Duration = Duration::from_secs(1);

/// Tells the streams of one TaskManager apart in the failure detector.
static NEXT_STREAM: AtomicU64 = AtomicU64::new(1);

/// Answers TaskManagers that attach to this member.
pub(crate) struct Attachments {
    pub(crate) this: JobManagerId,
    pub(crate) address: String,
    pub(crate) meta: MetaStore,
    pub(crate) role: RoleWatch,
    pub(crate) detector: FailureDetectorHandle,
    pub(crate) tracker: TaskTracker,
    pub(crate) token: CancellationToken,
}

impl TaskManagerGateway for Attachments {
    fn attach(&self, peer: Option<SocketAddr>, from: Incoming<FromTaskManager>) -> mpsc::Receiver<ToTaskManager> {
        let (to, receiver) = mpsc::channel(STREAM_CAPACITY);
        let connection = Connection {
            this: self.this,
            address: self.address.clone(),
            meta: self.meta.clone(),
            members: self.meta.membership(),
            role: self.role.clone(),
            detector: self.detector.clone(),
            stream: NEXT_STREAM.fetch_add(1, Ordering::Relaxed),
            peer,
            to,
            listening: None,
        };
        let token = self.token.clone();
        self.tracker.spawn(boxed(async move { token.run_until_cancelled(connection.run(from)).await }));
        receiver
    }
}

/// A registration with the leadership it belongs to.
struct Listening {
    leader: Arc<Leader>,
    session: Arc<Session>,
}

struct Connection {
    this: JobManagerId,
    address: String,
    meta: MetaStore,
    members: MembershipWatch,
    role: RoleWatch,
    detector: FailureDetectorHandle,
    stream: u64,
    peer: Option<SocketAddr>,
    to: mpsc::Sender<ToTaskManager>,
    listening: Option<Listening>,
}

impl Connection {
    async fn run(mut self, mut from: Incoming<FromTaskManager>) {
        let mut check = tokio::time::interval(OVERDUE_CHECK);
        check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut is_open = self.tell_leadership();
        while is_open {
            let broken = self.listening.as_ref().map(|listening| listening.session.broken.clone()).unwrap_or_default();
            is_open = tokio::select! {
                message = from.next() => self.receive(message).await,
                changed = self.role.changed() => changed.is_ok() && self.tell_leadership(),
                () = self.members.changed() => self.tell_members(),
                _ = check.tick() => {
                    if let Some(Listening { leader, session }) = &self.listening {
                        leader.taskmanagers.fail_overdue(session).await;
                    }
                    true
                }
                () = broken.cancelled() => false,
            };
        }
        if let Some(Listening { leader, session }) = self.listening.take() {
            leader.taskmanagers.resources.detached(session.taskmanager.clone(), session.number).await;
        }
    }

    /// Who leads, as far as this member knows.
    fn leadership(&self, role: &Role) -> Leadership {
        // A state that cannot be read ends the process; until then nobody is led from here.
        let cluster = self.meta.state().cluster_id().unwrap_or(None);
        let jobmanagers = self.meta.members().into_iter().map(|member| member.address).collect();
        match role {
            Role::Leader(leader) => Leadership {
                cluster: Some(leader.leadership.cluster),
                from: self.this,
                epoch: leader.leadership.epoch,
                leader: Some(self.this),
                leader_address: self.address.clone(),
                jobmanagers,
            },
            Role::Standby(standby) => {
                let leader = standby.view.leader.as_ref().filter(|_| !standby.rising);
                Leadership {
                    cluster,
                    from: self.this,
                    epoch: standby.view.epoch,
                    leader: leader.map(|leader| leader.id),
                    leader_address: leader.map_or_else(String::new, |leader| leader.address.clone()),
                    jobmanagers,
                }
            }
        }
    }

    /// Says who leads, as far as this member knows. Returns false when the TaskManager does not read.
    fn tell_leadership(&mut self) -> bool {
        let role = self.role.borrow_and_update().clone();
        self.announce(&role)
    }

    fn announce(&mut self, role: &Role) -> bool {
        let leadership = self.leadership(role);
        let goes_on =
            |listening: &Listening| matches!(role, Role::Leader(leader) if Arc::ptr_eq(leader, &listening.leader));
        if self.listening.as_ref().is_some_and(goes_on) {
            return true;
        }
        if self.listening.take().is_some() && leadership.leader == Some(self.this) {
            // A leader that stepped back and serves again knows nobody. The pause between may have gone unseen here, and a
            // TaskManager registers again only after it has heard of one.
            let pause = Leadership { leader: None, leader_address: String::new(), ..leadership.clone() };
            if self.to.try_send(ToTaskManager::Leadership(pause)).is_err() {
                return false;
            }
        }
        self.to.try_send(ToTaskManager::Leadership(leadership)).is_ok()
    }

    /// Says again who leads, with the members there are now. Returns false when the TaskManager does not read.
    fn tell_members(&self) -> bool {
        // A new role is told in its turn, with the same members.
        let new_role = self.role.has_changed().unwrap_or(false);
        let leadership = self.leadership(&self.role.borrow());
        new_role || self.to.try_send(ToTaskManager::Leadership(leadership)).is_ok()
    }

    /// Takes the next item of the stream. Returns false when the connection is to be closed.
    async fn receive(&mut self, item: Option<Result<FromTaskManager, AttachError>>) -> bool {
        let message = match item {
            Some(Ok(message)) => message,
            Some(Err(error)) => {
                debug!(peer = ?self.peer, %error, "stream of a TaskManager ended");
                return false;
            }
            None => return false,
        };
        if let FromTaskManager::Heartbeat { from: Some(id), epoch, .. } = &message {
            self.detector.apply(Event::Heartbeat { from: id.clone(), stream: self.stream });
            if matches!(&*self.role.borrow(), Role::Leader(leader) if leader.leadership.epoch < *epoch) {
                self.meta.lead_after(*epoch).await;
            }
        }
        match (message, &self.listening) {
            (FromTaskManager::Register(registration), _) => return self.register(registration).await,
            (FromTaskManager::Pulse(Pulse { from, executors, jobs_with_leases }), _) => {
                self.detector.apply(Event::Pulse { from, stream: self.stream, executors, jobs_with_leases });
            }
            (message, Some(Listening { leader, session })) => {
                let (id, number) = (&session.taskmanager, session.number);
                self.detector.apply(Event::Message { from: id.clone(), session: number });
                leader.taskmanagers.hear(session, message).await;
                if session.is_superseded() {
                    self.detector.apply(Event::Superseded { taskmanager: id.clone(), session: number });
                }
            }
            // Meant for a leadership that is over; the next leader gets it with the registration.
            (_, None) => {}
        }
        true
    }

    async fn register(&mut self, registration: Registration) -> bool {
        let (role, is_new) = {
            let role = self.role.borrow_and_update();
            (role.clone(), role.has_changed())
        };
        // The registration may be meant for an earlier leadership. Once it is accepted, this one would never be announced.
        if is_new && !self.announce(&role) {
            return false;
        }
        let Role::Leader(leader) = role else {
            // It was told who leads, and is again when that changes.
            debug!(taskmanager = %registration.id, "registration at a member that does not lead");
            return true;
        };
        let id = registration.id.clone();
        match leader.taskmanagers.register(registration, self.to.clone()).await {
            Ok(session) => {
                self.listening = Some(Listening { leader, session });
                true
            }
            Err(NotRegistered::LeadershipOver) => true,
            Err(NotRegistered::Refused(reason)) => {
                warn!(taskmanager = %id, reason, "TaskManager refused");
                self.to.try_send(ToTaskManager::Refused { reason }).is_ok()
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.detector.apply(Event::StreamClosed { stream: self.stream });
    }
}
