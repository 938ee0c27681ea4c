//! Limits how often a writer sends a watermark to all of its channels. Pure: the caller reads the clock.
//!
//! Behind a shuffle, a task's watermark rises up to once per input channel and interval. A held watermark still precedes the next
//! record on each channel, so only watermarks with no record between them are merged, as the gate would merge them.

use std::time::{Duration, Instant};

/// Longest hold, whatever the watermark interval: a generator that emits on events does not follow it.
const GAP_MAX: Duration = Duration::from_millis(500);

/// The default holds nothing.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    gap: Duration,
    /// Until then watermarks are held.
    until: Option<Instant>,
    held: Option<i64>,
}

impl Throttle {
    /// Passes two watermarks per interval, so that the periodic ones of a source are not held.
    pub(super) fn new(watermark_interval: Duration) -> Self {
        Self { gap: (watermark_interval / 2).min(GAP_MAX), ..Self::default() }
    }

    /// Replaces the held watermark.
    pub(super) fn hold(&mut self, watermark: i64) {
        self.held = Some(watermark);
    }

    pub(super) fn held(&self) -> Option<i64> {
        self.held
    }

    /// When the held watermark has to be sent.
    pub(super) fn due(&self) -> Option<Instant> {
        self.held.and(self.until)
    }

    pub(super) fn take_due(&mut self, now: impl FnOnce() -> Instant) -> Option<i64> {
        if self.held? < i64::MAX && !self.gap.is_zero() {
            let now = now();
            if self.until.is_some_and(|until| now < until) {
                return None;
            }
            self.until = Some(now + self.gap);
        }
        self.held.take()
    }

    /// Takes the held watermark, and lets the next one pass too: after idleness, consumers must wait for this producer at once.
    pub(super) fn reset(&mut self) -> Option<i64> {
        self.until = None;
        self.held.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_watermarks_pass_per_interval_and_the_last_one_is_not_lost() {
        let start = Instant::now();
        let at = |ms: i64| start + Duration::from_millis(ms.unsigned_abs());
        let mut throttle = Throttle::new(Duration::from_millis(200));
        let passed = (0..400).filter_map(|ms| {
            throttle.hold(ms);
            throttle.take_due(|| at(ms))
        });
        assert_eq!(passed.collect::<Vec<_>>(), [0, 100, 200, 300]);
        assert_eq!(throttle.due(), Some(at(400)));
        assert_eq!(throttle.take_due(|| at(400)), Some(399));
        assert_eq!(throttle.due(), None);
        throttle.hold(i64::MAX);
        assert_eq!(throttle.take_due(|| at(400)), Some(i64::MAX));
    }
}
