//! The latest time that may advance a watermark.

use std::time::Duration;

use super::millis;
use crate::clock::unix_ms;
use crate::{Counter, TaskClock};

/// The clock plus the allowed skew. One record with a wrong date would otherwise make all later ones late.
pub(super) struct Horizon {
    /// As of the last reading of the clock, which only a later time repeats.
    latest: i64,
    limit: Option<Limit>,
}

struct Limit {
    skew_ms: i64,
    clock: TaskClock,
    beyond: Counter,
}

impl Horizon {
    pub(super) const UNLIMITED: Self = Self { latest: i64::MAX, limit: None };

    /// Counts the records beyond it in `beyond`.
    pub(super) fn new(skew: Duration, clock: TaskClock, beyond: Counter) -> Self {
        Self { latest: i64::MIN, limit: Some(Limit { skew_ms: millis(skew), clock, beyond }) }
    }

    #[inline(always)]
    pub(super) fn contains(&mut self, time: i64) -> bool {
        time <= self.latest || time <= self.advance()
    }

    /// The same for the time of a record, which is counted if it exceeds the limit.
    #[inline(always)]
    pub(super) fn admits(&mut self, time: i64) -> bool {
        let is_within = self.contains(time);
        if !is_within && let Some(limit) = &self.limit {
            limit.beyond.inc();
        }
        is_within
    }

    /// The same for the result of a generator, which may announce the end of the input.
    #[inline(always)]
    pub(super) fn admits_watermark(&mut self, watermark: i64) -> bool {
        watermark == i64::MAX || self.admits(watermark)
    }

    #[cold]
    fn advance(&mut self) -> i64 {
        if let Some(Limit { skew_ms, clock, .. }) = &self.limit {
            // The standing clock of a test starts in 1970, and its records may have any real date.
            let now_ms = clock.now_ms().max(i64::try_from(unix_ms()).unwrap_or(i64::MAX));
            self.latest = now_ms.saturating_add(*skew_ms);
        }
        self.latest
    }
}
