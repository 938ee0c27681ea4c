//! A JobManager of another cluster that is restarted whenever it exits, as by systemd or Docker.

use std::time::Duration;

use anyhow::Result;
use perennial_cluster::{Cluster, Process};

/// Shortest time between two starts.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);

/// Its process is killed when it is dropped.
pub(super) struct ForeignMember {
    /// Of the JobManager at whose address it runs.
    index: usize,
    process: Process,
}

impl ForeignMember {
    pub(super) fn start(cluster: &Cluster, index: usize) -> Result<Self> {
        Ok(Self { index, process: cluster.start_foreign(index)? })
    }

    pub(super) fn restart_if_exited(&mut self, cluster: &Cluster) -> Result<()> {
        if self.process.started().elapsed() >= RESTART_INTERVAL && self.process.status().is_some() {
            self.process = cluster.start_foreign(self.index)?;
        }
        Ok(())
    }
}
