//! Artifacts that are stored as a program and its attachments. The artifact store sees only the parts.

use std::io;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use perennial_meta::{Command, Outcome};
use perennial_rpc::artifact::{ArtifactContent, ArtifactGateway, GetArtifactError, digest_of};
use perennial_rpc::dispatcher::{ErrorCode, RequestError, Unavailable};
use perennial_types::{ATTACHMENTS_HEADER_BYTES, ArtifactDigest, SplitArtifact};
use tracing::info;

use crate::artifacts::ArtifactHandle;
use crate::dispatcher::Local;
use crate::error::{unreadable, unwritten};
use crate::upgrade::is_upgraded;

/// A client waits 10 s for an answer. A leader that reads the parts from a slow peer refuses in time, and then gets the whole.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(7);

/// Records a split artifact, or returns a part that the client has to upload first.
pub(crate) async fn add(local: &Local, split: SplitArtifact) -> Result<Option<ArtifactDigest>, RequestError> {
    let state = local.meta.state();
    if !is_upgraded(&local.meta) {
        let reason = "artifacts can be split only once all JobManagers are upgraded";
        return Err(RequestError::refused(ErrorCode::Unsupported, reason));
    }
    if split.size > local.artifact_bytes_max {
        return Err(RequestError::refused(ErrorCode::Limit, "the artifact is too large"));
    }
    if state.artifact(split.digest).map_err(unreadable)?.is_some() {
        return Err(RequestError::refused(ErrorCode::Other, "the artifact is already stored whole"));
    }
    local.room.check()?;
    for part in split.parts() {
        if state.artifact(part).map_err(unreadable)?.is_none() || local.artifacts.is_lost(part).await? {
            return Ok(Some(part));
        }
    }
    if !verify(join(&local.artifacts, split.parts()), split).await {
        return Err(RequestError::refused(ErrorCode::Other, "the parts could not be verified against the digest"));
    }
    if let Outcome::UnknownArtifact(part) =
        local.meta.write(Command::AddSplitArtifact(split)).await.map_err(unwritten)?.outcome
    {
        return Ok(Some(part));
    }
    info!(digest = %split.digest, program = %split.program, attachments = %split.attachments, "split artifact stored");
    Ok(None)
}

/// TaskManagers verify only the parts, so nothing else would notice that they are those of another artifact.
async fn verify(whole: impl Future<Output = Result<ArtifactContent, GetArtifactError>>, split: SplitArtifact) -> bool {
    let matches = async {
        let Ok(whole) = whole.await else { return false };
        whole.size == split.size && digest_of(whole.bytes).await.is_ok_and(|digest| digest == split.digest)
    };
    tokio::time::timeout(VERIFY_TIMEOUT, matches).await.unwrap_or(false)
}

/// Whether the store has lost a job's artifact, or one of its parts.
pub(crate) async fn is_lost(local: &Local, digest: ArtifactDigest) -> Result<bool, Unavailable> {
    let Some(artifact) = local.meta.state().job_artifact(digest).map_err(unreadable)? else { return Ok(false) };
    for stored in artifact.stored() {
        if local.artifacts.is_lost(stored.artifact).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads a split artifact whole, for planning in a JobManager and for TaskManagers of 0.1.5.
pub(crate) async fn join(
    store: &ArtifactHandle,
    [program, attachments]: [ArtifactDigest; 2],
) -> Result<ArtifactContent, GetArtifactError> {
    // The attachments are opened again after the program: an unread download from a peer would occupy the connection's window.
    let attached_bytes = store.get(attachments).await?.size.saturating_sub(ATTACHMENTS_HEADER_BYTES);
    let program = store.get(program).await?;
    let store = store.clone();
    let open = async move { store.get(attachments).await.map(|content| content.bytes).map_err(io::Error::other) };
    let mut header_left = ATTACHMENTS_HEADER_BYTES as usize;
    let attached = stream::once(open).try_flatten().map_ok(move |chunk| {
        let skipped = header_left.min(chunk.len());
        header_left -= skipped;
        chunk.slice(skipped..)
    });
    let bytes = Box::pin(program.bytes.chain(attached));
    Ok(ArtifactContent { name: program.name, size: program.size + attached_bytes, bytes })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use perennial_base::Sha256;
    use perennial_rpc::artifact::bytes_after;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn parts_that_are_wrong_or_arrive_too_late_are_not_verified() {
        let digest = ArtifactDigest::from_bytes(Sha256::digest(b"whole"));
        let split = SplitArtifact { digest, size: 5, program: digest, attachments: digest };
        for (content, seconds, is_verified) in [("whole", 1, true), ("other", 1, false), ("whole", 10, false)] {
            let bytes = Box::pin(stream::iter([Ok(Bytes::from(content))]));
            let bytes = bytes_after(tokio::time::sleep(Duration::from_secs(seconds)), bytes);
            let whole = ArtifactContent { name: String::new(), size: 5, bytes };
            assert_eq!(verify(async { Ok(whole) }, split).await, is_verified, "{content} after {seconds} s");
        }
    }
}
