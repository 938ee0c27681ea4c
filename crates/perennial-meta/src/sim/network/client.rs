//! The calling side of a connection between members.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use perennial_rpc::raft::{PayloadStream, RaftCall, RaftClientConfig, RaftIdentity, RaftRpcError};
use perennial_rpc::transport::LookupError;
use perennial_types::{Incarnation, JobManagerId};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::super::ground::Here;
use super::{ConnId, Event, Frame, Net, Node, Request, Transfer, Way};

/// Has the methods of [`perennial_rpc::raft::RaftClient`].
#[derive(Clone)]
pub(crate) struct RaftClient {
    peer: JobManagerId,
    from: Node,
    net: Net,
}

impl RaftClient {
    /// A client of the simulated process that runs now.
    pub(crate) fn new(config: &RaftClientConfig) -> Result<Self, RaftRpcError> {
        let Some(Here { node, net, .. }) = Here::current() else {
            return Err(RaftRpcError::NotReady("no simulation is running".to_owned()));
        };
        Ok(Self { peer: config.peer, from: node, net })
    }

    pub(crate) async fn call(
        &self,
        call: RaftCall,
        identity: RaftIdentity,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, RaftRpcError> {
        let deadline = self.look_up(deadline).await?;
        let answer = self.net.ask(self.from, self.node(), call, identity, payload);
        match timeout_at(deadline, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(self.gone()),
            Err(_) => Err(RaftRpcError::Timeout { peer: self.peer }),
        }
    }

    pub(crate) async fn append_stream(
        &self,
        identity: RaftIdentity,
        requests: impl Stream<Item = Bytes> + Send + 'static,
        deadline: Duration,
    ) -> Result<PayloadStream, RaftRpcError> {
        let deadline = self.look_up(deadline).await?;
        let mut answers = self.open(identity, Transfer::Appends, requests);
        match timeout_at(deadline, answers.frames.recv()).await {
            Ok(Some(Frame::Accepted)) => {}
            Ok(Some(Frame::Answer(Err(error)))) => return Err(error),
            Ok(_) => return Err(self.gone()),
            Err(_) => return Err(RaftRpcError::Timeout { peer: self.peer }),
        }
        Ok(answers.into_stream())
    }

    pub(crate) async fn install_snapshot(
        &self,
        identity: RaftIdentity,
        payloads: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Bytes, RaftRpcError> {
        self.net.look_up(self.from, self.node()).await.map_err(|error| self.unresolved(&error))?;
        let mut answers = self.open(identity, Transfer::Snapshot, payloads);
        match answers.frames.recv().await {
            Some(Frame::Answer(answer)) => answer,
            _ => Err(self.gone()),
        }
    }

    /// The model has no connections to prepare.
    pub(crate) async fn prepare_transfers(&self, _: RaftIdentity, _: Duration) {}

    pub(crate) async fn watch(
        &self,
        identity: RaftIdentity,
        deadline: Duration,
    ) -> Result<(Incarnation, PayloadStream), RaftRpcError> {
        let deadline = self.look_up(deadline).await?;
        let mut answers = self.open(identity, Transfer::Watch, stream::empty());
        let first = match timeout_at(deadline, answers.frames.recv()).await {
            Ok(Some(Frame::Answer(answer))) => answer?,
            Ok(_) => return Err(self.gone()),
            Err(_) => return Err(RaftRpcError::Timeout { peer: self.peer }),
        };
        let incarnation = first.as_ref().try_into().map(Incarnation::from_bytes);
        let incarnation = incarnation.map_err(|_| RaftRpcError::Malformed("incarnation".to_owned()))?;
        Ok((incarnation, answers.into_stream()))
    }

    fn open(
        &self,
        identity: RaftIdentity,
        transfer: Transfer,
        payloads: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Answers {
        let (conn, frames, gone) = self.net.open(self.from, self.node());
        let (net, from, to) = (self.net.clone(), self.from, self.node());
        // The identity travels with the first payload, so the called side learns of a transfer only when that has arrived.
        let mut opening = Some(Frame::Open(identity, transfer));
        if let Some(opening) = opening.take_if(|_| transfer == Transfer::Watch) {
            net.push(conn, Way::Up, opening);
        }
        perennial_base::spawn(async move {
            let mut payloads = std::pin::pin!(payloads);
            while let Some(Some(payload)) = gone.run_until_cancelled(payloads.next()).await {
                let bytes_per_ms = net.lock().bandwidth[from][to];
                if let Some(bytes_per_ms) = bytes_per_ms {
                    tokio::time::sleep(Duration::from_millis(payload.len() as u64 / bytes_per_ms)).await;
                }
                if gone.is_cancelled() {
                    return;
                }
                for frame in opening.take().into_iter().chain([Frame::Payload(payload)]) {
                    net.push(conn, Way::Up, frame);
                }
            }
            net.push(conn, Way::Up, Frame::End);
        });
        Answers { frames, conn, net: self.net.clone() }
    }

    /// Waits for the peer's address, within the time of a call. Returns when that time ends.
    async fn look_up(&self, time: Duration) -> Result<Instant, RaftRpcError> {
        let deadline = Instant::now() + time;
        let found = timeout_at(deadline, self.net.look_up(self.from, self.node())).await;
        found.unwrap_or(Err(LookupError::Slow)).map(|()| deadline).map_err(|error| self.unresolved(&error))
    }

    fn unresolved(&self, error: &LookupError) -> RaftRpcError {
        RaftRpcError::Unreachable { peer: self.peer, reason: error.to_string() }
    }

    fn node(&self) -> Node {
        self.peer.0 as Node - 1
    }

    fn gone(&self) -> RaftRpcError {
        RaftRpcError::Unreachable { peer: self.peer, reason: "the connection is gone".to_owned() }
    }
}

/// What comes back through a connection. Dropped, it ends the connection.
struct Answers {
    frames: mpsc::UnboundedReceiver<Frame>,
    conn: ConnId,
    net: Net,
}

impl Answers {
    fn into_stream(self) -> PayloadStream {
        Box::pin(stream::unfold(self, |mut answers| async move {
            match answers.frames.recv().await {
                Some(Frame::Answer(answer)) => Some((answer, answers)),
                _ => None,
            }
        }))
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.net.hang_up(self.conn);
    }
}

impl Net {
    fn ask(
        &self,
        from: Node,
        to: Node,
        call: RaftCall,
        identity: RaftIdentity,
        payload: Bytes,
    ) -> oneshot::Receiver<Result<Bytes, RaftRpcError>> {
        let (sender, answer) = oneshot::channel();
        let mut state = self.lock();
        state.number += 1;
        let id = state.number;
        state.calls.insert(id, sender);
        let delay = state.delay(from, to);
        state.schedule(delay, Event::Request(Request { id, from, to, call, identity, payload }));
        answer
    }

    fn open(&self, from: Node, to: Node) -> (ConnId, mpsc::UnboundedReceiver<Frame>, CancellationToken) {
        let (sender, frames) = mpsc::unbounded_channel();
        let mut state = self.lock();
        let conn = state.open((from, to), Some(sender));
        let gone = state.conns.get(&conn).map(|conn| conn.gone.clone());
        (conn, frames, gone.unwrap_or_default())
    }

    /// The calling side has dropped a connection.
    fn hang_up(&self, conn: ConnId) {
        let mut state = self.lock();
        if let Some(open) = state.conns.get(&conn) {
            open.gone.cancel();
        }
        state.push(conn, Way::Up, Frame::HangUp);
    }
}
