//! The files that the metadata of a checkpoint names.

use std::collections::HashMap;

use perennial_rpc::blob::Blob;
use perennial_types::{CheckpointMetadata, FileDigest, StateFile};

/// The files of the store that a checkpoint names, each once.
pub fn stored_files(metadata: &CheckpointMetadata) -> Vec<Blob> {
    let stored = |file: &StateFile| Some((file.digest?, file.packed.map_or(file.bytes, |packed| packed.pack_bytes)));
    let files: HashMap<FileDigest, u64> = metadata.files().filter_map(stored).collect();
    files.into_iter().map(|(digest, bytes)| Blob { digest, bytes }).collect()
}

/// A checkpoint as clients of every release read it: each file has its own digest.
pub fn hide_packs(mut metadata: CheckpointMetadata) -> CheckpointMetadata {
    for file in metadata.files_mut() {
        file.digest = file.content_digest();
        file.packed = None;
    }
    metadata
}
