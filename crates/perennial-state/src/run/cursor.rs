//! Reads runs from front to back.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use perennial_types::KeyGroup;

use super::{Entry, Located, Rank, Run};
use crate::StateFileError;

/// Blocks are read together up to this size.
const READ_BYTES: u64 = 64 << 10;

/// Stands at one entry of a run. It has no file open between its reads, because a queue may have a thousand cursors.
pub(crate) struct Cursor {
    run: Arc<Run>,
    /// The blocks that are still to come.
    blocks: Range<usize>,
    buffer: Vec<u8>,
    /// Where the buffer's bytes are in the file.
    buffered: Range<u64>,
    /// What is left of the block at hand, in the buffer.
    left: Range<usize>,
    group: KeyGroup,
    rank: Rank,
    at: Located,
}

impl Cursor {
    /// A cursor in front of the first entry.
    pub(crate) fn new(run: Arc<Run>) -> Self {
        let first = run.ranks.partition_point(|rank| rank.group().0 < run.groups.first);
        let end = run.ranks.partition_point(|rank| rank.group().0 <= run.groups.last);
        let (buffer, at) = (Vec::new(), Located::default());
        Self { run, blocks: first..end, buffer, buffered: 0..0, left: 0..0, group: KeyGroup(0), rank: Rank(0), at }
    }

    pub(crate) fn run(&self) -> &Run {
        &self.run
    }

    /// Goes to the next entry. Returns whether there is one.
    #[inline]
    pub(crate) fn advance(&mut self) -> Result<bool, StateFileError> {
        if self.left.is_empty() && !self.next_block()? {
            return Ok(false);
        }
        let block = self.buffer.get(..self.left.end).unwrap_or_default();
        let at = Located::at(block, self.left.start);
        self.at = at.ok_or_else(|| self.run.damaged(self.buffered.start, "an entry is cut off"))?;
        self.left.start = self.at.end;
        self.rank = Rank::of(self.group, self.key());
        Ok(true)
    }

    fn next_block(&mut self) -> Result<bool, StateFileError> {
        let Some(block) = self.blocks.next() else { return Ok(false) };
        let extent = self.run.extent(block..block + 1);
        if extent.end > self.buffered.end {
            let ends = self.blocks.clone().map(|next| self.run.extent(next..next + 1).end);
            let end = ends.take_while(|end| end - extent.start <= READ_BYTES).last().unwrap_or(extent.end);
            self.run.wait_until_here().map_err(StateFileError::Read)?;
            let place = &self.run.place;
            let file = File::open(&place.path).map_err(|error| StateFileError::Read(place.cannot_read(error)))?;
            self.buffered = extent.start..end;
            self.run.read(&file, &self.buffered, &mut self.buffer)?;
        }
        let [start, end] = [extent.start, extent.end].map(|offset| (offset - self.buffered.start) as usize);
        let payload = self.run.checked(self.buffer.get(start..end).unwrap_or_default(), extent.start)?;
        self.left = start..start + payload.len();
        self.group = self.run.ranks.get(block).map_or(self.group, |rank| rank.group());
        Ok(true)
    }

    #[inline]
    fn key(&self) -> &[u8] {
        self.buffer.get(self.at.key.clone()).unwrap_or_default()
    }

    /// The entry at which it stands.
    #[inline]
    pub(crate) fn entry(&self) -> Entry<'_> {
        let value = self.at.value.clone().and_then(|value| self.buffer.get(value));
        Entry { rank: self.rank, key: self.key(), value }
    }
}

/// Several runs as one: of each key the entry of the newest run that has it.
pub(crate) struct Merged {
    /// Newest first, each with whether its entry was dealt with.
    cursors: Vec<(Cursor, bool)>,
}

impl Merged {
    /// Of these runs, oldest first.
    pub(crate) fn new(runs: &[Arc<Run>]) -> Self {
        Self { cursors: runs.iter().rev().map(|run| (Cursor::new(Arc::clone(run)), true)).collect() }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Entry<'_>>, StateFileError> {
        let mut at = 0;
        while let Some((cursor, is_done)) = self.cursors.get_mut(at) {
            match std::mem::take(is_done) && !cursor.advance()? {
                true => drop(self.cursors.remove(at)),
                false => at += 1,
            }
        }
        let Some(rank) = self.cursors.iter().map(|(cursor, _)| cursor.rank).min() else { return Ok(None) };
        let of_rank = self.cursors.iter().enumerate().filter(|(_, (cursor, _))| cursor.rank == rank);
        let first = of_rank.min_by_key(|(_, (cursor, _))| cursor.key()).map_or(0, |(at, _)| at);
        let Some(((first, is_done), older)) = self.cursors.get_mut(first..).and_then(<[_]>::split_first_mut) else {
            return Ok(None);
        };
        *is_done = true;
        older.iter_mut().for_each(|(cursor, is_done)| *is_done = cursor.rank == rank && cursor.key() == first.key());
        Ok(Some(first.entry()))
    }
}
