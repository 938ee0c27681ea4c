//! Calls between members: delayed, refused by a process that is down, and unanswered across a partition.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use perennial_rpc::artifact::{
    ArtifactBytes, ArtifactContent, ArtifactGateway, GetArtifactError, PutArtifact, PutArtifactError, PutScope,
};
use perennial_rpc::blob::{Blob, BlobContent, BlobGateway, GetBlobError, PutBlobError};
use perennial_rpc::blob_bytes;
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{ArtifactDigest, FileDigest, JobManagerId};
use tokio_stream::StreamExt;

use super::node::{Health, Node};
use super::{World, lock};
use crate::Peers;
use crate::tests::blob;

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

    fn connect(&self, address: &str) -> Arc<Connection> {
        let to = self.world.upgrade().unwrap().node(JobManagerId(address.parse().unwrap()));
        Arc::new(Connection { network: self.clone(), to })
    }
}

impl Peers for Network {
    fn client(&self, address: &str) -> Result<Arc<dyn BlobGateway>, Unavailable> {
        Ok(self.connect(address))
    }

    fn artifacts(&self, address: &str) -> Result<Arc<dyn ArtifactGateway>, Unavailable> {
        Ok(self.connect(address))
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

    async fn list_all(&self) -> Result<Vec<Blob>, Unavailable> {
        self.call(CALL_TIMEOUT, self.to.handle.list_all()).await?
    }
}

/// The old copy that a member of 0.1.5 serves. Its scrub finds damage at once.
fn read_old(node: &Node, digest: FileDigest) -> Option<Vec<u8>> {
    std::fs::read(node.old_dir.join(digest.to_string())).ok().filter(|content| blob(content).digest == digest)
}

async fn write_old(node: &Node, file: Blob, bytes: ArtifactBytes) -> Result<(), Unavailable> {
    if read_old(node, file.digest).is_some() {
        return Ok(());
    }
    let content = blob_bytes::collect(BlobContent { size: file.bytes, bytes }, file.digest, None).await;
    let content = content.ok().filter(|content| blob(content) == file && node.health() == Health::Healthy);
    let content = content.ok_or(Unavailable::Store { reason: "not written".to_owned() })?;
    // A new file, as after a rename.
    let path = node.old_dir.join(file.digest.to_string());
    _ = std::fs::remove_file(&path);
    std::fs::write(path, content).unwrap();
    Ok(())
}

/// The calls that members exchange before the feature gate opens.
#[async_trait]
impl ArtifactGateway for Connection {
    async fn has(&self, _: ArtifactDigest) -> Result<bool, Unavailable> {
        unreachable!("only clients ask")
    }

    async fn put(&self, artifact: PutArtifact, bytes: ArtifactBytes) -> Result<(), PutArtifactError> {
        let file = Blob { digest: FileDigest::from_bytes(*artifact.digest.as_bytes()), bytes: artifact.size };
        let write = async {
            if self.to.view.is_old {
                write_old(&self.to, file, bytes).await
            } else {
                self.to.handle.put_old(file, bytes).await
            }
        };
        Ok(self.call(UPLOAD_TIMEOUT, write).await??)
    }

    async fn put_piece(&self, _: PutArtifact, _: u64, _: Bytes) -> Result<u64, PutArtifactError> {
        unreachable!("only clients send pieces")
    }

    async fn get(&self, digest: ArtifactDigest) -> Result<ArtifactContent, GetArtifactError> {
        let file = FileDigest::from_bytes(*digest.as_bytes());
        let read = async {
            match self.to.view.is_old {
                true => read_old(&self.to, file),
                false => self.to.handle.read_whole(file).await.ok(),
            }
        };
        let content = self.call(CALL_TIMEOUT, read).await?.ok_or(GetArtifactError::NotFound { digest })?;
        Ok(ArtifactContent { name: String::new(), size: content.len() as u64, bytes: blob_bytes::chunks(content) })
    }
}
