//! The Dispatcher as this member offers it.
//!
//! [`DispatcherHandle`] is for clients and REST: it goes to the leader wherever that is. [`LeaderOnly`] is what other
//! members are offered on the RPC port: it never forwards, so no request can travel in circles.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use perennial_meta::{LeadershipRecord, MetaStore, RaftRole};
use perennial_rpc::dispatcher::query::LeaderChange;
use perennial_rpc::dispatcher::{
    Answer, ApplyDeployment, CancelJobError, ClusterStatus, DeploymentError, DispatcherClient, DispatcherGateway,
    DisposeSavepointError, JobDetails, JobSummaries, JobSummary, LeadershipSummary, MemberRole, MemberStatus,
    MemberSummary, Query, RequestSnapshotError, RescaleJobError, RollBackDeployment, Stale, StateAge, SubmitJob,
    SubmitJobError, TakeSnapshot, Unavailable, query,
};
use perennial_rpc::group::{GroupError, Node};
use perennial_rpc::taskmanager::{Inquiry, look};
use perennial_rpc::transport;
use perennial_types::deployment::{DeploymentPlan, DeploymentStatus};
use perennial_types::planted::Bug;
use perennial_types::{JobId, JobManagerId, Parallelism, RequestId};
use tokio::sync::watch;

use crate::backup::ScheduleStatus;
use crate::blobs::Repair;
use crate::health::{self, Peers};
use crate::leader::{Leader, recorded_details, recorded_summary, unreadable};
use crate::role::{RoleWatch, Route, lead_here, route};
use crate::room::Room;

/// Attempts to find and reach the leader. Between two the role may change; a third leader in one request's time means
/// that something is wrong which the client should hear of.
pub(crate) const ATTEMPTS: usize = 3;

/// After a leader was not reached, this member waits so long to hear that it leads no more: longer than timers take to
/// elect another one. Mostly it has heard of it already.
pub(crate) const CHANGE_WAIT: Duration = Duration::from_millis(600);

/// Connections to other members kept for forwarding: more than a group has members.
const CLIENTS_MAX: usize = 16;

/// This member as others see it, with or without a leader.
#[derive(Clone)]
pub(crate) struct Local {
    pub(crate) this: JobManagerId,
    pub(crate) meta: MetaStore,
    /// When this process started.
    pub(crate) started: Instant,
    pub(crate) room: Room,
    /// Whether it is in maintenance.
    pub(crate) maintenance: watch::Receiver<bool>,
    pub(crate) repair: Repair,
    pub(crate) peers: Peers,
    pub(crate) backups: watch::Receiver<ScheduleStatus>,
}

impl Local {
    fn own_status(&self) -> MemberStatus {
        let standing = self.meta.standing();
        let ms = |duration: Duration| duration.as_millis() as u64;
        MemberStatus {
            role: match standing.role {
                RaftRole::Leader => MemberRole::Leader,
                RaftRole::Follower => MemberRole::Follower,
                RaftRole::Candidate => MemberRole::Candidate,
                RaftRole::Learner => MemberRole::Learner,
            },
            last_log: standing.last_log,
            committed: standing.committed,
            snapshot: standing.snapshot,
            quorum_ack_ms: standing.quorum_ack.map(ms),
            version: perennial_base::version::full().to_owned(),
            uptime_ms: ms(self.started.elapsed()),
            maintenance: *self.maintenance.borrow(),
            certificate: transport::certificate_end(),
        }
    }

    pub(crate) fn cluster_status(&self) -> Result<ClusterStatus, Unavailable> {
        let view = self.meta.leadership().borrow().clone();
        // One that has lost its quorum, or was not heard of for too long, may still be the last there was.
        let leader = view.leader.filter(|leader| match leader.id == self.this {
            true => view.serving.is_some(),
            false => self.meta.is_led(),
        });
        let members = self.meta.members().into_iter().map(|member| MemberSummary {
            id: member.id,
            name: member.name,
            address: member.address,
            voter: member.voter,
            lag: member.lag,
        });
        Ok(ClusterStatus {
            cluster: self.meta.cluster(),
            from: self.this,
            epoch: view.epoch,
            leader: leader.map(|leader| leader.id),
            applied: self.meta.state().applied(),
            members: members.collect(),
            own: self.own_status(),
            age_ms: self.age().age_ms,
        })
    }

    fn age(&self) -> StateAge {
        let age_ms = self.meta.last_contact().map(|age| age.as_millis() as u64);
        StateAge { from: self.this, applied: self.meta.state().applied(), age_ms }
    }

    fn applied_jobs(&self) -> Result<Stale<Vec<JobSummary>>, Unavailable> {
        // Taken first: what is read is at least as new as it says.
        let age = self.age();
        let heads = self.meta.state().job_heads().map_err(unreadable)?;
        Ok(Stale { value: heads.into_iter().map(recorded_summary).collect(), age })
    }

    fn applied_job(&self, job: JobId) -> Result<Stale<Option<JobDetails>>, Unavailable> {
        let age = self.age();
        Ok(Stale { value: recorded_details(&self.meta.state(), job).map_err(unreadable)?, age })
    }

    /// Answers what every member answers itself, with or without a leader; `None` for other questions.
    fn answer(&self, query: &Query) -> Option<Result<Answer, Unavailable>> {
        Some(match query {
            Query::AppliedJobs(_) => self.applied_jobs().map(Answer::AppliedJobs),
            Query::AppliedJob(query::AppliedJob(job)) => self.applied_job(*job).map(Answer::AppliedJob),
            Query::Cluster(_) => self.cluster_status().map(Answer::Cluster),
            Query::Leaderships(_) => self.leaderships().map(Answer::Leaderships),
            Query::Leaders(query::Leaders(job)) => self.leaders(*job).map(Answer::Leaders),
            // Only a leader has counted them.
            Query::Stored(_) => Ok(Answer::Stored(Some(self.repair.copies()?))),
            _ => return None,
        })
    }

    /// The verdict of this member as the leader.
    async fn health(&self, leader: &Leader) -> Result<Option<query::ClusterHealth>, Unavailable> {
        health::assess(self, leader, self.peers.current().await).await.map(Some)
    }

    /// Looks at this process, which reads files.
    async fn look(&self, inquiry: Inquiry) -> Result<Answer, Unavailable> {
        let looking = perennial_base::spawn_blocking(move || look(&inquiry)).await;
        looking
            .map(|found| Answer::Inspect(Some(found)))
            .map_err(|error| Unavailable::Store { reason: error.to_string() })
    }

    /// Who has begun to lead while a job lived, the oldest first.
    fn leaders(&self, job: JobId) -> Result<Vec<LeaderChange>, Unavailable> {
        let Some(head) = self.meta.state().job_head(job).map_err(unreadable)? else { return Ok(Vec::new()) };
        let lived = head.submitted_ms..=head.ended_ms.unwrap_or(u64::MAX);
        let names = self.meta.members().into_iter().map(|member| (member.id, member.name)).collect();
        Ok(LeaderChange::during(&lived, &self.leaderships()?, &names))
    }

    /// From what is applied here, newest first.
    fn leaderships(&self) -> Result<Vec<LeadershipSummary>, Unavailable> {
        let state = self.meta.state();
        let mut leaderships = Vec::new();
        for LeadershipRecord { epoch, leader, at_ms, .. } in state.leaderships().map_err(unreadable)?.into_iter().rev()
        {
            let take_over = state.take_over(epoch).map_err(unreadable)?;
            leaderships.push(LeadershipSummary { epoch, leader, at_ms, take_over });
        }
        Ok(leaderships)
    }
}

/// The Dispatcher, wherever the leader is. Cheap to clone.
///
/// A request waits up to two seconds for an election to end. What fails because the leader changed or was not reached is
/// tried again, which is safe because every request is idempotent.
#[derive(Clone)]
pub struct DispatcherHandle {
    local: Local,
    role: RoleWatch,
    clients: Arc<Mutex<HashMap<String, DispatcherClient>>>,
}

impl std::fmt::Debug for DispatcherHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DispatcherHandle").field("this", &self.local.this).finish_non_exhaustive()
    }
}

/// Errors that may be about the leader and not about the request.
pub(crate) trait OfLeader: From<Unavailable> {
    /// What it says of the leader, if anything.
    fn unavailable(&self) -> Option<&Unavailable>;

    /// Whether it may go away with another attempt.
    fn may_pass(&self) -> bool {
        matches!(self.unavailable(), Some(Unavailable::NoLeader { .. } | Unavailable::Unreachable { .. }))
    }

    /// The client has reached this member: what is not reached from here is the leader.
    fn seen_from_here(self) -> Self {
        match self.unavailable() {
            Some(Unavailable::Unreachable { reason }) => {
                let reason = format!("the one before is not reached, {reason}");
                Unavailable::NoLeader { reason }.into()
            }
            _ => self,
        }
    }
}

impl OfLeader for Unavailable {
    fn unavailable(&self) -> Option<&Unavailable> {
        Some(self)
    }
}

impl OfLeader for SubmitJobError {
    fn unavailable(&self) -> Option<&Unavailable> {
        if let Self::Unavailable(error) = self { Some(error) } else { None }
    }
}

impl OfLeader for CancelJobError {
    fn unavailable(&self) -> Option<&Unavailable> {
        if let Self::Unavailable(error) = self { Some(error) } else { None }
    }
}

impl OfLeader for DisposeSavepointError {
    fn unavailable(&self) -> Option<&Unavailable> {
        if let Self::Unavailable(error) = self { Some(error) } else { None }
    }
}

impl OfLeader for RequestSnapshotError {
    fn unavailable(&self) -> Option<&Unavailable> {
        if let Self::Unavailable(error) = self { Some(error) } else { None }
    }
}

impl OfLeader for DeploymentError {
    fn unavailable(&self) -> Option<&Unavailable> {
        if let Self::Unavailable(error) = self { Some(error) } else { None }
    }
}

impl OfLeader for RescaleJobError {
    fn unavailable(&self) -> Option<&Unavailable> {
        if let Self::Unavailable(error) = self { Some(error) } else { None }
    }
}

impl DispatcherHandle {
    pub(crate) fn new(local: Local, role: RoleWatch) -> Self {
        Self { local, role, clients: Arc::default() }
    }

    fn client(&self, address: &str) -> Result<DispatcherClient, Unavailable> {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(address) {
            return Ok(client.clone());
        }
        let unreachable = |error: transport::AddressError| Unavailable::Unreachable { reason: error.to_string() };
        let client = DispatcherClient::new(transport::member(address).map_err(unreachable)?, address);
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(address.to_owned(), client.clone());
        Ok(client)
    }

    /// Carries a request out here or at the leader, again when the leader changed meanwhile.
    async fn at_leader<T, E, H, HF, R, RF>(&self, here: H, there: R) -> Result<T, E>
    where
        E: OfLeader,
        H: Fn(Arc<Leader>) -> HF,
        HF: Future<Output = Result<T, E>>,
        R: Fn(DispatcherClient) -> RF,
        RF: Future<Output = Result<T, E>>,
    {
        let mut attempt = 1;
        loop {
            let route = route(&self.role).await?;
            let result = match &route {
                Route::Here(leader) => here(Arc::clone(leader)).await,
                // A leader that is paused or cut off would never answer.
                Route::There(address) => tokio::select! {
                    result = there(self.client(address)?) => result,
                    () = route.over(&self.role) => Err(leader_changed().into()),
                },
            };
            match result.map_err(OfLeader::seen_from_here) {
                Err(error) if error.may_pass() && attempt < ATTEMPTS => {
                    attempt += 1;
                    // Whether or not it has changed, another attempt is due.
                    _ = tokio::time::timeout(CHANGE_WAIT, route.over(&self.role)).await;
                }
                result => return result,
            }
        }
    }

    /// Asks the process of a JobManager, this one or another.
    async fn inspect(&self, who: &str, inquiry: Inquiry) -> Result<Answer, Unavailable> {
        match self.local.meta.member(who) {
            Some(member) if member.id == self.local.this => self.local.look(inquiry).await,
            Some(member) => {
                let question = query::Inspect(Node::JobManager(member.name), inquiry);
                match self.client(&member.address)?.answer(question.into()).await {
                    // The client of this request has reached this member, and would try another one in vain.
                    Err(Unavailable::Unreachable { .. }) => Ok(Answer::Inspect(None)),
                    answer => answer,
                }
            }
            None => Ok(Answer::Inspect(None)),
        }
    }
}

fn leader_changed() -> Unavailable {
    Unavailable::NoLeader { reason: "the leader has changed meanwhile".to_owned() }
}

#[async_trait]
impl DispatcherGateway for DispatcherHandle {
    async fn submit_job(&self, job: SubmitJob) -> Result<JobId, SubmitJobError> {
        // An id chosen before the first attempt: whichever attempt is recorded, it is the same job.
        let job = SubmitJob { job: job.job.or_else(|| Some(JobId::random())), ..job };
        self.at_leader(
            |leader| {
                let (job, room) = (job.clone(), self.local.room.clone());
                async move {
                    room.check()?;
                    leader.submit(job).await
                }
            },
            |client| {
                let job = job.clone();
                async move { client.submit_job(job).await }
            },
        )
        .await
    }

    async fn cancel_job(&self, job: JobId, request: RequestId) -> Result<(), CancelJobError> {
        self.at_leader(
            |leader| async move { leader.cancel(job, request).await },
            |client| async move { client.cancel_job(job, request).await },
        )
        .await
    }

    async fn request_snapshot(&self, take: TakeSnapshot) -> Result<(), RequestSnapshotError> {
        self.at_leader(
            |leader| {
                let take = take.clone();
                async move { leader.request_snapshot(take).await }
            },
            |client| {
                let take = take.clone();
                async move { client.request_snapshot(take).await }
            },
        )
        .await
    }

    async fn rescale_job(&self, job: JobId, request: RequestId, wanted: Parallelism) -> Result<(), RescaleJobError> {
        self.at_leader(
            |leader| {
                let wanted = wanted.clone();
                async move { leader.rescale(job, request, wanted).await }
            },
            |client| {
                let wanted = wanted.clone();
                async move { client.rescale_job(job, request, wanted).await }
            },
        )
        .await
    }

    async fn apply_deployment(&self, apply: ApplyDeployment) -> Result<DeploymentPlan, DeploymentError> {
        let apply = &apply;
        self.at_leader(
            |leader| async move {
                self.local.room.check()?;
                leader.apply_deployment(apply.clone()).await
            },
            |client| async move { client.apply_deployment(apply.clone()).await },
        )
        .await
    }

    async fn delete_deployment(&self, name: String) -> Result<bool, DeploymentError> {
        let name = &name;
        self.at_leader(
            |leader| async move { leader.delete_deployment(name.clone()).await },
            |client| async move { client.delete_deployment(name.clone()).await },
        )
        .await
    }

    async fn roll_back_deployment(&self, roll_back: RollBackDeployment) -> Result<DeploymentPlan, DeploymentError> {
        let roll_back = &roll_back;
        self.at_leader(
            |leader| async move { leader.roll_back_deployment(roll_back.clone()).await },
            |client| async move { client.roll_back_deployment(roll_back.clone()).await },
        )
        .await
    }

    async fn abort_deployment(&self, name: String, revision: u64) -> Result<(), DeploymentError> {
        let name = &name;
        self.at_leader(
            |leader| async move { leader.abort_deployment(name.clone(), revision).await },
            |client| async move { client.abort_deployment(name.clone(), revision).await },
        )
        .await
    }

    async fn take_over_jobs(&self) -> Result<(), GroupError> {
        self.at_leader(
            |leader| async move { leader.take_over_jobs().await },
            |client| async move { client.take_over_jobs().await },
        )
        .await
    }

    async fn retained_snapshots(&self) -> Result<Option<query::RetainedSnapshots>, Unavailable> {
        self.at_leader(
            |leader| async move { leader.retained_snapshots().await.map(Some) },
            |client| async move { client.retained_snapshots().await },
        )
        .await
    }

    async fn deployments(&self) -> Result<Vec<DeploymentStatus>, Unavailable> {
        self.at_leader(
            |leader| async move { leader.deployments().await },
            |client| async move { client.deployments().await },
        )
        .await
    }

    async fn dispose_savepoint(&self, path: String) -> Result<(), DisposeSavepointError> {
        self.at_leader(
            |leader| {
                let path = path.clone();
                async move { leader.dispose_savepoint(path).await }
            },
            |client| {
                let path = path.clone();
                async move { client.dispose_savepoint(path).await }
            },
        )
        .await
    }

    async fn watch_job(&self, job: JobId) -> Result<Option<JobSummaries>, Unavailable> {
        self.at_leader(
            |leader| async move { leader.watch(job).await },
            |client| async move { client.watch_job(job).await },
        )
        .await
    }

    async fn autoscaling(&self, job: JobId) -> Result<Option<query::Autoscaling>, Unavailable> {
        self.at_leader(
            |leader| async move { leader.autoscaling(job).await },
            |client| async move { client.autoscaling(job).await },
        )
        .await
    }

    async fn health(&self) -> Result<Option<query::ClusterHealth>, Unavailable> {
        self.at_leader(
            |leader| async move { self.local.health(&leader).await },
            |client| async move { client.health().await },
        )
        .await
    }

    async fn answer(&self, query: Query) -> Result<Answer, Unavailable> {
        if let Some(answer) = self.local.answer(&query) {
            return answer;
        }
        if Bug::FollowerAnswersReads.is_planted()
            && let Query::Job(query::Job(job)) = query
            && let Some(Ok(Answer::AppliedJob(applied))) = self.local.answer(&query::AppliedJob(job).into())
        {
            return Ok(Answer::Job(applied.value));
        }
        if let Query::Inspect(query::Inspect(Node::JobManager(who), inquiry)) = query {
            return self.inspect(&who, inquiry).await;
        }
        self.at_leader(
            |leader| {
                let query = query.clone();
                async move { leader.answer(query).await }
            },
            |client| {
                let query = query.clone();
                async move { client.answer(query).await }
            },
        )
        .await
    }
}

/// The Dispatcher if this member leads, else a refusal that names who does.
#[derive(Clone)]
pub(crate) struct LeaderOnly {
    pub(crate) local: Local,
    pub(crate) role: RoleWatch,
}

#[async_trait]
impl DispatcherGateway for LeaderOnly {
    async fn submit_job(&self, job: SubmitJob) -> Result<JobId, SubmitJobError> {
        let leader = lead_here(&self.role).await?;
        self.local.room.check()?;
        leader.submit(job).await
    }

    async fn cancel_job(&self, job: JobId, request: RequestId) -> Result<(), CancelJobError> {
        lead_here(&self.role).await?.cancel(job, request).await
    }

    async fn request_snapshot(&self, take: TakeSnapshot) -> Result<(), RequestSnapshotError> {
        lead_here(&self.role).await?.request_snapshot(take).await
    }

    async fn apply_deployment(&self, apply: ApplyDeployment) -> Result<DeploymentPlan, DeploymentError> {
        let leader = lead_here(&self.role).await?;
        self.local.room.check()?;
        leader.apply_deployment(apply).await
    }

    async fn delete_deployment(&self, name: String) -> Result<bool, DeploymentError> {
        lead_here(&self.role).await?.delete_deployment(name).await
    }

    async fn roll_back_deployment(&self, roll_back: RollBackDeployment) -> Result<DeploymentPlan, DeploymentError> {
        lead_here(&self.role).await?.roll_back_deployment(roll_back).await
    }

    async fn abort_deployment(&self, name: String, revision: u64) -> Result<(), DeploymentError> {
        lead_here(&self.role).await?.abort_deployment(name, revision).await
    }

    async fn take_over_jobs(&self) -> Result<(), GroupError> {
        lead_here(&self.role).await?.take_over_jobs().await
    }

    async fn retained_snapshots(&self) -> Result<Option<query::RetainedSnapshots>, Unavailable> {
        lead_here(&self.role).await?.retained_snapshots().await.map(Some)
    }

    async fn deployments(&self) -> Result<Vec<DeploymentStatus>, Unavailable> {
        lead_here(&self.role).await?.deployments().await
    }

    async fn dispose_savepoint(&self, path: String) -> Result<(), DisposeSavepointError> {
        lead_here(&self.role).await?.dispose_savepoint(path).await
    }

    async fn rescale_job(&self, job: JobId, request: RequestId, wanted: Parallelism) -> Result<(), RescaleJobError> {
        lead_here(&self.role).await?.rescale(job, request, wanted).await
    }

    async fn watch_job(&self, job: JobId) -> Result<Option<JobSummaries>, Unavailable> {
        lead_here(&self.role).await?.watch(job).await
    }

    async fn autoscaling(&self, job: JobId) -> Result<Option<query::Autoscaling>, Unavailable> {
        lead_here(&self.role).await?.autoscaling(job).await
    }

    async fn health(&self) -> Result<Option<query::ClusterHealth>, Unavailable> {
        self.local.health(&*lead_here(&self.role).await?).await
    }

    async fn answer(&self, query: Query) -> Result<Answer, Unavailable> {
        if let Some(answer) = self.local.answer(&query) {
            return answer;
        }
        match query {
            Query::Inspect(query::Inspect(Node::JobManager(who), inquiry)) => match self.local.meta.member(&who) {
                Some(member) if member.id == self.local.this => self.local.look(inquiry).await,
                _ => Ok(Answer::Inspect(None)),
            },
            query => lead_here(&self.role).await?.answer(query).await,
        }
    }
}
