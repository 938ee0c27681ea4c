//! The thread that takes bytes from a server.

use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use perennial::Waker;

/// Connections that are tried in a row before the task fails.
pub(super) const CONNECT_ATTEMPTS: u32 = 5;

/// Pause between two of them.
const CONNECT_PAUSE: Duration = Duration::from_millis(500);

/// Longest time one of them may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Pieces between thread and task. When the task is slower, the connection's own flow control holds the sender back.
const QUEUE_PIECES: usize = 16;

/// Bytes that are taken from a connection at a time.
const PIECE_BYTES: usize = 64 << 10;

/// What the thread says: `(Connected Bytes*)* (Closed | Unreachable)`.
pub(super) enum Heard {
    Connected(Connection),
    /// Never empty.
    Bytes(Vec<u8>),
    Closed,
    Unreachable(io::Error),
}

/// A connection that ends when this is dropped, and with it the thread's wait for bytes.
pub(super) struct Connection(TcpStream);

impl Drop for Connection {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

/// Starts the thread. It ends when nobody listens any more.
pub(super) fn listen(address: String, waker: Waker) -> io::Result<Receiver<Heard>> {
    let (sender, heard) = sync_channel(QUEUE_PIECES);
    let tell = move |news| sender.send(news).inspect(|()| waker.wake()).is_ok();
    thread::Builder::new().name(format!("socket {address}")).spawn(move || {
        let mut failures = 0;
        while let Err(error) = read(&address, &tell, &mut failures) {
            failures += 1;
            if failures == CONNECT_ATTEMPTS {
                tell(Heard::Unreachable(error));
                return;
            }
            thread::sleep(CONNECT_PAUSE);
        }
    })?;
    Ok(heard)
}

/// Reads one connection until the server closes it, or `tell` says that nobody listens.
fn read(address: &str, tell: &impl Fn(Heard) -> bool, failures: &mut u32) -> io::Result<()> {
    let (mut stream, mut piece) = (connect(address)?, vec![0; PIECE_BYTES]);
    let mut is_wanted = tell(Heard::Connected(Connection(stream.try_clone()?)));
    while is_wanted {
        let count = match stream.read(&mut piece) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            count => count?,
        };
        *failures = 0;
        let bytes = piece.get(..count).unwrap_or_default();
        is_wanted = tell(if count == 0 { Heard::Closed } else { Heard::Bytes(bytes.to_vec()) }) && count > 0;
    }
    Ok(())
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(ErrorKind::InvalidInput, "the host name does not resolve to an address");
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
