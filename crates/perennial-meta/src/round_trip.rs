//! Estimates the round trip to another member, and derives deadlines and election timing from it. Reads no clock.
//!
//! The configured timeouts suit one data centre. Everything derived here is a multiple of the round trip, so it is negligible there.
//!
//! openraft fixes its leader lease at start, to the longest election timeout, and counts it from when a heartbeat was created. It
//! refuses writes without a lease. So one round trip and one heartbeat interval have to fit into that timeout: 250 ms by default.

use std::collections::VecDeque;
use std::time::Duration;

/// Samples that an estimate is based on.
const WINDOW: usize = 8;

/// The highest warning threshold: the connect timeout between members allows 300 ms with TLS, whatever the election timeout is.
const WARNING_MAX: Duration = Duration::from_millis(200);

/// Round trip from which members warn, given the longest election timeout.
pub(crate) fn warning_threshold(election_timeout_max: Duration) -> Duration {
    (election_timeout_max * 2 / 3).min(WARNING_MAX)
}

/// The recent probes of one member.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    /// The oldest first.
    recent: VecDeque<Duration>,
    /// Whether the newest probe was answered.
    answered: bool,
}

impl Samples {
    /// Adds the result of a probe; `None` if it was not answered.
    pub(crate) fn add(&mut self, sample: Option<Duration>) {
        self.answered = sample.is_some();
        self.recent.extend(sample);
        if self.recent.len() > WINDOW {
            self.recent.pop_front();
        }
    }

    /// The shortest recent sample: longer ones include a handshake or a busy process, which say nothing about distance.
    ///
    /// It is kept when the member stops answering, because a failover needs it then.
    pub(crate) fn estimate(&self) -> RoundTrip {
        RoundTrip(self.recent.iter().copied().min().unwrap_or_default())
    }

    /// The estimate for people: `None` while the member does not answer, and while too few samples would raise a warning.
    pub(crate) fn reported(&self, warning: Duration) -> Option<Duration> {
        let RoundTrip(estimate) = self.estimate();
        (self.answered && (estimate < warning || self.recent.len() == WINDOW)).then_some(estimate)
    }
}

/// An estimated round trip; zero if there is none yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RoundTrip(Duration);

impl RoundTrip {
    /// Extends a time that suffices between near members by a number of requests and responses, with as much again for jitter.
    pub(crate) fn extend(self, near: Duration, exchanges: u32) -> Duration {
        near + self.0 * 2 * exchanges
    }

    /// How long a member may hear nothing before that means a failure. openraft keeps one heartbeat per follower in flight, so the
    /// newest acknowledged one is up to two round trips old.
    pub(crate) fn silence(self) -> Duration {
        self.extend(Duration::ZERO, 2)
    }

    /// How much longer than [`RoundTrip::silence`] the voter at `rank` waits before an election after `term`.
    ///
    /// openraft's random timeouts differ by less than a long round trip, which would split most votes. The order rotates with the
    /// term, so that two members with different estimates do not collide again.
    pub(crate) fn stagger(self, rank: usize, voters: usize, term: u64) -> Duration {
        let turn = (rank as u64).wrapping_add(term).checked_rem(voters as u64).unwrap_or(0);
        self.extend(Duration::ZERO, u32::try_from(turn).unwrap_or(0))
    }

    /// What distance adds to an election by timers: the silence, two turns, the pre-vote and the vote.
    pub(crate) fn election(self) -> Duration {
        self.extend(self.silence(), 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Adds samples; returns the estimate and what is reported.
    fn add(samples: &mut Samples, added: &[Option<u64>]) -> (u128, Option<u128>) {
        added.iter().for_each(|sample| samples.add(sample.map(ms)));
        (samples.estimate().0.as_millis(), samples.reported(ms(200)).map(|it| it.as_millis()))
    }

    #[test]
    fn the_estimate_ignores_outliers_and_follows_a_lasting_change() {
        let mut samples = Samples::default();
        assert_eq!(add(&mut samples, &[]), (0, None));
        assert_eq!(add(&mut samples, &[Some(450)]), (450, None), "a handshake raises no warning");
        assert_eq!(add(&mut samples, &[Some(80), Some(900)]), (80, Some(80)));
        assert_eq!(add(&mut samples, &[None; 20]), (80, None), "a failover needs the estimate");
        assert_eq!(add(&mut samples, &[Some(220); WINDOW - 2]), (80, Some(80)));
        assert_eq!(add(&mut samples, &[Some(220)]), (220, Some(220)));
        assert_eq!(add(&mut samples, &[Some(1)]), (1, Some(1)));
    }

    #[test]
    fn voters_take_turns_in_an_order_that_rotates() {
        let turns = |term| [0, 1, 2].map(|rank| RoundTrip(ms(100)).stagger(rank, 3, term).as_millis());
        assert_eq!([turns(3), turns(4)], [[0, 200, 400], [200, 400, 0]]);
        assert_eq!(RoundTrip(ms(100)).stagger(0, 0, 7), Duration::ZERO, "no voter is known yet");
    }

    #[test]
    fn the_warning_comes_before_the_lease_is_too_short() {
        assert_eq!([150, 300, 2000].map(|max| warning_threshold(ms(max)).as_millis()), [100, 200, 200]);
    }
}
