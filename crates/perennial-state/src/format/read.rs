//! Reads a state file.

use std::any::type_name;
use std::ops::Range;

use perennial_storage::FileReader;
use perennial_types::layout::Conversion;
use perennial_types::{DecodeError, Key, KeyGroup, KeyGroupRange, MaxParallelism, Record, key_group};

use super::{
    ANY_GROUP, BLOCK_FRAME_BYTES, END_MAGIC, FOOTER_BYTES, GROUPED_VERSION, HEAD_BYTES, MAGIC, PACKED_VERSION,
    ROW_BYTES, Row, STATE_FILE_VERSION, StateFileError, StateFileHeader, StateHeader, packing,
};

/// Blocks behind each other are read at once up to this size: a table has one for each key group at least, and a storage may be far away.
const READ_BYTES: u64 = 4 << 20;

/// A state file whose header and index were read and found whole. Blocks are read, and checked, when they are asked for.
pub struct StateFileReader {
    reader: FileReader,
    version: u32,
    header: StateFileHeader,
    index: Vec<Row>,
    index_at: u64,
}

/// Entries of one key group, or of any, as they were written.
pub struct Block {
    path: String,
    offset: u64,
    group: KeyGroup,
    entries: u32,
    /// The key groups that were asked for, when there may be others.
    only: Option<(KeyGroupRange, MaxParallelism)>,
    payload: Vec<u8>,
}

impl StateFileReader {
    /// Opens a file of this size; the size is what its writer said, since a file that was cut off has lost its end.
    pub fn open(reader: FileReader, bytes: u64) -> Result<Self, StateFileError> {
        let file = Raw(&reader);
        if bytes < HEAD_BYTES + 4 + FOOTER_BYTES {
            return Err(file.damaged(0, format!("a file of {bytes} bytes is too short for a state file")));
        }
        let head = file.get(0..HEAD_BYTES)?;
        let mut rest = head.as_slice();
        if take::<4>(&mut rest) != MAGIC {
            return Err(file.damaged(0, "the file does not begin with a state file header"));
        }
        let version = u32::from_le_bytes(take(&mut rest));
        if !(GROUPED_VERSION..=STATE_FILE_VERSION).contains(&version) {
            return Err(StateFileError::Version { path: reader.name().to_owned(), version });
        }
        let length = u32::from_le_bytes(take(&mut rest));
        let footer_at = bytes - FOOTER_BYTES;
        let header_end = HEAD_BYTES + u64::from(length) + 4;
        if header_end > footer_at {
            return Err(file.damaged(8, "the header is longer than the file"));
        }
        let header = file.header(length, header_end)?;

        let footer = file.get(footer_at..bytes)?;
        let mut rest = footer.as_slice();
        let index_at = u64::from_le_bytes(take(&mut rest));
        let index_crc = u32::from_le_bytes(take(&mut rest));
        let (end_version, end_magic) = (u32::from_le_bytes(take(&mut rest)), take::<4>(&mut rest));
        if end_magic != END_MAGIC || end_version != version {
            return Err(file.damaged(footer_at, "the file does not end with a state file footer"));
        }
        if !(header_end..=footer_at).contains(&index_at) {
            return Err(file.damaged(footer_at, format!("the state file's index has the invalid offset {index_at}")));
        }
        let index = file.index(index_at..footer_at, index_crc)?;
        file.check(&header, &index, header_end, index_at)?;
        Ok(Self { reader, version, header, index, index_at })
    }

    /// What the file says about itself.
    pub fn header(&self) -> &StateFileHeader {
        &self.header
    }

    /// The blocks of a state of its header that have entries of these key groups, in order of key group, each read when it is its turn.
    ///
    /// A key group may have several blocks, or none, or be in blocks with others.
    pub fn blocks(
        &self,
        state: &StateHeader,
        groups: KeyGroupRange,
    ) -> impl Iterator<Item = Result<Block, StateFileError>> {
        self.rows(state.rows_at as usize, state.rows, groups)
    }

    /// The blocks of its removed keys, likewise.
    pub fn removed(
        &self,
        state: &StateHeader,
        groups: KeyGroupRange,
    ) -> impl Iterator<Item = Result<Block, StateFileError>> {
        self.rows((state.rows_at as usize).saturating_add(state.rows as usize), state.removed_rows, groups)
    }

    fn rows(
        &self,
        first: usize,
        count: u32,
        groups: KeyGroupRange,
    ) -> impl Iterator<Item = Result<Block, StateFileError>> {
        let end = first.saturating_add(count as usize);
        let shares = self.shared_groups(groups) > 0;
        let has_wanted = move |row: &Row| groups.contains(row.group) || (row.group == ANY_GROUP && shares);
        let wanted = move |at: &usize| self.index.get(*at).is_some_and(has_wanted);
        let mut ahead = Ahead::default();
        (first..end).filter(wanted).map(move |at| {
            let extent = self.extent(at);
            if !ahead.holds(&extent) {
                let behind = (at + 1..end).take_while(wanted).map(|next| self.extent(next).end);
                let last = behind.take_while(|end| *end - extent.start <= READ_BYTES).last().unwrap_or(extent.end);
                ahead = Ahead { offset: extent.start, bytes: self.raw().get(extent.start..last)? };
            }
            self.block(at, ahead.slice(&extent), groups)
        })
    }

    fn raw(&self) -> Raw<'_> {
        Raw(&self.reader)
    }

    /// Where a block is in the file.
    fn extent(&self, at: usize) -> Range<u64> {
        let offset = |at: usize| self.index.get(at).map_or(self.index_at, |row| row.offset);
        offset(at)..offset(at + 1)
    }

    /// Entries of a state of its header in these key groups, to make room for them: as the index has it, or about so many where key groups
    /// are not told apart.
    pub fn entries(&self, state: &StateHeader, groups: KeyGroupRange) -> u64 {
        let rows = self.index.get(state.rows_at as usize..).and_then(|rows| rows.get(..state.rows as usize));
        let (shared, all) = (self.shared_groups(groups), self.header.key_groups.count() as u64);
        let of_row = |row: &Row| match row.group {
            ANY_GROUP => (u64::from(row.entries) * shared).div_ceil(all),
            group if groups.contains(group) => u64::from(row.entries),
            _ => 0,
        };
        rows.unwrap_or_default().iter().map(of_row).sum()
    }

    /// How many of these key groups are the file's.
    pub fn shared_groups(&self, groups: KeyGroupRange) -> u64 {
        let own = self.header.key_groups;
        let (first, last) = (own.first.max(groups.first), own.last.min(groups.last));
        u64::from(last.saturating_add(1).saturating_sub(first))
    }

    fn block(&self, at: usize, mut rest: &[u8], groups: KeyGroupRange) -> Result<Block, StateFileError> {
        let (file, length) = (self.raw(), rest.len() as u64);
        let Some(row) = self.index.get(at).copied() else {
            return Err(file.damaged(self.index_at, format!("the state file's index has no entry {at}")));
        };
        let (group, entries, size) = (
            KeyGroup(u16::from_le_bytes(take(&mut rest))),
            u32::from_le_bytes(take(&mut rest)),
            u32::from_le_bytes(take(&mut rest)),
        );
        if (group, entries) != (row.group, row.entries) || u64::from(size) + BLOCK_FRAME_BYTES != length {
            return Err(file.damaged(row.offset, "the block does not match the state file's index"));
        }
        let payload = take_slice(&mut rest, size as usize);
        if crc32fast::hash(payload) != u32::from_le_bytes(take(&mut rest)) {
            return Err(file.damaged(row.offset, "the checksum of the block is wrong"));
        }
        let payload = match group {
            ANY_GROUP if self.version >= PACKED_VERSION => packing::unpack(payload, entries as usize)
                .ok_or_else(|| file.damaged(row.offset, "the block's entries cannot be decompressed"))?
                .into_owned(),
            _ => payload.to_vec(),
        };
        let own = self.header.key_groups;
        let has_others = group == ANY_GROUP && !(groups.first <= own.first && own.last <= groups.last);
        let only = has_others.then_some((groups, self.header.max_parallelism));
        Ok(Block { path: self.reader.name().to_owned(), offset: row.offset, group, entries, only, payload })
    }
}

/// A part of a file that was read.
#[derive(Default)]
struct Ahead {
    offset: u64,
    bytes: Vec<u8>,
}

impl Ahead {
    fn holds(&self, extent: &Range<u64>) -> bool {
        self.offset <= extent.start && extent.end <= self.offset + self.bytes.len() as u64
    }

    /// The bytes there; none where it does not hold them.
    fn slice(&self, extent: &Range<u64>) -> &[u8] {
        let at = |offset: u64| offset.saturating_sub(self.offset) as usize;
        self.bytes.get(at(extent.start)..at(extent.end)).unwrap_or_default()
    }
}

impl Block {
    /// The key group, if all entries are of one.
    pub fn group(&self) -> Option<KeyGroup> {
        (self.group != ANY_GROUP).then_some(self.group)
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.entries as usize
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Hands out each entry of the key groups that were asked for, its value converted when it was written in another layout. Bytes that are
    /// not entries of these types, or more than them, are an error.
    pub fn read<K: Key, V: Record>(
        &self,
        conversion: Option<&Conversion>,
        mut each: impl FnMut(K, V),
    ) -> Result<(), StateFileError> {
        let mut rest = self.payload.as_slice();
        let mut converted = Vec::new();
        let mut read = || {
            for _ in 0..self.entries {
                let key = K::decode(&mut rest)?;
                let value = match conversion {
                    None => V::decode(&mut rest)?,
                    Some(conversion) => {
                        converted.clear();
                        conversion.convert(&mut rest, &mut converted)?;
                        V::decode(&mut converted.as_slice())?
                    }
                };
                if self.only.is_none_or(|(groups, of)| groups.contains(key_group(key.key_hash(), of))) {
                    each(key, value);
                }
            }
            if rest.is_empty() { Ok(()) } else { Err(DecodeError::LeftOver(rest.len())) }
        };
        read().map_err(|source| self.undecodable(type_name::<K>(), type_name::<V>(), source))
    }

    pub(crate) fn undecodable(
        &self,
        key_type: &'static str,
        value_type: &'static str,
        source: DecodeError,
    ) -> StateFileError {
        StateFileError::Entry { path: self.path.clone(), offset: self.offset, key_type, value_type, source }
    }
}

/// A file of which nothing is known yet.
struct Raw<'a>(&'a FileReader);

impl Raw<'_> {
    fn get(&self, range: Range<u64>) -> Result<Vec<u8>, StateFileError> {
        self.0.get(range).map_err(StateFileError::Read)
    }

    fn damaged(&self, offset: u64, problem: impl Into<String>) -> StateFileError {
        StateFileError::Damaged { path: self.0.name().to_owned(), offset, problem: problem.into() }
    }

    fn header(&self, length: u32, end: u64) -> Result<StateFileHeader, StateFileError> {
        let bytes = self.get(8..end)?;
        let mut rest = bytes.as_slice();
        let checked = take_slice(&mut rest, 4 + length as usize);
        if crc32fast::hash(checked) != u32::from_le_bytes(take(&mut rest)) {
            return Err(self.damaged(8, "the checksum of the header is wrong"));
        }
        serde_json::from_slice(checked.get(4..).unwrap_or_default())
            .map_err(|error| self.damaged(HEAD_BYTES, format!("the header cannot be read: {error}")))
    }

    fn index(&self, range: Range<u64>, crc: u32) -> Result<Vec<Row>, StateFileError> {
        let bytes = self.get(range.clone())?;
        let rows = bytes.chunks_exact(ROW_BYTES);
        if !rows.remainder().is_empty() || crc32fast::hash(&bytes) != crc {
            return Err(self.damaged(range.start, "the checksum of the index is wrong"));
        }
        let row = |mut bytes: &[u8]| Row {
            group: KeyGroup(u16::from_le_bytes(take(&mut bytes))),
            offset: u64::from_le_bytes(take(&mut bytes)),
            entries: u32::from_le_bytes(take(&mut bytes)),
        };
        Ok(rows.map(row).collect())
    }

    /// That header and index fit together, so that whoever goes on needs to ask no more.
    fn check(
        &self,
        header: &StateFileHeader,
        index: &[Row],
        blocks_at: u64,
        index_at: u64,
    ) -> Result<(), StateFileError> {
        if header.key_groups.first > header.key_groups.last {
            return Err(self.damaged(HEAD_BYTES, "the state file's header has no key groups"));
        }
        let mut rows = 0u32;
        for state in &header.states {
            let end = state.rows_at.checked_add(state.rows).and_then(|end| end.checked_add(state.removed_rows));
            let (true, Some(end)) = (state.rows_at == rows, end) else {
                return Err(self.damaged(HEAD_BYTES, "the states in the state file's header are out of order"));
            };
            rows = end;
        }
        if rows as usize != index.len() {
            return Err(self
                .damaged(index_at, format!("the index has {} entries, but the header declares {rows}", index.len())));
        }
        if index.first().map_or(index_at, |row| row.offset) != blocks_at {
            return Err(self.damaged(index_at, "the first block does not follow the header"));
        }
        let ends = index.iter().skip(1).map(|row| row.offset).chain([index_at]);
        for (row, end) in index.iter().zip(ends) {
            if end.checked_sub(row.offset).is_none_or(|bytes| bytes < BLOCK_FRAME_BYTES) {
                return Err(self.damaged(index_at, "the state file's blocks are not contiguous"));
            }
        }
        Ok(())
    }
}

/// The next `N` bytes; zeros where there are none, which no caller meets: each has looked at the length before.
fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    match rest.split_first_chunk() {
        Some((bytes, left)) => {
            *rest = left;
            *bytes
        }
        None => [0; N],
    }
}

fn take_slice<'a>(rest: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (taken, left) = rest.split_at_checked(count).unwrap_or((&[], rest));
    *rest = left;
    taken
}
