//! Lets changes accumulate in the socket, because waking the reader and the task costs more than decoding a small transaction.

use std::thread;
use std::time::{Duration, Instant};

/// Limits how often a reader waits for its socket. It delays neither a backlog nor the first read after a quiet interval.
pub(crate) struct Pacer {
    interval: Duration,
    next: Instant,
}

impl Pacer {
    /// The buffers of a TCP connection grow to hold more than a server sends in this time.
    pub(crate) const TCP_INTERVAL: Duration = Duration::from_millis(10);

    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, next: Instant::now() }
    }

    /// Waits for the rest of the interval. Call it when the socket is empty and all rows have been sent.
    pub(crate) fn pause(&mut self) {
        // An asynchronous sleep would still wake this thread for each packet.
        thread::sleep(self.next.saturating_duration_since(Instant::now()));
        self.next = Instant::now() + self.interval;
    }
}
