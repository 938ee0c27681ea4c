//! Writes a state file.

use std::io;

use perennial_storage::Storage;
use perennial_types::layout::Layout;
use perennial_types::{DecodeError, KeyGroup, OperatorId};

use super::{
    ANY_GROUP, END_MAGIC, GROUPED_VERSION, MAGIC, PACKED_VERSION, Row, STATE_FILE_VERSION, StateFileHeader, StateHeader,
};
use crate::Frozen;
use crate::entries::Entries;
use crate::spool::{Held, SPOOLED_BYTES_MIN};

/// Payload after which a block ends and the next of its key group begins.
pub(super) const BLOCK_BYTES: usize = 1 << 20;

/// Payload of the open blocks of all key groups together, when the others wait in a spool. Beyond 256 key groups each has 8 KiB.
const OPEN_BYTES: usize = 2 << 20;

/// One keyed state of one operator, as it is written.
pub struct KeyedState {
    /// Id of the operator.
    pub operator: OperatorId,
    /// The uid the id was made of.
    pub uid: String,
    /// Name of the state among those of the operator.
    pub name: String,
    /// Version of the operator's schema.
    pub version: u32,
    /// How its keys and values are laid out.
    pub layout: Option<(Layout, Layout)>,
    /// What there is of it.
    pub frozen: Frozen,
}

/// In which order the entries of a state stand in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryOrder {
    /// By key group: a subtask of any parallelism reads no others than its own.
    ByKeyGroup,
    /// As they come, which takes a quarter of the time.
    AsSwept,
}

impl EntryOrder {
    fn version(self) -> u32 {
        match self {
            Self::ByKeyGroup => GROUPED_VERSION,
            Self::AsSwept => PACKED_VERSION,
        }
    }
}

/// A file that is there now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenFile {
    /// Its size.
    pub bytes: u64,
    /// CRC-32 of all its bytes.
    pub crc: u32,
}

/// Writes the state of a subtask to `path`: durable when it returns. Waits for the sweeps of its tables.
///
/// `header` comes with an empty list of states. When the entries are sorted by key group, which decodes every key, one outside of
/// `header.key_groups` is an error: another subtask would have to read it, and would not.
pub fn write_state_file(
    storage: &dyn Storage,
    path: &str,
    mut header: StateFileHeader,
    states: Vec<KeyedState>,
    order: EntryOrder,
) -> io::Result<WrittenFile> {
    let blocks_of = |entries, header: &StateFileHeader, uid: &str| match order {
        EntryOrder::ByKeyGroup => Blocks::by_key_group(entries, header, uid),
        EntryOrder::AsSwept => Blocks::as_swept(entries, uid),
    };
    let mut blocks = Vec::new();
    for KeyedState { operator, uid, name, version, layout, frozen } in states {
        let Frozen { base, entries, removed, runs: unnamed, named: runs, queues, stores, memory_bytes, .. } = frozen;
        if !unnamed.is_empty() {
            return Err(io::Error::other(format!(
                "internal error: the state files of operator `{uid}` are not in the \
                checkpoint"
            )));
        }
        let types = entries.layout();
        let entries = blocks_of(entries, &header, &uid)?;
        let removed = removed.map(|removed| blocks_of(removed, &header, &uid)).transpose()?.unwrap_or_default();
        let rows_at = u32::try_from(blocks.len()).map_err(io::Error::other)?;
        header.states.push(StateHeader {
            operator,
            uid,
            name,
            version,
            key_type: types.key_type.to_owned(),
            value_type: types.value_type.to_owned(),
            layout,
            base,
            entries: entries.count,
            removed: removed.count,
            bytes: entries.bytes + removed.bytes,
            rows_at,
            rows: u32::try_from(entries.blocks.len()).map_err(io::Error::other)?,
            removed_rows: u32::try_from(removed.blocks.len()).map_err(io::Error::other)?,
            memory_bytes,
            stores,
            queues,
            runs,
        });
        blocks.extend(entries.blocks);
        blocks.extend(removed.blocks);
    }
    let is_on_disk = header.states.iter().any(|state| !state.runs.is_empty() || crate::Pages::is_name(&state.name));
    let version = if is_on_disk { STATE_FILE_VERSION } else { order.version() };
    let (mut head, mut blocks) = (Some(encode_header(&header, version)?), blocks.into_iter());
    let (mut bytes, mut crc, mut index, mut failure) = (0, crc32fast::Hasher::new(), Some(Vec::new()), None);
    let pieces = std::iter::from_fn(|| {
        let piece = if let Some(head) = head.take() {
            head
        } else if let Some(block) = blocks.next() {
            Row { group: block.group, offset: bytes, entries: block.entries }.encode(index.as_mut()?);
            encode_block(block).map_err(|error| failure = Some(error)).ok()?
        } else {
            encode_end(&index.take()?, bytes, version)
        };
        bytes += piece.len() as u64;
        crc.update(&piece);
        Some(piece)
    });
    storage.put(path, &mut pieces.fuse())?;
    failure.map_or(Ok(WrittenFile { bytes, crc: crc.finalize() }), Err)
}

fn encode_header(header: &StateFileHeader, version: u32) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(header).map_err(io::Error::other)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    let mut head = [MAGIC, version.to_le_bytes(), length.to_le_bytes()].concat();
    head.extend_from_slice(&json);
    let crc = crc32fast::hash(head.get(8..).unwrap_or_default());
    head.extend_from_slice(&crc.to_le_bytes());
    Ok(head)
}

fn encode_block(GroupBlock { group, entries, payload }: GroupBlock) -> io::Result<Vec<u8>> {
    let payload = payload.take()?;
    let [entries, bytes, crc] = [entries, payload.len() as u32, crc32fast::hash(&payload)].map(u32::to_le_bytes);
    Ok([&group.0.to_le_bytes()[..], &entries, &bytes, &payload, &crc].concat())
}

/// The index, which begins at `offset`, and the footer.
fn encode_end(index: &[u8], offset: u64, version: u32) -> Vec<u8> {
    [index, &offset.to_le_bytes(), &crc32fast::hash(index).to_le_bytes(), &version.to_le_bytes(), &END_MAGIC].concat()
}

/// Entries, cut into blocks.
#[derive(Default)]
pub(super) struct Blocks {
    pub(super) blocks: Vec<GroupBlock>,
    pub(super) count: u64,
    pub(super) bytes: u64,
}

pub(super) struct GroupBlock {
    pub(super) group: KeyGroup,
    pub(super) entries: u32,
    pub(super) payload: Held,
}

/// The block of a key group that takes its next entries.
#[derive(Default, Clone)]
struct OpenBlock {
    entries: u32,
    payload: Vec<u8>,
}

/// Why entries cannot be written.
#[derive(Debug, thiserror::Error)]
enum CannotWrite {
    #[error(
        "a key in keyed state cannot be read back: the key type's `Record` implementation cannot deserialize what \
        it serializes"
    )]
    Key(#[from] DecodeError),
    #[error("operator `{uid}` has state of key group {group}, which belongs to another subtask")]
    NotOurs { uid: String, group: u16 },
    #[error("a state entry of operator `{uid}` has {bytes} bytes, but an entry must be smaller than 4 GiB")]
    TooLarge { uid: String, bytes: usize },
}

impl Blocks {
    /// The pieces in which they come are the blocks.
    fn as_swept(entries: Entries, uid: &str) -> io::Result<Self> {
        let mut all = Self::default();
        entries.for_each_piece(|piece| {
            let (Ok(_), Ok(entries)) = (u32::try_from(piece.payload.len()), u32::try_from(piece.entries)) else {
                return Err(other(CannotWrite::TooLarge { uid: uid.to_owned(), bytes: piece.bytes }));
            };
            all.count += u64::from(entries);
            all.bytes += piece.bytes as u64;
            all.blocks.push(GroupBlock { group: ANY_GROUP, entries, payload: piece.payload });
            Ok(())
        })?;
        Ok(all)
    }

    /// In order of key group. Each entry goes to the end of the last block of its key group: one pass, in the order of the entries.
    fn by_key_group(entries: Entries, header: &StateFileHeader, uid: &str) -> io::Result<Self> {
        let (groups, layout, spool) = (header.key_groups, entries.layout(), entries.spool());
        let block_bytes = match spool {
            Some(_) => (OPEN_BYTES / groups.count()).clamp(2 * SPOOLED_BYTES_MIN, BLOCK_BYTES),
            None => BLOCK_BYTES,
        };
        let (mut all, mut open) = (Self::default(), vec![OpenBlock::default(); groups.count()]);
        let mut close = |group, OpenBlock { entries, payload }| {
            if entries > 0 {
                all.count += u64::from(entries);
                all.bytes += payload.len() as u64;
                all.blocks.push(GroupBlock { group, entries, payload: Held::new(payload, spool.as_ref()) });
            }
        };
        entries.for_each(|entry| {
            let group = layout.key_group(entry, header.max_parallelism).map_err(|error| other(error.into()))?;
            let Some(block) = group.0.checked_sub(groups.first).and_then(|at| open.get_mut(usize::from(at))) else {
                return Err(other(CannotWrite::NotOurs { uid: uid.to_owned(), group: group.0 }));
            };
            if u32::try_from(entry.len()).is_err() {
                return Err(other(CannotWrite::TooLarge { uid: uid.to_owned(), bytes: entry.len() }));
            }
            if block.payload.len() + entry.len() > block_bytes {
                close(group, std::mem::take(block));
            }
            block.entries += 1;
            block.payload.extend_from_slice(entry);
            Ok(())
        })?;
        (groups.first..=groups.last).zip(open).for_each(|(group, block)| close(KeyGroup(group), block));
        all.blocks.sort_by_key(|block| block.group.0);
        Ok(all)
    }
}

fn other(error: CannotWrite) -> io::Error {
    io::Error::other(error)
}
