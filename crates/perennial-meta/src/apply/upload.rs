//! Artifacts that were uploaded to be run later.

use perennial_types::{RequestId, Upload};

use super::Applied;
use super::artifact::{self, Removed};
use crate::command::Outcome;
use crate::kv::{self, View, delete, put, read};

/// Lists an artifact.
pub(super) fn add(view: &impl View, upload: &Upload) -> Applied {
    if read::<kv::upload::Uploads>(view, &upload.id)?.is_some() {
        return Ok((Outcome::Ignored, Vec::new()));
    }
    if !artifact::exists(view, upload.artifact)? {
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
    let removed = Removed { upload: Some(id), ..Removed::default() };
    artifact::delete_unused(view, [upload.artifact], &removed, &mut changes)?;
    Ok((Outcome::Done, changes))
}
