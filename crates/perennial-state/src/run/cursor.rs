//! Reads runs from front to back.

use std::ops::Range;
use std::sync::Arc;

use perennial_types::KeyGroup;

use super::{Entry, Located, Rank, Run, RunFile};
use crate::StateFileError;

/// Blocks are read together up to this size.
const READ_BYTES: u64 = 64 << 10;

/// Stands at one entry of a run.
#[derive(Clone)]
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
    /// Whether it waits for a restored run to be downloaded and verified.
    waits: bool,
}

impl Cursor {
    /// A cursor in front of the first entry.
    pub(crate) fn new(run: Arc<Run>) -> Self {
        let blocks = run.own_blocks();
        let (buffer, at) = (Vec::new(), Located::default());
        Self { run, blocks, buffer, buffered: 0..0, left: 0..0, group: KeyGroup(0), rank: Rank(0), at, waits: true }
    }

    /// A cursor in front of the entry with this number, in a run whose entries have their numbers as ranks. It waits for no download.
    pub(crate) fn before(run: Arc<Run>, number: u64) -> Result<Self, StateFileError> {
        let block = run.ranks.partition_point(|first| *first <= Rank(number)).saturating_sub(1);
        let Rank(first) = run.ranks.get(block).copied().unwrap_or(Rank(number));
        let mut cursor = Self { blocks: block..run.ranks.len(), waits: false, ..Self::new(run) };
        (first..number).try_for_each(|_| cursor.advance().map(drop))?;
        Ok(cursor)
    }

    pub(crate) fn run(&self) -> &Arc<Run> {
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
        self.at = at.ok_or_else(|| self.run.damaged(self.buffered.start, "a state entry is truncated"))?;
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
            self.buffered = extent.start..end;
            let read = if self.waits { RunFile::read_in_order } else { RunFile::read_and_close };
            read(&self.run.file, self.buffered.clone(), &mut self.buffer).map_err(StateFileError::Read)?;
        }
        let [start, end] = [extent.start, extent.end].map(|offset| (offset - self.buffered.start) as usize);
        let payload = self.run.checked(self.buffer.get(start..end).unwrap_or_default(), extent.start);
        // The checksum of the whole file tells a bad format from a damaged copy, which the next attempt may bypass.
        let payload =
            payload.map_err(|error| self.run.file.wait_until_here().map_or_else(StateFileError::Read, |()| error))?;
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
    /// Oldest first.
    cursors: Vec<Cursor>,
    /// Numbers of the cursors that have not ended, sorted by their current entries. Of equal entries the newest is first.
    order: Vec<usize>,
    /// So many of them stand at the key that was handed out last.
    done: usize,
}

impl Merged {
    /// Of these runs, oldest first.
    pub(crate) fn new(runs: &[Arc<Run>]) -> Self {
        let cursors = runs.iter().map(|run| Cursor::new(Arc::clone(run))).collect();
        Self { cursors, order: (0..runs.len()).collect(), done: runs.len() }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Entry<'_>>, StateFileError> {
        while let Some(place) = self.done.checked_sub(1) {
            self.done = place;
            self.advance(place)?;
        }
        let mut in_order = self.order.iter().filter_map(|number| self.cursors.get(*number));
        let Some(first) = in_order.next() else { return Ok(None) };
        self.done = 1 + in_order.take_while(|other| other.rank == first.rank && other.key() == first.key()).count();
        Ok(Some(first.entry()))
    }

    /// Advances the cursor at a place of the order, and moves it to its place among those behind it.
    #[inline]
    fn advance(&mut self, mut place: usize) -> Result<(), StateFileError> {
        let Self { cursors, order, .. } = self;
        let Some(&number) = order.get(place) else { return Ok(()) };
        if !cursors.get_mut(number).map_or(Ok(false), Cursor::advance)? {
            order.remove(place);
            return Ok(());
        }
        let is_before = |other: usize| {
            let Some((theirs, mine)) = cursors.get(other).zip(cursors.get(number)) else { return false };
            theirs.rank.cmp(&mine.rank).then_with(|| (theirs.key(), number).cmp(&(mine.key(), other))).is_lt()
        };
        while order.get(place + 1).is_some_and(|other| is_before(*other)) {
            order.swap(place, place + 1);
            place += 1;
        }
        Ok(())
    }
}
