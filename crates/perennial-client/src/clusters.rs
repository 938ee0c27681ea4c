//! Refuses endpoints of several clusters. A client would ask whichever answers first, and so show or change one cluster or the other.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_base::{boxed, next_output};
use perennial_rpc::dispatcher::{Ask, DispatcherClient, query};
use perennial_types::ClusterId;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::members::STATUS_DEADLINE;

/// How long the other endpoints are awaited after the first has answered. Every command waits so long for a silent one.
const GRACE: Duration = Duration::from_millis(200);

/// The endpoints that have answered, by their cluster.
#[derive(Debug, thiserror::Error)]
#[error("the endpoints belong to different clusters: {}", describe(.0))]
pub struct SeveralClusters(BTreeMap<ClusterId, Vec<String>>);

fn describe(clusters: &BTreeMap<ClusterId, Vec<String>>) -> String {
    let each = clusters.iter().map(|(cluster, endpoints)| format!("cluster {cluster} at {}", endpoints.join(", ")));
    each.collect::<Vec<_>>().join("; ")
}

pub(crate) async fn check(endpoints: Vec<(String, DispatcherClient)>) -> Result<(), SeveralClusters> {
    if endpoints.len() < 2 {
        return Ok(());
    }
    let mut answers = JoinSet::new();
    for (address, dispatcher) in endpoints {
        answers.spawn(boxed(async move { (address, dispatcher.ask(query::Cluster).await) }));
    }
    let (mut clusters, mut deadline) = (BTreeMap::<_, Vec<_>>::new(), Instant::now() + STATUS_DEADLINE);
    while let Ok(Some((address, answer))) = timeout_at(deadline, next_output(&mut answers)).await {
        let Ok(status) = answer else { continue };
        deadline = deadline.min(Instant::now() + GRACE);
        if let Some(cluster) = status.cluster {
            clusters.entry(cluster).or_default().push(address);
        }
    }
    if clusters.len() > 1 { Err(SeveralClusters(clusters)) } else { Ok(()) }
}
