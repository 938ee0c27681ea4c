mod batched_reads;
mod indexes;
mod packs;
mod runs;

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use perennial_base::Sha256;
use perennial_rpc::artifact::{ArtifactBytes, CHUNK_BYTES_MAX, PutScope};
use perennial_rpc::blob::{Blob, BlobContent, BlobGateway, BlobServer, GetBlobError, PutBlobError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::taskmanager::{CheckpointReport, Deploy, TaskDeployment};
use perennial_rpc::transport::{self, Port};
use perennial_types::{
    AllocationId, CheckpointId, Declined, ExecutionAttemptId, FileDigest, KeyGroupRange, Location, MISSING_STATE_HINT,
    OperatorId, OperatorRestore, OperatorSnapshot, RetryCause, SHARED_DIRECTORY, SlotIndex, StateFile, TaskRestore,
    TaskSnapshot, VertexId,
};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

use super::disk::names;
use super::job::FileState;
use super::*;

const JOB: JobId = JobId::from_bytes([7; 16]);
const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);
const ATTEMPT: ExecutionAttemptId =
    ExecutionAttemptId { vertex: VertexId::from_bytes([9; 16]), subtask: 0, attempt: 0 };

/// The store of a JobManager that is a value, and counts what it is asked for.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<Kept>>);

#[derive(Default)]
struct Kept {
    files: HashMap<FileDigest, Vec<u8>>,
    puts: usize,
    claims: usize,
    gets: usize,
    /// Reads that a real member would have forwarded to another one.
    forwarded: usize,
    is_full: bool,
    is_slow: bool,
    /// A member dies during the next transfer.
    loses_member: bool,
    /// Sends no bytes for a batch, which a member may do.
    ignores_batches: bool,
}

impl Store {
    /// Serves it, and returns where.
    async fn serve(&self) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut routes = tonic::service::RoutesBuilder::default();
        BlobServer::new(self.clone()).add_to(&mut routes);
        perennial_base::spawn(transport::serve(listener, Port::Members, routes.routes(), CancellationToken::new()));
        address
    }

    /// How often files were stored, claimed and read since it was asked last.
    fn asked(&self) -> (usize, usize, usize) {
        let mut kept = lock(&self.0);
        (std::mem::take(&mut kept.puts), std::mem::take(&mut kept.claims), std::mem::take(&mut kept.gets))
    }
}

#[async_trait]
impl BlobGateway for Store {
    async fn claim(&self, files: Vec<Blob>, _: Duration, _: PutScope) -> Result<Vec<bool>, Unavailable> {
        let mut kept = lock(&self.0);
        kept.claims += files.len();
        Ok(files.iter().map(|file| kept.files.contains_key(&file.digest)).collect())
    }

    async fn put(&self, file: Blob, _: Duration, _: PutScope, mut bytes: ArtifactBytes) -> Result<(), PutBlobError> {
        let (mut all, is_slow) = (Vec::new(), lock(&self.0).is_slow);
        if is_slow {
            return std::future::pending().await;
        }
        while let Some(chunk) = bytes.next().await {
            all.extend_from_slice(&chunk.unwrap());
        }
        let mut kept = lock(&self.0);
        if std::mem::take(&mut kept.loses_member) {
            return Err(PutBlobError::TooFewCopies { copies: 1, needed: 2, reason: "jm-2 does not answer".to_owned() });
        }
        if kept.is_full {
            let reason = "jm-2 has 800 mb free on its disk and must keep 1 gb free".to_owned();
            return Err(PutBlobError::TooFewCopies { copies: 1, needed: 2, reason });
        }
        kept.puts += 1;
        // As a real member, it does not look at the bytes of a file that it has.
        kept.files.entry(file.digest).or_insert_with(|| {
            assert_eq!((file.digest, file.bytes), (digest_of_bytes(&all), all.len() as u64));
            all
        });
        Ok(())
    }

    async fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> Result<BlobContent, GetBlobError> {
        let read = self.get_from_here(digest, range).await;
        lock(&self.0).forwarded += usize::from(read.is_err());
        read
    }

    async fn get_from_here(&self, digest: FileDigest, range: Option<Range<u64>>) -> Result<BlobContent, GetBlobError> {
        let mut kept = lock(&self.0);
        kept.gets += 1;
        let bytes = kept.files.get(&digest).cloned().ok_or(GetBlobError::NotFound { digest })?;
        let asked = range.map_or(&bytes[..], |range| &bytes[range.start as usize..range.end as usize]);
        let chunks: Vec<_> = asked.chunks(CHUNK_BYTES_MAX).map(|chunk| Ok(chunk.to_vec().into())).collect();
        Ok(BlobContent { size: bytes.len() as u64, bytes: Box::pin(tokio_stream::iter(chunks)) })
    }

    async fn get_ranges(&self, digest: FileDigest, ranges: Vec<Range<u64>>) -> Result<BlobContent, GetBlobError> {
        let mut kept = lock(&self.0);
        kept.gets += 1;
        let bytes = kept.files.get(&digest).ok_or(GetBlobError::NotFound { digest })?;
        let ranges = ranges.into_iter().filter(|_| !kept.ignores_batches);
        let asked = ranges.flat_map(|range| &bytes[range.start as usize..range.end as usize]).copied().collect();
        Ok(BlobContent { size: bytes.len() as u64, bytes: perennial_rpc::blob_bytes::chunks(asked) })
    }

    async fn list(&self) -> Result<Vec<Blob>, Unavailable> {
        Ok(Vec::new())
    }
}

/// The transfers of [`JOB`] in a new process.
fn start(dir: &Path, jobmanagers: &[String]) -> JobTransfer {
    let transfer = Transfer::new(dir.to_owned());
    transfer.set_jobmanagers(Some(CLUSTER), jobmanagers.to_vec());
    transfer.job(JOB)
}

fn damaged_count(job: &JobTransfer) -> u64 {
    job.transfer.damaged_count.load(Ordering::Relaxed)
}

fn digest_of_bytes(bytes: &[u8]) -> FileDigest {
    FileDigest::from_bytes(Sha256::digest(bytes))
}

/// The file of an incremental checkpoint, as an executor names it.
fn file(checkpoint: u64) -> StateFile {
    let name = format!("{}-0-0-{checkpoint}.state", ATTEMPT.vertex);
    let bytes = content(checkpoint).len() as u64;
    let crc = crc32fast::hash(&content(checkpoint));
    StateFile { name, shared: true, bytes, crc, key_groups: None, digest: None, inline: None, packed: None }
}

fn content(checkpoint: u64) -> Vec<u8> {
    format!("state {checkpoint} ").repeat(50_000).into_bytes()
}

/// What an executor does for a checkpoint that builds on these: it writes its file to the directory it is given, and reports.
fn take(job: &JobTransfer, checkpoint: u64, below: &[u64]) -> CheckpointReport {
    let directory = job.create_checkpoint_dir(CLUSTER, CheckpointId(checkpoint)).unwrap();
    let shared = Path::new(directory.as_str()).parent().unwrap().join(SHARED_DIRECTORY);
    fs::create_dir_all(&shared).unwrap();
    fs::write(shared.join(file(checkpoint).name), content(checkpoint)).unwrap();
    report(checkpoint, below)
}

fn report(checkpoint: u64, below: &[u64]) -> CheckpointReport {
    let keyed: Vec<StateFile> = below.iter().chain([&checkpoint]).map(|checkpoint| file(*checkpoint)).collect();
    let operator = |uid| OperatorSnapshot {
        operator: OperatorId::of_uid(uid),
        keyed: keyed.clone(),
        list: Vec::new(),
        union_list: Vec::new(),
        broadcast: None,
    };
    let snapshot = TaskSnapshot { operators: vec![operator("a"), operator("b")], ..TaskSnapshot::default() };
    CheckpointReport { job: JOB, attempt: ATTEMPT, checkpoint: CheckpointId(checkpoint), result: Ok(snapshot) }
}

fn files(report: &CheckpointReport) -> Vec<StateFile> {
    report.result.as_ref().unwrap().operators.iter().flat_map(|operator| operator.keyed.clone()).collect()
}

/// A deployment of a task that starts from what was reported for checkpoint 2.
fn deployment(report: &CheckpointReport) -> Deploy {
    let keyed =
        files(report).into_iter().map(|file| (Location::new(format!("cluster:/{JOB}/shared/{}", file.name)), file));
    let operator = OperatorRestore {
        operator: OperatorId::of_uid("a"),
        taken: None,
        keyed: keyed.collect(),
        list: Vec::new(),
        union_list: [].into(),
        broadcast: None,
    };
    let restore = TaskRestore {
        checkpoint: CheckpointId(2),
        job_went_on: false,
        origin: None,
        operators: vec![operator],
        finished: false,
    };
    let (slot, allocation) = (SlotIndex(0), AllocationId::from_bytes([0; 16]));
    let tasks = vec![TaskDeployment { attempt: ATTEMPT, slot, allocation, restore: Some(restore) }];
    Deploy { tasks, placement: Vec::new(), executors: Vec::new(), vertices: Vec::new(), run_version_max: 0 }
}

fn names_of(job: &JobTransfer) -> Vec<String> {
    let mut found = names(&job.dir.join(SHARED_DIRECTORY));
    found.sort();
    found
}

#[tokio::test]
async fn a_file_is_sent_once_and_then_claimed_also_by_the_next_process() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let jobmanagers = vec!["127.0.0.1:1".to_owned(), store.serve().await];
    let job = start(directory.path(), &jobmanagers);
    let first = take(&job, 1, &[]);
    assert!(job.needs_upload(&first));
    let first = job.upload(first).await;
    assert!(files(&first).iter().all(|file| file.digest == Some(digest_of_bytes(&content(1)))));
    assert_eq!(store.asked(), (1, 0, 0));
    job.upload(take(&job, 2, &[1])).await;
    assert_eq!(store.asked(), (1, 1, 0));

    let next = start(directory.path(), &jobmanagers);
    assert!(next.needs_upload(&report(2, &[1])), "the directory tells the next process");
    let again = next.upload(report(2, &[1])).await;
    assert_eq!((store.asked(), files(&again).len()), ((0, 2, 0), 4));
    lock(&store.0).files.clear();
    next.upload(report(2, &[1])).await;
    assert_eq!(store.asked(), (2, 2, 0), "what the store has lost is sent again");
}

#[tokio::test]
async fn a_member_that_dies_during_a_transfer_fails_no_checkpoint() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let job = start(directory.path(), &[store.serve().await]);
    lock(&store.0).loses_member = true;
    job.upload(take(&job, 3, &[])).await.result.unwrap();
    assert_eq!(store.asked(), (1, 0, 0));
}

#[tokio::test]
async fn a_full_disk_is_named_and_a_deleted_file_asks_for_another_checkpoint() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let job = start(directory.path(), &[store.serve().await]);
    lock(&store.0).is_full = true;
    let refused = job.upload(take(&job, 3, &[])).await.result.unwrap_err();
    let expected =
        "checkpoint 3 has only 1 of 2 required copies: jm-2 has 800 mb free on its disk and must keep 1 gb free";
    assert_eq!(refused, Declined::Failed(expected.to_owned()));
    let gone = job.upload(report(4, &[])).await.result.unwrap_err();
    assert!(matches!(gone, Declined::Retry(RetryCause::FileDeleted(_))), "{gone}");
}

#[tokio::test]
async fn tasks_start_from_files_that_are_here_or_are_fetched_and_checked() {
    let (here, there, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), Store::default());
    let jobmanagers = vec![store.serve().await];
    let job = start(here.path(), &jobmanagers);
    job.upload(take(&job, 1, &[])).await;
    let report = job.upload(take(&job, 2, &[1])).await;
    store.asked();
    let deploy = deployment(&report);
    assert!(needs_download(&deploy));
    let download = async |job: &JobTransfer| {
        let deploy = job.download(CLUSTER, deploy.clone(), true).await.unwrap();
        assert!(!needs_download(&deploy));
        let restore = deploy.tasks[0].restore.as_ref().unwrap();
        for ((path, _), checkpoint) in restore.operators[0].keyed.iter().zip([1, 2, 1, 2]) {
            assert_eq!(fs::read(path.as_str()).unwrap(), content(checkpoint), "{path}");
        }
    };
    download(&job).await;
    assert_eq!(store.asked().2, 0, "its own files");
    fs::write(job.path(CheckpointId(2), &file(1)), vec![b'x'; content(1).len()]).unwrap();
    download(&job).await;
    assert_eq!(store.asked().2, 1, "a damaged one comes from the store");
    download(&start(there.path(), &jobmanagers)).await;
    assert_eq!(store.asked().2, 2, "another machine has none");
}

#[tokio::test]
async fn the_next_version_of_a_job_downloads_nothing_that_was_offered() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::default();
    let jobmanagers = vec![store.serve().await];
    let job = start(directory.path(), &jobmanagers);
    job.upload(take(&job, 1, &[])).await;
    let report = job.upload(take(&job, 2, &[1])).await;
    let successor = JobId::from_bytes([8; 16]);
    job.offer_files(successor);
    job.transfer.remove_job(JOB);
    for (id, downloads) in [(JobId::from_bytes([9; 16]), 2), (successor, 0)] {
        let job = job.transfer.job(id);
        job.download(CLUSTER, deployment(&report), true).await.unwrap();
        assert_eq!(store.asked().2, downloads);
        assert_eq!(fs::read(job.path(CheckpointId(2), &file(1))).unwrap(), content(1));
    }
}

#[tokio::test]
async fn a_run_is_local_where_it_was_written_until_its_restore_fails() {
    let (here, there, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), Store::default());
    let jobmanagers = [store.serve().await];
    let job = start(here.path(), &jobmanagers);
    let (mut report, run) = (take(&job, 2, &[]), StateFile { name: "a-run7-2.state".to_owned(), ..file(2) });
    let path = |job: &JobTransfer, file| job.path(CheckpointId(2), file);
    fs::rename(path(&job, &file(2)), path(&job, &run)).unwrap();
    report.result.as_mut().unwrap().operators.iter_mut().for_each(|operator| operator.keyed = vec![run.clone()]);
    let report = job.upload(report).await;
    let other = start(there.path(), &jobmanagers);
    // (job, whether the executor uses the relay, whether the run is left to it, files that are read)
    for (row, (job, uses_relay, is_left, gets)) in
        [(&job, true, false, 0), (&job, true, true, 0), (&other, true, true, 0), (&other, false, false, 1)]
            .into_iter()
            .enumerate()
    {
        let deploy = job.download(CLUSTER, deployment(&report), uses_relay).await;
        let restore = deploy.unwrap().tasks.remove(0).restore.unwrap();
        let homes = restore.operators[0].keyed.iter().map(|(location, _)| location.is_cluster());
        assert_eq!((homes.collect::<Vec<_>>(), store.asked().2), (vec![is_left; 2], gets), "row {row}");
        job.evict_unverified();
    }

    let socket = there.path().join("relay");
    // The first JobManager has lost its files.
    let empty = Store::default();
    other.transfer.set_jobmanagers(Some(CLUSTER), vec![empty.serve().await, jobmanagers[0].clone()]);
    perennial_base::spawn(Relay::bind(socket.clone()).unwrap().serve(other.transfer));
    let ask = move |digest| perennial_rpc::executor::relay::ask(&socket, digest, 3..11, Duration::from_secs(60));
    let answers = spawn_blocking(move || [digest_of_bytes(&content(2)), digest_of_bytes(b"")].map(ask));
    let [given, refused] = answers.await.unwrap();
    assert_eq!(given.unwrap(), content(2)[3..11]);
    assert_eq!(lock(&empty.0).forwarded, 1, "only the read of the file that nobody has is forwarded");
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("is not in the cluster's store") && refused.ends_with(MISSING_STATE_HINT), "{refused}");
}

#[test]
fn a_report_inlines_files_up_to_a_limit_for_its_key_groups() {
    // (last key group, operators, bytes of the files, those that are inlined)
    for (last, operators, bytes, expected) in [
        (127, 1, &[16 << 10][..], &["0"][..]),
        (127, 1, &[(16 << 10) + 1, 9000, 9000, 10], &[]),
        (127, 1, &[9000, 10, 9000, 10], &["0", "1"]),
        (127, 2, &[5000, 5000], &["0"]),
        (1, 1, &[1024], &["0"]),
        (1, 1, &[1025], &[]),
    ] {
        let key_groups = Some(KeyGroupRange { first: 0, last });
        let sized =
            |(at, bytes): (usize, &u64)| StateFile { name: at.to_string(), bytes: *bytes, key_groups, ..file(1) };
        let files: Vec<StateFile> = bytes.iter().enumerate().map(sized).collect();
        let named: Vec<&StateFile> = (0..operators).flat_map(|_| &files).collect();
        assert_eq!(Vec::from_iter(upload::inlined(&named)), expected, "{bytes:?}");
    }
}

#[tokio::test]
async fn a_small_file_reaches_another_machine_without_the_store() {
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let job = start(here.path(), &[]);
    let mut report = take(&job, 2, &[]);
    fs::write(job.path(CheckpointId(2), &file(2)), b"\x00small\xff").unwrap();
    let operators = &mut report.result.as_mut().unwrap().operators;
    operators
        .iter_mut()
        .flat_map(|operator| &mut operator.keyed)
        .for_each(|file| (file.bytes, file.crc) = (7, crc32fast::hash(b"\x00small\xff")));
    let report = job.upload(report).await;
    let logged = serde_json::to_string(&files(&report)).unwrap();
    assert!(logged.contains(r#""inline":"00736d616c6cff""#) && !logged.contains("digest"), "{logged}");
    assert_eq!(serde_json::from_str::<Vec<StateFile>>(&logged).unwrap(), files(&report));

    let job = start(there.path(), &[]);
    let deploy = job.download(CLUSTER, deployment(&report), true).await.unwrap();
    for (path, file) in &deploy.tasks[0].restore.as_ref().unwrap().operators[0].keyed {
        assert_eq!((fs::read(path.as_str()).unwrap(), &file.inline), (b"\x00small\xff".to_vec(), &None));
    }
}

#[tokio::test]
async fn it_is_known_what_is_left_of_a_checkpoint_that_takes_too_long() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let job = start(directory.path(), &[store.serve().await]);
    job.upload(take(&job, 1, &[])).await;
    lock(&store.0).is_slow = true;
    let left = async {
        while job.uploading_bytes(CheckpointId(2)) == 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        [1, 2].map(|checkpoint| job.uploading_bytes(CheckpointId(checkpoint)))
    };
    tokio::select! {
        left = left => assert_eq!(left, [0, file(2).bytes], "the file that it builds on is there"),
        report = job.upload(take(&job, 2, &[1])) => panic!("{report:?}"),
        () = tokio::time::sleep(Duration::from_secs(60)) => panic!("nothing is left"),
    }
}

#[tokio::test]
async fn what_the_newest_checkpoint_does_not_name_goes() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let job = start(directory.path(), &[store.serve().await]);
    for (checkpoint, below) in [(1, &[][..]), (2, &[1]), (3, &[]), (4, &[3])] {
        job.upload(take(&job, checkpoint, below)).await;
    }
    job.on_checkpoint_completed(CheckpointId(3));
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while names_of(&job) != [file(3).name, file(4).name] {
        assert!(std::time::Instant::now() < deadline, "{:?}", names_of(&job));
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let other = JobId::from_bytes([8; 16]);
    job.transfer.job(other).create_checkpoint_dir(CLUSTER, CheckpointId(1)).unwrap();
    job.transfer.remove_all_but(&[other]);
    assert!(names_of(&job).is_empty() && directory.path().join(other.to_string()).exists());
}

#[tokio::test]
async fn a_jobmanager_that_did_not_answer_is_asked_last() {
    let (directory, first, second) = (tempfile::tempdir().unwrap(), Store::default(), Store::default());
    let jobmanagers = [first.serve().await, second.serve().await];
    let job = start(directory.path(), &jobmanagers);
    job.transfer.client.peers.mark_silent(&jobmanagers[0]);
    job.upload(take(&job, 1, &[])).await.result.unwrap();
    assert_eq!((first.asked().0, second.asked().0), (0, 1));
}

#[tokio::test]
async fn a_jobmanager_that_reached_too_few_members_is_asked_last() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second] = [Store::default(), Store::default()];
    let job = start(directory.path(), &[first.serve().await, second.serve().await]);
    lock(&first.0).loses_member = true;
    for checkpoint in 1..=2 {
        job.upload(take(&job, checkpoint, &[])).await.result.unwrap();
    }
    assert_eq!((first.asked().0, second.asked().0), (0, 2));
}

#[tokio::test]
async fn a_file_that_differs_from_what_its_task_wrote_enters_no_checkpoint() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let job = start(directory.path(), &[store.serve().await]);
    let first = job.upload(take(&job, 1, &[])).await;
    assert_eq!((store.asked().0, job.state().damage.take()), (1, None));
    // Uploaded, and inline.
    for (checkpoint, bytes) in [(2, content(2).len()), (3, 7)] {
        let mut report = take(&job, checkpoint, &[]);
        let mut written = content(checkpoint)[..bytes].to_vec();
        let operators = &mut report.result.as_mut().unwrap().operators;
        let named = operators.iter_mut().flat_map(|operator| &mut operator.keyed);
        named.for_each(|file| (file.bytes, file.crc) = (bytes as u64, crc32fast::hash(&written)));
        written[5] ^= 1;
        fs::write(job.path(CheckpointId(checkpoint), &file(checkpoint)), written).unwrap();
        let declined = job.upload(report).await.result.unwrap_err().to_string();
        assert!(declined.ends_with("is damaged: its checksum is wrong"), "{declined}");
        assert_eq!((store.asked().0, job.state().damage.take()), (0, Some(declined)));
    }
    let earlier = &files(&first)[0];
    assert_eq!(job.state().files[&job.path(CheckpointId(1), earlier)], FileState::Unverified);
}

#[tokio::test]
async fn a_file_that_the_store_has_lost_is_verified_before_its_second_upload() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let job = start(directory.path(), &[store.serve().await]);
    job.upload(take(&job, 1, &[])).await;
    lock(&store.0).files.clear();
    fs::write(job.path(CheckpointId(1), &file(1)), content(7)).unwrap();
    job.upload(take(&job, 2, &[1])).await.result.unwrap_err();
    assert!(job.state().damage.take().is_some());
    assert_eq!(damaged_count(&job), 1);
}

#[tokio::test]
async fn a_copy_that_is_damaged_after_its_download_is_restored_again() {
    let directory = tempfile::tempdir().unwrap();
    let job = start(&directory.path().join("checkpoints"), &[Store::default().serve().await]);
    let failure = "the state of operator `count` cannot be restored: a-0-0-3.state is damaged at byte 8";
    assert!(!job.can_restore_again(0, failure), "the checkpoint is in external storage");
    let report = job.upload(take(&job, 2, &[])).await;
    job.download(CLUSTER, deployment(&report), true).await.unwrap();
    assert!(!job.can_restore_again(1, "division by zero"));
    let retried = [1, 1, 2, 3, 4].map(|attempt| job.can_restore_again(attempt, failure));
    assert_eq!(retried, [true, true, true, true, false]);
}

#[tokio::test]
async fn damage_that_a_restore_or_a_task_finds_is_counted() {
    let damages: [fn(&JobTransfer, &Path); 4] = [
        |_, path| fs::remove_file(path).unwrap(),
        |_, path| fs::write(path, b"state").unwrap(),
        |_, path| fs::write(path, content(7)).unwrap(),
        |job, path| job.on_task_failed(&format!("{} is damaged at byte 8", path.display())),
    ];
    for (row, damage) in damages.into_iter().enumerate() {
        let directory = tempfile::tempdir().unwrap();
        let job = start(&directory.path().join("checkpoints"), &[Store::default().serve().await]);
        let report = job.upload(take(&job, 2, &[])).await;
        job.on_task_failed("s3://bucket/input is damaged");
        damage(&job, &job.path(CheckpointId(2), &file(2)));
        job.download(CLUSTER, deployment(&report), true).await.unwrap();
        assert_eq!(damaged_count(&job), 1, "row {row}");
    }
}

/// The remembered digest is replaced by one that hashing would contradict.
#[tokio::test]
async fn a_file_is_not_hashed_again_by_an_upload_or_a_restore() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let job = start(directory.path(), &[store.serve().await]);
    job.upload(take(&job, 2, &[])).await;
    let marker = digest_of_bytes(b"marker");
    lock(&store.0).files.insert(marker, Vec::new());
    let earlier = job.state().files.insert(job.path(CheckpointId(2), &file(2)), FileState::Hashed(marker));
    assert_eq!(earlier, Some(FileState::Uploaded(digest_of_bytes(&content(2)))));
    // The first repeats the upload, and the second only leases the file.
    job.upload(report(2, &[])).await.result.unwrap();
    let report = job.upload(report(2, &[])).await;
    assert_eq!(files(&report)[0].digest, Some(marker));
    job.download(CLUSTER, deployment(&report), true).await.unwrap();
    assert_eq!(store.asked(), (2, 1, 0));
}

#[tokio::test]
async fn offered_files_are_deleted_when_the_successor_is_deployed_or_removed() {
    let endings: [fn(&JobTransfer); 2] = [JobTransfer::drop_offered_files, |job| job.transfer.remove_job(job.id)];
    for end in endings {
        let directory = tempfile::tempdir().unwrap();
        let job = start(directory.path(), &[Store::default().serve().await]);
        job.upload(take(&job, 1, &[])).await.result.unwrap();
        let successor = job.transfer.job(JobId::from_bytes([8; 16]));
        job.offer_files(successor.id);
        assert_eq!(names(&job.transfer.cache.dir).len(), 1);
        end(&successor);
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while !names(&job.transfer.cache.dir).is_empty() {
            assert!(std::time::Instant::now() < deadline, "the offered file is still there");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        assert_eq!(names_of(&job), [file(1).name]);
    }
}

#[tokio::test]
async fn a_directory_of_0_1_5_keeps_the_files_of_adopted_jobs_and_loses_its_caches() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let digest = digest_of_bytes(&content(2));
    let shared = format!("{JOB}/shared/{}", file(2).name);
    for name in [shared, format!("{JOB}/offered/{digest}"), format!("prefetched.removed/{digest}")] {
        disk::write(&directory.path().join(name), &content(2)).unwrap();
    }
    fs::create_dir(directory.path().join(format!("{JOB}/chk-2"))).unwrap();
    lock(&store.0).files.insert(digest, content(2));
    let job = start(directory.path(), &[store.serve().await]);
    job.transfer.remove_all_but(&[JOB]);
    assert_eq!(names(directory.path()), [JOB.to_string()]);
    assert!(!job.dir.join("offered").exists() && job.needs_upload(&report(2, &[])));
    let report = job.upload(report(2, &[])).await;
    job.download(CLUSTER, deployment(&report), true).await.unwrap();
    assert_eq!(store.asked(), (0, 1, 0));
}
