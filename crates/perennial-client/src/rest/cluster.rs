//! The cluster as a whole, and its group of JobManagers.

use perennial_base::version;
use perennial_rpc::dispatcher::query::Outages;
use perennial_rpc::dispatcher::{ClusterStatus, JobSummary, LeadershipSummary, MemberSummary, TaskManagerSummary};
use perennial_rpc::group::{GroupMember, LeaderTransfer};
use perennial_types::{ClusterId, JobManagerId, JobStatus, LeaderEpoch, TakeOver, TaskManagerId};
use serde::Serialize;

/// Flink's `ClusterOverviewWithVersion`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Overview {
    taskmanagers: usize,
    slots_total: u32,
    slots_available: u32,
    taskmanagers_blocked: usize,
    slots_free_and_blocked: u32,
    jobs_running: usize,
    jobs_finished: usize,
    jobs_cancelled: usize,
    jobs_failed: usize,
    flink_version: &'static str,
    flink_commit: &'static str,
}

impl Overview {
    /// Of a cluster with these jobs and TaskManagers.
    pub fn new(jobs: &[JobSummary], taskmanagers: &[TaskManagerSummary]) -> Self {
        let in_state = |wanted: JobStatus| jobs.iter().filter(|job| job.status == wanted).count();
        Self {
            taskmanagers: taskmanagers.len(),
            slots_total: taskmanagers.iter().map(|taskmanager| taskmanager.slots).sum(),
            slots_available: taskmanagers.iter().map(|taskmanager| taskmanager.free_slots).sum(),
            taskmanagers_blocked: taskmanagers.iter().filter(|taskmanager| taskmanager.slots == 0).count(),
            slots_free_and_blocked: 0,
            // In Flink everything that has not ended counts as running.
            jobs_running: jobs.iter().filter(|job| !job.status.is_globally_terminal()).count(),
            jobs_finished: in_state(JobStatus::Finished),
            jobs_cancelled: in_state(JobStatus::Canceled),
            jobs_failed: in_state(JobStatus::Failed),
            flink_version: version::NUMBER,
            flink_commit: version::commit(),
        }
    }
}

/// The group as one member sees it, and how old its view may be.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Members {
    cluster: Option<ClusterId>,
    from: JobManagerId,
    epoch: LeaderEpoch,
    leader: Option<JobManagerId>,
    applied: u64,
    age_ms: Option<u64>,
    members: Vec<Member>,
}

impl From<&ClusterStatus> for Members {
    fn from(status: &ClusterStatus) -> Self {
        let ClusterStatus { cluster, from, epoch, leader, applied, age_ms, .. } = *status;
        Self { cluster, from, epoch, leader, applied, age_ms, members: Member::all(status) }
    }
}

/// A member of the group.
#[derive(Debug, Serialize)]
pub struct Member {
    id: JobManagerId,
    name: String,
    address: String,
    voter: bool,
    leader: bool,
    lag: Option<u64>,
}

impl Member {
    /// Every member, as one of them sees it.
    pub fn all(status: &ClusterStatus) -> Vec<Self> {
        let member = |MemberSummary { id, name, address, voter, lag }| {
            let leader = status.leader == Some(id);
            Self { id, name, address, voter, leader, lag }
        };
        status.members.iter().cloned().map(member).collect()
    }
}

/// A leadership that was handed over.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Transfer {
    from: Side,
    to: Side,
    old_epoch: LeaderEpoch,
    new_epoch: LeaderEpoch,
    gap_ms: u64,
}

/// A member that led or leads.
#[derive(Debug, Serialize)]
struct Side {
    id: JobManagerId,
    name: String,
    address: String,
}

impl From<LeaderTransfer> for Transfer {
    fn from(LeaderTransfer { from, to, old_epoch, new_epoch, gap_ms }: LeaderTransfer) -> Self {
        let side = |GroupMember { id, name, address, .. }| Side { id, name, address };
        Self { from: side(from), to: side(to), old_epoch, new_epoch, gap_ms }
    }
}

/// A leadership. How it began is left out if that is not recorded.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Leadership {
    epoch: LeaderEpoch,
    leader: JobManagerId,
    start_time: u64,
    #[serde(flatten)]
    beginning: Option<Beginning>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    quorum_losses: Vec<LostQuorum>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost_taskmanagers: Vec<LostTaskManager>,
}

/// A period without a quorum, right before a leadership or during it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct LostQuorum {
    start_time: u64,
    end_time: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct LostTaskManager {
    id: TaskManagerId,
    time: u64,
    reason: String,
    return_time: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Beginning {
    cause: &'static str,
    lost_contact_time: u64,
    /// Milliseconds since contact with the leader before was lost; `null` when a phase was not reached.
    #[serde(serialize_with = "super::fields")]
    phases_ms: [(&'static str, Option<f64>); 5],
    taskmanagers: u32,
    jobs_adopted: u32,
    jobs_restarted: u32,
}

impl Leadership {
    /// A leadership with the outages that it has recorded.
    pub fn new(&LeadershipSummary { epoch, leader, at_ms, take_over }: &LeadershipSummary, outages: &Outages) -> Self {
        let quorum_losses = outages.quorum_losses.iter().filter(|loss| loss.epoch == epoch);
        let quorum_losses = quorum_losses.map(|loss| LostQuorum { start_time: loss.start_ms, end_time: loss.end_ms });
        let lost = outages.taskmanager_losses.iter().filter(|loss| loss.epoch == epoch).map(|loss| LostTaskManager {
            id: loss.taskmanager.clone(),
            time: loss.at_ms,
            reason: loss.reason.clone(),
            return_time: loss.returned_ms,
        });
        Self {
            epoch,
            leader,
            start_time: at_ms,
            beginning: take_over.map(Beginning::from),
            quorum_losses: quorum_losses.collect(),
            lost_taskmanagers: lost.collect(),
        }
    }
}

impl From<TakeOver> for Beginning {
    fn from(take_over: TakeOver) -> Self {
        let phases_ms = take_over.phases().map(|(name, us)| (name, us.map(|us| us as f64 / 1e3)));
        let TakeOver { cause, lost_ms: lost_contact_time, taskmanagers, jobs_adopted, jobs_restarted, .. } = take_over;
        let cause = cause.as_str();
        Self { cause, lost_contact_time, phases_ms, taskmanagers, jobs_adopted, jobs_restarted }
    }
}
