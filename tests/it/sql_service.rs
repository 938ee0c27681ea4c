//! SQL as a service of the cluster: the catalog, materialized tables, the gateway, and functions in Rust.

mod catalog;
mod client;
mod functions;
mod gateway;
mod materialized;

use anyhow::{Context, Result};
use perennial_tests::{Cluster, ClusterBuilder};

use crate::{LIMIT, stripped_binary};

/// A cluster whose binary is small enough to be its own artifact. On busy cores, a missed heartbeat would fail a `SELECT`.
fn cluster() -> Result<ClusterBuilder> {
    Ok(ClusterBuilder::new(stripped_binary()?).config("heartbeat.timeout", "20 s"))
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
