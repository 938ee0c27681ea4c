//! Artifacts as files of one directory, named by their digest. A file is there whole and durable, or not at all.

use std::collections::HashSet;
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use perennial_base::{DiskGate, Sha256};
use perennial_blobs::scrub::pause_after_read;
use perennial_blobs::{Draft, Files, UNFINISHED};
use perennial_rpc::artifact::{ArtifactBytes, PutArtifact, PutArtifactError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{ArtifactDigest, lock};
use tokio_stream::StreamExt;
use tracing::{info, warn};

use super::inspect::Inspection;

/// The directory of this member.
#[derive(Debug)]
pub(crate) struct ArtifactStore {
    files: Files,
    bytes_max: u64,
    damage: Mutex<Damage>,
}

#[derive(Debug, Default)]
struct Damage {
    unrepaired: HashSet<ArtifactDigest>,
    /// Since the process started.
    count: u64,
}

impl ArtifactStore {
    /// Keeps other JobManagers out of the directory for as long as the result lives. Its owner is that of the data directory, but a
    /// mount or link could share it.
    pub(crate) fn lock(dir: &Path) -> io::Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let lock = File::open(dir)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => Err(io::Error::other("the directory is in use by another JobManager")),
            // Some network file systems cannot lock directories.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(lock),
        }
    }

    /// Opens the directory, making it if needed. Uploads that were interrupted are removed.
    pub(crate) fn open(dir: PathBuf, bytes_max: u64, gate: DiskGate) -> io::Result<Self> {
        Ok(Self { files: Files::open(dir, gate)?, bytes_max, damage: Mutex::default() })
    }

    pub(super) fn path(&self, digest: ArtifactDigest) -> PathBuf {
        self.files.dir.join(digest.to_string())
    }

    /// Whether the bytes are here, and not known to be damaged.
    pub(crate) fn contains(&self, digest: ArtifactDigest) -> bool {
        self.size(digest).is_some() && !lock(&self.damage).unrepaired.contains(&digest)
    }

    /// The same, but not for a file that a concurrent write may still remove.
    pub(crate) async fn is_durable(&self, digest: ArtifactDigest) -> bool {
        self.contains(digest) && self.files.is_durable(self.path(digest)).await.unwrap_or_default()
    }

    /// How many artifacts were found damaged or missing.
    pub(crate) fn damaged_count(&self) -> u64 {
        lock(&self.damage).count
    }

    /// Lets the next write replace an artifact.
    pub(super) fn mark_damaged(&self, digest: ArtifactDigest) {
        let mut damage = lock(&self.damage);
        if damage.unrepaired.insert(digest) {
            damage.count += 1;
            warn!(%digest, "the local copy of a job's executable is damaged or missing");
        }
    }

    /// Compares an artifact with its digest, at the pace of a scrub.
    pub(super) async fn verify(&self, digest: ArtifactDigest) {
        let hashed = async {
            let mut bytes = self.read(digest).await?;
            let mut hash = Sha256::new();
            while let Some(chunk) = bytes.next().await.transpose()? {
                hash.update(&chunk);
                tokio::time::sleep(pause_after_read(chunk.len() as u64)).await;
            }
            io::Result::Ok(ArtifactDigest::from_bytes(hash.finalize()))
        };
        if hashed.await.is_ok_and(|actual| actual == digest) {
            lock(&self.damage).unrepaired.remove(&digest);
        } else {
            self.mark_damaged(digest);
        }
    }

    /// Number of bytes, if they are here.
    pub(crate) fn size(&self, digest: ArtifactDigest) -> Option<u64> {
        std::fs::metadata(self.path(digest)).ok().map(|metadata| metadata.len())
    }

    /// Stores what arrives, if it is what was announced and a job artifact for this cluster. Durable when it returns.
    pub(crate) async fn write(&self, artifact: &PutArtifact, bytes: ArtifactBytes) -> Result<(), PutArtifactError> {
        if artifact.size > self.bytes_max {
            return Err(PutArtifactError::TooLarge { size: artifact.size, limit: self.bytes_max });
        }
        if self.is_durable(artifact.digest).await {
            return Ok(());
        }
        let mut draft = self.files.begin().map_err(|error| self.failed(&error))?;
        self.receive(&mut draft, artifact, bytes).await?;
        draft.keep(self.path(artifact.digest)).await.map_err(|error| self.failed(&error))?;
        lock(&self.damage).unrepaired.remove(&artifact.digest);
        Ok(())
    }

    async fn receive(
        &self,
        draft: &mut Draft,
        artifact: &PutArtifact,
        mut bytes: ArtifactBytes,
    ) -> Result<(), PutArtifactError> {
        let (mut hash, mut inspection, mut size) = (Sha256::new(), Inspection::default(), 0u64);
        while let Some(chunk) = bytes.next().await {
            let interrupted =
                |error: io::Error| Unavailable::Unreachable { reason: format!("the upload was interrupted: {error}") };
            let chunk = chunk.map_err(interrupted)?;
            size += chunk.len() as u64;
            if size > self.bytes_max {
                return Err(PutArtifactError::TooLarge { size, limit: self.bytes_max });
            }
            hash.update(&chunk);
            inspection.add(&chunk);
            draft.write(chunk).await.map_err(|error| self.failed(&error))?;
        }
        let actual = ArtifactDigest::from_bytes(hash.finalize());
        if actual != artifact.digest {
            return Err(PutArtifactError::DigestMismatch { actual });
        }
        inspection.judge()
    }

    fn failed(&self, error: &io::Error) -> PutArtifactError {
        let reason = format!("the artifact cannot be written to {}: {error}", self.files.dir.display());
        Unavailable::Store { reason }.into()
    }

    /// Where the pieces are of an artifact that comes in many requests.
    fn pieces(&self, digest: ArtifactDigest) -> PathBuf {
        self.files.dir.join(format!("{digest}{UNFINISHED}"))
    }

    /// Keeps a piece if it follows those that are there. Returns how many bytes there are now.
    pub(crate) async fn add_piece(
        &self,
        artifact: &PutArtifact,
        at: u64,
        piece: Bytes,
    ) -> Result<u64, PutArtifactError> {
        if artifact.size > self.bytes_max {
            return Err(PutArtifactError::TooLarge { size: artifact.size, limit: self.bytes_max });
        }
        let path = self.pieces(artifact.digest);
        let added = perennial_base::spawn_blocking(move || -> io::Result<u64> {
            let mut file = File::options().create(true).append(true).mode(0o600).open(path)?;
            // Two clients may send the same artifact.
            file.lock()?;
            let there = file.metadata()?.len();
            if there != at {
                return Ok(there);
            }
            file.write_all(&piece)?;
            Ok(there + piece.len() as u64)
        });
        added.await.map_err(io::Error::other).flatten().map_err(|error| self.failed(&error))
    }

    /// All pieces in a row. They are gone once they are read, whatever becomes of them.
    pub(crate) async fn take_pieces(&self, digest: ArtifactDigest) -> Result<ArtifactBytes, PutArtifactError> {
        let path = self.pieces(digest);
        let taken = async {
            let bytes = self.files.read(&path, 0, u64::MAX).await?;
            tokio::fs::remove_file(&path).await?;
            Ok::<_, io::Error>(bytes)
        };
        taken.await.map_err(|error| self.failed(&error))
    }

    /// The bytes, read as they are taken.
    pub(crate) async fn read(&self, digest: ArtifactDigest) -> io::Result<ArtifactBytes> {
        self.files.read(&self.path(digest), 0, u64::MAX).await
    }

    /// Removes files that no record names and that are older than `age`.
    pub(crate) fn sweep(&self, recorded: &HashSet<ArtifactDigest>, age: Duration) {
        let Ok(entries) = std::fs::read_dir(&self.files.dir) else { return };
        for entry in entries.flatten() {
            let name = entry.file_name();
            let name = name.to_str().map(|name| name.strip_suffix(UNFINISHED).unwrap_or(name));
            let digest = name.and_then(|name| name.parse::<ArtifactDigest>().ok());
            let Some(digest) = digest.filter(|digest| !recorded.contains(digest)) else { continue };
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|at| at.elapsed().is_ok_and(|elapsed| elapsed >= age)) {
                match std::fs::remove_file(entry.path()) {
                    Ok(()) => info!(%digest, "artifact removed, no job needs it"),
                    Err(error) => warn!(%digest, %error, "cannot delete an artifact"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use perennial_rpc::artifact::PutScope;

    use super::super::inspect::testing::artifact_bytes;
    use super::*;

    fn put(content: &[u8]) -> PutArtifact {
        PutArtifact {
            digest: ArtifactDigest::from_bytes(Sha256::digest(content)),
            name: "job".to_owned(),
            size: content.len() as u64,
            scope: PutScope::LocalOnly,
        }
    }

    fn stream(content: &[u8]) -> ArtifactBytes {
        let chunks: Vec<_> = content.chunks(100).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        Box::pin(tokio_stream::iter(chunks))
    }

    fn files(dir: &Path) -> usize {
        std::fs::read_dir(dir).unwrap().count()
    }

    #[tokio::test]
    async fn what_was_stored_is_read_back_and_storing_again_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(dir.path().to_owned(), 1 << 20, DiskGate::default()).unwrap();
        let content = artifact_bytes(1000);
        let artifact = put(&content);
        for _ in 0..2 {
            store.write(&artifact, stream(&content)).await.unwrap();
        }
        let mut chunks = store.read(artifact.digest).await.unwrap();
        let mut read = Vec::new();
        while let Some(chunk) = chunks.next().await {
            read.extend_from_slice(&chunk.unwrap());
        }
        assert_eq!(read, content);
        assert_eq!(files(dir.path()), 1);
        let mode = std::fs::metadata(store.path(artifact.digest)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "nobody else reads it");
    }

    #[tokio::test]
    async fn what_is_not_as_announced_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(dir.path().to_owned(), 2000, DiskGate::default()).unwrap();
        let content = artifact_bytes(1000);
        let refused = store.write(&put(b"other"), stream(&content)).await.unwrap_err();
        assert_eq!(refused, PutArtifactError::DigestMismatch { actual: put(&content).digest });
        let large = artifact_bytes(3000);
        let refused = store.write(&PutArtifact { size: 10, ..put(&large) }, stream(&large)).await.unwrap_err();
        assert!(matches!(refused, PutArtifactError::TooLarge { limit: 2000, .. }), "{refused}");
        let script = b"#!/bin/sh\n".to_vec();
        let refused = store.write(&put(&script), stream(&script)).await.unwrap_err();
        assert!(matches!(refused, PutArtifactError::NotAnArtifact { .. }), "{refused}");
        let broken: ArtifactBytes = Box::pin(tokio_stream::iter([Err(io::ErrorKind::ConnectionReset.into())]));
        assert!(store.write(&put(&content), broken).await.is_err());
        assert_eq!(files(dir.path()), 0);
    }

    #[tokio::test]
    async fn a_flipped_bit_is_counted_once_and_the_next_write_repairs_it() {
        let dir = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(dir.path().to_owned(), 1 << 20, DiskGate::default()).unwrap();
        let content = artifact_bytes(1000);
        let artifact = put(&content);
        let mut flipped = content.clone();
        flipped[500] ^= 1;
        for (on_disk, count) in [(&content, 0), (&flipped, 1), (&flipped, 1)] {
            std::fs::write(store.path(artifact.digest), on_disk).unwrap();
            store.verify(artifact.digest).await;
            assert_eq!((store.contains(artifact.digest), store.damaged_count()), (count == 0, count));
        }
        store.write(&artifact, stream(&content)).await.unwrap();
        assert!(store.contains(artifact.digest) && std::fs::read(store.path(artifact.digest)).unwrap() == content);
    }

    #[test]
    fn a_directory_in_use_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let _lock = ArtifactStore::lock(dir.path()).unwrap();
        ArtifactStore::lock(dir.path()).unwrap_err();
    }

    /// As the client sends them, and begins anew after a failure.
    #[tokio::test]
    async fn pieces_follow_each_other_and_become_the_artifact() {
        let dir = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(dir.path().to_owned(), 1 << 20, DiskGate::default()).unwrap();
        let content = Bytes::from(artifact_bytes(1000));
        let artifact = put(&content);
        for (from, to, there) in [(0, 400, 400), (0, 400, 400), (600, 1000, 400), (400, 1000, 1000)] {
            assert_eq!(store.add_piece(&artifact, from as u64, content.slice(from..to)).await, Ok(there));
        }
        store.sweep(&HashSet::new(), Duration::from_secs(3600));
        let pieces = store.take_pieces(artifact.digest).await.unwrap();
        store.write(&artifact, pieces).await.unwrap();
        assert!(store.contains(artifact.digest));
        assert_eq!(files(dir.path()), 1);
        store.add_piece(&put(b"forgotten"), 0, Bytes::from_static(b"forgot")).await.unwrap();
        store.sweep(&HashSet::from([artifact.digest]), Duration::ZERO);
        assert_eq!(files(dir.path()), 1);
    }

    #[tokio::test]
    async fn a_sweep_removes_only_what_no_record_names_and_is_old_enough() {
        let dir = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(dir.path().to_owned(), 1 << 20, DiskGate::default()).unwrap();
        let (kept, dropped) = (artifact_bytes(500), artifact_bytes(600));
        for content in [&kept, &dropped] {
            store.write(&put(content), stream(content)).await.unwrap();
        }
        let recorded = HashSet::from([put(&kept).digest]);
        store.sweep(&recorded, Duration::from_secs(3600));
        assert_eq!(files(dir.path()), 2);
        store.sweep(&recorded, Duration::ZERO);
        assert!(store.contains(put(&kept).digest) && !store.contains(put(&dropped).digest));
    }
}
