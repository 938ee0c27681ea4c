//! The health of a cluster without a leader, which would otherwise give the verdict.

use std::collections::BTreeMap;

use perennial_base::unix_ms;
use perennial_diagnosis::{Facts, Reply, health};
use perennial_rpc::dispatcher::ClusterStatus;
use perennial_rpc::dispatcher::query::ClusterHealth;
use perennial_types::JobManagerId;

/// The reply of each member to the caller.
pub type Replies = BTreeMap<JobManagerId, Reply>;

/// The verdict when no leader answers.
pub fn without_leader(cluster: &ClusterStatus, replies: &Replies) -> ClusterHealth {
    health(&Facts { cluster, replies, leader: None, now_ms: unix_ms() })
}
