//! Writes already encoded entries as a state file of version 3, which every release reads.

use std::io;
use std::sync::Arc;

use perennial_types::KeyGroup;

use super::write::{BLOCK_BYTES, Blocks, GroupBlock, write_blocks};
use super::{ANY_GROUP, Block, PACKED_VERSION, StateFileHeader, StateHeader, WrittenFile, packing};
use crate::Storage;
use crate::spool::{Held, Spool};

/// Collects the blocks of a file with one state.
pub(crate) struct PlainFileWriter {
    spool: Arc<Spool>,
    entries: Blocks,
    removed: Blocks,
    open: RawBlock,
}

#[derive(Default)]
struct RawBlock {
    group: Option<KeyGroup>,
    entries: u32,
    payload: Vec<u8>,
}

impl RawBlock {
    fn copy_of(block: &Block) -> Self {
        Self { group: block.group(), entries: block.len() as u32, payload: block.payload().to_vec() }
    }

    fn append_to(self, all: &mut Blocks, spool: &Arc<Spool>) {
        let Self { group, entries, payload } = self;
        if entries > 0 {
            all.count += u64::from(entries);
            all.bytes += payload.len() as u64;
            let payload = Held::new(if group.is_some() { payload } else { packing::leave(payload) }, Some(spool));
            all.blocks.push(GroupBlock { group: group.unwrap_or(ANY_GROUP), entries, payload });
        }
    }
}

impl PlainFileWriter {
    /// The blocks wait in `spool`, because a file starts with their counts.
    pub(crate) fn new(spool: Arc<Spool>) -> Self {
        Self { spool, entries: Blocks::default(), removed: Blocks::default(), open: RawBlock::default() }
    }

    /// Adds an entry. Without a key group, the reader computes it from the key.
    pub(crate) fn push(&mut self, group: Option<KeyGroup>, key: &[u8], value: &[u8]) -> io::Result<()> {
        let bytes = key.len() + value.len();
        if bytes >= u32::MAX as usize {
            return Err(io::Error::other(format!("a state entry has {bytes} bytes, but must be smaller than 4 GiB")));
        }
        if self.open.group != group || self.open.payload.len() + bytes > BLOCK_BYTES {
            std::mem::take(&mut self.open).append_to(&mut self.entries, &self.spool);
            self.open.group = group;
        }
        self.open.entries += 1;
        self.open.payload.extend_from_slice(key);
        self.open.payload.extend_from_slice(value);
        Ok(())
    }

    pub(crate) fn copy_entries(&mut self, block: &Block) {
        RawBlock::copy_of(block).append_to(&mut self.entries, &self.spool);
    }

    pub(crate) fn copy_removed(&mut self, block: &Block) {
        RawBlock::copy_of(block).append_to(&mut self.removed, &self.spool);
    }

    /// Writes the file with the names and types of these headers.
    pub(crate) fn finish(
        self,
        storage: &dyn Storage,
        path: &str,
        header: &StateFileHeader,
        state: StateHeader,
    ) -> io::Result<WrittenFile> {
        let Self { spool, mut entries, removed, open } = self;
        open.append_to(&mut entries, &spool);
        entries.blocks.sort_by_key(|block| block.group.0);
        let state = StateHeader {
            entries: entries.count,
            removed: removed.count,
            bytes: entries.bytes + removed.bytes,
            rows_at: 0,
            rows: u32::try_from(entries.blocks.len()).map_err(io::Error::other)?,
            removed_rows: u32::try_from(removed.blocks.len()).map_err(io::Error::other)?,
            runs: Vec::new(),
            memory_bytes: None,
            stores: Vec::new(),
            queues: Vec::new(),
            ..state
        };
        let header = StateFileHeader { states: vec![state], ..*header };
        write_blocks(storage, path, &header, PACKED_VERSION, entries.blocks.into_iter().chain(removed.blocks).collect())
    }
}
