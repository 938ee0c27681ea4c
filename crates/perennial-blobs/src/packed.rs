//! Serves a packed state file by its own digest, to clients, which know no packs.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use perennial_base::spawn_blocking;
use perennial_rpc::blob::{BlobContent, GetBlobError};
use perennial_types::{CheckpointMetadata, FileDigest, JobId, lock};
use tokio_util::sync::CancellationToken;

use super::{BlobHandle, CompletedCheckpoint, Log};

/// How long members may take to say that they lack a file, before the log is searched too. One of them may never answer.
const SEARCH_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
struct Position {
    pack: FileDigest,
    offset: u64,
    bytes: u64,
}

type Positions = HashMap<FileDigest, Position>;

/// Finds packed files in the metadata of completed checkpoints.
pub(super) struct PackIndex {
    log: Box<dyn Log>,
    /// For each job, the files of the checkpoint that was found last. Its reader is likely to ask for the others next.
    cache: Mutex<HashMap<JobId, Positions>>,
    /// Held during a search, so that concurrent readers parse a checkpoint once.
    searching: tokio::sync::Mutex<()>,
}

impl PackIndex {
    pub(super) fn new(log: impl Log + 'static) -> Self {
        Self { log: Box::new(log), cache: Mutex::default(), searching: tokio::sync::Mutex::default() }
    }

    /// Reads a file, whether it is packed or not.
    pub(super) async fn get(
        &self,
        store: &BlobHandle,
        digest: FileDigest,
        range: Option<Range<u64>>,
    ) -> Result<BlobContent, GetBlobError> {
        if let Some(position) = self.cached(digest) {
            match position.read(store, range.clone()).await {
                Ok(content) => return Ok(content),
                // The file may be in another pack by now.
                Err(_) => lock(&self.cache).retain(|_, positions| !positions.contains_key(&digest)),
            }
        }
        let mut failure = GetBlobError::NotFound { digest };
        let failed = CancellationToken::new();
        let stored = async {
            store.get_stored(digest, range.clone()).await.map_err(|error| {
                failure = error;
                failed.cancel();
            })
        };
        let packed = async {
            _ = tokio::time::timeout(SEARCH_DELAY, failed.cancelled()).await;
            self.search(store, digest).await?.read(store, range.clone()).await.ok()
        };
        tokio::select! {
            Ok(content) = stored => return Ok(content),
            Some(content) = packed => return Ok(content),
            else => {}
        }
        ask_leader(store, digest, range).await.ok_or(failure)
    }

    async fn search(&self, store: &BlobHandle, digest: FileDigest) -> Option<Position> {
        let _searching = self.searching.lock().await;
        if let Some(position) = self.cached(digest) {
            return Some(position);
        }
        let jobs = self.log.jobs().ok()?;
        lock(&self.cache).retain(|cached, _| jobs.iter().any(|(job, _)| job == cached));
        for (job, _) in jobs {
            for completed in self.log.checkpoints(job).unwrap_or_default().into_iter().rev() {
                if let Some(positions) = positions_with(digest, completed, store).await
                    && let Some(position) = positions.get(&digest).copied()
                    && position.read(store, Some(0..1)).await.is_ok()
                {
                    lock(&self.cache).insert(job, positions);
                    return Some(position);
                }
            }
        }
        None
    }

    fn cached(&self, digest: FileDigest) -> Option<Position> {
        lock(&self.cache).values().find_map(|positions| positions.get(&digest).copied())
    }
}

impl Position {
    async fn read(self, store: &BlobHandle, range: Option<Range<u64>>) -> Result<BlobContent, GetBlobError> {
        let Range { start, end } = range.unwrap_or(0..self.bytes);
        let in_pack = |at: u64| self.offset.saturating_add(at.min(self.bytes));
        let content = store.get_stored(self.pack, Some(in_pack(start)..in_pack(end))).await?;
        Ok(BlobContent { size: self.bytes, ..content })
    }
}

/// The packed files of a checkpoint, if its metadata mentions this digest.
async fn positions_with(digest: FileDigest, completed: CompletedCheckpoint, store: &BlobHandle) -> Option<Positions> {
    let encoded = match completed.inline {
        Some(inline) => inline,
        None => store.read_whole(completed.location.metadata_blob()?).await.ok()?,
    };
    let parse = move || {
        // Searching is much cheaper than parsing.
        let text = str::from_utf8(&encoded).ok().filter(|text| text.contains(&digest.to_string()))?;
        serde_json::from_slice::<CheckpointMetadata>(text.as_bytes()).ok()
    };
    let metadata = spawn_blocking(parse).await.ok()??;
    let positions = metadata.files().filter_map(|file| {
        let packed = file.packed?;
        Some((packed.digest, Position { pack: file.digest?, offset: packed.offset, bytes: file.bytes }))
    });
    Some(positions.collect())
}

/// A follower may not have applied the checkpoint yet. Requests cannot circle, because a deposed leader follows only a later one.
async fn ask_leader(store: &BlobHandle, digest: FileDigest, range: Option<Range<u64>>) -> Option<BlobContent> {
    let roster = (store.roster)();
    let leader = roster.members.iter().find(|member| Some(member.id) == roster.leader)?;
    if leader.id == roster.this || store.peers.is_silent(&leader.address) {
        return None;
    }
    store.peers.client(&leader.address).ok()?.get(digest, range).await.ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use perennial_rpc::blob::BlobGateway;
    use perennial_rpc::blob_bytes;
    use perennial_rpc::dispatcher::Unavailable;
    use perennial_types::{CheckpointId, JobStatus, Packed, SnapshotKind};
    use tokio::sync::watch;

    use super::super::Peers;
    use super::super::tests::{Group, blob, metadata};
    use super::*;
    use crate::{CheckpointHead, ReadError, hide_packs, stored_files};

    const PACK: &[u8] = b"firstsecondthird";

    /// A checkpoint whose only file is the second of the pack.
    fn checkpoint() -> CheckpointMetadata {
        let encoded = metadata(CheckpointId(1), [(Some(blob(PACK).digest), 6)]);
        let mut checkpoint: CheckpointMetadata = serde_json::from_slice(&encoded).unwrap();
        let packed = Packed { digest: blob(b"second").digest, offset: 5, pack_bytes: PACK.len() as u64 };
        checkpoint.vertices[0].subtasks[0].operators[0].keyed[0].packed = Some(packed);
        checkpoint
    }

    struct Applied(Option<CheckpointMetadata>);

    impl Log for Applied {
        fn applied(&self) -> watch::Receiver<u64> {
            watch::channel(0).1
        }

        fn artifacts(&self) -> Result<Vec<crate::Artifact>, ReadError> {
            Ok(Vec::new())
        }

        fn is_upgraded(&self) -> bool {
            true
        }

        fn staleness(&self) -> Option<Duration> {
            None
        }

        fn jobs(&self) -> Result<Vec<(JobId, JobStatus)>, ReadError> {
            Ok(self.0.iter().map(|checkpoint| (checkpoint.job, JobStatus::Running)).collect())
        }

        fn checkpoint_head(&self, _: JobId) -> Result<Option<CheckpointHead>, ReadError> {
            Ok(None)
        }

        fn checkpoints(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError> {
            Ok(vec![CompletedCheckpoint {
                id: CheckpointId(1),
                kind: SnapshotKind::Checkpoint,
                location: format!("cluster:/{job}/chk-1").into(),
                metadata_crc: 0,
                inline: serde_json::to_vec(&self.0).ok(),
            }])
        }
    }

    /// Every address leads to this member.
    struct Only(BlobHandle);

    impl Peers for Only {
        fn artifacts(&self, _: &str) -> Result<Arc<dyn perennial_rpc::artifact::ArtifactGateway>, Unavailable> {
            unreachable!("nothing is migrated")
        }

        fn client(&self, _: &str) -> Result<Arc<dyn BlobGateway>, Unavailable> {
            Ok(Arc::new(self.0.clone()))
        }

        fn mark_silent(&self, _: &str) {}

        fn is_silent(&self, _: &str) -> bool {
            false
        }
    }

    #[test]
    fn the_store_needs_the_pack_and_clients_see_the_file() {
        assert_eq!(stored_files(&checkpoint()), [blob(PACK)]);
        assert_eq!(stored_files(&hide_packs(checkpoint())), [blob(b"second")]);
    }

    #[test]
    fn a_release_that_ignores_positions_needs_the_whole_pack() {
        let json = serde_json::to_string(&checkpoint()).unwrap();
        assert_eq!(serde_json::from_str::<CheckpointMetadata>(&json).unwrap(), checkpoint());
        let as_released = serde_json::from_str(&json.replace("packed", "unknown")).unwrap();
        assert_eq!(stored_files(&as_released), [blob(PACK)]);
    }

    #[tokio::test]
    async fn a_packed_file_is_read_by_its_own_digest_also_at_a_lagging_follower() {
        let group = Group::start(3, &[]).await;
        group.put(1, PACK).await.unwrap();
        let index = |applied| Some(Arc::new(PackIndex::new(Applied(applied))));
        let leader = BlobHandle { packs: index(Some(checkpoint())), ..group.handles[0].clone() };
        let follower =
            BlobHandle { packs: index(None), peers: Arc::new(Only(leader.clone())), ..group.handles[1].clone() };
        let digest = blob(b"second").digest;
        for member in [&leader, &follower] {
            assert_eq!(blob_bytes::read(member, digest, None).await.unwrap(), b"second");
            assert_eq!(blob_bytes::read(member, digest, Some(1..4)).await.unwrap(), b"eco");
            assert!(blob_bytes::read(member, digest, Some(4..8)).await.is_err(), "the next file is not part of it");
            assert!(matches!(member.get(blob(b"other").digest, None).await, Err(GetBlobError::NotFound { .. })));
        }
    }
}
