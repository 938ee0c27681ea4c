//! The second job of a scenario: the sample `running_sums`, which writes with the file sink.

use std::fs::File;
use std::path::Path;

use anyhow::Result;
use perennial::testing::wire;
use perennial_cluster::Parts;
use perennial_storage::{StorageResolver, read_metadata};
use perennial_types::{OperatorId, Record};

use crate::evidence::Part;
use crate::scenario::Files;

/// Its keys. Each has its records from one subtask of the source, at every parallelism that divides this number. The state of a subtask
/// is too large to ride in the metadata.
pub(crate) const KEYS: u64 = 48_000;

/// Its name and arguments.
pub(crate) fn job(files: Files, out: &Path) -> (&'static str, Vec<String>) {
    let mut args =
        ["--keys", &KEYS.to_string(), "--rate", "10000", "--out", &out.to_string_lossy()].map(str::to_owned).to_vec();
    args.extend((files == Files::Rolling).then(|| "--roll".to_owned()));
    ("running_sums", args)
}

/// A generator's split in a savepoint: subtask and parallelism, then next index, step and remaining records.
type StoredSplit = ((u32, u32), (u64, u64, u64));

/// How many records the source had emitted at a savepoint. It started with `u64::MAX` remaining ones.
pub(crate) fn records_at(savepoint: &str) -> Result<u64> {
    let metadata = read_metadata(&StorageResolver::default(), &savepoint.into())?.metadata;
    let operators = metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks).flat_map(|subtask| &subtask.operators);
    let mut splits = operators.filter(|it| it.operator == OperatorId::of_uid("numbers")).flat_map(|it| &it.union_list);
    splits.try_fold(u64::MAX, |records, split| {
        let (_, (_, _, remaining)) = StoredSplit::decode(&mut split.as_slice())?;
        Ok(records.saturating_sub(remaining))
    })
}

/// Copies all finished parts below `out` into one file of the evidence.
pub(crate) fn collect(out: &Path, to: &Path) -> Result<()> {
    let file = File::create(to)?;
    let mut parts = Parts::read(out)?.finished.into_iter();
    Ok(parts.try_for_each(|(name, lines)| wire::send(&file, &Part { name, lines }))?)
}
