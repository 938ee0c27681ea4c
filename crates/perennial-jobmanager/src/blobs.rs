//! Connects the blob store ([`perennial_blobs`]) to this member's metadata and role.

pub(crate) mod owner;

use std::time::Duration;

use perennial_base::TaskGroup;
use perennial_blobs::{Artifact, CheckpointHead, CompletedCheckpoint, Log, Member, ReadError, Repair, Roster};
use perennial_meta::{MembershipWatch, MetaStore};
use perennial_rpc::blob::Blob;
use perennial_types::{ArtifactDigest, FileDigest, JobId, JobStatus};
use tokio::sync::watch;

use crate::role::{Role, RoleWatch};
use crate::upgrade::is_upgraded;

/// The metadata as the store reads it.
pub(crate) struct MetaLog(pub(crate) MetaStore);

impl Log for MetaLog {
    fn applied(&self) -> watch::Receiver<u64> {
        self.0.applied()
    }

    fn staleness(&self) -> Option<Duration> {
        self.0.staleness()
    }

    fn jobs(&self) -> Result<Vec<(JobId, JobStatus)>, ReadError> {
        let heads = self.0.state().job_heads().map_err(read_error)?;
        Ok(heads.into_iter().map(|head| (head.job, head.status)).collect())
    }

    fn checkpoint_head(&self, job: JobId) -> Result<Option<CheckpointHead>, ReadError> {
        let head = self.0.state().checkpoint_head(job).map_err(read_error)?;
        Ok(head.map(|head| CheckpointHead {
            in_flight: head.in_flight.iter().map(|reserved| reserved.id).collect(),
            restored: head.restored.map(|from| from.checkpoint),
        }))
    }

    fn checkpoints(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError> {
        let checkpoints = self.0.state().checkpoints(job).map_err(read_error)?;
        Ok(checkpoints.into_iter().map(store_view).collect())
    }

    fn artifacts(&self) -> Result<Vec<Artifact>, ReadError> {
        let records = self.0.state().artifacts().map_err(read_error)?;
        Ok(records.into_iter().map(|it| Artifact { file: blob(it.digest, it.size), holders: it.holders }).collect())
    }

    fn is_upgraded(&self) -> bool {
        is_upgraded(&self.0)
    }
}

/// The blob of an artifact.
pub(crate) fn blob(digest: ArtifactDigest, bytes: u64) -> Blob {
    Blob { digest: FileDigest::from_bytes(*digest.as_bytes()), bytes }
}

fn read_error(error: perennial_meta::ReadError) -> ReadError {
    ReadError(error.to_string())
}

/// The part of a checkpoint's record that the store reads.
pub(crate) fn store_view(completed: perennial_meta::CompletedCheckpoint) -> CompletedCheckpoint {
    let perennial_meta::CompletedCheckpoint { id, kind, location, metadata_crc, inline, .. } = completed;
    CompletedCheckpoint { id, kind, location, metadata_crc, inline }
}

/// Returns a function that reads the current members.
pub(crate) fn roster(meta: MetaStore) -> impl Fn() -> Roster {
    move || {
        let leader = meta.leadership().borrow().leader.as_ref().map(|leader| leader.id);
        let member = |perennial_meta::Member { id, name, address, voter, .. }| Member { id, name, address, voter };
        Roster { this: meta.this(), leader, members: meta.members().into_iter().map(member).collect() }
    }
}

/// Looks after the copies while this member leads, until the group of tasks stops.
pub(crate) fn spawn_repair(tasks: &TaskGroup, repair: Repair, mut membership: MembershipWatch, mut role: RoleWatch) {
    tasks.spawn_until_stopped("blob-repair", async move {
        let mut reported = 0;
        loop {
            if !matches!(&*role.borrow_and_update(), Role::Leader(_)) {
                repair.stop().await;
                if role.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let again = repair.round(&mut reported).await;
            tokio::select! {
                () = tokio::time::sleep(again) => {}
                () = membership.changed() => {}
                _ = role.changed() => {}
            }
        }
    });
}
