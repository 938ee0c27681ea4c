//! Keyed state out of a checkpoint. Of each subtask that wrote it come the runs, then the newest file that has all the rest, then the changes since.

use std::collections::BTreeMap;

use perennial_state::{
    Block, KeyedStore, Pages, Run, RunHeader, StateFileError, StateFileReader, StateHeader, StateHome, read_runs,
};
use perennial_types::layout::{Conversion, type_name};
use perennial_types::{Key, KeyGroupRange, Record};

use super::{OperatorState, Restored, StateContext};
use crate::TaskError;
use crate::keyed::STATE;

/// A file, what it says of one state, and how that is read.
pub(super) struct StateOfFile<'a> {
    file: &'a StateFileReader,
    pub(super) header: &'a StateHeader,
    pub(super) conversion: Option<Conversion>,
}

/// Where restored entries go. The trait names no type of the state, so the code that walks a checkpoint is compiled once.
pub(super) trait Target {
    fn expect(&mut self, entries: u64, bytes: u64);

    /// Takes runs as they are, or gives them back to be read.
    fn adopt(&mut self, part: Option<i64>, runs: Vec<Run>, bytes: u64) -> Option<Vec<Run>>;

    /// Whether it can load runs lazily into so much memory.
    fn can_inherit(&self, memory_bytes: u64) -> bool;

    /// Takes all runs of the state, before any entry.
    fn inherit(&mut self, runs: Vec<Run>, memory_bytes: u64);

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

    fn adopt(&mut self, part: Option<i64>, runs: Vec<Run>, bytes: u64) -> Option<Vec<Run>> {
        if part.is_some() || !self.would_adopt(bytes) {
            return Some(runs);
        }
        for run in runs {
            KeyedStore::adopt(self, run);
        }
        None
    }

    fn can_inherit(&self, memory_bytes: u64) -> bool {
        self.fits(memory_bytes)
    }

    fn inherit(&mut self, runs: Vec<Run>, memory_bytes: u64) {
        self.inherit(runs, memory_bytes);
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

    fn adopt(&mut self, part: Option<i64>, runs: Vec<Run>, bytes: u64) -> Option<Vec<Run>> {
        match part {
            Some(part) => Target::adopt(self.store(part), None, runs, bytes),
            None => Some(runs),
        }
    }

    /// Parts have no deltas, and so no runs unless they have spilled.
    fn can_inherit(&self, _memory_bytes: u64) -> bool {
        false
    }

    fn inherit(&mut self, _runs: Vec<Run>, _memory_bytes: u64) {}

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
        store.start_loading().map_err(|error| self.error(error))?;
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
        let restored = match memory_if_lazy(&subtasks, state.groups).filter(|bytes| target.can_inherit(*bytes)) {
            Some(memory_bytes) => self.restore_lazily(state, &subtasks, memory_bytes, target),
            None => subtasks.iter().try_for_each(|files| self.restore_subtask(state, files, target)),
        };
        restored.map_err(|error| self.error(error))
    }

    /// Decodes only the files that are newer than the runs. Former subtasks have no key group in common, so their order does not matter.
    fn restore_lazily(
        &self,
        state: &OperatorState,
        subtasks: &[Vec<StateOfFile<'_>>],
        memory_bytes: u64,
        target: &mut dyn Target,
    ) -> Read {
        let mut runs = Vec::new();
        for newest in subtasks.iter().filter_map(|files| files.last()) {
            runs.extend(self.restore_runs(state, &newest.header.runs)?);
        }
        target.inherit(runs, memory_bytes);
        subtasks.iter().try_for_each(|files| read_files(files, state.groups, target))
    }

    pub(super) fn restore_subtask(
        &self,
        state: &OperatorState,
        files: &[StateOfFile<'_>],
        target: &mut dyn Target,
    ) -> Result<(), StateFileError> {
        let Some(StateOfFile { header, conversion, .. }) = files.last() else { return Ok(()) };
        for named in header.runs.chunk_by(|one, next| one.part == next.part) {
            let (part, bytes) = (named.first().and_then(|run| run.part), named.iter().map(|run| run.bytes).sum());
            let runs = self.restore_runs(state, named)?;
            let unread = if conversion.is_some() { Some(runs) } else { target.adopt(part, runs, bytes) };
            target.read_runs(unread.unwrap_or_default(), part, conversion.as_ref())?;
        }
        read_files(files, state.groups, target)
    }

    /// Brings runs to the local disk, as far as they have key groups of this subtask.
    fn restore_runs(&self, state: &OperatorState, named: &[RunHeader]) -> Result<Vec<Run>, StateFileError> {
        let mut runs = Vec::new();
        for RunHeader { name, key_groups, .. } in named {
            let groups = KeyGroupRange {
                first: key_groups.first.max(state.groups.first),
                last: key_groups.last.min(state.groups.last),
            };
            if groups.first > groups.last {
                continue;
            }
            let Some((address, file)) = state.runs.iter().find(|(_, file)| file.name == *name) else {
                let problem = "the checkpoint does not have this state file".to_owned();
                return Err(StateFileError::Damaged { path: name.clone(), offset: 0, problem });
            };
            runs.push(Run::restore(&state.places, file, address, &self.home.directory, groups)?);
        }
        Ok(runs)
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
        target.expect(file.entries(header, groups), header.bytes);
        for block in file.removed(header, groups) {
            target.read_removed(&block?)?;
        }
        for block in file.blocks(header, groups) {
            target.read_entries(&block?, conversion.as_ref())?;
        }
    }
    Ok(())
}

/// The memory that these key groups took, if the state has runs, had not spilled, and needs no conversion.
fn memory_if_lazy(subtasks: &[Vec<StateOfFile<'_>>], groups: KeyGroupRange) -> Option<u64> {
    if subtasks.iter().flatten().any(|file| file.conversion.is_some()) {
        return None;
    }
    let newest = subtasks.iter().filter_map(|files| files.last());
    let mut total = None;
    for StateOfFile { file, header, .. } in newest.filter(|newest| !newest.header.runs.is_empty()) {
        let per_group = header.memory_bytes? / file.header().key_groups.count() as u64;
        total = Some(per_group.saturating_mul(file.shared_groups(groups)).saturating_add(total.unwrap_or(0)));
    }
    total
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
