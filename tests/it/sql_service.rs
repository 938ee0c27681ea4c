//! SQL as a service of the cluster: the catalog, materialized tables, the gateway, and functions in Rust.

mod batch_mode;
mod catalog;
mod client;
mod frontends;
mod functions;
mod gateway;
mod materialized;
mod rebuild;

use anyhow::{Context, Result};
use perennial_tests::{Cluster, ClusterBuilder};

use crate::{LIMIT, binary};

/// A cluster whose artifact is the binary, which has SQL.
fn cluster() -> ClusterBuilder {
    ClusterBuilder::new(binary())
}

/// Kills the leader, and starts it again.
fn kill_leader(cluster: &mut Cluster) -> Result<()> {
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.take_jobmanager(leader)?.kill()?;
    cluster.start_jobmanager(leader)?;
    cluster.leader(LIMIT).map(drop)
}

/// The text of the error.
fn refusal<T>(result: Result<T>) -> Result<String> {
    Ok(format!("{:#}", result.err().context("it has succeeded")?))
}
