//! Lets the user of a producer hold back its requests.

use std::net::TcpStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

/// A shorter call of the gate counts against `delivery.timeout.ms`.
const LONG_WAIT: Duration = Duration::from_secs(1);

type Wait = Box<dyn Fn(&Arc<TcpStream>) -> io::Result<()> + Send + Sync>;

/// See [`Producer::set_gate`](super::Producer::set_gate).
pub(super) struct Gate {
    wait: Wait,
    opened: Mutex<Instant>,
}

impl Gate {
    pub(super) fn new(wait: Wait) -> Self {
        Self { wait, opened: Mutex::new(Instant::now()) }
    }

    pub(super) fn pass(&self, socket: &Arc<TcpStream>) -> io::Result<()> {
        let begun = Instant::now();
        (self.wait)(socket)?;
        if begun.elapsed() >= LONG_WAIT {
            *self.opened.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        }
        Ok(())
    }

    /// When the last long wait ended. Records could not be delivered before.
    pub(super) fn opened(&self) -> Instant {
        *self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Gate {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Gate")
    }
}
