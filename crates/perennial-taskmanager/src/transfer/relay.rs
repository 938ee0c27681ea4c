//! Serves executors ranges of the store's files, so that a task starts before its runs are on this machine. Also uploads the runs that
//! they compact, so that no checkpoint waits for those.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use perennial_base::{Sha256, boxed, next_output, spawn_blocking};
use perennial_rpc::blob::Blob;
use perennial_rpc::executor::relay::{BUSY, GIVEN, Question, REFUSED, Upload, decode, decode_batch, decode_ranges};
use perennial_types::FileDigest;
use perennial_types::frozen_text::IS_DAMAGED;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::StreamExt;

use super::{DownloadError, Transfer, disk};

/// Requests that are answered at a time. Each holds its range in memory.
const REQUESTS_MAX: usize = 32;

/// Concurrent uploads of compacted runs. They take no permit from the transfers that a checkpoint waits for.
const UPLOADS_MAX: usize = 8;

/// Time for an executor to send its request, and to take the answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Time before the next try to accept, after the process has run out of file descriptors.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Listens for executors. Deletes its socket when it is dropped.
pub(crate) struct Relay {
    listener: UnixListener,
    socket: PathBuf,
}

impl Relay {
    /// Replaces the socket of an earlier process.
    pub(crate) fn bind(socket: PathBuf) -> io::Result<Self> {
        _ = fs::remove_file(&socket);
        let relay = Self { listener: UnixListener::bind(&socket)?, socket };
        fs::set_permissions(&relay.socket, fs::Permissions::from_mode(0o600))?;
        Ok(relay)
    }

    /// Answers until it is dropped.
    pub(crate) async fn serve(self, transfer: Arc<Transfer>) {
        let uploads = Arc::new(Semaphore::new(UPLOADS_MAX));
        let mut answering = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = next_output(&mut answering) => {}
                accepted = self.listener.accept(), if answering.len() < REQUESTS_MAX => match accepted {
                    Ok((stream, _)) => _ = answering.spawn(boxed(answer(stream, transfer.clone(), uploads.clone()))),
                    Err(_) => tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await,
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
async fn answer(mut stream: UnixStream, transfer: Arc<Transfer>, uploads: Arc<Semaphore>) -> Option<()> {
    let request = Question::try_from(receive(&mut stream, size_of::<Question>()).await?).ok()?;
    let result = if let Some((digest, encoded_bytes)) = decode_batch(&request) {
        let (ranges, _) = decode_ranges(&receive(&mut stream, encoded_bytes).await?)?;
        transfer.client.read_ranges(digest, &ranges).await.map_err(io::Error::other)
    } else if let Some((upload, path_bytes)) = Upload::decode(&request) {
        let path = OsString::from_vec(receive(&mut stream, path_bytes).await?).into();
        let Ok(_permit) = uploads.try_acquire() else { return reply(stream, BUSY, &[]).await };
        tokio::select! {
            uploaded = upload_run(&transfer, Upload { path, ..upload }) => uploaded.map(|run| run.as_bytes().to_vec()),
            // The executor has ended, or has stopped waiting.
            _ = stream.read_u8() => return None,
        }
    } else {
        let (digest, range) = decode(&request)?;
        let read = match transfer.cache.read_index(digest, range.clone()).await {
            Some(bytes) => Ok(bytes),
            None => transfer.client.read_range(digest, range).await,
        };
        read.map_err(|error| io::Error::other(DownloadError::new(digest, error)))
    };
    match result {
        Ok(bytes) => reply(stream, GIVEN, &bytes).await,
        Err(error) => reply(stream, REFUSED, error.to_string().as_bytes()).await,
    }
}

async fn receive(stream: &mut UnixStream, bytes: usize) -> Option<Vec<u8>> {
    let mut received = vec![0; bytes];
    timeout(TIMEOUT, stream.read_exact(&mut received)).await.ok()?.ok()?;
    Some(received)
}

async fn reply(mut stream: UnixStream, kind: u8, bytes: &[u8]) -> Option<()> {
    timeout(TIMEOUT, async { stream.write_u8(kind).await.and(stream.write_all(bytes).await) }).await.ok()?.ok()
}

async fn upload_run(transfer: &Transfer, run: Upload) -> io::Result<FileDigest> {
    let read = || async { Ok(transfer.pause.apply(disk::read_chunks(&run.path).await?)) };
    // Unlike one blocking call, hashing by chunks pauses with the other transfers, and ends when it is dropped.
    let mut chunks = read().await?;
    let mut sha = Sha256::new();
    let mut crc = crc32fast::Hasher::new();
    let mut bytes = 0;
    while let Some(chunk) = chunks.next().await.transpose()? {
        bytes += chunk.len() as u64;
        let hashing = spawn_blocking(move || {
            sha.update(&chunk);
            crc.update(&chunk);
            (sha, crc)
        });
        (sha, crc) = hashing.await?;
    }
    if bytes != run.bytes || crc.finalize() != run.crc {
        let path = run.path.display();
        return Err(io::Error::other(format!("sorted state file {path} {IS_DAMAGED}: its checksum is wrong")));
    }
    let digest = FileDigest::from_bytes(sha.finalize());
    let put = transfer.client.put(Blob { digest, bytes }, run.lease, read).await;
    put.map_err(|error| io::Error::other(format!("cannot upload a compacted state file to any JobManager: {error}")))?;
    Ok(digest)
}
