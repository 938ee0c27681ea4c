//! The other side of the verifiable source and sink: a topic that fills at a rate, and a transactional store.
//!
//! The store fences nobody. It commits whatever a task tells it to, so a mistake of the cluster shows in the output.

use std::io::{self, BufReader, ErrorKind, Read};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use perennial::testing::wire::{self, End, Input, Said, Task};
use perennial_examples::verified_graph::upserts::Row;
use rustix::net::sockopt;
use serde::Deserialize;

use crate::evidence::What;
use crate::journal::Journal;

/// How far the limit of the input is ahead of the clock. Sources do not notice a command that stands still for a shorter time.
const AHEAD: Duration = Duration::from_secs(4);

/// Time between two messages to a source.
const TELL_EVERY: Duration = Duration::from_millis(500);

/// The longest wait for a new connection, and the pause after an error.
const ACCEPT_TIMEOUT: Duration = Duration::from_millis(50);

/// Time for a message to a task.
const WRITE_LIMIT: Duration = Duration::from_secs(1);

/// Time without bytes after which a connection is probed, and after which its machine counts as gone.
const PROBE_AFTER: Duration = Duration::from_secs(2);
const SILENCE_MAX_MS: u32 = 20_000;

/// Connections that are open at a time.
const CONNECTIONS_MAX: usize = 1024;

/// Bytes of one transaction.
const TRANSACTION_MAX: u64 = 1 << 30;

/// A bounded input is half read after this time.
const HALF_READ: Duration = Duration::from_secs(60);

/// Dropped, it ends its threads and connections.
pub(crate) struct Store {
    address: SocketAddr,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// The first message of a connection.
#[derive(Deserialize)]
#[serde(untagged)]
enum Opening {
    Verifier(Said),
    Upserts(Vec<Row>),
}

struct Shared {
    journal: Journal,
    topic: Mutex<Topic>,
}

struct Topic {
    /// The newest message to the sources.
    input: Input,
    /// When the current rate began. The first number arrives when the first source connects.
    began: Option<Instant>,
    /// The time that the numbers before `began` would have taken at the current rate.
    earlier: Duration,
    /// The length of a bounded input that has to last, and the highest rate for it.
    spread: Option<(u64, u64)>,
    sources: Vec<TcpStream>,
    is_closed: bool,
}

impl Store {
    pub(crate) fn start(ip: IpAddr, rate: u64, journal: &Journal) -> Result<Self> {
        let listener = TcpListener::bind((ip, 0)).with_context(|| format!("cannot listen on {ip}"))?;
        sockopt::set_socket_timeout(&listener, sockopt::Timeout::Recv, Some(ACCEPT_TIMEOUT))?;
        let input = Input { rate, elapsed_us: 0, limit: 0, is_whole: false };
        let topic = Mutex::new(Topic {
            input,
            began: None,
            earlier: Duration::ZERO,
            spread: None,
            sources: Vec::new(),
            is_closed: false,
        });
        let (address, shared) = (listener.local_addr()?, Arc::new(Shared { journal: journal.clone(), topic }));
        let serving = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("store".to_owned()).spawn(move || serving.serve(&listener))?;
        Ok(Self { address, shared, thread: Some(thread) })
    }

    /// The arguments that lead a job here.
    pub(crate) fn arguments(&self) -> [String; 2] {
        [format!("--{}", wire::ARGUMENT), self.address.to_string()]
    }

    /// Lowers the rate continuously, so that an input of this length outlasts the faults, however long they take.
    pub(crate) fn spread(&self, records: u64) {
        let mut topic = self.shared.topic();
        topic.spread = Some((records, topic.input.rate));
    }

    /// Changes the rate from now on. Sources multiply rate and elapsed time, so the time is scaled to keep that product.
    pub(crate) fn set_rate(&self, rate: NonZeroU64) {
        let mut topic = self.shared.topic();
        if let Some(began) = topic.began {
            topic.earlier = (topic.earlier + began.elapsed()).mul_f64(topic.input.rate as f64 / rate.get() as f64);
            topic.began = Some(Instant::now());
        }
        topic.input.rate = rate.get();
        topic.spread = None;
        topic.tell();
    }

    /// Ends the input after at least so many records, at a multiple of `round`. Gives its length.
    pub(crate) fn end(&self, least: u64, round: u64) -> u64 {
        let mut topic = self.shared.topic();
        topic.input.limit = topic.input.limit.max(least).next_multiple_of(round);
        topic.input.is_whole = true;
        topic.tell();
        topic.input.limit
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.shared.topic().is_closed = true;
        _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Topic {
    fn tell(&mut self) {
        let Some(elapsed) = self.began.map(|began| self.earlier + began.elapsed()) else { return };
        self.input.elapsed_us = elapsed.as_micros() as u64;
        if let Some((records, rate_max)) = self.spread {
            self.input.rate = spread_rate(records, elapsed).min(rate_max);
        }
        if !self.input.is_whole {
            // A source may have read up to the limit of a higher rate.
            self.input.limit = self.input.limit.max(((elapsed + AHEAD).as_secs_f64() * self.input.rate as f64) as u64);
        }
        let input = self.input;
        self.sources.retain(|source| wire::send(source, &input).is_ok());
    }
}

/// The integral of this rate approaches `records`. It is at least 1, so a very long run can still exhaust a small input.
fn spread_rate(records: u64, elapsed: Duration) -> u64 {
    let rate = records as f64 * HALF_READ.as_secs_f64() / (HALF_READ + elapsed).as_secs_f64().powi(2);
    (rate as u64).max(1)
}

impl Shared {
    fn topic(&self) -> MutexGuard<'_, Topic> {
        self.topic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, listener: &TcpListener) {
        std::thread::scope(|scope| {
            let (mut open, mut told) = (Vec::new(), Instant::now());
            while !self.topic().is_closed {
                // A connection inherits the timeout of its listener.
                let accepted = listener.accept().and_then(|(socket, _)| socket.set_read_timeout(None).map(|()| socket));
                match accepted.and_then(|socket| Ok((socket.try_clone()?, socket))) {
                    Ok((kept, socket)) if open.len() < CONNECTIONS_MAX => {
                        let thread = std::thread::Builder::new().spawn_scoped(scope, move || self.converse(&socket));
                        open.extend(thread.map(|thread| (kept, thread)));
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    _ => std::thread::sleep(ACCEPT_TIMEOUT),
                }
                open.retain(|(_, thread)| !thread.is_finished());
                if told.elapsed() >= TELL_EVERY {
                    told = Instant::now();
                    self.topic().tell();
                }
            }
            open.iter().for_each(|(socket, _)| _ = socket.shutdown(Shutdown::Both));
        });
    }

    fn converse(&self, socket: &TcpStream) {
        let mut reader = BufReader::new(socket);
        match wire::receive(&mut reader) {
            Ok(Opening::Verifier(Said::Hello(task))) => {
                let number = self.open(&task);
                // A conversation ends with an error, because its task ends without a word.
                _ = self.answer(number, task.end, &mut reader);
                let mut now = self.journal.now();
                now.tasks.get_mut(number).map(Option::take);
                now.record(What::Closed(number));
            }
            Ok(Opening::Upserts(rows)) => _ = self.apply_upserts(rows, &mut reader),
            _ => {}
        }
        _ = socket.shutdown(Shutdown::Both);
    }

    /// Applies and acknowledges each message until the connection ends.
    fn apply_upserts(&self, mut rows: Vec<Row>, reader: &mut BufReader<&TcpStream>) -> io::Result<()> {
        let socket = *reader.get_ref();
        socket.set_write_timeout(Some(WRITE_LIMIT))?;
        // The time of its first write orders an attempt, also across rescales and resubmissions.
        let writer = self.journal.us();
        loop {
            rows.into_iter().for_each(|(key, value)| self.journal.now().upsert(writer, key, value));
            wire::send(socket, &())?;
            rows = wire::receive(&mut *reader)?;
        }
    }

    fn open(&self, task: &Task) -> usize {
        let mut now = self.journal.now();
        now.record(What::Opened(task.clone()));
        now.has_wrapper |= task.is_wrapper;
        now.tasks.push(Some(task.clone()));
        now.tasks.len() - 1
    }

    fn answer(&self, task: usize, end: End, reader: &mut BufReader<&TcpStream>) -> io::Result<()> {
        let socket = *reader.get_ref();
        socket.set_nodelay(true)?;
        // A machine that loses power closes no connection.
        sockopt::set_socket_keepalive(socket, true)?;
        sockopt::set_tcp_keepidle(socket, PROBE_AFTER)?;
        sockopt::set_tcp_keepintvl(socket, PROBE_AFTER)?;
        sockopt::set_tcp_user_timeout(socket, SILENCE_MAX_MS)?;
        socket.set_write_timeout(Some(WRITE_LIMIT))?;
        if end == End::Source {
            let mut topic = self.topic();
            topic.began.get_or_insert_with(Instant::now);
            topic.sources.push(socket.try_clone()?);
            topic.tell();
        }
        loop {
            match wire::receive(&mut *reader)? {
                Said::Slice(slice) => {
                    let mut now = self.journal.now();
                    now.has_records |= slice.records > 0;
                    now.lags_us.insert(task, slice.waited_us);
                    now.record(What::Slice(task, slice));
                }
                Said::Prepare { checkpoint, bytes } => {
                    let mut lines = Vec::new();
                    reader.take(bytes.min(TRANSACTION_MAX)).read_to_end(&mut lines)?;
                    if lines.len() as u64 != bytes || str::from_utf8(&lines).is_err() {
                        return Err(ErrorKind::InvalidData.into());
                    }
                    let transaction = self.journal.now().prepare(task, checkpoint, &lines);
                    wire::send(socket, &transaction)?;
                }
                Said::Commit(transaction) => {
                    self.commit(transaction as usize).ok_or(ErrorKind::InvalidData)?;
                    wire::send(socket, &transaction)?;
                }
                Said::Hello(_) => return Err(ErrorKind::InvalidData.into()),
            }
        }
    }

    /// `None` if nobody has prepared the transaction.
    fn commit(&self, transaction: usize) -> Option<()> {
        let mut now = self.journal.now();
        let is_repeated = std::mem::replace(&mut now.transactions.get_mut(transaction)?.1, true);
        now.record(if is_repeated { What::Recommitted(transaction) } else { What::Committed(transaction) });
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upsert_over_that_of_a_later_connection_is_recorded() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let store = Store::start([127, 0, 0, 1].into(), 1, &Journal::create(directory.path())?)?;
        let (old, new) = (TcpStream::connect(store.address)?, TcpStream::connect(store.address)?);
        for (socket, key, is_stale) in [(&old, 1, false), (&new, 1, false), (&old, 2, false), (&old, 1, true)] {
            wire::send(socket, &[(key, 7)])?;
            wire::receive::<()>(BufReader::new(socket))?;
            let events = std::fs::read_to_string(directory.path().join(crate::evidence::EVENTS))?;
            assert_eq!(events.contains("stale-upsert"), is_stale);
        }
        Ok(())
    }

    #[test]
    fn a_spread_input_outlasts_the_run() {
        for (records, seconds) in [(100, 90), (20_000, 600), (10_000_000, 3600)] {
            let read: u64 = (0..seconds).map(|second| spread_rate(records, Duration::from_secs(second))).sum();
            assert!((records / 2..records).contains(&read), "{read} of {records}");
        }
    }
}
