//! The limited bandwidth of one direction of a link, which all its connections share.

use std::num::NonZeroU64;
use std::time::Duration;

use tokio::time::Instant;

/// A connection sends for so long before the next one has its turn, but at least one Ethernet frame.
const TURN: Duration = Duration::from_millis(5);
const FRAME_BYTES: usize = 1500;

/// An idle link accumulates credit for so long. Without credit, each late timer would lower the bandwidth.
const BURST: Duration = Duration::from_millis(10);

/// A token bucket.
#[derive(Debug)]
pub(super) struct Bandwidth {
    bits_per_second: NonZeroU64,
    /// When all bytes that were admitted so far have been sent.
    busy_until: Instant,
}

impl Bandwidth {
    pub(super) fn new(bits_per_second: NonZeroU64, now: Instant) -> Self {
        Self { bits_per_second, busy_until: now }
    }

    /// Admits the first of so many bytes. Returns how many, and when they have been sent.
    pub(super) fn admit(&mut self, bytes: usize, now: Instant) -> (usize, Instant) {
        let bytes_per_second = self.bits_per_second.get() as f64 / 8.0;
        let bytes = bytes.min(FRAME_BYTES.max((bytes_per_second * TURN.as_secs_f64()) as usize));
        let start = self.busy_until.max(now.checked_sub(BURST).unwrap_or(now));
        self.busy_until = start + Duration::from_secs_f64(bytes as f64 / bytes_per_second);
        (bytes, self.busy_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_queue_behind_each_other_and_an_idle_link_saves_little() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut link = Bandwidth::new(NonZeroU64::new(8_000_000).unwrap(), start);
        assert_eq!(link.admit(1 << 20, start), (5000, at(5)));
        assert_eq!(link.admit(1000, start), (1000, at(6)));
        assert_eq!(link.admit(1 << 20, at(8)), (5000, at(11)), "a late timer costs nothing");
        assert_eq!(link.admit(1 << 20, at(1000)), (5000, at(995)));
        let mut slow = Bandwidth::new(NonZeroU64::new(12_000).unwrap(), start);
        assert_eq!(slow.admit(1 << 20, start), (FRAME_BYTES, at(1000)));
    }
}
