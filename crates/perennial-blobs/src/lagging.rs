//! The members that lag in the log. Files for them wait unless somebody needs that replica, because the log may need the whole link.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_rpc::artifact::ArtifactBytes;
use perennial_types::{JobManagerId, lock};
use tokio::time::{Instant, sleep};
use tokio_stream::StreamExt;

/// How long the word of a leader holds. It repeats it, so a member that loses its leader holds nothing back for long.
const VALIDITY: Duration = Duration::from_secs(5);

/// How often a waiting transfer checks whether it may continue.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What a leader has last said about the members that lag. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Lagging(Arc<Mutex<Vec<(JobManagerId, Instant)>>>);

impl Lagging {
    /// Replaces the members.
    pub fn set(&self, members: &[JobManagerId]) {
        let expires = Instant::now() + VALIDITY;
        *lock(&self.0) = members.iter().map(|member| (*member, expires)).collect();
    }

    /// Whether a member lags.
    pub fn contains(&self, member: JobManagerId) -> bool {
        lock(&self.0).iter().any(|(id, expires)| *id == member && Instant::now() < *expires)
    }

    /// Holds the chunks for a member back while it lags and the transfer `can_wait`. A long wait fails the transfer, which repair repeats.
    pub fn hold_back(
        &self,
        member: JobManagerId,
        chunks: ArtifactBytes,
        can_wait: impl Fn() -> bool + Send + Sync + 'static,
    ) -> ArtifactBytes {
        let this = self.clone();
        let waits = Arc::new(move || this.contains(member) && can_wait());
        Box::pin(chunks.then(move |chunk| {
            let waits = Arc::clone(&waits);
            async move {
                while waits() {
                    sleep(CHECK_INTERVAL).await;
                }
                chunk
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_transfer_that_can_wait_does_and_only_while_a_leader_names_its_member() {
        for (member, can_wait, expected) in [(3, true, VALIDITY), (3, false, Duration::ZERO), (2, true, Duration::ZERO)]
        {
            let (lagging, start) = (Lagging::default(), Instant::now());
            lagging.set(&[JobManagerId(3)]);
            let chunks = Box::pin(tokio_stream::once(Ok("chunk".into())));
            let chunk = lagging.hold_back(JobManagerId(member), chunks, move || can_wait).next().await;
            assert_eq!((chunk.unwrap().unwrap(), start.elapsed()), ("chunk".into(), expected));
        }
    }
}
