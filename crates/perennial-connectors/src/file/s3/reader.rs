//! Reads an object while the next pieces of it are on their way.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use perennial_storage::s3::{Bucket, Object, Pending, S3Settings};

use super::address;
use crate::file::FileError;

/// The first piece, in which a file shows what it is. Many files are no larger.
const HEAD_BYTES: u64 = 64 << 10;

/// Other pieces, and how many of them are asked for at a time: enough to keep the line busy, in 8 MiB of memory.
const PIECE_BYTES: u64 = 2 << 20;
const PIECES_MAX: usize = 4;

/// An open object. All its bytes are of one version of it.
pub(in crate::file) struct Reader {
    bucket: Arc<Bucket>,
    object: Object,
    /// The piece that came last, and where it begins.
    piece: (u64, Bytes),
    /// Where reading goes on.
    at: u64,
    /// The pieces behind it, and where they end.
    coming: VecDeque<Pending<(Object, Bytes)>>,
    asked: u64,
    /// How many may be on their way: few until it shows that the file is read in order.
    ahead: usize,
}

impl Reader {
    pub(in crate::file) fn open(settings: Option<&S3Settings>, path: &Path) -> Result<Self, FileError> {
        let address = address(path)?;
        let bucket = address.open(settings)?;
        let (object, head) = bucket.read(address.key, None, 0..HEAD_BYTES).wait().map_err(FileError::S3)?;
        let asked = head.len() as u64;
        Ok(Self { bucket, object, piece: (0, head), at: 0, coming: VecDeque::new(), asked, ahead: 1 })
    }

    pub(in crate::file) fn object(&self) -> &Object {
        &self.object
    }

    /// Asks for as many pieces as may be on their way.
    fn ask(&mut self) {
        while self.coming.len() < self.ahead && self.asked < self.object.bytes {
            let end = self.object.bytes.min(self.asked + PIECE_BYTES);
            let etag = self.object.etag.clone();
            self.coming.push_back(self.bucket.read(&self.object.key, etag, self.asked..end));
            self.asked = end;
        }
    }

    /// What the last piece has from here on.
    fn rest(&self) -> &[u8] {
        let (start, piece) = &self.piece;
        let read = self.at.checked_sub(*start).and_then(|read| usize::try_from(read).ok());
        read.and_then(|read| piece.get(read..)).unwrap_or_default()
    }
}

impl Read for Reader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.rest().is_empty() {
            self.ask();
            let Some(next) = self.coming.pop_front() else { return Ok(0) };
            self.piece = (self.at, next.wait()?.1);
            self.ahead = PIECES_MAX.min(self.ahead + 1);
        }
        let count = self.rest().read(out)?;
        self.at += count as u64;
        Ok(count)
    }
}

impl Seek for Reader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let (from, by) = match to {
            SeekFrom::Start(at) => (at, 0),
            SeekFrom::End(by) => (self.object.bytes, by),
            SeekFrom::Current(by) => (self.at, by),
        };
        self.at = from.checked_add_signed(by).ok_or(ErrorKind::InvalidInput)?;
        if self.rest().is_empty() && self.piece.0 + self.piece.1.len() as u64 != self.at {
            self.coming.clear();
            (self.asked, self.ahead) = (self.at, 1);
        }
        Ok(self.at)
    }
}
