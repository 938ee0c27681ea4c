//! What a member knows by itself, with or without a leader.

use std::time::{Duration, Instant};

use perennial_blobs::Repair;
use perennial_meta::{LeadershipRecord, MetaStore, RaftRole};
use perennial_rpc::dispatcher::query::LeaderChange;
use perennial_rpc::dispatcher::{
    Answer, ClusterStatus, JobDetails, JobSummary, LeadershipSummary, MemberRole, MemberStatus, MemberSummary, Query,
    Stale, StateAge, Unavailable, query,
};
use perennial_rpc::group::Node;
use perennial_rpc::taskmanager::{Finding, Inquiry, look};
use perennial_rpc::transport;
use perennial_types::{JobId, JobManagerId};
use tokio::sync::watch;

use super::answers::{recorded_details, recorded_summary};
use crate::artifacts::ArtifactHandle;
use crate::backup::ScheduleStatus;
use crate::error::unreadable;
use crate::health::Peers;
use crate::outages::QUORUM_LOSS_MIN;
use crate::outages::contacts::Contacts;
use crate::room::Room;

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
    pub(crate) artifacts: ArtifactHandle,
    pub(crate) artifact_bytes_max: u64,
    pub(crate) repair: Repair,
    pub(crate) peers: Peers,
    pub(crate) backups: watch::Receiver<ScheduleStatus>,
    pub(crate) contacts: Contacts,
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
        // A recent contact of an earlier process would make this one count as healthy before it has heard a leader.
        let before_restart = || self.contacts.age().filter(|age| *age > QUORUM_LOSS_MIN);
        Ok(ClusterStatus {
            cluster: self.meta.cluster(),
            from: self.this,
            epoch: view.epoch,
            leader: leader.map(|leader| leader.id),
            applied: self.meta.state().applied(),
            members: members.collect(),
            own: self.own_status(),
            age_ms: self.age().age_ms.or_else(|| Some(before_restart()?.as_millis() as u64)),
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

    pub(super) fn applied_job(&self, job: JobId) -> Result<Stale<Option<JobDetails>>, Unavailable> {
        let age = self.age();
        Ok(Stale { value: recorded_details(&self.meta.state(), job).map_err(unreadable)?, age })
    }

    /// Answers a query whose responder is any member.
    pub(super) async fn answer(&self, query: Query) -> Result<Answer, Unavailable> {
        Ok(match query {
            Query::AppliedJobs(_) => Answer::AppliedJobs(self.applied_jobs()?),
            Query::AppliedJob(query::AppliedJob(job)) => Answer::AppliedJob(self.applied_job(job)?),
            Query::Cluster(_) => Answer::Cluster(self.cluster_status()?),
            Query::Leaderships(_) => Answer::Leaderships(self.leaderships()?),
            Query::Leaders(query::Leaders(job)) => Answer::Leaders(self.leaders(job)?),
            Query::Inspect(query::Inspect(Node::JobManager(who), inquiry)) => {
                Answer::Inspect(self.inspect(&who, inquiry).await?)
            }
            _ => {
                return Err(Unavailable::NoLeader {
                    reason: "only the leading JobManager can answer this request".to_owned(),
                });
            }
        })
    }

    /// Inspects this process, which reads files; `None` if `who` is another member.
    async fn inspect(&self, who: &str, inquiry: Inquiry) -> Result<Option<Finding>, Unavailable> {
        if self.meta.member(who).is_none_or(|member| member.id != self.this) {
            return Ok(None);
        }
        let finding = perennial_base::spawn_blocking(move || look(&inquiry)).await;
        finding.map(Some).map_err(|error| Unavailable::Store { reason: error.to_string() })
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
