//! Rules about automation that does not reach its target: deployments, provisioning and backups.

use std::time::Duration;

use perennial_rpc::dispatcher::query::{ClusterHealth, Reason, ReasonKind, Setpoint};
use perennial_types::deployment::{DeploymentState, DeploymentStatus};
use perennial_types::{JobId, JobStatus};

use crate::{first_line, short_id, span};

/// Consecutive failures after which backups count as failing. A single one may be caused by a failover.
const BACKUP_FAILURES: u32 = 2;

/// A backup is overdue after so many intervals without a success, but not before [`BACKUP_OVERDUE_MIN`].
const BACKUP_OVERDUE_INTERVALS: u32 = 3;

/// A large backup takes this long, however short the interval is.
const BACKUP_OVERDUE_MIN: Duration = Duration::from_secs(3600);

/// What the leader's automation is asked for, and what it has reached.
#[derive(Debug, Clone, Copy, Default)]
pub struct Automation<'a> {
    /// All deployments.
    pub deployments: &'a [DeploymentStatus],
    /// TaskManagers that are requested from the provider, and those that are registered; `None` without a provider.
    pub taskmanagers: Option<(u32, u32)>,
    /// `None` if no backups are scheduled.
    pub backups: Option<Backups<'a>>,
}

/// The state of scheduled backups.
#[derive(Debug, Clone, Copy)]
pub struct Backups<'a> {
    /// `jobmanager.backup.interval`.
    pub interval: Duration,
    /// Age of the newest complete backup, if the leader knows one.
    pub age: Option<Duration>,
    /// For how long this leader has been writing backups.
    pub scheduled_for: Duration,
    /// Failures since the last success.
    pub failures: u32,
    /// The last of their errors.
    pub error: &'a str,
}

/// Adds the desired and actual values, and a reason for each target that is not reached without a user.
pub fn with_automation(health: ClusterHealth, automation: &Automation<'_>) -> ClusterHealth {
    let ClusterHealth { leader, epoch, members, mut reasons, .. } = health;
    let Automation { deployments, taskmanagers, backups } = *automation;
    reasons.retain(|reason| {
        reason.kind != ReasonKind::JobFailed || !deployments.iter().any(|it| is_replaced(it, reason.job))
    });
    reasons.extend(deployments.iter().filter_map(without_job));
    reasons.extend(deployments.iter().flat_map(|deployment| idle_slots(deployment, deployments)));
    reasons.extend(backups.as_ref().and_then(failing_backups));
    let mut health = ClusterHealth::new(leader, epoch, members, reasons);
    health.setpoints.extend(deployments.iter().flat_map(setpoints));
    health.setpoints.extend(
        taskmanagers.map(|(desired, actual)| Setpoint::new("taskmanagers", "", desired.into(), Some(actual.into()))),
    );
    health.setpoints.extend(
        backups
            .map(|it| Setpoint::new("backup-age-seconds", "", it.interval.as_secs(), it.age.map(|age| age.as_secs()))),
    );
    health
}

/// The verdict of a restore drill, in which no job runs. `problems` has the jobs that could not resume, with their names and the reason.
pub fn with_drill(health: ClusterHealth, problems: &[(JobId, &str, String)]) -> ClusterHealth {
    use ReasonKind::{Deployment, JobDown, JobRestarting, NoTaskmanager, ReplicationSlot};
    let ClusterHealth { leader, epoch, members, mut reasons, .. } = health;
    reasons.retain(|reason| {
        !matches!(reason.kind, NoTaskmanager | JobDown | JobRestarting | Deployment | ReplicationSlot)
    });
    reasons.extend(problems.iter().map(|(job, name, problem)| {
        let mut reason = Reason::new(JobDown, name, "is not verified as restorable").detail(problem);
        reason.job = Some(*job);
        reason.next_step(
            "Wait for the test restore to finish. If this problem remains, the job cannot be restored from this \
             backup.",
        )
    }));
    let drill = Reason::new(ReasonKind::Drill, "", "this is a test restore (jobmanager.backup.drill), so no job runs");
    reasons.push(drill.next_step("`perennial list` shows the checkpoint that each job would resume from."));
    ClusterHealth::new(leader, epoch, members, reasons)
}

/// Whether a job belongs to an earlier revision, such as one that was rolled back.
fn is_replaced(deployment: &DeploymentStatus, job: Option<JobId>) -> bool {
    job.is_some() && job != deployment.job && deployment.history.iter().any(|revision| revision.job == job)
}

fn should_run(deployment: &DeploymentStatus) -> bool {
    deployment.revision.is_some() && deployment.state == DeploymentState::Running && !deployment.is_deleting
}

/// A job that has finished, or that a user has ended, is no fault.
fn without_job(deployment: &DeploymentStatus) -> Option<Reason> {
    if !should_run(deployment) || deployment.phase.is_some() {
        return None;
    }
    let last_reason = deployment.history.last().and_then(|revision| revision.reason.as_deref()).map(first_line);
    let detail = match (deployment.job.zip(deployment.job_status), last_reason) {
        (Some((job, JobStatus::Failed)), _) => format!("job {} has failed", short_id(job)),
        (None, reason) => reason.unwrap_or_default(),
        _ => return None,
    };
    let reason = Reason::new(ReasonKind::Deployment, &format!("deployment {}", deployment.name), "has no running job");
    Some(reason.detail(detail).next_step(
        "Fix the cause and run `perennial deploy`, which resumes the job from its \
            latest state.",
    ))
}

/// The slots that no deployment advances. Their metric has ended with the job, just when the log begins to grow.
fn idle_slots(deployment: &DeploymentStatus, all: &[DeploymentStatus]) -> Vec<Reason> {
    let is_active =
        |it: &&DeploymentStatus| it.phase.is_some() || it.job_status.is_some_and(|job| !job.is_globally_terminal());
    let slots = deployment.replication_slots.iter();
    let idle = slots.filter(|slot| !all.iter().filter(is_active).any(|it| slot.is_among(&it.replication_slots)));
    let subject = format!("deployment {}", deployment.name);
    idle.map(|slot| {
        let reason = Reason::new(ReasonKind::ReplicationSlot, &subject, "does not read its replication slot");
        match slot.retained_bytes {
            Some(bytes) => reason
                .detail(format!("the slot {slot} retains {:.1} MB of the database's log", bytes as f64 / 1e6))
                .next_step(format!(
                    "Resume the deployment, or run `perennial deployment delete {} --drop-slots`.",
                    deployment.name
                )),
            None => reason.detail(format!("the slot {slot} retains the database's log")).next_step(format!(
                "Resume the deployment, or delete it and drop the slot. To see the retained bytes, run SELECT \
                 pg_current_wal_lsn() - restart_lsn FROM pg_replication_slots WHERE slot_name = '{}'",
                slot.name
            )),
        }
    })
    .collect()
}

fn setpoints(deployment: &DeploymentStatus) -> Vec<Setpoint> {
    let runs = deployment.job_status == Some(JobStatus::Running);
    let jobs = Setpoint::new("running-jobs", &deployment.name, should_run(deployment).into(), Some(runs.into()));
    let parallelism = deployment.desired_parallelism.filter(|_| should_run(deployment)).map(|desired| {
        Setpoint::new("parallelism", &deployment.name, desired.into(), deployment.parallelism.map(u64::from))
    });
    [jobs].into_iter().chain(parallelism).collect()
}

fn failing_backups(backups: &Backups<'_>) -> Option<Reason> {
    let waited = backups.age.unwrap_or(Duration::MAX).min(backups.scheduled_for);
    let detail = if backups.failures >= BACKUP_FAILURES {
        format!("the last {} backups have failed: {}", backups.failures, backups.error)
    } else if waited >= backups.interval.saturating_mul(BACKUP_OVERDUE_INTERVALS).max(BACKUP_OVERDUE_MIN) {
        format!("no backup has completed for {}", span(waited.as_millis() as u64))
    } else {
        return None;
    };
    let reason = Reason::new(ReasonKind::Backup, "", "scheduled backups fail").detail(detail);
    Some(reason.next_step("Check that `jobmanager.backup.dir` is writable. The leader keeps retrying."))
}

#[cfg(test)]
mod tests {
    use perennial_rpc::dispatcher::query::Verdict;
    use perennial_types::deployment::{DeploymentAction, DeploymentSpec, Revision};
    use perennial_types::{ArtifactDigest, LeaderEpoch, PlanRequest, ReplicationSlot, RequestId};

    use super::*;

    const JOB: JobId = JobId::from_bytes([1; 16]);

    fn health(reasons: Vec<Reason>) -> ClusterHealth {
        ClusterHealth::new(None, LeaderEpoch(1), Vec::new(), reasons)
    }

    fn deployment(job_status: Option<JobStatus>) -> DeploymentStatus {
        let mut status = DeploymentStatus::default();
        (status.name, status.revision) = ("orders".to_owned(), Some(1));
        (status.job, status.job_status) = (job_status.map(|_| JOB), job_status);
        (status.desired_parallelism, status.parallelism) = (Some(2), Some(5));
        status
    }

    fn with_deployment(reasons: Vec<Reason>, status: DeploymentStatus) -> ClusterHealth {
        with_automation(health(reasons), &Automation { deployments: &[status], ..Automation::default() })
    }

    #[test]
    fn a_deployment_without_a_job_degrades_the_cluster_unless_a_user_has_ended_the_job() {
        for (status, verdict, running) in [
            (Some(JobStatus::Running), Verdict::Healthy, 1),
            (Some(JobStatus::Canceled), Verdict::Healthy, 0),
            (Some(JobStatus::Finished), Verdict::Healthy, 0),
            (Some(JobStatus::Failed), Verdict::Degraded, 0),
            (None, Verdict::Degraded, 0),
        ] {
            let health = with_deployment(Vec::new(), deployment(status));
            assert_eq!(health.verdict(), verdict, "{status:?}");
            let expected = [
                Setpoint::new("running-jobs", "orders", 1, Some(running)),
                Setpoint::new("parallelism", "orders", 2, Some(5)),
            ];
            assert_eq!(health.setpoints, expected);
        }
    }

    #[test]
    fn a_slot_is_named_while_its_deployment_has_no_job() {
        for (job, count) in [(Some(JobStatus::Running), 0), (Some(JobStatus::Canceled), 1)] {
            let mut status = deployment(job);
            status.replication_slots.push(ReplicationSlot::new("shop", vec!["db:5432".to_owned()], 3));
            let health = with_deployment(Vec::new(), status);
            assert_eq!((health.verdict(), health.reasons.len()), (Verdict::Healthy, count));
            assert!(health.reasons.iter().all(|reason| reason.detail.contains("`shop` at db:5432")));
        }
    }

    #[test]
    fn the_failed_job_of_a_rolled_back_revision_is_not_mentioned() {
        let [rolled_back, other] = [2, 3].map(|byte| JobId::from_bytes([byte; 16]));
        let mut status = deployment(Some(JobStatus::Running));
        let graph = crate::tests::Job::new().graph;
        let spec = DeploymentSpec::new(ArtifactDigest::from_bytes([1; 32]), PlanRequest::default(), graph);
        let mut revision = Revision::new(2, RequestId::from_bytes([1; 16]), 0, DeploymentAction::Upgrade, &spec);
        revision.job = Some(rolled_back);
        status.history.push(revision);
        let failed = |job| {
            let mut reason = Reason::new(ReasonKind::JobFailed, "orders", "has failed");
            reason.job = Some(job);
            reason
        };
        assert_eq!(with_deployment(vec![failed(rolled_back), failed(other)], status).reasons, [failed(other)]);
    }

    #[test]
    fn backups_that_keep_failing_or_hang_degrade_the_cluster() {
        let minutes = |count: u64| Duration::from_secs(count * 60);
        for (failures, age, scheduled_for, verdict) in [
            (1, Some(61), 600, Verdict::Healthy),
            (2, Some(62), 600, Verdict::Degraded),
            (0, Some(180), 600, Verdict::Degraded),
            (0, Some(6000), 5, Verdict::Healthy),
            (0, None, 179, Verdict::Healthy),
            (0, None, 180, Verdict::Degraded),
        ] {
            let (age, scheduled_for) = (age.map(minutes), minutes(scheduled_for));
            let backups = Some(Backups { interval: minutes(60), age, scheduled_for, failures, error: "disk full" });
            let health = with_automation(health(Vec::new()), &Automation { backups, ..Automation::default() });
            assert_eq!(health.verdict(), verdict, "{backups:?}");
        }
    }

    #[test]
    fn a_drill_is_healthy_if_every_job_could_resume() {
        let idle =
            || health([ReasonKind::NoTaskmanager, ReasonKind::JobDown].map(|kind| Reason::new(kind, "", "")).into());
        assert_eq!(with_drill(idle(), &[]).verdict(), Verdict::Healthy);
        assert_eq!(with_drill(idle(), &[(JOB, "orders", "a file is missing".to_owned())]).verdict(), Verdict::Degraded);
    }
}
