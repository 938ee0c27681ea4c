//! When the leader transfers its leadership to a JobManager that hears more TaskManagers.
//!
//! A silent TaskManager may have failed, or only its link to the leader. Losing it restarts its tasks, and a transfer restarts none.
//! So the leader polls the other voters once a TaskManager is *quiet*: silent for half the heartbeat timeout.

use std::time::Duration;

use perennial_types::JobManagerId;

use super::{FailureDetector, Silences};

/// Time between two transfers by one JobManager, in timeouts. A network that keeps changing must not keep the group electing, but
/// a link that breaks within a round costs a restart.
const ROUND_TIMEOUTS: u32 = 2;

/// Failed transfers that are retried in a round. Without a retry, TaskManagers that the successor hears would be lost.
const RETRIES: u32 = 2;

impl FailureDetector {
    /// Allows several polls between the moment at which a TaskManager is quiet and the one at which it is lost.
    pub fn transfer_poll_interval(&self) -> Duration {
        (self.heartbeat_timeout / 8).clamp(Duration::from_millis(1), Duration::from_secs(1))
    }

    /// The silence of every TaskManager that is registered with this leader, or expected.
    pub fn leader_silences(&self, now: Duration) -> Silences {
        let mut silences = self.silences(|entry| Some(now - entry.monitored_session()?.last_message));
        // After the timeout, jobs continue without the TaskManagers that have not registered.
        if now - self.elected < self.heartbeat_timeout {
            silences.extend(self.expected.iter().map(|id| (id.clone(), now - self.elected)));
        }
        // Heartbeats arrive before the registration, too.
        for (id, heartbeat) in self.heartbeat_silences(now) {
            silences.entry(id).and_modify(|silence| *silence = heartbeat.min(*silence));
        }
        silences
    }

    /// Whether the leader asks the other voters for their [`heartbeat_silences`](Self::heartbeat_silences).
    pub fn should_poll_for_transfer(&self, now: Duration) -> bool {
        let round = self.heartbeat_timeout.saturating_mul(ROUND_TIMEOUTS);
        let is_new_round = self.last_transfer.is_none_or(|at| now - at >= round);
        is_new_round && self.leader_silences(now).values().any(|silence| self.is_quiet(*silence))
    }

    /// The voter that hears most of the leader's TaskManagers, if it hears more than the leader. The choice counts as a transfer.
    pub fn choose_successor(&mut self, now: Duration, others: &[(JobManagerId, Silences)]) -> Option<JobManagerId> {
        let own = self.leader_silences(now);
        let heard_here = own.values().filter(|silence| !self.is_quiet(**silence)).count();
        let heard_by = |theirs: &Silences| {
            let heard = own.iter().filter(|(id, silence)| theirs.get(*id).is_some_and(|at| self.hears(*at, **silence)));
            heard.count()
        };
        let counted = others.iter().map(|(id, theirs)| (heard_by(theirs), *id));
        // The lowest id wins a tie.
        let (most, best) = counted.max_by_key(|(count, id)| (*count, std::cmp::Reverse(*id)))?;
        if most <= heard_here || !self.should_poll_for_transfer(now) {
            return None;
        }
        if self.last_transfer.replace(now).is_some() {
            self.transfer_retries = 0;
        }
        Some(best)
    }

    pub(super) fn allow_transfer_retry(&mut self) {
        if self.transfer_retries < RETRIES {
            (self.last_transfer, self.transfer_retries) = (None, self.transfer_retries + 1);
        }
    }

    fn is_quiet(&self, silence: Duration) -> bool {
        silence >= self.heartbeat_timeout / 2
    }

    /// Whether a peer hears a TaskManager that has been silent there and here for so long. A failed TaskManager falls silent
    /// everywhere at once, so the peer must have heard a clearly later heartbeat.
    fn hears(&self, there: Duration, here: Duration) -> bool {
        !self.is_quiet(there) && (!self.is_quiet(here) || here - there >= self.heartbeat_timeout / 4)
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::TaskManagerId;

    use super::*;
    use crate::failure_detector::Event;

    const TIMEOUT: Duration = Duration::from_millis(8000);

    /// Milliseconds of silence by TaskManager.
    fn silences(of: &[(&str, u64)]) -> Silences {
        of.iter().map(|(id, ms)| (TaskManagerId((*id).to_owned()), Duration::from_millis(*ms))).collect()
    }

    fn answers(of: &[(u64, &[(&str, u64)])]) -> Vec<(JobManagerId, Silences)> {
        of.iter().map(|(id, heard)| (JobManagerId(*id), silences(heard))).collect()
    }

    /// Puts sessions with these silences into the table, and returns the time at which they hold.
    fn with_silences(detector: &mut FailureDetector, now_s: u64, own: &[(&str, u64)]) -> Duration {
        let now = Duration::from_secs(10 + now_s);
        for (taskmanager, silence) in silences(own) {
            detector.apply(now - silence, Event::Registered { taskmanager, session: 1 });
        }
        now
    }

    /// Whether the leader polls and whom it chooses, if member 2 hears the TaskManager that is quiet here.
    fn decide(detector: &mut FailureDetector, now_s: u64) -> (bool, Option<JobManagerId>) {
        let now = with_silences(detector, now_s, &[("a", 4000)]);
        (detector.should_poll_for_transfer(now), detector.choose_successor(now, &answers(&[(2, &[("a", 0)])])))
    }

    fn check(own: &[(&str, u64)], others: &[(u64, &[(&str, u64)])], expected: Option<u64>) {
        let mut detector = FailureDetector::new(TIMEOUT, None);
        let now = with_silences(&mut detector, 0, own);
        let decided = detector.choose_successor(now, &answers(others));
        assert_eq!(decided, expected.map(JobManagerId), "{own:?}; {others:?}");
    }

    #[test]
    fn the_leader_asks_when_a_taskmanager_was_silent_for_half_the_timeout() {
        for (own, expected) in [
            (&[][..], false),
            (&[("a", 0), ("b", 3999)], false),
            (&[("a", 0), ("b", 4000)], true),
            (&[("a", 9000)], true),
        ] {
            let mut detector = FailureDetector::new(TIMEOUT, None);
            let now = with_silences(&mut detector, 0, own);
            assert_eq!(detector.should_poll_for_transfer(now), expected, "{own:?}");
        }
    }

    #[test]
    fn who_hears_more_taskmanagers_than_the_leader_is_to_lead() {
        const BOTH: &[(&str, u64)] = &[("a", 500), ("b", 900)];
        const ONE: &[(&str, u64)] = &[("a", 500)];
        // The leader is cut from all of them, or from one.
        check(&[("a", 4100), ("b", 4000)], &[(2, BOTH), (3, BOTH)], Some(2));
        check(&[("a", 300), ("b", 4000)], &[(2, BOTH), (3, BOTH)], Some(2));
        check(&[("a", 300), ("b", 4000)], &[(2, ONE), (3, BOTH)], Some(3));
        check(&[("a", 4100), ("b", 4000)], &[(2, ONE)], Some(2));
        // Nobody hears more.
        check(&[("a", 300), ("b", 4000)], &[(2, ONE), (3, &[])], None);
        check(&[("a", 300), ("b", 4000)], &[(2, &[("b", 100)])], None);
        check(&[("a", 300), ("b", 4000)], &[], None);
        // They are gone: everybody has heard the last heartbeat.
        check(&[("a", 4010), ("b", 4000)], &[(2, &[("a", 3990), ("b", 3980)])], None);
        check(&[("a", 7900), ("b", 7900)], &[(2, &[("a", 7800), ("b", 7850)])], None);
        // One that came back while the others were asked.
        check(&[("a", 300), ("b", 100)], &[(2, BOTH)], None);
        // Those of whom the leader knows nothing do not count.
        check(&[("a", 4000)], &[(2, &[("x", 1), ("y", 1)])], None);
    }

    #[test]
    fn a_hand_over_that_fails_is_tried_three_times_in_a_round() {
        let mut detector = FailureDetector::new(TIMEOUT, None);
        let tries = (0..30).filter(|second| {
            let (_, successor) = decide(&mut detector, *second);
            successor.inspect(|_| detector.allow_transfer_retry()).is_some()
        });
        assert_eq!(tries.collect::<Vec<_>>(), [0, 1, 2, 18, 19, 20]);
    }

    #[test]
    fn a_jobmanager_hands_over_once_in_a_round() {
        let mut detector = FailureDetector::new(TIMEOUT, None);
        assert_eq!(decide(&mut detector, 5), (true, Some(JobManagerId(2))));
        assert_eq!(decide(&mut detector, 20), (false, None));
        assert_eq!(decide(&mut detector, 21), (true, Some(JobManagerId(2))));
    }
}
