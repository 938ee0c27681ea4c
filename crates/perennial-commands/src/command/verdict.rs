//! The health verdict as `status` and `raft autopilot state` get and print it.

use std::time::Duration;

use perennial_client::query::{ClusterHealth, Reason};
use perennial_client::{Client, ClusterStatus, DispatcherGateway, Unavailable, health};

use super::survey::{self, Answer};

/// How long [`assess_now`] waits for a leader that a member has named.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Reasons in the one-line summary.
const SUMMARY_REASONS_MAX: usize = 4;

/// The health of the cluster whose endpoints have given these answers; `view` is the best of them.
pub(super) async fn assess(
    client: &Client,
    view: &ClusterStatus,
    answers: &[Answer],
) -> Result<ClusterHealth, Unavailable> {
    match view.leader {
        Some(_) => client.health().await,
        None => Ok(health::without_leader(view, &survey::replies(view, answers).await)),
    }
}

/// The same for commands that have to work without a leader: if it is lost meanwhile, that is the verdict.
pub(super) async fn assess_now(
    client: &Client,
    view: &ClusterStatus,
    answers: &[Answer],
) -> Result<ClusterHealth, Unavailable> {
    match tokio::time::timeout(LEADER_TIMEOUT, assess(client, view, answers)).await {
        Err(_) | Ok(Err(Unavailable::NoLeader { .. } | Unavailable::Unreachable { .. })) => {
            Ok(health::without_leader(view, &survey::replies(view, answers).await))
        }
        Ok(health) => health,
    }
}

/// One line, such as `degraded: jm-1 leads in epoch 4; jm-3 is unreachable`.
pub(super) fn summary(health: &ClusterHealth) -> String {
    let leader = health.leader.and_then(|leader| health.member(leader));
    let mut parts: Vec<String> =
        leader.iter().map(|leader| format!("{} leads (leader epoch {})", leader.name, health.epoch)).collect();
    parts.extend(health.reasons.iter().take(SUMMARY_REASONS_MAX).map(Reason::to_string));
    if let more @ 1.. = health.reasons.len().saturating_sub(SUMMARY_REASONS_MAX) {
        parts.push(format!("and {more} more"));
    }
    format!("{}: {}", health.verdict().as_str(), parts.join("; "))
}

/// Two lines for each reason: what is wrong, and what to do.
pub(super) fn details(health: &ClusterHealth) -> String {
    let lines = |reason: &Reason| {
        let colon = if reason.detail.is_empty() { "" } else { ": " };
        format!("\n  {reason}{colon}{}\n    {}", reason.detail, reason.next_step)
    };
    health.reasons.iter().map(lines).collect()
}

/// A member's round trip for a table.
pub(super) fn round_trip(us: Option<u64>) -> String {
    us.map_or_else(|| "-".to_owned(), |us| format!("{:.1} ms", us as f64 / 1e3))
}

#[cfg(test)]
mod tests {
    use perennial_client::query::{MemberHealth, ReasonKind};
    use perennial_types::{JobManagerId, LeaderEpoch};

    use super::*;

    #[test]
    fn the_summary_names_the_leader_and_the_worst_reasons() {
        let mut leader = MemberHealth::default();
        (leader.id, leader.name) = (4, "east".to_owned());
        let health = |reasons| ClusterHealth::new(Some(JobManagerId(4)), LeaderEpoch(7), vec![leader.clone()], reasons);
        assert_eq!(summary(&health(Vec::new())), "healthy: east leads (leader epoch 7)");

        let dead = Reason::new(ReasonKind::MemberUnreachable, "west", "is unreachable");
        let dead = dead.detail("connection refused").next_step("Start it.");
        assert_eq!(details(&health(vec![dead.clone()])), "\n  west is unreachable: connection refused\n    Start it.");

        let mut reasons = vec![Reason::new(ReasonKind::Maintenance, "a", "b"); 5];
        reasons.push(dead);
        let expected = "degraded: east leads (leader epoch 7); west is unreachable; a b; a b; a b; and 2 more";
        assert_eq!(summary(&health(reasons)), expected);
    }
}
