//! The connection of one task to `perennial chaos`.

use std::io::{self, BufReader, ErrorKind, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use perennial_runtime::{RuntimeContext, SuppressRestarts, UserError};
use perennial_types::frozen_text::VERIFIER_UNREACHABLE;

use super::wire::{self, End, Input, Said, Slice, Task};

/// Time for a connection, and for each message on it.
const DEADLINE: Duration = Duration::from_secs(30);

/// Time that a slice is about.
const SLICE: Duration = Duration::from_millis(50);

/// What the command tells a source about the input.
pub(super) struct Inputs {
    heard: Receiver<io::Result<(Instant, Input)>>,
    newest: Option<(Instant, Input)>,
}

impl Inputs {
    /// The newest word, and when it came.
    pub(super) fn newest(&mut self) -> Result<Option<(Instant, Input)>, UserError> {
        for input in self.heard.try_iter() {
            self.newest = Some(input.map_err(lost)?);
        }
        Ok(self.newest)
    }
}

/// How a task introduces itself.
pub(super) fn task(end: End, context: &RuntimeContext) -> Task {
    let (job, operator) = (context.task().job.to_string(), context.operator().to_string());
    let (subtask, attempt) = (context.subtask(), context.task().attempt.attempt);
    Task { end, job, operator, subtask, attempt, restored: None, is_wrapper: false, wraps_sink: false }
}

/// Closed when it is dropped.
pub(super) struct Link {
    socket: BufReader<TcpStream>,
    slice: Slice,
    /// When the slice began, and when its last batch came. `None` before the first batch.
    times: Option<(Instant, Instant)>,
}

impl Link {
    pub(super) fn open(address: &str, task: Task) -> Result<Self, UserError> {
        let socket = TcpStream::connect_timeout(&address.parse()?, DEADLINE).map_err(lost)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(DEADLINE))?;
        socket.set_write_timeout(Some(DEADLINE))?;
        wire::send(&socket, &Said::Hello(task)).map_err(lost)?;
        Ok(Self { socket: BufReader::new(socket), slice: Slice::default(), times: None })
    }

    /// Listens on a thread, which ends when the link is dropped.
    pub(super) fn listen(&self) -> io::Result<Inputs> {
        let (mut socket, (tell, heard)) = (BufReader::new(self.socket.get_ref().try_clone()?), sync_channel(16));
        std::thread::Builder::new().name("verifier".to_owned()).spawn(move || {
            loop {
                let input = wire::receive(&mut socket).map(|input| (Instant::now(), input));
                let is_last = input.is_err();
                if tell.send(input).is_err() || is_last {
                    return;
                }
            }
        })?;
        Ok(Inputs { heard, newest: None })
    }

    /// Counts a batch, whose oldest record has waited for so long.
    pub(super) fn count(&mut self, records: usize, waited: Duration) -> Result<(), UserError> {
        let now = Instant::now();
        let (began, last) = self.times.unwrap_or((now, now));
        self.slice.records += records as u64;
        self.slice.pause_us = self.slice.pause_us.max((now - last).as_micros() as u64);
        self.slice.waited_us = self.slice.waited_us.max(waited.as_micros() as u64);
        // The first batch is told at once: it ends the pause of a restart.
        let is_over = self.times.is_none() || now - began >= SLICE;
        self.times = Some((if is_over { now } else { began }, now));
        if is_over {
            wire::send(self.socket.get_ref(), &Said::Slice(std::mem::take(&mut self.slice))).map_err(lost)?;
        }
        Ok(())
    }

    /// Sends a message with the bytes that follow it, and waits for the number of the transaction.
    pub(super) fn ask(&mut self, message: &Said, bytes: &[u8]) -> Result<u64, UserError> {
        let mut socket = self.socket.get_ref();
        wire::send(socket, message).and_then(|()| socket.write_all(bytes)).map_err(lost)?;
        wire::receive(&mut self.socket).map_err(lost)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        _ = self.socket.get_ref().shutdown(Shutdown::Both);
    }
}

/// The job ends with the command, so that a cluster which outlives the command does not restart the job for ever.
fn lost(error: io::Error) -> UserError {
    let text = format!("{VERIFIER_UNREACHABLE}: {error}");
    match error.kind() {
        ErrorKind::ConnectionRefused => SuppressRestarts::new(text).into(),
        _ => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::frozen_text::FailureCause;

    use super::*;

    #[test]
    fn a_lost_verifier_is_decoded_from_the_failure() {
        for kind in [ErrorKind::ConnectionRefused, ErrorKind::TimedOut] {
            let failure = perennial_types::error_chain(&*lost(kind.into()));
            assert_eq!(FailureCause::decode(&failure), Some(FailureCause::VerifierUnreachable), "{failure}");
        }
    }
}
