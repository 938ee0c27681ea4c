//! What an attempt finds when it is opened: what the dead have left, what a checkpoint has, and what is in the way.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use perennial::{PreparedOutput, Reopened, UserError};

use super::in_sight::cut;
use super::{END, FileTransaction, Parts, finish, home, is_there};
use crate::file::FileError;
use crate::file::part::{Part, PartName, came_before, is_of};
use crate::turn::Written;

impl Parts {
    /// Removes what dead attempts of this subtask left and the checkpoint does not have.
    ///
    /// Only earlier attempts of the same job are dead for sure: a command to deploy may come late, when a later attempt is writing. A part
    /// that was prepared for the checkpoint, or before, is in it, for this subtask or for another one. What the job has begun that the
    /// checkpoint is of is in none: if that job still runs, it begins the part again.
    pub(super) fn remove_left(&self, restored: Option<u64>) -> Result<(), FileError> {
        let kept = |checkpoint: u64| restored.is_some_and(|restored| checkpoint <= restored);
        let origin = self.start.is_of_job().then(|| self.start.restored().name());
        for entry in fs::read_dir(self.directory()).map_err(FileError::io("list", self.directory()))? {
            let entry = entry.map_err(FileError::io("list", self.directory()))?;
            let name = entry.file_name().to_str().and_then(|name| self.names().parse(name));
            let Some(PartName::Hidden { subtask, attempt, checkpoint }) = name else { continue };
            let is_left = match checkpoint {
                None => came_before(attempt, self.hidden) || origin.is_some_and(|origin| is_of(attempt, origin)),
                Some(checkpoint) => came_before(attempt, self.hidden) && !kept(checkpoint),
            };
            if subtask == self.subtask && is_left {
                let path = entry.path();
                fs::remove_file(&path).map_err(FileError::io("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Whether an earlier attempt of this job has written parts of a subtask outside of checkpoints. The attempt's number does not
    /// tell: the first attempt may have died before it could refuse the parts of another job.
    pub(super) fn owns(&self, subtask: u32, checkpoint: u64) -> Result<bool, FileError> {
        Ok(self.attempt > 0 && is_there(&self.owner_marker(subtask, checkpoint))?)
    }

    /// Lets later attempts replace the parts that this subtask is about to make visible.
    pub(super) fn mark_as_owned(&self, checkpoint: u64) -> Result<(), FileError> {
        let path = self.owner_marker(self.subtask, checkpoint);
        let marker = File::options().write(true).create(true).truncate(false).open(&path);
        marker.map(drop).map_err(FileError::io("create", &path))
    }

    fn owner_marker(&self, subtask: u32, checkpoint: u64) -> PathBuf {
        self.directory().join(self.names().owner(self.start.history().turn.name(), subtask, checkpoint))
    }

    /// The first attempt of a job that restores nothing refuses parts of this subtask that are there. A later one may find those that
    /// an attempt without checkpoints has finished at its end, and starts over.
    pub(super) fn refuse_finished(&self, directory: &Path) -> Result<(), FileError> {
        for entry in fs::read_dir(directory).map_err(FileError::io("list", directory))? {
            let entry = entry.map_err(FileError::io("list", directory))?;
            let (name, path) = (entry.file_name(), entry.path());
            let Some(name) = name.to_str() else { continue };
            match self.names().parse(name) {
                _ if name.starts_with('.') => {}
                _ if entry.file_type().is_ok_and(|kind| kind.is_dir()) => self.refuse_finished(&path)?,
                Some(PartName::Finished { subtask, checkpoint, .. }) if subtask == self.subtask => {
                    if self.attempt == 0 || (checkpoint == END.0 && !self.owns(subtask, checkpoint)?) {
                        return Err(FileError::Exists { path });
                    } else if checkpoint == END.0 {
                        fs::remove_file(&path).map_err(FileError::io("remove", &path))?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Looks whether the output is as a job needs it that goes on from another one's savepoint, before anything is changed. Within a job there are
    /// no finished parts of later checkpoints than the one that is restored.
    pub(super) fn compare(&mut self, restored: &Reopened<'_, FileTransaction>) -> Result<(), UserError> {
        let checkpoint = restored.checkpoint.0;
        let mut since = self.written_since(self.directory(), checkpoint)?;
        // What is there keeps its name.
        self.first_counter = self.names().counter_after(&since, self.subtask);
        let mut lost = Vec::new();
        for transaction in restored.transactions {
            let going_on = transaction.going_on.iter().filter(|_| transaction.checkpoint == checkpoint);
            for (part, bytes) in going_on.clone() {
                let path = match part.is_in_sight() {
                    true => transaction.names.in_sight(self.directory(), part),
                    false => transaction.names.finished(self.directory(), part),
                };
                if fs::metadata(&path).is_ok_and(|there| there.len() != *bytes) {
                    since.push(path);
                }
            }
            let whole = transaction.finished.iter().map(|part| (part, 0));
            let going_on = going_on.filter(|(part, _)| !part.is_in_sight());
            for (part, bytes) in whole.chain(going_on.map(|(part, bytes)| (part, *bytes))) {
                let is_seen = || fs::metadata(transaction.finished(part)).is_ok_and(|there| there.len() >= bytes);
                match transaction.is_pending(part) {
                    Err(missing @ FileError::PartLost { .. }) => lost.push((transaction.pending(part), missing)),
                    Err(other) => return Err(other.into()),
                    // A job that went back behind its savepoint has dropped what that has of its parts: nobody has taken them away.
                    Ok(false) if self.start.output() == PreparedOutput::Doubtful && !is_seen() => {
                        lost.push((transaction.pending(part), transaction.lost(part)));
                    }
                    Ok(_) => {}
                }
            }
        }
        if let Some((_, first)) = lost.first() {
            self.start.refuse_lost(lost.len(), first)?;
        }
        self.start.refuse_doubled(self.directory(), &since, checkpoint)?;
        self.lost.extend(lost.into_iter().map(|(path, _)| path));
        Ok(())
    }

    /// Whether a part still has to be finished. One that is lost does not, if the job goes on without it.
    pub(super) fn is_pending(&mut self, of: &FileTransaction, part: &Part) -> Result<bool, UserError> {
        match of.is_pending(part) {
            Err(missing @ FileError::PartLost { .. }) if self.start.accepts_all() => {
                if self.lost.insert(of.pending(part)) {
                    self.start.refuse_lost(1, &missing)?;
                }
                Ok(false)
            }
            known => Ok(known?),
        }
    }

    /// Finished parts of later checkpoints.
    pub(super) fn written_since(&self, directory: &Path, checkpoint: u64) -> Result<Vec<PathBuf>, FileError> {
        let mut since = Vec::new();
        for entry in fs::read_dir(directory).map_err(FileError::io("list", directory))? {
            let entry = entry.map_err(FileError::io("list", directory))?;
            let (name, path) = (entry.file_name(), entry.path());
            let Some(name) = name.to_str().filter(|name| !name.starts_with('.')) else { continue };
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                since.extend(self.written_since(&path, checkpoint)?);
            } else if let Some(PartName::Finished { checkpoint: of, .. }) = self.names().parse(name)
                && of > checkpoint
            {
                since.push(path);
            }
        }
        Ok(since)
    }

    /// Finishes what the checkpoint has of parts that went on.
    pub(super) fn finish_copies(&mut self, of: &FileTransaction) -> Result<(), UserError> {
        let is_elsewhere = Path::new(&of.directory) != self.directory();
        if self.start.is_of_job() && of.going_on.iter().any(|(part, _)| !part.is_in_sight()) {
            let end = Written { turn: self.start.restored().clone(), checkpoint: of.checkpoint, is_end: true };
            home::note(self.directory(), self.names(), &end)?;
        }
        for (part, bytes) in &of.going_on {
            if part.is_in_sight() {
                // Whoever accepts later records keeps them.
                if !(is_elsewhere || self.start.is_of_job() && self.start.accepts_all()) {
                    cut(&of.names.in_sight(self.directory(), part), *bytes)?;
                }
                continue;
            }
            let (from, to) = (of.pending(part), of.names.finished(self.directory(), part));
            match fs::metadata(&to) {
                // By an attempt that has died since.
                Ok(there) if there.len() == *bytes => {}
                // By the job that wrote it and went on.
                Ok(_) if self.start.accepts_all() => continue,
                Ok(_) => return Err(FileError::WrittenSince { path: to, checkpoint: of.checkpoint }.into()),
                // By one whose output was read and taken away.
                Err(_) if !self.is_pending(of, part)? => continue,
                Err(_) => {
                    let copy = self.in_progress(self.begun);
                    self.begun += 1;
                    copy_start(&from, &copy, *bytes)?;
                    let directory = self.directory().to_owned();
                    self.say_written(&directory, &of.names, part)?;
                    finish(self.directory(), &copy, &to, &part.bucket)?;
                }
            }
            self.note_commit(&part.bucket);
        }
        if !of.going_on.is_empty() {
            self.unsynced.sync(self.directory(), self.commits)?;
        }
        // Elsewhere a job may still write to it.
        for (part, _) in of.going_on.iter().filter(|_| !is_elsewhere) {
            let path = of.pending(part);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(FileError::io("remove", &path)(error).into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Copies the first so many bytes of a file, durably.
fn copy_start(from: &Path, to: &Path, bytes: u64) -> Result<(), FileError> {
    let source = File::open(from).map_err(FileError::io("open", from))?;
    let mut copy = File::create(to).map_err(FileError::io("create", to))?;
    let copied = io::copy(&mut source.take(bytes), &mut copy).map_err(FileError::io("copy", from))?;
    if copied < bytes {
        let source = io::Error::new(
            io::ErrorKind::UnexpectedEof,
            format!("the file has only {copied} of the {bytes} bytes that the checkpoint refers to"),
        );
        return Err(FileError::Io { action: "copy", path: from.to_owned(), source });
    }
    copy.sync_all().map_err(FileError::io("sync", to))
}
