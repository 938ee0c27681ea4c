//! The file and the buffer of a part in progress.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use flate2::Crc;

use crate::file::FileError;
use crate::file::buffer::{Buffer, BufferPool};
use crate::file::compression::Packer;
use crate::file::part::Part;
use crate::file::sync::{Appended, Unsynced, reopen};

/// A part that was begun and is not finished.
pub(super) struct Begun {
    /// Its sequence number in this attempt.
    pub(super) number: u64,
    pub(super) bucket: String,
    /// Its hidden file.
    pub(super) path: PathBuf,
    /// Set once it is in a checkpoint.
    pub(super) part: Option<Part>,
    /// Bytes in the file.
    bytes: u64,
    /// Whether the file has grown since the last checkpoint.
    has_grown: bool,
    /// Without a file descriptor: where the bytes begin that no sync has been asked for, and their checksum.
    unsynced: Option<(u64, Crc)>,
}

impl Begun {
    /// Assigns the new bytes of a pending part to this checkpoint.
    pub(super) fn add_to_checkpoint(&mut self, checkpoint: u64, unsynced: &Unsynced) {
        if std::mem::take(&mut self.has_grown)
            && let Some(part) = &mut self.part
        {
            part.newest = checkpoint;
            if let Some((start, crc)) = self.unsynced.take() {
                unsynced.closed_part(self.path.clone(), Appended { range: start..self.bytes, crc: crc.sum() });
            }
        }
    }
}

/// A part being written.
pub(super) struct OpenPart {
    pub(super) begun: Begun,
    /// `None` if it is reopened for each write.
    file: Option<Arc<File>>,
    pub(super) buffer: Buffer,
    pub(super) begun_ms: i64,
    pub(super) written_ms: i64,
}

impl OpenPart {
    pub(super) fn new(number: u64, bucket: &str, path: PathBuf, file: Option<Arc<File>>, now_ms: i64) -> Self {
        let bucket = bucket.to_owned();
        let begun = Begun { number, bucket, path, part: None, bytes: 0, has_grown: false, unsynced: None };
        Self { begun, file, buffer: Buffer::default(), begun_ms: now_ms, written_ms: now_ms }
    }

    pub(super) fn has_descriptor(&self) -> bool {
        self.file.is_some()
    }

    /// Bytes in the file and in the buffer.
    pub(super) fn size(&self) -> u64 {
        self.begun.bytes + self.buffer.len() as u64
    }

    /// Moves the buffer into the file.
    pub(super) fn write_out(&mut self, buffers: &mut BufferPool, packer: Option<&Packer>) -> Result<(), FileError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let written = buffers.take(&mut self.buffer).and_then(|records| self.append(records, packer));
        written.map_err(|error| FileError::io("write to", &self.begun.path)(error))
    }

    fn append(&mut self, records: Vec<u8>, packer: Option<&Packer>) -> io::Result<()> {
        let mut packed = Vec::new();
        let bytes = match packer {
            Some(packer) => packer.pack(&records, &mut packed).map(|()| &packed)?,
            None => &records,
        };
        match self.file.as_deref() {
            Some(mut file) => file.write_all(bytes)?,
            None => {
                reopen(&self.begun.path, self.begun.bytes)?.write_all(bytes)?;
                self.begun.unsynced.get_or_insert_with(|| (self.begun.bytes, Crc::new())).1.update(bytes);
            }
        }
        self.begun.bytes += bytes.len() as u64;
        self.begun.has_grown = true;
        // Unused capacity is outside the memory budget, so only the few parts with a descriptor keep theirs.
        if self.has_descriptor() {
            self.buffer = Buffer::reusing(records);
        }
        Ok(())
    }

    /// Hands the file descriptor, if there is one, to the next sync.
    pub(super) fn request_sync(&self, unsynced: &Unsynced) {
        if let Some(file) = self.file.as_ref().filter(|_| self.begun.has_grown) {
            unsynced.part(file);
        }
    }
}
