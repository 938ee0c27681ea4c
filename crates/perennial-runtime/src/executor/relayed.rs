//! The cluster's files as an executor reads them: in ranges, through its TaskManager, which also uploads runs for it.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use perennial_rpc::executor::relay::{RANGE_BYTES_MAX, Upload, ask, ask_batch};
use perennial_storage::{BlobUploader, ClusterFiles};
use perennial_types::FileDigest;

/// For so long a range is asked for again: the TaskManager may restart, and JobManagers may be away.
const PATIENCE: Duration = Duration::from_secs(30);

const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Below the rate at which the TaskManager gives up a transfer.
const BYTES_PER_SECOND_MIN: u64 = 8 << 10;

/// The time that the TaskManager has to answer. It sees the progress of a transfer and ends one that stalls, so this only guards against
/// a TaskManager that hangs.
fn answer_timeout(bytes: u64) -> Duration {
    PATIENCE + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

/// Decides how long a transfer is tried again.
///
/// Time without a leader does not count: tasks run through such an outage, and could not be restarted during it anyway. An executor whose
/// TaskManager stays away ends after `executor.orphan-timeout`.
#[derive(Clone)]
pub(super) struct Retries {
    is_leaderless: Arc<AtomicBool>,
    timeout: Duration,
}

impl Retries {
    pub(super) fn new(is_leaderless: Arc<AtomicBool>) -> Self {
        Self { is_leaderless, timeout: PATIENCE }
    }

    /// Whether a transfer that has failed since `since` is tried again.
    fn allow(&self, since: &mut Instant) -> bool {
        let is_leaderless = self.is_leaderless.load(Ordering::Relaxed);
        if is_leaderless {
            *since = Instant::now();
        }
        is_leaderless || since.elapsed() < self.timeout
    }
}

/// Uploads runs through the TaskManager. The store keeps each until a checkpoint names it, for which it allows two intervals.
pub(super) fn uploader(socket: PathBuf, checkpoint_interval: Duration, retries: Retries) -> BlobUploader {
    let lease = checkpoint_interval.saturating_mul(2).saturating_add(PATIENCE);
    Arc::new(move |path: &Path, bytes, crc, is_cancelled: &AtomicBool| {
        let upload = Upload { path: path.to_owned(), bytes, crc, lease };
        let mut first_failure = None;
        loop {
            match upload.request(&socket, answer_timeout(bytes), is_cancelled) {
                Err(error) if is_cancelled.load(Ordering::Relaxed) => return Err(error),
                // The other uploads have deadlines of their own.
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
                Err(_) if retries.allow(first_failure.get_or_insert_with(Instant::now)) => {}
                result => return result,
            }
            std::thread::sleep(AGAIN_AFTER);
        }
    })
}

pub(super) struct Relayed {
    pub(super) socket: PathBuf,
    pub(super) retries: Retries,
}

impl Relayed {
    fn piece(&self, digest: FileDigest, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut began = Instant::now();
        loop {
            match ask(&self.socket, digest, range.clone(), answer_timeout(range.end.saturating_sub(range.start))) {
                Err(_) if self.retries.allow(&mut began) => std::thread::sleep(AGAIN_AFTER),
                Err(error) => {
                    return Err(io::Error::other(format!(
                        "cannot get the checkpoint file {digest} from the TaskManager: \
                        {error}"
                    )));
                }
                bytes => return bytes,
            }
        }
    }
}

impl ClusterFiles for Relayed {
    fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let Range { start, end } = range.ok_or_else(only_ranges)?;
        let mut starts = (start..end).step_by(RANGE_BYTES_MAX as usize);
        starts.try_fold(Vec::new(), |mut bytes, at| {
            bytes.append(&mut self.piece(digest, at..end.min(at + RANGE_BYTES_MAX))?);
            Ok(bytes)
        })
    }

    fn get_batch(&self, digest: FileDigest, ranges: &mut dyn Iterator<Item = Range<u64>>) -> Vec<Vec<u8>> {
        ask_batch(&self.socket, digest, ranges, answer_timeout(RANGE_BYTES_MAX)).unwrap_or_default()
    }
}

fn only_ranges() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "internal error: a job's process can read checkpoint files on the JobManagers only by byte range",
    )
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixListener;

    use perennial_rpc::executor::relay::{GIVEN, Question, REFUSED};

    use super::*;

    #[test]
    fn a_download_outlasts_its_timeout_only_while_there_is_no_leader() {
        for is_leaderless in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let socket = directory.path().join("relay");
            let listener = UnixListener::bind(&socket).unwrap();
            let retries = Retries { is_leaderless: Arc::new(is_leaderless.into()), timeout: Duration::ZERO };
            let download =
                std::thread::spawn(|| Relayed { socket, retries }.piece(FileDigest::from_bytes([1; 32]), 0..1));
            for kind in [REFUSED, REFUSED, GIVEN].into_iter().take(if is_leaderless { 3 } else { 1 }) {
                let (mut connection, _) = listener.accept().unwrap();
                connection.read_exact(&mut [0; size_of::<Question>()]).unwrap();
                connection.write_all(&[kind, 7]).unwrap();
            }
            assert_eq!(download.join().unwrap().ok(), is_leaderless.then(|| vec![7]));
        }
    }

    #[test]
    fn a_cancelled_upload_closes_its_connection_and_is_not_repeated() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("relay");
        let listener = UnixListener::bind(&socket).unwrap();
        let (upload, is_cancelled) =
            (uploader(socket, Duration::ZERO, Retries::new(Arc::default())), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let uploaded = scope.spawn(|| upload(Path::new("run"), 1, 0, &is_cancelled));
            let (mut connection, _) = listener.accept().unwrap();
            is_cancelled.store(true, Ordering::Relaxed);
            connection.read_to_end(&mut Vec::new()).unwrap();
            assert_eq!(uploaded.join().unwrap().unwrap_err().kind(), io::ErrorKind::Interrupted);
        });
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
