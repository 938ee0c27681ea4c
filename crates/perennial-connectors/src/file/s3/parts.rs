//! The parts of one subtask on their way to S3: all that does not depend on the type of its records.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use perennial_storage::s3::{Bucket, Pending, Upload};

use super::notes::{IN_NONE, Note, Notes};
use crate::file::FileError;
use crate::file::buffer::{Buffer, BufferPool};
use crate::file::compression::Packer;
use crate::file::part::Part as PartName;
use crate::file::rolling::ExpiryCheck;
use crate::file::sink::Place;

/// Size of the pieces in which a part is sent. S3 takes no smaller ones, but for the last, and 10,000 of them: parts of up to 50 GB.
const PIECE_BYTES: usize = 5 << 20;
const PIECES_MAX: usize = 10_000;

/// Bytes of parts that have ended and wait for others, so that they are noted and sent together.
const ENDED_BYTES_MAX: usize = 32 << 20;

/// Bytes being uploaded above which the sink waits for the server.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;

/// A part that is written.
struct Part {
    key: String,
    /// What is not packed yet.
    lines: Buffer,
    /// What is to be sent.
    piece: Buffer,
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
    fn pack(&mut self, buffers: &mut BufferPool, packer: Option<&Packer>) -> io::Result<()> {
        let Some(packer) = packer.filter(|_| !self.lines.is_empty()) else { return Ok(()) };
        let lines = buffers.take(&mut self.lines)?;
        buffers.append(&mut self.piece, |piece| packer.pack(&lines, piece))
    }

    fn bytes(&self) -> u64 {
        self.sent_bytes + (self.piece.len() + self.lines.len()) as u64
    }

    /// Whether there is something to send: a full piece, or the last.
    fn is_ready(&self) -> bool {
        self.piece.len() >= PIECE_BYTES || self.has_ended && !self.piece.is_empty()
    }

    /// Sends what is ready, each piece once the one before it has arrived. All but the last are of one size, as some servers want it.
    fn send(&mut self, buffers: &mut BufferPool, to: &Arc<Bucket>) -> io::Result<()> {
        let Some(upload) = self.upload.clone() else { return Ok(()) };
        for piece in buffers.take(&mut self.piece)?.chunks(PIECE_BYTES) {
            if piece.len() == PIECE_BYTES || self.has_ended {
                self.arrive()?;
                self.sent_bytes += piece.len() as u64;
                self.on_its_way = Some(to.send(&upload, self.sent.len(), piece.to_vec()));
            } else {
                buffers.append(&mut self.piece, |rest| rest.extend_from_slice(piece));
            }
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
    open: BTreeMap<String, Part>,
    /// Parts that have ended and wait for the next checkpoint.
    ended: Vec<Part>,
    /// Their bytes that are not sent.
    ended_bytes: usize,
    /// Bytes sent since the sink last waited for all uploads.
    in_flight_bytes: usize,
    buffers: BufferPool,
    expiry: ExpiryCheck,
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
        Self {
            place,
            to,
            subtask,
            notes,
            since,
            first_counter,
            open: BTreeMap::new(),
            ended: Vec::new(),
            ended_bytes: 0,
            in_flight_bytes: 0,
            buffers: BufferPool::new(std::env::temp_dir()),
            expiry: ExpiryCheck::default(),
        }
    }

    /// Ends those parts that the policy says have come to their end.
    pub(super) fn end_what_is_over(&mut self, now_ms: i64) -> Result<(), FileError> {
        if !self.expiry.is_due(self.open.len(), now_ms) {
            return Ok(());
        }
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
        let part = match self.open.get_mut(bucket) {
            Some(part) => part,
            None => {
                let part = self.begin(bucket, now_ms)?;
                self.open.entry(bucket.to_owned()).or_insert(part)
            }
        };
        let packer = self.place.packer.as_ref();
        let is_first = part.bytes() == 0;
        let buffer = if packer.is_some() { &mut part.lines } else { &mut part.piece };
        self.buffers.append(buffer, |bytes| encode(is_first, bytes))?;
        part.written_ms = now_ms;
        if packer.is_some_and(|packer| part.lines.len() >= packer.piece_bytes()) {
            part.pack(&mut self.buffers, packer).map_err(FileError::S3)?;
        }
        if self.place.policy.is_full(part.bytes()) || part.sent.len() + 2 >= PIECES_MAX {
            self.open.remove(bucket).map_or(Ok(()), |part| self.end(part))
        } else if part.is_ready() {
            self.send(IN_NONE).map_err(FileError::S3)
        } else if self.buffers.is_full() {
            self.free_memory()
        } else {
            Ok(())
        }
    }

    fn free_memory(&mut self) -> Result<(), FileError> {
        if self.ended_bytes > 0 {
            return self.send(IN_NONE).map_err(FileError::S3);
        }
        let buffers = self.open.values_mut().flat_map(|part| [&mut part.lines, &mut part.piece]);
        if self.buffers.try_spill(buffers) { Ok(()) } else { self.end_if(|_| true) }
    }

    fn begin(&mut self, bucket: &str, now_ms: i64) -> Result<Part, FileError> {
        let (checkpoint, counter) = self.since;
        self.since.1 += 1;
        let name =
            PartName { subtask: self.subtask, attempt: 0, checkpoint, counter, bucket: bucket.to_owned(), newest: 0 };
        let path = self.place.names.finished(&self.place.directory, &name);
        let key = super::address(&path)?.key.to_owned();
        Ok(Part {
            key,
            lines: Buffer::default(),
            piece: Buffer::default(),
            upload: None,
            sent: Vec::new(),
            on_its_way: None,
            sent_bytes: 0,
            begun_ms: now_ms,
            written_ms: now_ms,
            has_ended: false,
        })
    }

    fn end(&mut self, mut part: Part) -> Result<(), FileError> {
        part.pack(&mut self.buffers, self.place.packer.as_ref()).map_err(FileError::S3)?;
        part.has_ended = true;
        self.ended_bytes += part.piece.len();
        self.ended.push(part);
        if self.ended_bytes > ENDED_BYTES_MAX { self.send(IN_NONE).map_err(FileError::S3) } else { Ok(()) }
    }

    fn end_if(&mut self, ends: impl Fn(&Part) -> bool) -> Result<(), FileError> {
        let ended: Vec<_> = self.open.extract_if(.., |_, part| ends(part)).collect();
        ended.into_iter().try_for_each(|(_, part)| self.end(part))
    }

    /// Sends what has ended, and pieces that are full. What begins with it is noted first, and `checkpoint` has all that has ended.
    fn send(&mut self, checkpoint: u64) -> io::Result<()> {
        let Self { to, open, ended, notes, buffers, .. } = self;
        if self.in_flight_bytes > IN_FLIGHT_BYTES_MAX {
            open.values_mut().chain(&mut *ended).try_for_each(Part::arrive)?;
            self.in_flight_bytes = 0;
        }
        let mut ready: Vec<&mut Part> = open.values_mut().chain(ended).filter(|part| part.is_ready()).collect();
        self.in_flight_bytes += ready.iter().map(|part| part.piece.len()).sum::<usize>();
        self.ended_bytes = 0;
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
        ready.into_iter().try_for_each(|part| part.send(buffers, to))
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
