//! From an address to the storage there.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use perennial_types::{Configuration, FileDigest, Home, StateFile, local_path};

use super::cluster::{ClusterFiles, InCluster};
use super::{AtJobManager, LocalDirectory, Storage};

/// Uploads the local file with this path, length and CRC-32 to the cluster's store, ahead of the checkpoint that names it. Blocks until
/// the file is stored, or the flag cancels the upload.
pub type Uploader = Arc<dyn Fn(&Path, u64, u32, &AtomicBool) -> io::Result<FileDigest> + Send + Sync>;

/// The places that a process reaches. Each process makes this once, from its options, and hands it to whatever reads or writes files of
/// checkpoints. Cheap to clone.
///
/// The default is for a process without options.
#[derive(Clone, Default)]
pub struct Places {
    #[cfg(feature = "s3")]
    s3: Arc<super::s3::S3Settings>,
    cluster: Option<Arc<dyn ClusterFiles>>,
    keeper: Option<Arc<str>>,
    carried: Option<Arc<Path>>,
    uploader: Option<Uploader>,
}

impl std::fmt::Debug for Places {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Places").field("keeper", &self.keeper).field("carried", &self.carried).finish_non_exhaustive()
    }
}

impl Places {
    /// Directories, and object stores as the options `s3.…` say. These options belong to the process and not to a job, as in Flink: an
    /// address is the same place for all who name it.
    pub fn new(options: &Configuration) -> Self {
        #[cfg(not(feature = "s3"))]
        let _ = options;
        Self {
            #[cfg(feature = "s3")]
            s3: Arc::new(super::s3::S3Settings::of(options)),
            cluster: None,
            keeper: None,
            carried: None,
            uploader: None,
        }
    }

    /// The same, and what a cluster keeps itself.
    pub fn with_cluster(self, files: impl ClusterFiles + 'static) -> Self {
        Self { cluster: Some(Arc::new(files)), ..self }
    }

    /// The same for an executor whose JobManager has its REST port at this address. The JobManager keeps the directories of checkpoints that this
    /// machine does not have.
    pub fn with_keeper(self, address: Option<String>) -> Self {
        Self { keeper: address.map(Arc::from), ..self }
    }

    /// The same for an executor whose TaskManager carries the files below this directory to the JobManagers. These files need not outlive the
    /// machine: a TaskManager that has restarted checks each by its digest before a task reads it again.
    pub fn with_carried(self, directory: Option<PathBuf>) -> Self {
        Self { carried: directory.map(Arc::from), ..self }
    }

    /// The same for an executor whose TaskManager uploads runs on request, and accepts snapshots that name runs by their digests.
    pub fn with_uploader(self, uploader: Uploader) -> Self {
        Self { uploader: Some(uploader), ..self }
    }

    /// The uploader for checkpoints in this directory, if they go to the cluster's store.
    pub fn uploader(&self, directory: &str) -> Option<&Uploader> {
        self.uploader.as_ref().filter(|_| self.is_carried(directory))
    }

    pub(crate) fn is_carried(&self, path: &str) -> bool {
        self.carried.as_ref().is_some_and(|carried| Path::new(path).starts_with(carried))
    }

    /// What the cluster keeps itself. Fails with `Unsupported` in a process that does not reach it.
    pub fn cluster(&self) -> io::Result<&Arc<dyn ClusterFiles>> {
        let unreached = || {
            io::Error::new(
                io::ErrorKind::Unsupported,
                "checkpoint files that are stored on the JobManagers can be read only by that cluster's own processes",
            )
        };
        self.cluster.as_ref().ok_or_else(unreached)
    }

    /// The storage at a URI: `file:///absolute/path`, an absolute path, or with the feature `s3` also `s3://bucket/path`. What the cluster itself
    /// keeps is at `cluster:/…`, and can only be read.
    ///
    /// Fails with `Unsupported` for other schemes and with `InvalidInput` for relative paths, which would be other places in other
    /// processes. Touches no disk and asks no server, but for an executor that looks whether its JobManager keeps the directory.
    pub fn open(&self, uri: &str) -> io::Result<Arc<dyn Storage>> {
        let unsupported = |why: String| io::Error::new(io::ErrorKind::Unsupported, format!("`{uri}`: {why}"));
        if let Some(place) = uri.strip_prefix("s3://").or_else(|| uri.strip_prefix("s3a://")) {
            #[cfg(feature = "s3")]
            return Ok(Arc::new(super::s3::open(place, &self.s3)?));
            #[cfg(not(feature = "s3"))]
            return Err(unsupported(format!(
                "this program was built without the feature `s3`, which is needed for {place}"
            )));
        }
        if Home::of(uri) == Home::Cluster {
            return Ok(Arc::new(InCluster { files: Arc::clone(self.cluster()?), location: uri.to_owned() }));
        }
        let path = local_path(uri).map_err(|scheme| {
            unsupported(format!("unsupported storage scheme `{scheme}`; use `file:///path` or `s3://bucket/path`"))
        })?;
        if !Path::new(path).is_absolute() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("`{uri}` is not an absolute path")));
        }
        if self.is_carried(path) {
            return Ok(Arc::new(LocalDirectory::of_copies(path)));
        }
        Ok(match self.keeper.as_ref().and_then(|keeper| AtJobManager::instead_of(keeper, path)) {
            Some(kept) => Arc::new(kept),
            None => Arc::new(LocalDirectory::new(path)),
        })
    }

    /// The storage that has a file of a checkpoint, and the path of the file there: in a directory, in a bucket, in the cluster's store, or in the
    /// metadata itself. `address` is what [`StateFile::location`] says.
    pub fn open_file<'a>(&self, file: &StateFile, address: &'a str) -> io::Result<(Arc<dyn Storage>, &'a str)> {
        let (directory, name) = address.rsplit_once('/').unwrap_or(("", address));
        match &file.inline {
            Some(bytes) => Ok((Arc::new(Inline(bytes.clone())), name)),
            None => Ok((self.open(directory)?, name)),
        }
    }
}

/// A file that rides in the metadata of its checkpoint, under whatever path.
struct Inline(Vec<u8>);

impl Storage for Inline {
    fn put(&self, path: &str, _pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!("internal error: cannot write {path}: it is stored inline in the metadata of a checkpoint"),
        ))
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let length = self.0.len();
        let Range { start, end } = range.unwrap_or(0..length as u64);
        let bytes = usize::try_from(start).ok().zip(usize::try_from(end).ok());
        bytes.and_then(|(start, end)| self.0.get(start..end)).map(<[u8]>::to_vec).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("cannot read {path}: bytes {start}..{end} were requested, but the file has {length} bytes"),
            )
        })
    }

    fn list(&self, _path: &str) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// The file goes with the metadata.
    fn delete_all(&self, _path: &str) -> io::Result<()> {
        Ok(())
    }
}
