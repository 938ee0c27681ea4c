//! How late this process runs, and how long it therefore waits for others.
//!
//! On an overloaded machine heartbeats and votes arrive in time and lie unread. A member that takes that for the leader's silence has an election, which the
//! others read late as well, so the group would elect for as long as the load lasts. How late timers fire tells how long a message may lie, and it has to be
//! handled by several tasks on both sides. An idle process is a few milliseconds late at most, which changes no limit.

use std::time::Duration;

use tokio::time::Instant;

/// A delay counts for this long, and at most twice that.
const COUNTS: Duration = Duration::from_secs(10);

/// Others may take so many times the longest delay: about as many as there are heartbeats in the time after which members elect.
const TIMES: u32 = 10;

/// The longest wait that follows from delays: a machine that is lost is noticed by then, however busy the others are.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The longest delays of late. The longest one is left out: a process that was stopped once, as when its machine is moved, is not late afterwards.
#[derive(Debug)]
pub struct Lateness {
    longest: Duration,
    second: Duration,
    /// The second longest of the time before.
    before: Duration,
    since: Instant,
}

impl Lateness {
    /// Without any delay so far.
    pub fn new(now: Instant) -> Self {
        Self { longest: Duration::ZERO, second: Duration::ZERO, before: Duration::ZERO, since: now }
    }

    /// What was due at a time happens now.
    pub fn note(&mut self, due: Instant, now: Instant) {
        if now - self.since >= COUNTS {
            *self = Self { before: self.second, ..Self::new(now) };
        }
        let delay = now - due;
        self.second = self.second.max(delay.min(self.longest));
        self.longest = self.longest.max(delay);
    }

    /// How long others may be silent before that means anything.
    pub fn wait(&self) -> Duration {
        (self.second.max(self.before) * TIMES).min(WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_late_process_waits_longer_until_it_has_been_in_time_for_a_while() {
        let start = Instant::now();
        let ms = |ms| start + Duration::from_millis(ms);
        let mut lateness = Lateness::new(start);
        let mut late = |due, by| {
            lateness.note(ms(due), ms(due + by));
            lateness.wait().as_millis()
        };
        assert_eq!([late(50, 2), late(100, 1)], [0, 10]);
        assert_eq!(late(150, 3000), 20, "it was stopped once");
        assert_eq!([late(3200, 150), late(3400, 1)], [1500, 1500]);
        assert_eq!([late(10_100, 1), late(10_200, 1)], [1500, 1500]);
        assert_eq!([late(20_200, 1), late(20_300, 1)], [10, 10]);
        assert_eq!([late(21_000, 3000), late(24_100, 2000)], [10, 5000]);
    }
}
