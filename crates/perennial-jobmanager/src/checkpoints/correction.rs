//! What the directory of a job's checkpoints knows better than the log.
//!
//! The metadata of a cluster may go back in time; see [`perennial_coordination::job::Directory`]. Its log then names checkpoints that were
//! deleted long ago, and would give numbers again. The directory has the newest checkpoint, and tasks that run on know which one they were
//! told of last.

use std::io;

use perennial_base::unix_ms;
use perennial_coordination::checkpoint::StoredCheckpoint;
use perennial_meta::{Command, CompletedCheckpoint};
use perennial_state::check_files;
use perennial_storage::{EncodedMetadata, MetadataError, StorageResolver, read_metadata};
use perennial_types::{CheckpointId, JobId, Location, error_chain};

use super::CannotClaim;

/// A job is given fewer numbers than one in this time.
const NUMBER_MS: u64 = 10;

/// A look into the directory of a job.
#[derive(Debug, Clone)]
pub(crate) struct Look {
    pub(crate) job: JobId,
    /// The directory of this job alone.
    pub(crate) path: Location,
    /// When the job was submitted: what is older was left by another one with its id.
    pub(crate) submitted_ms: u64,
    /// Completed checkpoints that are kept.
    pub(crate) retained: u32,
    /// Number of the checkpoint that the job was started from; 0 if it was not.
    pub(crate) first: CheckpointId,
    /// Highest number in the log.
    pub(crate) logged: CheckpointId,
    /// Highest number that a TaskManager of the job was told.
    pub(crate) told: CheckpointId,
    /// Whether the directory was another cluster's until now: then the log is older in any case.
    pub(crate) is_inherited: bool,
}

impl Look {
    /// The entry that corrects the log, if it went back in time. Blocks.
    pub(crate) fn correction(&self, resolver: &StorageResolver) -> Result<Option<Command>, CannotClaim> {
        let names = match self.path.is_cluster() {
            // Of those that the cluster keeps itself nobody knows more than the log, but tasks know their numbers.
            true => Vec::new(),
            false => resolver.open(&self.path)?.list("")?,
        };
        let mut numbers: Vec<CheckpointId> =
            names.iter().filter_map(|name| CheckpointId::from_directory_name(name)).collect();
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        let used = numbers.first().copied().unwrap_or_default().max(self.told);
        if used <= self.logged && !self.is_inherited {
            return Ok(None);
        }
        let counter = counter(self.first, unix_ms().saturating_sub(self.submitted_ms)).max(used).max(self.logged);
        let counter = CheckpointId(counter.0 + 1);
        let mut found = Vec::new();
        for number in numbers {
            if found.len() < self.retained.max(1) as usize {
                let unreadable = |error: io::Error| CannotClaim::Unreadable {
                    location: self.path.checkpoint(number),
                    cause: error_chain(&error),
                };
                found.extend(self.complete(resolver, number, found.is_empty()).map_err(unreadable)?);
            }
        }
        found.reverse();
        Ok(Some(Command::CorrectCheckpoints { job: self.job, counter, found }))
    }

    /// A checkpoint of this job that is complete. The newest one is restored from, and is looked at more closely.
    fn complete(
        &self,
        resolver: &StorageResolver,
        number: CheckpointId,
        is_newest: bool,
    ) -> io::Result<Option<CompletedCheckpoint>> {
        let location = self.path.checkpoint(number);
        let read = read_metadata(resolver, &location).and_then(|read| {
            if is_newest {
                check_files(resolver, &location, &read.metadata)?;
            }
            Ok(read)
        });
        let EncodedMetadata { metadata, encoded, crc } = match read {
            Ok(read) => read,
            // Whoever does not reach the storage knows nothing of the newest one, and must not take an older one for it.
            Err(MetadataError::Read { source, .. }) if source.kind() != io::ErrorKind::NotFound => return Err(source),
            Err(MetadataError::Partial { source, is_lost: false, .. }) => return Err(io::Error::other(source)),
            // A newer release can read it, so it must not be replaced by an older checkpoint.
            Err(error @ MetadataError::Version { .. }) => return Err(io::Error::other(error)),
            Err(_) => return Ok(None),
        };
        if metadata.job != self.job || metadata.at_ms < self.submitted_ms || metadata.kind.is_savepoint() {
            return Ok(None);
        }
        let (kind, started_ms) = (metadata.kind, metadata.at_ms);
        let stored =
            StoredCheckpoint { id: number, metadata, kind, started_ms, encoded: encoded.into(), crc, location };
        let completed = super::completed(&stored);
        // Only the newest one is ever needed at once, and an entry has an end.
        Ok(Some(CompletedCheckpoint { inline: completed.inline.filter(|_| is_newest), ..completed }))
    }
}

/// The location of the newest complete checkpoint in a job's directory, whatever the log says. Blocks.
pub(crate) fn newest_complete(
    resolver: &StorageResolver,
    job: JobId,
    path: &Location,
) -> Result<Option<Location>, CannotClaim> {
    let (path, none) = (path.clone(), CheckpointId(0));
    let look =
        Look { job, path, submitted_ms: 0, retained: 1, first: none, logged: none, told: none, is_inherited: true };
    Ok(match look.correction(resolver)? {
        Some(Command::CorrectCheckpoints { mut found, .. }) => found.pop().map(|newest| newest.location),
        _ => None,
    })
}

/// A number above all that a job of this age was given. Checkpoints that have failed left no file, so nobody else knows their numbers.
fn counter(first: CheckpointId, age_ms: u64) -> CheckpointId {
    CheckpointId(first.0.saturating_add(age_ms / NUMBER_MS))
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use perennial_types::{
        CheckpointMetadata, OperatorId, OperatorSnapshot, SnapshotKind, TaskSnapshot, VertexId, VertexSnapshot,
    };
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::checkpoints::store;

    const JOB: JobId = JobId::from_bytes([7; 16]);

    fn write(path: &Location, number: u64, at_ms: u64) {
        let (checkpoint, kind) = (CheckpointId(number), SnapshotKind::Checkpoint);
        let (vertices, counts) = (Vec::new(), Default::default());
        let metadata = CheckpointMetadata { job: JOB, checkpoint, kind, at_ms, vertices, counts, output: None };
        store(
            &StorageResolver::default(),
            path.checkpoint(CheckpointId(number)),
            metadata,
            SnapshotKind::Checkpoint,
            5,
        )
        .unwrap();
    }

    /// Checkpoint 3 is of a job that had the id before, 7 was never finished.
    #[test]
    fn the_newest_complete_checkpoints_of_this_job_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let path = Location::new(directory.path().to_string_lossy());
        [(3, 50), (4, 101), (5, 102), (6, 103)].into_iter().for_each(|(number, at_ms)| write(&path, number, at_ms));
        std::fs::create_dir(directory.path().join("chk-7")).unwrap();
        let look = |logged, told, retained| {
            let (logged, told) = (CheckpointId(logged), CheckpointId(told));
            let (path, is_inherited) = (path.clone(), false);
            let first = CheckpointId(0);
            let look = Look { job: JOB, path, submitted_ms: 100, retained, first, logged, told, is_inherited };
            look.correction(&StorageResolver::default()).unwrap().map(|correction| match correction {
                Command::CorrectCheckpoints { counter, found, .. } => {
                    assert!(
                        counter.0 > unix_ms() / NUMBER_MS - 1000,
                        "it does not follow from the age of the job: {counter}"
                    );
                    assert!(found.iter().rev().skip(1).all(|older| older.inline.is_none()), "{found:?}");
                    found.iter().map(|found| found.id.0).collect::<Vec<_>>()
                }
                other => panic!("{other:?}"),
            })
        };
        assert_eq!(look(7, 7, 1), None, "the log knows them all");
        assert_eq!(look(6, 0, 1), Some(vec![6]));
        assert_eq!(look(2, 0, 9), Some(vec![4, 5, 6]));
        assert_eq!(look(7, 9, 1), Some(vec![6]), "tasks have seen more than the directory");
    }

    #[test]
    fn a_read_error_is_not_taken_for_an_incomplete_checkpoint() {
        let directory = tempfile::tempdir().unwrap();
        let path = Location::new(directory.path().to_string_lossy());
        let file = serde_json::from_str(r#"{"name": "state", "bytes": 4096, "crc": 0}"#).unwrap();
        let operator = OperatorSnapshot {
            operator: OperatorId::of_uid("sum"),
            keyed: vec![file],
            list: Vec::new(),
            union_list: Vec::new(),
            broadcast: None,
        };
        let vertex = VertexSnapshot {
            vertex: VertexId::from_bytes([1; 16]),
            name: String::new(),
            operators: Vec::new(),
            max_parallelism: 1,
            subtasks: vec![TaskSnapshot { operators: vec![operator], ..TaskSnapshot::default() }],
        };
        write(&path, 1, 100);
        let resolver = StorageResolver::default();
        let older = read_metadata(&resolver, &path.join("chk-1")).unwrap().metadata;
        let newest = CheckpointMetadata { checkpoint: CheckpointId(2), vertices: vec![vertex], ..older };
        store(&resolver, path.join("chk-2"), newest, SnapshotKind::Checkpoint, 5).unwrap();
        let none = CheckpointId(0);
        let look = Look {
            job: JOB,
            path,
            submitted_ms: 0,
            retained: 1,
            first: none,
            logged: none,
            told: none,
            is_inherited: true,
        };
        let state = directory.path().join("chk-2/state");
        let is_skipped = || look.complete(&resolver, CheckpointId(2), true).unwrap().is_none();
        assert!(is_skipped(), "a file is missing");
        std::fs::write(&state, "short").unwrap();
        assert!(is_skipped(), "a file is truncated");
        std::fs::remove_file(&state).unwrap();
        // Unlike permissions, a loop also fails for root.
        std::os::unix::fs::symlink(&state, &state).unwrap();
        assert!(matches!(look.correction(&resolver), Err(CannotClaim::Unreadable { .. })));
    }

    /// What happens to a job and its cluster.
    #[derive(Debug, Clone)]
    enum Step {
        /// A checkpoint is complete, and the one before it deleted.
        Complete,
        /// One fails, and leaves no file.
        Fail,
        /// The log is saved somewhere.
        Save,
        /// The log goes back to one that was saved: as a new cluster, or while tasks run on.
        GoBack { to: prop::sample::Index, is_restored: bool },
    }

    fn step() -> impl Strategy<Value = Step> {
        let back = any::<(prop::sample::Index, bool)>();
        prop_oneof![
            4 => Just(Step::Complete),
            2 => Just(Step::Fail),
            1 => Just(Step::Save),
            1 => back.prop_map(|(to, is_restored)| Step::GoBack { to, is_restored }),
        ]
    }

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn no_number_is_given_twice_whatever_older_log_is_restored(steps in vec(step(), 0..200), first in 0..5000_u64) {
            let (mut log, mut saved, mut own) = (first, vec![first], vec![first]);
            let (mut in_directory, mut told, mut age_ms) = (first, first, 0);
            let mut given = std::collections::BTreeSet::new();
            for step in steps {
                age_ms += NUMBER_MS;
                match step {
                    Step::Complete | Step::Fail => {
                        log += 1;
                        prop_assert!(given.insert(log), "{log} was given before");
                        told = log;
                        if matches!(step, Step::Complete) {
                            in_directory = log;
                        }
                    }
                    Step::Save => {
                        saved.push(log);
                        own.push(log);
                    }
                    Step::GoBack { to, is_restored } => {
                        // What another cluster has marked since, an older log does not get.
                        log = *to.get(if is_restored { &saved } else { &own });
                        told = if is_restored { 0 } else { told };
                        if is_restored || in_directory.max(told) > log {
                            log = counter(CheckpointId(first), age_ms).0;
                        }
                        if is_restored {
                            own = vec![log];
                        }
                    }
                }
            }
        }
    }
}
