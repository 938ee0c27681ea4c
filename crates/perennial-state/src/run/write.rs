//! Writes a run.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;

use perennial_types::{KeyGroupRange, private};

use super::block::BlockWriter;
use super::file::Tail;
use super::{END_MAGIC, Entry, Filter, MAGIC, ROW_BYTES, Rank, Run, RunFile, index_hasher};
use crate::StateHome;
use crate::memory::{MappedVec, Memory};
use crate::spill_directory::SpillFile;

/// Smallest block. A look-up reads, checks and searches one block, so blocks are as small as the memory for their index allows.
const BLOCK_BYTES_MIN: u64 = 1 << 10;

/// Until a restored run is downloaded, each false positive of its filter is a remote read. That costs the same in every run, and is
/// cheapest to avoid in small ones.
const PRECISE_FILTER_BYTES_MAX: u64 = 2 << 20;

/// Bytes of one write.
const WRITE_BYTES: usize = 64 << 10;

/// The disk gets no more at once. A JobManager's log may be on it, and a sync of the log waits for all that the disk was given before.
const UNSYNCED_BYTES: u64 = 8 << 20;

/// What some runs take together.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunSizes {
    pub(crate) memory_bytes: u64,
    pub(crate) disk_bytes: u64,
}

impl RunSizes {
    pub(crate) fn of(runs: &[Arc<Run>]) -> Self {
        let memory_bytes = runs.iter().map(|run| run.memory_bytes()).sum();
        Self { memory_bytes, disk_bytes: runs.iter().map(|run| run.bytes()).sum() }
    }
}

/// How much memory the index and the filter of a run take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunShape {
    pub(crate) block_bytes: u64,
    pub(crate) filter_bytes_max: u64,
    /// Up to this size, a filter gets more bits for each key than usual.
    pub(crate) precise_filter_bytes: u64,
}

impl RunShape {
    /// For a new run of a store that has `all` runs, and so much memory for their indexes and filters. The run takes the place of `merged`.
    pub(crate) fn within(memory: u64, all: RunSizes, merged: RunSizes) -> Self {
        let index_bytes = memory / 5;
        let block_bytes = (all.disk_bytes / (index_bytes / ROW_BYTES).max(1 << 12)).max(BLOCK_BYTES_MIN);
        let free_meanwhile = memory.saturating_sub(all.memory_bytes + merged.disk_bytes / block_bytes * ROW_BYTES);
        // A merge of all runs needs a second index, and newer runs need filters.
        let free_afterwards = memory.saturating_sub(all.memory_bytes - merged.memory_bytes + index_bytes);
        let filter_bytes_max = free_meanwhile.min(free_afterwards / 3 * 2).max(memory / 64).max(1 << 12);
        Self { block_bytes, filter_bytes_max, precise_filter_bytes: 0 }
    }

    /// For so many bytes of a store that is in memory. A restore reads the index before its task starts, so large runs have larger blocks.
    pub(crate) fn for_restore(home: &StateHome, bytes: u64) -> Self {
        Self {
            block_bytes: (bytes >> 12).clamp(BLOCK_BYTES_MIN, 8 << 10),
            filter_bytes_max: home.budget.limit() / 32,
            precise_filter_bytes: (bytes / 32).min(PRECISE_FILTER_BYTES_MAX),
        }
    }

    /// Bytes of the filter of a run with so many entries.
    pub(crate) fn filter_bytes(self, entries: u64) -> u64 {
        Filter::bytes_for(entries, self.precise_filter_bytes, self.filter_bytes_max)
    }
}

/// Takes entries in their order.
pub(crate) struct RunWriter {
    place: SpillFile,
    file: File,
    groups: KeyGroupRange,
    version: u32,
    block: BlockWriter,
    ranks: MappedVec<Rank>,
    offsets: MappedVec<u64>,
    filter: Filter,
    /// The ranks of the open block. Each misses the cache in the filter, so it is added only after its prefetch.
    unfiltered: Vec<Rank>,
    entries: u64,
    last: Rank,
    /// Finished blocks that are not written yet.
    buffer: Vec<u8>,
    written: u64,
    synced: u64,
    synced_crc: u32,
    crc: crc32fast::Hasher,
}

impl RunWriter {
    /// A run for at most so many entries.
    pub(crate) fn new(home: &StateHome, entries_max: u64, shape: RunShape) -> io::Result<Self> {
        let place = home.directory.new_file()?;
        let file = private::file().read(true).write(true).create_new(true).open(&place.path);
        let file = file.map_err(|error| place.cannot_write(error))?;
        Ok(Self {
            place,
            file,
            groups: home.groups,
            version: home.run_version,
            block: BlockWriter::new(home.run_version, usize::try_from(shape.block_bytes).unwrap_or(usize::MAX)),
            ranks: MappedVec::new_in(Memory),
            offsets: MappedVec::new_in(Memory),
            filter: Filter::new(shape.filter_bytes(entries_max)),
            unfiltered: Vec::new(),
            entries: 0,
            last: Rank(0),
            buffer: [MAGIC, home.run_version.to_le_bytes()].concat(),
            written: 0,
            synced: 0,
            synced_crc: 0,
            crc: crc32fast::Hasher::new(),
        })
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, entry: Entry<'_>) -> io::Result<()> {
        let rank = entry.rank;
        debug_assert!(self.last <= rank, "entries come in their order");
        if (self.block.is_full() && rank != self.last) || rank.group() != self.last.group() {
            self.end_block()?;
        }
        if self.block.is_empty() {
            self.ranks.push(rank);
            self.offsets.push(self.written + self.buffer.len() as u64);
        }
        self.block.push(entry);
        self.filter.prefetch(rank);
        self.unfiltered.push(rank);
        (self.entries, self.last) = (self.entries + 1, rank);
        Ok(())
    }

    #[inline(never)]
    fn end_block(&mut self) -> io::Result<()> {
        if !self.block.is_empty() {
            let at = self.buffer.len();
            self.block.finish(&mut self.buffer);
            let crc = crc32fast::hash(self.buffer.get(at..).unwrap_or_default());
            self.buffer.extend_from_slice(&crc.to_le_bytes());
            self.unfiltered.drain(..).for_each(|rank| self.filter.add(rank));
        }
        if self.buffer.len() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write_all(&self.buffer).map_err(|error| self.place.cannot_write(error))?;
        self.crc.update(&self.buffer);
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        if self.written - self.synced >= UNSYNCED_BYTES {
            self.file.sync_data().map_err(|error| self.place.cannot_write(error))?;
            (self.synced, self.synced_crc) = (self.written, self.crc.clone().finalize());
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Run> {
        self.end_block()?;
        self.write()?;
        let mut ranks = std::mem::replace(&mut self.ranks, MappedVec::new_in(Memory));
        let mut offsets = std::mem::replace(&mut self.offsets, MappedVec::new_in(Memory));
        let (filter, index_at) = (std::mem::replace(&mut self.filter, Filter::new(0)), self.written);
        let rows = ranks.iter().zip(&offsets).flat_map(|(rank, offset)| [rank.0, *offset]);
        let mut crc = index_hasher(self.version);
        for word in rows.chain(filter.0.iter().copied()).chain([index_at, ranks.len() as u64, self.entries]) {
            self.buffer.extend_from_slice(&word.to_le_bytes());
            if self.buffer.len() >= WRITE_BYTES {
                crc.update(&self.buffer);
                self.write()?;
            }
        }
        crc.update(&self.buffer);
        self.buffer.extend([crc.finalize().to_le_bytes(), END_MAGIC].concat());
        self.write()?;
        offsets.push(index_at);
        ranks.shrink_to_fit();
        offsets.shrink_to_fit();
        let Self { place, version, groups, entries, written: bytes, crc, synced, synced_crc, .. } = self;
        let (number, stored) = (place.number, Arc::default());
        let crc = crc.finalize();
        let tail = Tail { range: synced..bytes, crc_before: synced_crc, crc };
        let file = Arc::new(RunFile::new(place.into(), None).with_tail(Some(tail)));
        Ok(Run { file, number, version, stored, groups, ranks, offsets, filter, entries, bytes, crc })
    }
}
