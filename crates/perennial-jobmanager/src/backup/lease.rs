//! Leases that keep a member from garbage-collecting the checkpoint files that a backup still has to copy.
//!
//! A backup cannot name its files before it has the metadata snapshot, and by then a newer checkpoint may have replaced them. So a
//! lease first protects everything. Its first renewal, after the snapshot, narrows it to the files that exist then. A slow backup
//! thus retains about one extra checkpoint per job, not all that complete in the meantime.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use perennial_rpc::blob::{Blob, BlobGateway};
use perennial_rpc::group::{GroupError, LeaseStep};
use perennial_types::RequestId;

/// How long a lease outlives a backup that was killed.
pub(super) const LEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// The leases of one member. They are not persisted: a backup that misses a file starts over. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Leases(Arc<Mutex<HashMap<RequestId, Lease>>>);

#[derive(Debug)]
struct Lease {
    renewed: Instant,
    /// `None` for all files.
    files: Option<Vec<Blob>>,
}

impl Leases {
    pub(crate) async fn apply(
        &self,
        id: RequestId,
        step: LeaseStep,
        store: &dyn BlobGateway,
    ) -> Result<(), GroupError> {
        match step {
            LeaseStep::Acquire => self.extend(id, None, Instant::now()),
            LeaseStep::Renew => self.extend(id, Some(store.list().await?), Instant::now()),
            LeaseStep::Release => _ = self.live(Instant::now()).remove(&id),
            _ => {
                return Err(GroupError::Refused(format!(
                    "internal error: this JobManager does not support the backup step {step:?}"
                )));
            }
        }
        Ok(())
    }

    fn extend(&self, id: RequestId, present: Option<Vec<Blob>>, now: Instant) {
        let mut leases = self.live(now);
        let files = leases.remove(&id).and_then(|lease| lease.files).or(present);
        leases.insert(id, Lease { renewed: now, files });
    }

    /// The files that must not be deleted; `None` if no file may be.
    pub(crate) fn files(&self, now: Instant) -> Option<Vec<Blob>> {
        let leases = self.live(now);
        let files: Option<Vec<&[Blob]>> = leases.values().map(|lease| lease.files.as_deref()).collect();
        Some(files?.concat())
    }

    fn live(&self, now: Instant) -> MutexGuard<'_, HashMap<RequestId, Lease>> {
        let mut leases = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        leases.retain(|_, lease| now < lease.renewed + LEASE_TIMEOUT);
        leases
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::FileDigest;

    use super::*;

    #[test]
    fn a_lease_protects_everything_then_the_files_of_its_first_renewal_then_expires() {
        let [old, new] = [1, 2].map(|byte| Blob { digest: FileDigest::from_bytes([byte; 32]), bytes: 1 });
        let leases = Leases::default();
        let id = RequestId::random();
        let now = Instant::now();
        leases.extend(id, None, now);
        assert_eq!(leases.files(now), None);
        leases.extend(id, Some(vec![old]), now);
        leases.extend(id, Some(vec![old, new]), now + LEASE_TIMEOUT / 2);
        assert_eq!(leases.files(now + LEASE_TIMEOUT), Some(vec![old]));
        assert_eq!(leases.files(now + LEASE_TIMEOUT * 2), Some(Vec::new()));
    }
}
