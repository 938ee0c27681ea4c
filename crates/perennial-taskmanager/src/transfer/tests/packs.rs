use futures_util::future::join_all;
use perennial_rpc::taskmanager::NotifyCheckpoint;

use super::*;
use crate::transfer::batch::Batches;
use crate::transfer::upload::HashedFile;

/// A file by the checkpoint that wrote it, and its length.
type Spec = (u64, usize);

struct Scene {
    _directory: tempfile::TempDir,
    job: JobTransfer,
    store: Store,
    jobmanagers: Vec<String>,
}

fn attempt(subtask: u32) -> ExecutionAttemptId {
    ExecutionAttemptId { subtask, ..ATTEMPT }
}

fn bytes_of(name: &str, length: usize) -> Vec<u8> {
    name.repeat(length.div_ceil(name.len())).as_bytes()[..length].to_vec()
}

/// The files of the store that reports reference, with their lengths.
fn referenced(reports: &[CheckpointReport]) -> HashMap<FileDigest, u64> {
    let stored = |file: StateFile| (file.digest.unwrap(), file.packed.map_or(file.bytes, |packed| packed.pack_bytes));
    reports.iter().flat_map(files).map(stored).collect()
}

impl Scene {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::default();
        let jobmanagers = vec![store.serve().await];
        Self { job: start(directory.path(), &jobmanagers), _directory: directory, store, jobmanagers }
    }

    fn trigger(&self, checkpoint: u64, subtasks: u32) {
        self.job.create_checkpoint_dir(CLUSTER, CheckpointId(checkpoint)).unwrap();
        self.job.state().batches.begin(CheckpointId(checkpoint), &(0..subtasks).map(attempt).collect());
    }

    /// Writes the new files of a subtask, as its executor does.
    fn snapshot(&self, checkpoint: u64, subtask: u32, specs: &[Spec]) -> CheckpointReport {
        let mut report = CheckpointReport { attempt: attempt(subtask), ..report(checkpoint, &[]) };
        let template = file(1);
        let keyed = Vec::from_iter(specs.iter().map(|&(written, length)| {
            let name = format!("{subtask}-{length}-{written}.state");
            let content = bytes_of(&name, length);
            let file = StateFile { name, bytes: length as u64, crc: crc32fast::hash(&content), ..template.clone() };
            if written == checkpoint {
                disk::write(&self.path(&file), &content).unwrap();
            }
            file
        }));
        report.result.as_mut().unwrap().operators.iter_mut().for_each(|operator| operator.keyed.clone_from(&keyed));
        report
    }

    fn path(&self, file: &StateFile) -> PathBuf {
        self.job.path(CheckpointId(0), file)
    }

    async fn upload(&self, reports: Vec<CheckpointReport>) -> Vec<CheckpointReport> {
        join_all(reports.into_iter().map(|report| self.job.upload(report))).await
    }

    async fn checkpoint(&self, checkpoint: u64, subtasks: u32, specs: &[Spec]) -> Vec<CheckpointReport> {
        self.trigger(checkpoint, subtasks);
        self.upload((0..subtasks).map(|subtask| self.snapshot(checkpoint, subtask, specs)).collect()).await
    }

    /// Restores subtasks, checks their files, and returns the number of downloads.
    async fn restore(&self, job: &JobTransfer, reports: &[CheckpointReport]) -> usize {
        self.store.asked();
        let tasks = reports.iter().flat_map(|report| deployment(report).tasks).collect();
        let deploy = Deploy { tasks, ..deployment(&reports[0]) };
        for task in job.download(CLUSTER, deploy, true).await.unwrap().tasks {
            for (path, file) in &task.restore.unwrap().operators[0].keyed {
                assert!(fs::read(path.as_str()).unwrap() == bytes_of(&file.name, file.bytes as usize), "{path}");
            }
        }
        self.store.asked().2
    }

    async fn restore_elsewhere(&self, reports: &[CheckpointReport]) -> usize {
        let directory = tempfile::tempdir().unwrap();
        self.restore(&start(directory.path(), &self.jobmanagers), reports).await
    }
}

#[tokio::test]
async fn the_small_files_of_all_subtasks_take_one_upload_and_one_download() {
    let scene = Scene::new().await;
    let reports = scene.checkpoint(1, 8, &[(1, 1000), (1, 2000), (1, 3000)]).await;
    assert_eq!(scene.store.asked(), (1, 0, 0));
    assert_eq!(scene.restore_elsewhere(&reports).await, 1);
    assert_eq!(scene.restore_elsewhere(&reports[3..5]).await, 1);
    assert_eq!(scene.restore(&scene.job, &reports).await, 0, "local recovery");
    fs::write(scene.path(&files(&reports[2])[0]), [0; 1000]).unwrap();
    fs::remove_file(scene.path(&files(&reports[6])[1])).unwrap();
    assert_eq!(scene.restore(&scene.job, &reports).await, 1);
    assert_eq!(damaged_count(&scene.job), 2);
}

#[tokio::test]
async fn a_pack_is_reused_while_half_of_it_is_needed() {
    let scene = Scene::new().await;
    // (files of each subtask, claimed packs, bytes of the referenced packs for each subtask)
    let steps: [(&[Spec], _, _); 4] = [
        (&[(1, 1000), (1, 2000), (1, 2900)], 0, 5900),
        (&[(1, 1000), (1, 2000), (2, 700)], 1, 6600),
        (&[(1, 1000), (2, 700), (3, 800)], 1, 2500),
        (&[(4, 900)], 0, 900),
    ];
    for (checkpoint, (specs, claims, bytes)) in (1..).zip(steps) {
        let reports = scene.checkpoint(checkpoint, 2, specs).await;
        assert_eq!(scene.store.asked(), (1, claims, 0));
        let needed = referenced(&reports);
        assert_eq!(needed.values().sum::<u64>(), 2 * bytes + (needed.len() * pack::HEADER.len()) as u64);
        scene.job.on_checkpoint_completed(CheckpointId(checkpoint));
        assert_eq!(scene.job.state().positions.len(), 2 * specs.len());
        lock(&scene.store.0).files.retain(|digest, _| needed.contains_key(digest));
        assert_eq!(scene.restore_elsewhere(&reports).await, needed.len());
    }
}

#[tokio::test]
async fn lost_packs_are_replaced_by_one_and_its_files_are_verified() {
    let scene = Scene::new().await;
    let specs = [(1, 1000), (2, 1000), (3, 1000), (4, 1000)];
    scene.checkpoint(1, 2, &specs[..1]).await;
    scene.checkpoint(2, 2, &specs[..2]).await;
    *lock(&scene.store.0) = Kept::default();
    let reports = scene.checkpoint(3, 2, &specs[..3]).await;
    assert_eq!(scene.store.asked(), (2, 2, 0));
    assert_eq!(scene.restore_elsewhere(&reports).await, 2);

    lock(&scene.store.0).files.clear();
    fs::write(scene.path(&files(&reports[0])[0]), [0; 1000]).unwrap();
    assert!(scene.checkpoint(4, 2, &specs).await.iter().all(|report| report.result.is_err()));
    assert!(scene.job.state().damage.take().is_some());
}

#[tokio::test]
async fn a_checkpoint_without_packs_and_a_new_process_build_on_packed_files() {
    let mut scene = Scene::new().await;
    let specs = [(1, 1000), (1, 2000)];
    scene.checkpoint(1, 1, &specs).await;
    let reports = scene.upload(vec![scene.snapshot(2, 0, &specs)]).await;
    assert!(files(&reports[0]).iter().all(|file| file.packed.is_none()));
    assert_eq!(scene.restore_elsewhere(&reports).await, 2);
    scene.job = start(&scene.job.transfer.dir, &scene.jobmanagers);
    assert_eq!(scene.restore_elsewhere(&scene.checkpoint(3, 1, &specs).await).await, 1);
}

#[tokio::test]
async fn packs_have_a_limit_and_large_files_stay_alone() {
    let scene = Scene::new().await;
    let specs = Vec::from_iter((0..10).map(|less| (1, (1 << 20) - less)));
    let reports = scene.checkpoint(1, 1, &specs).await;
    assert_eq!(referenced(&reports).len(), 3);
    let packed = files(&reports[0]).into_iter().take(specs.len()).filter(|file| file.packed.is_some());
    assert_eq!(packed.count(), 8, "one is large, and one is the only file of its pack");
    let run = |bytes| StateFile { name: "a-run7-2.state".to_owned(), bytes, ..file(1) };
    assert!(pack::is_packable(&run(1000)) && !pack::is_packable(&run(256 << 10)));
}

#[tokio::test]
async fn wrong_bytes_of_a_pack_are_downloaded_from_another_jobmanager() {
    let mut scene = Scene::new().await;
    let reports = scene.checkpoint(1, 2, &[(1, 1000)]).await;
    let damaged = Store::default();
    lock(&damaged.0).files =
        referenced(&reports).into_iter().map(|(pack, bytes)| (pack, vec![0; bytes as usize])).collect();
    scene.jobmanagers.insert(0, damaged.serve().await);
    assert_eq!(scene.restore_elsewhere(&reports).await, 1);

    let empty = Scene::new().await;
    let lost = empty.job.download(CLUSTER, deployment(&reports[0]), true).await;
    assert!(lost.unwrap_err().to_string().ends_with(MISSING_STATE_HINT));
}

#[tokio::test]
async fn a_slow_subtask_gets_a_pack_of_its_own() {
    let scene = Scene::new().await;
    scene.trigger(1, 2);
    let mut reports = Vec::new();
    for subtask in 0..2 {
        reports.extend(scene.upload(vec![scene.snapshot(1, subtask, &[(1, 1000), (1, 2000)])]).await);
    }
    assert_eq!(scene.restore_elsewhere(&reports).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_only_for_subtasks_that_may_add_files_to_its_checkpoint() {
    let mut batches = Batches::default();
    let running = (0..2).map(attempt).collect();
    fn answer(checkpoint: CheckpointId, result: Result<TaskSnapshot, Declined>) -> CheckpointReport {
        CheckpointReport { job: JOB, attempt: attempt(1), checkpoint, result }
    }
    type Other = fn(&mut Batches, CheckpointId);
    // (what the other subtask does, whether the batch waits)
    let steps: [(Other, bool); 7] = [
        (|_, _| (), true),
        (|batches, _| batches.reported(&answer(CheckpointId(1), Err(Declined::Leaderless))), true),
        (|batches, checkpoint| batches.reported(&answer(checkpoint, Err(Declined::Leaderless))), false),
        (|batches, _| batches.ended(attempt(1)), false),
        (|batches, checkpoint| assert!(batches.join(checkpoint, attempt(1), Vec::new()).is_none()), false),
        (|batches, checkpoint| batches.reported(&answer(checkpoint, Ok(TaskSnapshot::default()))), false),
        // It had no files last time.
        (|_, _| (), false),
    ];
    for (checkpoint, (other, waits)) in (1..).map(CheckpointId).zip(steps) {
        batches.begin(checkpoint, &running);
        let blob = Blob { digest: digest_of_bytes(b""), bytes: 1 };
        let file = HashedFile { path: PathBuf::new(), blob, reported: file(1), known: None };
        let batch = batches.join(checkpoint, attempt(0), vec![file]).unwrap();
        batches.begin(checkpoint, &running);
        other(&mut batches, checkpoint);
        let start = tokio::time::Instant::now();
        assert_eq!(batch.files().await.len(), 1);
        assert_eq!(!start.elapsed().is_zero(), waits, "checkpoint {checkpoint}");
    }
    batches.settle(&NotifyCheckpoint { completed: Some(CheckpointId(5)), aborted: vec![CheckpointId(7)] });
    assert_eq!([5, 6, 7].map(|checkpoint| batches.is_packed(CheckpointId(checkpoint))), [false, true, false]);
}
