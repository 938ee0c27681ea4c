//! Members that must not take part.

use std::time::Duration;

use bytes::Bytes;
use perennial_meta::OpenError;
use perennial_rpc::raft::{RaftCall, RaftClient, RaftClientConfig, RaftIdentity, RaftRpcError};
use perennial_types::{Incarnation, JobManagerId};

use crate::harness::{Group, copy_dir, eventually};

/// Waits for the reason why a member must end.
async fn fatal(group: &Group, n: usize) -> String {
    let fatal = group.store(n).fatal();
    tokio::time::timeout(Duration::from_secs(60), fatal).await.expect("the member finds out that it must not take part")
}

/// Waits until a member says that it is blocked for this reason. It must not end instead.
async fn blocked(group: &Group, n: usize, expected: &str) {
    let store = group.store(n);
    tokio::select! {
        biased;
        reason = store.fatal() => panic!("{reason}"),
        _ = eventually("the member is blocked", async || store.blocked().filter(|reason| reason.contains(expected))) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_directory_was_emptied_is_refused() {
    let mut group = Group::new(3).await;
    group.rename(&["zone-a", "zone-b", "zone-c"]);
    group.start_all().await;
    group.write(1).await;
    let victim = group.follower().await;
    group.await_artifact(victim, 1).await;
    group.stop(victim).await;
    group.replace_disk(victim);
    group.start(victim).await;
    let reason = fatal(&group, victim).await;
    assert!(reason.contains("registered with a different data directory"), "{reason}");
    assert!(reason.starts_with("zone-") && !reason.contains("jm-"), "members have their configured names: {reason}");
    assert!(reason.contains(&format!("perennial member replace {}", group.name(victim))), "{reason}");
    assert_eq!(group.store(victim).state().applied(), 0, "it took nothing in");
    group.write(2).await;
    let leader = group.leader().await;
    assert_ne!(leader, victim);
    // The same again after a restart: what was refused once is not forgotten.
    group.stop(victim).await;
    group.start(victim).await;
    assert!(fatal(&group, victim).await.contains("registered with a different data directory"));
    // And another leader knows it too.
    group.stop(leader).await;
    group.start(leader).await;
    group.leader().await;
    group.stop(victim).await;
    group.start(victim).await;
    assert!(fatal(&group, victim).await.contains("registered with a different data directory"));
    group.write(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_member_does_not_make_a_quorum_with_one_that_lags() {
    let mut group = Group::started(3).await;
    group.write(1).await;
    let (leader, victim) = (group.leader().await, group.follower().await);
    let lagging = 3 - leader - victim;
    group.await_artifact(lagging, 1).await;
    group.stop(lagging).await;
    group.write(2).await;
    group.await_artifact(victim, 2).await;
    group.stop_all().await;
    group.replace_disk(victim);
    group.start(lagging).await;
    group.start(victim).await;
    blocked(&group, victim, "registered with a different data directory").await;
    assert!(group.store(lagging).leadership().borrow().serving.is_none());
    group.start(leader).await;
    let reason = fatal(&group, victim).await;
    assert!(reason.contains("registered with a different data directory"), "{reason}");
    assert_eq!(group.store(victim).state().applied(), 0, "it took nothing in");
    group.leader().await;
    group.await_artifact(lagging, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_member_with_an_older_copy_of_its_directory_is_refused() {
    let mut group = Group::started(3).await;
    group.write_many(0..50).await;
    let victim = group.follower().await;
    group.await_artifact(victim, 49).await;
    group.stop(victim).await;
    let copy = tempfile::tempdir().unwrap();
    copy_dir(&group.dir(victim), copy.path());
    group.start(victim).await;
    group.write_many(50..150).await;
    let leader = group.leader().await;
    eventually("the leader has the acknowledgement", async || {
        (group.store(leader).members()[victim].lag == Some(0)).then_some(())
    })
    .await;
    group.stop(victim).await;
    group.replace_disk(victim);
    copy_dir(copy.path(), &group.dir(victim));
    group.start(victim).await;
    let reason = fatal(&group, victim).await;
    assert!(reason.contains("an older copy was restored"), "{reason}");
    group.write(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_another_cluster_is_refused() {
    let mut ours = Group::started(3).await;
    let mut theirs = Group::started(3).await;
    let victim = ours.follower().await;
    ours.write(1).await;
    theirs.write(1).await;
    theirs.await_artifact(victim, 1).await;
    ours.stop(victim).await;
    theirs.stop(victim).await;
    ours.replace_disk(victim);
    copy_dir(&theirs.dir(victim), &ours.dir(victim));
    ours.start(victim).await;
    blocked(&ours, victim, "to cluster").await;
    ours.write(2).await;
}

/// The cluster is set up again while one member is off. That member returns with its old directory.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_an_earlier_cluster_ends_no_member_of_the_new_one() {
    let mut group = Group::started(3).await;
    group.write(1).await;
    group.await_artifact(2, 1).await;
    group.stop_all().await;
    for n in [0, 1] {
        group.replace_disk(n);
        group.start(n).await;
    }
    group.write(2).await;
    for n in [0, 1] {
        group.await_artifact(n, 2).await;
    }
    group.start(2).await;
    blocked(&group, 2, "to cluster").await;
    // The old member still answers, and a member greets all others when it starts.
    group.stop(0).await;
    group.start(0).await;
    tokio::select! {
        biased;
        reason = group.store(0).fatal() => panic!("{reason}"),
        reason = group.store(1).fatal() => panic!("{reason}"),
        _ = group.write(3) => {}
    }
}

/// Two members have lost their disks, or the cluster is set up again. Only a person knows which.
#[tokio::test(flavor = "multi_thread")]
async fn empty_members_wait_until_the_member_of_an_earlier_cluster_is_emptied_too() {
    let mut group = Group::started(3).await;
    group.write(1).await;
    group.await_artifact(2, 1).await;
    let earlier = group.store(2).cluster();
    // A member is admitted only by peers whose directories it remembers, so this one meets each of the others alone.
    for away in [0, 1] {
        group.stop_all().await;
        for n in [1 - away, 2] {
            group.start(n).await;
        }
        group.leader().await;
    }
    group.stop(0).await;
    for n in [0, 1] {
        group.replace_disk(n);
        group.start(n).await;
        blocked(&group, n, "registered with a different data directory").await;
    }
    group.stop(2).await;
    // Longer than the pause between two rounds of greetings.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    for n in [0, 1] {
        assert!(group.store(n).blocked().is_some() && group.store(n).cluster().is_none());
    }
    // The empty members restart before the one that has the data, as after a power cut.
    group.stop_all().await;
    for n in [0, 1] {
        group.start(n).await;
    }
    for n in [0, 1] {
        blocked(&group, n, "registered with a different data directory").await;
        assert!(group.store(n).cluster().is_none());
    }
    group.replace_disk(2);
    group.start(2).await;
    group.write(2).await;
    for n in 0..3 {
        group.await_artifact(n, 2).await;
        assert!(group.store(n).blocked().is_none() && group.store(n).cluster() != earlier);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_another_member_or_group_is_not_opened() {
    // Its peer list is another one and its group was never founded: the list says who is in it.
    let mut group = Group::new(2).await;
    group.start(0).await;
    group.stop(0).await;
    let mut other = Group::new(3).await;
    copy_dir(&group.dir(0), &other.dir(0));
    let refused = other.try_start(0).await.unwrap_err();
    assert!(matches!(&refused, OpenError::Foreign { .. }), "{refused}");
    let mut three = Group::started(3).await;
    three.stop(0).await;
    copy_dir(&three.dir(0), &other.dir(1));
    let refused = other.try_start(1).await.unwrap_err();
    assert!(refused.to_string().contains("belongs to jm-1, but the JobManager that is starting is jm-2"), "{refused}");
}

/// Once a group is founded its log says who is in it. A member of a founded group that is given another list stays in its
/// group, and is no member of the one that the list would found.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_a_founded_group_stays_in_it_whatever_the_list_says() {
    let mut group = Group::started(1).await;
    group.write(1).await;
    let cluster = group.store(0).state().cluster_id().unwrap();
    group.stop(0).await;
    let mut other = Group::new(3).await;
    copy_dir(&group.dir(0), &other.dir(0));
    other.start(0).await;
    assert_eq!(other.leader().await, 0, "it is a group of one");
    assert_eq!(other.store(0).state().cluster_id().unwrap(), cluster);
    assert_eq!(other.add(1).await.member.id.0, 2);
    other.start(1).await;
    other.promote(1).await;
    assert_eq!(other.store(1).state().cluster_id().unwrap(), cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_used_by_one_process() {
    let group = Group::started(1).await;
    let refused = perennial_meta::MetaStore::open(group.config(0)).await.err().unwrap();
    assert!(matches!(&refused, OpenError::InUse { .. }), "{refused}");
    group.write(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_refused_by_name_of_what_differs() {
    let group = Group::started(3).await;
    let peer = &group.config(0).peers[0];
    let config = RaftClientConfig {
        peer: peer.id,
        address: peer.address.clone(),
        connect_timeout: Duration::from_secs(60),
        keep_alive: Duration::from_secs(60),
    };
    let client = RaftClient::new(&config).unwrap();
    let identity = RaftIdentity {
        cluster: None,
        group: 1,
        from: JobManagerId(2),
        to: JobManagerId(1),
        incarnation: Incarnation::random(),
        start: 0,
    };
    for call in [RaftCall::Handshake, RaftCall::Vote, RaftCall::PreVote, RaftCall::Append, RaftCall::TransferLeader] {
        let answer = client.call(call, identity, Bytes::from_static(b"\xff\x00garbage"), Duration::from_secs(60)).await;
        let Err(RaftRpcError::Refused(reason)) = answer else { panic!("{call:?}: {answer:?}") };
        assert!(reason.contains("have different lists of members"), "{reason}");
    }
    group.write(1).await;
}
