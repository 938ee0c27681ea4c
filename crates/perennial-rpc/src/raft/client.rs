//! The side that asks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use perennial_base::BoxFuture;
use perennial_types::{Incarnation, JobManagerId};
use tokio_stream::{Stream, StreamExt};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Endpoint;
use tonic::{Code, Response, Status};

use super::connections::Connections;
use super::{MESSAGE_BYTES_MAX, PayloadStream, Payloads, RaftCall, RaftIdentity, RaftRpcError};
use crate::grpc::client::Caller;
use crate::transport::{Dialer, Fallback, Whom, lookup_problem};
use crate::wire::pb::raft_client::RaftClient as Stub;
use crate::wire::{id, pb};

/// Time for the answer to a ping on the transfer connection. Flow control lets at most 1 MiB go before the ping, so a transfer fails
/// only if it makes less progress than that in this time.
const TRANSFER_PING_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for a test with large packets, and the pause after it. The pause limits the tests to 64 kbit/s.
const PACKET_TEST_DEADLINE: Duration = Duration::from_secs(1);
const PACKET_TEST_PAUSE: Duration = Duration::from_millis(500);

/// How a peer is reached.
#[derive(Debug, Clone)]
pub struct RaftClientConfig {
    /// The peer.
    pub peer: JobManagerId,
    /// Its RPC address, `host:port`.
    pub address: String,
    /// Time it has to accept a connection, after the lookup of its host name.
    pub connect_timeout: Duration,
    /// Silence after which a ping is sent, and time the answer has on the control connection.
    pub keep_alive: Duration,
}

/// Speaks to one peer over two long-lived connections, one for control calls and one for transfers. Each is made when it is first
/// needed and made again when it breaks. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RaftClient {
    peer: JobManagerId,
    address: Arc<str>,
    stub: Stub,
    transfer: Stub,
    connections: Arc<Connections>,
    _packet_tests: Arc<AbortOnDropHandle<()>>,
}

impl RaftClient {
    /// Prepares the connections. Has to be called within a tokio runtime.
    ///
    /// Fails when the address is none.
    pub fn new(config: &RaftClientConfig) -> Result<Self, RaftRpcError> {
        let peer = config.peer;
        let endpoint = Endpoint::from_shared(format!("http://{}", config.address))
            .map_err(|error| RaftRpcError::Unreachable { peer, reason: format!("`{}`: {error}", config.address) })?
            .http2_keep_alive_interval(config.keep_alive)
            .keep_alive_timeout(config.keep_alive)
            .keep_alive_while_idle(true);
        // Every call names the member that it is for, so a process that has inherited an old address refuses it.
        let dialer = Dialer { whom: Whom::Member, timeout: config.connect_timeout, fallback: Fallback::LastGood };
        let connections = Arc::new(Connections::default());
        let control = connections.control(&endpoint, dialer);
        let transfer = connections.transfer(&endpoint.keep_alive_timeout(TRANSFER_PING_TIMEOUT), dialer);
        let [stub, transfer] =
            [control, transfer].map(|channel| Stub(Caller::new(channel).message_bytes_max(MESSAGE_BYTES_MAX)));
        let packet_tests = perennial_base::spawn(test_large_packets(Arc::clone(&connections), stub.clone()));
        Ok(Self {
            peer,
            address: config.address.as_str().into(),
            stub,
            transfer,
            connections,
            _packet_tests: Arc::new(AbortOnDropHandle::new(packet_tests)),
        })
    }

    /// Makes the transfer connection if there is none, so that a new leader need not wait for it. Call it regularly while the peer answers.
    pub fn prepare_transfers(&self, identity: RaftIdentity, deadline: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.connections.has_transfer() {
                let request = pb::RaftMessage { identity: Some(identity.into()), payload: Bytes::new() };
                // The answer does not matter: a failure shows in the calls that follow.
                _ = tokio::time::timeout(deadline, self.transfer.watch(request)).await;
            }
        })
    }

    /// Asks a question that has to be answered within `deadline`.
    pub fn call(
        &self,
        call: RaftCall,
        identity: RaftIdentity,
        payload: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RaftRpcError>> {
        Box::pin(async move {
            let request = pb::RaftMessage { identity: Some(identity.into()), payload };
            let stub = &self.stub;
            let answer = async move {
                match call {
                    RaftCall::Handshake => stub.handshake(request).await,
                    RaftCall::Vote => stub.vote(request).await,
                    RaftCall::PreVote => stub.pre_vote(request).await,
                    RaftCall::Append => stub.append(request).await,
                    RaftCall::TransferLeader => stub.transfer_leader(request).await,
                    RaftCall::LeaderGone => stub.leader_gone(request).await,
                    RaftCall::Farewell => stub.farewell(request).await,
                }
            };
            self.payload_within(deadline, answer).await
        })
    }

    /// Opens a pipeline of appends. The peer has `deadline` to receive the first one and accept the pipeline, which then lasts until
    /// either side ends it.
    pub fn append_stream(
        &self,
        identity: RaftIdentity,
        requests: Payloads,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<PayloadStream, RaftRpcError>> {
        Box::pin(async move {
            let stub = &self.transfer;
            let messages = identified(identity, requests);
            let opened = tokio::time::timeout(deadline, async move { stub.append_stream(messages).await });
            let answers = opened.await.map_err(|_| self.timed_out(self.connections.has_transfer()))?;
            let peer = self.peer;
            let answers = answers.map_err(|status| refusal(peer, &status))?.into_inner();
            let answers: PayloadStream = Box::pin(answers.map(move |answer| match answer {
                Ok(message) => Ok(message.payload),
                Err(status) => Err(refusal(peer, &status)),
            }));
            Ok(answers)
        })
    }

    /// Sends a snapshot: its header, then its bytes. Payloads are taken as the peer receives them, and the caller limits the time by that.
    pub fn install_snapshot(
        &self,
        identity: RaftIdentity,
        payloads: Payloads,
    ) -> BoxFuture<'_, Result<Bytes, RaftRpcError>> {
        Box::pin(async move {
            let answer = self.transfer.install_snapshot(identified(identity, payloads)).await;
            answer.map(|answer| answer.into_inner().payload).map_err(|status| refusal(self.peer, &status))
        })
    }

    /// Watches the peer's process. The peer has `deadline` to say which process it is; the stream then ends with that
    /// process or with the connection.
    pub fn watch(
        &self,
        identity: RaftIdentity,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(Incarnation, PayloadStream), RaftRpcError>> {
        Box::pin(async move {
            let request = pb::RaftMessage { identity: Some(identity.into()), payload: Bytes::new() };
            let (stub, peer) = (&self.stub, self.peer);
            let opened = async move {
                let mut words = stub.watch(request).await?.into_inner();
                let first = words
                    .next()
                    .await
                    .unwrap_or_else(|| Err(Status::unavailable("the JobManager has just stopped")))?;
                Ok((first, words))
            };
            let opened = tokio::time::timeout(deadline, opened).await;
            let opened = opened.map_err(|_| self.timed_out(self.connections.has_control()))?;
            let (first, words) = opened.map_err(|status| refusal(peer, &status))?;
            let incarnation = id(&first.payload, "incarnation");
            let incarnation = incarnation.map_err(|error| RaftRpcError::Malformed(error.to_string()))?;
            let words: PayloadStream = Box::pin(words.map(move |word| match word {
                Ok(message) => Ok(message.payload),
                Err(status) => Err(refusal(peer, &status)),
            }));
            Ok((incarnation, words))
        })
    }

    async fn payload_within(
        &self,
        deadline: Duration,
        answer: impl Future<Output = Result<Response<pb::RaftMessage>, Status>>,
    ) -> Result<Bytes, RaftRpcError> {
        match tokio::time::timeout(deadline, answer).await {
            Ok(Ok(answer)) => Ok(answer.into_inner().payload),
            Ok(Err(status)) => Err(refusal(self.peer, &status)),
            Err(_) => Err(self.timed_out(self.connections.has_control())),
        }
    }

    /// The error of a call whose deadline has passed. It names the lookup of the host name if the call had no connection because of it.
    fn timed_out(&self, is_connected: bool) -> RaftRpcError {
        match lookup_problem(&self.address).filter(|_| !is_connected) {
            Some(problem) => {
                RaftRpcError::Unreachable { peer: self.peer, reason: format!("{}: {problem}", self.address) }
            }
            None => RaftRpcError::Timeout { peer: self.peer },
        }
    }
}

/// Sends a padded call over the control connection whenever a transfer may have lost a large packet.
///
/// A slow link passes the call. A link that loses large packets blocks it, and with it the heartbeats, so the followers replace a leader
/// that cannot replicate.
async fn test_large_packets(connections: Arc<Connections>, control: Stub) {
    let padded = Stub(control.0.padded());
    loop {
        connections.suspect_packet_loss().await;
        // Only the packets matter. The peer refuses a call without an identity at once.
        _ = tokio::time::timeout(PACKET_TEST_DEADLINE, padded.watch(pb::RaftMessage::default())).await;
        tokio::time::sleep(PACKET_TEST_PAUSE).await;
    }
}

/// Messages of a stream: the identity goes with the first.
fn identified(identity: RaftIdentity, payloads: Payloads) -> impl Stream<Item = pb::RaftMessage> + Send + 'static {
    let mut identity = Some(pb::RaftIdentity::from(identity));
    payloads.map(move |payload| pb::RaftMessage { identity: identity.take(), payload })
}

/// What a status means. A failure of the transport has the code `Unavailable` too, but a cause.
fn refusal(peer: JobManagerId, status: &Status) -> RaftRpcError {
    let text = status.message().to_owned();
    match status.code() {
        Code::Unavailable if std::error::Error::source(status).is_none() => RaftRpcError::NotReady(text),
        Code::FailedPrecondition => RaftRpcError::Refused(text),
        Code::PermissionDenied => RaftRpcError::Removed(text),
        Code::InvalidArgument => RaftRpcError::Malformed(text),
        _ => RaftRpcError::Unreachable { peer, reason: crate::grpc::causes(status) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_that_times_out_during_a_lookup_names_it() {
        let (peer, address, deadline) = (JobManagerId(2), "slow.invalid:1", Duration::from_millis(20));
        crate::transport::hang_lookup(address);
        let config =
            RaftClientConfig { peer, address: address.to_owned(), connect_timeout: deadline, keep_alive: deadline };
        let client = RaftClient::new(&config).unwrap();
        let (from, incarnation) = (JobManagerId(1), Incarnation::random());
        let identity = RaftIdentity { cluster: None, group: 1, from, to: peer, incarnation, start: 1 };
        for error in [
            client.call(RaftCall::Vote, identity, Bytes::new(), deadline).await.err(),
            client.watch(identity, deadline).await.err(),
            client.append_stream(identity, Box::pin(tokio_stream::once(Bytes::new())), deadline).await.err(),
        ] {
            let error = error.unwrap().to_string();
            assert!(error.contains("slow.invalid:1: the lookup of the host name has not finished"), "{error}");
        }
    }
}
