use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use perennial_types::{JobId, JobStatus};
use tokio::sync::watch;

use super::*;
use crate::tests::{Group, blob};
use crate::{CheckpointHead, CompletedCheckpoint, ReadError};

const PROGRAM: &[u8] = b"a program";

/// A log with one artifact, and whether its feature gate is open.
#[derive(Clone, Default)]
struct Gate(Arc<AtomicBool>);

impl Log for Gate {
    fn applied(&self) -> watch::Receiver<u64> {
        watch::channel(0).1
    }

    fn staleness(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn jobs(&self) -> Result<Vec<(JobId, JobStatus)>, ReadError> {
        Ok(Vec::new())
    }

    fn checkpoint_head(&self, _: JobId) -> Result<Option<CheckpointHead>, ReadError> {
        Ok(None)
    }

    fn checkpoints(&self, _: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError> {
        Ok(Vec::new())
    }

    fn artifacts(&self) -> Result<Vec<Artifact>, ReadError> {
        Ok(vec![Artifact { file: blob(PROGRAM), holders: Vec::new() }])
    }

    fn is_upgraded(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// On the disk of the store, and on another one if the machine has it.
fn old_dirs() -> Vec<tempfile::TempDir> {
    [tempfile::tempdir(), tempfile::tempdir_in("/dev/shm")].into_iter().flatten().collect()
}

fn old_path(dir: &Path) -> PathBuf {
    dir.join(blob(PROGRAM).digest.to_string())
}

async fn start(group: &Group, gate: &Gate, dir: &Path) -> BlobHandle {
    let handle = group.handles[0].clone().with_old_artifacts(gate.clone(), dir.to_owned()).unwrap();
    handle.import_old_artifacts().await;
    handle
}

async fn pass(handle: &BlobHandle) {
    handle.migrate(handle.migration.as_ref().unwrap()).await;
}

#[tokio::test]
async fn an_old_copy_is_served_at_once_and_deleted_only_behind_the_gate_when_a_majority_has_its_blob() {
    for dir in old_dirs() {
        for (is_upgraded, others, stays) in [(false, &[2, 3][..], true), (true, &[], true), (true, &[3], false)] {
            let group = Group::start(3, &[]).await;
            fs::write(old_path(dir.path()), PROGRAM).unwrap();
            let handle = start(&group, &Gate(Arc::new(is_upgraded.into())), dir.path()).await;
            assert_eq!(group.holders(blob(PROGRAM)), [1]);
            group.put_only_at(others, PROGRAM).await;
            pass(&handle).await;
            assert_eq!(old_path(dir.path()).exists(), stays, "{is_upgraded} {others:?}");
            assert_eq!(handle.read_whole(blob(PROGRAM).digest).await.unwrap(), PROGRAM);
        }
    }
}

#[tokio::test]
async fn a_good_old_copy_outlasts_a_damaged_blob_and_repairs_it() {
    let (group, dir) = (Group::start(1, &[]).await, tempfile::tempdir().unwrap());
    let file = group.put_only_at(&[1], PROGRAM).await;
    fs::write(old_path(dir.path()), PROGRAM).unwrap();
    let handle = start(&group, &Gate(Arc::new(true.into())), dir.path()).await;
    handle.store.damage(file.digest);
    pass(&handle).await;
    assert_eq!(handle.read_whole(file.digest).await.unwrap(), PROGRAM);
    pass(&handle).await;
    assert!(!old_path(dir.path()).exists());
}

#[tokio::test]
async fn before_the_gate_a_new_or_repaired_artifact_has_an_old_copy() {
    for dir in old_dirs() {
        let (group, gate, file) = (Group::start(1, &[]).await, Gate::default(), blob(PROGRAM));
        let handle = start(&group, &gate, dir.path()).await;
        let bytes = || perennial_rpc::blob_bytes::chunks(PROGRAM.to_vec());
        drop(handle.store_artifact(file, bytes()).await.unwrap());
        assert_eq!(fs::read(old_path(dir.path())).unwrap(), PROGRAM);

        fs::write(handle.local_path(file.digest), b"cut").unwrap();
        handle.put_old(file, bytes()).await.unwrap();
        assert_eq!(fs::read(old_path(dir.path())).unwrap(), PROGRAM);

        // As after a crash between the two names.
        fs::remove_file(old_path(dir.path())).unwrap();
        pass(&handle).await;
        assert_eq!(fs::read(old_path(dir.path())).unwrap(), PROGRAM);
    }
}

#[tokio::test]
async fn the_gate_alone_keeps_the_old_copy_of_a_single_member() {
    let (group, gate, dir) = (Group::start(1, &[]).await, Gate::default(), tempfile::tempdir().unwrap());
    fs::write(old_path(dir.path()), PROGRAM).unwrap();
    let handle = start(&group, &gate, dir.path()).await;
    for is_upgraded in [false, true] {
        gate.0.store(is_upgraded, Ordering::Relaxed);
        assert_eq!(handle.is_obsolete(handle.migration.as_ref().unwrap(), blob(PROGRAM).digest).await, is_upgraded);
    }
}

#[tokio::test]
async fn a_store_below_its_reserve_takes_old_copies_but_refuses_uploads() {
    for dir in old_dirs() {
        let group = Group::start(1, &[1]).await;
        fs::write(old_path(dir.path()), PROGRAM).unwrap();
        let handle = start(&group, &Gate::default(), dir.path()).await;
        assert_eq!(group.holders(blob(PROGRAM)), [1]);
        for (sent, is_told_full) in [(&b"new"[..], true), (b"", false)] {
            let refusal = handle.put_old(blob(b"new"), perennial_rpc::blob_bytes::chunks(sent.to_vec())).await;
            assert_eq!(matches!(refusal.unwrap_err(), Unavailable::NoRoom { .. }), is_told_full);
        }
    }
}
