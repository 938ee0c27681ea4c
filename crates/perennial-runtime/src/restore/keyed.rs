//! Keyed state out of a checkpoint. Its runs are opened, or read whole if their entries need a conversion. The entries of state
//! files go on top: those of small stores, and the changes that releases up to 0.1.4 kept outside of runs.

use std::collections::BTreeMap;

use perennial_state::{
    Block, KeyedStore, Pages, Run, RunHeader, StateFileError, StateFileReader, StateHeader, StateHome, read_runs,
};
use perennial_storage::concurrently;
use perennial_types::layout::{Conversion, type_name};
use perennial_types::{Key, KeyGroupRange, Record};

use super::{OperatorState, Restored, StateContext, hint_if_missing};
use crate::TaskError;
use crate::keyed::STATE;

/// Smaller runs are loaded before the task starts, which takes no longer than the first remote lookups would.
const LAZY_BYTES_MIN: u64 = 2 << 20;

/// An entry counts with at least so many bytes, because a packed entry takes no less time to load than a plain one.
const ENTRY_BYTES_MIN: u64 = 16;

/// Opening a run takes several round trips to its storage.
const CONCURRENT_OPENS: usize = 8;

/// A file, what it says of one state, and how that is read.
pub(super) struct StateOfFile<'a> {
    file: &'a StateFileReader,
    pub(super) header: &'a StateHeader,
    pub(super) conversion: Option<Conversion>,
}

impl StateOfFile<'_> {
    /// The memory that these key groups of a store took, unless it had spilled.
    fn memory_bytes(&self, part: Option<i64>, groups: KeyGroupRange) -> Option<u64> {
        let store = self.header.stores.iter().find(|store| store.part == part);
        let bytes = store.map_or(self.header.memory_bytes, |store| store.memory_bytes)?;
        Some((bytes / self.file.header().key_groups.count() as u64).saturating_mul(self.file.shared_groups(groups)))
    }
}

/// Where restored entries go. The trait names no type of the state, so the code that walks a checkpoint is compiled once.
pub(super) trait Target {
    fn expect(&mut self, entries: u64, bytes: u64);

    /// Takes all runs of a store, before any entry: see [`KeyedStore::open`].
    fn open(&mut self, part: Option<i64>, runs: Vec<Run>, memory_bytes: Option<u64>) -> Read;

    fn finish_loading(&mut self) -> Read;

    fn read_runs(&mut self, runs: Vec<Run>, part: Option<i64>, conversion: Option<&Conversion>) -> Read;

    /// Sets the entries of a block.
    fn read_entries(&mut self, block: &Block, conversion: Option<&Conversion>) -> Read;

    /// Removes the keys of a block.
    fn read_removed(&mut self, block: &Block) -> Read;
}

type Read = Result<(), StateFileError>;

/// Decodes a block for `each`, which is not called again after its first error.
#[inline(never)]
fn read_block<K: Key, V: Record>(
    block: &Block,
    conversion: Option<&Conversion>,
    each: &mut dyn FnMut(K, V) -> Read,
) -> Read {
    let mut result = Ok(());
    block.read(conversion, |key, value| {
        if result.is_ok() {
            result = each(key, value);
        }
    })?;
    result
}

impl<K: Key, V: Record> Target for KeyedStore<K, V> {
    fn expect(&mut self, entries: u64, bytes: u64) {
        self.expect(entries, bytes);
    }

    fn open(&mut self, part: Option<i64>, runs: Vec<Run>, memory_bytes: Option<u64>) -> Read {
        if part.is_some() {
            return self.read_runs(runs, part, None);
        }
        self.open(runs, memory_bytes);
        // A run tells keys apart by their encodings, and a table by their equality.
        if K::has_unique_encoding() || self.has_spilled() { Ok(()) } else { self.detach_from_runs() }
    }

    fn finish_loading(&mut self) -> Read {
        self.finish_loading()
    }

    fn read_runs(&mut self, runs: Vec<Run>, part: Option<i64>, conversion: Option<&Conversion>) -> Read {
        read_runs(runs, part, conversion, &mut |key, value| self.set(key, Some(value)))
    }

    fn read_entries(&mut self, block: &Block, conversion: Option<&Conversion>) -> Read {
        read_block(block, conversion, &mut |key, value| self.set(key, Some(value)))
    }

    fn read_removed(&mut self, block: &Block) -> Read {
        read_block(block, None, &mut |key, ()| self.set(key, None))
    }
}

/// The stores of a state with their part numbers, in ascending order.
pub(crate) type Stores<K, V> = Vec<(i64, KeyedStore<K, V>)>;

/// A state that is stored in several stores. Its values are `(i64, V)` in the files.
pub(super) struct Parts<'a, K, V> {
    /// In the order in which their parts appear in the files. A tree of stores would be compiled again for each type of state.
    stores: Vec<Option<KeyedStore<K, V>>>,
    /// The position of each part in `stores`.
    positions: BTreeMap<i64, usize>,
    home: &'a StateHome,
}

impl<'a, K: Key, V: Record> Parts<'a, K, V> {
    pub(super) fn new(home: &'a StateHome) -> Self {
        Self { stores: Vec::new(), positions: BTreeMap::new(), home }
    }

    #[inline(never)]
    fn store(&mut self, part: i64) -> &mut KeyedStore<K, V> {
        let at = *self.positions.entry(part).or_insert(self.stores.len());
        if at == self.stores.len() {
            self.stores.push(None);
        }
        #[expect(clippy::indexing_slicing, reason = "each position has a slot")]
        self.stores[at].get_or_insert_with(|| KeyedStore::new(self.home))
    }

    #[inline(never)]
    pub(super) fn into_stores(mut self) -> Stores<K, V> {
        let mut sorted = Vec::with_capacity(self.stores.len());
        for (part, at) in &self.positions {
            if let Some(store) = self.stores.get_mut(*at).and_then(Option::take) {
                sorted.push((*part, store));
            }
        }
        sorted
    }

    pub(super) fn set(&mut self, key: K, (part, value): (i64, V)) -> Read {
        self.store(part).set(key, Some(value))
    }
}

impl<K: Key, V: Record> Target for Parts<'_, K, V> {
    fn expect(&mut self, _entries: u64, _bytes: u64) {}

    fn open(&mut self, part: Option<i64>, runs: Vec<Run>, memory_bytes: Option<u64>) -> Read {
        match part {
            Some(part) => Target::open(self.store(part), None, runs, memory_bytes),
            None => self.read_runs(runs, None, None),
        }
    }

    fn finish_loading(&mut self) -> Read {
        self.stores.iter_mut().flatten().try_for_each(KeyedStore::finish_loading)
    }

    fn read_runs(&mut self, runs: Vec<Run>, part: Option<i64>, conversion: Option<&Conversion>) -> Read {
        read_runs(runs, part, conversion, &mut |key, value| self.set(key, value))
    }

    fn read_entries(&mut self, block: &Block, conversion: Option<&Conversion>) -> Read {
        read_block(block, conversion, &mut |key, value| self.set(key, value))
    }

    /// Nothing is ever removed from a part.
    fn read_removed(&mut self, block: &Block) -> Read {
        read_block(block, None, &mut |_: K, ()| Ok(()))
    }
}

impl StateContext {
    /// Its keyed state of this name: what the checkpoint has of it, else an empty store. All collections in it are whole.
    pub fn take_store<K: Key, V: Record>(&mut self, name: &str) -> Result<KeyedStore<K, V>, TaskError> {
        match self.pages_name().filter(|_| name == STATE) {
            Some(pages) => self.joined(name, &Pages::reader(self.store(pages)?)),
            None => self.store(name),
        }
    }

    /// A state as its files have it.
    #[inline(never)]
    pub(super) fn store<K: Key, V: Record>(&self, name: &str) -> Result<KeyedStore<K, V>, TaskError> {
        let mut store = KeyedStore::new(&self.home);
        self.restore(name, &mut store, type_names::<K, V>)?;
        Ok(store)
    }

    /// The same for a state that is stored in several stores, and is added by [`SnapshotWriter::keyed_parts`](crate::SnapshotWriter::keyed_parts).
    pub fn take_parts<K: Key, V: Record>(&mut self, name: &str) -> Result<Stores<K, V>, TaskError> {
        let mut parts = Parts::<K, V>::new(&self.home);
        self.restore(name, &mut parts, type_names::<K, (i64, V)>)?;
        Ok(parts.into_stores())
    }

    /// All entries of its keyed state of this name.
    #[cfg(test)]
    pub(crate) fn take_entries<K: Key + Ord, V: Record>(&mut self, name: &str) -> Result<BTreeMap<K, V>, TaskError> {
        let mut all = BTreeMap::new();
        self.take_store::<K, V>(name)?.scan(|key, value| {
            assert!(all.insert(key.clone(), value.clone()).is_none(), "each key comes once");
            Ok::<_, TaskError>(())
        })?;
        Ok(all)
    }

    fn restore(&self, name: &str, target: &mut dyn Target, types: fn() -> (String, String)) -> Result<(), TaskError> {
        debug_assert!(self.declares(name, types), "{}: {name}", self.name);
        self.meters.has_keyed_state(&self.home);
        let Restored::From(state) = &self.restored else { return Ok(()) };
        let subtasks = self.files_of(state, name)?;
        let restored = if subtasks.iter().flatten().any(|file| file.conversion.is_some()) {
            subtasks.iter().try_for_each(|files| self.read_subtask(state, files, target))
        } else {
            self.open_runs(state, &subtasks, target)
        };
        restored.map_err(|error| self.error(error))
    }

    /// Former subtasks have no key group in common, so the order among their runs does not matter.
    fn open_runs(&self, state: &OperatorState, subtasks: &[Vec<StateOfFile<'_>>], target: &mut dyn Target) -> Read {
        let mut stores = BTreeMap::<Option<i64>, (Vec<Run>, Option<u64>)>::new();
        let mut bytes = 0;
        for newest in subtasks.iter().filter_map(|files| files.last()) {
            let bytes_of = |run: &RunHeader| run.bytes.max(run.entries.saturating_mul(ENTRY_BYTES_MIN));
            bytes = newest.header.runs.iter().map(bytes_of).fold(bytes, u64::saturating_add);
            for (part, runs) in self.restore_runs(state, newest.header)? {
                let (all, memory_bytes) = stores.entry(part).or_insert((Vec::new(), Some(0)));
                all.extend(runs);
                let more = newest.memory_bytes(part, state.groups);
                *memory_bytes = memory_bytes.zip(more).map(|(sum, more)| sum.saturating_add(more));
            }
        }
        stores.into_iter().try_for_each(|(part, (runs, memory_bytes))| target.open(part, runs, memory_bytes))?;
        subtasks.iter().try_for_each(|files| read_files(files, state.groups, target))?;
        if bytes < LAZY_BYTES_MIN { target.finish_loading() } else { Ok(()) }
    }

    /// Decodes all that one former subtask has of a state.
    pub(super) fn read_subtask(
        &self,
        state: &OperatorState,
        files: &[StateOfFile<'_>],
        target: &mut dyn Target,
    ) -> Read {
        let Some(StateOfFile { header, conversion, .. }) = files.last() else { return Ok(()) };
        for (part, runs) in self.restore_runs(state, header)? {
            target.read_runs(runs, part, conversion.as_ref())?;
        }
        read_files(files, state.groups, target)
    }

    /// The runs of a state by their parts, oldest first.
    fn restore_runs(
        &self,
        state: &OperatorState,
        header: &StateHeader,
    ) -> Result<BTreeMap<Option<i64>, Vec<Run>>, StateFileError> {
        let mut parts = BTreeMap::<_, Vec<Run>>::new();
        let named = Vec::from_iter(header.runs.iter().map(|run| (run, run.part)));
        for (run, part) in self.restore_each(state, &named)? {
            parts.entry(part).or_default().push(run);
        }
        Ok(parts)
    }

    /// Opens those runs that have key groups of this subtask, and starts their downloads.
    pub(super) fn restore_each<T: Copy + Send + Sync>(
        &self,
        state: &OperatorState,
        named: &[(&RunHeader, T)],
    ) -> Result<Vec<(Run, T)>, StateFileError> {
        let restore = |(run, tag): &(&RunHeader, T)| Ok(self.restore_run(state, run)?.map(|run| (run, *tag)));
        concurrently(named, CONCURRENT_OPENS, &restore).map(|runs| runs.into_iter().flatten().collect())
    }

    fn restore_run(&self, state: &OperatorState, named: &RunHeader) -> Result<Option<Run>, StateFileError> {
        let RunHeader { name, key_groups, .. } = named;
        let (first, last) = (key_groups.first.max(state.groups.first), key_groups.last.min(state.groups.last));
        if first > last {
            return Ok(None);
        }
        let Some((location, file)) = state.runs.get(name) else {
            let problem = "the checkpoint does not have this state file".to_owned();
            return Err(StateFileError::Damaged { path: name.clone(), offset: 0, problem });
        };
        let run = Run::restore(&state.resolver, file, location, &self.home.directory, KeyGroupRange { first, last });
        run.map(Some).map_err(hint_if_missing)
    }

    /// Whether a state is of the types that the operator declares, if it declares any.
    fn declares(&self, name: &str, types: impl FnOnce() -> (String, String)) -> bool {
        self.info.states.iter().find(|state| state.name == name).is_none_or(|state| state.types == types())
    }

    /// The files of a state, those of each subtask that wrote it by themselves: the newest that has all of it, and those after it.
    pub(super) fn files_of<'a>(
        &self,
        state: &'a OperatorState,
        name: &str,
    ) -> Result<Vec<Vec<StateOfFile<'a>>>, TaskError> {
        let mut all = Vec::new();
        for subtask in state.files.chunk_by(|one, next| one.header().subtask == next.header().subtask) {
            let of_file = |file| Some((file, StateFileReader::header(file).state(state.taken.id, name)?));
            let mut files: Vec<(&StateFileReader, &StateHeader)> = subtask.iter().filter_map(of_file).collect();
            match files.iter().rposition(|(_, header)| header.base) {
                Some(base) => drop(files.drain(..base)),
                None if files.is_empty() => continue,
                None => return Err(self.error(NoBase { name: name.to_owned() })),
            }
            let read = |(file, header)| {
                let conversion = self.info.reads(&StateHeader::written(header)).map_err(|error| self.error(error))?;
                Ok(StateOfFile { file, header, conversion })
            };
            all.push(files.into_iter().map(read).collect::<Result<_, TaskError>>()?);
        }
        Ok(all)
    }
}

fn read_files(files: &[StateOfFile<'_>], groups: KeyGroupRange, target: &mut dyn Target) -> Read {
    for StateOfFile { file, header, conversion } in files {
        if header.entries > 0 {
            target.expect(file.entries(header, groups), header.bytes);
        }
        for block in file.removed(header, groups) {
            target.read_removed(&block?)?;
        }
        for block in file.blocks(header, groups) {
            target.read_entries(&block?, conversion.as_ref())?;
        }
    }
    Ok(())
}

fn type_names<K: Key, V: Record>() -> (String, String) {
    (type_name::<K>(), type_name::<V>())
}

/// The files with what has changed of a state are there, the one they are built on is not.
#[derive(Debug, thiserror::Error)]
#[error("the checkpoint has incremental changes of state `{name}`, but no full snapshot of it")]
struct NoBase {
    name: String,
}
