//! Parts that everybody sees grow: what jobs without regular checkpoints write.
//!
//! A job that starts anew writes `part-{subtask}`, one that goes on from checkpoint n `part-{subtask}-{n}`. A savepoint of it, or
//! a checkpoint that somebody asks for, has the length of the part. Whoever goes on from there cuts the part to it, and begins another.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use perennial::{CheckpointId, Prepared, Reopened, RuntimeContext, TaskContext, TwoPhaseSink, UserError};

use super::{END, FileError, FileTransaction, TwoPhaseParts, WRITE_BYTES, now_ms};
use crate::file::part::Part;
use crate::file::sink::Settings;

/// What `write_as_text` and `write_as_csv` write to. Which of the two it is follows from the options with which the job runs: whoever
/// built it need not know those of the cluster.
pub(in crate::file) enum LineSink<T> {
    Hidden(TwoPhaseParts<T>),
    InSight(PartInSight<T>),
}

impl<T> LineSink<T> {
    /// A sink of one subtask. Touches no disk.
    pub(in crate::file) fn new(settings: &Settings<T>, context: &TaskContext) -> Self {
        let parts = TwoPhaseParts::new(settings, context);
        if context.checkpointing_interval().is_some() {
            return Self::Hidden(parts);
        }
        let part = Part::in_sight(context.attempt.subtask);
        Self::InSight(PartInSight {
            parts,
            subtasks: context.parallelism,
            part,
            file: None,
            bytes: 0,
            lines: Vec::new(),
        })
    }
}

/// A part that is written in sight.
pub(in crate::file) struct PartInSight<T> {
    /// What an earlier job has left to finish.
    parts: TwoPhaseParts<T>,
    subtasks: u32,
    part: Part,
    /// Once it is open.
    file: Option<Arc<File>>,
    bytes: u64,
    /// What is not written out. Empty between batches, so that a slow stream is seen too.
    lines: Vec<u8>,
}

impl<T> PartInSight<T> {
    fn directory(&self) -> &Path {
        self.parts.parts.directory()
    }

    fn path(&self) -> PathBuf {
        self.parts.parts.names().in_sight(self.directory(), &self.part)
    }

    fn begin(&mut self) -> Result<(), FileError> {
        let path = self.path();
        let mut options = OpenOptions::new();
        options.write(true);
        if self.parts.parts.attempt == 0 {
            options.create_new(true);
        } else {
            // An earlier attempt of this subtask wrote it, and starts over.
            options.create(true).truncate(true);
        }
        let file = options.open(&path).map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => FileError::Exists { path: path.clone() },
            _ => FileError::Io { action: "open", path: path.clone(), source },
        })?;
        self.file = Some(Arc::new(file));
        Ok(())
    }

    /// Parts of an earlier job that began at the same place with more subtasks would look like this job's result.
    fn refuse_foreign_parts(&self) -> Result<(), FileError> {
        let names = self.parts.parts.names();
        for entry in fs::read_dir(self.directory()).map_err(FileError::io("list", self.directory()))? {
            let entry = entry.map_err(FileError::io("list", self.directory()))?;
            let found = entry.file_name().to_str().and_then(|name| names.parse_in_sight(name));
            if found.is_some_and(|(subtask, from)| subtask >= self.subtasks && from == self.part.checkpoint) {
                return Err(FileError::Exists { path: entry.path() });
            }
        }
        Ok(())
    }

    fn write_out(&mut self) -> Result<(), FileError> {
        let Some(mut file) = self.file.as_deref() else { return Ok(()) };
        file.write_all(&self.lines).map_err(|error| FileError::io("write", &self.path())(error))?;
        self.bytes += self.lines.len() as u64;
        self.lines.clear();
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), FileError> {
        for record in batch.drain(..) {
            (self.parts.encode)(&record, &mut self.lines)?;
            if self.lines.len() >= WRITE_BYTES {
                self.write_out()?;
            }
        }
        self.write_out()
    }

    fn prepare(&mut self, checkpoint: CheckpointId) -> Result<Option<Prepared<FileTransaction>>, FileError> {
        let Some(file) = self.file.clone().filter(|_| checkpoint != END) else { return Ok(None) };
        let mut transaction = self.parts.parts.prepare_at(checkpoint.0, true, now_ms())?;
        transaction.going_on.push((self.part.clone(), self.bytes));
        self.parts.parts.unsynced.part(&file);
        Ok(Some(Prepared { transaction, durable: self.parts.parts.durable() }))
    }
}

impl<T> TwoPhaseSink<T> for LineSink<T> {
    type Transaction = FileTransaction;

    fn former_transaction(bytes: &[u8]) -> Option<FileTransaction> {
        TwoPhaseParts::<T>::former_transaction(bytes)
    }

    fn set_runtime_context(&mut self, context: &RuntimeContext) {
        let (Self::Hidden(parts) | Self::InSight(PartInSight { parts, .. })) = self;
        parts.set_runtime_context(context);
    }

    fn note(&self) -> Option<Vec<u8>> {
        let (Self::Hidden(parts) | Self::InSight(PartInSight { parts, .. })) = self;
        parts.note()
    }

    fn recall(&mut self, notes: Vec<Vec<u8>>) {
        let (Self::Hidden(parts) | Self::InSight(PartInSight { parts, .. })) = self;
        parts.recall(notes);
    }

    fn open(&mut self, restored: Option<Reopened<'_, FileTransaction>>) -> Result<(), UserError> {
        let sink = match self {
            Self::Hidden(parts) => return parts.open(restored),
            Self::InSight(sink) => sink,
        };
        if let Some(restored) = restored {
            sink.part.checkpoint = restored.checkpoint.0;
            sink.parts.open(Some(restored))?;
        } else {
            fs::create_dir_all(sink.directory()).map_err(FileError::io("make", sink.directory()))?;
        }
        if sink.parts.parts.attempt == 0 {
            sink.refuse_foreign_parts().map_err(FileError::for_task)?;
        }
        sink.begin().map_err(FileError::for_task)
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        match self {
            Self::Hidden(parts) => parts.write(batch),
            Self::InSight(sink) => sink.write(batch).map_err(FileError::for_task),
        }
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<FileTransaction>>, UserError> {
        match self {
            Self::Hidden(parts) => parts.prepare(checkpoint, end_of_input),
            Self::InSight(sink) => Ok(sink.prepare(checkpoint)?),
        }
    }

    fn commit(&mut self, transaction: &FileTransaction) -> Result<(), UserError> {
        match self {
            Self::Hidden(parts) | Self::InSight(PartInSight { parts, .. }) => parts.commit(transaction),
        }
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
    use super::*;
    use crate::FileSink;

    #[test]
    fn after_a_sync_that_failed_no_checkpoint_is_believed() {
        let directory = tempfile::tempdir().unwrap();
        let (out, away) = (directory.path().join("out"), directory.path().join("away"));
        let parts = TwoPhaseParts::<u64>::of(&FileSink::text(&out).build().unwrap(), 0, 0);
        let (part, file, bytes, lines) = (Part::in_sight(0), None, 0, Vec::new());
        let mut sink = LineSink::InSight(PartInSight { parts, subtasks: 1, part, file, bytes, lines });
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
