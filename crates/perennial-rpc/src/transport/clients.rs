//! How many connections clients may have, and which of them gives way to a new one.
//!
//! A process has a limited number of open files, and needs them for its log, its peers and its checkpoints. So clients get half
//! of them, at all ports together. When these are in use, a new client gets the place of the connection that has been silent for
//! longest: scripts that forget their connections, or say half a request, keep nobody out.
//!
//! Anybody may connect to the port of the members, too. A connection there is a stranger until its first request. Strangers get
//! an eighth of the files, so clients never take the place of a member.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Poll};

use perennial_types::lock;
use rustix::process::{Resource, getrlimit};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body as Answer;
use tonic::codegen::{Body, Bytes};

/// More connections than people, tools and clients have, whatever the process may open: each takes some kilobytes.
const CONNECTIONS_MAX: usize = 8192;

/// Connections that share a number of files.
#[derive(Debug)]
pub(super) struct Clients {
    most: usize,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    /// Counts connections and requests, as a clock.
    now: u64,
    connections: BTreeMap<u64, Connection>,
}

#[derive(Debug)]
struct Connection {
    /// Requests that are not answered to the end.
    requests: usize,
    /// When the last request began or ended.
    used: u64,
    close: CancellationToken,
}

impl Clients {
    /// The clients of all ports of this process.
    pub(super) fn of_this_process() -> Arc<Self> {
        static ALL: LazyLock<Arc<Clients>> = LazyLock::new(|| Clients::with_share(2));
        Arc::clone(&ALL)
    }

    /// Connections to the port of the members that have made no request yet.
    pub(super) fn strangers() -> Arc<Self> {
        Self::with_share(8)
    }

    /// As many as one of so many parts of the files that this process may open.
    fn with_share(parts: usize) -> Arc<Self> {
        let files = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |files| files as usize);
        Self::at_most((files / parts).clamp(1, CONNECTIONS_MAX))
    }

    pub(super) fn at_most(most: usize) -> Arc<Self> {
        Arc::new(Self { most, open: Mutex::default() })
    }

    /// Whether there is room for one more, if need be after the longest silent one is closed. False: all of them have requests.
    pub(super) fn make_room(&self) -> bool {
        let mut open = lock(&self.open);
        if open.connections.len() < self.most {
            return true;
        }
        let silent = open.connections.iter().filter(|(_, connection)| connection.requests == 0);
        let Some(longest) = silent.min_by_key(|(_, connection)| connection.used).map(|(number, _)| *number) else {
            return false;
        };
        if let Some(connection) = open.connections.remove(&longest) {
            connection.close.cancel();
        }
        true
    }

    /// Counts a new connection.
    pub(super) fn connected(self: &Arc<Self>) -> Connected {
        let (mut open, close) = (lock(&self.open), CancellationToken::new());
        open.now += 1;
        let number = open.now;
        open.connections.insert(number, Connection { requests: 0, used: number, close: close.clone() });
        drop(open);
        Connected { number, close, clients: Arc::clone(self) }
    }
}

/// A connection, for as long as it is open.
#[derive(Debug)]
pub(super) struct Connected {
    number: u64,
    close: CancellationToken,
    clients: Arc<Clients>,
}

impl Connected {
    /// Resolves when the connection has to give way.
    pub(super) async fn gives_way(&self) {
        self.close.cancelled().await;
    }

    /// Counts a request until it is answered to the end.
    pub(super) fn request(self: &Arc<Self>) -> Requested {
        self.note(|requests| requests + 1);
        Requested(Arc::clone(self))
    }

    /// The connection is not counted any more, and never gives way.
    pub(super) fn leave(&self) {
        lock(&self.clients.open).connections.remove(&self.number);
    }

    fn note(&self, change: impl Fn(usize) -> usize) {
        let mut open = lock(&self.clients.open);
        open.now += 1;
        let now = open.now;
        if let Some(connection) = open.connections.get_mut(&self.number) {
            (connection.requests, connection.used) = (change(connection.requests), now);
        }
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.leave();
    }
}

/// A request that is not answered to the end.
#[derive(Debug)]
pub(super) struct Requested(Arc<Connected>);

impl Requested {
    /// An answer with which this request ends.
    pub(super) fn until_sent(self, answer: Answer) -> Answer {
        Answer::new(Sending { answer, _request: self })
    }
}

impl Drop for Requested {
    fn drop(&mut self) {
        self.0.note(|requests| requests.saturating_sub(1));
    }
}

/// An answer on its way, which may take as long as somebody watches.
struct Sending {
    answer: Answer,
    _request: Requested,
}

impl Body for Sending {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        Pin::new(&mut self.answer).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.answer.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.answer.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_silent_connection_gives_way() {
        let clients = Clients::at_most(3);
        let [first, second, third] = [(); 3].map(|()| Arc::new(clients.connected()));
        // The first has a request, and the second has had one since the third has come.
        let request = first.request();
        drop(second.request());
        assert!(clients.make_room());
        assert_eq!([&first, &second, &third].map(|it| it.close.is_cancelled()), [false, false, true]);
        let fourth = Arc::new(clients.connected());
        let requests = [second.request(), fourth.request()];
        assert!(!clients.make_room(), "all of them have requests");
        drop((request, requests));
        assert!(clients.make_room() && first.close.is_cancelled());
        drop((first, second));
        assert_eq!(lock(&clients.open).connections.len(), 1);
    }
}
