//! Finds the keyed states of a checkpoint from a few of its files.

use std::thread;

use perennial_state::{MetadataError, Places, StateHeader, check_files};
use perennial_types::{CheckpointMetadata, VertexSnapshot};

/// Like [`check_files`], but reads only the newest file of one subtask of each vertex, and all of these concurrently. Blocks.
pub(crate) fn sample_files(
    places: &Places,
    location: &str,
    metadata: &CheckpointMetadata,
) -> Result<Vec<StateHeader>, MetadataError> {
    let mut empty = metadata.clone();
    let vertices = std::mem::take(&mut empty.vertices);
    let failed = |source| MetadataError::Read { location: location.to_owned(), source };
    thread::scope(|scope| {
        let mut readers = Vec::new();
        for vertex in vertices.into_iter().filter_map(sample) {
            let part = CheckpointMetadata { vertices: vec![vertex], ..empty.clone() };
            let read = move || check_files(places, location, &part);
            readers.push(thread::Builder::new().spawn_scoped(scope, read).map_err(failed)?);
        }
        let mut states = Vec::new();
        for reader in readers {
            states.extend(reader.join().map_err(|_| failed(std::io::Error::other("a thread has panicked")))??);
        }
        Ok(states)
    })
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
