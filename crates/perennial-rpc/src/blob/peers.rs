//! The JobManagers that a process exchanges files with, and which of them do not answer.
//!
//! A call to a silent JobManager fails only after seconds. Callers therefore try such a JobManager last, and a probe in the
//! background finds out when it is back.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial_types::{FileDigest, lock};
use tokio_util::task::AbortOnDropHandle;

use super::{BlobClient, BlobGateway};
use crate::dispatcher::Unavailable;
use crate::transport::{Channel, ClusterTag, member};

/// Long, because any member can forward files, and trying a partitioned one again delays a checkpoint by seconds.
const FAILURE_MEMORY: Duration = Duration::from_secs(600);

/// Clients of JobManagers, by address. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct BlobPeers {
    peers: Arc<Mutex<HashMap<String, Peer>>>,
    cluster: ClusterTag,
}

#[derive(Debug)]
struct Peer {
    client: BlobClient,
    probe: Option<AbortOnDropHandle<()>>,
}

impl BlobPeers {
    /// Clients whose calls only the JobManagers of this cluster accept.
    pub fn of_cluster(cluster: ClusterTag) -> Self {
        Self { peers: Arc::default(), cluster }
    }

    /// Clients of the same cluster with connections of their own.
    pub fn separate(&self) -> Self {
        Self::of_cluster(self.cluster.clone())
    }

    /// A new channel to a JobManager of the cluster.
    pub fn channel(&self, address: &str) -> Result<Channel, Unavailable> {
        let channel = member(address).map_err(|error| Unavailable::Unreachable { reason: error.to_string() })?;
        Ok(channel.with_cluster(self.cluster.clone()))
    }

    /// The client of a JobManager. Each of its calls records whether the JobManager answered.
    pub fn client(&self, address: &str) -> Result<BlobClient, Unavailable> {
        let mut peers = lock(&self.peers);
        if let Some(peer) = peers.get(address) {
            return Ok(peer.client.clone());
        }
        let client = BlobClient::with_uploads_over(self.channel(address)?, self.channel(address)?, address);
        peers.insert(address.to_owned(), Peer { client: client.clone(), probe: None });
        Ok(client)
    }

    /// Records that a JobManager has missed a timeout of the caller.
    pub fn mark_silent(&self, address: &str) {
        if let Ok(client) = self.client(address) {
            client.set_silent(true);
        }
    }

    /// Whether the last call to a JobManager got no answer. If so, probes it in the background.
    pub fn is_silent(&self, address: &str) -> bool {
        let mut peers = lock(&self.peers);
        let Some(peer) = peers.get_mut(address).filter(|peer| peer.client.is_silent()) else { return false };
        if peer.probe.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
            let client = peer.client.clone();
            // No file has this digest. "Not found" is an answer, and released versions give it too.
            let probe = async move { _ = client.get_from_here(FileDigest::from_bytes([0; 32]), None).await };
            peer.probe = Some(AbortOnDropHandle::new(perennial_base::spawn(probe)));
        }
        true
    }

    /// These JobManagers with the silent ones last. Before those come the ones that answer, but recently reached too few other
    /// members. The rest keep their order.
    pub fn silent_last<T>(&self, peers: impl IntoIterator<Item = T>, address: impl Fn(&T) -> &str) -> Vec<T> {
        let mut ordered = Vec::from_iter(peers);
        ordered.sort_by_cached_key(|peer| (self.is_silent(address(peer)), self.recent_failure(address(peer))));
        ordered
    }

    fn recent_failure(&self, address: &str) -> Option<Instant> {
        lock(&self.peers).get(address)?.client.failed_to_replicate().filter(|at| at.elapsed() < FAILURE_MEMORY)
    }
}
