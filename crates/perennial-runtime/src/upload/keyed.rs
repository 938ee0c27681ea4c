//! Writes the keyed state of one snapshot: the runs that the storage does not have yet, and the state file that names all runs.

use std::collections::BTreeMap;

use perennial_state::{
    Destination, EntryOrder, KeyedState, Places, RunUpload, SnapshotCount, StateFileHeader, WrittenFile,
    write_state_file,
};
use perennial_types::{
    CheckpointId, Declined, ExecutionAttemptId, KeyGroupRange, OperatorId, SHARED_DIRECTORY, SnapshotKind, StateFile,
};

use super::SnapshotOf;
use super::large_files::SerialLargeFiles;

/// The keyed state of a snapshot in its storage.
#[derive(Default)]
pub(super) struct KeyedFiles {
    pub(super) by_operator: BTreeMap<OperatorId, Vec<StateFile>>,
    /// Bytes that this snapshot has added. Runs that were uploaded in the background do not count.
    pub(super) written_bytes: u64,
}

/// `directory` is that of the checkpoint.
pub(super) fn write(
    places: &Places,
    of: SnapshotOf,
    (checkpoint, kind): (CheckpointId, SnapshotKind),
    incremental: Option<&SnapshotCount>,
    directory: &str,
    mut states: Vec<KeyedState>,
) -> Result<KeyedFiles, Declined> {
    if states.is_empty() {
        return Ok(KeyedFiles::default());
    }
    let SnapshotOf { job, attempt: ExecutionAttemptId { vertex, subtask, attempt }, max_parallelism, parallelism } = of;
    // A savepoint outside the cluster's store is a self-contained directory.
    let incremental = incremental.filter(|_| !kind.is_savepoint() || places.uploader(directory).is_some());
    let shared = incremental.is_some();
    let directory = directory.trim_end_matches('/');
    let directory = &match directory.rsplit_once('/') {
        Some((above, _)) if shared => format!("{above}/{SHARED_DIRECTORY}"),
        _ => directory.to_owned(),
    };
    let storage = &SerialLargeFiles(places.open(directory)?);
    let (owner, is_full) = (&format!("{vertex}-{subtask}-{attempt}"), kind != SnapshotKind::Checkpoint);
    let destination = Destination { places, directory, storage, shared: incremental, is_full, owner, checkpoint };

    let mut runs = RunUpload::new(&destination);
    let mut by_operator = BTreeMap::<OperatorId, Vec<StateFile>>::new();
    for state in &mut states {
        state.frozen.name_runs(&mut runs)?;
        by_operator.entry(state.operator).or_default().extend(runs.take_files());
    }
    let run_bytes = runs.finish()?;

    let key_groups = KeyGroupRange::of_subtask(subtask, max_parallelism, parallelism);
    let header = StateFileHeader { job, checkpoint, vertex, subtask, max_parallelism, key_groups, states: Vec::new() };
    // Full snapshots are kept, and may be restored at any parallelism.
    let order = if is_full { EntryOrder::ByKeyGroup } else { EntryOrder::AsSwept };
    let name = format!("{owner}-{checkpoint}.state");
    let WrittenFile { bytes, crc } = write_state_file(storage, &name, header, states, order)?;
    let file =
        StateFile { name, shared, bytes, crc, key_groups: Some(key_groups), digest: None, inline: None, packed: None };
    by_operator.values_mut().for_each(|files| files.push(file.clone()));
    Ok(KeyedFiles { by_operator, written_bytes: run_bytes + bytes })
}
