//! Files of the cluster's store, read and written as bytes in memory.

use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use perennial_types::FileDigest;
use tokio_stream::StreamExt;

use crate::artifact::{ArtifactBytes, CHUNK_BYTES_MAX, PutScope};
use crate::blob::{Blob, BlobContent, BlobGateway};

/// How long the store keeps what nothing in the log names yet. The entry that names it follows within seconds.
const KEEP: Duration = Duration::from_secs(3600);

/// The most memory that is reserved for a range before its bytes have arrived.
const RESERVED_BYTES_MAX: u64 = 16 << 20;

/// A file, or a range of it.
pub async fn read(from: &dyn BlobGateway, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
    let wanted = range.as_ref().map(|range| range.end.saturating_sub(range.start));
    collect(from.get(digest, range).await.map_err(io::Error::other)?, digest, wanted).await
}

/// The content of a file, or of a range with `wanted` bytes.
pub async fn collect(mut content: BlobContent, digest: FileDigest, wanted: Option<u64>) -> io::Result<Vec<u8>> {
    let mut read = Vec::with_capacity(wanted.map_or(0, |wanted| wanted.min(RESERVED_BYTES_MAX) as usize));
    while let Some(chunk) = content.bytes.next().await {
        read.extend_from_slice(&chunk?);
    }
    match wanted.unwrap_or(content.size) == read.len() as u64 {
        true => Ok(read),
        false => Err(io::Error::new(io::ErrorKind::UnexpectedEof, format!("file {digest} is incomplete"))),
    }
}

/// Has the store keep these bytes, whose digest this is.
pub async fn store(to: &dyn BlobGateway, digest: FileDigest, bytes: Vec<u8>) -> io::Result<()> {
    let blob = Blob { digest, bytes: bytes.len() as u64 };
    to.put(blob, KEEP, PutScope::Replicated, chunks(bytes)).await.map_err(io::Error::other)
}

/// Splits bytes into chunks that each fit into a message.
pub fn chunks(bytes: Vec<u8>) -> ArtifactBytes {
    let bytes = Bytes::from(bytes);
    let starts = (0..bytes.len()).step_by(CHUNK_BYTES_MAX);
    Box::pin(tokio_stream::iter(starts.map(move |at| Ok(bytes.slice(at..bytes.len().min(at + CHUNK_BYTES_MAX))))))
}
