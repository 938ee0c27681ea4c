//! A member stops when the log's level is above the one that it reads.

use perennial_meta::{COMMANDS_READ, Command};

use crate::harness::Group;

const LATER: u32 = COMMANDS_READ + 1;

#[tokio::test(flavor = "multi_thread")]
async fn a_member_stops_at_the_entry_of_a_later_level() {
    let group = Group::started(1).await;
    group.store(0).write(Command::RequireLevel { level: COMMANDS_READ }).await.unwrap();
    assert_eq!(group.store(0).state().level().unwrap(), COMMANDS_READ);
    assert!(group.store(0).write(Command::RequireLevel { level: LATER }).await.is_err());
    let reason = group.store(0).fatal().await;
    assert!(reason.contains("upgraded to a later release"), "{reason}");
}

/// `Raise` is applied unchecked, so it stands in for a member of the later release.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_member_stops_at_a_snapshot_or_a_state_of_a_later_level() {
    let mut group = Group::new(3).await;
    (group.snapshot_entries, group.log_entries_kept) = (20, 1);
    group.start_all().await;
    let (leader, behind) = (group.leader().await, group.follower().await);
    group.stop(behind).await;
    group.store(leader).write(Command::Raise { level: LATER }).await.unwrap();
    for start in (0..200).step_by(20) {
        group.write_many(start..start + 20).await;
    }
    group.start(behind).await;
    let reason = group.store(behind).fatal().await;
    assert!(reason.contains("upgraded to a later release"), "{reason}");

    group.stop(leader).await;
    let error = group.try_start(leader).await.unwrap_err().to_string();
    assert!(error.contains("upgraded to a later release"), "{error}");
}
