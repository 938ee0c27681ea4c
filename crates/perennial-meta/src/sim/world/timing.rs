//! Groups whose members are far apart, or whose links or logs are slow.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use bytes::Bytes;
use perennial_rpc::raft::RaftGateway;
use perennial_types::{ArtifactDigest, JobManagerId};

use super::*;
use crate::format::SnapshotHeader;
use crate::sim::member::SNAPSHOT_ENTRIES;
use crate::store::MetaStore;

/// Seeds of a group of three and of one of five.
pub(super) const THREE: u64 = 0;
const FIVE: u64 = 4;

/// Time of a sync on a slow disk: several leases.
const SLOW_SYNC_MS: u64 = 2000;

/// A write that changes nothing.
pub(super) fn no_op() -> Command {
    Command::ForgetJobs { jobs: Vec::new() }
}

impl World {
    /// A group without faults whose members are so far apart, after its first election; clients write if it is loaded.
    pub(super) fn elected(seed: u64, round_trip_ms: u64, loaded: bool) -> (Self, Node) {
        let mut world = Self::new(seed, None);
        world.agenda.retain(|_, plan| matches!(plan, Plan::Start(_)) || (loaded && matches!(plan, Plan::Wish(_))));
        world.net.set_distance(round_trip_ms / 2);
        assert!(world.pass(HEAL_MS, |world| world.leader().is_some()), "no leader: {}", world.standing());
        let leader = world.leader().unwrap();
        (world, leader)
    }

    pub(super) fn store(&self, node: Node) -> MetaStore {
        self.members[node].store().unwrap().clone()
    }

    /// Runs a task in a member's process; its result appears in what is returned.
    pub(super) fn begin<T: Send + 'static>(
        &self,
        node: Node,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Arc<Mutex<Option<T>>> {
        let result = Arc::new(Mutex::new(None));
        let done = result.clone();
        self.members[node].spawn(async move {
            let value = task.await;
            *lock(&done) = Some(value);
        });
        result
    }

    /// Lets time pass until a result is there. The leader has to serve in the same epoch throughout.
    #[track_caller]
    pub(super) fn finish<T>(&mut self, leader: Node, result: &Mutex<Option<T>>) -> T {
        let epoch = self.members[leader].serving();
        self.pass(HEAL_MS, |world| lock(result).is_some() || world.members[leader].serving() != epoch);
        assert_eq!(
            self.members[leader].serving(),
            epoch,
            "seed {}, at {} ms: {}",
            self.seed,
            self.now,
            self.standing()
        );
        lock(result).take().expect("the task has ended")
    }

    #[track_caller]
    pub(super) fn end_without_violations(self) {
        assert_eq!(self.end().violations, Vec::<String>::new());
    }
}

/// Heartbeat responses that took more than 50 ms were discarded before, and an idle leader stopped serving.
#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn distant_members_keep_their_first_leader() {
    for (seed, round_trip_ms, loaded) in [
        (THREE, 80, false),
        (THREE, 150, false),
        (FIVE, 150, false),
        (FIVE, 80, true),
        (THREE, 150, true),
        (FIVE, 230, false),
    ] {
        let (mut world, leader) = World::elected(seed, round_trip_ms, loaded);
        let store = world.store(leader);
        let served = world.begin(leader, async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            // At different distances from the last heartbeat.
            for pause_ms in (0..8).map(|step| 200 + step * 37) {
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                store.write(no_op()).await?;
            }
            store.read_barrier().await
        });
        assert_eq!(world.finish(leader, &served), Ok(()), "at {round_trip_ms} ms");
        assert_eq!(lock(&world.checker).leaderships(), 1, "at {round_trip_ms} ms");
        for node in 0..world.members.len() {
            let next = JobManagerId((node as u64 + 1) % world.members.len() as u64 + 1);
            let measured = world.store(node).round_trip(next).unwrap().as_millis() as u64;
            assert!(
                (round_trip_ms..round_trip_ms + 10).contains(&measured),
                "the measured round trip is {measured} ms, but the simulated one is {round_trip_ms} ms"
            );
        }
        world.end_without_violations();
    }
}

/// openraft's own timers would elect after 450 to 600 ms.
#[test]
fn a_silent_leader_is_replaced_right_after_its_lease() {
    for seed in [THREE, FIVE] {
        let (mut world, leader) = World::elected(seed, 0, false);
        world.pass(500, |_| false);
        world.strike(Fault::Freeze(leader), 2 * HEAL_MS);
        let is_elected = |world: &World| world.members.iter().any(|it| it.node != leader && it.leads().is_some());
        assert!(world.pass(390, is_elected), "seed {seed}: {}", world.standing());
        world.end_without_violations();
    }
}

/// Votes that took more than 150 ms were discarded before.
#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn distant_members_replace_a_leader_however_it_fails() {
    for (seed, round_trip_ms) in [(THREE, 150), (FIVE, 150), (THREE, 230)] {
        for fault in ["crash", "freeze", "receives nothing"] {
            let (mut world, leader) = World::elected(seed, round_trip_ms, false);
            world.pass(500, |_| false);
            match fault {
                "crash" => drop(world.members[leader].crash(&world.net)),
                "freeze" => world.strike(Fault::Freeze(leader), 2 * HEAL_MS),
                _ => (0..world.members.len()).for_each(|other| world.net.cut(other, leader, true)),
            }
            let replaced = |world: &World| world.members.iter().any(|it| it.node != leader && it.serving().is_some());
            assert!(world.pass(HEAL_MS, replaced), "{fault} at {round_trip_ms} ms: {}", world.standing());
            assert_eq!(lock(&world.checker).leaderships(), 2, "{fault} at {round_trip_ms} ms");
            world.end_without_violations();
        }
    }
}

/// The deadline for opening a pipeline included its first append before, so the follower never caught up.
#[test]
fn a_follower_catches_up_over_a_slow_link_and_completes_the_quorum() {
    let (mut world, leader) = World::elected(THREE, 100, false);
    world.pass(500, |_| false);
    let [far, other] = [1, 2].map(|step| (leader + step) % world.members.len());
    world.members[far].crash(&world.net);
    let store = world.store(leader);
    let written = world.begin(leader, async move {
        for _ in 0..3 {
            let (digest, holders) = (ArtifactDigest::from_bytes([1; 32]), Vec::new());
            store.write(Command::AddArtifact { digest, name: "x".repeat(250_000), size: 1, holders }).await?;
        }
        Ok::<_, WriteError>(())
    });
    assert_eq!(world.finish(leader, &written), Ok(()));
    world.net.limit(leader, far, Some(SLOW_LINK));
    world.start(far);
    assert!(world.pass(HEAL_MS, |world| world.members[far].follows().is_some()), "{}", world.standing());
    world.pass(500, |_| false);
    world.members[other].crash(&world.net);
    let store = world.store(leader);
    let written = world.begin(leader, async move { store.write(no_op()).await.map(drop) });
    assert_eq!(world.finish(leader, &written), Ok(()));
    world.end_without_violations();
}

/// The new leader bisects the log of a follower that lacks the last entry. Each step has a large append, and must cost one round trip.
#[test]
fn a_failover_finds_the_end_of_a_lagging_log_with_one_round_trip_for_each_step() {
    const ROUND_TRIP_MS: u64 = 100;
    let (mut world, leader) = World::elected(THREE, ROUND_TRIP_MS, false);
    world.pass(500, |_| false);
    let store = world.store(leader);
    let written = world.begin(leader, async move {
        let (digest, holders) = (ArtifactDigest::from_bytes([1; 32]), Vec::new());
        let command = Command::AddArtifact { digest, name: "x".repeat(1000), size: 1, holders };
        futures_util::future::try_join_all((0..100).map(|_| store.write(command.clone()))).await.map(drop)
    });
    assert_eq!(world.finish(leader, &written), Ok(()));
    let lagging = (leader + 1) % world.members.len();
    world.pass(500, |_| false);
    world.net.cut(leader, lagging, true);
    let store = world.store(leader);
    let written = world.begin(leader, async move { store.write(no_op()).await.map(drop) });
    assert_eq!(world.finish(leader, &written), Ok(()));
    world.members[leader].crash(&world.net);
    world.net.heal();
    assert!(world.pass(HEAL_MS, |world| world.members.iter().any(|it| it.leads().is_some())), "{}", world.standing());
    let (elected, lines) = (world.now, world.trace.len());
    assert!(world.pass(HEAL_MS, |world| world.leader().is_some()), "{}", world.standing());
    let opening = format!("to {lagging} for Appends");
    let pipelines = world.trace[lines..].iter().filter(|line| line.ends_with(&opening)).count() as u64;
    let round_trips = (world.now - elected) / ROUND_TRIP_MS;
    assert!(pipelines >= 4 && round_trips <= pipelines + 1, "{round_trips} round trips for {pipelines} pipelines");
    world.end_without_violations();
}

/// A lookup takes longer than any call may.
#[test]
fn a_member_returns_although_lookups_are_slow_and_when_a_silent_name_server_answers_again() {
    for server in [NameServer::Slow, NameServer::Silent] {
        let (mut world, leader) = World::elected(THREE, 0, false);
        world.pass(500, |_| false);
        let follower = (leader + 1) % world.members.len();
        world.net.set_name_server(server);
        world.members[follower].crash(&world.net);
        world.start(follower);
        let has_returned =
            |world: &World| world.members[follower].store().is_some_and(|it| it.last_contact().is_some());
        assert!(!world.pass(1000, has_returned), "{server:?}");
        assert_eq!(world.pass(1500, has_returned), server == NameServer::Slow, "{}", world.standing());
        world.net.heal();
        assert!(world.pass(HEAL_MS, has_returned), "{server:?}: {}", world.standing());
        assert_eq!(lock(&world.checker).leaderships(), 1, "{server:?}");
        world.end_without_violations();
    }
}

/// A heartbeat acknowledges no entries, so its response must not wait for them.
#[test]
fn a_leader_serves_while_its_followers_wait_for_their_disks() {
    let (mut world, leader) = World::elected(THREE, 0, false);
    world.pass(500, |_| false);
    for follower in world.members.iter().filter(|member| member.node != leader) {
        follower.disk.set_log_sync(Duration::from_millis(SLOW_SYNC_MS));
    }
    let (store, began) = (world.store(leader), world.now);
    let written = world.begin(leader, async move { store.write(no_op()).await.map(drop) });
    assert_eq!(world.finish(leader, &written), Ok(()));
    assert!(world.now - began >= SLOW_SYNC_MS, "the Raft log entry was committed before a follower had synced it");
    world.end_without_violations();
}

/// The response acknowledges the entries of the snapshot, also if the follower skips it.
#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn a_snapshot_that_is_not_needed_is_acknowledged_when_the_log_is_durable() {
    let (mut world, leader) = World::elected(THREE, 0, true);
    let follower = (leader + 1) % world.members.len();
    let (store, disk) = (world.store(leader), world.members[follower].disk.clone());
    // A leader sends only a few appends ahead of a follower's disk, so the disk turns slow just before the snapshot.
    assert!(world.pass(HEAL_MS, |_| store.standing().last_log + 10 >= SNAPSHOT_ENTRIES), "{}", world.standing());
    disk.set_log_sync(Duration::from_millis(SLOW_SYNC_MS));
    // The snapshot has entries that the follower knows to be committed, and has not synced.
    let is_ahead_of_disk = |world: &World| {
        let index = store.standing().snapshot;
        index > disk.synced_index() && world.store(follower).standing().committed >= index
    };
    assert!(world.pass(HEAL_MS, is_ahead_of_disk), "{}", world.standing());
    let snapshot = store.gateway().0.snapshots.current().unwrap().unwrap();
    let index = snapshot.meta.last_log_id.unwrap().index;
    let mut content = vec![0; snapshot.file.metadata().unwrap().len() as usize];
    snapshot.file.read_exact_at(&mut content, 0).unwrap();
    let vote = crate::raft::Vote::new_committed(world.members[leader].serving().unwrap(), store.this().0);
    let header =
        wire::encode(&SnapshotHeader { vote: vote.into(), meta: (&snapshot.meta).into(), bytes: content.len() as u64 });
    let payloads = futures_util::stream::iter([header, content].map(|payload| Ok(Bytes::from(payload))));
    let receiver = world.store(follower);
    let sent = receiver.gateway().install_snapshot(store.inner.identity.toward(receiver.this()), Box::pin(payloads));
    let synced = world.begin(follower, async move { sent.await.map(|_| disk.synced_index()) });
    let synced = world.finish(leader, &synced).unwrap();
    assert!(synced >= index, "Raft log entry {index} was acknowledged, but only entry {synced} is durable");
    drop((store, receiver));
    world.end_without_violations();
}
