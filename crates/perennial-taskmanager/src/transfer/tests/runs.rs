//! Runs that survivors and spares find on their own disks.

use perennial_rpc::taskmanager::StoredRun;
use tokio::sync::watch;
use tokio::time::Instant;

use super::*;
use crate::transfer::prefetch::{DiskSpace, Prefetcher};

/// A snapshot with the same run under a name of this checkpoint.
fn inherited(checkpoint: u64) -> CheckpointReport {
    let digest = Some(digest_of_bytes(&content(2)));
    let run = StateFile { name: format!("a-run7-{checkpoint}.state"), digest, ..file(2) };
    let mut report = report(checkpoint, &[]);
    report.result.as_mut().unwrap().operators.iter_mut().for_each(|operator| operator.keyed = vec![run.clone()]);
    report
}

struct Spare {
    directory: tempfile::TempDir,
    store: Store,
    job: JobTransfer,
    wanted: watch::Sender<Vec<StoredRun>>,
    prefetcher: Prefetcher,
    is_index_only: bool,
}

impl Spare {
    async fn new() -> Self {
        let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
        lock(&store.0).files.insert(digest_of_bytes(&content(2)), content(2));
        let wanted = watch::Sender::default();
        let job = start(directory.path(), &[store.serve().await]);
        let prefetcher = Prefetcher::new(job.transfer.clone(), Holder::PrefetchedRun, wanted.subscribe());
        Self { job, directory, store, wanted, prefetcher, is_index_only: false }
    }

    async fn with_run() -> Self {
        let mut spare = Self::new().await;
        spare.step(0, Some(0), 50).await;
        assert_eq!(spare.step(0, Some(5000), 50).await, (1, 1));
        spare
    }

    /// Returns the number of downloads and of prefetched files. Without a checkpoint, the run is not wanted.
    async fn step(&mut self, seconds: u64, checkpoint_ms: Option<u64>, free_percent: u64) -> (usize, usize) {
        self.step_with(seconds, checkpoint_ms, &|| free_percent).await
    }

    async fn step_with(
        &mut self,
        seconds: u64,
        checkpoint_ms: Option<u64>,
        free_percent: &(dyn Fn() -> u64 + Sync),
    ) -> (usize, usize) {
        let (digest, bytes) = (digest_of_bytes(&content(2)), file(2).bytes);
        let run = checkpoint_ms.map(|checkpoint_ms| StoredRun {
            digest,
            bytes,
            checkpoint_ms,
            is_index_only: self.is_index_only,
        });
        self.wanted.send_replace(Vec::from_iter(run));
        let disk = || DiskSpace { free_bytes: free_percent() << 30, total_bytes: 100 << 30 };
        self.prefetcher.step(Instant::now() + Duration::from_secs(seconds), &disk).await;
        (self.store.asked().2, names(&self.job.transfer.cache.dir).len())
    }

    async fn restores_locally(&self, checkpoint: u64) -> bool {
        let deploy = deployment(&inherited(checkpoint));
        let mut deploy = self.job.download(CLUSTER, deploy, true).await.unwrap();
        let restore = deploy.tasks.remove(0).restore.unwrap();
        let location = &restore.operators[0].keyed[0].0;
        let is_local = !location.is_cluster();
        assert!(!is_local || fs::read(location.as_str()).unwrap() == content(2));
        assert_eq!(self.store.asked().2, 0, "no task waits for a run");
        is_local
    }

    /// Completes a checkpoint, and waits until only the run of this name is left.
    async fn complete(&self, report: CheckpointReport, kept: &str) {
        fs::write(self.job.path(CheckpointId(1), &file(1)), "garbage").unwrap();
        let report = self.job.upload(report).await;
        report.result.unwrap();
        self.job.on_checkpoint_completed(report.checkpoint);
        let deadline = Instant::now() + Duration::from_secs(60);
        while names_of(&self.job) != [kept] {
            assert!(Instant::now() < deadline, "{:?}", names_of(&self.job));
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

#[tokio::test]
async fn only_lasting_runs_are_prefetched_and_only_while_there_is_space() {
    let mut spare = Spare::new().await;
    for (seconds, checkpoint_ms, free_percent, expected, why) in [
        (0, Some(0), 50, (0, 0), "new"),
        (60, Some(0), 50, (0, 0), "only one checkpoint names it"),
        (61, Some(60_000), 29, (0, 0), "too little space"),
        (62, Some(60_000), 50, (1, 1), "downloaded"),
        (63, None, 29, (0, 1), "kept for a deployment"),
        (64, Some(60_000), 50, (0, 1), "wanted again"),
        (65, Some(60_000), 19, (0, 0), "a kubelet would soon evict pods"),
        (66, Some(60_000), 50, (0, 0), "new again"),
        (67, Some(65_000), 50, (1, 1), "downloaded again"),
        (68, None, 50, (0, 1), "the job has ended"),
        (99, None, 50, (0, 0), "expired"),
    ] {
        assert_eq!(spare.step(seconds, checkpoint_ms, free_percent).await, expected, "{why}");
    }
}

#[tokio::test]
async fn a_run_of_which_only_the_index_is_wanted_is_not_downloaded() {
    let mut spare = Spare::new().await;
    for (seconds, is_index_only, expected) in
        [(0, true, (0, 0)), (6, true, (0, 0)), (7, false, (0, 0)), (12, false, (1, 1))]
    {
        spare.is_index_only = is_index_only;
        assert_eq!(spare.step(seconds, Some(seconds * 1000), 50).await, expected, "after {seconds} s");
    }
}

#[tokio::test]
async fn a_pause_delays_prefetching() {
    let (mut spare, start) = (Spare::new().await, Instant::now());
    spare.step(0, Some(0), 50).await;
    assert!(spare.job.transfer.pause.begin());
    assert_eq!(spare.step(0, Some(5000), 50).await, (1, 1));
    assert!(start.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn a_damaged_download_leaves_no_file_and_is_retried_later() {
    let mut spare = Spare::new().await;
    lock(&spare.store.0).files.insert(digest_of_bytes(&content(2)), content(3));
    spare.step(0, Some(0), 50).await;
    for (seconds, downloads) in [(0, 1), (0, 0), (31, 1)] {
        assert_eq!(spare.step(seconds, Some(5000), 50).await, (downloads, 0));
    }
}

#[tokio::test]
async fn a_download_stops_when_other_writers_use_the_free_space() {
    let (mut spare, free_percent) = (Spare::new().await, Mutex::new(50));
    spare.step(0, Some(0), 50).await;
    let (_, files) = spare.step_with(0, Some(5000), &|| std::mem::replace(&mut *lock(&free_percent), 10)).await;
    assert_eq!(files, 0);
}

#[tokio::test]
async fn a_new_process_deletes_prefetched_runs() {
    let spare = Spare::with_run().await;
    Transfer::new(spare.directory.path().to_owned()).remove_all_but(&[JOB]);
    assert!(names(spare.directory.path()).is_empty());
}

#[tokio::test]
async fn a_prefetched_run_is_restored_until_a_task_fails_with_it() {
    let mut spare = Spare::with_run().await;
    assert!(spare.restores_locally(2).await);
    assert_eq!(spare.step(1, Some(6000), 50).await, (0, 0), "a run that was taken is not downloaded again");
    assert!(spare.restores_locally(2).await, "another TaskManager was lost");
    spare.complete(inherited(3), "a-run7-2.state").await;
    spare.job.evict_unverified();
    assert!(!spare.restores_locally(3).await);
}

#[tokio::test]
async fn a_run_is_found_under_its_old_name_until_its_task_has_verified_it() {
    let spare = Spare::with_run().await;
    assert!(spare.restores_locally(2).await);
    spare.complete(inherited(3), "a-run7-2.state").await;
    assert!(spare.restores_locally(3).await);
    fs::write(spare.job.path(CheckpointId(4), &files(&inherited(4))[0]), content(2)).unwrap();
    spare.complete(inherited(4), "a-run7-4.state").await;
    spare.job.evict_unverified();
    assert!(spare.restores_locally(4).await);
    spare.complete(take(&spare.job, 5, &[]), &file(5).name).await;
}

#[tokio::test]
async fn an_upload_in_flight_does_not_cache_a_damaged_run_again() {
    let spare = Spare::with_run().await;
    assert!(spare.restores_locally(2).await);
    let fail = async {
        spare.job.on_task_failed(&format!("{}/run is damaged", spare.directory.path().display()));
    };
    // The upload is polled first, and waits for the store when the task fails.
    let (report, ()) = tokio::join!(biased; spare.job.upload(inherited(2)), fail);
    report.result.unwrap();
    assert!(!spare.restores_locally(2).await);
}

#[tokio::test]
async fn a_run_that_a_job_has_here_is_prefetched_only_after_it_is_evicted() {
    let mut spare = Spare::with_run().await;
    assert!(spare.restores_locally(2).await);
    assert_eq!(spare.step(31, Some(6000), 50).await, (0, 0));
    spare.job.transfer.remove_job(JOB);
    assert_eq!(spare.step(32, Some(6000), 50).await, (1, 1));
}

#[tokio::test]
async fn the_run_of_one_job_is_still_prefetched_for_another() {
    let mut spare = Spare::new().await;
    let other = spare.job.transfer.job(JobId::from_bytes([8; 16]));
    disk::write(&other.path(CheckpointId(2), &files(&inherited(2))[0]), &content(2)).unwrap();
    other.upload(inherited(2)).await.result.unwrap();
    spare.step(0, Some(0), 50).await;
    assert_eq!(spare.step(0, Some(5000), 50).await, (1, 1));
    assert!(spare.restores_locally(2).await);
}

#[tokio::test]
async fn a_cancelled_download_starts_again_as_soon_as_its_run_is_wanted() {
    let mut spare = Spare::new().await;
    spare.step(0, Some(0), 50).await;
    spare.wanted.send_modify(|runs| runs[0].checkpoint_ms = 5000);
    let disk = || DiskSpace { free_bytes: 50 << 30, total_bytes: 100 << 30 };
    let cancel = async { spare.wanted.send_replace(Vec::new()) };
    let (is_cached, _) = tokio::join!(biased; spare.prefetcher.step(Instant::now(), &disk), cancel);
    assert!(!is_cached);
    assert_eq!(spare.step(1, None, 50).await.1, 0);
    assert_eq!(spare.step(2, Some(5000), 50).await.1, 1);
}
