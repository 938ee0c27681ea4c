//! The wall clock.

use std::time::UNIX_EPOCH;

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}
