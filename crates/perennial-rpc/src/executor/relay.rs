//! An executor reads ranges of the cluster's files through its TaskManager, over a Unix socket on which the TaskManager listens.
//!
//! ```text
//! question   SHA-256 of the file, u64 first byte, u64 end; little endian
//! answer     one byte 0 and the bytes of the range, or one byte 1 and the reason as text
//! ```
//! Each question has a connection of its own, so a TaskManager that restarts has nothing to remember.

use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use perennial_types::FileDigest;

/// The longest range of one question.
pub const RANGE_BYTES_MAX: u64 = 1 << 20;

/// First byte of an answer that has the range.
pub const GIVEN: u8 = 0;

/// First byte of an answer that has a reason.
pub const REFUSED: u8 = 1;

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
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(patience))?;
    stream.write_all(&[&digest.as_bytes()[..], &range.start.to_le_bytes(), &range.end.to_le_bytes()].concat())?;
    let (wanted, mut kind) = (range.end.saturating_sub(range.start), [0]);
    stream.read_exact(&mut kind)?;
    let mut bytes = Vec::with_capacity(wanted.min(RANGE_BYTES_MAX) as usize);
    stream.take(RANGE_BYTES_MAX).read_to_end(&mut bytes)?;
    match kind {
        [GIVEN] if bytes.len() as u64 == wanted => Ok(bytes),
        [GIVEN] => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Err(io::Error::other(String::from_utf8_lossy(&bytes))),
    }
}
