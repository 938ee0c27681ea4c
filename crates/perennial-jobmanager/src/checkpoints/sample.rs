//! Finds the keyed states of a checkpoint from a few of its files.

use perennial_state::{StateHeader, check_files};
use perennial_storage::{MetadataError, StorageResolver};
use perennial_types::{CheckpointMetadata, Location, VertexSnapshot};

/// Like [`check_files`], but reads only the newest file of one subtask of each vertex. Blocks.
pub(crate) fn sample_files(
    resolver: &StorageResolver,
    location: &Location,
    metadata: &CheckpointMetadata,
) -> Result<Vec<StateHeader>, MetadataError> {
    let mut sampled = metadata.clone();
    sampled.vertices = sampled.vertices.into_iter().filter_map(sample).collect();
    check_files(resolver, location, &sampled)
}

/// `None` for a vertex without keyed state.
fn sample(mut vertex: VertexSnapshot) -> Option<VertexSnapshot> {
    let mut subtask = vertex.subtasks.drain(..).find(|it| it.operators.iter().any(|it| !it.keyed.is_empty()))?;
    for operator in &mut subtask.operators {
        // Runs do not describe their state.
        let newest = operator.keyed.drain(..).rfind(|file| !file.is_run());
        operator.keyed.extend(newest);
    }
    vertex.subtasks.push(subtask);
    Some(vertex)
}
