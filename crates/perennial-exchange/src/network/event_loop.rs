//! The network thread: polls all sockets of an executor, and runs their timers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token, Waker};

use super::Endpoint;
use super::connection::{Buffers, Connection};
use super::dialer::{Dialer, Lookup};
use crate::Cork;
use crate::liveness::Clock;
use crate::outbound::Outbound;

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);

/// Pause after a failed accept or poll, so that a process out of descriptors does not spin.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Connections accepted before the others are served again.
const ACCEPTS_PER_TURN: usize = 64;

/// A request to the network thread. At most one per peer and one flush are queued.
pub(super) enum Command {
    Connect(Arc<Outbound>),
    Resolved(Lookup),
    FlushAfter(Duration),
}

/// Reaches the network thread.
pub(crate) struct Handle {
    commands: Sender<Command>,
    waker: Waker,
    is_flush_scheduled: AtomicBool,
}

impl Handle {
    pub(super) fn send(&self, command: Command) -> io::Result<()> {
        self.commands.send(command).map_err(|_| io::Error::other("internal error: the network thread has ended"))?;
        self.waker.wake()
    }

    /// Has all connections flushed after `delay`, unless a flush is scheduled already.
    pub(crate) fn flush_after(&self, delay: Duration) {
        if !self.is_flush_scheduled.swap(true, Ordering::SeqCst) {
            // Without the thread there are no heartbeats either, and the peers report the failure.
            _ = self.send(Command::FlushAfter(delay));
        }
    }
}

/// All times are those of the thread's [`Clock`]. `Duration::MAX` is never.
pub(super) struct EventLoop {
    endpoint: Endpoint,
    poll: Poll,
    listener: TcpListener,
    handle: Arc<Handle>,
    commands: Receiver<Command>,
    dialer: Dialer,
    connections: BTreeMap<Token, Connection>,
    last_token: Token,
    /// Connections to serve. Events are edge-triggered, so one stays here until it is drained.
    ready: BTreeSet<Token>,
    buffers: Buffers,
    accept_at: Duration,
    flush_at: Duration,
    heartbeat_at: Duration,
    /// When deadlines are checked next.
    expire_at: Duration,
}

impl EventLoop {
    /// Starts the thread, which runs as long as the process.
    pub(super) fn start(listener: std::net::TcpListener, endpoint: Endpoint) -> io::Result<Arc<Handle>> {
        listener.set_nonblocking(true)?;
        let mut listener = TcpListener::from_std(listener);
        let poll = Poll::new()?;
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        let (sender, commands) = channel();
        let waker = Waker::new(poll.registry(), WAKER)?;
        let handle = Arc::new(Handle { commands: sender, waker, is_flush_scheduled: AtomicBool::new(false) });
        let event_loop = Self {
            dialer: Dialer::new(endpoint.liveness, Arc::clone(&handle)),
            endpoint,
            poll,
            listener,
            handle: Arc::clone(&handle),
            commands,
            connections: BTreeMap::new(),
            last_token: WAKER,
            ready: BTreeSet::new(),
            buffers: Buffers::new(),
            accept_at: Duration::MAX,
            flush_at: Duration::MAX,
            heartbeat_at: Duration::ZERO,
            expire_at: Duration::ZERO,
        };
        std::thread::Builder::new().name("data-network".to_owned()).spawn(move || event_loop.run())?;
        Ok(handle)
    }

    fn run(mut self) {
        let mut events = Events::with_capacity(1024);
        let mut clock = Clock::new(self.endpoint.liveness);
        loop {
            let due = self.accept_at.min(self.flush_at).min(self.expire_at).min(self.dialer.due());
            let timeout = if self.ready.is_empty() { due.saturating_sub(clock.now()) } else { Duration::ZERO };
            match self.poll.poll(&mut events, Some(timeout)) {
                Ok(()) => self.turn(&events, clock.now()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    tracing::warn!(job = %self.endpoint.job, %error, "cannot poll the data exchange connections to \
                        other TaskManagers, retrying");
                    std::thread::sleep(ERROR_PAUSE);
                }
            }
        }
    }

    fn turn(&mut self, events: &Events, now: Duration) {
        let _cork = Cork::begin();
        for event in events {
            if event.token() == LISTENER {
                self.accept_at = now;
            } else if let Some(connection) = self.connections.get_mut(&event.token()) {
                connection.is_closing |= event.is_read_closed() || event.is_error();
                self.ready.insert(event.token());
            }
        }
        for token in std::mem::take(&mut self.ready) {
            let Some(connection) = self.connections.get_mut(&token) else { continue };
            match connection.serve(&self.endpoint, &mut self.buffers, now) {
                Ok(true) => _ = self.ready.insert(token),
                Ok(false) => {}
                Err(error) => self.close(token, &error, now),
            }
        }
        self.buffers.wakeups.wake();
        while let Ok(command) = self.commands.try_recv() {
            match command {
                Command::Connect(outbound) => self.dialer.start(outbound, now),
                Command::Resolved(lookup) => self.dialer.resolved(lookup, now),
                Command::FlushAfter(delay) => self.flush_at = now + delay,
            }
        }
        self.run_timers(now);
    }

    fn run_timers(&mut self, now: Duration) {
        if self.accept_at <= now {
            self.accept_at = self.accept(now);
        }
        while let Some((dial, address)) = self.dialer.next_attempt(now) {
            match TcpStream::connect(address).and_then(|socket| self.register(socket)) {
                Ok((token, socket)) => drop(self.connections.insert(token, Connection::dialed(socket, dial, now))),
                Err(error) => self.dialer.failed(dial, &error, now),
            }
        }
        if self.heartbeat_at <= now {
            self.heartbeat_at = now + self.endpoint.liveness.interval;
            self.connections.values().for_each(Connection::heartbeat);
        }
        if self.flush_at <= now {
            self.flush_at = Duration::MAX;
            self.handle.is_flush_scheduled.store(false, Ordering::SeqCst);
            self.connections.values().for_each(Connection::flush);
        }
        if self.expire_at <= now {
            self.expire(now);
        }
    }

    fn expire(&mut self, now: Duration) {
        let liveness = self.endpoint.liveness;
        let expired = self.connections.iter().filter(|(_, connection)| connection.deadline <= now);
        let expired: Vec<_> = expired.map(|(token, connection)| (*token, connection.timeout_error(liveness))).collect();
        for (token, error) in expired {
            self.close(token, &error, now);
        }
        // No new deadline is nearer than one heartbeat interval.
        let deadlines = self.connections.values().map(|connection| connection.deadline);
        self.expire_at = deadlines.fold(self.heartbeat_at, Duration::min);
    }

    /// Returns when to try again without an event.
    fn accept(&mut self, now: Duration) -> Duration {
        for _ in 0..ACCEPTS_PER_TURN {
            match self.accept_one(now) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Duration::MAX,
                Err(error) => {
                    tracing::warn!(job = %self.endpoint.job, %error, "cannot accept a data exchange connection from \
                        another TaskManager");
                    return now + ERROR_PAUSE;
                }
            }
        }
        now
    }

    fn accept_one(&mut self, now: Duration) -> io::Result<()> {
        let (socket, address) = self.listener.accept()?;
        let (token, socket) = self.register(socket)?;
        self.connections.insert(token, Connection::accepted(socket, address, &self.endpoint, now)?);
        Ok(())
    }

    /// Tokens are not reused, so a late event of a closed socket is ignored.
    fn register(&mut self, mut socket: TcpStream) -> io::Result<(Token, TcpStream)> {
        self.last_token.0 += 1;
        self.poll.registry().register(&mut socket, self.last_token, Interest::READABLE | Interest::WRITABLE)?;
        Ok((self.last_token, socket))
    }

    fn close(&mut self, token: Token, error: &io::Error, now: Duration) {
        if let Some(dial) =
            self.connections.remove(&token).and_then(|connection| connection.fail(&self.endpoint, error))
        {
            self.dialer.failed(dial, error, now);
        }
    }
}
