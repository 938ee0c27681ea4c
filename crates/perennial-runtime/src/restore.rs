//! What operators are given back of a checkpoint.

mod keyed;
pub(crate) mod pages;
mod queue;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use perennial_state::{StateFileError, StateFileReader, StateHome};
use perennial_storage::{FileReader, StorageResolver};
use perennial_types::layout::{Conversion, decoded};
use perennial_types::{
    CheckpointId, JobOrigin, KeyGroupRange, Location, MISSING_STATE_HINT, OperatorId, OperatorInfo, OperatorRestore,
    Record, StateFile, error_chain,
};

use crate::{OperatorMeters, TaskError};
pub(crate) use keyed::Stores;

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
    /// Where its keyed state lives.
    pub(crate) home: StateHome,
}

/// What an operator begins with.
#[derive(Default)]
#[expect(clippy::large_enum_variant, reason = "an operator has one")]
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
    /// The runs that these files may name, by name, each with its location.
    runs: HashMap<String, (Location, StateFile)>,
    resolver: StorageResolver,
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
        resolver: &StorageResolver,
        of: &OperatorRestore,
        checkpoint: CheckpointId,
        groups: KeyGroupRange,
    ) -> Result<Self, StateFileError> {
        let mut files = Vec::new();
        let (runs, others): (Vec<_>, Vec<_>) = of.keyed.iter().cloned().partition(|(_, file)| file.is_run());
        for (location, file) in &others {
            let reader = FileReader::open(resolver, file, location).map_err(StateFileError::Read)?;
            files.push(StateFileReader::open(reader, file.bytes).map_err(hint_if_missing)?);
        }
        let runs = runs.into_iter().map(|run| (run.1.name.clone(), run)).collect();
        let list = of.list.clone();
        let union_list = of.union_list.to_vec();
        let broadcast = of.broadcast.as_deref().map(<[u8]>::to_vec);
        let taken = of.taken.clone().unwrap_or_else(|| OperatorInfo { id: of.operator, ..OperatorInfo::new("", "") });
        let taken = Box::new(taken);
        let (job_went_on, origin, resolver) = (false, None, resolver.clone());
        Ok(Self { taken, files, runs, resolver, groups, checkpoint, job_went_on, origin, list, union_list, broadcast })
    }
}

fn hint_if_missing(error: StateFileError) -> StateFileError {
    match error {
        StateFileError::Read(error) if error.kind() == io::ErrorKind::NotFound => {
            let text = format!("{}; {MISSING_STATE_HINT}", error_chain(&error));
            StateFileError::Read(io::Error::new(error.kind(), text))
        }
        other => other,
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
        Self { info, name: name.to_owned(), restored, meters, home: StateHome::alone(u64::MAX) }
    }

    /// An operator that continues from the state without keys that these subtasks have written.
    #[cfg(test)]
    pub(crate) fn restored_from(writers: impl IntoIterator<Item = crate::SnapshotWriter>) -> Self {
        let of = Self::fresh(OperatorId::of_uid("restored"), "restored");
        let parts = Vec::from_iter(writers.into_iter().flat_map(|writer| writer.parts.into_values()));
        let restore = OperatorRestore {
            operator: of.info.id,
            taken: None,
            keyed: Vec::new(),
            list: parts.iter().flat_map(|part| part.list.clone()).collect(),
            union_list: parts.iter().flat_map(|part| part.union_list.clone()).collect(),
            broadcast: parts.iter().find_map(|part| part.broadcast.as_deref().map(Arc::from)),
        };
        let state =
            OperatorState::open(&StorageResolver::default(), &restore, CheckpointId(1), of.home.groups).unwrap();
        Self { restored: Restored::From(state), ..of }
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

    /// What a task fails with when the state cannot be restored.
    pub fn error(&self, source: impl Into<crate::UserError>) -> TaskError {
        TaskError::Restore { operator: self.name.clone(), source: source.into() }
    }
}
