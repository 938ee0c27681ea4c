//! One socket on the network thread: its handshake, its reads and its deadline.
//!
//! ```text
//! Connecting → AwaitingWelcome → Sending        this executor has dialed
//!              AwaitingGreeting → Receiving     it has accepted
//! ```

use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::net::TcpStream;
use perennial_security::TlsSession;

use super::dialer::Dial;
use super::{Endpoint, Peer};
use crate::decoder::Decoder;
use crate::frame::{self, Greeting, HEARTBEAT_CHANNEL, Header, Kind, invalid};
use crate::inbound::{Inbound, Wakeups};
use crate::link::{Link, WRITE_BYTES};
use crate::liveness::Liveness;
use crate::outbound::Outbound;

/// Longest wait for a TCP connection, and for the handshake on it.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Socket buffers on both sides, in bytes.
const SOCKET_BUFFER_BYTES: usize = 1 << 20;

const READ_BYTES: usize = 128 << 10;

/// Reads of one connection before the others are served.
const READS_PER_TURN: usize = 8;

/// Scratch space that all connections share.
pub(super) struct Buffers {
    read: Vec<u8>,
    plaintext: Vec<u8>,
    pub(super) wakeups: Wakeups,
}

impl Buffers {
    pub(super) fn new() -> Self {
        Self { read: vec![0; READ_BYTES], plaintext: Vec::new(), wakeups: Wakeups::default() }
    }
}

enum State {
    Connecting(Dial),
    AwaitingWelcome(Dial),
    Sending(Arc<Outbound>),
    AwaitingGreeting(SocketAddr),
    Receiving { inbound: Inbound, answered: Duration },
}

pub(super) struct Connection {
    socket: Arc<TcpStream>,
    link: Arc<Link>,
    state: State,
    /// The beginning of a greeting, a welcome or a grant.
    partial: Vec<u8>,
    pub(super) deadline: Duration,
    /// The end of the stream has arrived, and no further event will announce it.
    pub(super) is_closing: bool,
}

impl Connection {
    fn new(socket: TcpStream, link: Arc<Link>, deadline: Duration, state: State) -> Self {
        Self { socket: Arc::new(socket), link, state, partial: Vec::new(), deadline, is_closing: false }
    }

    pub(super) fn dialed(socket: TcpStream, dial: Dial, now: Duration) -> Self {
        Self::new(socket, Arc::clone(&dial.outbound.link), now + dial.timeout, State::Connecting(dial))
    }

    pub(super) fn accepted(
        socket: TcpStream,
        from: SocketAddr,
        endpoint: &Endpoint,
        now: Duration,
    ) -> io::Result<Self> {
        let connection = Self::new(socket, Arc::default(), now + HANDSHAKE_TIMEOUT, State::AwaitingGreeting(from));
        connection.begin_handshake(endpoint.members.as_deref().map(TlsSession::server).transpose()?)?;
        Ok(connection)
    }

    fn begin_handshake(&self, tls: Option<TlsSession>) -> io::Result<()> {
        self.socket.set_nodelay(true)?;
        rustix::net::sockopt::set_socket_send_buffer_size(&self.socket, SOCKET_BUFFER_BYTES)?;
        rustix::net::sockopt::set_socket_recv_buffer_size(&self.socket, SOCKET_BUFFER_BYTES)?;
        self.link.attach(Arc::clone(&self.socket), tls);
        Ok(())
    }

    /// Reads and writes after an event. Returns whether there may be more to read.
    pub(super) fn serve(&mut self, endpoint: &Endpoint, buffers: &mut Buffers, now: Duration) -> io::Result<bool> {
        if !self.finish_connecting(endpoint, now)? {
            return Ok(false);
        }
        let mut has_more = true;
        for _ in 0..READS_PER_TURN {
            has_more = match self.read(endpoint, buffers, now) {
                // A short read has drained the socket, which saves the system call that would say so.
                Ok(was_full) => was_full || self.is_closing,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => false,
                Err(error) => return Err(error),
            };
            if !has_more {
                break;
            }
        }
        self.link.resume();
        Ok(has_more)
    }

    /// Sends the greeting once TCP has connected. Returns false until then.
    fn finish_connecting(&mut self, endpoint: &Endpoint, now: Duration) -> io::Result<bool> {
        let State::Connecting(dial) = &self.state else { return Ok(true) };
        if let Some(error) = self.socket.take_error()? {
            return Err(error);
        }
        if self.socket.peer_addr().is_err() {
            return Ok(false);
        }
        self.begin_handshake(endpoint.members.as_deref().map(TlsSession::client).transpose()?)?;
        let greeting = Greeting { job: endpoint.job, from: endpoint.name.clone(), to: dial.outbound.peer.name.clone() };
        self.link.send_handshake(&greeting.encode());
        self.deadline = now + dial.timeout;
        self.state = State::AwaitingWelcome(dial.clone());
        Ok(true)
    }

    /// Reads once. Returns whether that has filled the buffer.
    fn read(&mut self, endpoint: &Endpoint, buffers: &mut Buffers, now: Duration) -> io::Result<bool> {
        let is_encrypted = endpoint.members.is_some();
        let mut decoder = match &mut self.state {
            State::Receiving { inbound, .. } if !is_encrypted => Some(&mut inbound.decoder),
            _ => None,
        };
        let limit = decoder.as_ref().map_or(READ_BYTES, |decoder| decoder.read_limit().min(READ_BYTES));
        let direct = decoder.as_mut().and_then(|decoder| decoder.space());
        let is_direct = direct.is_some();
        let space = direct.or(buffers.read.get_mut(..limit)).unwrap_or_default();
        let count = (&*self.socket).read(space)?;
        if count == 0 {
            let closed = || io::Error::new(io::ErrorKind::ConnectionAborted, "the peer closed the connection");
            return Err(self.link.take_error().unwrap_or_else(closed));
        }
        let was_full = count == space.len();
        let mut received = buffers.read.get(..count).unwrap_or_default();
        if let Some(decoder) = decoder.filter(|_| is_direct) {
            decoder.advance(count);
            received = &[];
        } else if is_encrypted {
            buffers.plaintext.clear();
            self.link.decrypt(received, &mut buffers.plaintext)?;
            received = &buffers.plaintext;
        }
        self.receive(received, endpoint, &mut buffers.wakeups, now)?;
        if count >= WRITE_BYTES {
            buffers.wakeups.wake();
        }
        Ok(was_full)
    }

    fn receive(&mut self, bytes: &[u8], endpoint: &Endpoint, wakeups: &mut Wakeups, now: Duration) -> io::Result<()> {
        let mut joined = std::mem::take(&mut self.partial);
        let bytes = if joined.is_empty() {
            bytes
        } else {
            joined.extend_from_slice(bytes);
            &joined
        };
        let rest = match self.finish_handshake(bytes, endpoint, now) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.partial = bytes.to_vec();
                return Ok(());
            }
            result => result?,
        };
        self.deadline = endpoint.liveness.deadline(now);
        match &mut self.state {
            State::Sending(outbound) => self.partial = outbound.receive(rest).to_vec(),
            State::Receiving { inbound, answered } => {
                // Half an interval, so that each heartbeat of an idle peer is answered.
                if now - *answered >= endpoint.liveness.interval / 2 {
                    self.link.send(&frame::encode_grant(HEARTBEAT_CHANNEL, 0, 0));
                    *answered = now;
                }
                inbound.receive(rest, wakeups)?;
            }
            State::Connecting(_) | State::AwaitingWelcome(_) | State::AwaitingGreeting(_) => {}
        }
        Ok(())
    }

    /// Returns the bytes that follow the handshake. Fails with `UnexpectedEof` while it is incomplete.
    fn finish_handshake<'a>(
        &mut self,
        mut bytes: &'a [u8],
        endpoint: &Endpoint,
        now: Duration,
    ) -> io::Result<&'a [u8]> {
        self.state = match &self.state {
            State::AwaitingWelcome(dial) => {
                frame::read_welcome(&mut bytes)?;
                State::Sending(Arc::clone(&dial.outbound))
            }
            State::AwaitingGreeting(address) => {
                let greeting = Greeting::read(&mut bytes)?;
                let refusal = endpoint.refusal(&greeting);
                self.link.send_handshake(&frame::encode_welcome(refusal.as_deref()));
                if let Some(refusal) = refusal {
                    return Err(invalid(format!("TaskManager `{}` tried to connect, but {refusal}", greeting.from)));
                }
                let peer = Peer { name: greeting.from, address: address.to_string() };
                let decoder = Decoder::new(endpoint.pool.clone());
                let inbound = Inbound::new(peer, Arc::clone(&self.link), Arc::clone(&endpoint.inputs), decoder);
                State::Receiving { inbound, answered: now }
            }
            State::Connecting(_) | State::Sending(_) | State::Receiving { .. } => return Ok(bytes),
        };
        self.link.open();
        Ok(bytes)
    }

    /// Also writes the frames of a corked thread that is blocked in user code.
    pub(super) fn heartbeat(&self) {
        if matches!(self.state, State::Sending(_)) {
            self.link.enqueue(&Header::new(Kind::Heartbeat, HEARTBEAT_CHANNEL).encode());
        }
        self.flush();
    }

    pub(super) fn flush(&self) {
        self.link.flush();
    }

    /// What it means that the deadline has passed.
    pub(super) fn timeout_error(&self, liveness: Liveness) -> io::Error {
        let reason = match self.state {
            State::Connecting(_) => "connection timed out".to_owned(),
            State::AwaitingWelcome(_) => "the peer does not answer the handshake".to_owned(),
            State::AwaitingGreeting(_) => "the peer sent no handshake".to_owned(),
            State::Sending(_) | State::Receiving { .. } => {
                let timeout = perennial_types::format_duration(liveness.timeout);
                format!("nothing was received for {timeout} (heartbeat.timeout)")
            }
        };
        io::Error::new(io::ErrorKind::TimedOut, reason)
    }

    /// Closes the socket, and fails the tasks that use it. Returns the dial instead if it was only an attempt.
    pub(super) fn fail(self, endpoint: &Endpoint, error: &io::Error) -> Option<Dial> {
        match self.state {
            State::Connecting(dial) | State::AwaitingWelcome(dial) => {
                self.link.detach();
                return Some(dial);
            }
            State::Sending(outbound) => outbound.fail(error),
            // A probe only connects.
            State::AwaitingGreeting(_) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            State::AwaitingGreeting(_) => tracing::warn!(job = %endpoint.job, %error, "rejected an incoming data \
                exchange connection"),
            State::Receiving { inbound, .. } => inbound.fail(&endpoint.name, error),
        }
        None
    }
}
