//! Commands about deployments, and what deployments protect from garbage collection.

use std::collections::BTreeSet;

use perennial_types::JobId;
use perennial_types::deployment::record::Deployment;

use super::artifact::{self, Removed};
use super::{Applied, EntryId, apply, checkpoint, sql};
use crate::command::{Command, Outcome};
use crate::kv::deployment::{Deployments, Stored, all, get};
use crate::kv::{StateError, View, delete, put};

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
        if !artifact::exists(view, digest)? {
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
    let removed = Removed { deployment: Some(&before.name), replacement: Some(&next), ..Removed::default() };
    artifact::delete_unused(view, before.pinned_artifacts(), &removed, &mut changes)?;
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
    let mut changes = vec![delete::<Deployments>(&before.name)];
    let removed = Removed { deployment: Some(name), ..Removed::default() };
    artifact::delete_unused(view, before.pinned_artifacts(), &removed, &mut changes)?;
    Ok((Outcome::Done, changes))
}

/// The jobs that keep their checkpoints when they end, and are not forgotten.
pub(super) fn pinned_jobs(view: &impl View) -> Result<BTreeSet<JobId>, StateError> {
    Ok(all(view)?.iter().filter(|deployment| !deployment.is_deleting).flat_map(Deployment::pinned_jobs).collect())
}
