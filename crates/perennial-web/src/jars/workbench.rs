//! Where this JobManager keeps an artifact while it receives or plans it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::extract::Multipart;
use axum::http::StatusCode;
use perennial_client::ArtifactBytes;
use perennial_types::RequestId;
use perennial_types::config::options;
use tokio::io::AsyncWriteExt;
use tokio_stream::{Stream, StreamExt};

use crate::answer::Refusal;

/// Longest wait for the next bytes of an upload.
const CHUNK_DEADLINE: Duration = Duration::from_secs(30);

/// Longest name of a file: with the id in front of it, it fits into a path.
const NAME_BYTES_MAX: usize = 200;

/// A directory for artifacts that are being worked on. What a process that was killed has left there is removed.
#[derive(Debug)]
pub(super) struct Workbench {
    dir: PathBuf,
    bytes_max: u64,
}

/// An artifact as an executable file, as long as `bench` exists.
pub(super) struct Received {
    pub(super) path: PathBuf,
    pub(super) name: String,
    pub(super) bench: Bench,
}

/// A directory for one artifact, removed with the value.
pub(super) struct Bench(PathBuf);

impl Drop for Bench {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.0);
    }
}

impl Workbench {
    pub(super) fn new(dir: PathBuf, bytes_max: u64) -> Self {
        _ = std::fs::remove_dir_all(&dir);
        Self { dir, bytes_max }
    }

    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    pub(super) fn too_large(&self, size: u64) -> Refusal {
        let key = options::REST_MAX_CONTENT_LENGTH.key;
        let text = format!("{size} bytes are more than the limit of {} bytes. Try to raise [{key}]", self.bytes_max);
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    }

    /// Writes the one file of a form to the disk as it arrives.
    pub(super) async fn receive(&self, mut form: Multipart) -> Result<Received, Refusal> {
        let broken = |error: axum::extract::multipart::MultipartError| Refusal::new(error.status(), error.body_text());
        let mut received: Option<Received> = None;
        let mut files = 0;
        while let Some(field) = next(form.next_field()).await?.map_err(broken)? {
            let Some(name) = field.file_name().map(file_name).transpose()? else { continue };
            files += 1;
            if received.is_none() {
                let chunks = field.map(|chunk| chunk.map_err(|error| io::Error::other(error.body_text())));
                received = Some(self.write(&name, chunks).await?);
            }
        }
        match received {
            Some(received) if files == 1 => Ok(received),
            _ => Err(Refusal::bad_request(format!("Exactly 1 file must be sent, received {files}."))),
        }
    }

    /// Writes an artifact of the store to the disk.
    pub(super) async fn fetch(&self, name: &str, bytes: ArtifactBytes) -> Result<Received, Refusal> {
        self.write(name, bytes).await
    }

    async fn write<B: AsRef<[u8]>>(
        &self,
        name: &str,
        chunks: impl Stream<Item = io::Result<B>>,
    ) -> Result<Received, Refusal> {
        let dir = self.dir.join(RequestId::random().to_string());
        let full = |error: io::Error| {
            let text = format!("the artifact cannot be written to {}: {error}", self.dir.display());
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, text)
        };
        tokio::fs::create_dir_all(&dir).await.map_err(full)?;
        let (path, bench) = (dir.join(name), Bench(dir));
        let mut options = tokio::fs::OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(0o700).open(&path).await.map_err(full)?;
        let mut chunks = std::pin::pin!(chunks);
        let mut size = 0_u64;
        while let Some(chunk) = next(chunks.next()).await? {
            let chunk = chunk.map_err(|error| Refusal::bad_request(format!("the upload ended early: {error}")))?;
            size += chunk.as_ref().len() as u64;
            if size > self.bytes_max {
                return Err(self.too_large(size));
            }
            file.write_all(chunk.as_ref()).await.map_err(full)?;
        }
        file.flush().await.map_err(full)?;
        // Closed now, not when some thread gets to it: a file that is open for writing cannot be run.
        drop(file.into_std().await);
        Ok(Received { path, name: name.to_owned(), bench })
    }
}

async fn next<T>(part: impl Future<Output = T>) -> Result<T, Refusal> {
    tokio::time::timeout(CHUNK_DEADLINE, part).await.map_err(|_| {
        let text = format!("nothing was received for {} s", CHUNK_DEADLINE.as_secs());
        Refusal::new(StatusCode::REQUEST_TIMEOUT, text)
    })
}

/// The last part of what a client calls its file, which may be a path of its machine.
fn file_name(given: &str) -> Result<String, Refusal> {
    let name = Path::new(given).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(Refusal::bad_request(format!("`{}` is not a valid file name", given.escape_debug())));
    }
    Ok(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_a_file_is_taken() {
        for (given, name) in [("job.jar", "job.jar"), ("/tmp/a b.jar", "a b.jar"), ("../../etc/passwd", "passwd")] {
            assert_eq!(file_name(given).unwrap(), name);
        }
        for given in ["", "..", "/", "a\nb", "a\0", &"a".repeat(201)] {
            assert!(file_name(given).is_err(), "{given:?}");
        }
    }
}
