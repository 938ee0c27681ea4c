//! Reads runs from front to back.

use std::ops::Range;
use std::sync::Arc;

use perennial_types::KeyGroup;

use super::{BlockReader, Entry, Rank, Run, RunFile};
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
    reader: BlockReader,
    group: KeyGroup,
    rank: Rank,
    /// Whether it waits for a restored run to be downloaded and verified.
    waits: bool,
}

impl Cursor {
    /// A cursor in front of the first entry.
    pub(crate) fn new(run: Arc<Run>) -> Self {
        Self {
            blocks: run.own_blocks(),
            run,
            buffer: Vec::new(),
            buffered: 0..0,
            reader: BlockReader::default(),
            group: KeyGroup(0),
            rank: Rank(0),
            waits: true,
        }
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
        if !self.reader.has_next() && !self.next_block()? {
            return Ok(false);
        }
        self.reader.advance(&self.buffer).ok_or_else(|| self.run.malformed(self.buffered.start))?;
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
        let opened = self.run.open_block(&self.buffer, start..end, extent.start, &mut self.reader);
        // The checksum of the whole file tells a bad format from a damaged copy, which the next attempt may bypass.
        opened.map_err(|error| self.run.file.wait_until_here().map_or_else(StateFileError::Read, |()| error))?;
        self.group = self.run.ranks.get(block).map_or(self.group, |rank| rank.group());
        Ok(true)
    }

    #[inline]
    fn key(&self) -> &[u8] {
        self.reader.key(&self.buffer)
    }

    /// The entry at which it stands.
    #[inline]
    pub(crate) fn entry(&self) -> Entry<'_> {
        Entry { rank: self.rank, key: self.key(), value: self.reader.value(&self.buffer) }
    }
}

/// Several runs as one: of each key the entry of the newest run that has it.
pub(crate) struct Merged {
    /// Oldest first.
    cursors: Vec<Cursor>,
    /// Ranks and numbers of the cursors that have not ended, sorted by their current entries. Of equal entries the newest is first.
    order: Vec<(Rank, usize)>,
    /// So many of them stand at the key that was handed out last.
    done: usize,
}

impl Merged {
    /// Of these runs, oldest first.
    pub(crate) fn new(runs: &[Arc<Run>]) -> Self {
        let cursors = runs.iter().map(|run| Cursor::new(Arc::clone(run))).collect();
        Self { cursors, order: (0..runs.len()).map(|number| (Rank(0), number)).collect(), done: runs.len() }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Entry<'_>>, StateFileError> {
        while let Some(place) = self.done.checked_sub(1) {
            self.done = place;
            self.advance(place)?;
        }
        let mut in_order = self.order.iter().filter_map(|(_, number)| self.cursors.get(*number));
        let Some(first) = in_order.next() else { return Ok(None) };
        self.done = 1 + in_order.take_while(|other| other.rank == first.rank && other.key() == first.key()).count();
        Ok(Some(first.entry()))
    }

    /// Advances the cursor at a place of the order, and moves it to its place among those behind it.
    #[inline]
    fn advance(&mut self, mut place: usize) -> Result<(), StateFileError> {
        let Self { cursors, order, .. } = self;
        let Some(&(_, number)) = order.get(place) else { return Ok(()) };
        if !cursors.get_mut(number).map_or(Ok(false), Cursor::advance)? {
            order.remove(place);
            return Ok(());
        }
        let Some(mine) = cursors.get(number) else { return Ok(()) };
        let is_before = |&(rank, other): &(Rank, usize)| {
            let wins_tie = |theirs: &Cursor| (theirs.key(), number) < (mine.key(), other);
            rank < mine.rank || (rank == mine.rank && cursors.get(other).is_some_and(wins_tie))
        };
        while let Some([slot, next]) = order.get_mut(place..place + 2)
            && is_before(next)
        {
            *slot = *next;
            place += 1;
        }
        if let Some(slot) = order.get_mut(place) {
            *slot = (mine.rank, number);
        }
        Ok(())
    }
}
