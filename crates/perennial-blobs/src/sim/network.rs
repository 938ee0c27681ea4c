//! Calls between members: delayed, refused by a process that is down, and unanswered across a partition.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use perennial_rpc::artifact::{ArtifactBytes, PutScope};
use perennial_rpc::blob::{Blob, BlobContent, BlobGateway, GetBlobError, PutBlobError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{FileDigest, JobManagerId};
use tokio_stream::StreamExt;

use super::node::{Health, Node};
use super::{World, lock};
use crate::Peers;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The network as one member sees it. An address is the number of a member.
#[derive(Clone)]
pub(super) struct Network {
    world: Weak<World>,
    from: JobManagerId,
    silent: Arc<Mutex<BTreeSet<String>>>,
}

impl Network {
    pub(super) fn new(world: &Arc<World>, from: JobManagerId) -> Self {
        Self { world: Arc::downgrade(world), from, silent: Arc::default() }
    }
}

impl Peers for Network {
    fn client(&self, address: &str) -> Result<Arc<dyn BlobGateway>, Unavailable> {
        let to = self.world.upgrade().unwrap().node(JobManagerId(address.parse().unwrap()));
        Ok(Arc::new(Connection { network: self.clone(), to }))
    }

    fn mark_silent(&self, address: &str) {
        lock(&self.silent).insert(address.to_owned());
    }

    fn is_silent(&self, address: &str) -> bool {
        lock(&self.silent).contains(address)
    }
}

struct Connection {
    network: Network,
    to: Arc<Node>,
}

impl Connection {
    async fn transmit(&self) {
        let world = self.network.world.upgrade().unwrap();
        world.random.sleep_ms(0..20).await;
        if !world.node(self.network.from).is_reachable() || self.to.health() == Health::Partitioned {
            std::future::pending().await
        }
    }

    async fn call<T>(&self, timeout: Duration, handler: impl Future<Output = T>) -> Result<T, Unavailable> {
        let exchange = async {
            self.transmit().await;
            let response = self.to.run(handler).await;
            self.transmit().await;
            response
        };
        let address = self.to.id.0.to_string();
        let Ok(Some(response)) = tokio::time::timeout(timeout, exchange).await else {
            self.network.mark_silent(&address);
            return Err(Unavailable::Unreachable { reason: "no response".to_owned() });
        };
        lock(&self.network.silent).remove(&address);
        Ok(response)
    }
}

#[async_trait]
impl BlobGateway for Connection {
    async fn claim(&self, files: Vec<Blob>, keep: Duration, scope: PutScope) -> Result<Vec<bool>, Unavailable> {
        self.call(CALL_TIMEOUT, self.to.handle.claim(files, keep, scope)).await?
    }

    async fn put(&self, file: Blob, keep: Duration, scope: PutScope, bytes: ArtifactBytes) -> Result<(), PutBlobError> {
        self.call(UPLOAD_TIMEOUT, self.to.handle.put(file, keep, scope, bytes)).await?
    }

    /// Members ask each other only for their own replicas.
    async fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> Result<BlobContent, GetBlobError> {
        let content = self.call(CALL_TIMEOUT, self.to.handle.get_from_here(digest, range)).await??;
        let to = Arc::clone(&self.to);
        let deliver = move |chunk| if to.is_reachable() { chunk } else { Err(io::ErrorKind::ConnectionReset.into()) };
        Ok(BlobContent { size: content.size, bytes: Box::pin(content.bytes.map(deliver)) })
    }

    async fn list(&self) -> Result<Vec<Blob>, Unavailable> {
        self.call(CALL_TIMEOUT, self.to.handle.list()).await?
    }
}
