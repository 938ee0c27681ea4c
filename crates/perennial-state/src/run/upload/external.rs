//! Uploads to a directory or a bucket. A stored file may be a hard link, so each run is synced first.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use perennial_storage::{Storage, concurrently};
use perennial_types::{CheckpointId, Declined, FileDigest, StateFile, lock};

use super::{BackgroundUpload, Destination, LARGE_BYTES_MIN, RunUpload, RunUploader, StoredCopy, Uploaded};
use crate::Run;
use crate::background::Background;

/// In sequence, a checkpoint would wait for a slow storage once for each run.
const CONCURRENT_WRITES: usize = 16;

/// External storage has no scrub. A run there is written again after this time, plus a second for each MiB.
const REWRITE_AFTER: Duration = Duration::from_secs(3600);

/// The rate that a background upload is expected to exceed, in bytes per millisecond.
const UPLOAD_RATE_MIN: u64 = 4 << 10;

/// Bounds the memory for the buffers of background uploads.
static BACKGROUND_WRITE: Mutex<()> = Mutex::new(());

pub(super) struct ExternalUploader;

impl ExternalUploader {
    /// Links the earlier copy of a run into the snapshot's directory, if that copy is fresh and durable.
    fn try_link(&self, upload: &RunUpload<'_>, run: &Run, file: &StateFile) -> io::Result<bool> {
        let resolver = upload.to.resolver;
        let Some(earlier) = run.stored().copy.clone() else { return Ok(false) };
        let is_source = !upload.is_full() && !self.is_stale(run, &earlier) && !resolver.is_staged(&earlier.location);
        if !is_source || !upload.storage.link(&file.name, &earlier.location, file.bytes)? {
            return Ok(false);
        }
        let copy = StoredCopy { written_at: earlier.written_at, ..upload.new_copy(file) };
        run.file.add_source(resolver, file, &copy.location)?;
        run.stored().copy = Some(copy);
        Ok(true)
    }
}

impl RunUploader for ExternalUploader {
    fn shares_savepoint_files(&self) -> bool {
        false
    }

    fn reuses_in_full_snapshot(&self, _run: &Run) -> bool {
        false
    }

    fn is_stale(&self, run: &Run, copy: &StoredCopy) -> bool {
        copy.written_at.elapsed() > REWRITE_AFTER + Duration::from_secs(run.bytes >> 20)
    }

    fn digest(&self, _run: &Run) -> Option<FileDigest> {
        None
    }

    fn start(&self, upload: &RunUpload<'_>, run: Run, interval: Duration) -> io::Result<Option<BackgroundUpload>> {
        let Destination { resolver, owner, checkpoint, .. } = upload.to;
        // The leader deletes no file whose name has the number of a future checkpoint.
        let checkpoints = run.bytes / UPLOAD_RATE_MIN / (interval.as_millis() as u64).max(100);
        let deadline = CheckpointId(checkpoint.0 + 2 + checkpoints);
        // That checkpoint may write the run itself, and must not share a name with this upload.
        let file = run.as_file(&format!("{owner}-after{checkpoint}"), deadline, true);
        let storage = resolver.open(&upload.directory)?;
        let location = upload.directory.join(&file.name);
        let work = move |stop: &AtomicBool| {
            let _guard = lock(&BACKGROUND_WRITE);
            run.verify()?;
            run.file.sync()?;
            let stored = run.store_while(&file, &*storage, &|| !stop.load(Ordering::Relaxed));
            stored.inspect_err(|_| _ = storage.delete_all(&file.name))?;
            Ok(Uploaded::File { location, deadline })
        };
        Background::start_stoppable(usize::MAX, work).map(Some)
    }

    fn store(&self, upload: &RunUpload<'_>, download_deadline: Instant) -> Result<(), Declined> {
        let large_write = Mutex::new(());
        let stored = concurrently(&upload.missing, CONCURRENT_WRITES, &|(run, file)| {
            if self.try_link(upload, run, file)? {
                return Ok(());
            }
            upload.await_download(run, download_deadline)?;
            let synced = run.file.sync();
            let _guard = (run.bytes >= LARGE_BYTES_MIN).then(|| lock(&large_write));
            // A hard link reads nothing, so it would pass on the damage that this write is to repair.
            let is_rewrite = run.stored().copy.is_some();
            let verified = synced.and_then(|()| if is_rewrite { run.verify() } else { Ok(()) });
            upload.on_written(run, file, verified.and_then(|()| run.store(file, &upload.storage)))
        });
        stored.map(drop)
    }
}
