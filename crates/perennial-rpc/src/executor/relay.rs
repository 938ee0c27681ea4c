//! An executor reads ranges of the cluster's files through its TaskManager, over a Unix socket on which the TaskManager listens.
//!
//! ```text
//! question   SHA-256 of the file, u64 first byte, u64 end; little endian
//! answer     one byte 0 and the bytes of the range, or one byte 1 and the reason as text
//!
//! batch      SHA-256 of the file, u64::MAX - 1, u64 number of ranges; then u64 first byte and u64 end of each
//! answer     as for a question, with the ranges concatenated. A release without batches closes the connection
//!
//! upload     u64 length of the file, u64 its CRC-32, u64 lease in ms, u64 0, u64::MAX, u64 length of its path; then the path
//! answer     one byte 0 and the file's SHA-256, or one byte 1 and the reason, or one byte 2 if too many uploads are in progress
//! ```
//! Each question has a connection of its own, so a TaskManager that restarts has nothing to remember.

use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use perennial_types::FileDigest;

/// The most bytes that one question or batch asks for.
pub const RANGE_BYTES_MAX: u64 = 1 << 20;

/// First byte of an answer that has the range.
pub const GIVEN: u8 = 0;

/// First byte of an answer that has a reason.
pub const REFUSED: u8 = 1;

/// The answer to an upload that has to be requested again.
pub const BUSY: u8 = 2;

/// Stands for the first byte of a range in the request for an upload.
const UPLOAD_MARK: u64 = u64::MAX;

/// The same for a batch.
const BATCH_MARK: u64 = u64::MAX - 1;

/// The most ranges of one batch. A JobManager reads them in sequence, and has to meet the relay's deadline with a slow disk too.
const BATCH_RANGES_MAX: u64 = 128;

/// Linux's `PATH_MAX`.
const PATH_BYTES_MAX: u64 = 4096;

/// How often a waiting upload checks whether it is cancelled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A run that is to be uploaded before a checkpoint names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    /// Where its file is.
    pub path: PathBuf,
    /// Its length.
    pub bytes: u64,
    /// Its CRC-32, as its writer computed it.
    pub crc: u32,
    /// How long the store keeps it if no checkpoint names it.
    pub lease: Duration,
}

impl Upload {
    /// The upload that a question begins, without its path, and the length of that path. `None` for any other question.
    pub fn decode(question: &Question) -> Option<(Self, usize)> {
        let words: [[u8; 8]; 6] = question.as_chunks().0.try_into().ok()?;
        let [bytes, crc, lease_ms, 0, UPLOAD_MARK, path_bytes @ ..=PATH_BYTES_MAX] = words.map(u64::from_le_bytes)
        else {
            return None;
        };
        let (crc, lease) = (crc.try_into().ok()?, Duration::from_millis(lease_ms));
        Some((Self { path: PathBuf::new(), bytes, crc, lease }, path_bytes as usize))
    }

    /// Requests it once, and returns the file's digest. Fails with `ResourceBusy` if it has to be requested again. Blocks.
    ///
    /// Once `is_cancelled` is set, the connection is closed, which aborts the upload.
    pub fn request(&self, socket: &Path, timeout: Duration, is_cancelled: &AtomicBool) -> io::Result<FileDigest> {
        let path = self.path.as_os_str().as_bytes();
        let lease_ms = u64::try_from(self.lease.as_millis()).unwrap_or(u64::MAX);
        let words = [self.bytes, self.crc.into(), lease_ms, 0, UPLOAD_MARK, path.len() as u64].map(u64::to_le_bytes);
        let mut stream = send(socket, &[words.as_flattened(), path].concat(), CANCEL_POLL_INTERVAL)?;
        let deadline = Instant::now() + timeout;
        let kind = loop {
            match read_kind(&mut stream) {
                Err(_) if is_cancelled.load(Ordering::Relaxed) => return Err(io::ErrorKind::Interrupted.into()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < deadline => {}
                kind => break kind?,
            }
        };
        stream.set_read_timeout(Some(timeout))?;
        let digest = read_answer(stream, kind, size_of::<FileDigest>() as u64)?;
        Ok(FileDigest::from_bytes(digest.try_into().map_err(|_| io::ErrorKind::InvalidData)?))
    }
}

/// What is asked for, as it is sent.
pub type Question = [u8; 48];

/// The file and the range of a question. `None` for a range that is too long.
pub fn decode(question: &Question) -> Option<(FileDigest, Range<u64>)> {
    let (digest, range) = question.split_first_chunk()?;
    let &[start, end] = range.as_chunks().0 else { return None };
    let range = u64::from_le_bytes(start)..u64::from_le_bytes(end);
    (range.end.checked_sub(range.start)? <= RANGE_BYTES_MAX).then_some((FileDigest::from_bytes(*digest), range))
}

/// Asks once, and waits for each part of the answer for so long. Blocks.
pub fn ask(socket: &Path, digest: FileDigest, range: Range<u64>, patience: Duration) -> io::Result<Vec<u8>> {
    let question = [&digest.as_bytes()[..], &range.start.to_le_bytes(), &range.end.to_le_bytes()].concat();
    let mut stream = send(socket, &question, patience)?;
    let kind = read_kind(&mut stream)?;
    read_answer(stream, kind, range.end.saturating_sub(range.start))
}

/// The file of a batch, and the length of the ranges that follow the question. `None` for any other question.
pub fn decode_batch(question: &Question) -> Option<(FileDigest, usize)> {
    let (digest, rest) = question.split_first_chunk()?;
    let words: [[u8; 8]; 2] = rest.as_chunks().0.try_into().ok()?;
    let [BATCH_MARK, count @ 1..=BATCH_RANGES_MAX] = words.map(u64::from_le_bytes) else { return None };
    Some((FileDigest::from_bytes(*digest), count as usize * size_of::<Range<u64>>()))
}

/// The ranges of a batch, and their bytes. `None` if these are too many.
pub fn decode_ranges(encoded: &[u8]) -> Option<(Vec<Range<u64>>, u64)> {
    let pairs = encoded.as_chunks().0.as_chunks().0.iter();
    let ranges: Vec<_> = pairs.map(|[start, end]| u64::from_le_bytes(*start)..u64::from_le_bytes(*end)).collect();
    batch_bytes(&ranges).map(|bytes| (ranges, bytes))
}

/// The bytes of these ranges. `None` if they do not fit into one batch.
pub fn batch_bytes(ranges: &[Range<u64>]) -> Option<u64> {
    let bytes = ranges.iter().try_fold(0u64, |sum, range| sum.checked_add(range.end.checked_sub(range.start)?))?;
    (bytes <= RANGE_BYTES_MAX && ranges.len() as u64 <= BATCH_RANGES_MAX).then_some(bytes)
}

/// Asks once for as many leading ranges as fit into a batch, and returns the bytes of each, or none after a refusal. Blocks.
pub fn ask_batch(
    socket: &Path,
    digest: FileDigest,
    ranges: &mut dyn Iterator<Item = Range<u64>>,
    timeout: Duration,
) -> io::Result<Vec<Vec<u8>>> {
    let (mut words, mut lengths, mut bytes) = (Vec::new(), Vec::new(), 0);
    for Range { start, end } in ranges.take(BATCH_RANGES_MAX as usize) {
        let length = end.saturating_sub(start);
        if length > RANGE_BYTES_MAX - bytes {
            break;
        }
        words.extend([start, end].map(u64::to_le_bytes));
        lengths.push(length as usize);
        bytes += length;
    }
    if lengths.is_empty() {
        return Ok(Vec::new());
    }
    let head = [BATCH_MARK, lengths.len() as u64].map(u64::to_le_bytes);
    let mut stream = send(socket, &[digest.as_bytes(), head.as_flattened(), words.as_flattened()].concat(), timeout)?;
    let kind = read_kind(&mut stream)?;
    if kind != GIVEN {
        return Ok(Vec::new());
    }
    let read = |length| {
        let mut range = vec![0; length];
        stream.read_exact(&mut range).map(|()| range)
    };
    lengths.into_iter().map(read).collect()
}

fn send(socket: &Path, request: &[u8], read_timeout: Duration) -> io::Result<UnixStream> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(read_timeout))?;
    stream.write_all(request)?;
    Ok(stream)
}

/// Reads the first byte of an answer.
fn read_kind(stream: &mut UnixStream) -> io::Result<u8> {
    let mut kind = [0];
    stream.read_exact(&mut kind)?;
    Ok(u8::from_le_bytes(kind))
}

/// Reads the rest of an answer, and returns its `wanted` bytes.
fn read_answer(stream: UnixStream, kind: u8, wanted: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(wanted.min(RANGE_BYTES_MAX) as usize);
    stream.take(RANGE_BYTES_MAX).read_to_end(&mut bytes)?;
    match kind {
        GIVEN if bytes.len() as u64 == wanted => Ok(bytes),
        GIVEN => Err(io::ErrorKind::UnexpectedEof.into()),
        BUSY => Err(io::ErrorKind::ResourceBusy.into()),
        _ => Err(io::Error::other(String::from_utf8_lossy(&bytes))),
    }
}
