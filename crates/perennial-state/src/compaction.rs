//! Compacts the incremental checkpoints of a subtask in the background, so that none of them has to write all state.
//!
//! ```text
//! a checkpoint   [ runs of a spilled store ] [ runs made of earlier files ] [ base ] [ delta ] [ delta ] …
//!                  replaced by its newer ones   merged in tiers          ◄── flush ── the oldest files
//! ```
//! A checkpoint names the result of such work only once it is uploaded, and until then its inputs. The work reads encoded entries,
//! and never touches the task's store.

mod flush;
mod levels;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use perennial_types::{Key, OperatorId, Record, StateFile};

use crate::{KeyedState, StateFileError, StateHome, Storage, Uploader};
use flush::{Codec, Input};
use levels::Levels;

/// What compaction needs to know of the store that a snapshot is from.
#[derive(Clone)]
pub(crate) struct Origin {
    home: StateHome,
    codec: Codec,
    has_unique_keys: bool,
    residence: Residence,
}

/// Where a store has its entries.
#[derive(Clone, Copy)]
pub(crate) enum Residence {
    /// All in memory. Their number is unknown during a lazy restore.
    InMemory { bytes: u64, entries: Option<u64> },
    /// In its own runs, except for entries that were written during so many of the last snapshots.
    Spilled { memtable_age: u64 },
}

impl Origin {
    pub(crate) fn of<K: Key, V: Record>(home: &StateHome, residence: Residence) -> Self {
        Self { home: home.clone(), codec: Codec::of::<K, V>(), has_unique_keys: K::has_unique_encoding(), residence }
    }

    /// The memory that the state takes, unless it has spilled.
    pub(crate) fn memory_bytes(&self) -> Option<u64> {
        if let Residence::InMemory { bytes, .. } = self.residence { Some(bytes) } else { None }
    }
}

/// The oldest files of a checkpoint have become runs.
pub struct Flushed {
    /// How many.
    pub files: usize,
    /// The content of the file that replaces them: a restore reads the deltas of a state from its newest base on.
    pub empty_base: Vec<KeyedState>,
}

/// The runs of one subtask's checkpoints. It has to see every snapshot since a base of all states, in order.
#[derive(Default)]
pub struct Compactor {
    states: BTreeMap<(OperatorId, String), Levels>,
    /// How many files the flush in progress reads.
    flushing: Option<usize>,
    failure: Option<StateFileError>,
}

impl Compactor {
    /// Gives each state of a snapshot the runs that it is to name. Without an uploader no work starts, and a spilled state names the
    /// current runs of its store. Blocks.
    pub fn assign_runs(
        &mut self,
        states: &mut [KeyedState],
        uploader: Option<&Uploader>,
    ) -> io::Result<Option<Flushed>> {
        let id = |state: &KeyedState| (state.operator, state.name.clone());
        let mut before = std::mem::take(&mut self.states);
        for state in states.iter_mut() {
            let levels = before.remove(&id(state));
            if let Some(levels) = Levels::after(levels, &mut state.frozen, uploader)? {
                self.states.insert(id(state), levels);
            }
        }
        if states.iter().all(|state| state.frozen.is_base()) {
            self.flushing = None;
        }
        let flushed = self.finish_flush().map(|files| {
            let compacted = states.iter().filter(|state| self.states.contains_key(&id(state)));
            Flushed { files, empty_base: compacted.map(empty_base).collect() }
        });
        for state in states {
            let Some(levels) = self.states.get_mut(&id(state)) else { continue };
            if let Err(error) = uploader.map_or(Ok(()), |uploader| levels.compact(uploader)) {
                self.failure = Some(error);
            }
            state.frozen.runs = vec![(None, levels.runs().into())];
        }
        Ok(flushed)
    }

    /// The number of files that have become runs now, in all states at once.
    fn finish_flush(&mut self) -> Option<usize> {
        let files = self.flushing.take_if(|_| self.states.values_mut().all(Levels::has_flushed))?;
        let mut is_complete = true;
        for levels in self.states.values_mut() {
            // The runs of the other states do no harm below the files that they were made of.
            if let Err(error) = levels.take_flushed() {
                (self.failure, is_complete) = (Some(error), false);
            }
        }
        is_complete.then_some(files)
    }

    /// The entries that the states had at the last snapshot, as far as their stores know them.
    pub fn live_entries(&self) -> u64 {
        self.states.values().filter_map(Levels::live_entries).sum()
    }

    /// Bytes of the runs that were made of files.
    pub fn flushed_bytes(&self) -> u64 {
        self.states.values().map(Levels::flushed_bytes).sum()
    }

    /// Whether files may become runs. A run tells keys apart by their encodings, and a table by their equality.
    pub fn can_flush(&self) -> bool {
        self.states.values().all(Levels::has_unique_keys)
    }

    /// Starts to turn all files of the last snapshot into runs, unless a flush is in progress.
    pub fn flush(&mut self, storage: &Arc<dyn Storage>, files: &[StateFile], uploader: &Uploader) {
        if self.flushing.is_some() {
            return;
        }
        let files: Arc<[StateFile]> = files.into();
        let started = self.states.iter_mut().try_for_each(|((operator, name), levels)| {
            let (storage, files) = (Arc::clone(storage), Arc::clone(&files));
            levels.flush(Input { storage, files, operator: *operator, name: name.clone() }, uploader)
        });
        match started {
            Ok(()) => self.flushing = Some(files.len()),
            Err(error) => self.failure = Some(StateFileError::Write(error)),
        }
    }

    /// Why background work has failed since the last call. Its inputs may be damaged, so the next snapshot should be a base.
    pub fn take_failure(&mut self) -> Option<StateFileError> {
        self.failure.take()
    }
}

fn empty_base(state: &KeyedState) -> KeyedState {
    let KeyedState { operator, uid, name, version, layout, frozen } = state;
    let (uid, name, layout, frozen) = (uid.clone(), name.clone(), layout.clone(), frozen.empty_base());
    KeyedState { operator: *operator, uid, name, version: *version, layout, frozen }
}
