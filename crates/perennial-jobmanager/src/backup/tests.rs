use std::fs;
use std::io;
use std::num::NonZeroU32;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use perennial_storage::Storage;
use perennial_types::{ClusterId, Configuration, RequestId};
use tempfile::TempDir;

use super::create::{SCRUB_CYCLE, write};
use super::lock::with_lock;
use super::manifest::FileKind;
use super::source::{Plan, PlannedFile};
use super::transfer::{Chunks, blob_of};
use super::*;

fn repository() -> (TempDir, Repository) {
    let dir = tempfile::tempdir().unwrap();
    let repository = Repository::open(&Configuration::new(), dir.path().to_str().unwrap()).unwrap();
    (dir, repository)
}

/// A file for each word, with the word as its content.
fn plan(words: &str) -> Plan {
    let file =
        |word: &str| PlannedFile { kind: FileKind::State, blob: blob_of(word.as_bytes()), what: word.to_owned() };
    let files = words.split(' ').map(file).collect();
    Plan {
        cluster: ClusterId::from_bytes([1; 16]),
        created_ms: 0,
        jobs: Vec::new(),
        files,
        missing: [].into(),
        on_damage: OnDamage::Fail,
    }
}

fn chunks(content: &str) -> Chunks<'_> {
    Box::new(content.bytes().map(|byte| Ok(vec![byte])))
}

/// With `retained` 0, retains as many as the last backup.
fn back_up(repository: &Repository, plan: &Plan, retained: u32) -> Result<Created, BackupError> {
    write(repository, plan, &|file| Ok(chunks(&file.what)), NonZeroU32::new(retained), &Transfer::default())
}

fn read(repository: &Repository, number: u64) -> Result<String, BackupError> {
    let word = |file| Ok(String::from_utf8(repository.read(file).collect::<Result<Vec<_>, _>>()?.concat()).unwrap());
    let words: Result<Vec<_>, BackupError> = repository.manifest(number)?.files.into_iter().map(word).collect();
    Ok(words?.join(" "))
}

fn path(dir: &TempDir, repository: &Repository, word: &str) -> PathBuf {
    let files = repository.files().unwrap();
    dir.path().join(&files.iter().find(|file| file.digest == blob_of(word.as_bytes()).digest).unwrap().path)
}

#[test]
fn only_new_files_are_copied_and_only_unreferenced_ones_are_pruned() {
    let (dir, repository) = repository();
    assert_eq!(back_up(&repository, &plan("shared a"), 2).unwrap().copied_bytes, 7);
    fs::write(dir.path().join("files/my-notes"), "").unwrap();
    for words in ["shared b", "shared c"] {
        assert_eq!(back_up(&repository, &plan(words), 0).unwrap().copied_bytes, 1);
    }
    assert_eq!(repository.numbers().unwrap(), [2, 3]);
    assert_eq!([2, 3].map(|number| read(&repository, number).unwrap()), ["shared b", "shared c"]);
    assert_eq!(repository.files().unwrap().len(), 3);
    assert!(dir.path().join("files/my-notes").exists());
}

/// Fails every change after the first few, like a process that is killed. Its lock is exempt, to spare the timeout.
struct Crashing(Arc<dyn Storage>, AtomicI32);

impl Crashing {
    fn change(&self, path: &str) -> io::Result<()> {
        let lives = path.starts_with("locks") || self.1.fetch_sub(1, Ordering::Relaxed) > 0;
        if lives { Ok(()) } else { Err(io::Error::other("crashed")) }
    }
}

impl Storage for Crashing {
    fn put(&self, path: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        self.change(path).and_then(|()| self.0.put(path, pieces))
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        self.0.get(path, range)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn delete_all(&self, path: &str) -> io::Result<()> {
        self.change(path).and_then(|()| self.0.delete_all(path))
    }
}

#[test]
fn a_crash_at_any_step_leaves_whole_backups_and_the_next_one_resumes() {
    // Two uploads, the new manifest, the old manifest, the old file.
    for steps in 0..=5 {
        let (_dir, repository) = repository();
        back_up(&repository, &plan("a b"), 1).unwrap();
        let mut crashing = repository.clone();
        crashing.storage = Arc::new(Crashing(Arc::clone(&repository.storage), steps.into()));
        assert_eq!(back_up(&crashing, &plan("b c d"), 1).is_ok(), steps >= 3);
        let left: Vec<_> = repository.numbers().unwrap().into_iter().map(|it| read(&repository, it).unwrap()).collect();
        assert_eq!(left.last().unwrap(), if steps >= 3 { "b c d" } else { "a b" });
        assert_eq!(back_up(&repository, &plan("b c d"), 1).unwrap().copied_bytes, (2 - steps).max(0) as u64);
        assert_eq!(repository.files().unwrap().len(), 3);
    }
}

#[test]
fn a_bad_download_or_leftover_never_enters_a_backup() {
    let (dir, repository) = repository();
    let failed = write(&repository, &plan("one two"), &|_| Ok(chunks("one")), None, &Transfer::default());
    assert!(matches!(failed, Err(BackupError::Download { what, .. }) if what == "two"));
    assert!(repository.numbers().unwrap().is_empty());
    fs::write(path(&dir, &repository, "one"), "eno").unwrap();
    back_up(&repository, &plan("one two"), 1).unwrap();
    assert_eq!(read(&repository, 1).unwrap(), "one two");
}

#[test]
fn damage_is_named_and_the_next_backup_replaces_missing_and_truncated_files() {
    let (dir, repository) = repository();
    for (content, problem) in
        [(None, "is missing"), (Some("on"), "is truncated"), (Some("eno"), "has the wrong checksum")]
    {
        assert_eq!(back_up(&repository, &plan("one"), 1).unwrap().copied_bytes, 3);
        let path = path(&dir, &repository, "one");
        content.map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content)).unwrap();
        let error = read(&repository, repository.numbers().unwrap()[0]).unwrap_err().to_string();
        assert!(error.contains(&format!("{} {problem}", path.display())), "{error}");
    }
}

#[test]
fn a_damaged_manifest_keeps_its_files_until_it_is_pruned() {
    let (_dir, repository) = repository();
    let manifest = back_up(&repository, &plan("a"), 2).unwrap().location;
    fs::write(&manifest, fs::read_to_string(&manifest).unwrap().replace("state", "artifact")).unwrap();
    assert!(matches!(repository.manifest(1), Err(BackupError::Damaged { .. })));
    for files in [2, 1] {
        back_up(&repository, &plan("b"), 2).unwrap();
        assert_eq!(repository.files().unwrap().len(), files);
    }
}

#[test]
fn another_cluster_is_refused_until_the_owner_file_is_deleted() {
    let (dir, repository) = repository();
    back_up(&repository, &plan("a"), 1).unwrap();
    let other = Plan { cluster: ClusterId::from_bytes([2; 16]), ..plan("b") };
    assert!(matches!(back_up(&repository, &other, 1), Err(BackupError::Foreign { .. })));
    assert_eq!(read(&repository, 1).unwrap(), "a");
    fs::remove_file(dir.path().join("backup-owner")).unwrap();
    back_up(&repository, &other, 1).unwrap();
}

#[test]
fn a_stale_lock_is_taken_over_and_a_live_one_is_not() {
    let (_dir, repository) = repository();
    repository.storage.put(&format!("locks/{}.lock", RequestId::random()), &mut std::iter::empty()).unwrap();
    let held = with_lock(&*repository.storage, Duration::from_millis(300), &Transfer::default(), |lock| {
        assert!(matches!(back_up(&repository, &plan("a"), 1), Err(BackupError::Locked)));
        lock.check()
    });
    held.unwrap();
    assert!(repository.storage.list("locks").unwrap().is_empty());
}

#[test]
fn a_writer_that_lost_its_lock_commits_nothing() {
    let (_dir, repository) = repository();
    let download = |_| {
        repository.storage.put(&format!("locks/{}.lock", RequestId::random()), &mut std::iter::empty())?;
        Ok(chunks("a"))
    };
    let plan = plan("a");
    assert!(matches!(write(&repository, &plan, &download, None, &Transfer::default()), Err(BackupError::Locked)));
    assert!(repository.numbers().unwrap().is_empty());
}

#[test]
fn version_1_is_read_and_a_newer_one_is_refused() {
    let id = "01".repeat(16);
    let decode = |version: u32| {
        let json = format!(
            r#"{{"version":{version},"cluster":"{id}","created_ms":5,"retained":3,
                "jobs":[{{"id":"{id}","name":"job","checkpoint":null}}],
                "files":[{{"kind":"metadata","digest":"{id}{id}","bytes":7,"upload":"{id}"}}]}}"#
        );
        Manifest::decode(format!("{}\n{json}", blob_of(json.as_bytes()).digest).as_bytes(), "")
    };
    assert_eq!(decode(1).unwrap().bytes(), 7);
    assert!(matches!(decode(2), Err(BackupError::Newer(_))));
}

#[test]
fn a_lost_file_is_named_and_left_out_and_no_complete_backup_is_pruned() {
    let (_dir, repository) = repository();
    back_up(&repository, &plan("old"), 1).unwrap();
    let plan = Plan { on_damage: OnDamage::Skip, ..plan("lost one") };
    let result = write(&repository, &plan, &|_| Ok(chunks("one")), None, &Transfer::default());
    assert!(matches!(result, Err(BackupError::Incomplete(missing)) if missing == ["lost"]));
    assert_eq!([1, 2].map(|number| read(&repository, number).unwrap()), ["old", "one"]);
    back_up(&repository, &self::plan("new"), 2).unwrap();
    assert_eq!(read(&repository, 1).unwrap(), "old", "an incomplete backup does not count as retained");
}

#[test]
fn incomplete_backups_do_not_pile_up() {
    let (_dir, repository) = repository();
    back_up(&repository, &plan("old"), 2).unwrap();
    let plan = Plan { on_damage: OnDamage::Skip, ..plan("lost one") };
    for _ in 0..5 {
        write(&repository, &plan, &|_| Ok(chunks("one")), None, &Transfer::default()).unwrap_err();
    }
    assert_eq!(repository.numbers().unwrap(), [1, 5, 6]);
    let worse = Plan { missing: ["more".to_owned()].into(), ..plan };
    for _ in 0..3 {
        write(&repository, &worse, &|_| Ok(chunks("one")), None, &Transfer::default()).unwrap_err();
    }
    assert_eq!(repository.numbers().unwrap(), [1, 6, 8, 9], "6 has the last copy of `more`");
}

/// Like objects in an archive storage class, these files have a length but cannot be read.
struct Archived(Arc<dyn Storage>, Vec<String>);

impl Storage for Archived {
    fn put(&self, path: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        self.0.put(path, pieces)
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        if self.1.iter().any(|archived| archived == path) && !range.as_ref().is_some_and(Range::is_empty) {
            return Err(io::Error::other("InvalidObjectState"));
        }
        self.0.get(path, range)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn delete_all(&self, path: &str) -> io::Result<()> {
        self.0.delete_all(path)
    }
}

#[test]
fn the_next_backup_uploads_an_archived_file_again() {
    let (_dir, mut repository) = repository();
    back_up(&repository, &plan("one"), 99).unwrap();
    let archived = repository.files().unwrap().into_iter().map(|file| file.path).collect();
    repository.storage = Arc::new(Archived(Arc::clone(&repository.storage), archived));
    for (number, copied_bytes) in [(2, 3), (3, 0)] {
        assert_eq!(back_up(&repository, &plan("one"), 99).unwrap().copied_bytes, copied_bytes);
        assert_eq!(read(&repository, number).unwrap(), "one");
    }
}

#[test]
fn a_reused_file_with_flipped_bits_is_replaced_within_a_cycle() {
    let (dir, repository) = repository();
    back_up(&repository, &plan("one"), 99).unwrap();
    fs::write(path(&dir, &repository, "one"), "eno").unwrap();
    let copied: u64 = (0..=SCRUB_CYCLE).map(|_| back_up(&repository, &plan("one"), 99).unwrap().copied_bytes).sum();
    assert_eq!(copied, 3);
    assert_eq!(read(&repository, SCRUB_CYCLE + 2).unwrap(), "one");
}

#[test]
fn no_manifest_is_committed_after_one_of_its_files_was_deleted() {
    let (_dir, repository) = repository();
    let plan = plan("a b");
    let result = write(
        &repository,
        &plan,
        &|file| Ok(repository.storage.delete_all("files").map(|()| chunks(&file.what))?),
        None,
        &Transfer::default(),
    );
    assert!(matches!(result, Err(BackupError::Damaged { .. })));
    assert!(repository.numbers().unwrap().is_empty());
}
