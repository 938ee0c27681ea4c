//! The artifacts that this leader is copying to a majority. Over a slow link, that outlasts the call that brought them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use perennial_types::{ArtifactDigest, lock};

/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Replications(Arc<Mutex<HashMap<ArtifactDigest, Weak<Replication>>>>);

/// What the concurrent uploads of one artifact share.
#[derive(Default)]
pub(super) struct Replication {
    /// Held by the upload that copies, so that a repeated one does not halve its bandwidth.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Whether a majority has the artifact, and the log names it.
    pub(super) is_recorded: AtomicBool,
    /// To all members together.
    pub(super) sent_bytes: AtomicU64,
}

impl Replications {
    /// The replication of an artifact, which is new unless one is running.
    pub(super) fn join(&self, digest: ArtifactDigest) -> Arc<Replication> {
        let mut all = lock(&self.0);
        all.retain(|_, replication| replication.strong_count() > 0);
        let running = all.get(&digest).and_then(Weak::upgrade).filter(|it| !it.is_recorded.load(Ordering::Relaxed));
        let replication = running.unwrap_or_default();
        all.insert(digest, Arc::downgrade(&replication));
        replication
    }

    pub(super) fn sent_bytes(&self, digest: ArtifactDigest) -> u64 {
        lock(&self.0).get(&digest).and_then(Weak::upgrade).map_or(0, |it| it.sent_bytes.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_joins_a_replication_only_until_it_is_recorded() {
        let (all, digest) = (Replications::default(), ArtifactDigest::from_bytes([1; 32]));
        let first = all.join(digest);
        all.join(digest).sent_bytes.store(7, Ordering::Relaxed);
        assert_eq!([all.sent_bytes(digest), all.sent_bytes(ArtifactDigest::from_bytes([2; 32]))], [7, 0]);
        first.is_recorded.store(true, Ordering::Relaxed);
        assert!(!Arc::ptr_eq(&first, &all.join(digest)));
    }
}
