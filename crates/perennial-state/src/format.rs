//! The state file of one subtask in one checkpoint, versions 1 to 4.
//!
//! ```text
//! magic "PRNS", u32 version
//! header    u32 length, JSON (StateFileHeader), u32 crc of length and JSON
//! blocks    of each state in the header's order, entries before removed keys, each in order of key group:
//!           u16 group, u32 entries, u32 bytes, payload, u32 crc of payload
//! index     a row per block: u16 group, u64 offset, u32 entries
//! footer    u64 offset of the index, u32 crc of the index, u32 version, magic "SNRP"
//! ```
//!
//! Numbers are little endian, checksums CRC-32. A payload is entries without anything between them, each the
//! [`Record`](perennial_types::Record) of the key and that of the value. A key group with much state has several blocks, so
//! that no reader needs memory for more than a block. The index lets a subtask that takes over some key groups read no others;
//! what stands in front of a payload repeats its row, so every byte of the file is checked by somebody.
//!
//! Version 2 may have blocks of group 65535, which is none: their entries are of any key group of the file, in the order in which a sweep
//! found them. Sorting costs more than all the rest of a checkpoint, and is for nothing when the next one replaces it a second later.
//! So the entries that a periodic checkpoint has outside of runs are written like that, and a subtask of another parallelism reads the files whole that overlap with
//! its key groups and keeps what is its own; savepoints and full checkpoints are sorted, in version 1. Flink draws the same line between its native
//! and its canonical format.
//!
//! In version 3 the entries of such a block are packed (`packing.rs`).
//!
//! A file of a release up to 0.1.4 may hold, of each state, only what has changed since the subtask wrote its file before: entries that are new or different,
//! and behind them the keys that are gone, in blocks of their own. Read in order from the last file that has all of a state, such
//! files are the state.
//!
//! In version 4 a state may name runs (`run.rs`), which are files of the same checkpoint. The runs that the newest file names lie below all
//! entries and removed keys of these files. Large collections of a value may lie in a state `pages of N` (`pages.rs`). A file without
//! runs and pages is written in version 1 or 3.

pub(crate) mod packing;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::io;

use perennial_types::frozen_text::IS_DAMAGED;
use perennial_types::layout::{Layout, WrittenState};
use perennial_types::{
    CheckpointId, DecodeError, JobId, KeyGroup, KeyGroupRange, MaxParallelism, OperatorId, VertexId,
};
use serde::{Deserialize, Serialize};

pub use read::{Block, StateFileReader};
pub use write::{EntryOrder, KeyedState, WrittenFile, write_state_file};

/// Newest version that is written and read.
pub const STATE_FILE_VERSION: u32 = 4;

/// The version of files in which every block has a key group.
const GROUPED_VERSION: u32 = 1;

/// The first version in which blocks without a key group are packed.
const PACKED_VERSION: u32 = 3;

/// Stands for no key group in the index: there are at most 2¹⁵.
const ANY_GROUP: KeyGroup = KeyGroup(u16::MAX);

const MAGIC: [u8; 4] = *b"PRNS";
const END_MAGIC: [u8; 4] = *b"SNRP";

/// Magic, version, and the length of the header.
const HEAD_BYTES: u64 = 12;
/// A row of the index.
const ROW_BYTES: usize = 14;
/// A block without its payload.
const BLOCK_FRAME_BYTES: u64 = 14;
const FOOTER_BYTES: u64 = 20;

/// What a state file says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateFileHeader {
    /// The job.
    pub job: JobId,
    /// Number of the checkpoint.
    pub checkpoint: CheckpointId,
    /// The vertex whose subtask wrote it.
    pub vertex: VertexId,
    /// Index of that subtask.
    pub subtask: u32,
    /// Key groups of the vertex.
    pub max_parallelism: MaxParallelism,
    /// Key groups of the subtask.
    pub key_groups: KeyGroupRange,
    /// The states of its operators, in the order of their blocks.
    pub states: Vec<StateHeader>,
}

/// What a state file says about one state: an operator has as many as it has given names to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHeader {
    /// Id of the operator; it and the name are what the state is found by.
    pub operator: OperatorId,
    /// The uid the id was made of.
    pub uid: String,
    /// Name of the state among those of its operator.
    pub name: String,
    /// Version of the operator's schema: which types there were, as its writer counts them.
    pub version: u32,
    /// Name of the key's type, as the compiler gives it.
    pub key_type: String,
    /// Name of the value's type.
    pub value_type: String,
    /// How keys and values are laid out, if the operator declares the state. Files of releases up to 0459bb9 do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<(Layout, Layout)>,
    /// Whether this is all of the state; else it is what has changed, on top of the file that was written before.
    pub base: bool,
    /// Number of entries.
    pub entries: u64,
    /// Number of keys that were removed; they are so before the entries are set.
    pub removed: u64,
    /// Bytes of the entries and of the removed keys.
    pub bytes: u64,
    /// Its first row in the index.
    pub rows_at: u32,
    /// Number of its rows for entries.
    pub rows: u32,
    /// Number of its rows for removed keys, behind the others.
    pub removed_rows: u32,
    /// The runs below it, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<RunHeader>,
    /// The memory that the state took, if it had not spilled although it has runs. A restore then loads them into memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The stores that are written as runs. The entries of this file belong to other stores. Releases up to 0.1.4 do not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stores: Vec<StoreHeader>,
    /// Its keys by the times at which they are due. A reader can also derive these queues from the entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<QueueHeader>,
}

/// What a state file says about a store whose entries are all in runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoreHeader {
    /// The part of its runs.
    pub part: Option<i64>,
    /// The memory that it took, unless it had spilled.
    pub memory_bytes: Option<u64>,
    /// The number of its keys, if all were in memory.
    pub live_entries: Option<u64>,
}

/// What a state file says about a [`TimeQueue`](crate::TimeQueue).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueHeader {
    /// Its name, which includes the settings that its times depend on.
    pub name: String,
    /// Its runs, oldest first, each with the number of its first entries that are consumed.
    pub runs: Vec<(RunHeader, u64)>,
}

/// What a state file says about a run of one of its states.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunHeader {
    /// Name of its file in the checkpoint.
    pub name: String,
    /// What stands before each of its values in the state, if the state lies in several stores: the start of a pane.
    pub part: Option<i64>,
    /// The key groups for which it counts.
    pub key_groups: KeyGroupRange,
    /// Number of its entries. Newer runs may have the same keys.
    pub entries: u64,
    /// Length of its file, or 0 if it must not be searched because equal keys may have different encodings. Releases up to 0.1.4
    /// search the runs of a state only if they are large.
    pub bytes: u64,
    /// The version of its file, unless that is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
}

/// Why a state file cannot be used. None of it passes by itself, except what the system says.
#[derive(Debug, thiserror::Error)]
pub enum StateFileError {
    /// The storage did not give the bytes. Its error names the file.
    #[error(transparent)]
    Read(io::Error),
    /// The local disk did not take state that has no room in memory. The error names the file.
    #[error(transparent)]
    Write(io::Error),
    /// Written by a newer build.
    #[error(
        "{path} is a state file of version {version}; this release of Perennial reads version {STATE_FILE_VERSION}"
    )]
    Version {
        /// The file.
        path: String,
        /// The version it has.
        version: u32,
    },
    /// A newer build wrote a part of the state that has its own version.
    #[error(
        "{what} has format version {version}, which this job cannot read: compile the job with the newer Perennial that wrote it"
    )]
    Newer {
        /// A sorted run, or a state with pages.
        what: String,
        /// The version it has.
        version: u32,
    },
    /// Not what was written.
    #[error("{path} {IS_DAMAGED} at byte {offset}: {problem}")]
    Damaged {
        /// The file.
        path: String,
        /// Where.
        offset: u64,
        /// What is wrong there.
        problem: String,
    },
    /// Checksums are right, but the entries are not of the types they are read as.
    #[error(
        "the state entries at byte {offset} of {path} cannot be deserialized with key type `{key_type}` and value \
        type `{value_type}`"
    )]
    Entry {
        /// The file.
        path: String,
        /// Where the block begins.
        offset: u64,
        /// Type of the key that was asked for.
        key_type: &'static str,
        /// Type of the value that was asked for.
        value_type: &'static str,
        /// What does not fit.
        source: DecodeError,
    },
}

impl StateFileError {
    /// An entry of a run is not of these types.
    pub(crate) fn in_run<K, V>(source: DecodeError) -> Self {
        let (key_type, value_type) = (std::any::type_name::<K>(), std::any::type_name::<V>());
        Self::Entry { path: "a block of a state file".to_owned(), offset: 0, key_type, value_type, source }
    }
}

/// A row of the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Row {
    group: KeyGroup,
    offset: u64,
    entries: u32,
}

impl StateFileHeader {
    /// What it says of a state of an operator, if it has it.
    pub fn state(&self, operator: OperatorId, name: &str) -> Option<&StateHeader> {
        self.states.iter().find(|state| state.operator == operator && state.name == name)
    }
}

impl StateHeader {
    /// What it says to an operator that is to read the state.
    pub fn written(&self) -> WrittenState<'_> {
        let Self { operator, uid, name, version, key_type, value_type, layout, .. } = self;
        let layout = layout.as_ref().map(|(key, value)| (Some(key), value));
        let types = (key_type.as_str(), value_type.as_str());
        WrittenState { operator: *operator, uid, name, version: *version, types, layout }
    }
}

impl Row {
    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.group.0.to_le_bytes());
        out.extend_from_slice(&self.offset.to_le_bytes());
        out.extend_from_slice(&self.entries.to_le_bytes());
    }
}
