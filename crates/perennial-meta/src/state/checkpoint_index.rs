//! Which checkpoints each job has, in memory.
//!
//! A job's savepoints and checkpoints share a prefix in the state, and each completed checkpoint needs the latter only. The index is
//! derived at each start. A stored one would become stale on members of older releases, which exchange snapshots with this one.

use std::collections::BTreeSet;

use perennial_types::SnapshotKind;

use crate::kv::Kind;
use crate::kv::checkpoint::Checkpoints;

/// The keys of completed checkpoints.
#[derive(Default)]
pub(super) struct CheckpointIndex {
    all: BTreeSet<Vec<u8>>,
    recovery_points: BTreeSet<Vec<u8>>,
    without_savepoints: BTreeSet<Vec<u8>>,
}

impl CheckpointIndex {
    /// Follows a change of any key; `None` removes it.
    pub(super) fn update(&mut self, key: &[u8], value: Option<&[u8]>) {
        if key.first() != Some(&Checkpoints::PREFIX) {
            return;
        }
        // An unreadable value is listed, so that its readers get the error.
        let kind = value.map(|value| Checkpoints::decode(value).map_or(SnapshotKind::Checkpoint, |it| it.kind));
        for (keys, is_listed) in [
            (&mut self.all, kind.is_some()),
            (&mut self.recovery_points, kind.is_some_and(SnapshotKind::is_recovery_point)),
            (&mut self.without_savepoints, kind.is_some_and(|kind| !kind.is_savepoint())),
        ] {
            match is_listed {
                true => keys.insert(key.to_vec()),
                false => keys.remove(key),
            };
        }
    }

    pub(super) fn all<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Vec<u8>> {
        within(&self.all, prefix)
    }

    pub(super) fn recovery_points<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Vec<u8>> {
        within(&self.recovery_points, prefix)
    }

    pub(super) fn without_savepoints<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Vec<u8>> {
        within(&self.without_savepoints, prefix)
    }
}

fn within<'a>(keys: &'a BTreeSet<Vec<u8>>, prefix: &'a [u8]) -> impl Iterator<Item = &'a Vec<u8>> {
    keys.range(prefix.to_vec()..).take_while(move |key| key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use perennial_types::{CheckpointId, JobId, SnapshotKind};

    use super::*;
    use crate::kv::checkpoint::{prefix, recovery_points};
    use crate::kv::{Change, View, delete, put};
    use crate::raft::log_id;
    use crate::record::CompletedCheckpoint;
    use crate::state::{Shared, StateDb};

    const JOB: JobId = JobId::from_bytes([1; 16]);

    fn completed(job: JobId, id: u64, kind: SnapshotKind) -> Change {
        let (id, location) = (CheckpointId(id), Default::default());
        let completed = CompletedCheckpoint {
            id,
            kind,
            started_ms: 0,
            at_ms: 0,
            location,
            bytes: 0,
            metadata_crc: 0,
            inline: None,
        };
        put::<Checkpoints>(&(job, id), &completed)
    }

    fn ids(view: &impl View) -> Vec<u64> {
        recovery_points(view, JOB).unwrap().iter().map(|completed| completed.id.0).collect()
    }

    #[track_caller]
    fn check(state: &StateDb) {
        assert_eq!(state.scan_recovery_points(&prefix(JOB)).unwrap().len(), 2, "savepoints are not read");
        assert_eq!(ids(state), [301, 302]);
        assert_eq!(state.checkpoints_without_savepoints(JOB).unwrap(), [CheckpointId(301)].into());
        assert_eq!(Shared(state).checkpoint_ids(JOB), (1..=302).map(CheckpointId).collect::<Vec<_>>());
    }

    #[test]
    fn recovery_points_are_found_without_savepoints_after_writes_a_restart_and_a_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(&dir.path().join("first")).unwrap();
        let mut pending = state.pending();
        pending.add((1..=300).map(|id| completed(JOB, id, SnapshotKind::Savepoint)).collect());
        pending.add([0, 301].map(|id| completed(JOB, id, SnapshotKind::Checkpoint)).into());
        pending.add(vec![completed(JobId::from_bytes([2; 16]), 1, SnapshotKind::Checkpoint)]);
        pending.write(&log_id(1, 1)).unwrap();
        let mut pending = state.pending();
        let stop = completed(JOB, 302, SnapshotKind::Suspend { drain: false });
        pending.add(vec![delete::<Checkpoints>(&(JOB, CheckpointId(0))), stop]);
        assert_eq!((ids(&state), ids(&pending)), (vec![0, 301], vec![301, 302]));
        assert_eq!(pending.checkpoints_without_savepoints(JOB).unwrap(), [CheckpointId(301)].into());
        pending.write(&log_id(1, 2)).unwrap();
        check(&state);
        state.flush().unwrap();
        state.close();
        let state = StateDb::open(&dir.path().join("first")).unwrap();
        check(&state);

        let other = StateDb::open(&dir.path().join("second")).unwrap();
        let mut pending = other.pending();
        pending.add(vec![completed(JOB, 900, SnapshotKind::Checkpoint)]);
        pending.write(&log_id(1, 1)).unwrap();
        let mut pairs = state.scan(&[]).unwrap().into_iter();
        other.install::<crate::kv::StateError>(Some(&log_id(1, 2)), || Ok(pairs.next())).unwrap();
        check(&other);
    }
}
