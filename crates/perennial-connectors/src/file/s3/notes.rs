//! Notes about uploads that are not finished, in a hidden object beside the parts.
//!
//! They take room that no listing of objects shows, so the next attempt drops those that no checkpoint has. A server lists uploads, too, but not
//! every server does, and none says whose they are. An upload is noted before it has any bytes.

use std::io;
use std::sync::Arc;

use perennial::Record;
use perennial_storage::s3::{Bucket, Upload};

/// The number that stands for no checkpoint.
pub(super) const IN_NONE: u64 = u64::MAX;

/// An upload of one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct Note {
    pub(super) key: String,
    pub(super) id: String,
    /// The first checkpoint that has it.
    pub(super) checkpoint: u64,
}

/// What an attempt has noted.
pub(super) struct Notes {
    bucket: Arc<Bucket>,
    key: String,
    pub(super) uploads: Vec<Note>,
    is_written: bool,
}

impl Notes {
    /// The notes of one attempt in the directory of its sink.
    pub(super) fn new(bucket: Arc<Bucket>, directory: &str, subtask: u32, attempt: u32) -> Self {
        let key = format!("{directory}/{subtask}-{attempt}");
        Self { bucket, key, uploads: Vec::new(), is_written: false }
    }

    pub(super) fn write(&mut self) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.uploads.encode(&mut bytes);
        self.is_written = true;
        self.bucket.put(&self.key, bytes).wait()
    }

    /// Removes the notes when there is nothing in them.
    pub(super) fn close(&mut self) -> io::Result<()> {
        if self.is_written && self.uploads.is_empty() {
            self.bucket.remove(&self.key).wait()?;
            self.is_written = false;
        }
        Ok(())
    }
}

/// Drops what dead attempts of a subtask have left and the checkpoint does not have. Only those below this attempt are dead for sure.
pub(super) fn clean(
    bucket: &Arc<Bucket>,
    directory: &str,
    subtask: u32,
    attempt: u32,
    restored: Option<u64>,
) -> io::Result<()> {
    let is_dead = |key: &str| {
        let (of, number) = key.rsplit_once('/')?.1.split_once('-')?;
        Some(of.parse() == Ok(subtask) && number.parse::<u32>().ok()? < attempt)
    };
    for notes in bucket.list(&format!("{directory}/")).wait()? {
        if is_dead(&notes.key) != Some(true) {
            continue;
        }
        let (_, bytes) = bucket.read(&notes.key, notes.etag, 0..notes.bytes).wait()?;
        let noted = Vec::<Note>::decode(&mut &*bytes).map_err(io::Error::other)?;
        let left = noted.into_iter().filter(|note| restored.is_none_or(|restored| note.checkpoint > restored));
        let dropped: Vec<_> = left.map(|Note { key, id, .. }| bucket.abort(&Upload { key, id })).collect();
        // One that is gone cannot be dropped again, which servers answer with various errors.
        dropped.into_iter().for_each(|dropped| _ = dropped.wait());
        bucket.remove(&notes.key).wait()?;
    }
    Ok(())
}
