//! The size of a checkpoint, with each file counted once.

use std::collections::BTreeMap;

use perennial_types::{CheckpointMetadata, StateFile, SubtaskCheckpoint, TaskSnapshot, VertexCheckpoint};

/// The size of everything that a subtask references.
pub(super) fn state_bytes(snapshot: &TaskSnapshot) -> u64 {
    let lists = snapshot.operators.iter().flat_map(|it| it.list.iter().chain(&it.union_list).chain(&it.broadcast));
    files(snapshot).map(|file| file.bytes).chain(lists.map(|element| element.len() as u64)).sum()
}

/// After a rescale several subtasks reference the same run. Each is charged an equal part, so that the sizes add up and show no false skew.
pub(super) fn divide_shared_runs(vertices: &mut [VertexCheckpoint], metadata: &CheckpointMetadata) {
    for shown in vertices {
        if let Some(stored) = metadata.vertices.iter().find(|stored| stored.vertex == shown.vertex) {
            divide(&mut shown.subtasks, &stored.subtasks);
        }
    }
}

fn divide(shown: &mut [(u32, Option<SubtaskCheckpoint>)], snapshots: &[TaskSnapshot]) {
    let mut references = BTreeMap::<_, u64>::new();
    for run in snapshots.iter().flat_map(files).filter(|file| file.is_run()) {
        *references.entry((run.bytes, run.crc)).or_default() += 1;
    }
    let of_others = |file: &StateFile| file.bytes - file.bytes / references.get(&(file.bytes, file.crc)).unwrap_or(&1);
    for (index, sizes) in shown {
        let (Some(sizes), Some(snapshot)) = (sizes, snapshots.get(*index as usize)) else { continue };
        sizes.state_bytes = state_bytes(snapshot) - files(snapshot).map(of_others).sum::<u64>();
        // The cluster stores equal files once. In a directory, each subtask has written its own.
        if files(snapshot).any(|file| file.digest.is_some()) {
            sizes.written_bytes = sizes.written_bytes.min(sizes.state_bytes);
        }
    }
}

/// Each keyed operator of a chain lists all files of its subtask.
fn files(snapshot: &TaskSnapshot) -> impl Iterator<Item = &StateFile> {
    let listed = snapshot.operators.iter().flat_map(|operator| &operator.keyed);
    listed.map(|file| (&file.name, file)).collect::<BTreeMap<_, _>>().into_values()
}

#[cfg(test)]
mod tests {
    use perennial_types::{FileDigest, OperatorId, OperatorSnapshot};

    use super::super::ack;
    use super::*;

    #[test]
    fn files_shared_by_operators_or_subtasks_count_once() {
        for (digest, written) in [(Some(FileDigest::from_bytes([1; 32])), 600), (None, 1100)] {
            let file = |name, bytes, crc| StateFile {
                name,
                shared: false,
                bytes,
                crc,
                key_groups: None,
                digest,
                inline: None,
                packed: None,
            };
            let snapshots = [0, 1].map(|index| {
                let operator = OperatorSnapshot {
                    operator: OperatorId::of_uid("count"),
                    keyed: vec![file(format!("{index}-run1"), 1000, 7), file(format!("{index}-run2"), 100, index)],
                    list: Vec::new(),
                    union_list: Vec::new(),
                    broadcast: None,
                };
                TaskSnapshot { operators: vec![operator; 2], bytes: 1100, ..TaskSnapshot::default() }
            });
            let mut shown = [0, 1].map(|index| (index, Some(ack(0, &snapshots[index as usize]))));
            divide(&mut shown, &snapshots);
            assert_eq!(shown.map(|(_, it)| it.map(|it| (it.state_bytes, it.written_bytes))), [Some((600, written)); 2]);
        }
    }
}
