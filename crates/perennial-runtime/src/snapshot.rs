//! What operators put into a checkpoint.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};

use perennial_state::{EntryBuffer, Frozen, KeyedStore, TimeQueue, UnsortedBudget};
use perennial_types::{CheckpointId, Key, OperatorId, OperatorInfo, Record, SnapshotKind};

use crate::{StateContext, TaskError, UserError};

/// Work of a snapshot that waits for a disk: done by another thread than the slot's, before the task says that it has its
/// part of the checkpoint.
pub type Durable = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// Says whether a flush has ended that a sink has begun. It is asked on the slot's thread and never waits. An error fails the task.
pub type Flushing = Box<dyn FnMut() -> Result<bool, UserError> + Send>;

/// Collects the state of a chain, from its head to its ends.
pub struct SnapshotWriter {
    checkpoint: CheckpointId,
    kind: SnapshotKind,
    unsorted: UnsortedBudget,
    finished: bool,
    pub(crate) parts: BTreeMap<OperatorId, SnapshotPart>,
    pub(crate) durable: Vec<Durable>,
    /// What ends of the chain that have threads of their own will add.
    later: Vec<Receiver<SnapshotWriter>>,
    /// Flushes that have not ended, with the names of their sinks.
    flushes: Vec<(String, Flushing)>,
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
    /// An empty snapshot.
    pub fn new(checkpoint: CheckpointId, kind: SnapshotKind) -> Self {
        Self {
            checkpoint,
            kind,
            unsorted: UnsortedBudget::new(false),
            finished: false,
            parts: BTreeMap::new(),
            durable: Vec::new(),
            later: Vec::new(),
            flushes: Vec::new(),
        }
    }

    /// An empty snapshot of a task whose periodic checkpoints are incremental.
    pub(crate) fn incremental(checkpoint: CheckpointId, kind: SnapshotKind) -> Self {
        Self { unsorted: UnsortedBudget::new(kind == SnapshotKind::Checkpoint), ..Self::new(checkpoint, kind) }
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
    /// finished. The sink's note is union state that goes with them: without it, a job that commits them would take the output
    /// for another job's.
    pub fn uncommitted(&mut self, of: &StateContext, transactions: Vec<Vec<u8>>, note: Option<Vec<u8>>) {
        if !self.finished || !transactions.is_empty() {
            let part = self.part(of);
            part.list.extend(transactions);
            part.union_list.extend(note);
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

    /// Adds a store under a name that the operator has for it alone, as it is now. It is encoded later, piece by piece, with the
    /// operator's help: [`ChainEvent::keyed`](crate::ChainEvent::keyed) does both, and is the way here.
    pub fn keyed<K: Key, V: Record>(
        &mut self,
        of: &StateContext,
        name: &str,
        store: &mut KeyedStore<K, V>,
    ) -> Result<(), TaskError> {
        if !self.finished {
            let mut frozen = Frozen::whole(EntryBuffer::new::<K, V>());
            store.freeze(&mut frozen, None, &mut self.unsorted)?;
            self.frozen(of, name, frozen);
        }
        Ok(())
    }

    /// Adds a queue to the state of this name, which has been added before.
    pub(crate) fn queue<K: Key>(
        &mut self,
        of: &StateContext,
        name: &str,
        queue: &mut TimeQueue<K>,
    ) -> Result<(), TaskError> {
        let state = self.parts.get_mut(&of.info.id).and_then(|part| part.keyed.get_mut(name));
        Ok(state.map_or(Ok(()), |state| queue.freeze(state))?)
    }

    /// Adds stores that make up one state, as they are now, each with the number of its part:
    /// [`ChainEvent::keyed_parts`](crate::ChainEvent::keyed_parts) is the way here.
    pub fn keyed_parts<'t, K: Key, V: Record>(
        &mut self,
        of: &StateContext,
        name: &str,
        parts: impl Iterator<Item = (i64, &'t mut KeyedStore<K, V>)>,
    ) -> Result<(), TaskError> {
        if !self.finished {
            let mut frozen = Frozen::whole(EntryBuffer::new::<K, (i64, V)>());
            for (part, store) in parts {
                store.freeze(&mut frozen, Some(part), &mut self.unsorted)?;
            }
            self.frozen(of, name, frozen);
        }
        Ok(())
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

    /// The snapshot is not whole before this flush of the sink `name` has ended.
    pub(crate) fn add_flush(&mut self, name: &str, flush: Flushing) {
        self.flushes.push((name.to_owned(), flush));
    }

    /// Forgets the flushes that have ended.
    pub(crate) fn poll_flushes(&mut self) -> Result<(), TaskError> {
        self.gather();
        while let Some((name, has_ended)) = self.flushes.last_mut()
            && has_ended().map_err(|error| TaskError::user(name, error))?
        {
            self.flushes.pop();
        }
        Ok(())
    }

    /// Takes what other threads have added. True when nothing is missing. A thread that has ended without its part has failed, and the task
    /// with it.
    pub(crate) fn gather(&mut self) -> bool {
        let mut later = std::mem::take(&mut self.later);
        later.retain(|part| match part.try_recv() {
            Ok(part) => {
                self.parts.extend(part.parts);
                self.durable.extend(part.durable);
                self.flushes.extend(part.flushes);
                false
            }
            Err(TryRecvError::Empty | TryRecvError::Disconnected) => true,
        });
        self.later = later;
        self.later.is_empty() && self.flushes.is_empty()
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
