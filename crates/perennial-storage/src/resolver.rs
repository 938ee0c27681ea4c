//! Finds the storage at a location.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use perennial_types::{Configuration, Location, local_path};

use crate::{BlobUploader, ClusterFiles, LocalDirectory, Storage};

/// Opens the storages that a process reaches. Each process makes one from its options. Cheap to clone.
#[derive(Clone, Default)]
pub struct StorageResolver {
    #[cfg(feature = "s3")]
    s3: Arc<crate::s3::S3Settings>,
    cluster: Option<Arc<dyn ClusterFiles>>,
    staging: Option<Arc<Path>>,
    uploader: Option<BlobUploader>,
}

impl std::fmt::Debug for StorageResolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StorageResolver").field("staging", &self.staging).finish_non_exhaustive()
    }
}

impl StorageResolver {
    /// Reaches directories, and S3 with the options `s3.…`. As in Flink, these belong to the process, so a location means the same to all jobs.
    pub fn new(#[cfg_attr(not(feature = "s3"), expect(unused_variables))] options: &Configuration) -> Self {
        Self {
            #[cfg(feature = "s3")]
            s3: Arc::new(crate::s3::S3Settings::of(options)),
            ..Self::default()
        }
    }

    /// Also reaches the cluster's own store.
    pub fn with_cluster(self, files: impl ClusterFiles + 'static) -> Self {
        Self { cluster: Some(Arc::new(files)), ..self }
    }

    /// For an executor whose TaskManager transfers the files below this directory to and from the cluster's store. They are not synced,
    /// because a TaskManager that has restarted verifies them by digest. A TaskManager without a relay offers no `uploader`.
    pub fn with_staging(self, directory: PathBuf, uploader: Option<BlobUploader>) -> Self {
        Self { staging: Some(directory.into()), uploader, ..self }
    }

    /// Whether a location is in the staging directory.
    pub fn is_staged(&self, location: &Location) -> bool {
        self.staging
            .as_ref()
            .zip(location.local_path())
            .is_some_and(|(staging, path)| Path::new(path).starts_with(staging))
    }

    /// Uploads files that are not staged yet.
    pub fn blob_uploader(&self) -> Option<BlobUploader> {
        self.uploader.clone()
    }

    /// The cluster's own store. Fails with `Unsupported` in a process that does not reach it.
    pub fn cluster(&self) -> io::Result<&Arc<dyn ClusterFiles>> {
        let text =
            "checkpoint files that are stored on the JobManagers can be read only by that cluster's own processes";
        self.cluster.as_ref().ok_or_else(|| io::Error::new(io::ErrorKind::Unsupported, text))
    }

    /// Opens an external directory.
    ///
    /// Fails with `Unsupported` for other schemes, and with `InvalidInput` for a relative path, which other processes would resolve
    /// differently. Touches no disk and asks no server.
    pub fn open(&self, location: &Location) -> io::Result<Arc<dyn Storage>> {
        let unsupported = |why: &str| io::Error::new(io::ErrorKind::Unsupported, format!("`{location}`: {why}"));
        if location.is_cluster() {
            self.cluster()?;
            return Err(unsupported(
                "files cannot be written directly to the JobManagers' built-in checkpoint storage",
            ));
        }
        #[cfg(feature = "s3")]
        if let Some((bucket, key)) = location.bucket_and_key() {
            return Ok(Arc::new(crate::s3::open(bucket, key, &self.s3)?));
        }
        if location.bucket_and_key().is_some() {
            return Err(unsupported("this program was built without the feature `s3`"));
        }
        let path = local_path(location.as_str()).map_err(|scheme| {
            unsupported(&format!("unsupported storage scheme `{scheme}`; use `file:///path` or `s3://bucket/path`"))
        })?;
        if !Path::new(path).is_absolute() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("`{location}` is not an absolute path")));
        }
        if self.is_staged(location) {
            return Ok(Arc::new(LocalDirectory::unsynced(path)));
        }
        Ok(Arc::new(LocalDirectory::new(path)))
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::error_chain;

    use super::*;
    use crate::read_metadata;

    #[test]
    fn errors_mask_the_secrets_in_a_location() {
        for text in [
            "hdfs://user:hunter2@host/a",
            "S3://key:hunter2@bucket/a",
            "gs://bucket/a?X-Goog-Signature=hunter2",
            "s3:///a?secret-key=hunter2",
            "s3a:///a?region=b&token=hunter2",
        ] {
            let shown = error_chain(&read_metadata(&StorageResolver::default(), &text.into()).unwrap_err());
            assert!(shown.contains("******") && !shown.contains("hunter2"), "{shown}");
        }
    }
}
