//! Writes the record of outages for one leadership.

pub(crate) mod contacts;

use std::time::Duration;

use perennial_meta::{Command, MetaStore};
use perennial_rpc::dispatcher::query::OutageEvent;
use tokio::sync::mpsc;
use tracing::warn;

use crate::leadership::Leadership;
use crate::upgrade::is_upgraded;

/// Events that wait for the log. All TaskManagers of a large cluster register at once after an election.
const QUEUE_CAPACITY: usize = 8192;

/// Pause before an entry is proposed again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A shorter time between two leaderships is an ordinary failover, during which requests only wait.
pub(crate) const QUORUM_LOSS_MIN: Duration = Duration::from_secs(2);

/// Reaches the task that writes the record. Cheap to clone.
#[derive(Clone)]
pub(crate) struct OutageRecorder {
    events: mpsc::Sender<OutageEvent>,
}

impl OutageRecorder {
    pub(crate) fn start(leadership: &Leadership) -> Self {
        let (events, queue) = mpsc::channel(QUEUE_CAPACITY);
        leadership.spawn("outages", write_events(leadership.meta.clone(), queue));
        Self { events }
    }

    /// Never waits, because the ResourceManager calls it.
    pub(crate) fn record(&self, event: OutageEvent) {
        if let Err(mpsc::error::TrySendError::Full(event)) = self.events.try_send(event) {
            warn!(?event, "too many events wait for the Raft log; the record of outages misses one");
        }
    }
}

async fn write_events(meta: MetaStore, mut queue: mpsc::Receiver<OutageEvent>) {
    // Members of the previous release cannot read the command, so the events wait for the feature gate.
    let mut applied = meta.applied();
    while !is_upgraded(&meta) {
        if applied.changed().await.is_err() {
            return;
        }
    }
    while let Some(event) = queue.recv().await {
        // Most registrations follow no loss, and cost no log entry.
        while meta.state().outages().is_ok_and(|mut outages| outages.apply(event.clone()))
            && meta.write(Command::RecordOutage(event.clone())).await.is_err()
        {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
