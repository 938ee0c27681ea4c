//! Uploads to the cluster's store. Runs are staged without a sync, and the TaskManager verifies and transfers them.

use std::io;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use perennial_storage::BlobUploader;
use perennial_types::{Declined, FileDigest};

use super::{BackgroundUpload, LARGE_BYTES_MIN, RunUpload, RunUploader, StoredCopy, Uploaded};
use crate::Run;
use crate::background::Background;

pub(super) struct ClusterUploader {
    /// Without it, the TaskManager takes only staged files.
    pub(super) blobs: Option<BlobUploader>,
}

impl RunUploader for ClusterUploader {
    fn shares_savepoint_files(&self) -> bool {
        self.blobs.is_some()
    }

    /// The store scrubs its files, so writing them again gains nothing. But a savepoint must not retain the pack of a small run.
    fn reuses_in_full_snapshot(&self, run: &Run) -> bool {
        run.bytes >= LARGE_BYTES_MIN
    }

    fn is_stale(&self, _run: &Run, _copy: &StoredCopy) -> bool {
        false
    }

    fn digest(&self, run: &Run) -> Option<FileDigest> {
        self.blobs.as_ref().and(run.stored().digest)
    }

    fn start(&self, _upload: &RunUpload<'_>, run: Run, _interval: Duration) -> io::Result<Option<BackgroundUpload>> {
        let Some(blobs) = self.blobs.clone() else { return Ok(None) };
        let work = move |stop: &AtomicBool| {
            blobs(&std::path::absolute(&run.file.place.path)?, run.bytes, run.crc, stop).map(Uploaded::Blob)
        };
        Background::start_stoppable(usize::MAX, work).map(Some)
    }

    fn store(&self, upload: &RunUpload<'_>, download_deadline: Instant) -> Result<(), Declined> {
        upload.missing.iter().try_for_each(|(run, file)| {
            upload.await_download(run, download_deadline)?;
            upload.on_written(run, file, run.store(file, &upload.storage))
        })
    }
}
