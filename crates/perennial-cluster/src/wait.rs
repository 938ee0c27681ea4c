//! Waiting for conditions.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Shortest pause between two polls.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// Longest pause between two polls. Benchmarks time events by polling, so optimized builds always poll at the full rate.
const PAUSE_MAX: Duration = if cfg!(debug_assertions) { Duration::from_millis(250) } else { PAUSE_MIN };

/// A pause is this many times as long as the poll before it. A poll may start a process or read all output of a job, and would
/// otherwise take a whole core from the processes that it waits for.
const PAUSE_FACTOR: u32 = 4;

/// Polls until `condition` gives a value. When `limit` runs out, the error says what was waited for and what was seen last.
///
/// The condition's error is the reason why it does not hold yet.
pub fn wait_for<T>(what: &str, limit: Duration, mut condition: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        let poll_start = Instant::now();
        match condition() {
            Ok(value) => return Ok(value),
            Err(reason) if start.elapsed() > limit => {
                bail!("stopped waiting after {} ms: expected {what} (last seen: {reason:#})", limit.as_millis())
            }
            Err(_) => std::thread::sleep((PAUSE_FACTOR * poll_start.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}
