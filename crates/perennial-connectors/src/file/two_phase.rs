//! Writes the parts of one subtask so that each record is in the finished ones exactly once.
//!
//! ```text
//! .part-{subtask}-{attempt}-{number}.inprogress            being written; in no checkpoint
//!   │ prepare(n): renamed; synced before n is acknowledged
//! .part-{subtask}-{n}-{counter}.{attempt}.pending          in the state of n: as a whole, or so many bytes of it
//!   │ commit: renamed, once a checkpoint is complete that has it as a whole
//! {bucket}/part-{subtask}-{n}-{counter}                    finished
//! ```
//!
//! A job gives each number once, so its names never meet. The attempt in hidden names keeps apart what a dead attempt left and what a living one
//! writes, and what jobs write that start from the same savepoint: their checkpoints have the same numbers. A rename is durable with the next sync of its directory. That of a commit is done with
//! the next checkpoint, and until that one is complete the transaction is in the one that would be restored.
//!
//! A part that a policy lets go on over checkpoints is in the state of each with its length. One that is packed ends with a whole piece there. An attempt that restores one does not
//! go on with it: an attempt that is only believed dead may still append to it. It finishes a copy of the bytes that count,
//! which nobody changes, before it writes anything else.
//!
//! Whoever reads the output may move finished parts away, or remove them, as soon as they are there: see `home.rs`.
//!
//! A transaction knows where its parts lie and what they are called. A job that goes on from a savepoint may write into another directory, or
//! under other names: what was pending is finished where it lies, as with Flink's committables. Of a part that went on the bytes that count
//! are copied into the new directory, since the job that wrote them may live and finish it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use perennial::{CheckpointId, Durable, Prepared, Record, Reopened, TaskContext, UserError};

use self::in_sight::PartInSight;
use self::open_part::{Begun, OpenPart};
use super::bucket::Buckets;
use super::buffer::BufferPool;
use super::compression::Packer;
use super::part::{Part, PartNames, attempt_of, bucket_directory};
use super::rolling::ExpiryCheck;
use super::sink::{Place, Settings};
use super::sync::Unsynced;
use super::{FileError, WRITE_BYTES};
use crate::clock::now_ms;
use crate::format::Encode;
use crate::resumable::{Opening, ResumableSink};
use crate::start::Start;
use crate::turn::{History, Turn};

/// The number that stands for the end of a stream without checkpoints.
const END: CheckpointId = CheckpointId(0);

/// Parts in progress that keep their file descriptor. The others are reopened for each write.
const DESCRIPTORS_MAX: usize = 32;

/// What one checkpoint has of a subtask. All is empty when only earlier commits had to be made durable.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(crate) struct FileTransaction {
    /// Where its parts are, by what that directory is known, and what they are called.
    pub(crate) directory: String,
    pub(crate) mark: String,
    pub(crate) names: PartNames,
    pub(crate) checkpoint: u64,
    /// Parts it commits.
    pub(crate) finished: Vec<Part>,
    /// Parts that go on, and how many bytes of each are in this checkpoint.
    pub(crate) going_on: Vec<(Part, u64)>,
}

impl FileTransaction {
    fn pending(&self, part: &Part) -> PathBuf {
        self.names.pending(Path::new(&self.directory), part)
    }

    fn finished(&self, part: &Part) -> PathBuf {
        self.names.finished(Path::new(&self.directory), part)
    }

    /// Whether a part still has to be finished. Else it was, and may have been taken away since; it is lost when this is not the directory
    /// into which it was written.
    fn is_pending(&self, part: &Part) -> Result<bool, FileError> {
        let (pending, finished) = (self.pending(part), self.finished(part));
        if is_there(&pending)? {
            return Ok(true);
        }
        if is_there(&finished)? || is_there(&Path::new(&self.directory).join(&self.mark))? {
            return Ok(false);
        }
        Err(self.lost(part))
    }

    fn lost(&self, part: &Part) -> FileError {
        FileError::PartLost { pending: self.pending(part), finished: self.finished(part) }
    }
}

/// The parts of one subtask: all that does not depend on the type of its records.
struct Parts {
    place: Place,
    subtask: u32,
    attempt: u32,
    /// What the names of hidden files have of the attempt.
    hidden: u32,
    start: Start,
    /// The mark of its directory, once it is open.
    mark: String,
    /// Parts being written, one per bucket.
    open: BTreeMap<String, OpenPart>,
    buffers: BufferPool,
    expiry: ExpiryCheck,
    /// Parts that are rolled and wait for the next checkpoint.
    rolled: Vec<Begun>,
    /// Number of parts begun so far.
    begun: u64,
    /// Number of commits so far.
    commits: u64,
    unsynced: Arc<Unsynced>,
    /// Counters of new parts begin with this: somebody else's may have the lower ones.
    first_counter: u32,
    /// Parts that the job goes on without.
    lost: BTreeSet<PathBuf>,
    /// The last file that says of a turn that a part had grown.
    grown: Option<(Turn, PathBuf)>,
}

impl Parts {
    fn of(place: Place, subtask: u32, attempt: u32) -> Self {
        Self {
            buffers: BufferPool::new(place.directory.clone()),
            place,
            subtask,
            attempt,
            hidden: attempt,
            start: Start::default(),
            mark: String::new(),
            open: BTreeMap::new(),
            expiry: ExpiryCheck::default(),
            rolled: Vec::new(),
            begun: 0,
            commits: 0,
            unsynced: Arc::default(),
            first_counter: 0,
            lost: BTreeSet::new(),
            grown: None,
        }
    }

    fn directory(&self) -> &Path {
        &self.place.directory
    }

    fn names(&self) -> &PartNames {
        &self.place.names
    }

    fn in_progress(&self, number: u64) -> PathBuf {
        self.names().in_progress(self.directory(), self.subtask, self.hidden, number)
    }

    /// Writes a record: `encode` appends it, and is told whether it is the first of its part.
    fn write(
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
        let is_first = part.size() == 0;
        self.buffers.append(&mut part.buffer, |bytes| encode(is_first, bytes))?;
        part.written_ms = now_ms;
        let packer = self.place.packer.as_ref();
        if self.place.policy.is_full(part.size()) {
            self.open.remove(bucket).map_or(Ok(()), |part| self.roll(part))
        } else if part.buffer.len() >= packer.map_or(WRITE_BYTES, Packer::piece_bytes) {
            part.write_out(&mut self.buffers, packer)
        } else if self.buffers.is_full() {
            self.free_memory()
        } else {
            Ok(())
        }
    }

    fn begin(&mut self, bucket: &str, now_ms: i64) -> Result<OpenPart, FileError> {
        if !bucket.is_empty() {
            // Fails if a file is in the way or the file system refuses the name. At the commit, a checkpoint would have it already.
            is_there(&bucket_directory(self.directory(), bucket).join(&self.names().prefix))?;
        }
        let number = self.begun;
        self.begun += 1;
        let path = self.in_progress(number);
        let file = File::create(&path).map_err(FileError::io("create", &path))?;
        let file = (self.open.len() < DESCRIPTORS_MAX).then(|| Arc::new(file));
        Ok(OpenPart::new(number, bucket, path, file, now_ms))
    }

    /// Ends a part that was being written.
    fn roll(&mut self, mut part: OpenPart) -> Result<(), FileError> {
        part.write_out(&mut self.buffers, self.place.packer.as_ref())?;
        part.request_sync(&self.unsynced);
        self.rolled.push(part.begun);
        self.unsynced.keep_up(self.directory())
    }

    /// Ends those parts that the policy says have come to their end.
    fn roll_if(&mut self, ends: impl Fn(&OpenPart) -> bool) -> Result<(), FileError> {
        let ended: Vec<_> = self.open.extract_if(.., |_, part| ends(part)).collect();
        ended.into_iter().try_for_each(|(_, part)| self.roll(part))
    }

    fn free_memory(&mut self) -> Result<(), FileError> {
        if !matches!(self.place.packer, Some(Packer::File(_))) {
            self.write_out()
        } else if self.buffers.try_spill(self.open.values_mut().map(|part| &mut part.buffer)) {
            Ok(())
        } else {
            self.roll_if(|_| true)
        }
    }

    fn write_out(&mut self) -> Result<(), FileError> {
        let packer = self.place.packer.as_ref();
        self.open.values_mut().try_for_each(|part| part.write_out(&mut self.buffers, packer))
    }

    fn roll_what_is_over(&mut self, now_ms: i64) -> Result<(), FileError> {
        if !self.expiry.is_due(self.open.len(), now_ms) {
            return Ok(());
        }
        let policy = self.place.policy;
        self.roll_if(|part| policy.is_over(now_ms, part.begun_ms, part.written_ms))
    }

    fn prepare_at(&mut self, checkpoint: u64, is_last: bool, now_ms: i64) -> Result<FileTransaction, FileError> {
        self.start.take_part();
        let policy = self.place.policy;
        let rolls = is_last || policy.on_checkpoint;
        self.roll_if(|part| rolls || policy.is_over(now_ms, part.begun_ms, part.written_ms))?;
        self.write_out()?;
        let mut rolled = std::mem::take(&mut self.rolled);
        let mut new: Vec<&mut Begun> =
            rolled.iter_mut().chain(self.open.values_mut().map(|part| &mut part.begun)).collect();
        new.retain(|begun| begun.part.is_none());
        new.sort_unstable_by_key(|begun| begun.number);
        for (counter, begun) in (self.first_counter..).zip(new) {
            let (subtask, attempt, bucket) = (self.subtask, self.hidden, begun.bucket.clone());
            let part = Part { subtask, attempt, checkpoint, counter, bucket, newest: checkpoint };
            let pending = self.place.names.pending(&self.place.directory, &part);
            rename(&begun.path, &pending)?;
            begun.path = pending;
            begun.part = Some(part);
        }
        rolled.sort_unstable_by_key(|begun| begun.number);
        self.open.values().for_each(|part| part.request_sync(&self.unsynced));
        for begun in rolled.iter_mut().chain(self.open.values_mut().map(|part| &mut part.begun)) {
            begun.add_to_checkpoint(checkpoint, &self.unsynced);
        }
        let finished = rolled.into_iter().filter_map(|begun| begun.part).collect();
        let going_on = self.open.values().filter_map(|part| Some((part.begun.part.clone()?, part.size()))).collect();
        // It was text when the job was built.
        let (directory, names) = (self.directory().display().to_string(), self.names().clone());
        Ok(FileTransaction { directory, mark: self.mark.clone(), names, checkpoint, finished, going_on })
    }

    /// Syncs what was written until now, and what an earlier checkpoint left because it failed.
    fn durable(&self) -> Durable {
        let (directory, commits, unsynced) = (self.directory().to_owned(), self.commits, self.unsynced.clone());
        Box::new(move || unsynced.sync(&directory, commits).map_err(io::Error::other))
    }

    /// Counted also when it was done before: that may have been a moment ago, by an attempt that died before it synced.
    fn note_commit(&mut self, bucket: &str) {
        self.unsynced.bucket(bucket);
        self.commits += 1;
    }

    /// Says in a directory that a part is finished there, and also what its name does not say: whether later checkpoints have more of it.
    fn say_written(&mut self, directory: &Path, names: &PartNames, part: &Part) -> Result<(), FileError> {
        let newest = part.newest.max(part.checkpoint);
        let Some(written) = self.start.write(newest, newest == part.checkpoint) else { return Ok(()) };
        let path = home::note(directory, names, &written)?;
        if newest > part.checkpoint
            && let Some((of, older)) = self.grown.replace((written.turn.clone(), path))
            && of == written.turn
        {
            // Another subtask may have removed it.
            let _ = fs::remove_file(older);
        }
        Ok(())
    }

    fn commit_part(&mut self, of: &FileTransaction, part: &Part) -> Result<(), UserError> {
        if self.is_pending(of, part)? {
            let (mut path, mut named) = (of.finished(part), part.clone());
            // What is written at the end of a stream belongs to no checkpoint; an attempt that starts over writes it again.
            while part.checkpoint != END.0 && is_there(&path)? {
                if !self.start.accepts_all() {
                    return Err(FileError::Exists { path }.into());
                }
                named.counter += 1;
                path = of.finished(&named);
            }
            if part.checkpoint == END.0 {
                self.mark_as_owned(END.0)?;
            }
            self.say_written(Path::new(&of.directory), &of.names, part)?;
            finish(Path::new(&of.directory), &of.pending(part), &path, &part.bucket)?;
        }
        if self.lost.contains(&of.pending(part)) {
            return Ok(());
        }
        if Path::new(&of.directory) == self.directory() {
            self.note_commit(&part.bucket);
            return Ok(());
        }
        // Only a restore has parts elsewhere, and no checkpoint will sync that directory.
        let elsewhere = Unsynced::default();
        elsewhere.bucket(&part.bucket);
        Ok(elsewhere.sync(Path::new(&of.directory), 0)?)
    }

    fn open(&mut self, restored: Option<Reopened<'_, FileTransaction>>) -> Result<(), UserError> {
        fs::create_dir_all(self.directory()).map_err(FileError::io("create", self.directory()))?;
        self.mark = home::mark(self.directory())?;
        let is_start = restored.is_none() || self.attempt == 0 || self.start.is_of_job();
        let written = if is_start { home::written(self.directory(), self.names())? } else { Vec::new() };
        let since = self.start.begin(restored.as_ref().map(|restored| restored.checkpoint.0), &written);
        if let Some(restored) = &restored {
            if is_start {
                if let Some(since) = since {
                    let later = self.written_since(self.directory(), restored.checkpoint.0)?;
                    self.start.refuse_written(self.directory(), since, later.len(), restored.checkpoint.0)?;
                }
                self.compare(restored)?;
            } else if self.start.accepts_all() {
                let since = self.written_since(self.directory(), restored.checkpoint.0)?;
                self.first_counter = self.names().counter_after(&since, self.subtask);
            }
        }
        self.remove_left(restored.as_ref().map(|restored| restored.checkpoint.0))?;
        let Some(restored) = restored else {
            return self.refuse_finished(self.directory()).map_err(FileError::for_task);
        };
        let Reopened { checkpoint, transactions, .. } = restored;
        // What went on over an earlier checkpoint either goes on over this one or is finished with it.
        for transaction in transactions.iter().filter(|transaction| transaction.checkpoint == checkpoint.0) {
            self.finish_copies(transaction)?;
        }
        Ok(())
    }

    /// Nothing is to be done only when there is no part and all is durable, also what an aborted checkpoint has left.
    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<FileTransaction>>, FileError> {
        let transaction = self.prepare_at(checkpoint.0, end_of_input, now_ms())?;
        let is_empty = transaction.finished.is_empty() && transaction.going_on.is_empty();
        if is_empty && self.unsynced.is_clean(self.commits) {
            return Ok(None);
        }
        Ok(Some(Prepared { transaction, durable: self.durable() }))
    }
}

fn is_there(path: &Path) -> Result<bool, FileError> {
    path.try_exists().map_err(FileError::io("look for", path))
}

/// Gives a part its last name, below the directory it belongs to.
fn finish(directory: &Path, from: &Path, to: &Path, bucket: &str) -> Result<(), FileError> {
    let directory = bucket_directory(directory, bucket);
    fs::create_dir_all(&directory).map_err(FileError::io("create", &directory))?;
    rename(from, to)
}

fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    fs::rename(from, to).map_err(FileError::io("rename", from))
}

/// Writes records as lines to parts that are finished with the checkpoints.
pub(super) struct TwoPhaseParts<T> {
    encode: Encode<T>,
    buckets: Buckets<T>,
    parts: Parts,
    /// Takes all records in place of hidden parts.
    in_sight: Option<PartInSight>,
}

impl<T> TwoPhaseParts<T> {
    /// A sink of one subtask. Touches no disk.
    ///
    /// Whether a sink that `may_show` parts as they grow does so follows from the options with which the job runs: whoever built it need not know
    /// those of the cluster.
    pub(super) fn new(settings: &Settings<T>, context: &TaskContext, may_show: bool) -> Self {
        let shows = may_show && context.checkpointing_interval().is_none();
        let in_sight = shows.then(|| PartInSight::new(context.attempt.subtask, context.parallelism));
        Self { in_sight, ..Self::of(settings, context.attempt.subtask, context.attempt.attempt) }
    }

    pub(super) fn names_mut(&mut self) -> &mut PartNames {
        &mut self.parts.place.names
    }

    fn of(settings: &Settings<T>, subtask: u32, attempt: u32) -> Self {
        let Settings { place, encode, framing, buckets } = settings;
        let parts = Parts::of(place.clone(), subtask, attempt);
        Self { encode: encode(*framing), buckets: buckets.clone(), parts, in_sight: None }
    }

    fn open(&mut self, restored: Option<Reopened<'_, FileTransaction>>) -> Result<(), UserError> {
        match &mut self.in_sight {
            Some(part) => part.open(&mut self.parts, restored),
            None => self.parts.open(restored),
        }
    }

    fn write_at(&mut self, batch: &mut Vec<T>, now_ms: i64) -> Result<(), FileError> {
        let Self { encode, buckets, parts, in_sight } = self;
        if let Some(part) = in_sight {
            return part.write(parts, encode, batch);
        }
        parts.roll_what_is_over(now_ms)?;
        buckets.assign(batch, now_ms, |bucket, record| {
            parts.write(bucket, now_ms, |is_first, bytes| Ok(encode(record, is_first, bytes)?))
        })?;
        // Small pieces compress badly, and with many buckets there would be a write for each record.
        if parts.place.packer.is_some() || parts.open.len() > DESCRIPTORS_MAX {
            return Ok(());
        }
        let mut held = parts.open.values_mut().filter(|part| part.has_descriptor());
        held.try_for_each(|part| part.write_out(&mut parts.buffers, None))
    }
}

impl<T> ResumableSink<T> for TwoPhaseParts<T> {
    type Transaction = FileTransaction;
    type State = History;

    const IS_BLOCKING: bool = false;

    fn former_transaction(bytes: &[u8]) -> Option<FileTransaction> {
        crate::migrate::file_transaction(bytes)
    }

    fn resume(&mut self, opening: Opening<'_, FileTransaction, History>) -> Result<(), UserError> {
        self.parts.start = opening.start;
        self.parts.hidden = attempt_of(self.parts.start.history().turn.name(), self.parts.attempt);
        self.open(opening.restored)
    }

    fn state(&self) -> History {
        self.parts.start.history().clone()
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.write_at(batch, now_ms()).map_err(FileError::for_task)
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<FileTransaction>>, UserError> {
        match &self.in_sight {
            Some(part) => part.prepare(&mut self.parts, checkpoint),
            None => self.parts.prepare(checkpoint, end_of_input).map_err(FileError::for_task),
        }
    }

    /// Finishes parts; one that is finished already is fine.
    fn commit(&mut self, transaction: &FileTransaction) -> Result<(), UserError> {
        transaction.finished.iter().try_for_each(|part| self.parts.commit_part(transaction, part))
    }
}

mod home;
mod in_sight;
mod open_part;
mod restore;
#[cfg(test)]
mod tests;
