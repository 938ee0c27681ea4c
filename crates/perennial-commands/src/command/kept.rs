//! Savepoints and checkpoints that a cluster keeps: read from here, and brought there.

use std::io;
use std::ops::Range;

use perennial_base::Sha256;
use perennial_client::{Ask, Client, query};
use perennial_rpc::blob_bytes;
use perennial_state::{ClusterFiles, EncodedMetadata, Places, encode_metadata, metadata_file, read_metadata};
use perennial_types::{Configuration, FileDigest, Home, StateFile};
use tokio::runtime::Handle;

/// What a cluster keeps, as a client reaches it.
struct KeptByCluster {
    client: Client,
    runtime: Handle,
}

/// The places of this process, and what the cluster of the client keeps.
pub(super) fn places(config: &Configuration, client: Client) -> Places {
    Places::new(config).with_cluster(KeptByCluster { client, runtime: Handle::current() })
}

impl KeptByCluster {
    fn wait<T: Send>(&self, work: impl Future<Output = io::Result<T>> + Send) -> io::Result<T> {
        perennial_base::wait(&self.runtime, work).unwrap_or_else(|_| Err(io::Error::other("a thread has panicked")))
    }
}

impl ClusterFiles for KeptByCluster {
    fn metadata(&self, location: &str) -> io::Result<Vec<u8>> {
        let found =
            self.wait(async { self.client.ask(query::Metadata(location.to_owned())).await.map_err(io::Error::other) })?;
        metadata_file(&encode_metadata(found.ok_or(io::ErrorKind::NotFound)?)?.encoded)
    }

    fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        self.wait(async { blob_bytes::read(&self.client.blobs(), digest, range).await })
    }

    fn put(&self, bytes: Vec<u8>) -> io::Result<FileDigest> {
        let digest = FileDigest::from_bytes(Sha256::digest(&bytes));
        self.wait(async { blob_bytes::store(&self.client.blobs(), digest, bytes).await })?;
        Ok(digest)
    }
}

/// Brings a savepoint of this machine to the cluster, and returns where it is there. The cluster keeps it for the job that starts from it. Blocks.
pub(super) fn bring(places: &Places, place: &str) -> io::Result<String> {
    let cluster = places.cluster()?;
    let EncodedMetadata { mut metadata, .. } = read_metadata(places, place).map_err(io::Error::other)?;
    let subtasks = metadata.vertices.iter_mut().flat_map(|vertex| &mut vertex.subtasks);
    let operators = subtasks.flat_map(|subtask| &mut subtask.operators);
    let mut brought: Vec<StateFile> = Vec::new();
    for file in operators.flat_map(|operator| &mut operator.keyed) {
        // The operators of a subtask share their files.
        if let Some(known) = brought.iter().find(|known| known.name == file.name) {
            file.digest = known.digest;
            continue;
        }
        let at = file.location(place);
        let (storage, name) = places.open_file(file, &at)?;
        file.digest = Some(cluster.put(storage.get(name, None)?)?);
        brought.push(file.clone());
    }
    let job = metadata.job;
    let digest = cluster.put(encode_metadata(metadata)?.encoded)?;
    Ok(format!("{}/{job}/brought@{digest}", Home::CLUSTER))
}
