//! Decides when and where to connect: name resolution, retries and their deadline.

use std::collections::VecDeque;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use super::connection::HANDSHAKE_TIMEOUT;
use super::event_loop::{Command, Handle};
use crate::liveness::Liveness;
use crate::outbound::Outbound;

/// How long the name of a peer may take to resolve: name servers learn of a new machine with a delay.
const RESOLVE_DEADLINE: Duration = Duration::from_secs(30);

/// The system's resolver blocks, so each lookup has a short-lived thread. With several, one slow name does not delay the others.
const LOOKUPS_MAX: usize = 4;

/// Pause before the second attempt; it doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE: Duration = Duration::from_millis(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The attempts to connect to one peer. Its port is open before any task is deployed that sends to it.
#[derive(Clone)]
pub(super) struct Dial {
    pub(super) outbound: Arc<Outbound>,
    /// Of the current attempt: for the TCP connection, and again for the handshake.
    pub(super) timeout: Duration,
    started: Duration,
    due: Duration,
    pause: Duration,
    /// Addresses to try before the next pause.
    addresses: VecDeque<SocketAddr>,
}

/// The result of a name lookup.
pub(super) struct Lookup {
    dial: Dial,
    addresses: io::Result<VecDeque<SocketAddr>>,
}

/// Holds the dials that have no socket at the moment.
pub(super) struct Dialer {
    liveness: Liveness,
    network: Arc<Handle>,
    scheduled: Vec<Dial>,
    /// Dials that wait for their turn to look a name up.
    unresolved: VecDeque<Dial>,
    lookups: usize,
}

impl Dialer {
    pub(super) fn new(liveness: Liveness, network: Arc<Handle>) -> Self {
        Self { liveness, network, scheduled: Vec::new(), unresolved: VecDeque::new(), lookups: 0 }
    }

    pub(super) fn start(&mut self, outbound: Arc<Outbound>, now: Duration) {
        let addresses = VecDeque::new();
        self.scheduled.push(Dial {
            outbound,
            timeout: HANDSHAKE_TIMEOUT,
            started: now,
            due: now,
            pause: RETRY_PAUSE,
            addresses,
        });
    }

    /// When [`Self::next_attempt`] has to be called.
    pub(super) fn due(&self) -> Duration {
        self.scheduled.iter().map(|dial| dial.due).min().unwrap_or(Duration::MAX)
    }

    pub(super) fn next_attempt(&mut self, now: Duration) -> Option<(Dial, SocketAddr)> {
        while let Some(index) = self.scheduled.iter().position(|dial| dial.due <= now) {
            let mut dial = self.scheduled.swap_remove(index);
            if let Some(address) = dial.addresses.pop_front().or_else(|| dial.outbound.peer.address.parse().ok()) {
                let left = self.liveness.timeout.saturating_sub(now - dial.started);
                dial.timeout = left.clamp(self.liveness.interval, HANDSHAKE_TIMEOUT);
                return Some((dial, address));
            }
            self.unresolved.push_back(dial);
        }
        while self.lookups < LOOKUPS_MAX
            && let Some(dial) = self.unresolved.pop_front()
        {
            // Waiting for the lookups of other peers is no failure of this one.
            let dial = Dial { started: dial.started + (now - dial.due), ..dial };
            match self.start_lookup(dial.clone()) {
                Ok(()) => self.lookups += 1,
                Err(error) => self.failed(dial, &error, now),
            }
        }
        None
    }

    fn start_lookup(&self, dial: Dial) -> io::Result<()> {
        let network = Arc::clone(&self.network);
        let look_up = move || {
            let addresses = dial.outbound.peer.address.to_socket_addrs().map(Iterator::collect);
            network.send(Command::Resolved(Lookup { dial, addresses }))
        };
        std::thread::Builder::new().name("data-resolve".to_owned()).spawn(look_up).map(drop)
    }

    pub(super) fn resolved(&mut self, Lookup { dial, addresses }: Lookup, now: Duration) {
        self.lookups -= 1;
        match addresses {
            Ok(addresses) if addresses.is_empty() => {
                self.failed(dial, &io::Error::other("the host name does not resolve to an address"), now)
            }
            Ok(addresses) => self.scheduled.push(Dial { addresses, ..dial }),
            Err(error) => self.retry(dial, &error, self.liveness.timeout.max(RESOLVE_DEADLINE), now),
        }
    }

    /// An attempt has failed.
    pub(super) fn failed(&mut self, dial: Dial, error: &io::Error, now: Duration) {
        if error.kind() == io::ErrorKind::InvalidData {
            // What was understood and refused is refused the next time too.
            dial.outbound.fail(error);
        } else if dial.addresses.is_empty() {
            self.retry(dial, error, self.liveness.timeout, now);
        } else {
            self.scheduled.push(dial);
        }
    }

    fn retry(&mut self, dial: Dial, error: &io::Error, deadline: Duration, now: Duration) {
        if now - dial.started < deadline {
            self.scheduled.push(Dial { due: now + dial.pause, pause: (dial.pause * 2).min(RETRY_PAUSE_MAX), ..dial });
        } else if dial.outbound.has_only_ended_channels() {
            // No task would report the failure, and the consumers would wait for the queued ends forever.
            self.start(dial.outbound, now + dial.pause);
        } else {
            let reason = format!("no connection within {}: {error}", perennial_types::format_duration(deadline));
            dial.outbound.fail(&io::Error::new(io::ErrorKind::TimedOut, reason));
        }
    }
}
