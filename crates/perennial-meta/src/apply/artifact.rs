//! Records artifacts, and removes each with its last reference.

use std::collections::BTreeSet;

use perennial_types::deployment::record::Deployment;
use perennial_types::{ArtifactDigest, JobId, RequestId, SplitArtifact};

use super::Applied;
use crate::command::Outcome;
use crate::kv::artifact::Artifact;
use crate::kv::split_artifact::SplitArtifacts;
use crate::kv::{self, Change, StateError, View, delete, list, put, read};
use crate::record::ArtifactRecord;

pub(super) fn add(view: &impl View, new: ArtifactRecord) -> Applied {
    let mut record = read::<Artifact>(view, &new.digest)?.unwrap_or(new.clone());
    record.holders.extend(new.holders);
    record.holders.sort_unstable();
    record.holders.dedup();
    Ok((Outcome::Done, vec![put::<Artifact>(&record.digest.clone(), &record)]))
}

pub(super) fn add_split(view: &impl View, split: SplitArtifact) -> Applied {
    for part in split.parts() {
        if read::<Artifact>(view, &part)?.is_none() {
            return Ok((Outcome::UnknownArtifact(part), Vec::new()));
        }
    }
    if read::<SplitArtifacts>(view, &split.digest)?.is_some() {
        return Ok((Outcome::Ignored, Vec::new()));
    }
    Ok((Outcome::Done, vec![put::<SplitArtifacts>(&split.digest, &split)]))
}

/// Whether a job, deployment or upload may reference this digest.
pub(super) fn exists(view: &impl View, digest: ArtifactDigest) -> Result<bool, StateError> {
    Ok(read::<Artifact>(view, &digest)?.is_some() || read::<SplitArtifacts>(view, &digest)?.is_some())
}

/// The references that a command removes. The view still has them, because a command does not see its own changes.
#[derive(Default)]
pub(super) struct Removed<'a> {
    /// Ascending.
    pub(super) jobs: &'a [JobId],
    pub(super) upload: Option<RequestId>,
    pub(super) deployment: Option<&'a str>,
    /// What the command stores in the place of that deployment.
    pub(super) replacement: Option<&'a Deployment>,
}

/// Deletes the candidates that have no other references, and then their parts likewise. Returns the deleted digests.
pub(super) fn delete_unused(
    view: &impl View,
    candidates: impl IntoIterator<Item = ArtifactDigest>,
    removed: &Removed<'_>,
    changes: &mut Vec<Change>,
) -> Result<Vec<ArtifactDigest>, StateError> {
    let mut pinned: BTreeSet<_> = removed.replacement.into_iter().flat_map(Deployment::pinned_artifacts).collect();
    let mut candidates: BTreeSet<_> = candidates.into_iter().filter(|digest| !pinned.contains(digest)).collect();
    if candidates.is_empty() {
        return Ok(Vec::new());
    }
    let deployments = kv::deployment::all(view)?;
    let other_deployments = deployments.iter().filter(|other| removed.deployment != Some(&other.name));
    pinned.extend(other_deployments.flat_map(Deployment::pinned_artifacts));
    let uploads = list::<kv::upload::Uploads>(view, &[])?;
    pinned.extend(uploads.iter().filter(|other| removed.upload != Some(other.id)).map(|other| other.artifact));

    let mut splits = list::<SplitArtifacts>(view, &[])?;
    let mut deleted = Vec::new();
    while let Some(digest) = candidates.pop_first() {
        let jobs = list::<kv::artifact_use::ArtifactUse>(view, digest.as_bytes())?;
        let is_used = pinned.contains(&digest)
            || jobs.iter().any(|job| removed.jobs.binary_search(job).is_err())
            || splits.iter().any(|split| split.parts().contains(&digest));
        if is_used {
            continue;
        }
        // An older client may have uploaded the same artifact whole, so it can have both records.
        changes.extend([delete::<Artifact>(&digest), delete::<SplitArtifacts>(&digest)]);
        candidates.extend(splits.extract_if(.., |split| split.digest == digest).flat_map(|split| split.parts()));
        deleted.push(digest);
    }
    Ok(deleted)
}
