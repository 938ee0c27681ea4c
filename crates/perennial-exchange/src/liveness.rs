//! Detects data connections that deliver nothing although they are open.
//!
//! The sending side writes a heartbeat whenever its writer thread has been idle for an interval, and the receiving side answers
//! what it reads with heartbeats of its own. Back-pressure cannot be mistaken for silence: it withholds credit, and the reader threads
//! never wait for a task. Heartbeats share the TCP stream with the data, so a link that drops only large packets stops them too.

use std::io::{self, Read};
use std::time::Duration;

use perennial_types::planted::Bug;

use crate::stream::Stream;

/// Longest interval between heartbeats. With this limit, executors whose TaskManagers have different timeouts work together.
const INTERVAL_MAX: Duration = Duration::from_millis(500);

/// The timing of heartbeats.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Liveness {
    /// Time between two heartbeats, and the read timeout of the socket.
    pub(crate) interval: Duration,
    /// Time after which a silent peer is unreachable.
    pub(crate) timeout: Duration,
}

impl Liveness {
    /// The timeout is a fifth longer than that of TaskManagers, so that the leader reports a lost machine before its peers do.
    pub(crate) fn new(heartbeat_timeout: Duration) -> Self {
        let timeout = heartbeat_timeout.saturating_add(heartbeat_timeout / 5);
        Self { interval: (timeout / 6).clamp(Duration::from_millis(1), INTERVAL_MAX), timeout }
    }

    /// Reads from a stream whose read timeout is [`Self::interval`]. Fails with `TimedOut` if the peer stays silent.
    pub(crate) fn read(self, mut stream: &Stream, into: &mut [u8]) -> io::Result<usize> {
        // Counted in intervals and not on the clock: the time for which this process was paused says nothing about the peer.
        let mut silence = Duration::ZERO;
        while silence < self.timeout || Bug::DataLinkHasNoTimeout.is_planted() {
            match stream.read(into) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => silence += self.interval,
                result => return result,
            }
        }
        let timeout = perennial_types::format_duration(self.timeout);
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("nothing was received for {timeout} (heartbeat.timeout)")))
    }
}
