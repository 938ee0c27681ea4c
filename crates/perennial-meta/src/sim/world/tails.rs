//! A follower installs a snapshot that conflicts with the uncommitted tail of its log.
//!
//! Random faults almost never give the order of terms that this needs, so the test plays the leaders. The other members are down.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use bytes::Bytes;
use perennial_rpc::raft::RaftIdentity;

use super::timing::{THREE, no_op};
use super::*;
use crate::format::SnapshotHeader;
use crate::raft::{AppendRequest, Entry, LogId, Payload, Vote, log_id, term_of};
use crate::sim::member::SNAPSHOT_ENTRIES;

/// A follower that has missed the entries of a snapshot.
struct Stage {
    world: World,
    follower: Node,
    /// What calls to the follower say of their sender.
    from: RaftIdentity,
    /// The last entry that the follower has.
    common: LogId,
    /// The snapshot's last entry, which is of a later term than `common`.
    end: LogId,
    snapshot: Vec<Bytes>,
}

impl Stage {
    /// The leader that sends the snapshot is two terms after it.
    fn vote(&self) -> Vote {
        Vote::new_committed(term_of(&self.end) + 2, self.from.from.0)
    }

    fn new() -> Self {
        let (mut world, first) = World::elected(THREE, 0, false);
        world.pass(500, |_| false);
        let follower = (first + 1) % world.members.len();
        let common = world.store(follower).gateway().0.log.last().unwrap().unwrap();
        for node in [follower, first] {
            world.members[node].crash(&world.net);
        }
        world.start(first);
        assert!(world.pass(HEAL_MS, |world| world.leader().is_some()), "{}", world.standing());
        let leader = world.leader().unwrap();
        let store = world.store(leader);
        let written = world.begin(leader, async move {
            futures_util::future::try_join_all((0..SNAPSHOT_ENTRIES).map(|_| store.write(no_op()))).await.map(drop)
        });
        assert_eq!(world.finish(leader, &written), Ok(()));
        let store = world.store(leader);
        assert!(world.pass(HEAL_MS, |_| store.standing().snapshot > 0), "{}", world.standing());
        let file = store.gateway().0.snapshots.current().unwrap().unwrap();
        let mut content = vec![0; file.file.metadata().unwrap().len() as usize];
        file.file.read_exact_at(&mut content, 0).unwrap();
        let from = store.inner.identity.toward(perennial_types::JobManagerId(follower as u64 + 1));
        drop(store);
        let end = file.meta.last_log_id.unwrap();
        let mut stage = Self { world, follower, from, common, end, snapshot: Vec::new() };
        let header =
            SnapshotHeader { vote: stage.vote().into(), meta: (&file.meta).into(), bytes: content.len() as u64 };
        stage.snapshot = vec![wire::encode(&header).into(), content.into()];
        for node in 0..stage.world.members.len() {
            stage.world.members[node].crash(&stage.world.net);
            stage.world.members[node].election_timeout_ms = NEVER_MS;
        }
        stage.restart();
        stage
    }

    /// Restarts the follower. Another member runs until the follower is admitted. The follower is then cut off, so it sees no leader die.
    fn restart(&mut self) {
        let (world, follower) = (&mut self.world, self.follower);
        let witness = (follower + 1) % world.members.len();
        world.members[follower].crash(&world.net);
        world.net.heal();
        world.start(follower);
        world.start(witness);
        let is_admitted = |world: &World| {
            world.members[follower]
                .store()
                .is_some_and(|it| *it.gateway().0.gate.borrow() == crate::service::Gate::Open)
        };
        assert!(world.pass(HEAL_MS, is_admitted), "{}", world.standing());
        assert_eq!(lock(&world.checker).violations(), Vec::<String>::new());
        (0..world.members.len()).for_each(|other| world.net.cut(follower, other, true));
        world.members[witness].crash(&world.net);
    }

    /// Appends entries of the vote's term up to an index, past the checks of the sender's identity.
    fn append(&mut self, vote: Vote, previous: LogId, last_index: u64) {
        let blank = |index| Entry { log_id: log_id(vote.leader_id.term, index), payload: Payload::Blank };
        let entries = (previous.index + 1..=last_index).map(blank).collect();
        let request = AppendRequest { vote, prev_log_id: Some(previous), entries, leader_commit: None };
        let raft = self.world.store(self.follower).inner.raft.clone();
        let answer = self.world.begin(self.follower, async move { raft.append_entries(request).await });
        self.world.pass(HEAL_MS, |_| lock(&answer).is_some());
        let answer = lock(&answer).take();
        assert!(matches!(answer, Some(Ok(Ok(_)))), "{answer:?}: {:?}", lock(&self.world.checker).violations());
    }

    /// Sends the snapshot, and returns as soon as the follower's state has it.
    fn install(&mut self) {
        let store = self.world.store(self.follower);
        // The process that took the snapshot has ended, and the follower may have met its successor.
        let from = RaftIdentity { start: u64::MAX, ..self.from };
        let payloads = futures_util::stream::iter(self.snapshot.clone()).map(Ok);
        self.world.begin(self.follower, store.gateway().install_snapshot(from, Box::pin(payloads)));
        let index = self.end.index;
        assert!(self.world.pass(HEAL_MS, |_| *store.applied().borrow() == index), "{}", self.world.standing());
    }
}

/// Plays a tail that is longer or shorter than the snapshot, and of an earlier or a later term. The follower has to continue the
/// snapshot's log, also after a crash at the moment of the installation.
fn continues_after_the_snapshot(is_longer: bool, is_later: bool) {
    for crashes in [true, false] {
        let mut stage = Stage::new();
        let Stage { follower, common, end, .. } = stage;
        let current = stage.world.store(follower).metrics();
        let current = openraft::async_runtime::watch::WatchReceiver::borrow_watched(&current).vote;
        let vote = if is_later { Vote::new_committed(term_of(&end) + 1, stage.from.from.0) } else { current };
        stage.append(vote, common, if is_longer { end.index + 3 } else { common.index + 3 });
        let disk = stage.world.members[follower].disk.clone();
        disk.set_log_sync(Duration::from_millis(300));
        stage.install();
        if crashes {
            disk.lose_unsynced();
            stage.restart();
        }
        let log = stage.world.store(follower).gateway().0.log.clone();
        stage.world.pass(1000, |_| log.last().is_ok_and(|last| last == Some(end)));
        assert_eq!(log.last().unwrap(), Some(end), "crashes: {crashes}");
        drop(log);
        stage.append(stage.vote(), end, end.index + 1);
        stage.restart();
        stage.world.end_without_violations();
    }
}

#[test]
fn a_longer_tail_of_an_earlier_term_does_not_survive() {
    continues_after_the_snapshot(true, false);
}

#[test]
fn a_longer_tail_of_a_later_term_does_not_survive() {
    continues_after_the_snapshot(true, true);
}

#[test]
fn a_shorter_tail_of_a_later_term_does_not_survive() {
    continues_after_the_snapshot(false, true);
}
