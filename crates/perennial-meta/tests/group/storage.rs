//! Damage, snapshots, rebuilding.

use std::path::{Path, PathBuf};

use perennial_meta::{Command, OpenError};
use perennial_types::JobManagerId;

use crate::harness::{Group, copy_dir, digest, eventually};

/// Asserts that a member's state has the artifacts of these numbers.
fn check_artifacts(group: &Group, n: usize, numbers: std::ops::Range<u64>) {
    let state = group.store(n).state();
    for number in numbers {
        assert!(state.artifact(digest(number)).unwrap().is_some(), "artifact {number}");
    }
}

fn snapshots(group: &Group, n: usize) -> Vec<PathBuf> {
    let files = std::fs::read_dir(group.dir(n).join("meta/snapshot")).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|end| end == "snapshot")).collect();
    files.sort();
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_is_gone_or_garbled_is_rebuilt_from_snapshot_and_log() {
    let mut group = Group::new(1).await;
    (group.snapshot_entries, group.log_entries_kept) = (100, 20);
    group.start(0).await;
    group.leader().await;
    for start in (0..450).step_by(50) {
        group.write_many(start..start + 50).await;
    }
    eventually("a snapshot is there", async || (!snapshots(&group, 0).is_empty()).then_some(())).await;
    group.stop(0).await;
    let state = group.dir(0).join("meta/state");
    std::fs::remove_dir_all(&state).unwrap();
    group.start(0).await;
    group.leader().await;
    check_artifacts(&group, 0, 0..450);
    group.stop(0).await;
    for garbled in ["db", "conf"] {
        let path = state.join(garbled);
        let mut bytes = std::fs::read(&path).unwrap();
        let length = bytes.len();
        bytes[length / 4..length / 2].fill(0x5a);
        std::fs::write(&path, &bytes).unwrap();
        group.start(0).await;
        group.leader().await;
        check_artifacts(&group, 0, 0..450);
        group.stop(0).await;
    }
}

/// A group of three, and a member that has missed 600 writes.
async fn group_with_member_away(log_entries_kept: u64) -> (Group, usize) {
    let mut group = Group::new(3).await;
    (group.snapshot_entries, group.log_entries_kept) = (100, log_entries_kept);
    group.start_all().await;
    group.leader().await;
    group.write(0).await;
    let away = group.follower().await;
    group.await_artifact(away, 0).await;
    group.stop(away).await;
    for start in (1..601).step_by(50) {
        group.write_many(start..start + 50).await;
    }
    (group, away)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_away_catches_up_by_snapshot() {
    let (mut group, away) = group_with_member_away(10).await;
    let leader = group.leader().await;
    eventually("the leader has a snapshot", async || (!snapshots(&group, leader).is_empty()).then_some(())).await;
    group.start(away).await;
    group.await_artifact(away, 600).await;
    check_artifacts(&group, away, 0..601);
    assert!(!snapshots(&group, away).is_empty(), "it came by snapshot: the log before it is gone");
    assert_eq!(group.store(away).state().cluster_id().unwrap(), group.store(leader).state().cluster_id().unwrap());
    group.stop(away).await;
    std::fs::remove_dir_all(group.dir(away).join("meta/state")).unwrap();
    group.write(601).await;
    group.start(away).await;
    group.await_artifact(away, 601).await;
    check_artifacts(&group, away, 0..602);
}

/// Far fewer entries than are kept by number fill a disk when each has the metadata of a large checkpoint.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_log_of_large_entries_stays_short() {
    let mut group = Group::started(3).await;
    for size in 0..60 {
        let (name, holders) = ("x".repeat(1 << 20), vec![JobManagerId(1)]);
        let command = Command::AddArtifact { digest: digest(0), name, size, holders };
        eventually("a write succeeds", async || {
            let leader = group.leader().await;
            group.store(leader).write(command.clone()).await.ok()
        })
        .await;
    }
    for member in 0..3 {
        let short = async || (group.store(member).log_bytes().await < 24 << 20).then_some(());
        eventually("its log is short", short).await;
    }
    let follower = group.follower().await;
    group.stop(follower).await;
    group.start(follower).await;
    group.write(1).await;
    group.await_artifact(follower, 1).await;
}

/// A group of three whose logs are purged, and a member that needs a snapshot to catch up.
async fn purged_group_with_member_away() -> (Group, usize) {
    let (group, away) = group_with_member_away(0).await;
    for member in (0..3).filter(|member| *member != away) {
        group.await_artifact(member, 600).await;
        let is_settled = async || Some(group.store(member).standing()).filter(|it| it.snapshot + 100 > it.last_log);
        eventually("no further snapshot is due", is_settled).await;
    }
    (group, away)
}

fn flip_a_bit(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_writes_a_damaged_or_missing_snapshot_again_for_a_member_that_needs_it() {
    for damage in [flip_a_bit, |path: &Path| std::fs::remove_file(path).unwrap()] {
        let (mut group, away) = purged_group_with_member_away().await;
        // Either of the two may lead when the member returns.
        for member in (0..3).filter(|member| *member != away) {
            damage(&snapshots(&group, member).pop().unwrap());
        }
        group.start(away).await;
        group.await_artifact(away, 600).await;
        check_artifacts(&group, away, 0..601);
        group.write(601).await;
        for member in 0..3 {
            group.await_artifact(member, 601).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_damaged_at_the_start_is_written_again() {
    let (mut group, away) = purged_group_with_member_away().await;
    let member = (away + 1) % 3;
    group.stop(member).await;
    flip_a_bit(&snapshots(&group, member).pop().unwrap());
    group.start(member).await;
    group.stop(member).await;
    // Now the new snapshot is all that the member has of the purged entries.
    std::fs::remove_dir_all(group.dir(member).join("meta/state")).unwrap();
    group.start(member).await;
    group.await_artifact(member, 600).await;
    check_artifacts(&group, member, 0..601);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_rebuilt_is_refused_with_the_name_of_the_file() {
    let mut group = Group::new(1).await;
    (group.snapshot_entries, group.log_entries_kept) = (100, 0);
    group.start(0).await;
    group.leader().await;
    // A damaged snapshot is refused only once the log is purged. The purge follows the first of these snapshots, and precedes the last.
    for (written, step) in [(0, 400), (400, 200), (600, 200)] {
        for start in (written..written + step).step_by(50) {
            group.write_many(start..start + 50).await;
        }
        let is_settled = async || Some(group.store(0).standing()).filter(|it| it.snapshot + 100 > it.last_log);
        eventually("no further snapshot is due", is_settled).await;
    }
    group.stop(0).await;
    let meta = group.dir(0).join("meta");

    // The one before it may not have been removed yet.
    let snapshot = snapshots(&group, 0).pop().unwrap();
    let good = std::fs::read(&snapshot).unwrap();
    let mut bad = good.clone();
    bad[good.len() / 2] ^= 1;
    std::fs::write(&snapshot, &bad).unwrap();
    // With the state, the snapshot would be written again.
    std::fs::rename(meta.join("state"), meta.join("state-aside")).unwrap();
    let refused = group.try_start(0).await.unwrap_err();
    assert!(matches!(&refused, OpenError::Damaged { path, .. } if *path == snapshot), "{refused}");
    std::fs::remove_dir_all(meta.join("state")).unwrap();
    std::fs::rename(meta.join("state-aside"), meta.join("state")).unwrap();
    std::fs::write(&snapshot, &good).unwrap();

    let marker = std::fs::read(meta.join("marker")).unwrap();
    std::fs::remove_file(meta.join("marker")).unwrap();
    let refused = group.try_start(0).await.unwrap_err();
    assert!(refused.to_string().contains("marker is damaged: the file is missing"), "{refused}");
    std::fs::write(meta.join("marker"), b"PMRK").unwrap();
    assert!(matches!(group.try_start(0).await, Err(OpenError::Damaged { .. })));
    std::fs::write(meta.join("marker"), &marker).unwrap();

    std::fs::rename(meta.join("log"), meta.join("log.away")).unwrap();
    let refused = group.try_start(0).await.unwrap_err();
    assert!(matches!(&refused, OpenError::Behind { .. }), "{refused}");
    // The refused start may still be preparing a file there.
    std::fs::rename(meta.join("log"), meta.join("log.empty")).unwrap();
    std::fs::rename(meta.join("log.away"), meta.join("log")).unwrap();

    group.start(0).await;
    group.leader().await;
    check_artifacts(&group, 0, 0..800);
}

/// The files of the log that have records, oldest first.
fn log_files(group: &Group, n: usize) -> Vec<PathBuf> {
    let files = std::fs::read_dir(group.dir(n).join("meta/log")).unwrap().map(|file| file.unwrap().path());
    let is_written = |path: &PathBuf| {
        path.extension().is_some_and(|end| end == "wal") && std::fs::read(path).unwrap().iter().any(|byte| *byte != 0)
    };
    let mut files: Vec<PathBuf> = files.filter(is_written).collect();
    files.sort();
    files
}

/// Where the last record of a file ends.
fn records_end(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Cuts off the last record and the first bytes of the one before it.
fn tear(bytes: &mut Vec<u8>) {
    bytes.truncate(records_end(bytes) - 300);
}

/// What happens to the directory of a member that is alone, and what comes of it: it is refused with the instruction what
/// to do, or everything is there.
#[tokio::test(flavor = "multi_thread")]
async fn damage_is_refused_or_mended_without_loss() {
    let mut group = Group::started(1).await;
    group.write_many(0..200).await;
    group.stop(0).await;
    let intact = tempfile::tempdir().unwrap();
    copy_dir(&group.dir(0), intact.path());

    let last_file = |group: &Group| log_files(group, 0).pop().unwrap();
    let edit = |path: PathBuf, change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = std::fs::read(&path).unwrap();
        change(&mut bytes);
        std::fs::write(&path, bytes).unwrap();
    };
    type Damage<'a> = &'a dyn Fn(&Group);
    let state = |group: &Group| group.dir(0).join("meta/state");
    let table: [(&str, Damage<'_>, Option<&str>); 9] = [
        (
            "the log is cut below what was committed",
            &|group| edit(last_file(group), &tear),
            Some("its marker file shows"),
        ),
        (
            "the same without a state",
            &|group| {
                edit(last_file(group), &tear);
                std::fs::remove_dir_all(state(group)).unwrap();
            },
            Some("has lost data"),
        ),
        (
            "a bit of the log is flipped in the middle",
            &|group| {
                edit(last_file(group), &|bytes| {
                    let middle = records_end(bytes) / 2;
                    bytes[middle] ^= 4;
                })
            },
            Some("log is damaged"),
        ),
        (
            "a bit of the log's last record is flipped",
            &|group| {
                edit(last_file(group), &|bytes| {
                    let end = records_end(bytes);
                    bytes[end - 1] ^= 4;
                })
            },
            Some("log is damaged"),
        ),
        (
            "the last sectors of the log are zeros",
            &|group| {
                edit(last_file(group), &|bytes| {
                    let end = records_end(bytes);
                    bytes[(end - 3000) / 512 * 512..end].fill(0);
                })
            },
            Some("its marker file shows"),
        ),
        ("the log is empty", &|group| edit(last_file(group), &|bytes| bytes.clear()), Some("has lost data")),
        (
            "the file ends with its last record",
            &|group| edit(last_file(group), &|bytes| bytes.truncate(records_end(bytes).next_multiple_of(8))),
            None,
        ),
        ("the state is gone", &|group| std::fs::remove_dir_all(state(group)).unwrap(), None),
        (
            "the state is garbled",
            &|group| {
                edit(state(group).join("db"), &|bytes| {
                    bytes.iter_mut().skip(64).step_by(7).for_each(|byte| *byte ^= 0x2a)
                })
            },
            None,
        ),
    ];
    for (what, damage, refused) in table {
        group.replace_disk(0);
        copy_dir(intact.path(), &group.dir(0));
        damage(&group);
        match (group.try_start(0).await, refused) {
            (Ok(()), None) => {
                group.leader().await;
                check_artifacts(&group, 0, 0..200);
                group.write(200).await;
                group.stop(0).await;
            }
            (Err(error), Some(text)) => {
                let error = error.to_string();
                assert!(error.contains(text), "{what}: {error}");
                assert!(error.contains("perennial member replace NAME"), "{what}: {error}");
                let again = eventually("the files are closed", async || match group.try_start(0).await {
                    Err(OpenError::InUse { .. }) => None,
                    again => Some(again.unwrap_err().to_string()),
                })
                .await;
                assert!(again.contains("perennial member replace NAME"), "{what}: not at the second start: {again}");
            }
            (Ok(()), Some(_)) => panic!("{what}: accepted"),
            (Err(error), None) => panic!("{what}: {error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_snapshot_is_not_missed_while_the_log_reaches_back() {
    let mut group = Group::new(1).await;
    group.snapshot_entries = 100;
    group.start(0).await;
    group.leader().await;
    for start in (0..250).step_by(50) {
        group.write_many(start..start + 50).await;
    }
    eventually("a snapshot is there", async || (!snapshots(&group, 0).is_empty()).then_some(())).await;
    group.stop(0).await;
    // The one before it may not have been removed yet.
    let snapshot = snapshots(&group, 0).pop().unwrap();
    let mut bytes = std::fs::read(&snapshot).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&snapshot, &bytes).unwrap();
    std::fs::remove_dir_all(group.dir(0).join("meta/state")).unwrap();
    group.start(0).await;
    group.leader().await;
    check_artifacts(&group, 0, 0..250);
}

/// One member of three finds its log damaged: it does not take part, and the others go on.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_goes_on_without_a_member_whose_log_is_damaged() {
    let mut group = Group::started(3).await;
    group.write_many(0..100).await;
    let victim = group.follower().await;
    group.await_artifact(victim, 99).await;
    group.stop(victim).await;
    let path = log_files(&group, victim).pop().unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = records_end(&bytes) / 2;
    bytes[middle] ^= 0x40;
    std::fs::write(&path, &bytes).unwrap();
    let refused = group.try_start(victim).await.unwrap_err();
    assert!(matches!(&refused, OpenError::Damaged { .. }), "{refused}");
    group.write(100).await;
}

/// What a member has made durable is noted within about a second, not only after many entries or at an orderly end.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_few_entries_are_noted_without_an_orderly_end() {
    let group = Group::started(1).await;
    group.write_many(0..5).await;
    let (applied, marker) = (group.store(0).state().applied(), group.dir(0).join("meta/marker"));
    let copy = tempfile::tempdir().unwrap();
    let refused = eventually("the marker has noted the entries", async || {
        // A copy of the directory as a crash would leave it now, with the log cut to its first record.
        std::fs::remove_dir_all(copy.path()).unwrap();
        copy_dir(&group.dir(0), copy.path());
        assert!(marker.exists());
        let log = copy.path().join("meta/log");
        for file in std::fs::read_dir(&log).unwrap() {
            let path = file.unwrap().path();
            let mut bytes = std::fs::read(&path).unwrap();
            bytes.truncate(records_end(&bytes).saturating_sub(600));
            std::fs::write(&path, bytes).unwrap();
        }
        std::fs::remove_dir_all(copy.path().join("meta/state")).unwrap();
        let config = perennial_meta::MetaConfig { data_dir: copy.path().to_owned(), ..group.config(0) };
        perennial_meta::MetaStore::open(config).await.err()
    })
    .await;
    let expected = format!("and index {applied}");
    assert!(refused.to_string().contains(&expected), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_that_cannot_be_made_is_an_error() {
    let mut group = Group::new(1).await;
    std::fs::write(group.dir(0), b"a file").unwrap();
    let refused = group.try_start(0).await.unwrap_err();
    assert!(matches!(&refused, OpenError::Io { .. }), "{refused}");
}
