//! A run: a sorted file of entries that never changes. What a store flushes, what a checkpoint has, and what a restore opens
//! are the same bytes.
//!
//! ```text
//! magic "PRNR", u32 version
//! blocks   entries of one key group (`run/block.rs`), u32 crc of these
//! index    for each block: u64 rank of its first entry, u64 offset
//! filter   u64 words; none if the filter would be too large for memory
//! footer   u64 offset of the index, u64 blocks, u64 entries, u32 crc from the index up to here, magic "RNRP"
//! ```
//! Numbers are little endian, checksums CRC-32. Entries are sorted by [`Rank`], then by the bytes of their keys. Entries
//! of one rank are in one block. A run says nothing of whose it is and of which types: the state file that names it does.
//!
//! Versions 1 and 2 differ only in their blocks, so a TaskManager of 0.1.5 can prefetch the index of both.

mod arrival;
mod block;
mod checkpoint;
mod cursor;
mod file;
mod filter;
mod flush;
mod sample;
mod search;
mod sort;
#[cfg(test)]
mod tests;
mod upload;
mod write;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use perennial_types::{KeyGroup, KeyGroupRange, StateFile};
use xxhash_rust::xxh3::xxh3_64;

use crate::StateFileError;
use crate::memory::{MappedVec, Memory};
use arrival::Arrival;
use block::BlockReader;
pub use checkpoint::read_runs;
pub(crate) use cursor::{Cursor, Merged};
pub(crate) use file::RunFile;
use filter::Filter;
pub(crate) use flush::{Flush, FrozenRuns, RunAt, WriteRuns};
pub(crate) use sample::{LiveEntry, SAMPLED_BYTES, sample_live};
pub(crate) use search::{Each, Search};
pub(crate) use sort::sort;
use upload::Stored;
pub use upload::{Destination, RunUpload, SnapshotCount};
pub(crate) use write::{RunShape, RunSizes, RunWriter};

const MAGIC: [u8; 4] = *b"PRNR";
const END_MAGIC: [u8; 4] = *b"RNRP";
const HEAD_BYTES: u64 = 8;
const ROW_BYTES: u64 = 16;
const FOOTER_BYTES: u64 = 32;

/// Index and filter are read in pieces of this size, so they are never in memory twice.
const TAIL_PIECE_BYTES: u64 = 1 << 20;

/// Where a key stands in a run: its key group, then the upper 48 bits of XXH3-64 of its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank(pub(crate) u64);

impl Rank {
    #[inline]
    pub(crate) fn of(group: KeyGroup, key: &[u8]) -> Self {
        Self(u64::from(group.0) << 48 | xxh3_64(key) >> 16)
    }

    pub(crate) fn group(self) -> KeyGroup {
        KeyGroup((self.0 >> 48) as u16)
    }
}

/// An encoded key with its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub(crate) rank: Rank,
    pub(crate) key: &'a [u8],
    /// None says that the key is removed, whatever older runs have of it.
    pub(crate) value: Option<&'a [u8]>,
}

/// A run on the local disk, with its index and filter in memory. The file goes with it.
pub struct Run {
    /// After a rescale, the tasks of an executor share the file of a restored run.
    file: Arc<RunFile>,
    number: u64,
    version: u32,
    stored: Arc<Mutex<Stored>>,
    /// Entries of other key groups are out of date: another subtask has had these keys since.
    groups: KeyGroupRange,
    ranks: MappedVec<Rank>,
    /// Where each block begins, and where the last one ends.
    offsets: MappedVec<u64>,
    filter: Filter,
    entries: u64,
    bytes: u64,
    crc: u32,
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run").field("file", &self.file).finish_non_exhaustive()
    }
}

impl Run {
    /// The newest version of the format. All earlier versions are read too.
    pub const VERSION: u32 = perennial_types::RUN_VERSION;

    /// The length of the footer, with which the file of a run ends.
    pub const FOOTER_BYTES: u64 = FOOTER_BYTES;

    /// A restore delays the download of a run of at least this size.
    pub const DEFERRED_BYTES_MIN: u64 = 16 << 20;

    /// Where the index begins in a file with this footer at `footer_at`. A restore reads from there to the end before its task starts.
    pub fn index_offset(footer: &[u8], footer_at: u64) -> Option<u64> {
        Footer::parse(footer, footer_at).map(|footer| footer.index_at)
    }

    /// No other run of the process has this number.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The same run for checkpoints, which only name and copy it.
    fn without_index(&self) -> Self {
        let (ranks, offsets) = (MappedVec::new_in(Memory), MappedVec::new_in(Memory));
        let (file, stored) = (Arc::clone(&self.file), Arc::clone(&self.stored));
        Self { file, stored, ranks, offsets, filter: Filter::new(0), ..*self }
    }

    /// Fails if its local file is known to be damaged, or will never arrive.
    pub(crate) fn check_usable(&self) -> io::Result<()> {
        self.file.check_usable()
    }

    /// About so many of its entries are of the key groups that count.
    pub(crate) fn own_entries(&self) -> u64 {
        self.entries / self.ranks.len().max(1) as u64 * self.own_blocks().len() as u64
    }

    /// Frees the filter of a run that is only merged, and never searched.
    pub(crate) fn without_filter(self) -> Self {
        Self { filter: Filter::new(0), ..self }
    }

    pub(crate) fn entries(&self) -> u64 {
        self.entries
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Bytes of index and filter.
    pub(crate) fn memory_bytes(&self) -> u64 {
        ROW_BYTES * self.ranks.len() as u64 + self.filter.bytes()
    }

    pub(crate) fn groups(&self) -> KeyGroupRange {
        self.groups
    }

    /// Opens a run of a checkpoint that is here, or on its way. Only the entries of these key groups count.
    fn open(file: Arc<RunFile>, named: &StateFile, groups: KeyGroupRange) -> Result<Self, StateFileError> {
        let read = |range: Range<u64>| {
            let mut bytes = Vec::new();
            file.read_and_close(range, &mut bytes).map(|()| bytes)
        };
        let tail = Tail::read(&named.name, named.bytes, &read).or_else(|error| {
            if matches!(error, StateFileError::Read(_)) {
                return Err(error);
            }
            // The checksum of the whole file tells a bad format from a damaged copy, which the next attempt may bypass.
            file.wait_until_here().map_err(StateFileError::Read)?;
            Tail::read(&named.name, named.bytes, &read)
        });
        let Tail { version, ranks, offsets, filter, entries } = tail?;
        let (number, stored) = (file.place.directory.next_number(), Arc::default());
        let StateFile { bytes, crc, .. } = *named;
        Ok(Self { file, number, version, stored, groups, ranks, offsets, filter, entries, bytes, crc })
    }

    /// Whether its file is still being brought here.
    pub fn is_under_way(&self) -> bool {
        self.file.is_under_way()
    }

    /// False says that no key of this rank is here.
    #[inline]
    fn may_have(&self, rank: Rank) -> bool {
        self.groups.contains(rank.group()) && self.filter.may_have(rank)
    }

    /// Moves `reader` to the entry of a key in the block that was read at `offset`. Returns whether the block has the key.
    fn find(
        &self,
        block: &[u8],
        offset: u64,
        rank: Rank,
        key: &[u8],
        reader: &mut BlockReader,
    ) -> Result<bool, StateFileError> {
        self.open_block(block, 0..block.len(), offset, reader)?;
        reader.seek(block, rank, key).ok_or_else(|| self.malformed(offset))
    }

    /// The blocks of the key groups that count.
    fn own_blocks(&self) -> Range<usize> {
        let first = self.ranks.partition_point(|rank| rank.group().0 < self.groups.first);
        first..self.ranks.partition_point(|rank| rank.group().0 <= self.groups.last)
    }

    /// Where some blocks lie in the file.
    fn extent(&self, blocks: Range<usize>) -> Range<u64> {
        let offset = |block: usize| self.offsets.get(block).copied().unwrap_or_default();
        offset(blocks.start)..offset(blocks.end)
    }

    /// Verifies the block in a range of `bytes`, which was read at `offset`, and moves `reader` in front of its entries.
    fn open_block(
        &self,
        bytes: &[u8],
        block: Range<usize>,
        offset: u64,
        reader: &mut BlockReader,
    ) -> Result<(), StateFileError> {
        match bytes.get(block.clone()).and_then(<[u8]>::split_last_chunk) {
            Some((entries, crc)) if crc32fast::hash(entries) == u32::from_le_bytes(*crc) => {
                let entries = block.start..block.start + entries.len();
                reader.open(bytes, entries, self.version).ok_or_else(|| self.malformed(offset))
            }
            _ => Err(self.damaged(offset, "the checksum of the block is wrong")),
        }
    }

    fn malformed(&self, offset: u64) -> StateFileError {
        self.damaged(offset, "the entries of the block are malformed")
    }

    fn damaged(&self, offset: u64, problem: &str) -> StateFileError {
        damaged(&self.file.place.path.display().to_string(), offset, problem)
    }
}

pub(crate) fn foreign_key() -> io::Error {
    io::Error::other("a key does not belong to this subtask: the key selector is not deterministic")
}

fn damaged(path: &str, offset: u64, problem: &str) -> StateFileError {
    StateFileError::Damaged { path: path.to_owned(), offset, problem: problem.to_owned() }
}

/// Entries of some runs together.
pub(crate) fn entries_of<'r>(runs: impl IntoIterator<Item = &'r Run>) -> usize {
    usize::try_from(runs.into_iter().map(Run::entries).sum::<u64>()).unwrap_or(usize::MAX)
}

/// Gives the bytes of a range of a file.
type Read<'a> = &'a dyn Fn(Range<u64>) -> io::Result<Vec<u8>>;

struct Footer {
    index_at: u64,
    filter_at: u64,
    blocks: u64,
    entries: u64,
    crc: u32,
}

impl Footer {
    /// Also returns the version from the header.
    fn read(path: &str, bytes: u64, read: Read<'_>) -> Result<(Self, u32), StateFileError> {
        if bytes < HEAD_BYTES + FOOTER_BYTES {
            return Err(damaged(path, 0, "the file is too short for a sorted state file"));
        }
        let version = match read(0..HEAD_BYTES).map_err(StateFileError::Read)?.as_chunks().0 {
            [MAGIC, version] if *version != [0; 4] => u32::from_le_bytes(*version),
            _ => return Err(damaged(path, 0, "the file does not begin with the header of a sorted state file")),
        };
        if version > Run::VERSION {
            return Err(StateFileError::Newer { what: path.to_owned(), version });
        }
        let footer_at = bytes - FOOTER_BYTES;
        let footer = Self::parse(&read(footer_at..bytes).map_err(StateFileError::Read)?, footer_at)
            .ok_or_else(|| damaged(path, footer_at, "the file does not end with the footer of a sorted state file"))?;
        Ok((footer, version))
    }

    fn parse(footer: &[u8], footer_at: u64) -> Option<Self> {
        let (numbers, rest) = footer.split_at_checked(24)?;
        let (&[index_at, blocks, entries], &[crc, END_MAGIC]) = (numbers.as_chunks().0, rest.as_chunks().0) else {
            return None;
        };
        let [index_at, blocks, entries] = [index_at, blocks, entries].map(u64::from_le_bytes);
        let filter_at = index_at.saturating_add(blocks.saturating_mul(ROW_BYTES));
        let is_valid = index_at >= HEAD_BYTES && filter_at <= footer_at && (footer_at - filter_at).is_multiple_of(8);
        is_valid.then_some(Self { index_at, filter_at, blocks, entries, crc: u32::from_le_bytes(crc) })
    }
}

/// The checksum of the index begins at the version minus 1. Otherwise a damaged header could have blocks read in the wrong form.
fn index_hasher(version: u32) -> crc32fast::Hasher {
    crc32fast::Hasher::new_with_initial(version - 1)
}

/// What stands behind the blocks.
struct Tail {
    version: u32,
    ranks: MappedVec<Rank>,
    offsets: MappedVec<u64>,
    filter: Filter,
    entries: u64,
}

impl Tail {
    fn read(path: &str, bytes: u64, read: Read<'_>) -> Result<Self, StateFileError> {
        let (Footer { index_at, filter_at, blocks, entries, crc }, version) = Footer::read(path, bytes, read)?;
        let footer_at = bytes - FOOTER_BYTES;
        let mut found = index_hasher(version);
        let mut pieces = |Range { start, end }, each: &mut dyn FnMut(&[[u8; 8]])| {
            (start..end).step_by(TAIL_PIECE_BYTES as usize).try_for_each(|at: u64| {
                let piece = read(at..end.min(at + TAIL_PIECE_BYTES)).map_err(StateFileError::Read)?;
                found.update(&piece);
                each(piece.as_chunks().0);
                Ok(())
            })
        };
        let mut ranks = MappedVec::with_capacity_in(blocks as usize, Memory);
        let mut offsets = MappedVec::with_capacity_in(blocks as usize + 1, Memory);
        pieces(index_at..filter_at, &mut |words| {
            ranks.extend(words.as_chunks().0.iter().map(|[rank, _]| Rank(u64::from_le_bytes(*rank))));
            offsets.extend(words.as_chunks().0.iter().map(|[_, offset]| u64::from_le_bytes(*offset)));
        })?;
        offsets.push(index_at);
        let mut filter = MappedVec::with_capacity_in(((footer_at - filter_at) / 8) as usize, Memory);
        pieces(filter_at..footer_at, &mut |words| filter.extend(words.iter().copied().map(u64::from_le_bytes)))?;
        found.update([index_at, blocks, entries].map(u64::to_le_bytes).as_flattened());
        if found.finalize() != crc {
            return Err(damaged(path, index_at, "the checksum of the index is wrong"));
        }
        if !offsets.is_sorted() {
            return Err(damaged(path, index_at, "the state file's blocks are not contiguous"));
        }
        Ok(Self { version, ranks, offsets, filter: Filter(filter), entries })
    }
}
