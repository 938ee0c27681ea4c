//! The side that calls: openraft's network traits over long-lived connections to each peer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::SnapshotResponse;
use openraft::type_config::alias::SnapshotOf;
use perennial_rpc::raft::{PayloadStream, RaftCall, RaftClientConfig, RaftRpcError};
use perennial_types::planted::Bug;
use perennial_types::{Incarnation, JobManagerId};
use serde::Serialize;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::format::{self, SnapshotHeader};
use crate::ground::RaftClient;
use crate::identity::Identity;
use crate::probe::RoundTrips;
use crate::raft::{
    AppendRequest, AppendResult, Payload, TransferRequest, TransferResult, TypeConfig, Vote, VoteRequest, VoteResponse,
};
use crate::snapshot::SnapshotFile;
use crate::{save, wire};

/// Time a peer has to accept a connection: two round trips with TLS, which cannot be measured before. Less than the second after
/// which TCP sends again, so that a healed partition is noticed sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(600);

/// Silence after which a connection is probed, and time the answer has.
const KEEP_ALIVE: Duration = Duration::from_millis(500);

/// Time a peer has to accept a pipeline of appends: a connection attempt and an answer.
const STREAM_DEADLINE: Duration = Duration::from_millis(400);

/// Most bytes of commands in the append that opens a pipeline. They have to arrive within [`STREAM_DEADLINE`] on the slowest link.
const OPENING_BYTES_MAX: usize = 4 << 10;

/// Time a peer has at least to answer a heartbeat. It must not depend on the measured round trip alone, which lags behind a sudden
/// rise. The next heartbeat waits for it, so it is shorter than the silence after which followers elect.
const HEARTBEAT_DEADLINE: Duration = Duration::from_millis(300);

/// Time a peer has at least to answer a vote. openraft gives it the shortest election timeout; on a busy machine with a busy disk
/// that is over before the vote is durable, and an answer that comes later still counts.
const VOTE_DEADLINE: Duration = Duration::from_secs(1);

/// Pause before a peer that was not reached is tried again. openraft's default of 200 ms delays a peer that comes back.
const BACKOFF: Duration = Duration::from_millis(20);

/// Age at which a connection is given up that leads to a process that is not the peer. Names outlive addresses: the next one is made with what the
/// name stands for then.
const REFUSED_AFTER: Duration = Duration::from_secs(1);

/// Time for each chunk of a snapshot. The answer after the last one has as long, and what the size takes at [`SNAPSHOT_BYTES_PER_SECOND`].
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(60);

/// The slowest rate at which a snapshot is installed.
const SNAPSHOT_BYTES_PER_SECOND: u64 = 1 << 20;

/// Connections to all other members. Deadlines are given for a near member, and extended here by the measured round trip.
pub(crate) struct Peers {
    identity: Arc<Identity>,
    pub(crate) round_trips: RoundTrips,
    /// By number.
    clients: Mutex<BTreeMap<u64, Connection>>,
    /// Whether a leadership of this member is kept from the others.
    silent: AtomicBool,
}

/// A connection to a member, or to whoever its name led to.
struct Connection {
    /// The address it was made for.
    address: String,
    since: Instant,
    client: RaftClient,
}

impl Peers {
    pub(crate) fn new(identity: Arc<Identity>, round_trips: RoundTrips) -> Self {
        Self { identity, round_trips, clients: Mutex::default(), silent: AtomicBool::new(false) }
    }

    /// Says nothing more as a leader, neither heartbeats nor entries, or speaks again.
    pub(crate) fn set_silent(&self, silent: bool) {
        if self.silent.swap(silent, Ordering::Relaxed) != silent {
            tracing::info!(silent, "no quorum answers this leader, or one does again");
        }
    }

    fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    /// Asks a member something. Has to be called within a tokio runtime, which then drives the connection.
    pub(crate) async fn call(
        &self,
        to: JobManagerId,
        call: RaftCall,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, RaftRpcError> {
        let deadline = self.round_trips.to(to).extend(deadline, 1);
        let answer = self.client(to)?.call(call, self.identity.toward(to), payload, deadline).await;
        self.note(to, answer)
    }

    /// Watches a member's process: which one it is, and a stream that ends with it.
    pub(crate) async fn watch(
        &self,
        to: JobManagerId,
        deadline: Duration,
    ) -> Result<(Incarnation, PayloadStream), RaftRpcError> {
        let deadline = self.round_trips.to(to).extend(deadline, 1);
        let watched = self.client(to)?.watch(self.identity.toward(to), deadline).await;
        self.note(to, watched)
    }

    /// See [`perennial_rpc::raft::RaftClient::prepare_transfers`].
    pub(crate) async fn prepare_transfers(&self, to: JobManagerId, deadline: Duration) {
        if let Ok(client) = self.client(to) {
            client.prepare_transfers(self.identity.toward(to), deadline).await;
        }
    }

    /// The connection to a member, made when it is first needed and when its address has changed.
    pub(crate) fn client(&self, to: JobManagerId) -> Result<RaftClient, RaftRpcError> {
        let unknown = || {
            RaftRpcError::NotReady(format!(
                "this JobManager knows no Raft peer with the member number \
            {}",
                to.0
            ))
        };
        let address = self.identity.address(to).ok_or_else(unknown)?;
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = clients.get(&to.0)
            && known.address == address
        {
            return Ok(known.client.clone());
        }
        let config = RaftClientConfig {
            peer: to,
            address: address.clone(),
            connect_timeout: CONNECT_TIMEOUT,
            keep_alive: KEEP_ALIVE,
        };
        let client = RaftClient::new(&config)?;
        let members = self.identity.members();
        clients.retain(|id, _| members.nodes.contains_key(id));
        clients.insert(to.0, Connection { address, since: Instant::now(), client: client.clone() });
        Ok(client)
    }

    /// Logs a refusal, once: it may last until a person acts.
    fn note<T>(&self, to: JobManagerId, answer: Result<T, RaftRpcError>) -> Result<T, RaftRpcError> {
        match &answer {
            Err(RaftRpcError::Refused(reason)) => {
                self.identity.complain(to, &format!("{} refused a call: {reason}", self.identity.name(to)));
                let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
                if clients.get(&to.0).is_some_and(|known| known.since.elapsed() >= REFUSED_AFTER) {
                    clients.remove(&to.0);
                }
            }
            Err(RaftRpcError::Removed(reason)) => self.identity.farewell(reason),
            _ => {}
        }
        answer
    }
}

/// Makes [`Network`]s.
pub(crate) struct Networks(pub(crate) Arc<Peers>);

/// Calls one member on behalf of openraft.
pub(crate) struct Network {
    peers: Arc<Peers>,
    to: JobManagerId,
    /// Whether appends go in a pipeline. Heartbeats come one by one and are not worth a stream each.
    pipelined: bool,
    /// Whether a pipeline could not be opened at some time, so that the link may be slow.
    has_failed_to_open: bool,
}

impl RaftNetworkFactory<TypeConfig> for Networks {
    type Network = Network;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Network {
        Network { peers: self.0.clone(), to: JobManagerId(target), pipelined: true, has_failed_to_open: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Network {
        Network { pipelined: false, ..self.new_client(target, node).await }
    }
}

impl Network {
    async fn ask(&self, call: RaftCall, request: impl Serialize, deadline: Duration) -> Result<Bytes, RaftRpcError> {
        self.peers.call(self.to, call, Bytes::from(wire::encode(&request)), deadline).await
    }

    async fn ask_for_vote(
        &self,
        call: RaftCall,
        request: VoteRequest,
        option: &RPCOption,
    ) -> Result<VoteResponse, RPCError<TypeConfig>> {
        let response = self.ask(call, format::VoteRequest::from(request), option.hard_ttl().max(VOTE_DEADLINE)).await;
        response.and_then(|bytes| wire::read::<format::VoteResponse, _>(&bytes)).map_err(rpc_error)
    }

    async fn open_pipeline<S>(
        &mut self,
        mut input: S,
    ) -> Result<BoxStream<'static, Result<AppendResult, RPCError<TypeConfig>>>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        // The call is opened only when there is something to send.
        let Some(first) = input.next().await else { return Ok(Box::pin(stream::empty())) };
        if self.peers.is_silent() {
            return Err(silent());
        }
        let (opening, deferred) = split_opening(first);
        let (has_deferred, peers) = (deferred.is_some(), self.peers.clone());
        let rest = stream::iter(deferred).chain(input).take_while(move |_| std::future::ready(!peers.is_silent()));
        // After a failure the rest waits until the pipeline is open, or each attempt would leave bytes on the link that delay the next one.
        // Before, it does not wait: a new leader opens a pipeline for each step of its search in a follower's log.
        let (release, released) = oneshot::channel();
        let mut release = Some(release);
        if let Some(release) = release.take_if(|_| !self.has_failed_to_open) {
            _ = release.send(());
        }
        let rest = stream::once(async move { stream::iter(released.await.ok().map(|()| rest)).flatten() }).flatten();
        let requests = stream::iter([opening]).chain(rest);
        let requests = requests.map(|request| Bytes::from(wire::encode(&format::AppendRequest::from(request))));
        let client = self.peers.client(self.to).map_err(rpc_error)?;
        let deadline = self.peers.round_trips.to(self.to).extend(STREAM_DEADLINE, 1);
        let opened = client.append_stream(self.peers.identity.toward(self.to), Box::pin(requests), deadline).await;
        self.has_failed_to_open |= opened.is_err();
        let answers = self.peers.note(self.to, opened).map_err(rpc_error)?;
        let read = |bytes: Bytes| wire::read::<format::AppendResponse, _>(&bytes);
        let mut answers = answers.map(move |answer| answer.and_then(read).map_err(rpc_error));
        if has_deferred {
            // openraft has not sent this append, so it is not told of a success. A refusal holds for the deferred append too.
            match answers.next().await {
                Some(Ok(AppendResult::Ok(_))) => {}
                refusal => return Ok(Box::pin(stream::iter(refusal))),
            }
        }
        if let Some(release) = release {
            // If the call has ended, its answers say so.
            _ = release.send(());
        }
        Ok(Box::pin(answers))
    }
}

/// The append that opens a pipeline, and the one that has to follow it. A large append is preceded by a copy without entries.
fn split_opening(first: AppendRequest) -> (AppendRequest, Option<AppendRequest>) {
    let sizes = first.entries.iter().map(|entry| match &entry.payload {
        Payload::Normal(command) => command.0.len(),
        Payload::Blank | Payload::Membership(_) => 0,
    });
    if sizes.sum::<usize>() <= OPENING_BYTES_MAX {
        return (first, None);
    }
    let AppendRequest { vote, prev_log_id, leader_commit, .. } = first;
    (AppendRequest { vote, prev_log_id, entries: Vec::new(), leader_commit }, Some(first))
}

/// Resolves when the transfer of a snapshot has stalled. `progress` changes with each chunk that is taken, and closes after the last.
async fn stalled(mut progress: watch::Receiver<()>, snapshot_bytes: u64) {
    while let Ok(changed) = tokio::time::timeout(SNAPSHOT_DEADLINE, progress.changed()).await {
        if changed.is_err() {
            let installation = Duration::from_secs(snapshot_bytes / SNAPSHOT_BYTES_PER_SECOND);
            return tokio::time::sleep(SNAPSHOT_DEADLINE + installation).await;
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        if self.peers.is_silent() {
            return Err(silent());
        }
        let (previous, last, sent) = (request.prev_log_id, request.last_log_id(), Instant::now());
        let deadline = option.hard_ttl().max(HEARTBEAT_DEADLINE);
        let response = self.ask(RaftCall::Append, format::AppendRequest::from(request), deadline).await;
        if Bug::LateHeartbeatsDiscarded.is_planted() && sent.elapsed() > option.hard_ttl() {
            return Err(silent());
        }
        let response = response.and_then(|bytes| wire::decode::<format::HeartbeatResponse>(&bytes));
        response.and_then(|response| Ok(response.into_result(previous, last)?)).map_err(rpc_error)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RPCError<TypeConfig>>>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        match self.pipelined {
            true => Box::pin(async move { self.open_pipeline(input).await.map(|answers| answers as BoxStream<'s, _>) }),
            false => stream_append_sequential(self, input, option),
        }
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<TypeConfig>> {
        self.ask_for_vote(RaftCall::Vote, request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RPCError<TypeConfig>> {
        self.ask_for_vote(RaftCall::PreVote, request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let file = snapshot.snapshot.file.try_clone().map_err(|error| NetworkError::new(&error))?;
        let bytes = file.metadata().map_err(|error| NetworkError::new(&error))?.len();
        let header = wire::encode(&SnapshotHeader { vote: vote.into(), meta: (&snapshot.meta).into(), bytes });
        // A read error ends the stream early, which the receiver notices by its length.
        let chunks = save::chunks(file).filter_map(|chunk| std::future::ready(chunk.ok()));
        let (taken, progress) = watch::channel(());
        let payloads = stream::iter([Bytes::from(header)]).chain(chunks).inspect(move |_| taken.send_replace(()));
        let client = self.peers.client(self.to).map_err(|error| StreamingError::from(rpc_error(error)))?;
        let sent = client.install_snapshot(self.peers.identity.toward(self.to), Box::pin(payloads));
        tokio::select! {
            // In this order because a simulation needs one; they have nothing to do with each other.
            biased;
            answer = sent => {
                let answer = self.peers.note(self.to, answer);
                if answer.is_ok() {
                    tracing::info!(to = self.peers.identity.name(self.to), bytes, "snapshot sent");
                }
                let answer = answer.and_then(|bytes| wire::read::<format::SnapshotResponse, _>(&bytes));
                answer.map_err(|error| StreamingError::from(rpc_error(error)))
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
            () = stalled(progress, bytes) => Err(StreamingError::from(rpc_error(RaftRpcError::Timeout { peer: self.to }))),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResult, RPCError<TypeConfig>> {
        let response =
            self.ask(RaftCall::TransferLeader, format::TransferRequest::from(request), option.hard_ttl()).await;
        response.and_then(|bytes| wire::read::<format::TransferResponse, _>(&bytes)).map_err(rpc_error)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

fn silent() -> RPCError<TypeConfig> {
    rpc_error(RaftRpcError::NotReady(
        "the leader cannot reach a majority of the JobManagers, and has paused its heartbeats so that the others can \
         elect a new leader"
            .to_owned(),
    ))
}

fn rpc_error(error: RaftRpcError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seconds until a snapshot of 10 MiB counts as stalled, if so many chunks are taken, one every 50 s.
    async fn stalls_after(chunks: u32, is_complete: bool) -> u64 {
        let (began, (taken, progress)) = (Instant::now(), watch::channel(()));
        perennial_base::spawn(async move {
            for _ in 0..chunks {
                tokio::time::sleep(Duration::from_secs(50)).await;
                taken.send_replace(());
            }
            if !is_complete {
                taken.closed().await;
            }
        });
        stalled(progress, 10 << 20).await;
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_has_time_for_as_long_as_it_makes_progress() {
        assert_eq!(stalls_after(0, false).await, 60);
        assert_eq!(stalls_after(20, false).await, 1000 + 60);
        assert_eq!(stalls_after(40, true).await, 2000 + 60 + 10);
    }
}
