//! When a part is finished and the next one begun.

use std::time::Duration;

/// Flink's default size of a part.
const DEFAULT_PART_BYTES: u64 = 128 << 20;

/// Most bytes of records in a part that is made of all of them at once. They are in memory until then.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Flink's default time for a part, and for one that nothing is written to.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// Says when a part of a file sink is finished. Flink's `RollingPolicy`.
///
/// What is finished appears with the next checkpoint. [`on_checkpoint`](Self::on_checkpoint) finishes a part with each checkpoint: all output
/// appears as soon as it can, in many files. The [default](Self::default) goes on with a part over many checkpoints: output appears later, in
/// fewer and larger files. With either, a part that has reached its size is finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RollingPolicy {
    pub(super) on_checkpoint: bool,
    max_part_bytes: Option<u64>,
    rollover_ms: Option<i64>,
    inactivity_ms: Option<i64>,
}

impl Default for RollingPolicy {
    /// Flink's `DefaultRollingPolicy`: at 128 MiB, after a minute, or after a minute in which nothing was written to the part.
    fn default() -> Self {
        let policy = Self { on_checkpoint: false, ..Self::on_checkpoint() };
        let policy = policy.with_max_part_bytes(DEFAULT_PART_BYTES);
        policy.with_rollover_interval(DEFAULT_INTERVAL).with_inactivity_interval(DEFAULT_INTERVAL)
    }
}

impl RollingPolicy {
    /// Finishes parts with every checkpoint. Flink's `OnCheckpointRollingPolicy`.
    pub fn on_checkpoint() -> Self {
        Self { on_checkpoint: true, max_part_bytes: None, rollover_ms: None, inactivity_ms: None }
    }

    /// Also finishes a part that is so large. A line is never divided: a part has at most one more than fits.
    pub fn with_max_part_bytes(self, bytes: u64) -> Self {
        Self { max_part_bytes: Some(bytes), ..self }
    }

    /// Also finishes a part so long after it was begun.
    pub fn with_rollover_interval(self, interval: Duration) -> Self {
        Self { rollover_ms: Some(millis(interval)), ..self }
    }

    /// Also finishes a part that nothing was written to for so long.
    pub fn with_inactivity_interval(self, interval: Duration) -> Self {
        Self { inactivity_ms: Some(millis(interval)), ..self }
    }

    /// The same for parts that are made of all their records at once: none goes on over a checkpoint, or is larger than memory allows.
    pub(super) fn of_files(self) -> Self {
        let bytes = self.max_part_bytes.map_or(FILE_BYTES_MAX, |bytes| bytes.min(FILE_BYTES_MAX));
        Self { on_checkpoint: true, max_part_bytes: Some(bytes), ..self }
    }

    /// Whether a part of this size has all it shall have.
    pub(super) fn is_full(&self, bytes: u64) -> bool {
        self.max_part_bytes.is_some_and(|max| bytes >= max)
    }

    /// Whether the time of a part is over that was begun and last written to then.
    pub(super) fn is_over(&self, now_ms: i64, begun_ms: i64, written_ms: i64) -> bool {
        let over = |limit: Option<i64>, since: i64| limit.is_some_and(|limit| now_ms.saturating_sub(since) >= limit);
        over(self.rollover_ms, begun_ms) || over(self.inactivity_ms, written_ms)
    }
}

/// Spaces out the searches for parts whose time is over. With thousands of parts, one for each batch would cost more than the writing.
#[derive(Default)]
pub(super) struct ExpiryCheck {
    last_ms: i64,
}

impl ExpiryCheck {
    const PARTS_PER_MS: u64 = 100;

    /// Whether so many open parts are to be searched now.
    pub(super) fn is_due(&mut self, parts: usize, now_ms: i64) -> bool {
        let is_due = now_ms.abs_diff(self.last_ms) >= parts as u64 / Self::PARTS_PER_MS;
        if is_due {
            self.last_ms = now_ms;
        }
        is_due
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
