mod batched_reads;
mod indexes;
mod packs;
mod runs;

use std::ops::Range;

use async_trait::async_trait;
use perennial_rpc::blob::{BlobContent, BlobServer, GetBlobError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::taskmanager::TaskDeployment;
use perennial_rpc::transport::{self, Port};
use perennial_types::{
    AllocationId, ExecutionAttemptId, KeyGroupRange, OperatorId, OperatorRestore, OperatorSnapshot, SlotIndex,
    TaskRestore, VertexId,
};
use tokio_util::sync::CancellationToken;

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
    /// As a release without batches, which sends no bytes for one.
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
        assert_eq!((file.digest, file.bytes), (digest_of_bytes(&all), all.len() as u64));
        kept.puts += 1;
        kept.files.insert(file.digest, all);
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

/// What an executor does for a checkpoint that builds on these: it writes its file to the place it is told, and reports.
fn take(courier: &Courier, checkpoint: u64, below: &[u64]) -> CheckpointReport {
    let place = courier.place(JOB, CLUSTER, CheckpointId(checkpoint)).unwrap();
    let shared = Path::new(&place).parent().unwrap().join(SHARED_DIRECTORY);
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
    let keyed = files(report).into_iter().map(|file| (format!("cluster:/{JOB}/shared/{}", file.name).into(), file));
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
    Deploy { tasks, placement: Vec::new(), executors: Vec::new(), vertices: Vec::new() }
}

fn names_of(courier: &Courier) -> Vec<String> {
    let mut found = names(&courier.dir.join(JOB.to_string()).join(SHARED_DIRECTORY));
    found.sort();
    found
}

#[tokio::test]
async fn a_file_is_sent_once_and_then_claimed_also_by_the_next_process() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let jobmanagers = vec!["127.0.0.1:1".to_owned(), store.serve().await];
    let courier = Courier::new(directory.path().to_owned());
    let first = take(&courier, 1, &[]);
    assert!(courier.has_to_carry(&first));
    let first = courier.bring_out(first, jobmanagers.clone()).await;
    assert!(files(&first).iter().all(|file| file.digest == Some(digest_of_bytes(&content(1)))));
    assert_eq!(store.asked(), (1, 0, 0));
    courier.bring_out(take(&courier, 2, &[1]), jobmanagers.clone()).await;
    assert_eq!(store.asked(), (1, 1, 0));

    let next = Courier::new(directory.path().to_owned());
    assert!(next.has_to_carry(&report(2, &[1])), "the directory tells the next process");
    let again = next.bring_out(report(2, &[1]), jobmanagers.clone()).await;
    assert_eq!((store.asked(), files(&again).len()), ((0, 2, 0), 4));
    lock(&store.0).files.clear();
    next.bring_out(report(2, &[1]), jobmanagers).await;
    assert_eq!(store.asked(), (2, 2, 0), "what the store has lost is sent again");
}

#[tokio::test]
async fn a_member_that_dies_during_a_transfer_fails_no_checkpoint() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let (courier, jobmanagers) = (Courier::new(directory.path().to_owned()), vec![store.serve().await]);
    lock(&store.0).loses_member = true;
    courier.bring_out(take(&courier, 3, &[]), jobmanagers).await.result.unwrap();
    assert_eq!(store.asked(), (1, 0, 0));
}

#[tokio::test]
async fn a_checkpoint_without_room_says_who_has_none_and_one_whose_base_is_gone_begins_anew() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let (courier, jobmanagers) = (Courier::new(directory.path().to_owned()), vec![store.serve().await]);
    lock(&store.0).is_full = true;
    let refused = courier.bring_out(take(&courier, 3, &[]), jobmanagers.clone()).await.result.unwrap_err();
    let expected =
        "checkpoint 3 has only 1 of 2 required copies: jm-2 has 800 mb free on its disk and must keep 1 gb free";
    assert_eq!(refused, Declined::Failed(expected.to_owned()));
    let gone = courier.bring_out(report(4, &[]), jobmanagers).await.result.unwrap_err();
    assert!(matches!(gone, Declined::Retry(RetryCause::FileDeleted(_))), "{gone}");
}

#[tokio::test]
async fn tasks_start_from_files_that_are_here_or_are_fetched_and_checked() {
    let (here, there, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), Store::default());
    let jobmanagers = vec![store.serve().await];
    let courier = Courier::new(here.path().to_owned());
    courier.bring_out(take(&courier, 1, &[]), jobmanagers.clone()).await;
    let report = courier.bring_out(take(&courier, 2, &[1]), jobmanagers.clone()).await;
    store.asked();
    let deploy = deployment(&report);
    assert!(Courier::has_to_fetch(&deploy));
    let bring_in = async |courier: &Courier| {
        let deploy = courier.bring_in(JOB, CLUSTER, deploy.clone(), true, jobmanagers.clone()).await.unwrap();
        assert!(!Courier::has_to_fetch(&deploy));
        let restore = deploy.tasks[0].restore.as_ref().unwrap();
        for ((path, _), checkpoint) in restore.operators[0].keyed.iter().zip([1, 2, 1, 2]) {
            assert_eq!(fs::read(path.as_str()).unwrap(), content(checkpoint), "{path}");
        }
    };
    bring_in(&courier).await;
    assert_eq!(store.asked().2, 0, "its own files");
    fs::write(courier.path(JOB, CheckpointId(2), &file(1)), vec![b'x'; content(1).len()]).unwrap();
    bring_in(&courier).await;
    assert_eq!(store.asked().2, 1, "a damaged one comes from the store");
    bring_in(&Courier::new(there.path().to_owned())).await;
    assert_eq!(store.asked().2, 2, "another machine has none");
}

#[tokio::test]
async fn the_next_version_of_a_job_downloads_nothing_that_was_offered() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::default();
    let jobmanagers = vec![store.serve().await];
    let courier = Courier::new(directory.path().to_owned());
    courier.bring_out(take(&courier, 1, &[]), jobmanagers.clone()).await;
    let report = courier.bring_out(take(&courier, 2, &[1]), jobmanagers.clone()).await;
    let successor = JobId::from_bytes([8; 16]);
    courier.offer_files(JOB, successor);
    courier.forget(JOB);
    for (job, downloads) in [(successor, 0), (JobId::from_bytes([9; 16]), 2)] {
        courier.bring_in(job, CLUSTER, deployment(&report), true, jobmanagers.clone()).await.unwrap();
        assert_eq!(store.asked().2, downloads);
        assert_eq!(fs::read(courier.path(job, CheckpointId(2), &file(1))).unwrap(), content(1));
    }
}

#[tokio::test]
async fn a_run_is_local_where_it_was_written_until_its_restore_fails() {
    let (here, there, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), Store::default());
    let (jobmanagers, courier) = (vec![store.serve().await], Courier::new(here.path().to_owned()));
    let (mut report, run) = (take(&courier, 2, &[]), StateFile { name: "a-run7-2.state".to_owned(), ..file(2) });
    let path = |courier: &Courier, file| courier.path(JOB, CheckpointId(2), file);
    fs::rename(path(&courier, &file(2)), path(&courier, &run)).unwrap();
    report.result.as_mut().unwrap().operators.iter_mut().for_each(|operator| operator.keyed = vec![run.clone()]);
    let report = courier.bring_out(report, jobmanagers.clone()).await;
    let other = Courier::new(there.path().to_owned());
    // (courier, whether the executor uses the relay, whether the run is left to it, files that are read)
    for (row, (courier, uses_relay, is_left, gets)) in
        [(&courier, true, false, 0), (&courier, true, true, 0), (&other, true, true, 0), (&other, false, false, 1)]
            .into_iter()
            .enumerate()
    {
        let deploy = courier.bring_in(JOB, CLUSTER, deployment(&report), uses_relay, jobmanagers.clone()).await;
        let restore = deploy.unwrap().tasks.remove(0).restore.unwrap();
        let homes = restore.operators[0].keyed.iter().map(|(location, _)| location.is_cluster());
        assert_eq!((homes.collect::<Vec<_>>(), store.asked().2), (vec![is_left; 2], gets), "row {row}");
        courier.forget_unverified_runs(JOB);
    }

    let socket = there.path().join("relay");
    // The first JobManager has lost its files.
    let empty = Store::default();
    let (_keepers, keepers) = tokio::sync::watch::channel(vec![empty.serve().await, jobmanagers[0].clone()]);
    perennial_base::spawn(Relay::bind(socket.clone()).unwrap().serve(other, keepers, CancellationToken::new()));
    let ask = move |digest| perennial_rpc::executor::relay::ask(&socket, digest, 3..11, Duration::from_secs(60));
    let answers = spawn_blocking(move || [digest_of_bytes(&content(2)), digest_of_bytes(b"")].map(ask));
    let [given, refused] = answers.await.unwrap();
    assert_eq!(given.unwrap(), content(2)[3..11]);
    assert_eq!(lock(&empty.0).forwarded, 1, "only the read of the file that nobody has is forwarded");
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("is not in the cluster's store") && refused.ends_with(MISSING_STATE_HINT), "{refused}");
}

#[test]
fn files_ride_in_a_report_as_far_as_its_key_groups_give_room() {
    // (last key group, operators, bytes of the files, those that ride)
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
        assert_eq!(Vec::from_iter(small(&named)), expected, "{bytes:?}");
    }
}

#[tokio::test]
async fn a_small_file_reaches_another_machine_without_the_store() {
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let courier = Courier::new(here.path().to_owned());
    let mut report = take(&courier, 2, &[]);
    fs::write(courier.path(JOB, CheckpointId(2), &file(2)), b"\x00small\xff").unwrap();
    let operators = &mut report.result.as_mut().unwrap().operators;
    operators
        .iter_mut()
        .flat_map(|operator| &mut operator.keyed)
        .for_each(|file| (file.bytes, file.crc) = (7, crc32fast::hash(b"\x00small\xff")));
    let report = courier.bring_out(report, Vec::new()).await;
    let logged = serde_json::to_string(&files(&report)).unwrap();
    assert!(logged.contains(r#""inline":"00736d616c6cff""#) && !logged.contains("digest"), "{logged}");
    assert_eq!(serde_json::from_str::<Vec<StateFile>>(&logged).unwrap(), files(&report));

    let courier = Courier::new(there.path().to_owned());
    let deploy = courier.bring_in(JOB, CLUSTER, deployment(&report), true, Vec::new()).await.unwrap();
    for (path, file) in &deploy.tasks[0].restore.as_ref().unwrap().operators[0].keyed {
        assert_eq!((fs::read(path.as_str()).unwrap(), &file.inline), (b"\x00small\xff".to_vec(), &None));
    }
}

#[tokio::test]
async fn it_is_known_what_is_left_of_a_checkpoint_that_takes_too_long() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let (courier, jobmanagers) = (Courier::new(directory.path().to_owned()), vec![store.serve().await]);
    courier.bring_out(take(&courier, 1, &[]), jobmanagers.clone()).await;
    lock(&store.0).is_slow = true;
    let left = async {
        while courier.unsent(JOB, CheckpointId(2)) == 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        [1, 2].map(|checkpoint| courier.unsent(JOB, CheckpointId(checkpoint)))
    };
    tokio::select! {
        left = left => assert_eq!(left, [0, file(2).bytes], "the file that it builds on is there"),
        report = courier.bring_out(take(&courier, 2, &[1]), jobmanagers) => panic!("{report:?}"),
        () = tokio::time::sleep(Duration::from_secs(60)) => panic!("nothing is left"),
    }
}

#[tokio::test]
async fn what_the_newest_checkpoint_does_not_name_goes() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let (courier, jobmanagers) = (Courier::new(directory.path().to_owned()), vec![store.serve().await]);
    for (checkpoint, below) in [(1, &[][..]), (2, &[1]), (3, &[]), (4, &[3])] {
        courier.bring_out(take(&courier, checkpoint, below), jobmanagers.clone()).await;
    }
    courier.completed(JOB, CheckpointId(3));
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while names_of(&courier) != [file(3).name, file(4).name] {
        assert!(std::time::Instant::now() < deadline, "{:?}", names_of(&courier));
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let other = JobId::from_bytes([8; 16]);
    courier.place(other, CLUSTER, CheckpointId(1)).unwrap();
    courier.forget_all_but(&[other]);
    assert!(names_of(&courier).is_empty() && courier.dir.join(other.to_string()).exists());
}

#[tokio::test]
async fn a_jobmanager_that_did_not_answer_is_asked_last() {
    let (directory, first, second) = (tempfile::tempdir().unwrap(), Store::default(), Store::default());
    let (courier, jobmanagers) =
        (Courier::new(directory.path().to_owned()), vec![first.serve().await, second.serve().await]);
    courier.peers.mark_silent(&jobmanagers[0]);
    courier.bring_out(take(&courier, 1, &[]), jobmanagers).await.result.unwrap();
    assert_eq!((first.asked().0, second.asked().0), (0, 1));
}

#[tokio::test]
async fn a_jobmanager_that_reached_too_few_members_is_asked_last() {
    let directory = tempfile::tempdir().unwrap();
    let courier = Courier::new(directory.path().to_owned());
    let [first, second] = [Store::default(), Store::default()];
    let jobmanagers = vec![first.serve().await, second.serve().await];
    lock(&first.0).loses_member = true;
    for checkpoint in 1..=2 {
        courier.bring_out(take(&courier, checkpoint, &[]), jobmanagers.clone()).await.result.unwrap();
    }
    assert_eq!((first.asked().0, second.asked().0), (0, 2));
}

#[tokio::test]
async fn a_file_that_differs_from_what_its_task_wrote_enters_no_checkpoint() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let (courier, jobmanagers) = (Courier::new(directory.path().to_owned()), vec![store.serve().await]);
    let first = courier.bring_out(take(&courier, 1, &[]), jobmanagers.clone()).await;
    assert_eq!((store.asked().0, courier.take_damage(JOB)), (1, None));
    // Uploaded, and inline.
    for (checkpoint, bytes) in [(2, content(2).len()), (3, 7)] {
        let mut report = take(&courier, checkpoint, &[]);
        let mut written = content(checkpoint)[..bytes].to_vec();
        let operators = &mut report.result.as_mut().unwrap().operators;
        let named = operators.iter_mut().flat_map(|operator| &mut operator.keyed);
        named.for_each(|file| (file.bytes, file.crc) = (bytes as u64, crc32fast::hash(&written)));
        written[5] ^= 1;
        fs::write(courier.path(JOB, CheckpointId(checkpoint), &file(checkpoint)), written).unwrap();
        let declined = courier.bring_out(report, jobmanagers.clone()).await.result.unwrap_err().to_string();
        assert!(declined.ends_with("is damaged: its checksum is wrong"), "{declined}");
        assert_eq!((store.asked().0, courier.take_damage(JOB)), (0, Some(declined)));
    }
    let earlier = &files(&first)[0];
    assert_eq!(courier.job(JOB, |job| job.sent[&earlier.name]), None);
}

#[tokio::test]
async fn a_file_that_the_store_has_lost_is_verified_before_its_second_upload() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let courier = Courier::new(directory.path().to_owned());
    let jobmanagers = vec![store.serve().await];
    courier.bring_out(take(&courier, 1, &[]), jobmanagers.clone()).await;
    lock(&store.0).files.clear();
    fs::write(courier.path(JOB, CheckpointId(1), &file(1)), content(7)).unwrap();
    courier.bring_out(take(&courier, 2, &[1]), jobmanagers).await.result.unwrap_err();
    assert!(courier.take_damage(JOB).is_some());
    assert_eq!(courier.damaged_count(), 1);
}

#[tokio::test]
async fn a_copy_that_is_damaged_after_its_download_is_restored_again() {
    let directory = tempfile::tempdir().unwrap();
    let (courier, jobmanagers) =
        (Courier::new(directory.path().join("checkpoints")), vec![Store::default().serve().await]);
    let failure = "the state of operator `count` cannot be restored: a-0-0-3.state is damaged at byte 8";
    assert!(!courier.can_restore_again(JOB, 0, failure), "the checkpoint is in external storage");
    let report = courier.bring_out(take(&courier, 2, &[]), jobmanagers.clone()).await;
    courier.bring_in(JOB, CLUSTER, deployment(&report), true, jobmanagers).await.unwrap();
    assert!(!courier.can_restore_again(JOB, 1, "division by zero"));
    let retried = [1, 1, 2, 3, 4].map(|attempt| courier.can_restore_again(JOB, attempt, failure));
    assert_eq!(retried, [true, true, true, true, false]);
}

#[tokio::test]
async fn damage_that_a_restore_or_a_task_finds_is_counted() {
    let damages: [fn(&Courier, &Path); 4] = [
        |_, path| fs::remove_file(path).unwrap(),
        |_, path| fs::write(path, b"state").unwrap(),
        |_, path| fs::write(path, content(7)).unwrap(),
        |courier, path| courier.task_failed(JOB, &format!("{} is damaged at byte 8", path.display())),
    ];
    for (row, damage) in damages.into_iter().enumerate() {
        let directory = tempfile::tempdir().unwrap();
        let courier = Courier::new(directory.path().join("checkpoints"));
        let jobmanagers = vec![Store::default().serve().await];
        let report = courier.bring_out(take(&courier, 2, &[]), jobmanagers.clone()).await;
        courier.task_failed(JOB, "s3://bucket/input is damaged");
        damage(&courier, &courier.path(JOB, CheckpointId(2), &file(2)));
        courier.bring_in(JOB, CLUSTER, deployment(&report), true, jobmanagers).await.unwrap();
        assert_eq!(courier.damaged_count(), 1, "row {row}");
    }
}

/// The remembered digest is replaced by one that hashing would contradict.
#[tokio::test]
async fn a_file_is_not_hashed_again_by_an_upload_or_a_restore() {
    let (directory, store) = (tempfile::tempdir().unwrap(), Store::default());
    let (courier, jobmanagers) = (Courier::new(directory.path().to_owned()), vec![store.serve().await]);
    courier.bring_out(take(&courier, 2, &[]), jobmanagers.clone()).await;
    let marker = digest_of_bytes(b"marker");
    lock(&store.0).files.insert(marker, Vec::new());
    courier.job(JOB, |job| {
        assert_eq!(job.digests.insert(file(2).name, marker), Some(digest_of_bytes(&content(2))));
        job.sent.insert(file(2).name, None);
    });
    let report = courier.bring_out(report(2, &[]), jobmanagers).await;
    assert_eq!(files(&report)[0].digest, Some(marker));
    courier.bring_in(JOB, CLUSTER, deployment(&report), true, Vec::new()).await.unwrap();
}
