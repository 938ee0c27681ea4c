//! What the cluster keeps itself, read as if it lay in directories.
//!
//! ```text
//! cluster:/{digest}                     a file
//! cluster:/{job}/chk-42/_metadata       what a checkpoint consists of
//! ```

use std::io;
use std::ops::Range;
use std::sync::Arc;

use perennial_types::FileDigest;

use super::Storage;
use crate::METADATA_FILE;

/// Reaches what the cluster keeps. Every method blocks until it is done.
pub trait ClusterFiles: Send + Sync {
    /// What the metadata file of the checkpoint or savepoint at this location would hold.
    fn metadata(&self, location: &str) -> io::Result<Vec<u8>>;

    /// The bytes of a file, or those of a range of it.
    fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>>;

    /// The bytes of as many leading ranges as one request can read, or of none. The caller uses [`get`](Self::get) for the others.
    fn get_batch(&self, _digest: FileDigest, _ranges: &mut dyn Iterator<Item = Range<u64>>) -> Vec<Vec<u8>> {
        Vec::new()
    }

    /// Has the cluster keep a file.
    fn put(&self, bytes: Vec<u8>) -> io::Result<FileDigest>;
}

/// A location of which the cluster keeps the files.
pub(super) struct InCluster {
    pub(super) files: Arc<dyn ClusterFiles>,
    pub(super) location: String,
}

impl Storage for InCluster {
    fn put(&self, path: &str, _pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        let text = format!(
            "{}/{path}: cannot write this file directly: it is in the JobManagers' built-in checkpoint \
                storage",
            self.location
        );
        Err(io::Error::new(io::ErrorKind::Unsupported, text))
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        match path.parse() {
            Ok(digest) => self.files.get(digest, range),
            Err(_) if path == METADATA_FILE => self.files.metadata(&self.location),
            Err(_) => Err(io::Error::new(io::ErrorKind::NotFound, format!("{}/{path}", self.location))),
        }
    }

    fn list(&self, _path: &str) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// What the log does not name is deleted by each JobManager.
    fn delete_all(&self, _path: &str) -> io::Result<()> {
        Ok(())
    }
}
