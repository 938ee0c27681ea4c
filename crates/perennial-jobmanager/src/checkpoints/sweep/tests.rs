use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use perennial_types::{
    CheckpointMetadata, OperatorId, OperatorSnapshot, SnapshotKind, StateFile, TaskSnapshot, VertexId, VertexSnapshot,
};

use super::*;
use crate::checkpoints::store;

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

fn job_directory(path: &Path) -> JobDirectory {
    JobDirectory {
        job: JobId::from_bytes([7; 16]),
        cluster: CLUSTER,
        path: path.display().to_string().into(),
        resolver: StorageResolver::default(),
    }
}

fn make(directory: &Path, paths: &[&str]) {
    for path in paths {
        let path = directory.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "x").unwrap();
    }
}

#[track_caller]
fn left(directory: &Path, expected: &[(&str, bool)]) {
    for (path, expected) in expected {
        assert_eq!(directory.join(path).exists(), *expected, "{path}");
    }
}

fn discarded(number: u64, location: &Path) -> DiscardedCheckpoint {
    DiscardedCheckpoint { id: CheckpointId(number), location: location.display().to_string().into() }
}

#[test]
fn orphans_are_deleted_and_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let job = directory.path().join("job");
    make(&job, &["chk-1/a", "chk-2/_metadata", "chk-3/a", "shared/v-0-0-1.state", "shared/v-0-0-2.state"]);
    let shared = ["v-0-0-2.state".to_owned()].into();
    let kept = RetainedFiles { checkpoints: [CheckpointId(2)].into(), shared, newest: CheckpointId(2) };
    // A second time there is nothing to do, also where nothing is at all.
    for directory in [&job, &job, Path::new("/nowhere/at/all")] {
        job_directory(directory).delete_orphans(&kept);
    }
    left(&job, &[("chk-1", false), ("chk-2/_metadata", true), ("chk-3/a", true)]);
    left(&job, &[("shared/v-0-0-1.state", false), ("shared/v-0-0-2.state", true)]);
}

/// Of a job that has ended nothing stays but what is retained, and what is not of a checkpoint.
#[test]
fn the_directory_goes_with_the_last_that_is_in_it() {
    let directory = tempfile::tempdir().unwrap();
    let job = directory.path().join("job");
    let ended = |checkpoints: &[u64]| RetainedFiles {
        checkpoints: checkpoints.iter().copied().map(CheckpointId).collect(),
        shared: ["v-0-0-2.state".to_owned()].into(),
        newest: CheckpointId(u64::MAX),
    };
    let mark = format!("cluster-{CLUSTER}");
    make(&job, &["chk-1/a", "chk-2/a", "chk-9/a", "shared/v-0-0-2.state", "shared/v-0-0-9.state", &mark]);
    job_directory(&job).delete_orphans(&ended(&[2]));
    left(&job, &[("chk-1", false), ("chk-2/a", true), ("chk-9", false), (&mark, true)]);
    left(&job, &[("shared/v-0-0-2.state", true), ("shared/v-0-0-9.state", false)]);
    make(&job, &["savepoint-1/_metadata"]);
    job_directory(&job).delete_orphans(&RetainedFiles { shared: BTreeSet::new(), ..ended(&[]) });
    left(&job, &[("chk-2", false), ("shared/v-0-0-2.state", false), ("savepoint-1/_metadata", true)]);
    std::fs::remove_dir_all(job.join("savepoint-1")).unwrap();
    job_directory(&job).delete_orphans(&RetainedFiles { shared: BTreeSet::new(), ..ended(&[]) });
    left(directory.path(), &[("job", false)]);
}

/// The job of this id at another cluster has checkpoints of the same numbers at the same places.
#[test]
fn nothing_of_another_cluster_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let job = directory.path().join("job");
    make(&job, &["chk-1/a"]);
    let at = job_directory(&job);
    let delete = |is_own| delete(vec![discarded(1, &job.join("chk-1"))], &at, &is_own);
    let (owner, this) = (ClusterId::from_bytes([2; 16]), CLUSTER);
    let other = || CannotClaim::Other { directory: Default::default(), owner, this };
    assert_eq!(delete(Err(other())), [CheckpointId(1)], "there was never anything of this cluster there");
    assert_eq!(delete(Ok(false)), [CheckpointId(1)]);
    assert_eq!(delete(Err(CannotClaim::Storage(io::Error::other("unreachable")))), []);
    left(&job, &[("chk-1/a", true)]);
    assert_eq!(delete(Ok(true)), [CheckpointId(1)]);
    left(&job, &[("chk-1", false)]);
}

/// A checkpoint with these shared files.
fn checkpoint(directory: &Path, number: u64, shared: &[&str]) {
    let file = |name: &&str| StateFile {
        name: (*name).to_owned(),
        shared: true,
        bytes: 1,
        crc: 0,
        key_groups: None,
        digest: None,
        inline: None,
        packed: None,
    };
    let operator = OperatorSnapshot {
        operator: OperatorId::of_uid("count"),
        keyed: shared.iter().map(file).collect(),
        list: Vec::new(),
        union_list: Vec::new(),
        broadcast: None,
    };
    let vertex = VertexSnapshot {
        vertex: VertexId::from_bytes([2; 16]),
        name: "count".to_owned(),
        operators: Vec::new(),
        max_parallelism: 128,
        subtasks: vec![TaskSnapshot { operators: vec![operator], ..TaskSnapshot::default() }],
    };
    let (job, kind) = (JobId::from_bytes([8; 16]), SnapshotKind::Checkpoint);
    let metadata = CheckpointMetadata {
        job,
        checkpoint: CheckpointId(number),
        kind,
        at_ms: 9,
        vertices: vec![vertex],
        counts: Default::default(),
        output: None,
    };
    store(
        &StorageResolver::default(),
        directory.join(format!("chk-{number}")).display().to_string().into(),
        metadata,
        SnapshotKind::Checkpoint,
        5,
    )
    .unwrap();
}

/// What a job has claimed goes whole, and leaves the checkpoints beside it whole.
#[test]
fn a_claimed_checkpoint_takes_its_shared_files_with_it() {
    let directory = tempfile::tempdir().unwrap();
    let (other, own) = (directory.path().join("other"), directory.path().join("own"));
    make(&other, &["shared/a-1.state", "shared/a-2.state", "shared/a-3.state", "chk-4/unfinished"]);
    checkpoint(&other, 2, &["a-1.state", "a-2.state"]);
    checkpoint(&other, 3, &["a-2.state", "a-3.state"]);
    let at = job_directory(&own);
    let delete =
        |number: u64| delete(vec![discarded(number, &other.join(format!("chk-{number}")))], &at, &Ok(false)).len();
    let metadata = other.join("chk-2/_metadata");
    let whole = std::fs::read(&metadata).unwrap();
    std::fs::write(&metadata, "damaged").unwrap();
    assert_eq!(delete(3), 0, "nobody knows what the one beside it needs");
    std::fs::write(&metadata, whole).unwrap();
    assert_eq!(delete(3), 1);
    left(&other, &[("chk-3", false), ("shared/a-3.state", false), ("shared/a-2.state", true), ("chk-2", true)]);
    assert_eq!(delete(2), 1);
    left(&other, &[("chk-2", false), ("shared/a-1.state", false), ("shared/a-2.state", false), ("chk-4", true)]);
}

#[test]
fn orphans_are_sought_less_often_with_many_retained_checkpoints_but_always_after_a_failure() {
    for (retained, searches) in [(1, 100), (4, 100), (5, 50), (100, 4)] {
        let mut schedule = OrphanSchedule::default();
        assert_eq!((0..100).filter(|_| schedule.next(retained, 0) == Orphans::Delete).count(), searches, "{retained}");
        assert!((1..5).all(|failed| schedule.next(retained, failed) == Orphans::Delete), "{retained}");
    }
}
