//! A connection to another executor, from the side that sends data on it.
//!
//! The slot thread that has made a frame sends it itself, without waiting: in the usual case that is one system call, no
//! other thread and no copy besides the kernel's. Only what the socket does not take at once goes to the
//! connection's writer thread, which waits in its stead. What bounds that queue is credit: a data frame comes only where
//! credit was taken, and other frames are few.

use std::collections::{HashMap, VecDeque};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use perennial_security::Members;
use perennial_types::Record;
use rustix::net::SendFlags;

use crate::event_time::Control;
use crate::frame::{
    self, ChannelKey, GRANT_BYTES, Greeting, HEADER_BYTES, HEARTBEAT_CHANNEL, Header, Kind, PAYLOAD_BYTES_MAX,
};
use crate::liveness::Liveness;
use crate::stream::Stream;
use crate::{Credit, ExchangeError, Room};

/// How long the name of a peer may take to resolve: name servers learn of a new machine with a delay.
const RESOLVE_DEADLINE: Duration = Duration::from_secs(30);

/// Longest single attempt, and longest wait for the answer to the greeting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause before the second attempt; it doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE: Duration = Duration::from_millis(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(250);

/// Emptied frame buffers kept for the next frames: as many as slots and some in the queue.
const SPARE_BUFFERS_MAX: usize = 16;

/// Socket buffers on both sides, in bytes.
pub(crate) const SOCKET_BUFFER_BYTES: usize = 1 << 20;

#[derive(Default)]
struct State {
    stream: Option<Arc<Stream>>,
    /// Frames that wait for the socket, the first one sent up to `sent`.
    queue: VecDeque<Vec<u8>>,
    sent: usize,
    spare: Vec<Vec<u8>>,
    /// Channels that have neither ended nor been closed.
    channels: HashMap<u32, Arc<Credit>>,
    next_channel: u32,
    /// Whether a producer has finished. It is not told of a failure any more.
    has_ended_channel: bool,
    failure: Option<ExchangeError>,
}

/// A connection to another executor, made in the background.
pub(crate) struct Outbound {
    /// This executor's name.
    own: String,
    peer: String,
    liveness: Liveness,
    state: Mutex<State>,
    /// Tells the writer thread that the queue has something.
    queued: Condvar,
}

impl Outbound {
    /// Begins to connect.
    pub(crate) fn connect(
        greeting: Greeting,
        address: String,
        members: Option<Arc<Members>>,
        liveness: Liveness,
    ) -> io::Result<Arc<Self>> {
        let peer = format!("{} at {address}", greeting.to);
        let own = greeting.from.clone();
        let outbound = Arc::new(Self { own, peer, liveness, state: Mutex::default(), queued: Condvar::new() });
        let writer = Arc::clone(&outbound);
        std::thread::Builder::new().name(format!("to-{}", greeting.to)).spawn(move || {
            if let Err(error) = writer.run(&greeting, &address, members.as_deref()) {
                writer.fail(&error);
            }
        })?;
        Ok(outbound)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether new channels can still be opened on it.
    pub(crate) fn is_usable(&self) -> bool {
        self.lock().failure.is_none()
    }

    /// Opens a channel. It has no credit until the consumer grants some.
    pub(crate) fn open(self: &Arc<Self>, key: &ChannelKey, room: Arc<Room>) -> RemoteSender {
        let credit = Arc::new(Credit::new(0, room));
        let mut state = self.lock();
        let channel = state.next_channel;
        state.next_channel += 1;
        match &state.failure {
            Some(error) => credit.room().fail(error.clone()),
            None => {
                state.channels.insert(channel, Arc::clone(&credit));
            }
        }
        drop(state);
        self.send(channel, 0, Kind::Open, &mut |frame| frame.extend(key.encode()));
        RemoteSender { outbound: Arc::clone(self), channel, credit, open: true }
    }

    /// Makes a frame and sends it, or leaves it to the writer thread. Returns its size.
    fn send(&self, channel: u32, count: u32, kind: Kind, payload: &mut dyn FnMut(&mut Vec<u8>)) -> usize {
        let mut frame = self.lock().spare.pop().unwrap_or_default();
        frame.clear();
        frame.extend([0; HEADER_BYTES]);
        payload(&mut frame);
        let payload_bytes = frame.len() - HEADER_BYTES;
        if payload_bytes > PAYLOAD_BYTES_MAX {
            let reason = format!("a batch takes {payload_bytes} bytes encoded, at most {PAYLOAD_BYTES_MAX} travel");
            self.fail(&io::Error::other(reason));
            return 0;
        }
        let header = Header { payload_bytes, channel, count, kind }.encode();
        if let Some(space) = frame.first_chunk_mut::<HEADER_BYTES>() {
            *space = header;
        }
        let bytes = frame.len();
        let mut state = self.lock();
        if state.failure.is_some() {
            return bytes;
        }
        let mut sent = 0;
        // What is encrypted is left to the writer thread.
        if let Some(Stream::Clear(stream)) = state.stream.as_deref()
            && state.queue.is_empty()
        {
            match rustix::net::send(stream, &frame, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(count) => sent = count,
                Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => {}
                Err(error) => {
                    drop(state);
                    self.fail(&error.into());
                    return bytes;
                }
            }
        }
        if sent == frame.len() {
            state.keep(frame);
        } else {
            if state.queue.is_empty() {
                state.sent = sent;
            }
            state.queue.push_back(frame);
            self.queued.notify_one();
        }
        bytes
    }

    /// The writer thread.
    fn run(self: &Arc<Self>, greeting: &Greeting, address: &str, members: Option<&Members>) -> io::Result<()> {
        let stream = loop {
            match connect(greeting, address, members, self.liveness) {
                // No task would report the failure, and the consumers would wait for the queued ends forever.
                Err(error) if error.kind() == io::ErrorKind::TimedOut && self.lock().has_only_ended_channels() => {}
                connected => break Arc::new(connected?),
            }
        };
        let reading = (Arc::clone(self), Arc::clone(&stream));
        std::thread::Builder::new().name(format!("credit-{}", greeting.to)).spawn(move || {
            let (outbound, stream) = reading;
            let error = outbound.read_grants(&stream);
            outbound.fail(&error);
        })?;
        let mut state = self.lock();
        state.stream = Some(Arc::clone(&stream));
        loop {
            if state.failure.is_some() {
                return Ok(());
            }
            let Some(frame) = state.queue.front_mut().map(std::mem::take) else {
                let waited;
                (state, waited) =
                    self.queued.wait_timeout(state, self.liveness.interval).unwrap_or_else(PoisonError::into_inner);
                if waited.timed_out() && state.queue.is_empty() {
                    let heartbeat =
                        Header { payload_bytes: 0, channel: HEARTBEAT_CHANNEL, count: 0, kind: Kind::Heartbeat };
                    state.queue.push_back(heartbeat.encode().to_vec());
                }
                continue;
            };
            // The emptied first place keeps slot threads from overtaking.
            let sent = std::mem::take(&mut state.sent);
            drop(state);
            (&*stream).write_all(frame.get(sent..).unwrap_or_default())?;
            state = self.lock();
            state.queue.pop_front();
            state.keep(frame);
        }
    }

    fn read_grants(&self, stream: &Stream) -> io::Error {
        let mut buffer = [0; 512 * GRANT_BYTES];
        let mut filled = 0;
        loop {
            let Some(space) = buffer.get_mut(filled..) else { return io::ErrorKind::InvalidData.into() };
            match self.liveness.read(stream, space) {
                Ok(0) => return io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection"),
                Ok(count) => filled += count,
                Err(error) => return error,
            }
            let (grants, rest) = buffer.get(..filled).unwrap_or_default().as_chunks::<GRANT_BYTES>();
            let state = self.lock();
            for grant in grants {
                let (channel, count, limit) = frame::decode_grant(*grant);
                // A channel that has ended needs none, and a heartbeat has no channel.
                if let Some(credit) = state.channels.get(&channel) {
                    credit.set_limit(limit);
                    credit.give(count);
                }
            }
            drop(state);
            let rest = rest.len();
            buffer.copy_within(filled - rest..filled, 0);
            filled = rest;
        }
    }

    /// Ends the connection. Tasks with open channels on it fail.
    fn fail(&self, error: &io::Error) {
        let mut state = self.lock();
        if state.failure.is_some() {
            return;
        }
        let error = ExchangeError::of_connection(&self.own, &self.peer, error);
        state.failure = Some(error.clone());
        state.queue.clear();
        if let Some(stream) = state.stream.take() {
            stream.shutdown();
        }
        for (_, credit) in state.channels.drain() {
            credit.room().fail(error.clone());
        }
        self.queued.notify_one();
    }
}

impl State {
    fn has_only_ended_channels(&self) -> bool {
        self.has_ended_channel && self.channels.is_empty()
    }

    fn keep(&mut self, frame: Vec<u8>) {
        if self.spare.len() < SPARE_BUFFERS_MAX {
            self.spare.push(frame);
        }
    }
}

/// Tries until the peer counts as unreachable. Its port is open before any task is deployed that sends to it.
fn connect(greeting: &Greeting, address: &str, members: Option<&Members>, liveness: Liveness) -> io::Result<Stream> {
    let start = Instant::now();
    let mut pause = RETRY_PAUSE;
    loop {
        let timeout = liveness.timeout.saturating_sub(start.elapsed()).clamp(liveness.interval, CONNECT_TIMEOUT);
        let (connected, deadline) = match address.to_socket_addrs() {
            Ok(addresses) => (try_connect(greeting, addresses, members, timeout), liveness.timeout),
            Err(error) => (Err(error), liveness.timeout.max(RESOLVE_DEADLINE)),
        };
        match connected {
            Ok(stream) => {
                stream.socket().set_read_timeout(Some(liveness.interval))?;
                return Ok(stream);
            }
            // What was understood and refused is refused the next time too.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(error),
            Err(error) if start.elapsed() >= deadline => {
                let cause = match error.kind() {
                    io::ErrorKind::WouldBlock => "it does not answer".to_owned(),
                    _ => error.to_string(),
                };
                let waited = perennial_types::format_duration(deadline);
                return Err(io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {waited}: {cause}")));
            }
            Err(_) => {
                std::thread::sleep(pause);
                pause = (pause * 2).min(RETRY_PAUSE_MAX);
            }
        }
    }
}

fn try_connect(
    greeting: &Greeting,
    addresses: impl Iterator<Item = SocketAddr>,
    members: Option<&Members>,
    timeout: Duration,
) -> io::Result<Stream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(socket) => {
                prepare(&socket)?;
                socket.set_read_timeout(Some(timeout))?;
                let stream = Stream::connect(socket, members)?;
                greeting.write(&mut &stream)?;
                frame::read_welcome(&mut &stream)?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Options of a data connection, on both sides.
pub(crate) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    rustix::net::sockopt::set_socket_send_buffer_size(stream, SOCKET_BUFFER_BYTES)?;
    rustix::net::sockopt::set_socket_recv_buffer_size(stream, SOCKET_BUFFER_BYTES)?;
    Ok(())
}

/// A channel to a task of another process, seen from its producer.
pub struct RemoteSender {
    outbound: Arc<Outbound>,
    channel: u32,
    credit: Arc<Credit>,
    open: bool,
}

impl RemoteSender {
    pub(crate) fn credit(&self) -> &Arc<Credit> {
        &self.credit
    }

    /// Sends a batch for which credit was taken. Returns the bytes it took.
    pub(crate) fn send<T: Record>(&self, batch: &[T]) -> usize {
        self.outbound.send(self.channel, batch.len() as u32, Kind::Data, &mut |frame| T::encode_batch(batch, frame))
    }

    /// Sends what needs no credit. Returns the bytes it took.
    pub(crate) fn send_control(&self, control: Control) -> usize {
        self.outbound.send(self.channel, 0, control.kind(), &mut |frame| control.encode(frame))
    }

    /// Sends the end of the channel.
    pub(crate) fn send_end(&mut self) {
        self.close(Kind::End);
    }

    fn close(&mut self, kind: Kind) {
        if std::mem::take(&mut self.open) {
            self.outbound.send(self.channel, 0, kind, &mut |_| {});
            let mut state = self.outbound.lock();
            state.channels.remove(&self.channel);
            state.has_ended_channel |= kind == Kind::End;
        }
    }
}

impl Drop for RemoteSender {
    fn drop(&mut self) {
        self.close(Kind::Close);
    }
}
