//! Finds this member's damaged or missing artifacts, and downloads them again from another member.
//!
//! A damaged file stays until a good one replaces it, and is still served: the error may be transient, and readers verify the digest.

use std::time::{Duration, Instant};

use perennial_base::TaskGroup;
use perennial_blobs::scrub::{PAUSE_MIN, pause_after_pass};
use perennial_meta::ArtifactRecord;
use perennial_rpc::artifact::{ArtifactGateway, PutArtifact, PutScope};
use tracing::{debug, info};

use super::ArtifactHandle;

/// How often lengths are checked and repairs are tried.
const PERIOD: Duration = Duration::from_secs(5);

/// Scrubs until the group of tasks stops.
pub(crate) fn spawn_scrub(tasks: &TaskGroup, artifacts: ArtifactHandle) {
    tasks.spawn_until_stopped("artifact-scrub", async move {
        let mut digests_due = Instant::now() + PAUSE_MIN;
        loop {
            tokio::time::sleep(PERIOD).await;
            let began = Instant::now();
            let verifies_digests = began >= digests_due;
            artifacts.scrub(verifies_digests).await;
            if verifies_digests {
                digests_due = Instant::now() + pause_after_pass(began.elapsed(), PAUSE_MIN);
            }
        }
    });
}

impl ArtifactHandle {
    async fn scrub(&self, verifies_digests: bool) {
        // Garbage collection logs this error.
        let records = self.meta.state().artifacts().unwrap_or_default();
        for record in records.iter().filter(|record| record.holders.contains(&self.this)) {
            if self.store.size(record.digest) != Some(record.size) {
                self.store.mark_damaged(record.digest);
            } else if verifies_digests {
                self.store.verify(record.digest).await;
            }
            if !self.store.contains(record.digest) {
                self.repair(record).await;
            }
        }
    }

    async fn repair(&self, record: &ArtifactRecord) {
        let digest = record.digest;
        let artifact = PutArtifact { digest, name: record.name.clone(), size: record.size, scope: PutScope::LocalOnly };
        let mut holders = self.meta.members();
        holders.retain(|member| member.id != self.this && record.holders.contains(&member.id));
        for holder in self.peers.silent_last(holders, |member| &member.address) {
            let download = async {
                self.room.check()?;
                let content = self.client(&holder.address)?.get(digest).await?;
                Ok::<(), Box<dyn std::error::Error + Send + Sync>>(self.store.write(&artifact, content.bytes).await?)
            };
            match download.await {
                Ok(()) => return info!(%digest, from = holder.name, "artifact repaired"),
                Err(error) => debug!(%digest, from = holder.name, %error, "artifact not repaired"),
            }
        }
    }
}
