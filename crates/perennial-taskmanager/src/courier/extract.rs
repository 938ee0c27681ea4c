//! Restores packed files, with one request for each pack.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use perennial_base::{Sha256, spawn_blocking};
use perennial_rpc::blob::{Blob, GetBlobError};
use perennial_rpc::blob_bytes;
use perennial_types::{FileDigest, MISSING_STATE_HINT};

use super::{Check, Courier, unpack};

/// A packed file that a task starts from.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) path: PathBuf,
    pub(super) file: Blob,
    pub(super) offset: u64,
    pub(super) check: Check,
}

impl Member {
    fn end(&self) -> u64 {
        self.offset.saturating_add(self.file.bytes)
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ExtractError {
    #[error("state file {} cannot be written: {error}", path.display())]
    Disk { path: PathBuf, error: io::Error },
    #[error("cannot download the checkpoint file {pack} from any JobManager: {}", reasons.join("; "))]
    Unavailable { pack: FileDigest, reasons: Vec<String> },
}

impl Courier {
    /// Downloads those members of a pack that have no good local copy, and returns their number.
    pub(super) async fn extract(
        &self,
        pack: FileDigest,
        members: Vec<Member>,
        jobmanagers: &[String],
    ) -> Result<usize, ExtractError> {
        let mut missing = Vec::new();
        for member in members {
            if !self.has_local_copy(&member.path, member.file, member.check).await {
                missing.push(member);
            }
        }
        let start = missing.iter().map(|member| member.offset).min();
        let Some((start, end)) = start.zip(missing.iter().map(Member::end).max()) else { return Ok(0) };
        let _permit = self.pack_permit(end - start).await;
        let contents = self.download(pack, start..end, &missing, jobmanagers).await?;
        for (member, content) in missing.iter().zip(contents) {
            let path = member.path.clone();
            let written = spawn_blocking(move || unpack(&path, &content)).await.map_err(io::Error::other).flatten();
            written.map_err(|error| ExtractError::Disk { path: member.path.clone(), error })?;
        }
        Ok(missing.len())
    }

    /// The contents of members that are in this range of a pack, from the first JobManager that returns the right bytes.
    async fn download(
        &self,
        pack: FileDigest,
        range: Range<u64>,
        members: &[Member],
        jobmanagers: &[String],
    ) -> Result<Vec<Vec<u8>>, ExtractError> {
        let mut reasons = Vec::new();
        let mut is_missing = false;
        for jobmanager in self.silent_last(jobmanagers) {
            let read = async {
                let client = self.peers.client(jobmanager).map_err(io::Error::other)?;
                let bytes = blob_bytes::read(&client, pack, Some(range.clone())).await?;
                let members = members.to_vec();
                let start = range.start;
                spawn_blocking(move || split(&bytes, start, &members)).await.map_err(io::Error::other)?
            };
            match read.await {
                Ok(contents) => return Ok(contents),
                Err(error) => {
                    reasons.push(format!("{jobmanager}: {error}"));
                    is_missing |= matches!(error.downcast(), Ok(GetBlobError::NotFound { .. }));
                }
            }
        }
        reasons.extend(is_missing.then(|| MISSING_STATE_HINT.to_owned()));
        Err(ExtractError::Unavailable { pack, reasons })
    }
}

/// The verified contents of members, from the bytes of their pack that begin at `start`.
fn split(bytes: &[u8], start: u64, members: &[Member]) -> io::Result<Vec<Vec<u8>>> {
    let content = |member: &Member| {
        let digest = member.file.digest;
        let found = bytes.get((member.offset - start) as usize..(member.end() - start) as usize);
        let intact = found.filter(|found| FileDigest::from_bytes(Sha256::digest(found)) == digest);
        intact.map(<[u8]>::to_vec).ok_or_else(|| {
            io::Error::other(format!(
                "the JobManager sent corrupt data for the checkpoint file \
                {digest}"
            ))
        })
    };
    members.iter().map(content).collect()
}
