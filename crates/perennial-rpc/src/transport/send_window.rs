//! Decides how many bytes a connection may have unacknowledged, so that it keeps the queue of a slow link short. Reads no clock.
//!
//! TCP sends until the queue overflows, and Raft's heartbeats then wait in that queue or are dropped from it. This window follows the
//! round trip instead. It holds what the link delivers in the base round trip plus [`QUEUE_DELAY`], which on a fast link is more than
//! the kernel accepts.

use std::time::{Duration, Instant};

/// The delay that transfers may add. It exceeds the 40 ms for which Linux may delay an acknowledgement.
const QUEUE_DELAY: Duration = Duration::from_millis(50);

/// The window of a new connection, and the smallest one. With fewer segments, the receiver would delay its acknowledgements.
const SEGMENTS_INITIAL: usize = 20;
const SEGMENTS_MIN: usize = 6;

/// A delay that the smallest window has not ended in this time comes from a new route or from other traffic, and becomes the base.
const REBASE_AFTER: Duration = Duration::from_secs(3);

/// What the kernel knows of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    /// Bytes that were written, and are not acknowledged yet.
    pub(super) outstanding: usize,
    pub(super) round_trip: Duration,
    pub(super) segment_bytes: usize,
}

#[derive(Debug)]
pub(super) struct SendWindow {
    bytes: usize,
    /// The round trip without a queue.
    base: Duration,
    /// The most that was outstanding since the last update.
    peak: usize,
    updated: Instant,
    /// Since when the smallest window is too large.
    starved: Option<Instant>,
}

impl SendWindow {
    /// `known_base` is that of other connections to the same host. Their transfers may be delaying the first sample.
    pub(super) fn new(first: Sample, known_base: Duration, now: Instant) -> Self {
        let bytes = SEGMENTS_INITIAL * first.segment_bytes;
        Self { bytes, base: first.round_trip.min(known_base), peak: 0, updated: now, starved: None }
    }

    pub(super) fn base(&self) -> Duration {
        self.base
    }

    /// How many bytes may be written now.
    pub(super) fn credit(&mut self, sample: Sample, now: Instant) -> usize {
        self.base = self.base.min(sample.round_trip);
        self.peak = self.peak.max(sample.outstanding);
        // An update shows only after a round trip.
        if now.duration_since(self.updated) >= sample.round_trip {
            self.update(sample, now);
        }
        self.bytes.saturating_sub(sample.outstanding)
    }

    fn update(&mut self, Sample { round_trip, segment_bytes, .. }: Sample, now: Instant) {
        let (target, smallest) = (self.base + QUEUE_DELAY, SEGMENTS_MIN * segment_bytes);
        let used = std::mem::take(&mut self.peak).min(self.bytes);
        let fitting = (used as f64 * target.div_duration_f64(round_trip)) as usize;
        let is_queued = round_trip > target;
        self.bytes = fitting.max(if is_queued { smallest } else { self.bytes });
        self.updated = now;
        self.starved = (is_queued && fitting <= smallest).then(|| self.starved.unwrap_or(now));
        if self.starved.take_if(|since| now.duration_since(*since) >= REBASE_AFTER).is_some() {
            self.base = round_trip;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection that always has more to send.
    struct Transfer {
        window: SendWindow,
        now: Instant,
        outstanding: usize,
    }

    impl Transfer {
        fn new(round_trip: Duration) -> Self {
            let now = Instant::now();
            let first = Sample { outstanding: 0, round_trip, segment_bytes: 1448 };
            Self { window: SendWindow::new(first, Duration::MAX, now), now, outstanding: 0 }
        }

        /// Sends for 10 s over a link with an endless queue. Returns the share of the link that it then uses in percent, and the
        /// delay of the queue in milliseconds.
        fn run(&mut self, bytes_per_second: f64, base: Duration) -> (u32, u128) {
            let end = self.now + Duration::from_secs(10);
            loop {
                let round_trip = base.max(Duration::from_secs_f64(self.outstanding as f64 / bytes_per_second));
                if self.now >= end {
                    let rate = self.outstanding as f64 / round_trip.as_secs_f64();
                    return ((100.0 * rate / bytes_per_second).round() as u32, (round_trip - base).as_millis());
                }
                self.now += round_trip;
                self.window.credit(Sample { outstanding: self.outstanding, round_trip, segment_bytes: 1448 }, self.now);
                self.outstanding = self.window.bytes;
            }
        }
    }

    #[test]
    fn a_transfer_fills_the_link_and_not_its_queue() {
        for (bytes_per_second, base_ms) in [(125e3, 100), (250e3, 1), (250e3, 100), (12e6, 200), (1e9, 1)] {
            let base = Duration::from_millis(base_ms);
            let (share, delay_ms) = Transfer::new(base).run(bytes_per_second, base);
            assert!(share == 100 && delay_ms <= 50, "{bytes_per_second} B/s, {base_ms} ms: {share} %, {delay_ms} ms");
        }
    }

    #[test]
    fn a_connection_that_is_made_behind_a_queue_does_not_lengthen_it() {
        let (base, now) = (Duration::from_millis(100), Instant::now());
        let first = Sample { outstanding: 0, round_trip: base + QUEUE_DELAY, segment_bytes: 1448 };
        let mut transfer = Transfer { window: SendWindow::new(first, base, now), now, outstanding: 40_000 };
        assert!(transfer.run(250e3, base).1 <= 50);
    }

    #[test]
    fn the_window_follows_a_link_that_changes() {
        let mut transfer = Transfer::new(Duration::from_millis(1));
        for (bytes_per_second, base_ms) in [(1e9, 1), (250e3, 1), (12e6, 1), (12e6, 100), (250e3, 100), (250e3, 20)] {
            let (share, delay_ms) = transfer.run(bytes_per_second, Duration::from_millis(base_ms));
            // A shorter route shows only once the queue has been empty.
            let delay_ms_max = if base_ms == 20 { 130 } else { 50 };
            assert!(
                share == 100 && delay_ms <= delay_ms_max,
                "{bytes_per_second} B/s, {base_ms} ms: {share} %, {delay_ms} ms"
            );
        }
    }
}
