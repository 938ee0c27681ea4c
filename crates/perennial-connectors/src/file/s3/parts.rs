//! The parts of one subtask on their way to S3: all that does not depend on the type of its records.

use std::io;
use std::sync::Arc;

use perennial_state::s3::{Bucket, Pending, Upload};

use super::notes::{IN_NONE, Note, Notes};
use crate::file::compression::Packer;
use crate::file::part::Part as PartName;
use crate::file::sink::Place;
use crate::file::two_phase::OPEN_MAX;
use crate::file::{FileError, WRITE_BYTES, bucket};

/// Size of the pieces in which a part is sent. S3 takes no smaller ones, but for the last, and 10,000 of them: parts of up to 50 GB.
const PIECE_BYTES: usize = 5 << 20;
const PIECES_MAX: usize = 10_000;

/// Bytes of parts that have ended and wait for others, so that they are noted and sent together.
const ENDED_BYTES_MAX: usize = 32 << 20;

/// A part that is written.
struct Part {
    bucket: String,
    key: String,
    /// What is not packed yet.
    lines: Vec<u8>,
    /// What is to be sent.
    piece: Vec<u8>,
    upload: Option<Upload>,
    /// Names of the pieces that the server has, and the one that is on its way.
    sent: Vec<String>,
    on_its_way: Option<Pending<String>>,
    sent_bytes: u64,
    begun_ms: i64,
    written_ms: i64,
    has_ended: bool,
}

impl Part {
    fn pack(&mut self, packer: Option<&Packer>) -> io::Result<()> {
        match packer {
            Some(packer) if !self.lines.is_empty() => packer.pack(&self.lines, &mut self.piece)?,
            _ => self.piece.extend_from_slice(&self.lines),
        }
        self.lines.clear();
        Ok(())
    }

    fn bytes(&self) -> u64 {
        self.sent_bytes + (self.piece.len() + self.lines.len()) as u64
    }

    /// Whether there is something to send: a full piece, or the last.
    fn is_ready(&self) -> bool {
        self.piece.len() >= PIECE_BYTES || self.has_ended && !self.piece.is_empty()
    }

    /// Sends what is ready, each piece once the one before it has arrived. All but the last are of one size, as some servers want it.
    fn send(&mut self, to: &Arc<Bucket>) -> io::Result<()> {
        while self.is_ready() {
            self.arrive()?;
            let Some(upload) = &self.upload else { return Ok(()) };
            let rest = self.piece.split_off(self.piece.len().min(PIECE_BYTES));
            let piece = std::mem::replace(&mut self.piece, rest);
            self.sent_bytes += piece.len() as u64;
            self.on_its_way = Some(to.send(upload, self.sent.len(), piece));
        }
        Ok(())
    }

    fn arrive(&mut self) -> io::Result<()> {
        if let Some(piece) = self.on_its_way.take() {
            self.sent.push(piece.wait()?);
        }
        Ok(())
    }
}

/// An upload with the names of its pieces.
pub(super) type Sent = (Upload, Vec<String>);

/// The parts of one subtask.
pub(super) struct Parts {
    place: Place,
    to: Arc<Bucket>,
    subtask: u32,
    pub(super) notes: Notes,
    /// The newest checkpoint, and how many parts were begun since.
    since: (u64, u32),
    /// What that begins with: somebody else's parts may have the lower numbers.
    first_counter: u32,
    /// Parts that are written to, one per bucket.
    open: Vec<Part>,
    /// Parts that have ended and wait for the next checkpoint.
    ended: Vec<Part>,
}

impl Parts {
    pub(super) fn new(
        place: Place,
        to: Arc<Bucket>,
        subtask: u32,
        notes: Notes,
        restored: u64,
        first_counter: u32,
    ) -> Self {
        let since = (restored, first_counter);
        Self { place, to, subtask, notes, since, first_counter, open: Vec::new(), ended: Vec::new() }
    }

    /// Ends those parts that the policy says have come to their end.
    pub(super) fn end_what_is_over(&mut self, now_ms: i64) -> Result<(), FileError> {
        let policy = self.place.policy;
        self.end_if(|part| policy.is_over(now_ms, part.begun_ms, part.written_ms))
    }

    /// Writes a line: `encode` appends it, and is told whether it is the first of its part.
    pub(super) fn write(
        &mut self,
        bucket: &str,
        now_ms: i64,
        encode: impl FnOnce(bool, &mut Vec<u8>) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        let at = match self.open.iter().position(|part| part.bucket == bucket) {
            Some(at) => at,
            None => self.begin(bucket, now_ms)?,
        };
        let Some(part) = self.open.get_mut(at) else { return Ok(()) };
        encode(part.bytes() == 0, &mut part.lines)?;
        part.written_ms = now_ms;
        if part.lines.len() >= self.place.packer.as_ref().map_or(WRITE_BYTES, Packer::piece_bytes) {
            part.pack(self.place.packer.as_ref()).map_err(FileError::S3)?;
        }
        if self.place.policy.is_full(part.bytes()) || part.sent.len() + 2 >= PIECES_MAX {
            self.end(at)
        } else if part.piece.len() >= PIECE_BYTES {
            self.send(IN_NONE).map_err(FileError::S3)
        } else {
            Ok(())
        }
    }

    fn begin(&mut self, bucket: &str, now_ms: i64) -> Result<usize, FileError> {
        bucket::refuse(bucket).map_err(|problem| FileError::Bucket { problem })?;
        if self.open.len() >= OPEN_MAX
            && let Some((quiet, _)) = self.open.iter().enumerate().min_by_key(|(_, part)| part.written_ms)
        {
            self.end(quiet)?;
        }
        let (checkpoint, counter) = self.since;
        self.since.1 += 1;
        let name =
            PartName { subtask: self.subtask, attempt: 0, checkpoint, counter, bucket: bucket.to_owned(), newest: 0 };
        let path = self.place.names.finished(&self.place.directory, &name);
        let key = super::address(&path)?.key.to_owned();
        self.open.push(Part {
            bucket: name.bucket,
            key,
            lines: Vec::new(),
            piece: Vec::new(),
            upload: None,
            sent: Vec::new(),
            on_its_way: None,
            sent_bytes: 0,
            begun_ms: now_ms,
            written_ms: now_ms,
            has_ended: false,
        });
        Ok(self.open.len() - 1)
    }

    fn end(&mut self, at: usize) -> Result<(), FileError> {
        let mut part = self.open.remove(at);
        part.pack(self.place.packer.as_ref()).map_err(FileError::S3)?;
        part.has_ended = true;
        self.ended.push(part);
        let waiting: usize = self.ended.iter().map(|part| part.piece.len()).sum();
        if waiting > ENDED_BYTES_MAX { self.send(IN_NONE).map_err(FileError::S3) } else { Ok(()) }
    }

    fn end_if(&mut self, ends: impl Fn(&Part) -> bool) -> Result<(), FileError> {
        while let Some(at) = self.open.iter().position(&ends) {
            self.end(at)?;
        }
        Ok(())
    }

    /// Sends what has ended, and pieces that are full. What begins with it is noted first, and `checkpoint` has all that has ended.
    fn send(&mut self, checkpoint: u64) -> io::Result<()> {
        let Self { to, open, ended, notes, .. } = self;
        // No more than these are in memory.
        ended.iter_mut().try_for_each(Part::arrive)?;
        let mut ready: Vec<&mut Part> = open.iter_mut().chain(ended).filter(|part| part.is_ready()).collect();
        let begun: Vec<_> = ready.iter().map(|part| part.upload.is_none().then(|| to.begin(&part.key))).collect();
        let mut has_news = checkpoint != IN_NONE;
        for (part, upload) in ready.iter_mut().zip(begun) {
            let Some(upload) = upload else { continue };
            let upload = upload.wait()?;
            notes.uploads.push(Note { key: upload.key.clone(), id: upload.id.clone(), checkpoint: IN_NONE });
            part.upload = Some(upload);
            has_news = true;
        }
        if has_news {
            // When a checkpoint is taken nothing is open.
            notes.uploads.iter_mut().for_each(|note| note.checkpoint = note.checkpoint.min(checkpoint));
            notes.write()?;
        }
        ready.into_iter().try_for_each(|part| part.send(to))
    }

    /// Ends all parts and waits until the server has them.
    pub(super) fn prepare(&mut self, checkpoint: u64) -> Result<Vec<Sent>, FileError> {
        self.end_if(|_| true)?;
        if checkpoint > self.since.0 {
            self.since = (checkpoint, self.first_counter);
        }
        if self.ended.is_empty() {
            return Ok(Vec::new());
        }
        self.send(checkpoint).map_err(FileError::S3)?;
        let sent = std::mem::take(&mut self.ended).into_iter().map(|mut part| {
            part.arrive()?;
            Ok((part.upload, part.sent))
        });
        let sent: io::Result<Vec<_>> = sent.collect();
        Ok(sent.map_err(FileError::S3)?.into_iter().filter_map(|(upload, sent)| Some((upload?, sent))).collect())
    }
}
