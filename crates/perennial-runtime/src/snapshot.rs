//! What operators put into a checkpoint, and what they are given back of one.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};

use perennial_state::{
    Block, EntryBuffer, Freeze, Frozen, KeyedTable, Places, StateFileError, StateFileReader, StateHeader,
};
use perennial_types::layout::{Conversion, decoded, type_name};
use perennial_types::{
    CheckpointId, JobOrigin, Key, KeyGroupRange, OperatorId, OperatorInfo, OperatorRestore, Record, SnapshotKind,
};

use crate::{OperatorMeters, TaskError};

/// Work of a snapshot that waits for a disk: done by another thread than the slot's, before the task says that it has its
/// part of the checkpoint.
pub type Durable = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// Collects the state of a chain, from its head to its ends.
pub struct SnapshotWriter {
    checkpoint: CheckpointId,
    kind: SnapshotKind,
    /// What tables are frozen for.
    freeze: Freeze,
    finished: bool,
    pub(crate) parts: BTreeMap<OperatorId, SnapshotPart>,
    pub(crate) durable: Vec<Durable>,
    /// What ends of the chain that have threads of their own will add.
    later: Vec<Receiver<SnapshotWriter>>,
}

/// State of one operator.
pub(crate) struct SnapshotPart {
    pub(crate) of: Arc<OperatorInfo>,
    /// Its keyed states, by name.
    pub(crate) keyed: BTreeMap<String, Frozen>,
    pub(crate) list: Vec<Vec<u8>>,
    pub(crate) union_list: Vec<Vec<u8>>,
    pub(crate) broadcast: Option<Vec<u8>>,
}

impl SnapshotWriter {
    /// An empty snapshot that will have all state.
    pub fn new(checkpoint: CheckpointId, kind: SnapshotKind) -> Self {
        Self::frozen_for(checkpoint, kind, Freeze::Whole)
    }

    /// An empty snapshot, for whose sake tables are frozen so.
    pub(crate) fn frozen_for(checkpoint: CheckpointId, kind: SnapshotKind, freeze: Freeze) -> Self {
        Self {
            checkpoint,
            kind,
            freeze,
            finished: false,
            parts: BTreeMap::new(),
            durable: Vec::new(),
            later: Vec::new(),
        }
    }

    /// An empty snapshot of a finished chain: nothing will be done again, so no state is kept but what waits to be committed.
    pub(crate) fn of_finished(checkpoint: CheckpointId, kind: SnapshotKind) -> Self {
        Self { finished: true, ..Self::new(checkpoint, kind) }
    }

    /// Whether the chain is finished.
    pub fn is_finished(&self) -> bool {
        self.finished
    }

    /// Which checkpoint it is a part of.
    pub fn checkpoint(&self) -> CheckpointId {
        self.checkpoint
    }

    /// What the checkpoint is taken for.
    pub fn kind(&self) -> SnapshotKind {
        self.kind
    }

    /// Adds state that is a list: a subtask gets back any of its elements, and of those of other subtasks, when the parallelism
    /// has changed. An empty list is a state, too.
    pub fn list(&mut self, of: &StateContext, elements: Vec<Vec<u8>>) {
        if !self.finished {
            self.part(of).list.extend(elements);
        }
    }

    /// Adds names of what is to be committed with this checkpoint: state that is a list, and that a chain has also when it is
    /// finished.
    pub fn uncommitted(&mut self, of: &StateContext, transactions: Vec<Vec<u8>>) {
        if !self.finished || !transactions.is_empty() {
            self.part(of).list.extend(transactions);
        }
    }

    /// Adds state that is a list of which every subtask gets back all elements, those of the other subtasks too.
    pub fn union_list(&mut self, of: &StateContext, elements: Vec<Vec<u8>>) {
        if !self.finished {
            self.part(of).union_list.extend(elements);
        }
    }

    /// Adds state that all subtasks have alike: each gets back that of one of them.
    pub fn broadcast(&mut self, of: &StateContext, state: Vec<u8>) {
        if !self.finished {
            self.part(of).broadcast = Some(state);
        }
    }

    /// Adds a table under a name that the operator has for it alone, as it is now. It is encoded later, piece by piece, with the
    /// operator's help: [`ChainEvent::keyed`](crate::ChainEvent::keyed) does both, and is the way here.
    pub fn keyed<K: Key, V: Record>(&mut self, of: &StateContext, name: &str, table: &mut KeyedTable<K, V>) {
        if !self.finished {
            self.frozen(of, name, table.freeze(self.freeze));
        }
    }

    /// Adds tables that make up one state, as they are now, each with what its values have in common:
    /// [`ChainEvent::keyed_parts`](crate::ChainEvent::keyed_parts) is the way here.
    pub fn keyed_parts<'t, K: Key, P: Record, V: Record>(
        &mut self,
        of: &StateContext,
        name: &str,
        parts: impl Iterator<Item = (P, &'t mut KeyedTable<K, V>)>,
    ) {
        if !self.finished {
            let mut frozen = Frozen::whole(EntryBuffer::new::<K, (P, V)>());
            parts.for_each(|(common, table)| frozen.append(table.freeze_with(&common)));
            self.frozen(of, name, frozen);
        }
    }

    fn frozen(&mut self, of: &StateContext, name: &str, frozen: Frozen) {
        let before = self.part(of).keyed.insert(name.to_owned(), frozen);
        debug_assert!(before.is_none(), "operator {} has state `{name}` twice", of.name);
    }

    /// Adds work without which the snapshot is not safe.
    pub fn durable(&mut self, work: Durable) {
        self.durable.push(work);
    }

    /// Has another thread add its part of the snapshot when it has come to it.
    pub(crate) fn add_later(&mut self, part: Receiver<SnapshotWriter>) {
        self.later.push(part);
    }

    /// Takes what other threads have added. True when nothing is missing. A thread that has ended without its part has failed, and the task
    /// with it.
    pub(crate) fn gather(&mut self) -> bool {
        let mut later = std::mem::take(&mut self.later);
        later.retain(|part| match part.try_recv() {
            Ok(part) => {
                self.parts.extend(part.parts);
                self.durable.extend(part.durable);
                false
            }
            Err(TryRecvError::Empty | TryRecvError::Disconnected) => true,
        });
        self.later = later;
        self.later.is_empty()
    }

    fn part(&mut self, of: &StateContext) -> &mut SnapshotPart {
        self.parts.entry(of.info.id).or_insert_with(|| SnapshotPart {
            of: Arc::clone(&of.info),
            keyed: BTreeMap::new(),
            list: Vec::new(),
            union_list: Vec::new(),
            broadcast: None,
        })
    }
}

/// Which operator a state belongs to, and what there is of it to go on from.
pub struct StateContext {
    /// What the program says of it: its state is found under its id.
    pub info: Arc<OperatorInfo>,
    /// Its full name, for errors.
    pub name: String,
    /// What a checkpoint has of it.
    pub restored: Restored,
    /// What is measured of it.
    pub meters: Arc<OperatorMeters>,
}

/// What an operator begins with.
#[derive(Default)]
pub enum Restored {
    /// Nothing: the job has just been started, or the checkpoint does not know the operator.
    #[default]
    Fresh,
    /// Its state in a checkpoint, be it empty.
    From(OperatorState),
}

/// State of one operator, for one subtask, out of a checkpoint.
pub struct OperatorState {
    /// The operator as the checkpoint knows it.
    taken: Box<OperatorInfo>,
    files: Vec<StateFileReader>,
    groups: KeyGroupRange,
    /// The checkpoint it is from.
    pub checkpoint: CheckpointId,
    /// Whether that is a savepoint that did not stop its job.
    pub job_went_on: bool,
    /// What the job was started from, if this is it.
    pub origin: Option<JobOrigin>,
    /// Elements of its list state.
    pub list: Vec<Vec<u8>>,
    /// Elements of its union list state, those of all subtasks.
    pub union_list: Vec<Vec<u8>>,
    /// What all subtasks have alike.
    pub broadcast: Option<Vec<u8>>,
}

impl OperatorState {
    /// Opens the files that hold the state.
    pub(crate) fn open(
        places: &Places,
        of: &OperatorRestore,
        checkpoint: CheckpointId,
        groups: KeyGroupRange,
    ) -> Result<Self, StateFileError> {
        let mut files = Vec::new();
        for (location, file) in &of.keyed {
            let (storage, name) = places.open_file(file, location).map_err(StateFileError::Read)?;
            files.push(StateFileReader::open(storage, name, file.bytes)?);
        }
        let (list, union_list, broadcast) = (of.list.clone(), of.union_list.clone(), of.broadcast.clone());
        let taken = of.taken.clone().unwrap_or_else(|| OperatorInfo { id: of.operator, ..OperatorInfo::new("", "") });
        let taken = Box::new(taken);
        let (job_went_on, origin) = (false, None);
        Ok(Self { taken, files, groups, checkpoint, job_went_on, origin, list, union_list, broadcast })
    }
}

impl StateContext {
    /// An operator that begins with nothing.
    pub fn fresh(operator: OperatorId, name: &str) -> Self {
        Self::of(&OperatorInfo { id: operator, ..OperatorInfo::new(name, name) }, name)
    }

    /// An operator of a job, named so in errors, that begins with nothing.
    pub(crate) fn of(operator: &OperatorInfo, name: &str) -> Self {
        let (info, restored, meters) = (Arc::new(operator.clone()), Restored::Fresh, Arc::default());
        Self { info, name: name.to_owned(), restored, meters }
    }

    /// The elements of its list state, or none for an operator that begins with nothing.
    pub fn take_list(&mut self) -> Option<Vec<Vec<u8>>> {
        match &mut self.restored {
            Restored::Fresh => None,
            Restored::From(state) => Some(std::mem::take(&mut state.list)),
        }
    }

    /// The elements of its union list state, or none for an operator that begins with nothing.
    pub fn take_union_list(&mut self) -> Option<Vec<Vec<u8>>> {
        match &mut self.restored {
            Restored::Fresh => None,
            Restored::From(state) => Some(std::mem::take(&mut state.union_list)),
        }
    }

    /// What all subtasks have alike, if the checkpoint has it.
    pub fn take_broadcast(&mut self) -> Option<Vec<u8>> {
        match &mut self.restored {
            Restored::Fresh => None,
            Restored::From(state) => state.broadcast.take(),
        }
    }

    /// A value of a state without keys that the operator declares under this name.
    pub fn decode<V: Record>(&self, name: &str, bytes: &[u8]) -> Result<V, TaskError> {
        let value = match self.conversion(name)? {
            None => decoded(bytes),
            Some(conversion) => conversion.convert_all(bytes).and_then(|bytes| decoded(&bytes)),
        };
        value.map_err(|error| self.error(error))
    }

    fn conversion(&self, name: &str) -> Result<Option<Conversion>, TaskError> {
        let Restored::From(OperatorState { taken, .. }) = &self.restored else { return Ok(None) };
        let written = taken.states.iter().find(|state| state.name == name);
        let reads = written.map_or(Ok(None), |written| self.info.reads(&written.written(taken)));
        reads.map_err(|error| self.error(error))
    }

    /// The table of its keyed state of this name: what the checkpoint has of it, else empty.
    pub fn take_table<K: Key, V: Record>(&mut self, name: &str) -> Result<KeyedTable<K, V>, TaskError> {
        debug_assert!(self.declares(name, || (type_name::<K>(), type_name::<V>())), "{}: {name}", self.name);
        let mut table = KeyedTable::new();
        self.restore(name, &mut |part| {
            match part {
                Part::Removed(block) => block.read(None, |key, (): ()| drop(table.remove(&key)))?,
                Part::Room(entries) => table.reserve(entries),
                Part::Entries(block, conversion) => block.read(conversion, |key, value| table.insert(key, value))?,
            }
            Ok(())
        })?;
        Ok(table)
    }

    /// Whether a state is of the types that the operator declares, if it declares any.
    fn declares(&self, name: &str, types: impl FnOnce() -> (String, String)) -> bool {
        self.info.states.iter().find(|state| state.name == name).is_none_or(|state| state.types == types())
    }

    /// Hands out what the checkpoint has of a state, in the order in which a table is made of it.
    fn restore(
        &self,
        name: &str,
        take: &mut dyn FnMut(Part<'_>) -> Result<(), StateFileError>,
    ) -> Result<(), TaskError> {
        let all = self.files_of(name)?;
        let restore = || {
            for (files, groups) in all {
                for StateOfFile { file, header, conversion } in files {
                    for block in file.removed(header, groups) {
                        take(Part::Removed(&block?))?;
                    }
                    take(Part::Room(usize::try_from(file.entries(header, groups)).unwrap_or_default()))?;
                    for block in file.blocks(header, groups) {
                        take(Part::Entries(&block?, conversion.as_ref()))?;
                    }
                }
            }
            Ok::<(), StateFileError>(())
        };
        restore().map_err(|error| self.error(error))
    }

    /// Hands out the entries of its keyed state of this name, for operators that keep it in several tables and add it by
    /// [`SnapshotWriter::keyed_parts`]: none when the checkpoint has none. What such a table held is a pair.
    pub fn take_entries<K: Key, V: Record>(&mut self, name: &str, mut each: impl FnMut(K, V)) -> Result<(), TaskError> {
        debug_assert!(self.declares(name, || (type_name::<K>(), type_name::<V>())), "{}: {name}", self.name);
        for (files, groups) in self.files_of(name)? {
            let [StateOfFile { file, header, conversion }] = files.as_slice() else {
                return Err(self.error(OfTable { name: name.to_owned() }));
            };
            for block in file.blocks(header, groups) {
                let read = block.and_then(|block| block.read(conversion.as_ref(), &mut each));
                read.map_err(|error| self.error(error))?;
            }
        }
        Ok(())
    }

    /// The files of a state, those of each subtask that wrote it by themselves: the newest that has all of it, and those after it.
    fn files_of(&self, name: &str) -> Result<Vec<(Vec<StateOfFile<'_>>, KeyGroupRange)>, TaskError> {
        let Restored::From(state) = &self.restored else { return Ok(Vec::new()) };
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
            all.push((files.into_iter().map(read).collect::<Result<_, TaskError>>()?, state.groups));
        }
        Ok(all)
    }

    /// What a task fails with when the state cannot be restored.
    pub fn error(&self, source: impl Into<crate::UserError>) -> TaskError {
        TaskError::Restore { operator: self.name.clone(), source: source.into() }
    }
}

/// What a table is restored from.
enum Part<'a> {
    /// Keys that are gone.
    Removed(&'a Block),
    /// So many entries come.
    Room(usize),
    /// Entries, and what their values are converted by.
    Entries(&'a Block, Option<&'a Conversion>),
}

/// A file, what it says of one state, and how that is read.
struct StateOfFile<'a> {
    file: &'a StateFileReader,
    header: &'a StateHeader,
    conversion: Option<Conversion>,
}

/// A state was in a table when it was written.
#[derive(Debug, thiserror::Error)]
#[error(
    "the checkpoint has state `{name}` as changes of a table, the operator keeps it in something else; restore a savepoint"
)]
struct OfTable {
    name: String,
}

/// The files with what has changed of a state are there, the one they are built on is not.
#[derive(Debug, thiserror::Error)]
#[error("the checkpoint has changes of state `{name}`, and no file that has all of it")]
struct NoBase {
    name: String,
}
