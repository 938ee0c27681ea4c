//! Indexes that a spare has downloaded ahead of their runs.

use perennial_rpc::executor::relay::ask;
use perennial_rpc::taskmanager::StoredRun;
use tokio::sync::watch;
use tokio::time::Instant;

use super::*;
use crate::transfer::prefetch::{DiskSpace, Prefetcher};

const DIGEST: FileDigest = FileDigest::from_bytes([3; 32]);
const INDEX_AT: u64 = 2 << 20;
const FOOTER_AT: u64 = INDEX_AT + (3 << 19);

struct Spare {
    directory: tempfile::TempDir,
    store: Store,
    job: JobTransfer,
    content: Vec<u8>,
    wanted: watch::Sender<Vec<StoredRun>>,
    prefetcher: Prefetcher,
}

impl Spare {
    async fn new() -> Self {
        let mut content: Vec<u8> = (0..FOOTER_AT).map(|at| (at % 251) as u8).collect();
        content.extend([INDEX_AT, 1, 1].map(u64::to_le_bytes).as_flattened());
        content.extend(b"\0\0\0\0RNRP");
        let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
        lock(&store.0).files.insert(DIGEST, content.clone());
        let job = start(directory.path(), &[store.serve().await]);
        let relay = Relay::bind(directory.path().join("relay")).unwrap();
        perennial_base::spawn(relay.serve(job.transfer.clone()));
        let wanted = watch::Sender::default();
        let prefetcher = Prefetcher::new(job.transfer.clone(), Holder::PrefetchedIndex, wanted.subscribe());
        Self { directory, store, job, content, wanted, prefetcher }
    }

    /// Returns the number of requests and of prefetched files.
    async fn step(&mut self, seconds: u64, is_wanted: bool, free_percent: u64) -> (usize, usize) {
        let run = StoredRun { digest: DIGEST, bytes: self.content.len() as u64, checkpoint_ms: 0, is_index_only: true };
        self.wanted.send_replace(Vec::from_iter(is_wanted.then_some(run)));
        let disk = DiskSpace { free_bytes: free_percent << 30, total_bytes: 100 << 30 };
        self.prefetcher.step(Instant::now() + Duration::from_secs(seconds), &|| disk).await;
        (self.store.asked().2, names(&self.job.transfer.cache.dir).len())
    }

    /// Reads like an executor, and returns whether no JobManager was asked.
    async fn reads_locally(&self, range: Range<u64>) -> bool {
        let expected = &self.content[range.start as usize..range.end as usize];
        let socket = self.directory.path().join("relay");
        let read = spawn_blocking(move || ask(&socket, DIGEST, range, Duration::from_secs(60)));
        assert!(read.await.unwrap().unwrap() == expected);
        self.store.asked().2 == 0
    }
}

#[tokio::test]
async fn an_index_is_downloaded_at_once_and_deleted_when_its_run_has_expired() {
    let mut spare = Spare::new().await;
    for (seconds, is_wanted, free_percent, expected, why) in [
        (0, true, 50, (3, 1), "the footer and two pieces"),
        (60, true, 50, (0, 1), "only once"),
        (61, false, 50, (0, 1), "kept for a deployment"),
        (91, false, 50, (0, 0), "expired"),
        (92, true, 19, (0, 0), "too little space"),
        (93, true, 50, (3, 1), "enough space again"),
        (94, true, 19, (0, 0), "deleted to free space"),
        (95, true, 50, (0, 0), "not downloaded again at once"),
        (124, true, 50, (3, 1), "but later"),
    ] {
        assert_eq!(spare.step(seconds, is_wanted, free_percent).await, expected, "{why}");
    }
}

#[tokio::test]
async fn the_relay_answers_from_a_prefetched_index_until_a_task_fails() {
    let mut spare = Spare::new().await;
    spare.step(0, true, 50).await;
    assert!(spare.reads_locally(FOOTER_AT..FOOTER_AT + 32).await);
    assert!(spare.reads_locally(INDEX_AT + 7..INDEX_AT + (1 << 20) + 7).await);
    assert!(!spare.reads_locally(INDEX_AT - 1..INDEX_AT + 1).await);
    spare.job.evict_unverified();
    assert!(!spare.reads_locally(INDEX_AT..INDEX_AT + 1).await);
    assert_eq!([spare.step(1, true, 50).await.0, spare.step(31, true, 50).await.0], [0, 3]);
    assert!(spare.reads_locally(INDEX_AT..INDEX_AT + 1).await);
}

#[tokio::test]
async fn the_relay_asks_a_jobmanager_if_a_prefetched_index_was_deleted() {
    let mut spare = Spare::new().await;
    spare.step(0, true, 50).await;
    disk::remove(&spare.job.transfer.cache.dir);
    assert!(!spare.reads_locally(INDEX_AT..INDEX_AT + 16).await);
    assert_eq!(spare.step(31, true, 50).await, (3, 1));
}

#[tokio::test]
async fn the_download_of_an_index_continues_when_the_leader_stops_listing_its_run() {
    let mut spare = Spare::new().await;
    spare.step(0, true, 19).await;
    let disk = || DiskSpace { free_bytes: 50 << 30, total_bytes: 100 << 30 };
    let unlist = async { spare.wanted.send_replace(Vec::new()) };
    tokio::join!(biased; spare.prefetcher.step(Instant::now(), &disk), unlist);
    assert_eq!(spare.step(1, false, 50).await, (3, 1));
}
