use std::fs::File;
use std::os::unix::fs::PermissionsExt;

use bytes::Bytes;
use perennial_base::{DiskGate, Sha256};

use super::super::scrub;
use tokio_stream::StreamExt;

use super::*;

fn blob(content: &[u8]) -> Blob {
    Blob { digest: FileDigest::from_bytes(Sha256::digest(content)), bytes: content.len() as u64 }
}

fn stream(content: &[u8]) -> ArtifactBytes {
    let chunks: Vec<_> = content.chunks(1000).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
    Box::pin(tokio_stream::iter(chunks))
}

fn open(dir: &Path, min_free: Option<ByteSize>) -> Arc<BlobStore> {
    Arc::new(BlobStore::open(dir.join("blobs"), "jm-1".to_owned(), min_free, DiskGate::default()).unwrap())
}

async fn put(store: &Arc<BlobStore>, content: &[u8]) -> Blob {
    let file = blob(content);
    store.write(file, Duration::ZERO, stream(content)).await.unwrap();
    file
}

/// `None` if it is not there, and an error if it was damaged.
async fn get(store: &Arc<BlobStore>, file: Blob, range: Option<Range<u64>>) -> Option<io::Result<Vec<u8>>> {
    let mut content = store.read(file.digest, range).await?;
    assert_eq!(content.size, file.bytes);
    let mut read = Vec::new();
    while let Some(chunk) = content.bytes.next().await {
        match chunk {
            Ok(chunk) => read.extend_from_slice(&chunk),
            Err(error) => return Some(Err(error)),
        }
    }
    Some(Ok(read))
}

/// All files below the directory.
fn names(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { names(&path) } else { vec![path] }).collect()
}

#[tokio::test]
async fn a_file_is_read_whole_and_in_ranges_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let content: Vec<u8> = (0..3_000_000u32).map(|at| (at / 7) as u8).collect();
    let file = put(&open(dir.path(), None), &content).await;
    let store = open(dir.path(), None);
    assert_eq!(store.list(), [file]);
    assert_eq!(get(&store, file, None).await.unwrap().unwrap(), content);
    for (range, expected) in [(5..9, &content[5..9]), (2_999_998..u64::MAX, &content[2_999_998..]), (9..9, &[][..])] {
        assert_eq!(get(&store, file, Some(range)).await.unwrap().unwrap(), expected);
    }
    let mut names = names(dir.path());
    names.retain(|path| *path != store.path_in(CHECKSUMS, file.digest));
    let [path] = &names[..] else { panic!("one file") };
    assert!(path.ends_with(format!("blobs/{}/{}", &file.digest.to_string()[..2], file.digest)), "{path:?}");
    assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600, "nobody else reads it");
}

#[tokio::test]
async fn what_is_not_as_announced_leaves_nothing_behind() {
    let (dir, content) = (tempfile::tempdir().unwrap(), vec![7; 500_000]);
    let store = open(dir.path(), None);
    let refused = async |file, bytes| store.write(file, Duration::ZERO, bytes).await.unwrap_err();
    let other = Blob { digest: blob(b"other").digest, ..blob(&content) };
    assert_eq!(refused(other, stream(&content)).await, PutBlobError::DigestMismatch { actual: blob(&content).digest });
    let cut = refused(blob(&content), stream(&content[..499_000])).await;
    assert!(matches!(cut, PutBlobError::DigestMismatch { .. }), "{cut}");
    let long = refused(Blob { bytes: 10, ..blob(&content) }, stream(&content)).await;
    assert!(long.to_string().contains("more than the 10 bytes"), "{long}");
    let broken: ArtifactBytes = Box::pin(tokio_stream::iter([Err(io::ErrorKind::ConnectionReset.into())]));
    assert!(refused(blob(&content), broken).await.to_string().contains("the upload was interrupted"));
    assert_eq!((names(dir.path()), store.list()), (Vec::new(), Vec::new()));
}

#[tokio::test]
async fn damaged_files_are_found_quarantined_and_stored_again() {
    type Damage = fn(&Path);
    let damages: [(&str, Damage); 3] = [
        ("changed", |path| flip(path, 1500)),
        ("cut short", |path| File::options().write(true).open(path).unwrap().set_len(1999).unwrap()),
        ("gone", |path| std::fs::remove_file(path).unwrap()),
    ];
    // Verified by digest, and by block checksums.
    for content in [vec![7; 2000], vec![7; 400_000]] {
        for (what, damage) in damages {
            for finder in ["whole read", "range read", "range read after a restart", "scrub"] {
                let dir = tempfile::tempdir().unwrap();
                let mut store = open(dir.path(), None);
                let file = put(&store, &content).await;
                damage(&store.path(file.digest));
                if finder == "range read after a restart" {
                    store = open(dir.path(), None);
                }
                match finder {
                    "scrub" => scrub::pass(&store, |_| true).await,
                    "whole read" => assert!(store.read(file.digest, None).await.is_none(), "{what}"),
                    _ => assert!(store.read(file.digest, Some(1000..1501)).await.is_none(), "{what}, {finder}"),
                }
                let is_kept = what != "gone";
                let counts = store.counts();
                assert_eq!(counts.quarantined, u64::from(is_kept), "{what}, {finder}");
                assert_eq!(counts.damaged, u64::from(is_kept || !finder.ends_with("restart")), "{what}, {finder}");
                let quarantined = store.path_in(QUARANTINE, file.digest);
                for store in [&store, &open(dir.path(), None)] {
                    assert_eq!((store.claim(&[file], Duration::ZERO), store.list()), (vec![false], Vec::new()));
                    assert_eq!(quarantined.exists(), is_kept, "{what}, {finder}");
                }
                put(&store, &content).await;
                assert_eq!(get(&store, file, None).await.unwrap().unwrap(), content, "{what}, {finder}");
                assert!(!quarantined.exists() && store.counts().quarantined == 0, "{what}, {finder}");
            }
        }
    }
}

fn flip(path: &Path, at: usize) {
    let mut content = std::fs::read(path).unwrap();
    content[at] ^= 1;
    std::fs::write(path, content).unwrap();
}

#[tokio::test]
async fn a_batch_of_ranges_is_read_unless_it_is_too_large_or_touches_a_damaged_block() {
    let dir = tempfile::tempdir().unwrap();
    let (store, content) = (open(dir.path(), None), Vec::from_iter((0..3_000_000u32).map(|at| (at / 7) as u8)));
    let file = put(&store, &content).await;
    let read = async |ranges: &[Range<u64>]| {
        let content = store.read_ranges(file.digest, ranges.to_vec()).await?;
        let bytes = ranges.iter().map(|range| range.end - range.start).sum();
        Some(blob_bytes::collect(content, file.digest, Some(bytes)).await.unwrap())
    };
    let ranges = [5..9, 9..9, 20..65_536, 65_000..400_000, 7..8, 2_999_000..3_000_000];
    let expected = ranges.clone().map(|range| &content[range.start as usize..range.end as usize]).concat();
    assert!(read(&ranges).await == Some(expected));
    assert!(read(&[0..1 << 20, 0..1]).await.is_none());
    flip(&store.path(file.digest), 2_990_000);
    assert!(read(&ranges[..5]).await.is_some());
    assert!(read(&ranges).await.is_none());
    assert_eq!(store.counts().quarantined, 1);
}

#[tokio::test]
async fn a_large_file_is_verified_while_it_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), None);
    let file = put(&store, &vec![7; VERIFY_FIRST_BYTES_MAX as usize + 1]).await;
    flip(&store.path(file.digest), 5);
    get(&store, file, None).await.unwrap().unwrap_err();
    assert_eq!((store.list(), store.counts().quarantined), (Vec::new(), 1));
}

#[tokio::test]
async fn a_read_error_does_not_lose_the_only_copy() {
    let (dir, content) = (tempfile::tempdir().unwrap(), vec![7; 100_000]);
    let mut store = open(dir.path(), None);
    let file = put(&store, &content).await;
    for restarts in [false, true] {
        let replica = store.replica(file.digest).unwrap();
        store.read_failed(replica, &rustix::io::Errno::MFILE.into());
        assert_eq!(store.list(), [file], "this error says nothing about the file");
        store.read_failed(replica, &rustix::io::Errno::IO.into());
        assert_eq!(store.list(), []);
        if restarts {
            store = open(dir.path(), None);
        }
        store.sweep(&Wanted { named: [(file.digest, None)].into(), ..Wanted::default() }, Instant::now());
        scrub::pass(&store, |replica| replica.condition == Condition::Suspect).await;
        assert_eq!(get(&store, file, None).await.unwrap().unwrap(), content);
    }
}

#[tokio::test]
async fn a_disk_that_was_away_is_used_again() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), None);
    let file = put(&store, b"state").await;
    std::fs::rename(dir.path().join("blobs"), dir.path().join("away")).unwrap();
    assert_eq!((store.list(), store.counts().files), (Vec::new(), 0));
    std::fs::rename(dir.path().join("away"), dir.path().join("blobs")).unwrap();
    scrub::pass(&store, |_| true).await;
    assert_eq!(store.list(), [file]);
}

#[tokio::test]
async fn a_late_finding_leaves_the_repaired_replica_alone_and_an_unneeded_one_leaves_nothing() {
    let (dir, content) = (tempfile::tempdir().unwrap(), vec![7; 100_000]);
    let store = open(dir.path(), None);
    let file = put(&store, &content).await;
    let damaged = store.replica(file.digest).unwrap();
    store.quarantine(damaged, Condition::Corrupt, "first reader");
    put(&store, &content).await;
    store.quarantine(damaged, Condition::Corrupt, "second reader");
    assert_eq!(store.list(), [file]);
    store.quarantine(store.replica(file.digest).unwrap(), Condition::Corrupt, "again");
    store.sweep(&Wanted::default(), Instant::now());
    assert_eq!(names(dir.path()), Vec::<PathBuf>::new());
}

/// Released versions have written no checksums, and a loss of power may leave any.
#[tokio::test]
async fn missing_or_wrong_block_checksums_are_computed_again() {
    let (dir, content) = (tempfile::tempdir().unwrap(), vec![7; 400_000]);
    let store = open(dir.path(), None);
    let file = put(&store, &content).await;
    let path = store.path_in(CHECKSUMS, file.digest);
    let saved = std::fs::read(&path).unwrap();
    let damages: [fn(&Path); 3] = [
        |path| std::fs::remove_dir_all(path.parent().unwrap()).unwrap(),
        |path| std::fs::write(path, b"").unwrap(),
        |path| flip(path, 12),
    ];
    for damage in damages {
        damage(&path);
        let store = open(dir.path(), None);
        assert_eq!(get(&store, file, Some(5..9)).await.unwrap().unwrap(), content[5..9]);
        assert_eq!((std::fs::read(&path).unwrap(), store.counts().damaged), (saved.clone(), 0));
    }
}

#[tokio::test]
async fn a_disk_without_room_takes_nothing_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let here = put(&open(dir.path(), None), b"here").await;
    let store = open(dir.path(), Some(ByteSize(1 << 60)));
    let refused = store.write(blob(b"new"), Duration::ZERO, stream(b"new")).await.unwrap_err();
    assert!(
        matches!(&refused, PutBlobError::NoRoom { member, keeps: ByteSize(1_152_921_504_606_846_976), .. } if member == "jm-1")
    );
    assert!(
        refused
            .to_string()
            .ends_with(" free on its disk and must keep 1073741824 gb free (jobmanager.blobs.min-free-space)"),
        "{refused}"
    );
    store.write(here, Duration::ZERO, stream(b"here")).await.unwrap();
    assert_eq!(store.list(), [here]);
}

#[tokio::test]
async fn a_file_goes_when_no_checkpoint_names_it_or_may_come_to_name_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), None);
    let before = Instant::now() - Duration::from_secs(1);
    let file = put(&store, b"state").await;
    let mut wanted = Wanted { oldest: Some(3), newest: 3, ..Wanted::default() };
    let is_there = |wanted: &Wanted, heard| {
        store.sweep(wanted, heard);
        store.list() == [file]
    };
    assert!(is_there(&Wanted::default(), before), "this member may not have heard of its checkpoint");
    assert!(is_there(&wanted, before));
    let later = || Instant::now();
    assert!(is_there(&wanted, later()), "checkpoint 3 is in flight");
    wanted.named.insert(file.digest, None);
    (wanted.oldest, wanted.newest) = (Some(4), 4);
    assert!(is_there(&wanted, later()));
    wanted.named.clear();
    assert!(is_there(&wanted, later()), "a savepoint that is in flight may be made of it");
    (wanted.oldest, wanted.newest) = (Some(5), 5);
    assert!(!is_there(&wanted, later()));
    assert_eq!(names(dir.path()), Vec::<PathBuf>::new());

    put(&store, b"state").await;
    store.claim(&[file], Duration::from_secs(60));
    assert!(is_there(&wanted, later()), "somebody wants it for a time");
    wanted.named.insert(file.digest, None);
    assert!(is_there(&wanted, later()));
    wanted.named.clear();
    (wanted.oldest, wanted.newest) = (Some(6), 6);
    assert!(!is_there(&wanted, later()), "its checkpoint has come and gone");
}

/// While a large checkpoint is in flight the log is quiet, and a member looks at its files only now and then.
#[tokio::test]
async fn a_file_of_a_checkpoint_in_flight_stays_however_late_it_is_looked_at() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), None);
    let file = put(&store, b"state").await;
    for in_flight in [3, 5] {
        store.sweep(&Wanted { oldest: Some(in_flight), newest: in_flight, ..Wanted::default() }, Instant::now());
        assert_eq!(store.claim(&[file], Duration::ZERO), [true], "checkpoint {in_flight}");
    }
}

#[tokio::test]
async fn a_restart_keeps_what_is_claimed_or_may_be_in_flight_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), None);
    let (claimed, _) = (put(&store, b"claimed").await, put(&store, b"other").await);
    store.claim(&[claimed], Duration::from_secs(600));
    let store = open(dir.path(), None);
    store.sweep(&Wanted { oldest: Some(1), newest: 1, ..Wanted::default() }, Instant::now());
    assert_eq!(store.list().len(), 2);
    store.sweep(&Wanted { oldest: Some(2), newest: 2, ..Wanted::default() }, Instant::now());
    assert_eq!(store.list(), [claimed]);
}

#[test]
fn other_users_cannot_read_the_store() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    open(dir.path(), None);
    assert_eq!(dir.path().join("blobs").metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

#[tokio::test]
async fn a_replica_that_was_truncated_between_two_processes_is_counted_when_it_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), None);
    std::fs::write(store.path(put(&store, b"state").await.digest), b"st").unwrap();
    let store = open(dir.path(), None);
    let file = put(&store, b"state").await;
    assert_eq!((store.list(), store.counts().damaged), (vec![file], 1));
}

#[tokio::test]
async fn a_file_that_is_truncated_before_it_is_in_use_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), None);
    let path = store.path(blob(b"state").digest);
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    std::fs::write(&path, b"st").unwrap();
    store.admit(blob(b"state"), Duration::ZERO).unwrap_err();
    assert!(!path.exists());
}

#[tokio::test(start_paused = true)]
async fn an_artifact_outlasts_its_record_by_a_lease() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), None);
    let file = put(&store, b"program").await;
    assert!(!store.mark_artifacts(&[Artifact { file, holders: Vec::new() }]), "the store has no other file");
    let named = Wanted { named: [(file.digest, None)].into(), artifacts: [file.digest].into(), ..Wanted::default() };
    for (wanted, wait, stays) in [(named, 1, true), (Wanted::default(), 1, true), (Wanted::default(), 2, false)] {
        tokio::time::sleep(LEASE / 3 * wait).await;
        store.sweep(&wanted, Instant::now());
        assert_eq!(store.list() == [file], stays);
    }
}
