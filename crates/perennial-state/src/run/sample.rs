//! Samples the bytes of a store's runs, to estimate how many of them a compaction would drop, and how well they are packed.

use std::ops::Range;
use std::sync::Arc;

use super::{BlockReader, Rank, Run};
use crate::StateFileError;

/// Evenly spaced bytes that are examined. Entries are in the order of their hashes, so these are a random sample.
pub(crate) const SAMPLED_BYTES: usize = 64;

/// A sampled entry that no newer run replaces or removes.
pub(crate) struct LiveEntry {
    pub(crate) key: Vec<u8>,
    pub(crate) value_bytes: usize,
}

/// The entries at those of [`SAMPLED_BYTES`] positions that are not garbage. The runs are oldest first.
pub(crate) fn sample_live(runs: &[Arc<Run>]) -> Result<Vec<LiveEntry>, StateFileError> {
    let total: u64 = runs.iter().map(|run| run.bytes_of(run.own_blocks())).sum();
    let halves = 2 * SAMPLED_BYTES as u64;
    let mut positions = (1..halves).step_by(2).map(|half| total * half / halves).peekable();
    let mut live = Vec::new();
    let mut buffer = Vec::new();
    let mut passed = 0;
    let mut newer = runs;
    while let Some(run) = newer.split_off_first() {
        let Range { start, end } = run.extent(run.own_blocks());
        while let Some(position) = positions.next_if(|position| position - passed < end - start) {
            if let Some((rank, entry)) = run.value_at(start + position - passed, &mut buffer)?
                && !any_has(newer, rank, &entry.key, &mut buffer)?
            {
                live.push(entry);
            }
        }
        passed += end - start;
    }
    Ok(live)
}

/// Whether a run has a value or a tombstone for the key.
fn any_has(runs: &[Arc<Run>], rank: Rank, key: &[u8], buffer: &mut Vec<u8>) -> Result<bool, StateFileError> {
    for run in runs.iter().filter(|run| run.may_have(rank)) {
        let Some(block) = run.ranks.partition_point(|first| *first <= rank).checked_sub(1) else { continue };
        let extent = run.extent(block..block + 1);
        run.file.read(extent.clone(), buffer).map_err(StateFileError::Read)?;
        if run.find(buffer, extent.start, rank, key, &mut BlockReader::default())? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Run {
    /// Bytes of the key groups that belong to other subtasks since a rescale.
    pub(crate) fn foreign_bytes(&self) -> u64 {
        self.bytes_of(0..self.ranks.len()) - self.bytes_of(self.own_blocks())
    }

    /// How many times larger its keys and values are than their blocks, judged by one block. Reads that block wherever the run is.
    pub(crate) fn packing_ratio(&self) -> Result<f64, StateFileError> {
        // The first blocks of a run and the last block of a key group are short, and so pack worse.
        let middle = self.own_blocks().skip(self.own_blocks().len() / 2).take(2);
        let Some(block) = middle.max_by_key(|block| self.bytes_of(*block..block + 1)) else { return Ok(1.0) };
        let extent = self.extent(block..block + 1);
        let mut buffer = Vec::new();
        self.file.read_and_close(extent.clone(), &mut buffer).map_err(StateFileError::Read)?;
        let mut reader = BlockReader::default();
        self.open_block(&buffer, 0..buffer.len(), extent.start, &mut reader)?;
        let mut bytes = 0;
        while reader.has_next() {
            reader.advance(&buffer).ok_or_else(|| self.malformed(extent.start))?;
            bytes += reader.key(&buffer).len() + reader.value(&buffer).map_or(0, <[u8]>::len);
        }
        Ok((bytes as f64 / buffer.len() as f64).max(1.0))
    }

    fn bytes_of(&self, blocks: Range<usize>) -> u64 {
        let Range { start, end } = self.extent(blocks);
        end - start
    }

    /// The entry that covers an offset of the file, unless it is a tombstone.
    fn value_at(&self, offset: u64, buffer: &mut Vec<u8>) -> Result<Option<(Rank, LiveEntry)>, StateFileError> {
        let block = self.offsets.partition_point(|start| *start <= offset).saturating_sub(1);
        let extent = self.extent(block..block + 1);
        self.file.read(extent.clone(), buffer).map_err(StateFileError::Read)?;
        let mut reader = BlockReader::default();
        self.open_block(buffer, 0..buffer.len(), extent.start, &mut reader)?;
        reader.seek_byte(buffer, (offset - extent.start) as usize).ok_or_else(|| self.malformed(extent.start))?;
        let key = reader.key(buffer);
        let rank = self.ranks.get(block).map(|first| Rank::of(first.group(), key));
        Ok(rank.zip(reader.value(buffer).map(|value| LiveEntry { key: key.to_vec(), value_bytes: value.len() })))
    }
}
