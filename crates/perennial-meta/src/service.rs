//! The side that is called: checks who calls, then lets openraft answer.

use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendError;
use perennial_base::BoxFuture;
use perennial_rpc::raft::{PayloadStream, RaftCall, RaftGateway, RaftIdentity, RaftRpcError};
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::admission::{Greeting, Seen, Welcome, judge};
use crate::contact::Contact;
use crate::detector::{DetectorHandle, GoneReport};
use crate::format::{self, SnapshotHeader};
use crate::ground;
use crate::identity::Identity;
use crate::log::LogStore;
use crate::machine::Machine;
use crate::marker::{Floor, MarkerFile};
use crate::members::Members;
use crate::raft::{
    AppendRequest, LogId, SnapshotMeta, TransferRequest, TypeConfig, Vote, VoteRequest, log_id, term_of,
};
use crate::snapshot::{SnapshotDir, SnapshotFile};
use crate::wire;

/// openraft with the types used here.
pub(crate) type Raft = openraft::Raft<TypeConfig, Machine>;

/// Whether this member takes part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Gate {
    /// Not before its peers have agreed.
    Closed,
    /// It does.
    Open,
}

/// What a call needs.
pub(crate) struct Service {
    pub(crate) raft: Raft,
    pub(crate) identity: Arc<Identity>,
    pub(crate) marker: Arc<MarkerFile>,
    pub(crate) log: LogStore,
    pub(crate) snapshots: SnapshotDir,
    pub(crate) gate: watch::Receiver<Gate>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) detector: DetectorHandle,
    pub(crate) stop: CancellationToken,
    /// Held while a snapshot is received: one at a time.
    pub(crate) receiving: Arc<tokio::sync::Mutex<()>>,
}

/// The gateway's handle.
#[derive(Clone)]
pub(crate) struct Handle(pub(crate) Arc<Service>);

impl RaftGateway for Handle {
    fn call(
        &self,
        call: RaftCall,
        from: RaftIdentity,
        payload: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, RaftRpcError>> {
        let service = self.0.clone();
        Box::pin(async move { service.answer(call, from, payload).await })
    }

    fn append_stream(
        &self,
        from: RaftIdentity,
        requests: PayloadStream,
    ) -> BoxFuture<'static, Result<PayloadStream, RaftRpcError>> {
        let service = self.0.clone();
        Box::pin(async move {
            service.admit(&from)?;
            let requests =
                decoded(service.identity.name(from.from), requests).take_until(service.stop.clone().cancelled_owned());
            let answers = service.raft.stream_append(requests);
            let contact = service.contact.clone();
            let answers = answers.map(move |answer| {
                if answer.as_ref().is_ok_and(|appended| !matches!(appended, Err(AppendError::HigherVote(_)))) {
                    contact.heard(from.from.0);
                }
                answer.map(|answer| encoded(&format::AppendResponse::from(answer))).map_err(stopped)
            });
            // A pipeline without requests would outlive openraft, and hold up the end of the RPC server.
            Ok(Box::pin(answers.take_until(service.stop.clone().cancelled_owned())) as PayloadStream)
        })
    }

    fn install_snapshot(
        &self,
        from: RaftIdentity,
        payloads: PayloadStream,
    ) -> BoxFuture<'static, Result<Bytes, RaftRpcError>> {
        let service = self.0.clone();
        Box::pin(async move { service.receive_snapshot(from, payloads).await })
    }

    /// Whoever belongs to the group may watch, whether or not this member takes part yet: it is the process that counts.
    fn watch(&self, from: RaftIdentity) -> BoxFuture<'static, Result<PayloadStream, RaftRpcError>> {
        let service = self.0.clone();
        Box::pin(async move {
            service.identity.check(&from)?;
            let incarnation = Bytes::copy_from_slice(service.identity.incarnation().as_bytes());
            let words = stream::once(std::future::ready(Ok(incarnation))).chain(stream::pending());
            Ok(Box::pin(words.take_until(service.stop.clone().cancelled_owned())) as PayloadStream)
        })
    }
}

impl Service {
    /// Whether the caller may be answered now.
    fn admit(&self, from: &RaftIdentity) -> Result<(), RaftRpcError> {
        self.identity.check_current(from)?;
        match *self.gate.borrow() {
            Gate::Open => Ok(()),
            Gate::Closed => Err(RaftRpcError::NotReady(format!(
                "{} is waiting for the other JobManagers to confirm that its data directory is complete",
                self.identity.name(self.identity.this())
            ))),
        }
    }

    async fn answer(&self, call: RaftCall, from: RaftIdentity, payload: Bytes) -> Result<Bytes, RaftRpcError> {
        if !matches!(call, RaftCall::Handshake | RaftCall::Farewell) {
            self.admit(&from)?;
        }
        match call {
            RaftCall::Handshake => self.welcome(from, &payload).await,
            RaftCall::Farewell => {
                self.identity.check(&from)?;
                // Only one who belongs to this cluster and says so is believed.
                if from.cluster.is_none() || from.cluster != self.marker.cluster() {
                    return Err(RaftRpcError::Refused(
                        "the cluster ids of the calling and the receiving JobManager \
                        differ"
                            .to_owned(),
                    ));
                }
                let reason: String = wire::decode(&payload)?;
                self.identity.farewell(&reason);
                Ok(Bytes::new())
            }
            RaftCall::Vote => {
                let response = self.raft.vote(self.vote_request(&payload).await?).await.map_err(stopped)?;
                Ok(encoded(&format::VoteResponse::from(response)))
            }
            RaftCall::PreVote => {
                let response = self.raft.pre_vote(self.vote_request(&payload).await?).await.map_err(stopped)?;
                Ok(encoded(&format::VoteResponse::from(response)))
            }
            RaftCall::Append => {
                let request = wire::read::<format::AppendRequest, _>(&payload)?;
                let result = self.raft.append_entries(request).await.map_err(stopped)?;
                if !matches!(result, Err(AppendError::HigherVote(_))) {
                    self.contact.heard(from.from.0);
                }
                Ok(encoded(&format::HeartbeatResponse::from(result)))
            }
            RaftCall::TransferLeader => {
                let request = wire::read::<format::TransferRequest, TransferRequest>(&payload)?;
                if *request.to_node_id() == self.identity.this().0 {
                    self.contact.asked_to_lead(request.from_leader().leader_id().term);
                }
                let result = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
                Ok(encoded(&format::TransferResponse::from(result)))
            }
            RaftCall::LeaderGone => {
                let report: GoneReport = wire::decode(&payload)?;
                Ok(encoded(&self.detector.told(from.from, report).await))
            }
        }
    }

    async fn vote_request(&self, payload: &[u8]) -> Result<VoteRequest, RaftRpcError> {
        let request: format::VoteRequest = wire::decode(payload)?;
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        Ok(request.received_with(own)?)
    }

    /// Answers a greeting: remembers the caller's directory, or refuses one that has forgotten something.
    async fn welcome(&self, from: RaftIdentity, payload: &[u8]) -> Result<Bytes, RaftRpcError> {
        self.identity.check(&from)?;
        // The caller may be left over from an earlier cluster. Its directory, once remembered, would keep its successor out of the new one.
        if from.cluster.is_some() && self.marker.get().is_unbound() {
            return Err(RaftRpcError::NotReady("the JobManager has not joined a cluster yet".to_owned()));
        }
        let greeting: Greeting = wire::decode(payload)?;
        let known = self.marker.get().members.get(&from.from.0).copied();
        let remember = judge(known, &greeting).map_err(|reason| {
            self.identity.complain(
                from.from,
                &format!(
                    "{} may not participate in the JobManager Raft group: {reason}",
                    self.identity.name(from.from)
                ),
            );
            RaftRpcError::Refused(reason)
        })?;
        self.identity.greet(&from);
        let marker = self.marker.clone();
        let remembered = ground::spawn_blocking(move || {
            marker.update(|marker| {
                marker.members.insert(from.from.0, remember);
            })
        });
        let io = |error: &dyn std::fmt::Display| {
            RaftRpcError::NotReady(format!(
                "could not record which data directory the calling JobManager uses: {error}"
            ))
        };
        remembered.await.map_err(|error| io(&error))?.map_err(|error| io(&error))?;
        let members = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            Members::read(&metrics.committed_membership_config, self.identity.founders())
        };
        let seen = Seen { floor: remember.floor, acknowledged: self.acknowledged_by(from.from.0) };
        let directory = self.marker.get().directory;
        Ok(encoded(&Welcome { empty: self.is_empty(), seen, directory, members }))
    }

    /// What a member has acknowledged to this one, while it leads.
    fn acknowledged_by(&self, member: u64) -> Option<Floor> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&member)?.as_ref()?;
        Some(Floor { term: metrics.current_term, index: matched.index })
    }

    /// Whether nothing is known here that could have been committed: no entry but the founding membership.
    fn is_empty(&self) -> bool {
        self.log.last().is_ok_and(|last| last.is_none_or(|last| last.index == 0))
    }

    async fn receive_snapshot(&self, from: RaftIdentity, mut payloads: PayloadStream) -> Result<Bytes, RaftRpcError> {
        self.admit(&from)?;
        let Ok(_alone) = self.receiving.try_lock() else {
            return Err(RaftRpcError::NotReady("another Raft snapshot is being received".to_owned()));
        };
        let first = payloads.next().await;
        let first =
            first.ok_or_else(|| RaftRpcError::Malformed("the received Raft snapshot has no header".to_owned()))??;
        let header: SnapshotHeader = wire::decode(&first)?;
        let (vote, meta) = (header.vote.try_into()?, SnapshotMeta::try_from(header.meta)?);
        let io = |error: std::io::Error| RaftRpcError::NotReady(format!("could not store a Raft snapshot: {error}"));
        let (path, file) = self.snapshots.temporary().map_err(io)?;
        let incoming = Incoming(path);
        let mut file = Some(file);
        let mut received = 0;
        while let Some(chunk) = payloads.next().await {
            let chunk = chunk?;
            received += chunk.len() as u64;
            let Some(mut out) = file.take() else { break };
            let written = ground::spawn_blocking(move || out.write_all(&chunk).map(|()| out)).await;
            file = Some(written.map_err(|error| io(std::io::Error::other(error)))?.map_err(io)?);
        }
        if received != header.bytes {
            return Err(RaftRpcError::Malformed(format!(
                "expected a Raft snapshot of {} bytes, received {received}",
                header.bytes
            )));
        }
        let path = incoming.0.clone();
        let checked = ground::spawn_blocking(move || {
            file.map_or(Ok(()), |file| file.sync_all())?;
            SnapshotFile::open(path)
        });
        let checked = checked.await.map_err(|error| io(std::io::Error::other(error)))?;
        let snapshot = checked
            .map_err(|error| RaftRpcError::Malformed(format!("the received Raft snapshot is damaged: {error}")))?;
        if snapshot.meta != meta {
            return Err(RaftRpcError::Malformed("the received Raft snapshot does not match its header".to_owned()));
        }
        if let Some(end) = meta.last_log_id {
            self.truncate_later_terms(vote, end).await?;
        }
        let snapshot = openraft::Snapshot { meta, snapshot };
        let raft = self.raft.clone();
        // A task of its own: if the call is cancelled, openraft still installs the file, which must exist until then.
        let installed = perennial_base::spawn(async move {
            let _incoming = incoming;
            raft.install_full_snapshot(vote, snapshot).await
        });
        let answer = installed.await.map_err(stopped)?.map_err(stopped)?;
        self.contact.heard(from.from.0);
        Ok(encoded(&format::SnapshotResponse::from(answer)))
    }

    /// Removes the entries of a later term than a snapshot's from a log that ends before the snapshot does. They were never committed.
    ///
    /// openraft 0.10.2 looks for a conflict only at the snapshot's last index, and would leave a log whose last id is above the snapshot's.
    /// It does truncate at an append whose previous entry conflicts, so it gets one, with the vote of the leader that sent the snapshot.
    async fn truncate_later_terms(&self, vote: Vote, snapshot_end: LogId) -> Result<(), RaftRpcError> {
        let term = term_of(&snapshot_end);
        let first_later = self.raft.with_raft_state(move |state| {
            let ids = &state.log_ids;
            let last = ids.last().filter(|last| last.index < snapshot_end.index)?;
            let is_later = |index: &u64| ids.get(*index).is_some_and(|id| term_of(&id) > term);
            (0..=last.index).rev().take_while(is_later).last()
        });
        if let Some(index) = first_later.await.map_err(stopped)? {
            let prev_log_id = Some(log_id(term, index));
            let request = AppendRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
            // It is refused for the conflict, or for a higher vote, which refuses the snapshot too.
            _ = self.raft.append_entries(request).await.map_err(stopped)?;
        }
        Ok(())
    }
}

/// A file that is removed unless it was moved to its place.
struct Incoming(std::path::PathBuf);

impl Drop for Incoming {
    fn drop(&mut self) {
        match std::fs::remove_file(&self.0) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!(%error, path = %self.0.display(), "could not remove a received Raft snapshot");
            }
            _ => {}
        }
    }
}

fn encoded<T: Serialize>(answer: &T) -> Bytes {
    Bytes::from(wire::encode(answer))
}

fn stopped(error: impl std::fmt::Display) -> RaftRpcError {
    RaftRpcError::NotReady(format!("the metadata store has stopped: {error}"))
}

/// The requests of a pipeline. It ends at the first that cannot be read, which is logged.
fn decoded(peer: String, requests: PayloadStream) -> impl Stream<Item = AppendRequest> + Send + 'static {
    requests.scan((), move |(), payload| {
        let request = payload.and_then(|payload| wire::read::<format::AppendRequest, _>(&payload));
        let request = match request {
            Ok(request) => Some(request),
            Err(error @ RaftRpcError::Malformed(_)) => {
                tracing::error!(%peer, %error, "a request to replicate Raft log entries to this JobManager was refused");
                None
            }
            // The connection broke, which openraft notices by itself.
            Err(_) => None,
        };
        std::future::ready(request)
    })
}
