//! The artifact store: bytes on a majority of the JobManagers before the entry that names them.
//!
//! An upload goes to the leader, whichever member it was sent to. The leader stores the bytes, copies them to the other
//! members, and when a majority has them durably it records who does. Every member serves every recorded artifact: one
//! that has not the bytes passes them on from one that has.

mod inspect;
mod replications;
mod scrub;
mod store;
mod uploads;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use perennial_base::{TaskGroup, boxed, next_output};
use perennial_blobs::Lagging;
use perennial_meta::{ArtifactRecord, Command, Member, MetaStore};
use perennial_rpc::artifact::{
    ArtifactBytes, ArtifactClient, ArtifactContent, ArtifactGateway, GetArtifactError, PutArtifact, PutArtifactError,
    PutScope,
};
use perennial_rpc::blob::BlobPeers;
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{ArtifactDigest, JobManagerId};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tracing::{debug, info, warn};

use self::replications::{Replication, Replications};
use crate::error::{unreadable, unwritten};
use crate::role::{Role, RoleWatch, Route, lead_here, route, route_for};
use crate::room::Room;
use crate::split_artifacts;
use crate::tasks::to_the_end;

pub(crate) use scrub::spawn_scrub;
pub(crate) use store::ArtifactStore;

/// How often bytes that no record names are looked for.
const SWEEP_PERIOD: Duration = Duration::from_secs(600);

/// How often a leader looks which members lack artifacts.
const COMPLETION_PERIOD: Duration = Duration::from_secs(5);

/// The same while an artifact is on no majority.
const URGENT_COMPLETION_PERIOD: Duration = Duration::from_millis(500);

/// Age below which a file without a record is left alone: its upload may still be under way.
const SWEEP_AGE: Duration = Duration::from_secs(600);

/// The artifact store as one member offers it. Cheap to clone.
#[derive(Clone)]
pub struct ArtifactHandle {
    this: JobManagerId,
    meta: MetaStore,
    role: RoleWatch,
    store: Arc<ArtifactStore>,
    room: Room,
    peers: BlobPeers,
    lagging: Lagging,
    replications: Replications,
    /// Whether an upload that belongs to the leader is passed on to it.
    forwards: bool,
}

impl std::fmt::Debug for ArtifactHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ArtifactHandle").field("this", &self.this).finish_non_exhaustive()
    }
}

impl ArtifactHandle {
    /// Where this member stores its replica of an artifact. It may have none.
    #[doc(hidden)]
    pub fn local_path(&self, digest: ArtifactDigest) -> std::path::PathBuf {
        self.store.path(digest)
    }

    /// The store for clients and REST.
    pub(crate) fn new(
        this: JobManagerId,
        meta: MetaStore,
        role: RoleWatch,
        store: Arc<ArtifactStore>,
        room: Room,
        peers: BlobPeers,
        lagging: Lagging,
    ) -> Self {
        Self { this, meta, role, store, room, peers, lagging, replications: Replications::default(), forwards: true }
    }

    /// The same for other members: what is not for this one is refused, so that nothing travels in circles.
    pub(crate) fn without_forwarding(&self) -> Self {
        Self { forwards: false, ..self.clone() }
    }

    fn client(&self, address: &str) -> Result<ArtifactClient, Unavailable> {
        Ok(ArtifactClient::new(self.peers.channel(address)?, address))
    }

    /// Stores an artifact here and on a majority, then records it. This member leads.
    async fn put_replicated(&self, artifact: PutArtifact, bytes: ArtifactBytes) -> Result<(), PutArtifactError> {
        let digest = artifact.digest;
        if self.meta.state().artifact(digest).map_err(unreadable)?.is_some() && self.store.is_durable(digest).await {
            return Ok(());
        }
        self.room.check()?;
        self.store.write(&artifact, bytes).await?;
        let this = self.clone();
        // From here on the work goes on without the client.
        to_the_end(async move { this.replicate(artifact).await }).await
    }

    /// Keeps a piece, and stores the artifact when it was the last one. This member leads.
    async fn add_piece(&self, artifact: PutArtifact, at: u64, piece: Bytes) -> Result<u64, PutArtifactError> {
        let (digest, size) = (artifact.digest, artifact.size);
        let bytes: ArtifactBytes = if self.store.is_durable(digest).await {
            // A majority may not have it yet.
            Box::pin(tokio_stream::empty())
        } else {
            self.room.check()?;
            let there = self.store.add_piece(&artifact, at, piece).await?;
            if there < size {
                return Ok(there);
            }
            self.store.take_pieces(digest).await?
        };
        self.put_replicated(artifact, bytes).await?;
        Ok(size)
    }

    /// How many bytes of an artifact this member has sent to others, while it copies the artifact to a majority.
    pub(crate) fn replicated_bytes(&self, digest: ArtifactDigest) -> u64 {
        self.replications.sent_bytes(digest)
    }

    async fn replicate(self, artifact: PutArtifact) -> Result<(), PutArtifactError> {
        let replication = self.replications.join(artifact.digest);
        let _turn = replication.turn.lock().await;
        if replication.is_recorded.load(Ordering::Relaxed) {
            return Ok(());
        }
        let members = self.meta.members();
        let needed = members.iter().filter(|member| member.voter).count() / 2 + 1;
        let mut copies: JoinSet<Result<JobManagerId, String>> = JoinSet::new();
        for member in members.into_iter().filter(|member| member.voter && member.id != self.this) {
            let (this, artifact, replication) = (self.clone(), artifact.clone(), Arc::clone(&replication));
            copies.spawn(boxed(async move {
                let copied = this.copy_to(&member, artifact, replication).await;
                copied.map(|()| member.id).map_err(|error| format!("{}: {error}", member.name))
            }));
        }
        let (mut holders, mut failures) = (vec![self.this], Vec::new());
        while holders.len() < needed {
            match copies.join_next().await {
                Some(Ok(Ok(holder))) => holders.push(holder),
                Some(Ok(Err(failure))) => failures.push(failure),
                Some(Err(error)) => failures.push(error.to_string()),
                None => {
                    let reason = format!(
                        "the artifact was copied to only {} of the {needed} required JobManagers: {}",
                        holders.len(),
                        failures.join("; ")
                    );
                    return Err(Unavailable::Store { reason }.into());
                }
            }
        }
        let PutArtifact { digest, name, size, .. } = artifact;
        let record = |holders| Command::AddArtifact { digest, name: name.clone(), size, holders };
        self.meta.write(record(holders.clone())).await.map_err(unwritten)?;
        replication.is_recorded.store(true, Ordering::Relaxed);
        info!(%digest, name, size, ?holders, "artifact stored");
        let late = record(Vec::new());
        let meta = self.meta.clone();
        perennial_base::spawn(async move { record_late_copies(meta, copies, late).await });
        Ok(())
    }

    async fn copy_to(
        &self,
        member: &Member,
        artifact: PutArtifact,
        replication: Arc<Replication>,
    ) -> Result<(), String> {
        let bytes = self.store.read(artifact.digest).await.map_err(|error| error.to_string())?;
        // Nobody waits for the copy of a voter once the log names the artifact. A learner's is for its promotion.
        let (is_voter, shared) = (member.voter, Arc::clone(&replication));
        let bytes =
            self.lagging.hold_back(member.id, bytes, move || is_voter && shared.is_recorded.load(Ordering::Relaxed));
        let bytes = Box::pin(bytes.map(move |chunk| {
            chunk.inspect(|chunk| _ = replication.sent_bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed))
        }));
        let copy = PutArtifact { scope: PutScope::LocalOnly, ..artifact };
        self.client(&member.address)
            .map_err(|error| error.to_string())?
            .put(copy, bytes)
            .await
            .map_err(|error| error.to_string())
    }

    /// Copies every recorded artifact that a member is not known to hold, and records that it does. This member leads. The
    /// error says what is missing and why.
    pub(crate) async fn bring_all(&self, member: &Member) -> Result<(), String> {
        let records = self.meta.state().artifacts().map_err(|error| error.to_string())?;
        for record in records.into_iter().filter(|record| !record.holders.contains(&member.id)) {
            let (digest, name, size) = (record.digest, record.name, record.size);
            let failed = |error: String| {
                format!(
                    "the job executable (artifact {digest}) could not be copied to {}: {error}; \
                    try again",
                    member.name
                )
            };
            let artifact = PutArtifact { digest, name: name.clone(), size, scope: PutScope::LocalOnly };
            self.download_if_missing(&artifact).await.map_err(failed)?;
            let recorded = Arc::new(Replication { is_recorded: true.into(), ..Replication::default() });
            self.copy_to(member, artifact, recorded).await.map_err(failed)?;
            let held = Command::AddArtifact { digest, name, size, holders: vec![self.this, member.id] };
            self.meta.write(held).await.map_err(|error| failed(error.to_string()))?;
        }
        Ok(())
    }

    async fn download_if_missing(&self, artifact: &PutArtifact) -> Result<(), String> {
        if self.store.size(artifact.digest).is_none() {
            let content = self.fetch(artifact.digest).await.map_err(|error| error.to_string())?;
            self.store.write(artifact, content.bytes).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Gives this member, which leads, a replica of an artifact, and records that.
    async fn add_own_replica(&self, record: ArtifactRecord) -> Result<(), String> {
        let ArtifactRecord { digest, name, size, .. } = record;
        self.room.check().map_err(|error| error.to_string())?;
        self.download_if_missing(&PutArtifact { digest, name: name.clone(), size, scope: PutScope::LocalOnly }).await?;
        let held = Command::AddArtifact { digest, name, size, holders: vec![self.this] };
        self.meta.write(held).await.map(drop).map_err(|error| error.to_string())
    }

    /// Whether the log has an artifact whose file no reachable member has. A submission is then refused as if the artifact were unknown,
    /// so that its client uploads the file again.
    pub(crate) async fn is_lost(&self, digest: ArtifactDigest) -> Result<bool, Unavailable> {
        let Some(record) = self.meta.state().artifact(digest).map_err(unreadable)? else { return Ok(false) };
        if self.store.contains(digest) {
            return Ok(false);
        }
        let mut asked = JoinSet::new();
        for holder in self.meta.members().into_iter().filter(|it| it.id != self.this && record.holders.contains(&it.id))
        {
            let client = self.client(&holder.address);
            asked.spawn(boxed(async move { Some(client.ok()?.get(digest).await.ok()?.size) }));
        }
        while let Some(size) = next_output(&mut asked).await {
            if size == Some(record.size) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads an artifact from the members that hold it.
    async fn fetch(&self, digest: ArtifactDigest) -> Result<ArtifactContent, GetArtifactError> {
        let record = self.meta.state().artifact(digest).map_err(unreadable)?;
        let record = record.ok_or(GetArtifactError::NotFound { digest })?;
        let mut reasons = Vec::new();
        for member in self.peers.silent_last(self.meta.members(), |member| &member.address) {
            // A holder that lost its file asks nobody, so that two of them do not ask each other.
            if record.holders.contains(&self.this) || !record.holders.contains(&member.id) {
                continue;
            }
            match self.client(&member.address)?.get(digest).await {
                Ok(content) => return Ok(content),
                Err(error) => {
                    if matches!(error, GetArtifactError::Unavailable(Unavailable::Unreachable { .. })) {
                        self.peers.mark_silent(&member.address);
                    }
                    reasons.push(format!("{}: {error}", member.name));
                }
            }
        }
        if reasons.is_empty() {
            return Err(GetArtifactError::NotFound { digest });
        }
        let reason = format!("cannot download the artifact from any JobManager that stores it: {}", reasons.join("; "));
        Err(Unavailable::Unreachable { reason }.into())
    }
}

/// Adds the members that got their copy after the majority.
async fn record_late_copies(meta: MetaStore, mut copies: JoinSet<Result<JobManagerId, String>>, late: Command) {
    let mut more = Vec::new();
    while let Some(copied) = copies.join_next().await {
        match copied.unwrap_or_else(|panic| Err(panic.to_string())) {
            Ok(holder) => more.push(holder),
            Err(failure) => warn!(
                failure,
                "cannot copy a job's executable to one JobManager; a majority of the JobManagers already has a copy"
            ),
        }
    }
    if let Command::AddArtifact { digest, name, size, .. } = late
        && !more.is_empty()
        && let Err(error) = meta.write(Command::AddArtifact { digest, name, size, holders: more }).await
    {
        debug!(%digest, %error, "late copies not recorded");
    }
}

#[async_trait]
impl ArtifactGateway for ArtifactHandle {
    async fn has(&self, digest: ArtifactDigest) -> Result<bool, Unavailable> {
        // What this member has applied stays true; what it has not, the leader may know.
        if self.meta.state().artifact(digest).map_err(unreadable)?.is_some() {
            return Ok(!self.is_lost(digest).await?);
        }
        match route(&self.role).await? {
            Route::Here(_) => {
                self.meta.read_barrier().await.map_err(unwritten)?;
                Ok(self.meta.state().artifact(digest).map_err(unreadable)?.is_some())
            }
            Route::There(address) if self.forwards => self.client(&address)?.has(digest).await,
            Route::There(_) => Ok(false),
        }
    }

    async fn put(&self, artifact: PutArtifact, bytes: ArtifactBytes) -> Result<(), PutArtifactError> {
        match artifact.scope {
            PutScope::LocalOnly => {
                self.room.check()?;
                self.store.write(&artifact, bytes).await
            }
            PutScope::Replicated => match route_for(&self.role, self.forwards).await? {
                Route::Here(_) => self.put_replicated(artifact, bytes).await,
                Route::There(address) => self.client(&address)?.put(artifact, bytes).await,
            },
        }
    }

    async fn put_piece(&self, artifact: PutArtifact, at: u64, piece: Bytes) -> Result<u64, PutArtifactError> {
        match route(&self.role).await? {
            Route::There(address) if self.forwards => self.client(&address)?.put_piece(artifact, at, piece).await,
            _ => {
                lead_here(&self.role).await?;
                self.add_piece(artifact, at, piece).await
            }
        }
    }

    async fn get(&self, digest: ArtifactDigest) -> Result<ArtifactContent, GetArtifactError> {
        if let Some(parts) = self.meta.state().job_artifact(digest).map_err(unreadable)?.and_then(|it| it.parts) {
            return split_artifacts::join(self, [parts.program.artifact, parts.attachments.artifact]).await;
        }
        let record = self.meta.state().artifact(digest).map_err(unreadable)?;
        match (record, self.store.size(digest)) {
            (Some(record), Some(size)) => {
                let lost = |error: std::io::Error| Unavailable::Store { reason: error.to_string() };
                let bytes = self.store.read(digest).await.map_err(lost)?;
                Ok(ArtifactContent { name: record.name, size, bytes })
            }
            _ => self.fetch(digest).await,
        }
    }
}

/// For each artifact that no majority of the voters is known to hold, how many do.
pub(crate) fn replicas_below_majority(meta: &MetaStore) -> Vec<usize> {
    let voters: Vec<JobManagerId> =
        meta.members().iter().filter(|member| member.voter).map(|member| member.id).collect();
    let records = meta.state().artifacts().unwrap_or_default();
    let replicas = records.iter().map(|record| record.holders.iter().filter(|holder| voters.contains(holder)).count());
    replicas.filter(|replicas| *replicas <= voters.len() / 2).collect()
}

/// Copies to the members that vote what they lack, while this one leads: a member whose disk was lost comes back without artifacts, and one that
/// was away has missed some.
pub(crate) fn spawn_completion(tasks: &TaskGroup, artifacts: ArtifactHandle) {
    tasks.spawn_until_stopped("artifact-completion", async move {
        let mut completed = Instant::now();
        loop {
            tokio::time::sleep(URGENT_COMPLETION_PERIOD).await;
            let is_leader = matches!(&*artifacts.role.borrow(), Role::Leader(_));
            let is_urgent = || !replicas_below_majority(&artifacts.meta).is_empty();
            if !is_leader || !(completed.elapsed() >= COMPLETION_PERIOD || is_urgent()) {
                continue;
            }
            completed = Instant::now();
            // The leader's own replicas come first: one transfer restores a majority, even while another member is down.
            let records = artifacts.meta.state().artifacts().unwrap_or_default();
            for record in records.into_iter().filter(|record| !record.holders.contains(&artifacts.this)) {
                if let Err(error) = artifacts.add_own_replica(record).await {
                    debug!(error, "the leader still lacks an artifact");
                }
            }
            // Without a lag it has not answered this leader.
            let lacks = |member: &Member| member.voter && member.id != artifacts.this && member.lag.is_some();
            for member in artifacts.meta.members().into_iter().filter(lacks) {
                if artifacts.lagging.contains(member.id) {
                    continue;
                }
                if let Err(error) = artifacts.bring_all(&member).await {
                    debug!(jobmanager = member.name, error, "it still lacks artifacts");
                }
            }
        }
    });
}

/// Removes bytes that no record names, until the group stops.
pub(crate) fn spawn_sweep(tasks: &TaskGroup, meta: MetaStore, store: Arc<ArtifactStore>) {
    tasks.spawn_until_stopped("artifact-sweep", async move {
        loop {
            tokio::time::sleep(SWEEP_PERIOD).await;
            match meta.state().artifacts() {
                Ok(records) => {
                    let recorded = records.into_iter().map(|record| record.digest).collect();
                    store.sweep(&recorded, SWEEP_AGE);
                }
                Err(error) => warn!(%error, "cannot read the list of job artifacts (executables)"),
            }
        }
    });
}
