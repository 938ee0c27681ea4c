//! Recent values of the metrics that an open page charts. A job has too many metrics to record all of them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use perennial_types::{JobId, VertexId};

/// How long a sample is kept.
const RETENTION_MS: u64 = 600_000;

/// Minimum time between samples, however many pages show the metric.
const INTERVAL_MS: u64 = 900;

/// Metrics that are recorded at once: a few megabytes at most.
const SERIES_MAX: usize = 100;

/// One metric over the subtasks of a vertex.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    pub(crate) min: f64,
    pub(crate) max: f64,
    pub(crate) sum: f64,
    pub(crate) count: u32,
}

impl Sample {
    pub(crate) const EMPTY: Self = Self { min: f64::INFINITY, max: f64::NEG_INFINITY, sum: 0.0, count: 0 };

    pub(crate) fn add(&mut self, value: f64) {
        *self =
            Self { min: self.min.min(value), max: self.max.max(value), sum: self.sum + value, count: self.count + 1 };
    }
}

type Key = (JobId, VertexId, String);

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Series(Mutex<BTreeMap<Key, VecDeque<(u64, Sample)>>>);

impl Series {
    /// Adds a sample, and returns the recent ones with their times, oldest first.
    pub(crate) fn record(&self, key: Key, now_ms: u64, sample: Sample) -> Vec<(u64, Sample)> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= SERIES_MAX && !all.contains_key(&key) {
            let unused = all.iter().min_by_key(|(_, samples)| samples.back().map(|(at_ms, _)| *at_ms));
            if let Some(unused) = unused.map(|(key, _)| key.clone()) {
                all.remove(&unused);
            }
        }
        let samples = all.entry(key).or_default();
        samples.retain(|(at_ms, _)| now_ms.abs_diff(*at_ms) < RETENTION_MS);
        if samples.back().is_none_or(|(at_ms, _)| now_ms >= at_ms + INTERVAL_MS) {
            samples.push_back((now_ms, sample));
        }
        samples.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_and_series_are_bounded() {
        let series = Series::default();
        let record = |name: usize, now_ms| {
            let key = (JobId::from_bytes([1; 16]), VertexId::from_bytes([1; 16]), name.to_string());
            series.record(key, now_ms, Sample::EMPTY).len()
        };
        assert_eq!([0, 100, 1000, RETENTION_MS + 500].map(|now_ms| record(0, now_ms)), [1, 1, 2, 2]);
        (1..=SERIES_MAX).for_each(|name| _ = record(name, RETENTION_MS + 1000));
        assert_eq!(record(2, RETENTION_MS + 2000), 2);
        assert_eq!(record(0, RETENTION_MS + 2000), 1, "the least recently used one was dropped");
    }
}
