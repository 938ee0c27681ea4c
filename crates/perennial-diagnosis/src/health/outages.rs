//! Warnings about recent outages. They leave the verdict alone, because scripts wait for it once the jobs have recovered.

use std::collections::BTreeSet;

use perennial_rpc::dispatcher::JobSummary;
use perennial_rpc::dispatcher::query::{ClusterHealth, Outages, QuorumLoss, Reason, ReasonKind, TaskManagerLoss};
use perennial_types::WaitCause;

use crate::span;

/// How long an outage is mentioned.
const MENTIONED_MS: u64 = 600_000;

/// A shorter loss of the quorum is only in the history.
const QUORUM_LOSS_MIN_MS: u64 = 1000;

/// Losses of the quorum that are mentioned.
const QUORUM_LOSSES_MAX: usize = 3;

/// Adds the recent outages, newest first.
pub fn with_outages(health: ClusterHealth, outages: &Outages, jobs: &[JobSummary], now_ms: u64) -> ClusterHealth {
    let ClusterHealth { leader, epoch, members, mut reasons, .. } = health;
    let is_recent = |at_ms: u64| now_ms.saturating_sub(at_ms) < MENTIONED_MS;
    let losses = outages.quorum_losses.iter().rev();
    let losses = losses.filter(|loss| is_recent(loss.end_ms) && loss.duration_ms() >= QUORUM_LOSS_MIN_MS);
    reasons.extend(losses.take(QUORUM_LOSSES_MAX).map(quorum_lost));

    // A loss explains a job's wait for slots for as long as that wait lasts.
    let blocks_job = |loss: &TaskManagerLoss| {
        let waits = |job: &JobSummary| job.wait_cause == Some(WaitCause::Slots) && job.start_ms <= loss.at_ms;
        loss.returned_ms.is_none()
            && jobs.iter().any(|job| waits(job) && job.modified_ms.abs_diff(loss.at_ms) < MENTIONED_MS)
    };
    let mut seen = BTreeSet::new();
    let newest = outages.taskmanager_losses.iter().rev().filter(|loss| seen.insert(&loss.taskmanager));
    reasons.extend(newest.filter(|loss| is_recent(loss.at_ms) || blocks_job(loss)).map(taskmanager_lost));
    ClusterHealth::new(leader, epoch, members, reasons)
}

fn quorum_lost(loss: &QuorumLoss) -> Reason {
    Reason::new(
        ReasonKind::QuorumLost,
        "",
        format!("there was no leader with a quorum for {}", span(loss.duration_ms())),
    )
    .detail(format!("from {} until {}", time(loss.start_ms), time(loss.end_ms)))
    .next_step("Find the cause in the logs of the JobManagers. `perennial raft history` lists earlier outages.")
}

fn taskmanager_lost(loss: &TaskManagerLoss) -> Reason {
    let TaskManagerLoss { taskmanager, at_ms, reason, returned_ms, .. } = loss;
    let lost = Reason::new(ReasonKind::TaskmanagerLost, &taskmanager.0, format!("was lost at {}", time(*at_ms)));
    match returned_ms {
        Some(returned_ms) => lost
            .detail(format!("{reason}; it registered again at {}", time(*returned_ms)))
            .next_step(format!("Find the cause in its log: `perennial tm logs {taskmanager}`.")),
        None => lost.detail(reason).next_step("Check the TaskManager's machine, network and log, and start it again."),
    }
}

fn time(ms: u64) -> String {
    format!("{} UTC", perennial_types::utc(ms as i64))
}

#[cfg(test)]
mod tests {
    use perennial_rpc::dispatcher::query::Verdict;
    use perennial_types::{LeaderEpoch, TaskManagerId};

    use super::*;
    use crate::tests::Job;

    #[test]
    fn an_outage_is_a_warning_for_ten_minutes_or_while_a_job_lacks_its_slots() {
        let (epoch, taskmanager, reason) = (LeaderEpoch(2), TaskManagerId("tm-2".to_owned()), "silent".to_owned());
        let outages = Outages {
            quorum_losses: vec![QuorumLoss { epoch, start_ms: 1000, end_ms: 50_000 }],
            taskmanager_losses: vec![TaskManagerLoss { taskmanager, epoch, at_ms: 61_000, reason, returned_ms: None }],
        };
        let warnings = |wait_cause, now_ms| {
            let job = JobSummary { wait_cause, start_ms: 0, modified_ms: 62_000, ..Job::new().summary };
            let health =
                with_outages(ClusterHealth::new(None, epoch, Vec::new(), Vec::new()), &outages, &[job], now_ms);
            assert_eq!(health.verdict(), Verdict::Healthy);
            health.reasons.iter().map(Reason::to_string).collect::<Vec<_>>()
        };
        let lost = "tm-2 was lost at 1970-01-01 00:01:01 UTC";
        assert_eq!(warnings(None, 70_000), ["there was no leader with a quorum for 49 s", lost]);
        assert!(warnings(None, 700_000).is_empty());
        assert_eq!(warnings(Some(WaitCause::Slots), 700_000), [lost]);
    }
}
