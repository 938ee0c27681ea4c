//! Artifacts that were uploaded to be run later.

use perennial_types::{ArtifactDigest, RequestId, Upload};

use super::{Applied, deployment};
use crate::command::Outcome;
use crate::kv::{self, StateError, View, delete, list, put, read};

/// Lists an artifact.
pub(super) fn add(view: &impl View, upload: &Upload) -> Applied {
    if read::<kv::upload::Uploads>(view, &upload.id)?.is_some() {
        return Ok((Outcome::Ignored, Vec::new()));
    }
    if read::<kv::artifact::Artifact>(view, &upload.artifact)?.is_none() {
        return Ok((Outcome::UnknownArtifact(upload.artifact), Vec::new()));
    }
    Ok((Outcome::Done, vec![put::<kv::upload::Uploads>(&upload.id, upload)]))
}

/// Takes one from the list; its artifact goes when no job, deployment or other upload has it.
pub(super) fn remove(view: &impl View, id: RequestId) -> Applied {
    let Some(upload) = read::<kv::upload::Uploads>(view, &id)? else {
        return Ok((Outcome::Ignored, Vec::new()));
    };
    let mut changes = vec![delete::<kv::upload::Uploads>(&id)];
    let others = list::<kv::upload::Uploads>(view, &[])?;
    let is_used = others.iter().any(|other| other.id != id && other.artifact == upload.artifact)
        || !list::<kv::artifact_use::ArtifactUse>(view, upload.artifact.as_bytes())?.is_empty()
        || deployment::pinned_artifacts(view)?.contains(&upload.artifact);
    if !is_used {
        changes.push(delete::<kv::artifact::Artifact>(&upload.artifact));
    }
    Ok((Outcome::Done, changes))
}

/// Whether jobs may still be run from this artifact.
pub(super) fn is_listed(view: &impl View, artifact: ArtifactDigest) -> Result<bool, StateError> {
    Ok(list::<kv::upload::Uploads>(view, &[])?.iter().any(|upload| upload.artifact == artifact))
}
