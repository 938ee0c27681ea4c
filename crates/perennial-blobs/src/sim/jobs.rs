//! Jobs that take incremental checkpoints and savepoints, and are upgraded. They call the store as TaskManagers and the leader do.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use perennial_rpc::artifact::{ArtifactBytes, PutScope};
use perennial_rpc::blob::{Blob, BlobGateway};
use perennial_rpc::blob_bytes;
use perennial_types::{CheckpointId, JobId, JobStatus, SnapshotKind};

use super::World;
use super::node::Node;
use crate::checksums::BLOCK_BYTES;
use crate::tests::{blob, metadata};
use crate::{CheckpointHead, CompletedCheckpoint};

const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the store keeps a run that was uploaded ahead of its checkpoint. Some checkpoints come later than that.
const RUN_LEASE: Duration = Duration::from_secs(5);

/// What state files begin with.
pub(super) const STATE_MAGIC: &[u8] = b"state";
pub(super) const ARTIFACT_MAGIC: &[u8] = b"artifact";

#[derive(Clone, PartialEq, Eq)]
pub(super) struct File {
    pub(super) blob: Blob,
    pub(super) content: Bytes,
}

impl File {
    fn new(content: Vec<u8>) -> Self {
        Self { blob: blob(&content), content: content.into() }
    }

    pub(super) fn stream(&self) -> ArtifactBytes {
        let chunks = self.content.chunks(10_000).map(|chunk| Ok(self.content.slice_ref(chunk)));
        Box::pin(tokio_stream::iter(Vec::from_iter(chunks)))
    }

    pub(super) fn is_at(&self, path: &Path) -> bool {
        std::fs::read(path).is_ok_and(|found| found == self.content)
    }
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.6}", self.blob.digest.to_string())
    }
}

pub(super) struct Snapshot {
    pub(super) entry: CompletedCheckpoint,
    /// What a restore reads.
    pub(super) files: Vec<File>,
}

#[derive(Clone)]
pub(super) struct Job {
    pub(super) status: JobStatus,
    pub(super) head: CheckpointHead,
    pub(super) snapshots: Vec<Arc<Snapshot>>,
    /// The files of the snapshot in flight. Only the fault injector knows them.
    pub(super) pending: Vec<File>,
}

impl World {
    /// Runs one job after the other, each from a savepoint of its predecessor. Restored tasks inherit the files that they start from,
    /// and at first have no local copy to upload again.
    pub(super) async fn run_jobs(&self) {
        let mut job = self.submit(None);
        let (mut files, mut remote) = (Vec::new(), Vec::new());
        while !self.is_healing() {
            self.random.sleep_ms(0..7000).await;
            if !self.random.one_in(4) {
                if self.random.one_in(4) {
                    files = self.restored_files(job);
                    remote.clone_from(&files);
                    self.note("restarted", job);
                }
                files.retain(|_| !self.random.one_in(3));
                remote.retain(|_| !self.random.one_in(3));
                files.push(self.new_file());
                if self.random.one_in(3) {
                    files.extend(self.upload_run().await);
                }
                self.snapshot(job, SnapshotKind::Checkpoint, files.clone(), &remote).await;
                continue;
            }
            let Some(savepoint) = self.snapshot(job, SnapshotKind::Savepoint, vec![self.new_file()], &[]).await else {
                continue;
            };
            let owner = job;
            self.random.sleep_ms(0..3000).await;
            if self.random.one_in(2) {
                self.commit(|state| state.job(job).status = JobStatus::Canceled);
                self.discard_checkpoints(job);
                job = self.submit(Some(Arc::clone(&savepoint)));
                files = self.restored_files(job);
                remote.clone_from(&files);
                self.note("upgraded", &savepoint.entry.location);
            }
            if self.random.one_in(2) {
                self.note("disposed", &savepoint.entry.location);
                self.commit(|state| state.job(owner).snapshots.retain(|other| !Arc::ptr_eq(other, &savepoint)));
            }
        }
    }

    /// The state files of the snapshot from which a job restarts.
    fn restored_files(&self, job: JobId) -> Vec<File> {
        let Some(Job { head, snapshots, .. }) = self.state().jobs.get(&job).cloned() else { return Vec::new() };
        let origin = head.restored;
        let newest = snapshots.iter().rfind(|it| !it.entry.kind.is_savepoint() || Some(it.entry.id) == origin);
        newest.iter().flat_map(|it| &it.files).filter(|file| file.content.starts_with(STATE_MAGIC)).cloned().collect()
    }

    /// Uploads the result of a compaction, while no checkpoint is in progress.
    async fn upload_run(&self) -> Option<File> {
        let (run, via) =
            (self.new_file(), self.random.pick(self.members().into_iter().filter(|node| node.is_reachable()))?);
        let put = via.run(via.handle.put(run.blob, RUN_LEASE, PutScope::Replicated, run.stream()));
        tokio::time::timeout(CHECKPOINT_TIMEOUT, put).await.ok()??.ok()?;
        self.random.sleep_ms(0..7000).await;
        Some(run)
    }

    pub(super) fn new_file(&self) -> File {
        self.file_with(STATE_MAGIC)
    }

    /// Some files are large enough for block checksums.
    pub(super) fn file_with(&self, magic: &[u8]) -> File {
        let mut content = [magic, &self.random.within(0..u64::MAX).to_le_bytes()].concat();
        let bytes = self.random.within(20..300) + if self.random.one_in(12) { BLOCK_BYTES } else { 0 };
        content = content.repeat(bytes as usize / content.len());
        File::new(content)
    }

    fn submit(&self, from: Option<Arc<Snapshot>>) -> JobId {
        let id = JobId::from_bytes(u128::from(self.random.within(0..u64::MAX)).to_le_bytes());
        let restored = from.as_ref().map(|from| from.entry.id);
        let head = CheckpointHead { restored, ..CheckpointHead::default() };
        let job = Job { status: JobStatus::Running, head, snapshots: Vec::from_iter(from), pending: Vec::new() };
        self.commit(|state| _ = state.jobs.insert(id, job));
        id
    }

    /// Leaves only the savepoints that the job itself took.
    fn discard_checkpoints(&self, job: JobId) {
        self.commit(|state| {
            let Job { head, snapshots, .. } = state.job(job);
            let restored = head.restored;
            snapshots.retain(|snapshot| snapshot.entry.kind.is_savepoint() && Some(snapshot.entry.id) != restored);
        });
    }

    async fn snapshot(
        &self,
        job: JobId,
        kind: SnapshotKind,
        state_files: Vec<File>,
        remote: &[File],
    ) -> Option<Arc<Snapshot>> {
        let leader = self.leader()?;
        let id = CheckpointId(self.state().index);
        let encoded = metadata(id, state_files.iter().map(|file| (Some(file.blob.digest), file.blob.bytes)));
        // As if the metadata were too large for the log.
        let external = self.random.one_in(4).then(|| File::new(encoded.clone()));
        let suffix = external.as_ref().map(|file| format!("@{}", file.blob.digest)).unwrap_or_default();
        let entry = CompletedCheckpoint {
            id,
            kind,
            location: format!("cluster:/{job}/chk-{id}{suffix}").into(),
            metadata_crc: crc32fast::hash(&encoded),
            inline: external.is_none().then_some(encoded),
        };
        let files: Vec<File> = state_files.iter().chain(&external).cloned().collect();
        let description = format!("{kind:?} {id} {:?}", Vec::from_iter(files.iter().map(File::to_string)));
        self.note("triggered", &description);
        self.commit(|state| {
            state.job(job).head.in_flight.push(id);
            state.job(job).pending = files.clone();
        });
        let stored =
            tokio::time::timeout(CHECKPOINT_TIMEOUT, self.store(job, &leader, &state_files, remote, external)).await;
        self.commit(|state| {
            state.job(job).head.in_flight.clear();
            state.job(job).pending.clear();
        });
        if stored != Ok(Some(())) || !self.leads(&leader) {
            self.note("aborted", description);
            return None;
        }
        self.note("completed", description);
        if !kind.is_savepoint() {
            self.discard_checkpoints(job);
        }
        let snapshot = Arc::new(Snapshot { entry, files });
        self.commit(|state| state.job(job).snapshots.push(Arc::clone(&snapshot)));
        self.check_copies();
        Some(snapshot)
    }

    async fn store(
        &self,
        job: JobId,
        leader: &Node,
        files: &[File],
        remote: &[File],
        metadata: Option<File>,
    ) -> Option<()> {
        let blobs: Vec<Blob> = files.iter().map(|file| file.blob).collect();
        let via = self.random.pick(self.members().into_iter().filter(|node| node.is_reachable()))?;
        let stored = via.run(via.handle.claim(blobs.clone(), Duration::ZERO, PutScope::Replicated)).await?.ok()?;
        for (file, _) in files.iter().zip(stored).filter(|(file, is_stored)| !is_stored && !remote.contains(file)) {
            via.run(via.handle.put(file.blob, Duration::ZERO, PutScope::Replicated, file.stream())).await?.ok()?;
        }
        // Other tasks take longer.
        self.random.sleep_ms(0..3000).await;
        let inherited = self.restored_files(job).iter().map(|file| file.blob).collect();
        leader.run(leader.handle.secure(&blobs, &inherited)).await?.ok()?;
        if let Some(file) = metadata {
            leader.run(blob_bytes::store(&leader.handle, file.blob.digest, file.content.into())).await?.ok()?;
        }
        // The log syncs.
        self.random.sleep_ms(0..300).await;
        Some(())
    }
}
