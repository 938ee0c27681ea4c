//! Sorts what some state files have of one state into a run.

use std::any::type_name;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use perennial_types::{DecodeError, Key, OperatorId, Record, StateFile, key_group};

use super::levels::shape;
use crate::memory::{MappedVec, Memory};
use crate::run::{Entry, Rank, RunSizes, RunWriter};
use crate::store::merge_runs;
use crate::{Block, Run, StateFileError, StateFileReader, StateHome, Storage};

/// Bounds of the memory for sorting, which is a sixteenth of the budget between them.
const SORTED_BYTES_MIN: u64 = 1 << 20;
const SORTED_BYTES_MAX: u64 = 32 << 20;

/// Finds the boundaries of encoded entries, whose types are not known here.
#[derive(Clone, Copy)]
pub(super) struct Codec {
    /// Skips a key and returns its hash.
    skip_key: fn(&mut &[u8]) -> Result<u32, DecodeError>,
    skip_value: fn(&mut &[u8]) -> Result<(), DecodeError>,
    type_names: (&'static str, &'static str),
}

impl Codec {
    pub(super) fn of<K: Key, V: Record>() -> Self {
        Self {
            skip_key: |input| K::decode(input).map(|key| key.key_hash()),
            skip_value: |input| V::decode(input).map(drop),
            type_names: (type_name::<K>(), type_name::<V>()),
        }
    }
}

/// The files of a checkpoint, oldest first, and the state that is read from them.
pub(super) struct Input {
    pub(super) storage: Arc<dyn Storage>,
    pub(super) files: Arc<[StateFile]>,
    pub(super) operator: OperatorId,
    pub(super) name: String,
}

/// The newest entry or tombstone of each key since the state's last base. None if there is none, or once `stop` is set.
pub(super) fn flush(
    input: &Input,
    home: &StateHome,
    codec: Codec,
    stop: &AtomicBool,
) -> Result<Option<Run>, StateFileError> {
    let mut files = Vec::new();
    for file in input.files.iter().rev() {
        let file = StateFileReader::open(Arc::clone(&input.storage), &file.name, file.bytes)?;
        let is_base = file.header().state(input.operator, &input.name).is_some_and(|state| state.base);
        files.push(file);
        if is_base {
            break;
        }
    }
    let mut sorter =
        Sorter { home, codec, bytes: MappedVec::new_in(Memory), entries: MappedVec::new_in(Memory), runs: Vec::new() };
    for file in files.iter().rev() {
        let Some(state) = file.header().state(input.operator, &input.name) else { continue };
        let removed = file.removed(state, home.groups).map(|block| (block, false));
        for (block, has_values) in removed.chain(file.blocks(state, home.groups).map(|block| (block, true))) {
            if stop.load(Ordering::Relaxed) {
                return Ok(None);
            }
            sorter.add(&block?, has_values)?;
        }
    }
    let mut runs = sorter.finish().map_err(StateFileError::Write)?;
    if runs.len() <= 1 {
        return Ok(runs.pop());
    }
    let runs: Vec<Arc<Run>> = runs.into_iter().map(Arc::new).collect();
    merge_runs(&runs, true, home, shape(home, RunSizes::of(&runs).disk_bytes), stop).map(Some)
}

/// An external sort: whenever its memory is full, it writes a run.
struct Sorter<'a> {
    home: &'a StateHome,
    codec: Codec,
    bytes: MappedVec<u8>,
    /// Oldest first.
    entries: MappedVec<Position>,
    runs: Vec<Run>,
}

/// Where an entry is among the bytes. A block has less than 4 GiB.
struct Position {
    rank: Rank,
    start: usize,
    key_bytes: u32,
    value_bytes: Option<u32>,
}

impl Position {
    fn entry<'b>(&self, bytes: &'b [u8]) -> Entry<'b> {
        let part = |start: usize, len: u32| bytes.get(start..start + len as usize).unwrap_or_default();
        let value = self.value_bytes.map(|len| part(self.start + self.key_bytes as usize, len));
        Entry { rank: self.rank, key: part(self.start, self.key_bytes), value }
    }
}

impl Sorter<'_> {
    fn add(&mut self, block: &Block, has_values: bool) -> Result<(), StateFileError> {
        let (key_type, value_type) = self.codec.type_names;
        self.split(block, has_values).map_err(|error| block.undecodable(key_type, value_type, error))?;
        let used = self.bytes.len() + self.entries.len() * size_of::<Position>();
        if used as u64 >= (self.home.budget.limit() / 16).clamp(SORTED_BYTES_MIN, SORTED_BYTES_MAX) {
            self.write().map_err(StateFileError::Write)?;
        }
        Ok(())
    }

    fn split(&mut self, block: &Block, has_values: bool) -> Result<(), DecodeError> {
        let mut rest = block.payload();
        self.bytes.extend_from_slice(rest);
        for _ in 0..block.len() {
            let entry = rest;
            let group = key_group((self.codec.skip_key)(&mut rest)?, self.home.max_parallelism);
            let (key, value) = entry.split_at(entry.len() - rest.len());
            if has_values {
                (self.codec.skip_value)(&mut rest)?;
            }
            self.entries.push(Position {
                rank: Rank::of(group, key),
                start: self.bytes.len() - entry.len(),
                key_bytes: key.len() as u32,
                value_bytes: has_values.then_some((value.len() - rest.len()) as u32),
            });
        }
        if rest.is_empty() { Ok(()) } else { Err(DecodeError::LeftOver(rest.len())) }
    }

    fn write(&mut self) -> io::Result<()> {
        let Self { home, bytes, entries, runs, .. } = self;
        if entries.is_empty() {
            return Ok(());
        }
        if !entries.iter().all(|at| home.groups.contains(at.rank.group())) {
            return Err(io::Error::other(
                "a key does not belong to this subtask: the key selector is not deterministic",
            ));
        }
        let order = |one: &Position, other: &Position| {
            one.rank.cmp(&other.rank).then_with(|| one.entry(bytes).key.cmp(other.entry(bytes).key))
        };
        // The sort is stable, so the last entry of a key is its newest.
        entries.sort_by(order);
        let mut writer = RunWriter::new(home, entries.len() as u64, shape(home, bytes.len() as u64))?;
        for newest in entries.chunk_by(|one, next| order(one, next).is_eq()).filter_map(<[_]>::last) {
            writer.push(newest.entry(bytes))?;
        }
        runs.push(writer.finish()?.without_filter());
        bytes.clear();
        entries.clear();
        Ok(())
    }

    fn finish(mut self) -> io::Result<Vec<Run>> {
        self.write().map(|()| self.runs)
    }
}
