//! How far the time of a window operator was, kept in its snapshots.
//!
//! All subtasks of a keyed operator read the same channels, so at an aligned barrier they have got the same watermarks: one number
//! says for all of them, and at any parallelism, what has fired. Barriers that are not aligned may find subtasks at different times; then the earliest counts,
//! and some windows fire again, as at-least-once allows.

use perennial_types::Record;

use crate::{SnapshotWriter, StateContext, TaskError};

/// Keeps it in a snapshot.
pub(crate) fn save(writer: &mut SnapshotWriter, of: &StateContext, progress: i64) {
    let mut element = Vec::new();
    progress.encode(&mut element);
    writer.union_list(of, vec![element]);
}

/// What the snapshot says; before all time without one.
pub(super) fn restore(of: &mut StateContext) -> Result<i64, TaskError> {
    let elements = of.take_union_list().unwrap_or_default();
    let times = elements.iter().map(|element| i64::decode(&mut element.as_slice()));
    let times = times.collect::<Result<Vec<_>, _>>().map_err(|error| of.error(error))?;
    Ok(times.into_iter().min().unwrap_or(i64::MIN))
}

/// Like [`restore`], for a keyed operator. Its uid may have belonged to a function with named lists, whose elements are longer.
pub(crate) fn restore_if_saved(of: &mut StateContext) -> i64 {
    let elements = of.take_union_list().unwrap_or_default();
    let time =
        |element: &Vec<u8>| i64::decode(&mut element.as_slice()).ok().filter(|_| element.len() == size_of::<i64>());
    let times: Option<Vec<i64>> = elements.iter().map(time).collect();
    times.into_iter().flatten().min().unwrap_or(i64::MIN)
}
