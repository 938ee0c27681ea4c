//! Where the bytes of a checkpoint's file are, and how to read them.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use perennial_types::{FileDigest, Location, StateFile};

use crate::storage::out_of_range;
use crate::{ClusterFiles, Storage, StorageResolver};

/// Where the bytes of a [`StateFile`] are, decoded from its optional fields and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredFile {
    /// In the metadata of the checkpoint.
    Inline(Vec<u8>),
    /// In the cluster's store, as a blob of its own.
    Blob(FileDigest),
    /// In the cluster's store, as part of a blob that concatenates small files.
    Packed {
        /// The digest of the file alone. JobManagers also serve the file by it.
        digest: FileDigest,
        /// The digest of the pack.
        pack: FileDigest,
        /// Where the file starts in the pack.
        offset: u64,
    },
    /// In a directory or a bucket.
    External(Location),
}

/// A checkpoint in the cluster's store names a file that was never uploaded.
#[derive(Debug, thiserror::Error)]
#[error("the checkpoint's metadata has no digest for the state file {name}, so the file cannot be downloaded")]
pub struct MissingDigest {
    name: String,
}

impl StoredFile {
    /// `location` is that of the file, as [`StateFile::location`] returns it.
    pub fn new(file: &StateFile, location: &Location) -> Result<Self, MissingDigest> {
        if let Some(bytes) = &file.inline {
            return Ok(Self::Inline(bytes.clone()));
        }
        if !location.is_cluster() {
            return Ok(Self::External(location.clone()));
        }
        match (file.digest.or_else(|| location.name().parse().ok()), file.packed) {
            (Some(pack), Some(packed)) => Ok(Self::Packed { digest: packed.digest, pack, offset: packed.offset }),
            (Some(digest), None) => Ok(Self::Blob(digest)),
            (None, _) => Err(MissingDigest { name: file.name.clone() }),
        }
    }
}

/// Reads ranges of one file, wherever it is stored.
pub struct FileReader {
    name: String,
    source: Source,
}

enum Source {
    Memory(Vec<u8>),
    Cluster(Arc<dyn ClusterFiles>, FileDigest),
    External(Arc<dyn Storage>),
}

impl FileReader {
    /// Opens the file of a checkpoint that is at `location`. Reads nothing yet.
    pub fn open(resolver: &StorageResolver, file: &StateFile, location: &Location) -> io::Result<Self> {
        let source =
            match StoredFile::new(file, location).map_err(|error| io::Error::new(io::ErrorKind::NotFound, error))? {
                StoredFile::Inline(bytes) => Source::Memory(bytes),
                StoredFile::Blob(digest) | StoredFile::Packed { digest, .. } => {
                    Source::Cluster(Arc::clone(resolver.cluster()?), digest)
                }
                StoredFile::External(location) => Source::External(resolver.open(&location.parent())?),
            };
        Ok(Self { name: location.name().to_owned(), source })
    }

    /// The file of this name in a storage.
    pub fn new(storage: Arc<dyn Storage>, name: &str) -> Self {
        Self { name: name.to_owned(), source: Source::External(storage) }
    }

    /// The name of the file, for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Reads a range. One beyond the end is an error.
    pub fn get(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        match &self.source {
            Source::Memory(bytes) => match bytes.get(range.start as usize..range.end as usize) {
                Some(found) => Ok(found.to_vec()),
                None => Err(out_of_range(&self.name, range, bytes.len() as u64)),
            },
            Source::Cluster(cluster, digest) => cluster.get(*digest, Some(range)),
            Source::External(storage) => storage.get(&self.name, Some(range)),
        }
    }

    /// See [`ClusterFiles::get_batch`]. Other storages read no batches.
    pub fn get_batch(&self, ranges: &mut dyn Iterator<Item = Range<u64>>) -> Vec<Vec<u8>> {
        match &self.source {
            Source::Cluster(cluster, digest) => cluster.get_batch(*digest, ranges),
            Source::Memory(_) | Source::External(_) => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::Packed;

    use super::*;

    #[test]
    fn each_combination_of_the_stored_fields_has_one_meaning() {
        let [digest, pack] = [1, 2].map(|byte| FileDigest::from_bytes([byte; 32]));
        let plain = StateFile::new("a-3.state".to_owned(), true, 2, 0, None);
        let blob = StateFile { digest: Some(digest), ..plain.clone() };
        let inline = StateFile { inline: Some(b"ab".into()), ..plain.clone() };
        let position = Packed { digest, offset: 7, pack_bytes: 9 };
        let packed = StateFile { digest: Some(pack), packed: Some(position), ..plain.clone() };
        let stored = |file: &StateFile, checkpoint: &str| StoredFile::new(file, &file.location(&checkpoint.into()));

        let in_cluster = "cluster:/job/chk-3";
        assert_eq!(stored(&blob, in_cluster).unwrap(), StoredFile::Blob(digest));
        assert_eq!(stored(&inline, in_cluster).unwrap(), StoredFile::Inline(b"ab".into()));
        assert_eq!(stored(&packed, in_cluster).unwrap(), StoredFile::Packed { digest, pack, offset: 7 });
        assert!(stored(&plain, in_cluster).unwrap_err().to_string().contains("a-3.state"));
        // A staged copy keeps the digests of its original.
        for file in [&plain, &blob, &packed] {
            assert_eq!(stored(file, "/job/chk-3/").unwrap(), StoredFile::External("/job/shared/a-3.state".into()));
        }
    }
}
