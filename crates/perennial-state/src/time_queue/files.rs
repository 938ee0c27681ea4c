//! The part of a queue that is on disk: files sorted by time, each read from front to back.
//!
//! Each file costs a buffer, so many files are merged beside the task. The task goes on taking entries from them meanwhile. Both go through
//! the entries in the same order, so the task leaves out as many entries of the result as it has taken.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use perennial_types::MaxParallelism;

use crate::background::{Background, Patience, drop_aside};
use crate::entries::EntryLayout;
use crate::run::{Cursor, Entry, Rank, RunAt, RunShape, RunWriter, entries_of};
use crate::store::{JOINS_TIMES, decode, first_to_merge};
use crate::{Run, StateFileError, StateHome};

/// Memory of a cursor.
const CURSOR_BYTES: u64 = 64 << 10;

/// Fewer files are not worth a merge.
const MERGED_MIN: usize = 16;

/// With half as many files the task slows down for their merge, and with more it stands still.
const FILES_MAX: usize = 128;

/// So many files of snapshots and restores count as one. A task that waits makes no fewer of them, and only delays its checkpoints.
const SNAPSHOT_FILES_PER_FILE: usize = 8;

const SHAPE: RunShape = RunShape { block_bytes: 60 << 10, filter_bytes_max: 0, precise_filter_bytes: 0 };

/// Writes keys with their times as values. They are ranked by their order.
pub(super) struct Writer(RunWriter, u64);

impl Writer {
    pub(super) fn new(home: &StateHome) -> io::Result<Self> {
        Ok(Self(RunWriter::new(home, 0, SHAPE)?, 0))
    }

    pub(super) fn push(&mut self, time: i64, key: &[u8]) -> io::Result<()> {
        self.1 += 1;
        self.0.push(Entry { rank: Rank(self.1 - 1), key, value: Some(&time.to_le_bytes()) })
    }

    pub(super) fn finish(self) -> io::Result<Run> {
        self.0.finish()
    }
}

/// Why a queue has a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The memory was full, or the file is the result of a merge.
    Spill,
    Snapshot,
    /// The file is restored, perhaps after a rescale. Keys outside the groups of its run are skipped.
    Restore,
}

/// A file at its next entry.
#[derive(Clone)]
struct Reader {
    cursor: Cursor,
    /// The number of that entry.
    position: u64,
    origin: Origin,
}

impl Reader {
    fn run(&self) -> &Run {
        self.cursor.run()
    }
}

pub(super) struct Files {
    /// By the time of their next entry, and then by their numbers. A newer file has a higher number.
    cursors: BTreeMap<(i64, u64), Box<Reader>>,
    next_number: u64,
    merge: Option<Merge>,
    layout: EntryLayout,
    max_parallelism: MaxParallelism,
}

/// A merge of the files with these numbers. Dropped, it stops.
struct Merge {
    numbers: RangeInclusive<u64>,
    /// Entries that the task has taken from these files since.
    taken: u64,
    result: Background<Result<Run, StateFileError>>,
}

impl Files {
    pub(super) fn new(layout: EntryLayout, max_parallelism: MaxParallelism) -> Self {
        Self { cursors: BTreeMap::new(), next_number: 0, merge: None, layout, max_parallelism }
    }

    /// Adds a file that is newer than the others, from the entry at `position` on.
    pub(super) fn push(&mut self, run: Arc<Run>, position: u64, origin: Origin) -> Result<(), StateFileError> {
        self.next_number += 1;
        self.read_on(Box::new(Reader { cursor: Cursor::before(run, position)?, position, origin }), self.next_number)
    }

    /// All files, oldest first.
    pub(super) fn positions(&self) -> Vec<RunAt> {
        self.by_age().into_values().map(|reader| (Arc::clone(reader.cursor.run()), reader.position)).collect()
    }

    pub(super) fn is_downloading(&self) -> bool {
        self.cursors.values().any(|reader| reader.run().is_under_way())
    }

    fn by_age(&self) -> BTreeMap<u64, &Reader> {
        self.cursors.iter().map(|((_, number), reader)| (*number, &**reader)).collect()
    }

    /// Time of the first entry.
    pub(super) fn first(&self) -> Option<i64> {
        self.cursors.first_key_value().map(|((time, _), _)| *time)
    }

    /// Takes the first entry, and gives its time and key to `read`.
    pub(super) fn pop<T>(&mut self, read: impl FnOnce(i64, &[u8]) -> T) -> Result<Option<T>, StateFileError> {
        let Some(((time, number), mut reader)) = self.cursors.pop_first() else { return Ok(None) };
        self.merge.iter_mut().for_each(|merge| merge.taken += u64::from(merge.numbers.contains(&number)));
        let read = read(time, reader.cursor.entry().key);
        reader.position += 1;
        self.read_on(reader, number)?;
        Ok(Some(read))
    }

    /// A merge has cursors of its own.
    pub(super) fn memory_bytes(&self) -> u64 {
        let buffers: u64 = self.cursors.values().map(|reader| reader.run().bytes().min(CURSOR_BYTES)).sum();
        buffers * if self.merge.is_some() { 2 } else { 1 }
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.cursors.values().map(|cursor| cursor.run().bytes()).sum()
    }

    /// Takes the result of a merge that is over, and begins the next merge if it is time.
    pub(super) fn merge(&mut self, home: &StateHome) -> Result<(), StateFileError> {
        if let Some(Merge { numbers, taken, result }) = &mut self.merge {
            let spilled = self.cursors.values().filter(|reader| reader.origin == Origin::Spill).count();
            let room = FILES_MAX.checked_sub(spilled + (self.cursors.len() - spilled) / SNAPSHOT_FILES_PER_FILE);
            let patience = room.map_or(Patience::Endless, |room| Patience::with_room(room, FILES_MAX / 2));
            let Some(run) = result.take(patience).transpose()? else { return Ok(()) };
            let mut merged: Vec<_> = self.cursors.extract_if(.., |(_, number), _| numbers.contains(number)).collect();
            merged.sort_by_key(|((_, number), _)| *number);
            run.replaces(&mut merged.iter().map(|(_, reader)| (reader.run(), reader.position)));
            drop_aside(entries_of(merged.iter().map(|(_, reader)| reader.run())), merged);
            let (position, number) = (*taken, *numbers.end());
            let reader = Reader { cursor: Cursor::before(Arc::new(run), position)?, position, origin: Origin::Spill };
            self.merge = None;
            self.read_on(Box::new(reader), number)?;
        }
        if self.cursors.len() < MERGED_MIN {
            return Ok(());
        }
        let mut by_age = self.by_age();
        let downloading = by_age.iter().rfind(|(_, reader)| reader.run().is_under_way()).map(|(number, _)| *number);
        by_age.retain(|number, _| Some(*number) > downloading);
        let first = first_to_merge(&Vec::from_iter(by_age.values().map(|reader| reader.run().bytes())), JOINS_TIMES);
        let Some(&first) = first.and_then(|first| by_age.keys().nth(first)) else { return Ok(()) };
        let cursors = self.cursors.iter().filter(|((_, number), _)| *number >= first);
        let files = Self { cursors: cursors.map(|(at, cursor)| (*at, cursor.clone())).collect(), merge: None, ..*self };
        let (entries, home) = (entries_of(files.cursors.values().map(|reader| reader.run())), home.clone());
        let result = Background::start_stoppable(entries, move |stop| files.write(&home, stop));
        let (numbers, result) = (first..=self.next_number, result.map_err(StateFileError::Write)?);
        self.merge = Some(Merge { numbers, taken: 0, result });
        Ok(())
    }

    /// Writes all entries into one file.
    fn write(mut self, home: &StateHome, stop: &AtomicBool) -> Result<Run, StateFileError> {
        let mut writer = Writer::new(home).map_err(StateFileError::Write)?;
        while !stop.load(Ordering::Relaxed)
            && let Some(written) = self.pop(|time, key| writer.push(time, key))?
        {
            written.map_err(StateFileError::Write)?;
        }
        writer.finish().map_err(StateFileError::Write)
    }

    /// Puts a file in its place by its next entry.
    fn read_on(&mut self, mut reader: Box<Reader>, number: u64) -> Result<(), StateFileError> {
        while reader.cursor.advance()? {
            let Entry { key, value, .. } = reader.cursor.entry();
            let group = || self.layout.key_group(key, self.max_parallelism).map_err(StateFileError::in_run::<(), i64>);
            if reader.origin != Origin::Restore || reader.run().groups().contains(group()?) {
                self.cursors.insert((decode::<(), i64, i64>(value.unwrap_or_default())?, number), reader);
                return Ok(());
            }
            reader.position += 1;
        }
        // It takes long to remove a large file. A merge is of no use once all entries are taken.
        drop_aside(entries_of([reader.run()]), (reader, self.merge.take_if(|_| self.cursors.is_empty())));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_files_of_snapshots_do_not_make_the_task_wait_for_a_long_merge() {
        let home = StateHome::alone(u64::MAX);
        let mut files = Files::new(EntryLayout::of::<u64, ()>(), home.max_parallelism);
        let (_finish, finished) = channel::<()>();
        let long_merge = move || {
            _ = finished.recv_timeout(Duration::from_secs(60));
            Err(StateFileError::Write(io::Error::other("the task has waited for the merge")))
        };
        let result = Background::start(usize::MAX, long_merge).unwrap();
        files.merge = Some(Merge { numbers: 0..=0, taken: 0, result });
        for key in 0..2 * FILES_MAX as u64 {
            let mut writer = Writer::new(&home).unwrap();
            writer.push(0, &key.to_le_bytes()).unwrap();
            files.push(Arc::new(writer.finish().unwrap()), 0, Origin::Snapshot).unwrap();
            files.merge(&home).unwrap();
        }
        assert!(files.merge.is_some());
    }
}
