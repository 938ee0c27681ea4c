//! The files that the metadata of a checkpoint names.

use std::collections::HashMap;

use perennial_rpc::blob::Blob;
use perennial_types::{CheckpointMetadata, FileDigest, StateFile};

/// The keyed state files of all subtasks, inline ones included.
pub fn state_files(metadata: &CheckpointMetadata) -> impl Iterator<Item = &StateFile> {
    let subtasks = metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks);
    subtasks.flat_map(|subtask| &subtask.operators).flat_map(|operator| &operator.keyed)
}

/// The files of the store that a checkpoint names, each once.
pub fn stored_files(metadata: &CheckpointMetadata) -> Vec<Blob> {
    let stored = |file: &StateFile| Some((file.digest?, file.packed.map_or(file.bytes, |packed| packed.pack_bytes)));
    let files: HashMap<FileDigest, u64> = state_files(metadata).filter_map(stored).collect();
    files.into_iter().map(|(digest, bytes)| Blob { digest, bytes }).collect()
}

/// A checkpoint as clients of every release read it: each file has its own digest.
pub fn hide_packs(mut metadata: CheckpointMetadata) -> CheckpointMetadata {
    let subtasks = metadata.vertices.iter_mut().flat_map(|vertex| &mut vertex.subtasks);
    for file in subtasks.flat_map(|subtask| &mut subtask.operators).flat_map(|operator| &mut operator.keyed) {
        file.digest = file.content_digest();
        file.packed = None;
    }
    metadata
}
