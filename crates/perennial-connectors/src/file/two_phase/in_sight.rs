//! Parts that everybody sees grow: what jobs without regular checkpoints write.
//!
//! A job that starts anew writes `part-{subtask}`, one that goes on from checkpoint n `part-{subtask}-{n}`. A savepoint of it, or
//! a checkpoint that somebody asks for, has the length of the part. Whoever goes on from there cuts the part to it, and begins another.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use perennial::{CheckpointId, Prepared, Reopened, UserError};

use super::{END, FileError, FileTransaction, Parts, WRITE_BYTES, now_ms};
use crate::file::part::Part;
use crate::format::Encode;

/// A part that is written in sight. The [`Parts`] of its subtask finish what an earlier job has left.
pub(super) struct PartInSight {
    subtasks: u32,
    part: Part,
    /// Once it is open.
    file: Option<Arc<File>>,
    bytes: u64,
    /// What is not written out. Empty between batches, so that a slow stream is seen too.
    lines: Vec<u8>,
}

impl PartInSight {
    pub(super) fn new(subtask: u32, subtasks: u32) -> Self {
        Self { subtasks, part: Part::in_sight(subtask), file: None, bytes: 0, lines: Vec::new() }
    }

    fn path(&self, parts: &Parts) -> PathBuf {
        parts.names().in_sight(parts.directory(), &self.part)
    }

    pub(super) fn open(
        &mut self,
        parts: &mut Parts,
        from: Option<Reopened<'_, FileTransaction>>,
    ) -> Result<(), UserError> {
        if let Some(restored) = from {
            self.part.checkpoint = restored.checkpoint.0;
            parts.open(Some(restored))?;
        } else {
            fs::create_dir_all(parts.directory()).map_err(FileError::io("create", parts.directory()))?;
        }
        self.begin(parts).map_err(FileError::for_task)
    }

    fn begin(&mut self, parts: &Parts) -> Result<(), FileError> {
        let path = self.path(parts);
        let file = if parts.owns(parts.subtask, self.part.checkpoint)? {
            // An earlier attempt of this subtask wrote it, and starts over.
            File::create(&path)
        } else {
            self.refuse_foreign_parts(parts)?;
            parts.mark_as_owned(self.part.checkpoint)?;
            File::create_new(&path)
        };
        let file = file.map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => FileError::Exists { path },
            _ => FileError::Io { action: "open", path, source },
        })?;
        self.file = Some(Arc::new(file));
        Ok(())
    }

    /// Refuses this subtask's part if it exists. Parts of an earlier job with more subtasks would look like this job's result, too.
    fn refuse_foreign_parts(&self, parts: &Parts) -> Result<(), FileError> {
        for entry in fs::read_dir(parts.directory()).map_err(FileError::io("list", parts.directory()))? {
            let entry = entry.map_err(FileError::io("list", parts.directory()))?;
            let found = entry.file_name().to_str().and_then(|name| parts.names().parse_in_sight(name));
            let Some((subtask, from)) = found.filter(|(_, from)| *from == self.part.checkpoint) else { continue };
            if subtask == parts.subtask || (subtask >= self.subtasks && !parts.owns(subtask, from)?) {
                return Err(FileError::Exists { path: entry.path() });
            }
        }
        Ok(())
    }

    fn write_out(&mut self, parts: &Parts) -> Result<(), FileError> {
        let Some(mut file) = self.file.as_deref() else { return Ok(()) };
        file.write_all(&self.lines).map_err(|error| FileError::io("write", &self.path(parts))(error))?;
        self.bytes += self.lines.len() as u64;
        self.lines.clear();
        Ok(())
    }

    pub(super) fn write<T>(&mut self, parts: &Parts, encode: &mut Encode<T>, batch: &[T]) -> Result<(), FileError> {
        for record in batch {
            encode(record, self.bytes == 0 && self.lines.is_empty(), &mut self.lines)?;
            if self.lines.len() >= WRITE_BYTES {
                self.write_out(parts)?;
            }
        }
        self.write_out(parts)
    }

    pub(super) fn prepare(
        &self,
        parts: &mut Parts,
        at: CheckpointId,
    ) -> Result<Option<Prepared<FileTransaction>>, UserError> {
        let Some(file) = self.file.as_ref().filter(|_| at != END) else { return Ok(None) };
        let mut transaction = parts.prepare_at(at.0, true, now_ms())?;
        transaction.going_on.push((self.part.clone(), self.bytes));
        parts.unsynced.part(file);
        Ok(Some(Prepared { transaction, durable: parts.durable() }))
    }
}

/// Cuts a part to the bytes that count. It may have been taken away by whoever reads the output.
pub(super) fn cut(path: &Path, bytes: u64) -> Result<(), FileError> {
    match OpenOptions::new().write(true).open(path) {
        Ok(file) => {
            file.set_len(bytes).and_then(|()| file.sync_all()).map_err(|error| FileError::io("cut", path)(error))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(FileError::io("open", path)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::TwoPhaseParts;
    use super::*;
    use crate::FileSink;
    use crate::resumable::ResumableSink;

    #[test]
    fn after_a_sync_that_failed_no_checkpoint_is_believed() {
        let directory = tempfile::tempdir().unwrap();
        let (out, away) = (directory.path().join("out"), directory.path().join("away"));
        let mut sink = TwoPhaseParts::<u64>::of(&FileSink::text(&out).build().unwrap(), 0, 0);
        sink.in_sight = Some(PartInSight::new(0, 1));
        sink.open(None).unwrap();
        let mut sync_after = |record| {
            sink.write(&mut vec![record]).unwrap();
            (sink.prepare(CheckpointId(record), false).unwrap().unwrap().durable)()
        };
        sync_after(1).unwrap();
        fs::rename(&out, &away).unwrap();
        sync_after(2).unwrap_err();
        fs::rename(&away, &out).unwrap();
        sync_after(3).unwrap_err();
    }
}
