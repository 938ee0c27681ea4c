//! Writes the keyed state of one snapshot: the runs that the storage does not have yet, and the state file that names all runs.

use std::collections::BTreeMap;

use perennial_state::{
    Destination, EntryOrder, KeyedState, RunUpload, SnapshotCount, StateFileHeader, WrittenFile, write_state_file,
};
use perennial_storage::StorageResolver;
use perennial_types::{
    CheckpointId, Declined, ExecutionAttemptId, KeyGroupRange, Location, OperatorId, SnapshotKind, StateFile,
};

use super::SnapshotOf;

/// The keyed state of a snapshot in its storage.
#[derive(Default)]
pub(super) struct KeyedFiles {
    pub(super) by_operator: BTreeMap<OperatorId, Vec<StateFile>>,
    /// Bytes that this snapshot has added. Runs that were uploaded in the background do not count.
    pub(super) written_bytes: u64,
}

/// `directory` is that of the checkpoint.
pub(super) fn write(
    resolver: &StorageResolver,
    of: SnapshotOf,
    (checkpoint, kind): (CheckpointId, SnapshotKind),
    incremental: Option<&SnapshotCount>,
    directory: &Location,
    mut states: Vec<KeyedState>,
) -> Result<KeyedFiles, Declined> {
    if states.is_empty() {
        return Ok(KeyedFiles::default());
    }
    let SnapshotOf { job, attempt: ExecutionAttemptId { vertex, subtask, attempt }, max_parallelism, parallelism } = of;
    let owner = &format!("{vertex}-{subtask}-{attempt}");
    let mut runs = RunUpload::new(Destination { resolver, directory, incremental, kind, owner, checkpoint })?;
    let mut by_operator = BTreeMap::<OperatorId, Vec<StateFile>>::new();
    for state in &mut states {
        state.frozen.name_runs(&mut runs)?;
        by_operator.entry(state.operator).or_default().extend(runs.take_files());
    }
    let run_bytes = runs.finish()?;

    let key_groups = KeyGroupRange::of_subtask(subtask, max_parallelism, parallelism);
    let header = StateFileHeader { job, checkpoint, vertex, subtask, max_parallelism, key_groups, states: Vec::new() };
    // Full snapshots are kept, and may be restored at any parallelism.
    let order = if runs.is_full() { EntryOrder::ByKeyGroup } else { EntryOrder::AsSwept };
    let name = StateFile::name_of(owner, checkpoint);
    let WrittenFile { bytes, crc } = write_state_file(runs.storage(), &name, header, states, order)?;
    let file = StateFile::new(name, runs.is_shared(), bytes, crc, Some(key_groups));
    by_operator.values_mut().for_each(|files| files.push(file.clone()));
    Ok(KeyedFiles { by_operator, written_bytes: run_bytes + bytes })
}
