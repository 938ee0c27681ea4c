//! Writes parts to S3 so that each record is in the finished ones exactly once. The uploads of Flink's `S3RecoverableWriter`.
//!
//! ```text
//! an upload                                  being written; sent in pieces, noted beside the parts
//!   │ prepare(n): ends with each checkpoint, which has its id and the names of its pieces
//!   │ commit: completed, by whichever process, once the checkpoint is complete
//! {bucket}/part-{subtask}-{m}-{counter}      finished; m is the newest checkpoint before its first record
//! ```
//!
//! An upload is completed once. Who does it again finds the part, or finds neither: then a reader has taken it away. Nobody but the sink's
//! successors drops an upload, unless a rule of the bucket does after days: only a job that begins with an old savepoint can meet that.
//!
//! Nothing that is visible is ever removed or written over.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use perennial::{CheckpointId, Prepared, PreparedOutput, Record, TaskContext, UserError};
use perennial_storage::s3::{Bucket, S3Settings, Upload};

use super::address;
use super::notes::{self, Notes};
use super::parts::Parts;
use crate::clock::now_ms;
use crate::file::FileError;
use crate::file::bucket::Buckets;
use crate::file::part::{PartName, PartNames};
use crate::file::sink::{Place, Settings};
use crate::file::store::Store;
use crate::format::Encode;
use crate::resumable::{Opening, ResumableSink};
use crate::start::Start;
use crate::turn::History;

const NOT_OPEN: &str = "internal error: the sink is not open";

/// What a checkpoint has of a part.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(in crate::file) struct SentPart {
    /// Where it will be: `s3://bucket/key`.
    address: String,
    upload: String,
    pieces: Vec<String>,
}

/// What a part that is nowhere was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Missing {
    /// Finished, and taken away by a reader.
    Taken,
    Lost,
}

/// Writes records as lines to parts in S3.
pub(in crate::file) struct Sink<T> {
    encode: Encode<T>,
    buckets: Buckets<T>,
    place: Place,
    settings: Option<S3Settings>,
    subtask: u32,
    attempt: u32,
    start: Start,
    /// Once it is open.
    parts: Option<Parts>,
}

impl<T> Sink<T> {
    /// A sink of one subtask. Asks no server.
    pub(in crate::file) fn new(
        settings: &Settings<T>,
        store: &Store,
        context: &TaskContext,
    ) -> Result<Self, FileError> {
        let Settings { place, encode, framing, buckets } = settings;
        let (encode, buckets, place) = (encode(*framing), buckets.clone(), place.clone());
        let settings = if let Store::S3(settings) = store.in_task(context) { settings } else { None };
        let (subtask, attempt) = (context.attempt.subtask, context.attempt.attempt);
        Ok(Self { encode, buckets, place, settings, subtask, attempt, start: Start::default(), parts: None })
    }

    pub(in crate::file) fn names_mut(&mut self) -> &mut PartNames {
        &mut self.place.names
    }

    fn bucket(&self) -> Result<Arc<Bucket>, FileError> {
        address(&self.place.directory)?.open(self.settings.as_ref())
    }

    /// Refuses parts that the job would double. Within a job there are none of later checkpoints than the one that is restored. Returns the first
    /// counter under which the job writes over none of them.
    fn refuse_finished(&mut self, bucket: &Arc<Bucket>, restored: Option<u64>) -> Result<u32, UserError> {
        let (address, mut later) = (address(&self.place.directory)?, Vec::new());
        let below = if address.key.is_empty() { String::new() } else { format!("{}/", address.key) };
        let mut written = Vec::new();
        for object in bucket.list(&below).wait().map_err(FileError::S3)? {
            let name = object.key.rsplit('/').next().unwrap_or_default();
            written.extend(self.place.names.parse_written(name));
            let Some(PartName::Finished { subtask, checkpoint: since, .. }) = self.place.names.parse(name) else {
                continue;
            };
            let path = address.of(&object.key).into();
            match restored {
                None if subtask == self.subtask => return Err(FileError::Exists { path }.for_task()),
                // Other subtasks may have reached the end of their input before this one was restarted.
                Some(_) if self.attempt > 0 && subtask != self.subtask => {}
                Some(checkpoint) if since >= checkpoint => later.push(path),
                _ => {}
            }
        }
        let since = self.start.begin(restored, &written);
        if let Some(checkpoint) = restored.filter(|_| self.attempt == 0 || self.start.is_of_job()) {
            if let Some(since) = since {
                self.start.refuse_written(&self.place.directory, since, later.len(), checkpoint)?;
            }
            self.start.refuse_doubled(&self.place.directory, &later, checkpoint)?;
        }
        Ok(self.place.names.counter_after(&later, self.subtask))
    }

    /// Says beside a part that it is finished.
    fn say_written(&mut self, part: &SentPart) -> Result<(), FileError> {
        let name = part.address.rsplit('/').next().unwrap_or_default();
        let Some(PartName::Finished { checkpoint: before, .. }) = self.place.names.parse(name) else { return Ok(()) };
        if let Some(written) = self.start.write(before + 1, true) {
            let path = self.place.directory.join(self.place.names.written(&written));
            self.bucket()?.put(address(&path)?.key, Vec::new()).wait().map_err(FileError::S3)?;
        }
        Ok(())
    }

    /// Makes objects of uploads.
    fn finish(&mut self, sent: &[SentPart], missing: Missing) -> Result<(), FileError> {
        let mut asked = Vec::new();
        for part in sent {
            let address = address(Path::new(&part.address))?;
            let bucket = address.open(self.settings.as_ref())?;
            let upload = Upload { key: address.key.to_owned(), id: part.upload.clone() };
            asked.push((part, bucket.complete(&upload, &part.pieces), bucket, upload));
        }
        // After a restore, thousands may be complete already. They are looked up concurrently.
        let refused = asked.into_iter().filter_map(|(part, answer, bucket, upload)| {
            answer.wait().err().map(|refused| (part, refused, bucket.find(&upload.key)))
        });
        for (part, refused, found) in refused.collect::<Vec<_>>() {
            judge(refused, found.wait().map_err(FileError::S3)?.is_some(), missing, &part.address)?;
        }
        if let Some(parts) = &mut self.parts {
            let finished: BTreeSet<&String> = sent.iter().map(|part| &part.upload).collect();
            parts.notes.uploads.retain(|note| !finished.contains(&note.id));
        }
        Ok(())
    }
}

/// What it means that an upload was not completed.
fn judge(refused: io::Error, is_there: bool, missing: Missing, address: &str) -> Result<(), FileError> {
    match missing {
        _ if is_there => Ok(()),
        _ if refused.kind() != io::ErrorKind::NotFound => Err(FileError::S3(refused)),
        Missing::Taken => Ok(()),
        Missing::Lost => Err(FileError::UploadLost { path: address.into() }),
    }
}

impl<T> ResumableSink<T> for Sink<T> {
    type Transaction = Vec<SentPart>;
    type State = History;

    const IS_BLOCKING: bool = true;

    fn state(&self) -> History {
        self.start.history().clone()
    }

    fn resume(&mut self, opening: Opening<'_, Vec<SentPart>, History>) -> Result<(), UserError> {
        let Opening { context, start, restored, .. } = opening;
        self.start = start;
        let bucket = self.bucket()?;
        let checkpoint = restored.as_ref().map(|restored| restored.checkpoint.0);
        let directory = self.place.directory.join(format!(".uploads/{}-{}", context.task().job, context.operator()));
        let directory = address(&directory)?.key;
        notes::clean(&bucket, directory, self.subtask, self.attempt, checkpoint).map_err(FileError::S3)?;
        let is_start = self.attempt == 0 || restored.is_none() || self.start.is_of_job();
        let first_counter = match is_start || self.start.accepts_all() {
            true => self.refuse_finished(&bucket, checkpoint)?,
            false => {
                self.start.begin(checkpoint, &[]);
                0
            }
        };
        let is_doubtful = self.start.output() == PreparedOutput::Doubtful;
        for part in restored.iter().filter(|_| is_doubtful).flat_map(|restored| restored.transactions).flatten() {
            // The other job has finished it, or has gone back behind its savepoint and dropped it.
            match self.finish(std::slice::from_ref(part), Missing::Lost) {
                Err(lost @ FileError::UploadLost { .. }) => self.start.refuse_lost(1, &lost)?,
                finished => finished.map_err(FileError::for_task)?,
            }
        }
        let notes = Notes::new(Arc::clone(&bucket), directory, self.subtask, self.attempt);
        let restored = checkpoint.unwrap_or_default();
        self.parts = Some(Parts::new(self.place.clone(), bucket, self.subtask, notes, restored, first_counter));
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        let Self { encode, buckets, parts, .. } = self;
        let (parts, now_ms) = (parts.as_mut().ok_or(NOT_OPEN)?, now_ms());
        parts.end_what_is_over(now_ms)?;
        let write = |bucket: &str, record: &T| {
            parts.write(bucket, now_ms, |is_first, lines| Ok(encode(record, is_first, lines)?))
        };
        buckets.assign(batch, now_ms, write).map_err(FileError::for_task)
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        _end_of_input: bool,
    ) -> Result<Option<Prepared<Vec<SentPart>>>, UserError> {
        self.start.take_part();
        let parts = self.parts.as_mut().ok_or(NOT_OPEN)?;
        let sent = parts.prepare(checkpoint.0).map_err(FileError::for_task)?;
        if sent.is_empty() {
            parts.notes.close()?;
            return Ok(None);
        }
        let address = address(&self.place.directory)?;
        let part =
            |(upload, pieces): (Upload, _)| SentPart { address: address.of(&upload.key), upload: upload.id, pieces };
        let transaction = sent.into_iter().map(part).collect();
        Ok(Some(Prepared { transaction, durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, transaction: &Vec<SentPart>) -> Result<(), UserError> {
        transaction.iter().try_for_each(|part| self.say_written(part))?;
        Ok(self.finish(transaction, Missing::Taken)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_lost_only_where_no_reader_can_have_taken_it() {
        let judge = |kind: io::ErrorKind, is_there, missing| judge(kind.into(), is_there, missing, "s3://b/part");
        let (gone, refused) = (io::ErrorKind::NotFound, io::ErrorKind::PermissionDenied);
        for (kind, is_there, missing, is_fine) in [
            (gone, true, Missing::Lost, true),
            (refused, true, Missing::Taken, true),
            (gone, false, Missing::Taken, true),
            (gone, false, Missing::Lost, false),
            (refused, false, Missing::Taken, false),
        ] {
            assert_eq!(judge(kind, is_there, missing).is_ok(), is_fine, "{kind} {is_there} {missing:?}");
        }
    }
}
