//! Commands about deployments, and what deployments protect from garbage collection.

use std::collections::BTreeSet;

use perennial_types::deployment::record::Deployment;
use perennial_types::{ArtifactDigest, JobId};

use super::{Applied, EntryId, apply, checkpoint, sql, upload};
use crate::command::{Command, Outcome};
use crate::kv::deployment::{Deployments, Stored, all, get};
use crate::kv::{self, Change, StateError, View, delete, list, put, read};

pub(super) fn store(
    view: &impl View,
    entry: EntryId,
    mut next: Deployment,
    submit: Option<Box<Command>>,
    retain_checkpoints: bool,
) -> Applied {
    let before = get(view, &next.name)?.unwrap_or_default();
    if before.index != next.index {
        return Ok((Outcome::Ignored, Vec::new()));
    }
    for digest in next.pinned_artifacts() {
        if read::<kv::artifact::Artifact>(view, &digest)?.is_none() {
            return Ok((Outcome::UnknownArtifact(digest), Vec::new()));
        }
    }
    let mut changes = match submit.map(|submit| apply(view, entry, *submit)).transpose()? {
        None => Vec::new(),
        Some((Outcome::Accepted(_), changes)) => changes,
        Some((refusal, _)) => return Ok((refusal, Vec::new())),
    };
    for job in before.pinned_jobs().filter(|job| next.pinned_jobs().all(|pinned| pinned != *job)) {
        changes.extend(checkpoint::end(view, job, retain_checkpoints)?);
    }
    changes.extend(drop_unused_artifacts(view, &before, Some(&next))?);
    if before.tables() != next.tables() {
        changes.push(sql::advance_version(view, entry)?);
    }
    next.index = entry.index;
    changes.push(put::<Deployments>(&next.name.clone(), &Stored(next)));
    Ok((Outcome::Done, changes))
}

pub(super) fn remove(view: &impl View, name: &str, index: u64) -> Applied {
    let Some(before) = get(view, name)?.filter(|before| before.index == index) else {
        return Ok((Outcome::Ignored, Vec::new()));
    };
    let mut changes = drop_unused_artifacts(view, &before, None)?;
    changes.push(delete::<Deployments>(&before.name));
    Ok((Outcome::Done, changes))
}

/// The jobs that keep their checkpoints when they end, and are not forgotten.
pub(super) fn pinned_jobs(view: &impl View) -> Result<BTreeSet<JobId>, StateError> {
    Ok(all(view)?.iter().filter(|deployment| !deployment.is_deleting).flat_map(Deployment::pinned_jobs).collect())
}

/// The artifacts that stay although no job uses them.
pub(super) fn pinned_artifacts(view: &impl View) -> Result<BTreeSet<ArtifactDigest>, StateError> {
    Ok(all(view)?.iter().flat_map(Deployment::pinned_artifacts).collect())
}

fn drop_unused_artifacts(
    view: &impl View,
    before: &Deployment,
    next: Option<&Deployment>,
) -> Result<Vec<Change>, StateError> {
    let mut changes = Vec::new();
    for digest in before.pinned_artifacts() {
        let pins = |deployment: &Deployment| deployment.pinned_artifacts().any(|pinned| pinned == digest);
        let is_used = next.is_some_and(pins)
            || !list::<kv::artifact_use::ArtifactUse>(view, digest.as_bytes())?.is_empty()
            || upload::is_listed(view, digest)?
            || all(view)?.iter().any(|other| other.name != before.name && pins(other));
        if !is_used {
            changes.push(delete::<kv::artifact::Artifact>(&digest));
        }
    }
    Ok(changes)
}
