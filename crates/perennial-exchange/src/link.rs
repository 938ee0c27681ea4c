//! The write side of a connection, shared by slot threads and the network thread.
//!
//! The thread that has made a frame encrypts and writes it, without blocking. What the socket does not accept is buffered, and the
//! network thread writes it later. Credit bounds the data in that buffer, and the liveness timeout bounds the other frames.

use std::io::{self, Write};
use std::net::Shutdown;
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut, BytesMut};
use mio::net::TcpStream;
use perennial_security::TlsSession;
use perennial_types::lock;

use crate::cork;

/// This much data is worth a system call of its own.
pub(crate) const WRITE_BYTES: usize = 32 << 10;

/// A connected socket.
struct Stream {
    socket: Arc<TcpStream>,
    tls: Option<TlsSession>,
    /// What the socket has not accepted yet; ciphertext with TLS.
    unsent: BytesMut,
    error: Option<io::Error>,
}

impl Stream {
    fn send(&mut self, bytes: &[u8]) {
        let is_writable = self.unsent.is_empty();
        let Some(tls) = &mut self.tls else {
            let written = if is_writable { self.write(bytes) } else { 0 };
            return self.unsent.extend_from_slice(bytes.get(written..).unwrap_or_default());
        };
        // With the overhead of TLS records, so that the buffer is allocated once.
        self.unsent.reserve(bytes.len() + bytes.len() / 256);
        match tls.encrypt(bytes, &mut (&mut self.unsent).writer()) {
            Ok(()) if is_writable => self.resume(),
            Ok(()) => {}
            Err(error) => self.fail(error),
        }
    }

    fn resume(&mut self) {
        let mut unsent = std::mem::take(&mut self.unsent);
        unsent.advance(self.write(&unsent));
        if !unsent.is_empty() {
            self.unsent = unsent;
        }
    }

    /// Writes until the socket is full, and returns the number of bytes. A broken socket discards them all.
    fn write(&mut self, bytes: &[u8]) -> usize {
        let mut written = 0;
        while let (Some(rest @ [_, ..]), None) = (bytes.get(written..), &self.error) {
            match (&*self.socket).write(rest) {
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return written,
                Err(error) => self.fail(error),
            }
        }
        bytes.len()
    }

    /// The network thread reports the error when it has read all that the peer has sent.
    fn fail(&mut self, error: io::Error) {
        self.error = Some(error);
        _ = self.socket.shutdown(Shutdown::Write);
    }
}

#[derive(Default, PartialEq, Eq)]
enum Phase {
    /// Frames are kept until the handshake is complete, across connection attempts.
    #[default]
    Connecting,
    Open,
    Closed,
}

#[derive(Default)]
struct State {
    phase: Phase,
    stream: Option<Stream>,
    /// Frames for the next write.
    frames: Vec<u8>,
}

impl State {
    fn flush(&mut self) {
        if let (Phase::Open, Some(stream), [_, ..]) = (&self.phase, &mut self.stream, self.frames.as_slice()) {
            stream.send(&std::mem::take(&mut self.frames));
        }
    }
}

/// Sends frames in the order in which it gets them.
#[derive(Default)]
pub(crate) struct Link(Mutex<State>);

impl Link {
    /// Sends a frame now, or when this thread's [`Cork`](crate::Cork) is dropped.
    pub(crate) fn send(self: &Arc<Self>, frame: &[u8]) {
        self.enqueue(frame);
        if !cork::defer(self) {
            self.flush();
        }
    }

    /// Adds a frame to the next write.
    pub(crate) fn enqueue(&self, frame: &[u8]) {
        let state = &mut *lock(&self.0);
        match (&state.phase, &mut state.stream) {
            (Phase::Closed, _) => {}
            (Phase::Open, Some(stream)) if frame.len() >= WRITE_BYTES && state.frames.is_empty() => stream.send(frame),
            _ => state.frames.extend_from_slice(frame),
        }
        if state.frames.len() >= WRITE_BYTES {
            state.flush();
        }
    }

    pub(crate) fn flush(&self) {
        lock(&self.0).flush();
    }

    /// The socket has become writable.
    pub(crate) fn resume(&self) {
        if let Some(stream) = &mut lock(&self.0).stream {
            stream.resume();
        }
    }

    /// Begins a handshake on this socket.
    pub(crate) fn attach(&self, socket: Arc<TcpStream>, tls: Option<TlsSession>) {
        lock(&self.0).stream = Some(Stream { socket, tls, unsent: BytesMut::new(), error: None });
    }

    /// Drops the socket of a failed handshake.
    pub(crate) fn detach(&self) {
        lock(&self.0).stream = None;
    }

    /// Sends a greeting or its answer, ahead of all frames.
    pub(crate) fn send_handshake(&self, bytes: &[u8]) {
        if let Some(stream) = &mut lock(&self.0).stream {
            stream.send(bytes);
        }
    }

    /// The handshake is complete.
    pub(crate) fn open(&self) {
        let mut state = lock(&self.0);
        state.phase = Phase::Open;
        state.flush();
    }

    /// Decrypts received bytes. It is done here because both directions share one TLS session.
    pub(crate) fn decrypt(&self, ciphertext: &[u8], plaintext: &mut Vec<u8>) -> io::Result<()> {
        let mut state = lock(&self.0);
        let Some(stream) = &mut state.stream else { return Ok(()) };
        let result = stream.tls.as_mut().map_or(Ok(()), |tls| tls.decrypt(ciphertext, plaintext));
        stream.send(&[]);
        result
    }

    /// Why a write has failed, if one has.
    pub(crate) fn take_error(&self) -> Option<io::Error> {
        lock(&self.0).stream.as_mut()?.error.take()
    }

    /// Shuts the connection down, and discards all frames from now on.
    pub(crate) fn close(&self) {
        let state = std::mem::replace(&mut *lock(&self.0), State { phase: Phase::Closed, ..State::default() });
        if let Some(stream) = state.stream {
            // It may be closed already.
            _ = stream.socket.shutdown(Shutdown::Both);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixDatagram;

    use super::*;
    use crate::Cork;

    #[test]
    fn a_cork_makes_one_write_of_small_frames_and_does_not_delay_large_ones() {
        // A datagram socket shows where each write ends.
        let (near, far) = UnixDatagram::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        let writes = || std::iter::from_fn(|| far.recv(&mut vec![0; 2 * WRITE_BYTES]).ok()).collect::<Vec<_>>();
        let link = Arc::new(Link::default());
        link.attach(Arc::new(TcpStream::from_std(OwnedFd::from(near).into())), None);
        link.open();
        let cork = Cork::begin();
        link.send(&vec![0; WRITE_BYTES]);
        (0..100).for_each(|_| link.send(&[0; 16]));
        assert_eq!(writes(), [WRITE_BYTES]);
        drop(cork);
        link.send(&[0; 16]);
        assert_eq!(writes(), [1600, 16]);
        assert_eq!(lock(&link.0).frames.capacity(), 0);
    }
}
