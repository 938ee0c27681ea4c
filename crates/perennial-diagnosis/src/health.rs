//! The health verdict of a cluster: one function behind `perennial status`, `raft autopilot state`, the web UI and the metrics.
//!
//! States that end by themselves within seconds, such as a deployment or a single restart, give no reason: scripts wait for the
//! verdict and alerts fire on it.

mod automation;
mod barrier;
mod jobs;
mod members;
mod outages;
mod storage;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_rpc::dispatcher::query::{ClusterHealth, Reason, ReasonKind, StoredFiles};
use perennial_rpc::dispatcher::{ClusterStatus, JobSummary, TaskManagerSummary};
use perennial_types::JobManagerId;

use crate::{Symptoms, first_line, span};

pub use self::automation::{Automation, Backups, with_automation, with_drill};
pub use self::outages::with_outages;
pub use self::storage::with_storage;

/// A member's own view of the group, or why it has not answered.
pub type Reply = Result<ClusterStatus, String>;

/// What the verdict is derived from.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The group, as the leader sees it or else the member that knows most.
    pub cluster: &'a ClusterStatus,
    /// The reply of each member. A member without one counts as unreachable.
    pub replies: &'a BTreeMap<JobManagerId, Reply>,
    /// `None` if no leader has answered.
    pub leader: Option<LeaderFacts<'a>>,
    /// Now, in milliseconds of the Unix epoch.
    pub now_ms: u64,
}

/// What only the leader knows.
#[derive(Debug, Clone, Copy)]
pub struct LeaderFacts<'a> {
    /// The round trip from the leader to each member, where it is measured.
    pub round_trips: &'a BTreeMap<JobManagerId, Duration>,
    /// A round trip of at least this is close to the longest that the group tolerates.
    pub round_trip_warning: Duration,
    /// For how long each member that lacks log entries has acknowledged none, and the leader has committed none of its own.
    pub stalls: &'a BTreeMap<JobManagerId, Duration>,
    /// For each member that is behind, at least how long the leader has had a log entry that it lacks.
    pub delays: &'a BTreeMap<JobManagerId, Duration>,
    /// Registered TaskManagers.
    pub taskmanagers: &'a [TaskManagerSummary],
    /// `heartbeat.timeout`.
    pub heartbeat_timeout: Duration,
    /// All jobs, ended ones included.
    pub jobs: &'a [JobSummary],
    /// The jobs that have not ended.
    pub running: &'a [Symptoms<'a>],
    /// The last count of the blob store; `None` before the first one.
    pub stored: Option<&'a StoredFiles>,
}

/// Decides whether a cluster is healthy, degraded or unavailable, and why.
pub fn health(facts: &Facts<'_>) -> ClusterHealth {
    let (members, of_members) = members::judge(facts);
    let mut reasons = Vec::new();
    let no_leader = members::no_leader(facts);
    let leader = facts.cluster.leader.filter(|_| no_leader.is_none());
    reasons.extend(no_leader);
    reasons.extend(of_members);
    if let Some(known) = facts.leader.as_ref().filter(|_| leader.is_some()) {
        reasons.extend(members::stalled_log(facts));
        reasons.extend(files(known.stored, facts));
        reasons.extend(taskmanagers(known));
        reasons.extend(known.running.iter().filter_map(jobs::stalled));
        reasons.extend(known.running.iter().filter_map(jobs::dropping));
        reasons.extend(known.running.iter().filter_map(jobs::unprotected));
        reasons.extend(known.jobs.iter().filter_map(|job| jobs::failed(job, facts.now_ms)));
    }
    ClusterHealth::new(leader, facts.cluster.epoch, members, reasons)
}

/// Adjusts the verdict for a cluster whose leader provisions TaskManagers. Unless there is a `failure`, it needs none to accept a job.
pub fn with_provisioning(health: ClusterHealth, failure: Option<&str>) -> ClusterHealth {
    let ClusterHealth { leader, epoch, members, mut reasons, .. } = health;
    let without_taskmanager = reasons.extract_if(.., |reason| reason.kind == ReasonKind::NoTaskmanager).next();
    if let Some(failure) = failure {
        reasons.extend(
            without_taskmanager
                .map(|reason| reason.next_step("Fix the error that prevents the provisioning of TaskManagers.")),
        );
        let reason = Reason::new(ReasonKind::Provisioning, "", "provisioning of TaskManagers fails").detail(failure);
        reasons.push(reason.next_step(
            "Fix the cause. The leading JobManager retries provisioning every few \
            seconds.",
        ));
    }
    ClusterHealth::new(leader, epoch, members, reasons)
}

/// Adds the deployments that have been between two jobs for too long. `rollouts` has the name and the latest job of each deployment
/// that is replacing its job.
pub fn with_rollouts(health: ClusterHealth, rollouts: &[(&str, &JobSummary)], now_ms: u64) -> ClusterHealth {
    let ClusterHealth { leader, epoch, members, mut reasons, .. } = health;
    reasons.extend(rollouts.iter().filter_map(|(deployment, job)| jobs::not_replaced(deployment, job, now_ms)));
    ClusterHealth::new(leader, epoch, members, reasons)
}

/// Adds the changes that wait for a takeover: the name of each deployment, and what it waits for.
pub fn with_blocked_rollouts(health: ClusterHealth, blocked: &[(String, String)]) -> ClusterHealth {
    let ClusterHealth { leader, epoch, members, mut reasons, .. } = health;
    reasons.extend(blocked.iter().map(|(name, obstacle)| {
        let reason = Reason::new(ReasonKind::Deployment, &format!("deployment {name}"), "cannot complete its rollout");
        reason.detail(format!("it waits for {obstacle}")).next_step(
            "This cluster was restored from another cluster's backup. If that other cluster is lost, run \
             `perennial backup take-over` so that this cluster takes over its jobs.",
        )
    }));
    ClusterHealth::new(leader, epoch, members, reasons)
}

/// Adds the artifacts that are on no majority of the voters, as after a member was replaced. `replicas` has the number of each.
pub fn with_artifacts(health: ClusterHealth, replicas: &[usize]) -> ClusterHealth {
    let ClusterHealth { leader, epoch, members, mut reasons, .. } = health;
    // Without a known replica there is nothing to wait for. A restore also leaves the holders unknown at first.
    if replicas.iter().any(|replicas| *replicas > 0) {
        let reason = Reason::new(
            ReasonKind::FilesUnderReplicated,
            "",
            "an artifact (a job's executable) has too few \
            replicas",
        );
        reasons.push(reason.next_step(AWAIT_REPLICATION));
    }
    ClusterHealth::new(leader, epoch, members, reasons)
}

const AWAIT_REPLICATION: &str = "Do not stop another JobManager until the leader has replicated the files. \
    `perennial status --wait-healthy 10min` waits until they are replicated.";

/// Files are counted only once a checkpoint refers to them, so an upload in progress is never under-replicated.
fn files(stored: Option<&StoredFiles>, facts: &Facts<'_>) -> Vec<Reason> {
    let not_counted = |detail: String| {
        let next = "The leader checks the replicas every few seconds. If this persists, read its log: `perennial log tail NAME`.";
        Reason::new(ReasonKind::FilesNotCounted, "", "the replicas of the checkpoint files are not counted yet")
            .detail(detail)
            .next_step(next)
    };
    let Some(stored) = stored else { return vec![not_counted(String::new())] };
    let short = stored.short.keys().zip(stored.warnings()).map(|(copies, text)| {
        let (kind, next) = match copies {
            0 => (
                ReasonKind::FilesLost,
                "Start the JobManagers that are down, with their disks. If none is down, the files are lost: take a \
                 new savepoint of each job, and delete the damaged savepoints with `perennial savepoint -d PATH`.",
            ),
            _ => (ReasonKind::FilesUnderReplicated, AWAIT_REPLICATION),
        };
        Reason::new(kind, "", format!("checkpoints: {text}")).next_step(next)
    });
    let short: Vec<Reason> = short.collect();
    if !short.is_empty() || stored.needed == 0 {
        return short;
    }
    // A count from before a member was replaced includes the replicas on the lost disk.
    let is_counted = |id| stored.members.iter().any(|counted| counted.id == id);
    let answers = |id| matches!(facts.replies.get(&id), Some(Ok(_)));
    let missed = facts.cluster.members.iter().find(|member| answers(member.id) && !is_counted(member.id));
    missed
        .map(|member| {
            not_counted(format!(
                "the leader has not yet checked which checkpoint files JobManager {} stores",
                member.name
            ))
        })
        .into_iter()
        .collect()
}

fn taskmanagers(known: &LeaderFacts<'_>) -> Vec<Reason> {
    if known.taskmanagers.is_empty() {
        let reason = Reason::new(ReasonKind::NoTaskmanager, "", "no TaskManager is registered");
        return vec![reason.next_step("Start a TaskManager: `perennial taskmanager`.")];
    }
    let reason = |taskmanager: &TaskManagerSummary| {
        let TaskManagerSummary { id, unfit, heartbeat_age_ms, .. } = taskmanager;
        if let Some(problem) = unfit {
            let reason = Reason::new(ReasonKind::TaskmanagerUnfit, &id.0, "cannot start executors (job processes)");
            let next = format!(
                "See `perennial tm get {id}` for details. Once the cause is fixed, the TaskManager offers its slots \
                 again."
            );
            return Some(reason.detail(first_line(problem)).next_step(next));
        }
        let is_late = Duration::from_millis(*heartbeat_age_ms) > known.heartbeat_timeout / 2;
        is_late.then(|| {
            Reason::new(ReasonKind::TaskmanagerSilent, &id.0, "has missed heartbeats")
                .detail(format!("the last one arrived {} ago", span(*heartbeat_age_ms)))
                .next_step("Check the TaskManager's machine and network. After `heartbeat.timeout`, its tasks restart elsewhere.")
        })
    };
    known.taskmanagers.iter().filter_map(reason).collect()
}
