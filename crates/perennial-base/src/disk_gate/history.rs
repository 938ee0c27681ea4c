//! How long the latest syncs took, for the health verdict.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Enough that a stall, which delays only the syncs in progress, does not fill the history.
const SAMPLES: usize = 5;

/// Samples of a disk that has been idle for so long are forgotten, because it may have recovered.
const IDLE_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct History {
    samples: VecDeque<Duration>,
    last_end: Option<Instant>,
}

impl History {
    pub(super) fn record(&mut self, took: Duration, now: Instant) {
        let since_last = self.last_end.map_or(took, |end| now.duration_since(end));
        // Concurrent syncs have waited for the same stall, and count once.
        let Some(idle) = since_last.checked_sub(took) else { return };
        if idle >= IDLE_MAX {
            self.samples.clear();
        } else if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(took);
        self.last_end = Some(now);
    }

    /// Empty unless the history is full and recent.
    pub(super) fn samples(&self, now: Instant) -> Vec<Duration> {
        let is_recent = self.last_end.is_some_and(|end| now.duration_since(end) < IDLE_MAX);
        if is_recent && self.samples.len() == SAMPLES { self.samples.clone().into() } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_and_recent_syncs_fill_the_history() {
        let (mut history, mut now, took) = (History::default(), Instant::now(), Duration::from_secs(1));
        for _ in 0..SAMPLES {
            assert!(history.samples(now).is_empty());
            now += took;
            (0..10).for_each(|_| history.record(took, now));
        }
        assert_eq!(history.samples(now), [took; SAMPLES]);
        now += IDLE_MAX + took;
        assert!(history.samples(now).is_empty());
        history.record(took, now);
        assert!(history.samples(now).is_empty());
    }
}
