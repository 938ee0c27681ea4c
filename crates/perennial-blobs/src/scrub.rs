//! Verifies all replicas in the background, so that damage is repaired before a restore needs the file.

use std::sync::Arc;
use std::time::Duration;

use perennial_base::TaskGroup;
use tokio::time::Instant;

use super::BlobHandle;
use super::store::{BlobStore, Condition, Replica};

/// How fast a pass reads. The disk may also hold the log.
const BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// The pause after a pass is so many times as long as the pass, within the bounds below. Small stores are thus verified often.
const PAUSE_FACTOR: u32 = 20;
/// The shortest pause between passes over all files.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The shortest pause between passes over suspect and missing replicas, which may be the last copies. Also the time before any first pass.
const SUSPECT_PAUSE_MIN: Duration = Duration::from_secs(5);

/// The pause that limits the read rate of a pass.
fn pause_after_read(bytes: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)
}

/// The pause until the next pass, which grows with the duration of the last one.
pub(super) fn pause_after_pass(took: Duration, min: Duration) -> Duration {
    (took * PAUSE_FACTOR).clamp(min, PAUSE_MAX)
}

/// Scrubs this member's store until the group of tasks stops.
pub fn spawn_scrub(tasks: &TaskGroup, handle: &BlobHandle) {
    let all: fn(&Replica) -> bool = |_| true;
    let suspect: fn(&Replica) -> bool = |replica| matches!(replica.condition, Condition::Suspect | Condition::Missing);
    for (name, is_due, pause_min) in [("blob-scrub", all, PAUSE_MIN), ("blob-recheck", suspect, SUSPECT_PAUSE_MIN)] {
        let store = Arc::clone(&handle.store);
        tasks.spawn_until_stopped(name, async move {
            tokio::time::sleep(SUSPECT_PAUSE_MIN).await;
            loop {
                let began = Instant::now();
                pass(&store, is_due).await;
                tokio::time::sleep(pause_after_pass(began.elapsed(), pause_min)).await;
            }
        });
    }
}

/// Verifies replicas once. Those without block checksums come first, because their ranges cannot be verified until then.
pub(super) async fn pass(store: &Arc<BlobStore>, is_due: fn(&Replica) -> bool) {
    let mut due = store.replicas();
    due.retain(is_due);
    if due.is_empty() {
        return;
    }
    let sorting = Arc::clone(store);
    let sorted = store.disk().run(move || {
        due.sort_by_cached_key(|replica| sorting.has_checksums(*replica));
        Ok(due)
    });
    for replica in sorted.await.unwrap_or_default() {
        store.verify(replica, pause_after_read).await;
    }
}
