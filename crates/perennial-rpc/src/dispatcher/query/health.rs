//! The health of a cluster. The rules that decide it are in the crate `perennial-diagnosis`.

use std::fmt;

use perennial_types::{CheckpointCause, JobId, JobManagerId, LeaderEpoch, WaitCause};
use serde::{Deserialize, Serialize};

/// The health of a cluster, with the reasons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ClusterHealth {
    /// The leader, if there is one.
    pub leader: Option<JobManagerId>,
    /// The newest epoch.
    pub epoch: LeaderEpoch,
    /// Every member of the JobManager group.
    pub members: Vec<MemberHealth>,
    /// The most severe first.
    pub reasons: Vec<Reason>,
    /// What automation is asked for, beside what it has reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub setpoints: Vec<Setpoint>,
}

/// A value that the leader controls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Setpoint {
    /// What is counted: `running-jobs` or `parallelism` of a deployment, `taskmanagers`, or `backup-age-seconds`.
    pub kind: String,
    /// The name of the deployment; empty for a value of the whole cluster.
    pub subject: String,
    /// The target. For the age of a backup, it is the interval.
    pub desired: u64,
    /// The value now, if there is one.
    pub actual: Option<u64>,
}

impl Setpoint {
    /// A setpoint with these fields.
    pub fn new(kind: &str, subject: &str, desired: u64, actual: Option<u64>) -> Self {
        Self { kind: kind.to_owned(), subject: subject.to_owned(), desired, actual }
    }
}

/// Whether a cluster does its work. Ordered from good to bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Verdict {
    /// Nothing is wrong. There may be warnings.
    Healthy,
    /// It can run jobs, but it tolerates fewer failures than it should, or a job makes no progress.
    Degraded,
    /// It cannot start or recover a job: there is no leader, or no TaskManager.
    Unavailable,
}

/// The health of one JobManager.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct MemberHealth {
    /// Its number.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its RPC address.
    pub address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Milliseconds since it last heard from a leader.
    pub last_contact_ms: Option<u64>,
    /// Log entries that it lacks.
    pub lag: Option<u64>,
    /// The round trip between the leader and this member, in microseconds.
    pub round_trip_us: Option<u64>,
    /// What is wrong with it; `None` if it is healthy.
    pub fault: Option<String>,
}

/// One problem or warning. `subject` and `problem` together are a sentence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Reason {
    /// The rule that found it.
    pub kind: ReasonKind,
    /// The verdict that this reason alone gives: `Healthy` for a warning.
    pub verdict: Verdict,
    /// The name of the JobManager, TaskManager or job; empty if the reason is about the whole cluster.
    pub subject: String,
    /// The job, if the subject is one.
    pub job: Option<JobId>,
    /// What is wrong, in a few words.
    pub problem: String,
    /// The error or the measurement; may be empty.
    pub detail: String,
    /// What to do next.
    pub next_step: String,
    /// What the job waits for, if it is down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_cause: Option<WaitCause>,
    /// Why the job's checkpoints fail or are late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_cause: Option<CheckpointCause>,
}

/// The rules of the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ReasonKind {
    /// No member leads with a quorum.
    NoLeader,
    /// No TaskManager is registered.
    NoTaskmanager,
    /// A JobManager does not answer.
    MemberUnreachable,
    /// A JobManager answers, but does not keep up with the leader.
    MemberBehind,
    /// No JobManager that answers has these files.
    FilesLost,
    /// Files have too few replicas.
    FilesUnderReplicated,
    /// The replicas have not been counted on all current members.
    FilesNotCounted,
    /// A TaskManager cannot start executors.
    TaskmanagerUnfit,
    /// Tasks of a job have not run for a while.
    JobDown,
    /// A job fails again and again.
    JobRestarting,
    /// A task does not return from the job's code.
    JobHung,
    /// The checkpoints of a job fail or do not complete.
    Checkpoints,
    /// The round trip to a JobManager is too long for the election timeout.
    LongRoundTrip,
    /// A JobManager is in maintenance.
    Maintenance,
    /// The certificate of a JobManager expires soon.
    Certificate,
    /// A TaskManager has missed heartbeats.
    TaskmanagerSilent,
    /// A job has failed recently.
    JobFailed,
    /// The leader cannot start or release TaskManagers.
    Provisioning,
    /// The leader commits no log entries.
    LogStalled,
    /// A deployment that should run has no job.
    Deployment,
    /// Scheduled backups fail or do not complete.
    Backup,
    /// The cluster is a restore drill.
    Drill,
    /// A job with keyed state takes no checkpoints.
    NoCheckpoints,
    /// Other TaskManagers cannot connect to a TaskManager.
    TaskmanagerUnreachable,
    /// A deployment without a running job owns a replication slot.
    ReplicationSlot,
    /// A TaskManager was lost recently.
    TaskmanagerLost,
    /// No member led with a quorum for a while, and that has ended recently.
    QuorumLost,
    /// A job drops a large share of its recent input.
    DroppedRecords,
    /// A rule of a later release.
    #[serde(other)]
    Other,
}

impl ReasonKind {
    /// Every rule, with its name and the verdict that it gives.
    pub fn rules() -> impl Iterator<Item = (Self, &'static str, Verdict)> {
        [
            (Self::NoLeader, "no-leader", Verdict::Unavailable),
            (Self::NoTaskmanager, "no-taskmanager", Verdict::Unavailable),
            (Self::LogStalled, "log-stalled", Verdict::Unavailable),
            (Self::MemberUnreachable, "member-unreachable", Verdict::Degraded),
            (Self::MemberBehind, "member-behind", Verdict::Degraded),
            (Self::FilesLost, "files-lost", Verdict::Degraded),
            (Self::FilesUnderReplicated, "files-under-replicated", Verdict::Degraded),
            (Self::FilesNotCounted, "files-not-counted", Verdict::Degraded),
            (Self::TaskmanagerUnfit, "taskmanager-unfit", Verdict::Degraded),
            (Self::Provisioning, "provisioning", Verdict::Degraded),
            (Self::JobDown, "job-down", Verdict::Degraded),
            (Self::JobRestarting, "job-restarting", Verdict::Degraded),
            (Self::JobHung, "job-hung", Verdict::Degraded),
            (Self::Checkpoints, "checkpoints", Verdict::Degraded),
            (Self::DroppedRecords, "dropped-records", Verdict::Degraded),
            (Self::LongRoundTrip, "long-round-trip", Verdict::Healthy),
            (Self::Maintenance, "maintenance", Verdict::Healthy),
            (Self::Certificate, "certificate", Verdict::Healthy),
            (Self::TaskmanagerSilent, "taskmanager-silent", Verdict::Healthy),
            (Self::TaskmanagerLost, "taskmanager-lost", Verdict::Healthy),
            (Self::QuorumLost, "quorum-lost", Verdict::Healthy),
            (Self::JobFailed, "job-failed", Verdict::Healthy),
            (Self::Deployment, "deployment", Verdict::Degraded),
            (Self::Backup, "backup", Verdict::Degraded),
            (Self::Drill, "drill", Verdict::Healthy),
            (Self::NoCheckpoints, "no-checkpoints", Verdict::Healthy),
            (Self::TaskmanagerUnreachable, "taskmanager-unreachable", Verdict::Degraded),
            (Self::ReplicationSlot, "replication-slot", Verdict::Healthy),
        ]
        .into_iter()
    }

    /// Whether it is about the files that the JobManagers store.
    pub fn is_about_files(self) -> bool {
        matches!(self, Self::FilesLost | Self::FilesUnderReplicated | Self::FilesNotCounted)
    }

    /// Whether it is about the JobManagers or their files, and so decides whether one of them may be stopped.
    pub fn is_about_group(self) -> bool {
        use ReasonKind::{Certificate, LongRoundTrip, Maintenance, MemberBehind, MemberUnreachable, NoLeader};
        let is_about_members =
            matches!(self, NoLeader | MemberUnreachable | MemberBehind | LongRoundTrip | Maintenance | Certificate);
        is_about_members || self.is_about_files()
    }
}

impl Verdict {
    /// From good to bad.
    pub const ALL: [Self; 3] = [Self::Healthy, Self::Degraded, Self::Unavailable];

    /// Its name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

impl Reason {
    /// A reason without a detail, a job or a next step.
    pub fn new(kind: ReasonKind, subject: &str, problem: impl Into<String>) -> Self {
        let rule = ReasonKind::rules().find(|(known, ..)| *known == kind);
        Self {
            kind,
            verdict: rule.map_or(Verdict::Degraded, |(.., verdict)| verdict),
            subject: subject.to_owned(),
            job: None,
            problem: problem.into(),
            detail: String::new(),
            next_step: String::new(),
            wait_cause: None,
            checkpoint_cause: None,
        }
    }

    /// Adds the error or the measurement.
    pub fn detail(self, detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), ..self }
    }

    /// Adds what to do next.
    pub fn next_step(self, next_step: impl Into<String>) -> Self {
        Self { next_step: next_step.into(), ..self }
    }
}

/// The subject and the problem, such as `jm-3 is unreachable`.
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.subject.as_str(), self.job) {
            ("", _) => f.write_str(&self.problem),
            (name, Some(_)) => write!(f, "job {name} {}", self.problem),
            (name, None) => write!(f, "{name} {}", self.problem),
        }
    }
}

impl ClusterHealth {
    /// Sorts the reasons, the most severe first.
    pub fn new(
        leader: Option<JobManagerId>,
        epoch: LeaderEpoch,
        members: Vec<MemberHealth>,
        mut reasons: Vec<Reason>,
    ) -> Self {
        reasons.sort_by_key(|reason| std::cmp::Reverse(reason.verdict));
        Self { leader, epoch, members, reasons, setpoints: Vec::new() }
    }

    /// The verdict of the most severe reason.
    pub fn verdict(&self) -> Verdict {
        worst(self.reasons.iter())
    }

    /// The verdict without TaskManagers and jobs. A rolling restart of JobManagers waits for this one, because a broken job must
    /// not block it.
    pub fn group_verdict(&self) -> Verdict {
        worst(self.reasons.iter().filter(|reason| reason.kind.is_about_group()))
    }

    /// How many more voters may fail before the group loses its quorum.
    pub fn failure_tolerance(&self) -> usize {
        let voters = self.members.iter().filter(|member| member.voter);
        let (all, healthy) = (voters.clone().count(), voters.filter(|member| member.fault.is_none()).count());
        healthy.saturating_sub(all / 2 + 1)
    }

    /// The member with this number.
    pub fn member(&self, id: JobManagerId) -> Option<&MemberHealth> {
        self.members.iter().find(|member| member.id == id.0)
    }
}

fn worst<'a>(reasons: impl Iterator<Item = &'a Reason>) -> Verdict {
    reasons.map(|reason| reason.verdict).max().unwrap_or(Verdict::Healthy)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn metrics_and_json_have_the_same_names() {
        for (kind, name, verdict) in ReasonKind::rules() {
            assert_eq!(json!([kind, verdict]), json!([name, verdict.as_str()]));
        }
    }

    #[test]
    fn causes_are_codes_that_may_be_absent_or_unknown() {
        let mut reason = json!(Reason::new(ReasonKind::JobDown, "job", "is down"));
        let causes = |reason: &serde_json::Value| {
            let reason = Reason::deserialize(reason).unwrap();
            (reason.wait_cause, reason.checkpoint_cause)
        };
        assert_eq!((reason.get("wait-cause"), reason.get("checkpoint-cause")), (None, None));
        assert_eq!(causes(&reason), (None, None));
        (reason["wait-cause"], reason["checkpoint-cause"]) = (json!("artifact-too-old"), json!("busy-subtask"));
        assert_eq!(causes(&reason), (Some(WaitCause::ArtifactTooOld), Some(CheckpointCause::BusySubtask)));
        (reason["wait-cause"], reason["checkpoint-cause"]) = (json!("added-later"), json!("added-later"));
        assert_eq!(causes(&reason), (Some(WaitCause::Other), Some(CheckpointCause::Other)));
    }

    #[test]
    fn a_reason_of_a_later_release_keeps_its_verdict() {
        let mut reason = json!(Reason::new(ReasonKind::NoLeader, "", "new"));
        reason["kind"] = json!("added-later");
        let reason: Reason = serde_json::from_value(reason).unwrap();
        assert_eq!((reason.kind, reason.verdict), (ReasonKind::Other, Verdict::Unavailable));
    }
}
