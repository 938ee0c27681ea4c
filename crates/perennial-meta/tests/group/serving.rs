//! Electing, writing, reading, handing over.

use std::time::Duration;

use perennial_meta::{Command, Outcome, RaftRole, WriteError};

use crate::harness::{Group, digest, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_group_of_one_serves_and_keeps_its_state() {
    let mut group = Group::started(1).await;
    let cluster = group.store(0).state().cluster_id().unwrap();
    assert!(cluster.is_some());
    group.write(1).await;
    let epoch = group.store(0).leadership().borrow().epoch;
    group.stop(0).await;
    group.start(0).await;
    group.leader().await;
    assert!(group.store(0).leadership().borrow().epoch > epoch, "each leadership has its own epoch");
    assert_eq!(group.store(0).state().cluster_id().unwrap(), cluster);
    assert_eq!(group.store(0).state().artifact(digest(1)).unwrap().unwrap().size, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn what_the_leader_writes_is_read_everywhere_and_nobody_else_writes() {
    let group = Group::started(3).await;
    let leader = group.leader().await;
    let written = group.write(7).await;
    assert_eq!(written.outcome, Outcome::Done);
    assert_eq!(written.epoch, group.store(leader).leadership().borrow().epoch);
    assert_eq!(group.store(leader).state().applied(), written.index, "applied here when it resolves");
    group.store(leader).read_barrier().await.unwrap();
    for n in group.running() {
        group.await_artifact(n, 7).await;
        let view = group.store(n).leadership().borrow().clone();
        assert_eq!(view.serving.is_some(), n == leader);
        if n != leader {
            let refused = group.store(n).write(Command::ForgetJobs { jobs: vec![] }).await.unwrap_err();
            let WriteError::NotLeader { leader: Some((id, address)) } = refused else { panic!("{refused}") };
            assert_eq!((id.0, address), (leader as u64 + 1, group.config(0).peers[leader].address.clone()));
            assert!(matches!(group.store(n).read_barrier().await, Err(WriteError::NotLeader { .. })));
        }
    }
    let cluster = group.store(leader).state().cluster_id().unwrap();
    for n in group.running() {
        eventually("all know the cluster", async || {
            (group.store(n).state().cluster_id().unwrap() == cluster).then_some(())
        })
        .await;
        assert_eq!(group.store(n).members().len(), 3);
    }
    eventually("the leader knows that nobody lags", async || {
        let members = group.store(leader).members();
        members.iter().all(|member| member.voter && member.lag == Some(0)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn another_member_takes_over_in_milliseconds_when_the_leader_stops() {
    let mut group = Group::started(3).await;
    group.write(1).await;
    let (first, epoch) = {
        let leader = group.leader().await;
        (leader, group.store(leader).leadership().borrow().epoch)
    };
    let stopping = std::time::Instant::now();
    group.stop(first).await;
    let second = group.leader().await;
    println!("handed over after {:?}", stopping.elapsed());
    assert_ne!(first, second);
    let view = group.store(second).leadership().borrow().clone();
    assert!(view.epoch > epoch);
    assert_eq!(group.store(second).state().artifact(digest(1)).unwrap().unwrap().size, 1);
    group.write(2).await;
    group.start(first).await;
    group.await_artifact(first, 2).await;
    let led = group.store(second).state().leaderships().unwrap();
    assert!(led.windows(2).all(|pair| pair[0].epoch < pair[1].epoch));
    assert_eq!(led.last().map(|record| record.epoch), Some(view.epoch));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_found_a_group_and_the_third_joins_later() {
    let mut group = Group::new(3).await;
    group.start(2).await;
    group.start(1).await;
    group.leader().await;
    group.write(1).await;
    group.start(0).await;
    group.await_artifact(0, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_nothing_is_written_and_nobody_serves() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    for n in 0..3 {
        if n != leader {
            group.stop(n).await;
        }
    }
    let store = group.store(leader);
    eventually("the leader notices", async || store.leadership().borrow().serving.is_none().then_some(())).await;
    let write = tokio::time::timeout(Duration::from_secs(60), store.write(Command::ForgetJobs { jobs: vec![] }));
    let refused = write.await.expect("a write has a deadline of its own").unwrap_err();
    assert!(matches!(refused, WriteError::Unavailable(_) | WriteError::NotLeader { .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_read_waits_for_a_peer_that_is_silent_for_longer_than_an_election_timeout() {
    let mut group = Group::started(2).await;
    // On a busy machine, the leader may change before its peer has stopped.
    let leader = eventually("only the leader runs", async || {
        let leader = group.leader().await;
        group.stop(1 - leader).await;
        if group.store(leader).standing().role == RaftRole::Leader {
            return Some(leader);
        }
        group.start(1 - leader).await;
        None
    })
    .await;
    let store = group.store(leader).clone();
    let read = perennial_base::spawn(async move { store.read_barrier().await });
    let patience = 2 * Duration::from_millis(group.election_timeout_ms.1);
    eventually("the peer is silent", async || {
        group.store(leader).last_contact().filter(|silent| *silent > patience).map(|_| ())
    })
    .await;
    // A leader without a quorum pauses its heartbeats so that others can elect. The peer has to remain its follower.
    group.election_timeout_ms = (60_000, 120_000);
    group.start(1 - leader).await;
    read.await.unwrap().unwrap();
}

/// A member deletes files of checkpoints only while it knows how old its state is.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_comes_back_knows_the_age_of_its_state_only_when_it_has_caught_up() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let away = (leader + 1) % 3;
    group.stop(away).await;
    group.write_many(0..50).await;
    let committed = group.store(group.leader().await).state().applied();
    group.start(away).await;
    let store = group.store(away);
    let applied = eventually("it knows", async || store.staleness().map(|_| *store.applied().borrow())).await;
    assert!(applied >= committed, "{applied} of {committed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_is_kept_when_all_members_restart() {
    let mut group = Group::started(3).await;
    group.write_many(0..200).await;
    let cluster = {
        let leader = group.leader().await;
        group.store(leader).state().cluster_id().unwrap()
    };
    group.stop_all().await;
    group.start_all().await;
    let leader = group.leader().await;
    let state = group.store(leader).state();
    assert_eq!(state.cluster_id().unwrap(), cluster);
    for number in 0..200 {
        assert!(state.artifact(digest(number)).unwrap().is_some(), "artifact {number}");
    }
}
