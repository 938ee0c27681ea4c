//! Finds out how much of a monitored file can be read, and whether a changed one has only grown.
//!
//! Nothing says that a writer has finished. So readers get only complete rows, and the rest once the file has been unchanged for a while.

use std::cell::Cell;
use std::io::ErrorKind;
use std::ops::Range;
use std::time::Duration;

use perennial::Record;
use perennial_formats::{CsvFile, Framing};

use super::FileError;
use super::find::{FoundFile, Split};
use super::parts::{Form, OpenPart};
use super::row_starts::RowStart;
use super::store::FRESH;
use super::version::{SAMPLE_BYTES, checksum};

/// How long a file must be unchanged before a last row without a terminator is read.
pub(super) const LAST_ROW_DELAY: Duration = Duration::from_secs(10);

/// Bytes of a file that one subtask reads at once: a large file is read by several, and no one waits long for the last.
const SPLIT_BYTES: u64 = 64 << 20;

/// The beginning of a file, which was given to readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub(super) struct Prefix {
    pub(super) bytes: u64,
    pub(super) checksum: u64,
    /// Whether readers stop at its end. They read an archive or a table to the end of the file, if that was found complete and old.
    pub(super) may_grow: bool,
}

impl Prefix {
    /// Of a file that is gone, if it is not known how much it had. No file begins with it.
    pub(super) const UNKNOWN: Self = Self { bytes: u64::MAX, checksum: 0, may_grow: false };
}

/// What readers have of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Given {
    Nothing,
    Prefix(Prefix),
    /// It counts as read, whatever it has.
    All,
}

/// A file that is new or has changed.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) file: FoundFile,
    /// How long it has been unchanged.
    pub(super) quiet: Duration,
    pub(super) given: Given,
}

/// What readers get of a candidate.
#[derive(Debug)]
pub(super) struct Increment {
    pub(super) splits: Vec<Split>,
    /// What they have afterwards.
    pub(super) prefix: Prefix,
    /// If a rest is held back: how long the file must be unchanged before that is read.
    pub(super) held_for: Option<Duration>,
    /// Why the file cannot be continued. There are no splits then, and all of it counts as read.
    pub(super) conflict: Option<Conflict>,
    /// The last start of a row that was found within the prefix.
    pub(super) row_start: Option<RowStart>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Conflict {
    #[error("was replaced, shortened or edited after it was read")]
    Rewritten,
    #[error("has grown after it was read as a finished file")]
    Finished,
    #[error("has grown within its last row, which was read after {} s without a change", LAST_ROW_DELAY.as_secs())]
    CutRow,
}

/// How the listed bytes of a file end.
enum Ending {
    Complete,
    /// In a row that may go on.
    Open,
    /// Within a message, or a block of an archive or table.
    Damaged(FileError),
}

/// `None` if the file was removed or shortened since its listing, so that the next one decides. `known` is from the previous increment.
pub(super) fn inspect(
    form: &Form,
    candidate: &Candidate,
    known: Option<RowStart>,
) -> Result<Option<Increment>, FileError> {
    match (Inspection { form, file: &candidate.file, known, found: Cell::new(None) })
        .increment(candidate.given, candidate.quiet)
    {
        Err(FileError::Io { source, .. })
            if matches!(source.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) =>
        {
            Ok(None)
        }
        #[cfg(feature = "s3")]
        Err(FileError::S3(source)) if source.kind() == ErrorKind::NotFound => Ok(None),
        increment => increment.map(Some),
    }
}

struct Inspection<'a> {
    form: &'a Form,
    file: &'a FoundFile,
    /// Where scans may begin.
    known: Option<RowStart>,
    /// The last start of a row that they have reached.
    found: Cell<Option<RowStart>>,
}

impl Inspection<'_> {
    fn increment(&self, given: Given, quiet: Duration) -> Result<Increment, FileError> {
        let (size, path) = (self.file.bytes, &self.file.path);
        let from = match given {
            Given::Nothing => 0,
            Given::All => return self.skip(None),
            Given::Prefix(old) if old.bytes > size || self.prefix(old.bytes, old.may_grow)? != old => {
                return self.skip(Some(Conflict::Rewritten));
            }
            Given::Prefix(old) if old.bytes == size => {
                return Ok(Increment {
                    splits: Vec::new(),
                    prefix: old,
                    held_for: None,
                    conflict: None,
                    row_start: None,
                });
            }
            Given::Prefix(old) if !old.may_grow => return self.skip(Some(Conflict::Finished)),
            Given::Prefix(old) => old.bytes,
        };
        let (is_plain, is_transcoded) = self.encoding()?;
        // Scanning all old files would read a backlog twice, and in one task.
        let is_scanned = quiet < FRESH || !is_plain && (from > 0 || is_transcoded);
        let (complete, ending) = if is_scanned { self.scan(from)? } else { (size, Ending::Complete) };
        let held_for = match ending {
            Ending::Open if quiet < LAST_ROW_DELAY => Some(LAST_ROW_DELAY),
            Ending::Damaged(_) if quiet < FRESH => Some(FRESH),
            Ending::Damaged(error) => return Err(error),
            Ending::Open | Ending::Complete => None,
        };
        let end = match held_for {
            None => size,
            Some(_) if is_plain => complete.max(from),
            Some(_) => from,
        };
        let mut start = from;
        if 0 < from && from < end {
            let (last_row, position) = self.last_row(from, if is_plain { from } else { u64::MAX })?;
            if self.last_row(end, position)?.0 != last_row {
                return self.skip(Some(Conflict::CutRow));
            }
            start = position;
        }
        let splits = if is_plain || !is_scanned {
            cut(path, from..end, SPLIT_BYTES).collect()
        } else {
            Vec::from_iter((from < end).then(|| Split::of_prefix(path.clone(), start, end)))
        };
        let row_start = self.found.get().filter(|start| start.at <= end);
        Ok(Increment { splits, prefix: self.prefix(end, is_plain || is_scanned)?, held_for, conflict: None, row_start })
    }

    /// Counts the file as read.
    fn skip(&self, conflict: Option<Conflict>) -> Result<Increment, FileError> {
        let prefix = self.prefix(self.file.bytes, self.encoding()?.0)?;
        Ok(Increment { splits: Vec::new(), prefix, held_for: None, conflict, row_start: None })
    }

    fn prefix(&self, bytes: u64, may_grow: bool) -> Result<Prefix, FileError> {
        let mut file = self.form.store.open(self.file.path())?;
        let checksum = checksum(&mut file, bytes).map_err(FileError::io("read", self.file.path()))?;
        Ok(Prefix { bytes, checksum, may_grow })
    }

    /// Opens the first `bytes` of the file, at or before the row that has the byte before `position`.
    fn open(&self, bytes: u64, position: u64) -> Result<Option<OpenPart>, FileError> {
        OpenPart::open_from(self.form, Split::of_prefix(self.file.path.clone(), position.min(bytes), bytes), self.known)
    }

    /// Whether positions of rows are positions in the file, and whether it is text in another encoding than UTF-8.
    fn encoding(&self) -> Result<(bool, bool), FileError> {
        if self.form.framing == Framing::Whole || self.form.open.is_some() {
            return Ok((false, false));
        }
        let open = match self.open(self.file.bytes, 0) {
            Err(FileError::Damaged { .. } | FileError::Content { .. }) => None,
            open => open?,
        };
        Ok(open.map_or((false, false), |open| (open.rows.input.is_plain, open.rows.input.transcoded.is_some())))
    }

    /// The position behind the last complete row, or an earlier one, and what follows it.
    fn scan(&self, from: u64) -> Result<(u64, Ending), FileError> {
        if self.form.framing == Framing::Whole && self.form.open.is_none() {
            return Ok((0, Ending::Open));
        }
        let (mut complete, mut row) = (0, Vec::new());
        let mut scan = || {
            let near_end = from.max(self.file.bytes.saturating_sub(SAMPLE_BYTES));
            let Some(mut open) = self.open(self.file.bytes, near_end)? else { return Ok(Ending::Open) };
            while open.next(&mut row)? > 0 && !open.rows.is_cut {
                // A header may name another delimiter, on which the ends of quoted fields depend.
                open.role(&row)?;
                // Readers would refuse a title whose header is still to come.
                if !open.rows.csv.as_ref().is_some_and(CsvFile::lacks_header) {
                    complete = open.rows.at;
                    self.found.set(self.found.get().max(open.rows.next_start()));
                }
            }
            Ok(if open.rows.is_cut || complete == 0 { Ending::Open } else { Ending::Complete })
        };
        let ending = match scan() {
            Err(error @ FileError::Damaged { .. }) => Ending::Damaged(error),
            ending => ending?,
        };
        Ok((complete, ending))
    }

    /// In the first `bytes` of the file: the last row that begins before `position`, or the end of that row, and where it ends.
    fn last_row(&self, bytes: u64, position: u64) -> Result<(Vec<u8>, u64), FileError> {
        let (mut last, mut row) = (Vec::new(), Vec::new());
        let Some(mut open) = self.open(bytes, position)? else { return Ok((last, 0)) };
        while open.rows.at < position && open.next(&mut row)? > 0 {
            open.role(&row)?;
            std::mem::swap(&mut last, &mut row);
        }
        self.found.set(self.found.get().max(open.rows.next_start()));
        Ok((last, open.rows.at))
    }
}

/// Bytes of a file in parts of at most this size.
fn cut(path: &[u8], bytes: Range<u64>, split_bytes: u64) -> impl Iterator<Item = Split> + '_ {
    let last = bytes.end;
    bytes.step_by(split_bytes as usize).map(move |start| Split {
        path: path.to_owned(),
        start,
        end: last.min(start + split_bytes),
    })
}

#[cfg(test)]
mod tests;
