//! How many updates an aggregate may buffer. A barrier waits until later operators have taken all of them, so a slow sink gets few.

use std::time::{Duration, Instant};

/// The time in which later operators should take a full buffer. A buffer with fewer entries than there are groups merges almost nothing,
/// and a top-N takes about a second for 250,000.
const TARGET: Duration = Duration::from_secs(2);

const ENTRIES_MIN: usize = 256;

/// Queues hide the speed of their consumer from a small flush, so the limit is at most this multiple of what was measured.
const GROWTH_MAX: usize = 4;

/// A task reads no input until its output is taken. So after more rows than a batch has, the flushes before them are done.
const PROBE_ROWS: usize = 2048;

#[derive(Clone)]
pub(super) struct FlushLimit {
    entries_max: usize,
    probe: Option<Probe>,
}

/// A measurement that began with a flush.
#[derive(Clone)]
struct Probe {
    started: Instant,
    entries: usize,
    rows: usize,
}

impl FlushLimit {
    pub(super) fn new() -> Self {
        Self { entries_max: ENTRIES_MIN, probe: None }
    }

    pub(super) fn entries_max(&self) -> usize {
        self.entries_max
    }

    pub(super) fn flushed(&mut self, entries: usize, now: Instant) {
        self.probe.get_or_insert(Probe { started: now, entries: 0, rows: 0 }).entries += entries;
    }

    /// Counts a row of input. Reads the clock only to end a measurement.
    #[inline]
    pub(super) fn count_row(&mut self, now: impl FnOnce() -> Instant) {
        let Some(probe) = &mut self.probe else { return };
        probe.rows += 1;
        if probe.rows >= PROBE_ROWS {
            let affordable = probe.entries as f64 * TARGET.div_duration_f64(now() - probe.started);
            self.entries_max = (affordable as usize).min(probe.entries * GROWTH_MAX).max(ENTRIES_MIN);
            self.probe = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_speed_of_later_operators() {
        let (mut limit, mut now) = (FlushLimit::new(), Instant::now());
        // Microseconds for each entry, and the limit that results.
        for (each_us, expected) in [(400, 4990..5010), (20, 99_900..100_100), (4000, 490..510), (200_000, 256..257)] {
            let mut entries = 0;
            for _ in 0..400_000 {
                limit.count_row(|| now);
                entries += 1;
                if entries >= limit.entries_max() {
                    limit.flushed(entries, now);
                    now += Duration::from_micros(each_us * std::mem::take(&mut entries) as u64);
                }
            }
            assert!(expected.contains(&limit.entries_max()), "{each_us} µs: {}", limit.entries_max());
        }
    }
}
