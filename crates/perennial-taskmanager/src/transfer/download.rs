//! Provides the files from which tasks start: from the cache, from their deployment, or from the store.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use futures_util::future::try_join_all;
use perennial_base::{BoxFuture, Sha256, boxed, spawn_blocking};
use perennial_rpc::artifact::ArtifactBytes;
use perennial_rpc::blob::{Blob, BlobClient, BlobGateway, MemberError, StoreError};
use perennial_rpc::blob_bytes;
use perennial_rpc::taskmanager::Deploy;
use perennial_storage::{MissingDigest, StoredFile};
use perennial_types::{CheckpointId, ClusterId, FileDigest, Location, MISSING_STATE_HINT, StateFile};
use tokio_stream::StreamExt;
use tracing::info;

use super::cache::{Entry, Holder};
use super::disk::{self, Checksum};
use super::job::JobTransfer;

/// Why a task does not get its state.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error("cannot download the checkpoint file {0} from any JobManager: {1}")]
    Unavailable(FileDigest, StoreError),
    #[error("cannot download the checkpoint file {0} from any JobManager: {1}; {MISSING_STATE_HINT}")]
    Missing(FileDigest, StoreError),
    #[error("checkpoint files cannot be stored in the TaskManager's working directory: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Metadata(#[from] MissingDigest),
    #[error("the task was cancelled before its state was downloaded")]
    Cancelled,
}

impl DownloadError {
    pub(super) fn new(digest: FileDigest, error: StoreError) -> Self {
        match error {
            StoreError::Local(error) => Self::Disk(error),
            error if error.members(MemberError::is_not_found).is_empty() => Self::Unavailable(digest, error),
            error => Self::Missing(digest, error),
        }
    }
}

/// A file that tasks wait for.
#[derive(Clone)]
struct Target {
    path: PathBuf,
    file: Blob,
    /// Where it starts in its blob.
    offset: u64,
    /// Set if the file at `path` is known to have had the right digest, so that only later damage has to be found.
    checksum: Option<Checksum>,
}

/// What a restore still has to do. Each task returns how many files it has downloaded.
#[derive(Default)]
struct Plan<'a> {
    tasks: Vec<BoxFuture<'a, Result<usize, DownloadError>>>,
    packs: HashMap<FileDigest, Vec<Target>>,
}

/// Whether a deployment waits for files of the store. Runs need not count, because a state file comes with them.
pub(crate) fn needs_download(deploy: &Deploy) -> bool {
    let operators = deploy.tasks.iter().flat_map(|task| &task.restore).flat_map(|restore| &restore.operators);
    operators.flat_map(|operator| &operator.keyed).any(|(location, file)| location.is_cluster() && !file.is_run())
}

impl JobTransfer {
    /// Provides the files of a deployment, and replaces their locations with local paths. An executor that uses the relay reads the
    /// runs that are not cached by itself, while its tasks work.
    pub(crate) async fn download(
        &self,
        cluster: ClusterId,
        mut deploy: Deploy,
        uses_relay: bool,
    ) -> Result<Deploy, DownloadError> {
        let mut restores = Vec::from_iter(deploy.tasks.iter_mut().flat_map(|task| &mut task.restore));
        if let Some(checkpoint) = restores.first().map(|restore| restore.checkpoint) {
            self.create_checkpoint_dir(cluster, checkpoint)?;
            let restored = &mut self.state().restored;
            restored.take_if(|(restored, _)| *restored != checkpoint);
            restored.get_or_insert((checkpoint, BTreeSet::new()));
        }
        let mut plan = Plan::default();
        let mut local = BTreeSet::new();
        let mut relayed = BTreeSet::new();
        for restore in &mut restores {
            let files = restore.operators.iter_mut().flat_map(|operator| &mut operator.keyed);
            for (location, file) in files.filter(|(location, _)| location.is_cluster()) {
                let path = self.path(restore.checkpoint, file);
                if local.contains(&path) || self.plan(&mut plan, restore.checkpoint, location, file, uses_relay)? {
                    *location = Location::new(path.to_string_lossy());
                    file.inline = None;
                    local.insert(path);
                } else {
                    relayed.insert(path);
                }
            }
        }
        plan.tasks.extend(plan.packs.into_iter().map(|(pack, targets)| boxed(self.extract(pack, targets))));
        let downloaded: usize = try_join_all(plan.tasks).await?.into_iter().sum();
        info!(job = %self.id, files = local.len(), downloaded, relayed = relayed.len(), "state files are ready");
        Ok(deploy)
    }

    /// Takes a file from the cache, or plans its download. Returns false if the file is left to the relay.
    fn plan<'a>(
        &'a self,
        plan: &mut Plan<'a>,
        checkpoint: CheckpointId,
        location: &Location,
        file: &StateFile,
        uses_relay: bool,
    ) -> Result<bool, MissingDigest> {
        let cache = &self.transfer.cache;
        let path = self.path(checkpoint, file);
        self.check_length(&path, file);
        let target = |digest, offset| {
            let blob = Blob { digest, bytes: file.bytes };
            let is_hashed = self.state().files.get(&path).is_some_and(|state| state.digest() == Some(digest));
            let is_known = cache.restore(self.id, blob, &path) || is_hashed;
            Target { path: path.clone(), file: blob, offset, checksum: is_known.then(|| Checksum::reported(file)) }
        };
        match StoredFile::new(file, location)? {
            StoredFile::Blob(digest) if uses_relay && file.is_run() => {
                if !cache.restore(self.id, Blob { digest, bytes: file.bytes }, &path) {
                    return Ok(false);
                }
                cache.insert(digest, Holder::Job(self.id), Entry { path, offset: 0, checkpoint, is_verified: false });
            }
            StoredFile::Blob(digest) => plan.tasks.push(boxed(self.download_file(target(digest, 0)))),
            StoredFile::Packed { digest, pack, offset } => {
                plan.packs.entry(pack).or_default().push(target(digest, offset))
            }
            StoredFile::Inline(content) => plan.tasks.push(boxed(async move {
                spawn_blocking(move || disk::write(&path, &content)).await.map_err(io::Error::from)??;
                Ok(0)
            })),
            StoredFile::External(_) => return Ok(false),
        }
        Ok(true)
    }

    async fn has_local_copy(&self, Target { path, file, checksum, .. }: &Target) -> bool {
        if !fs::metadata(path).is_ok_and(|found| found.len() == file.bytes) {
            return false;
        }
        let is_intact = match checksum {
            Some(checksum) => Checksum::of_file(path).await.is_ok_and(|found| found == *checksum),
            None => disk::hash(path).await.is_ok_and(|(digest, _)| digest == file.digest),
        };
        if !is_intact {
            self.count_damage(&format!("the content of {} has the wrong checksum", path.display()));
        }
        is_intact
    }

    async fn download_file(&self, target: Target) -> Result<usize, DownloadError> {
        let _permit = self.transfer.permits.acquire().await;
        if self.has_local_copy(&target).await {
            return Ok(0);
        }
        let Target { path, file, .. } = target;
        let partial = &disk::partial(&path)?;
        let download = self.transfer.client.call(|member| async move {
            write_verified(member.get(file.digest, None).await?.bytes, file, partial).await
        });
        download.await.map_err(|error| DownloadError::new(file.digest, error))?;
        fs::rename(partial, path)?;
        Ok(1)
    }

    /// Downloads those files of a pack that have no intact local copy, with one request.
    async fn extract(&self, pack: FileDigest, targets: Vec<Target>) -> Result<usize, DownloadError> {
        let mut missing = Vec::new();
        for target in targets {
            if !self.has_local_copy(&target).await {
                missing.push(target);
            }
        }
        let start = missing.iter().map(|target| target.offset).min();
        let end = missing.iter().map(|target| target.offset.saturating_add(target.file.bytes)).max();
        let Some((start, end)) = start.zip(end) else { return Ok(0) };
        let _permit = self.transfer.pack_permit(end - start).await;
        let download = |member: BlobClient| {
            let missing = missing.clone();
            async move {
                let content = member.get(pack, Some(start..end)).await?;
                let bytes =
                    blob_bytes::collect(content, pack, Some(end - start)).await.map_err(MemberError::Interrupted)?;
                spawn_blocking(move || unpack(&bytes, start, &missing))
                    .await
                    .map_err(|panic| MemberError::Local(panic.into()))?
            }
        };
        self.transfer.client.call(download).await.map_err(|error| DownloadError::new(pack, error))?;
        Ok(missing.len())
    }
}

/// Verifies and writes files, from the bytes of their pack that begin at `start`. Blocks.
fn unpack(bytes: &[u8], start: u64, targets: &[Target]) -> Result<(), MemberError> {
    for Target { path, file, offset, .. } in targets {
        let content = bytes.get((offset - start) as usize..).and_then(|rest| rest.get(..file.bytes as usize));
        let content = content.unwrap_or_default();
        check_digest(Sha256::digest(content), *file)?;
        disk::write(path, content).map_err(MemberError::Local)?;
    }
    Ok(())
}

/// Writes a download to `path`, and checks that it is this file.
pub(crate) async fn write_verified(mut chunks: ArtifactBytes, expected: Blob, path: &Path) -> Result<(), MemberError> {
    // State and artifacts may have secrets, and artifacts are executed.
    let file = File::options().write(true).create(true).truncate(true).mode(0o700).open(path);
    let mut file = file.map_err(MemberError::Local)?;
    let mut sha = Sha256::new();
    let mut bytes = 0;
    while bytes <= expected.bytes
        && let Some(chunk) = chunks.next().await.transpose().map_err(MemberError::Interrupted)?
    {
        bytes += chunk.len() as u64;
        let writing = spawn_blocking(move || {
            sha.update(&chunk);
            file.write_all(&chunk).map(|()| (file, sha))
        });
        (file, sha) = writing.await.map_err(io::Error::from).flatten().map_err(MemberError::Local)?;
    }
    check_digest(sha.finalize(), expected)
}

fn check_digest(found: [u8; 32], expected: Blob) -> Result<(), MemberError> {
    let found = FileDigest::from_bytes(found);
    if found == expected.digest { Ok(()) } else { Err(MemberError::Corrupt(found)) }
}
