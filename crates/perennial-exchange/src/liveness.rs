//! Detects data connections that deliver nothing although they are open.
//!
//! The sending side writes a heartbeat in each interval, and the receiving side answers
//! what it reads with heartbeats of its own. Back-pressure cannot be mistaken for silence: it withholds credit, and the network thread
//! never waits for a task. Heartbeats share the TCP stream with the data, so a link that drops only large packets stops them too.

use std::time::{Duration, Instant};

use perennial_types::planted::Bug;

/// Longest interval between heartbeats. With this limit, executors whose TaskManagers have different timeouts work together.
const INTERVAL_MAX: Duration = Duration::from_millis(500);

/// The timing of heartbeats.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Liveness {
    /// Time between two heartbeats.
    pub(crate) interval: Duration,
    /// Time after which a silent peer is unreachable.
    pub(crate) timeout: Duration,
}

impl Liveness {
    /// The timeout is a fifth longer than that of TaskManagers, so that the leader reports a lost machine before its peers do.
    pub(crate) fn new(heartbeat_timeout: Duration) -> Self {
        let timeout = heartbeat_timeout.saturating_add(heartbeat_timeout / 5);
        Self { interval: (timeout / 6).clamp(Duration::from_millis(1), INTERVAL_MAX), timeout }
    }

    /// When a peer that was last heard at `now` is unreachable.
    pub(crate) fn deadline(self, now: Duration) -> Duration {
        if Bug::DataLinkHasNoTimeout.is_planted() { Duration::MAX } else { now.saturating_add(self.timeout) }
    }
}

/// The time for which the network thread has been running. A pause of this process says nothing about its peers, so at most one
/// heartbeat interval counts between two readings.
pub(crate) struct Clock {
    step_max: Duration,
    read_at: Instant,
    elapsed: Duration,
}

impl Clock {
    pub(crate) fn new(liveness: Liveness) -> Self {
        Self { step_max: liveness.interval, read_at: Instant::now(), elapsed: Duration::ZERO }
    }

    pub(crate) fn now(&mut self) -> Duration {
        self.advance_to(Instant::now())
    }

    fn advance_to(&mut self, instant: Instant) -> Duration {
        self.elapsed += instant.saturating_duration_since(self.read_at).min(self.step_max);
        self.read_at = instant;
        self.elapsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_this_process_counts_as_one_interval() {
        let mut clock = Clock::new(Liveness::new(Duration::from_secs(5)));
        let start = clock.read_at;
        let readings = [100, 60_000, 60_200].map(|ms| clock.advance_to(start + Duration::from_millis(ms)).as_millis());
        assert_eq!(readings, [100, 600, 800]);
    }
}
