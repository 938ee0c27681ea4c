//! How fast a JobManager's disks are.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// What a JobManager has measured on its own disks. The log and the files may be on different ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct DiskTimes {
    /// The latest syncs of the Raft log; empty if there were too few lately.
    pub log_syncs: Vec<Duration>,
    /// The same for synced writes to checkpoint files and artifacts, of about 1 MiB at most.
    pub writes: Vec<Duration>,
    /// The age of the oldest such write in progress.
    pub oldest_write: Duration,
}
