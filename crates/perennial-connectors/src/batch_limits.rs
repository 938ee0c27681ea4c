//! When a database sink writes its batch.

use std::time::Duration;

/// Bytes of records after which a batch is written, however few they are.
const BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy)]
pub(crate) struct BatchLimits {
    pub(crate) records: usize,
    pub(crate) interval: Duration,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self { records: 1000, interval: Duration::from_secs(1) }
    }
}

impl BatchLimits {
    pub(crate) fn are_reached(&self, records: usize, bytes: usize) -> bool {
        records >= self.records || bytes >= BYTES_MAX
    }
}
