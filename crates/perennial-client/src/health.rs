//! The health of a cluster, also without a leader or with a leader of an older release.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_base::{BoxFuture, unix_ms};
pub use perennial_diagnosis::Reply;
use perennial_diagnosis::{Facts, LeaderFacts, Symptoms, health};
use perennial_rpc::dispatcher::query::{self, ClusterHealth};
use perennial_rpc::dispatcher::{Ask, ClusterStatus, DispatcherGateway, JobDetails, Unavailable};
use perennial_rpc::group::Node;
use perennial_rpc::taskmanager::Inquiry;
use perennial_types::JobManagerId;

use crate::members::STATUS_DEADLINE;

/// The reply of each member to the caller.
pub type Replies = BTreeMap<JobManagerId, Reply>;

/// The verdict when no leader answers.
pub fn without_leader(cluster: &ClusterStatus, replies: &Replies) -> ClusterHealth {
    health(&Facts { cluster, replies, leader: None, now_ms: unix_ms() })
}

/// The leader's verdict, or the same rules applied here if there is no leader or it is too old to give one.
///
/// `replies` is awaited only in these two cases: a client may have no access to the RPC ports.
pub fn assess<'a>(
    gateway: &'a dyn DispatcherGateway,
    cluster: &'a ClusterStatus,
    replies: BoxFuture<'a, Replies>,
    heartbeat_timeout: Duration,
) -> BoxFuture<'a, Result<ClusterHealth, Unavailable>> {
    Box::pin(async move {
        if cluster.leader.is_none() {
            return Ok(without_leader(cluster, &replies.await));
        }
        match gateway.health().await? {
            Some(health) => Ok(health),
            None => of_older_leader(gateway, cluster, replies.await, heartbeat_timeout).await,
        }
    })
}

async fn of_older_leader(
    gateway: &dyn DispatcherGateway,
    cluster: &ClusterStatus,
    mut replies: Replies,
    heartbeat_timeout: Duration,
) -> Result<ClusterHealth, Unavailable> {
    for member in &cluster.members {
        let has_failed = matches!(replies.get(&member.id), None | Some(Reply::Failed(_)));
        if has_failed && answers_other_members(gateway, &member.name).await {
            replies.insert(member.id, Reply::Alive);
        }
    }
    let (taskmanagers, jobs) = (gateway.ask(query::TaskManagers).await?, gateway.ask(query::Jobs).await?);
    // The first release has no blob store.
    let stored = gateway.ask(query::Stored).await?.unwrap_or_default();
    let mut details = Vec::new();
    for job in jobs.iter().filter(|job| !job.status.is_globally_terminal()) {
        let Some(found) = gateway.ask(query::Job(job.job)).await? else { continue };
        let exceptions = gateway.ask(query::Exceptions(job.job)).await?.unwrap_or_default();
        let checkpoints = gateway.ask(query::Checkpoints(job.job)).await?.unwrap_or_default();
        details.push((job, found, exceptions, checkpoints));
    }
    let now_ms = unix_ms();
    let running = details.iter().map(|(summary, found, exceptions, checkpoints)| {
        let JobDetails { graph, executions, checkpoint_directory, .. } = found;
        let takes_checkpoints = !checkpoint_directory.is_empty();
        Symptoms { summary, graph, executions, checkpoints, takes_checkpoints, exceptions, now_ms }
    });
    let running: Vec<Symptoms<'_>> = running.collect();
    let (taskmanagers, jobs, running, stored) = (&taskmanagers, &jobs, &running, Some(&stored));
    let (round_trips, round_trip_warning) = (&BTreeMap::new(), Duration::MAX);
    let stalls = BTreeMap::new();
    let leader = Some(LeaderFacts {
        round_trips,
        round_trip_warning,
        stalls: &stalls,
        taskmanagers,
        heartbeat_timeout,
        jobs,
        running,
        stored,
    });
    Ok(health(&Facts { cluster, replies: &replies, leader, now_ms }))
}

/// Behind a load balancer a client cannot reach a given member, but every release relays this query to it.
async fn answers_other_members(gateway: &dyn DispatcherGateway, name: &str) -> bool {
    let relayed = gateway.ask(query::Inspect(Node::JobManager(name.to_owned()), Inquiry::LogFiles));
    matches!(tokio::time::timeout(STATUS_DEADLINE, relayed).await, Ok(Ok(Some(_))))
}
