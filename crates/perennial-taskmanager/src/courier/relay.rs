//! Gives executors ranges of the cluster's files, so that a task begins before all its runs are on this machine. Uploads the runs
//! that they make in the background, so that no checkpoint waits for those.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::ops::Range;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use perennial_base::{Patience, Sha256, boxed, next_output, spawn_blocking};
use perennial_rpc::artifact::ArtifactBytes;
use perennial_rpc::blob::{Blob, BlobClient, BlobGateway, GetBlobError};
use perennial_rpc::blob_bytes;
use perennial_rpc::executor::relay::{BUSY, GIVEN, Question, REFUSED, Upload, decode, decode_batch, decode_ranges};
use perennial_types::frozen_text::IS_DAMAGED;
use perennial_types::{Declined, FileDigest, MISSING_STATE_HINT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

use super::{Courier, Purpose, read_chunks};

/// Questions that are answered at a time. Each holds its range in memory.
const QUESTIONS_MAX: usize = 32;

/// Time in which a JobManager that is asked for a range must send some bytes, and for an executor to ask and to take its answer.
const DEADLINE: Duration = Duration::from_secs(5);

/// Time before the next try to accept, after the process has run out of files.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// Listens for executors. Its socket goes with it.
pub(crate) struct Relay {
    listener: UnixListener,
    socket: PathBuf,
}

impl Relay {
    /// Listens in the place of an earlier process.
    pub(crate) fn bind(socket: PathBuf) -> io::Result<Self> {
        _ = fs::remove_file(&socket);
        let relay = Self { listener: UnixListener::bind(&socket)?, socket };
        fs::set_permissions(&relay.socket, fs::Permissions::from_mode(0o600))?;
        Ok(relay)
    }

    /// Answers from these JobManagers, in their order, until it is stopped.
    pub(crate) async fn serve(self, courier: Courier, keepers: watch::Receiver<Vec<String>>, stop: CancellationToken) {
        let mut answering = JoinSet::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Some(_) = next_output(&mut answering) => {}
                accepted = self.listener.accept(), if answering.len() < QUESTIONS_MAX => match accepted {
                    Ok((stream, _)) => _ = answering.spawn(boxed(answer(stream, courier.clone(), keepers.borrow().clone()))),
                    Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
                },
            }
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.socket);
    }
}

/// An executor that gets no answer asks again.
async fn answer(mut stream: UnixStream, courier: Courier, keepers: Vec<String>) -> Option<()> {
    let mut question: Question = [0; _];
    timeout(DEADLINE, stream.read_exact(&mut question)).await.ok()?.ok()?;
    if let Some((digest, encoded_bytes)) = decode_batch(&question) {
        let mut encoded = vec![0; encoded_bytes];
        timeout(DEADLINE, stream.read_exact(&mut encoded)).await.ok()?.ok()?;
        let (ranges, bytes) = decode_ranges(&encoded)?;
        return match read_batch(&courier, digest, &ranges, bytes, &keepers).await {
            Some(bytes) => reply(stream, GIVEN, &bytes).await,
            None => reply(stream, REFUSED, &[]).await,
        };
    }
    let result = match Upload::decode(&question) {
        None => {
            let (digest, range) = decode(&question)?;
            match courier.read_prefetched_index(digest, range.clone()).await {
                Some(bytes) => Ok(bytes),
                None => read_remote(&courier, digest, range, &keepers).await,
            }
        }
        Some((upload, path_bytes)) => {
            let mut path = vec![0; path_bytes];
            timeout(DEADLINE, stream.read_exact(&mut path)).await.ok()?.ok()?;
            let Ok(_permit) = courier.background_uploads.try_acquire() else {
                return reply(stream, BUSY, &[]).await;
            };
            let upload = Upload { path: OsString::from_vec(path).into(), ..upload };
            tokio::select! {
                uploaded = upload_run(&courier, upload, &keepers) => uploaded.map_err(|reason| reason.to_string()),
                // The executor has ended, or has stopped waiting.
                _ = stream.read_u8() => return None,
            }
        }
    };
    match result {
        Ok(bytes) => reply(stream, GIVEN, &bytes).await,
        Err(reason) => reply(stream, REFUSED, reason.as_bytes()).await,
    }
}

async fn reply(mut stream: UnixStream, kind: u8, bytes: &[u8]) -> Option<()> {
    timeout(DEADLINE, async { stream.write_u8(kind).await.and(stream.write_all(bytes).await) }).await.ok()?.ok()
}

/// Returns the digest of the run.
async fn upload_run(courier: &Courier, upload: Upload, keepers: &[String]) -> Result<Vec<u8>, Declined> {
    let Upload { path, bytes, crc, lease } = upload;
    let read = || async { Ok::<_, Declined>(courier.transfer_pause.apply(read_chunks(&path).await?)) };
    let (blob, found_crc) = hash_chunks(read().await?).await?;
    if (blob.bytes, found_crc) != (bytes, crc) {
        return Err(Declined::Failed(format!(
            "sorted state file {} {IS_DAMAGED}: its checksum is wrong",
            path.display()
        )));
    }
    courier.put_blob(Purpose::Compaction { lease }, blob, read, keepers).await?;
    Ok(blob.digest.as_bytes().to_vec())
}

/// The digest, length and CRC-32 of a file. Unlike one blocking call, this pauses with the chunks, and ends when it is dropped.
async fn hash_chunks(mut chunks: ArtifactBytes) -> io::Result<(Blob, u32)> {
    let (mut digest, mut crc, mut bytes) = (Sha256::new(), crc32fast::Hasher::new(), 0);
    while let Some(chunk) = chunks.next().await.transpose()? {
        bytes += chunk.len() as u64;
        let update = move || {
            digest.update(&chunk);
            crc.update(&chunk);
            (digest, crc)
        };
        (digest, crc) = spawn_blocking(update).await.map_err(io::Error::other)?;
    }
    Ok((Blob { digest: FileDigest::from_bytes(digest.finalize()), bytes }, crc.finalize()))
}

/// Looks for a JobManager that has the file before it lets one forward the read: the links between them may be what has failed.
pub(super) async fn read_remote(
    courier: &Courier,
    digest: FileDigest,
    range: Range<u64>,
    keepers: &[String],
) -> Result<Vec<u8>, String> {
    let mut reasons = Vec::new();
    let mut is_missing = false;
    let mut attempts = VecDeque::from_iter(courier.silent_last(keepers).into_iter().map(|keeper| (keeper, false)));
    while let Some((keeper, may_forward)) = attempts.pop_front() {
        let read = async {
            let client = courier.peers.client(keeper).map_err(io::Error::other)?;
            let read = read_range(&client, digest, range.clone(), may_forward);
            Patience::new(DEADLINE, client.progress()).wait(read).await.unwrap_or_else(|| {
                courier.peers.mark_silent(keeper);
                Err(io::ErrorKind::TimedOut.into())
            })
        };
        let error = match read.await {
            Ok(bytes) => return Ok(bytes),
            Err(error) => error,
        };
        let reason = format!("{keeper}: {error}");
        let is_not_found = matches!(error.downcast(), Ok(GetBlobError::NotFound { .. }));
        if is_not_found && !may_forward {
            attempts.push_back((keeper, true));
        } else {
            reasons.push(reason);
            is_missing |= is_not_found;
        }
    }
    reasons.extend(is_missing.then(|| MISSING_STATE_HINT.to_owned()));
    Err(format!("cannot download the checkpoint file from any JobManager: {}", reasons.join("; ")))
}

/// Asks each JobManager that has not been silent. Errors are left to the executor's single reads, which follow a refusal.
async fn read_batch(
    courier: &Courier,
    digest: FileDigest,
    ranges: &[Range<u64>],
    bytes: u64,
    jobmanagers: &[String],
) -> Option<Vec<u8>> {
    for jobmanager in jobmanagers.iter().filter(|jobmanager| !courier.peers.is_silent(jobmanager)) {
        let Ok(client) = courier.peers.client(jobmanager) else { continue };
        let read = async {
            let content = client.get_ranges(digest, ranges.to_vec()).await.ok()?;
            blob_bytes::collect(content, digest, Some(bytes)).await.ok()
        };
        match Patience::new(DEADLINE, client.progress()).wait(read).await {
            Some(Some(read)) => return Some(read),
            Some(None) => {}
            None => courier.peers.mark_silent(jobmanager),
        }
    }
    None
}

async fn read_range(
    from: &BlobClient,
    digest: FileDigest,
    range: Range<u64>,
    may_forward: bool,
) -> io::Result<Vec<u8>> {
    let wanted = range.end.saturating_sub(range.start);
    let content = if may_forward { from.get(digest, Some(range)) } else { from.get_from_here(digest, Some(range)) };
    blob_bytes::collect(content.await.map_err(io::Error::other)?, digest, Some(wanted)).await
}
