//! Access to the cluster's own store, which each kind of process reaches in its own way.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use perennial_types::{FileDigest, Location};

/// Uploads the local file with this path, length and CRC-32 to the cluster's store, ahead of the checkpoint that names it. Blocks until
/// the file is stored, or the flag cancels the upload.
pub type BlobUploader = Arc<dyn Fn(&Path, u64, u32, &AtomicBool) -> io::Result<FileDigest> + Send + Sync>;

/// A client of the cluster's store. Every method blocks. Executors implement only the reading of blobs.
pub trait ClusterFiles: Send + Sync {
    /// Reads a blob, or a range of it.
    fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>>;

    /// The bytes of as many leading ranges as one request can read, or of none. The caller uses [`get`](Self::get) for the others.
    fn get_batch(&self, _digest: FileDigest, _ranges: &mut dyn Iterator<Item = Range<u64>>) -> Vec<Vec<u8>> {
        Vec::new()
    }

    /// The metadata of a checkpoint or savepoint, as JSON.
    fn metadata(&self, _location: &Location) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Stores a blob.
    fn put(&self, _bytes: Vec<u8>) -> io::Result<FileDigest> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
