use perennial_test_seeds::seeded;
use perennial_types::config::Origin;
use perennial_types::{AllocationId, LeaderEpoch};
use proptest::prelude::*;

use super::*;
use Event::*;

#[derive(Debug, Clone, Copy)]
enum Event {
    /// A TaskManager and its slots.
    Register(u32, u32),
    Lose(u32),
    /// A job and the slots that it needs beside those that it holds.
    Request(u8, u32),
    End(u8),
    /// Seconds pass.
    Wait(u64),
    Abort,
    /// The provider fails, but may have acted.
    Unknown,
    /// Follows `Lose`.
    HeartbeatTimeout(u32),
    Failover,
}

fn tm(number: u32) -> TaskManagerId {
    TaskManagerId(number.to_string())
}

fn job(number: u8) -> JobId {
    JobId::from_bytes([number; 16])
}

/// With two slots for each TaskManager, a warm-up of 5 s and an idle timeout of 30 s.
fn policy(min: u32, max: u32) -> Result<Policy, LimitsError> {
    let mut config = Configuration::new();
    for (key, value) in [
        (options::TASKMANAGER_SLOTS.key, 2),
        (options::HEARTBEAT_TIMEOUT.key, 5000),
        (options::SLOTS_MIN.key, min),
        (options::SLOTS_MAX.key, max),
    ] {
        config.set(key, &value.to_string(), Origin::Flag(key.to_owned())).unwrap();
    }
    Policy::new(&config)
}

struct World {
    ledger: Ledger,
    provisioner: Provisioner,
    now: Duration,
    target: Target,
}

impl World {
    /// An empty cluster after the warm-up.
    fn new(min: u32, max: u32) -> Self {
        let mut ledger = Ledger::default();
        let provisioner = Provisioner::new(policy(min, max).unwrap(), &mut ledger);
        let mut world = Self { ledger, provisioner, now: Duration::ZERO, target: Target::default() };
        world.step(&[Wait(5)]);
        world
    }

    /// Applies events as the ResourceManager does, then plans.
    fn step(&mut self, events: &[Event]) {
        for event in events {
            match *event {
                Register(number, slots) => self.ledger.register(tm(number), slots),
                Lose(number) => {
                    self.ledger.lose(&tm(number));
                    (0..4).for_each(|holder| self.ledger.release_on(job(holder), &tm(number)));
                }
                Request(number, slots) => self.ledger.request(job(number), slots),
                End(number) => self.ledger.release(job(number)),
                Wait(seconds) => self.now += Duration::from_secs(seconds),
                Abort => self.provisioner.abort(&mut self.ledger, &self.target, false),
                Unknown => self.provisioner.abort(&mut self.ledger, &self.target, true),
                HeartbeatTimeout(number) => self.provisioner.mark_lost(tm(number), self.now),
                Failover => {
                    self.provisioner.released_at.keys().for_each(|name| self.ledger.uncordon(name));
                    self.provisioner = Provisioner::new(self.provisioner.policy, &mut self.ledger);
                    self.now = Duration::ZERO;
                }
            }
            for grant in self.ledger.grant(|| AllocationId::numbered(LeaderEpoch(1), 1)) {
                grant.slots.iter().for_each(|slot| self.provisioner.mark_used(&slot.taskmanager));
            }
        }
        self.target = self.provisioner.plan(&mut self.ledger, self.now);
    }

    /// Each row has events, then the expected count and releases.
    #[track_caller]
    fn check(mut self, rows: &[(&[Event], u32, &[u32])]) -> Self {
        for (row, (events, count, release)) in rows.iter().enumerate() {
            self.step(events);
            let release: Vec<_> = release.iter().copied().map(tm).collect();
            assert_eq!((self.target.count, &self.target.release), (*count, &release), "row {row}: {events:?}");
        }
        self
    }
}

/// Job 1 fills TaskManager 1.
fn running() -> World {
    World::new(0, 100).check(&[(&[Request(1, 2)], 1, &[]), (&[Register(1, 2)], 1, &[])])
}

#[test]
fn the_count_rises_at_once_and_falls_after_the_idle_timeout() {
    running().check(&[
        (&[Request(2, 3)], 3, &[]),
        (&[Register(2, 2)], 3, &[]),
        // Idle, but the waiting job needs it.
        (&[Wait(60)], 3, &[]),
        (&[Register(3, 2), Request(3, 1)], 3, &[]),
        (&[End(1), End(2)], 3, &[]),
        (&[Wait(29)], 3, &[]),
        (&[Wait(1)], 1, &[1, 2]),
        (&[Lose(1), Lose(2), Wait(600)], 1, &[]),
    ]);
}

#[test]
fn rescales_and_restarts_are_demand() {
    running().check(&[
        (&[Request(1, 2)], 2, &[]),
        (&[Register(2, 2)], 2, &[]),
        (&[Lose(1)], 2, &[]),
        (&[Wait(10), Request(1, 2)], 2, &[]),
        (&[Wait(600)], 2, &[]),
    ]);
}

#[test]
fn a_job_between_two_plans_restarts_the_idle_timeout() {
    running().check(&[(&[End(1)], 1, &[]), (&[Wait(29), Request(2, 1), End(2), Wait(1)], 1, &[])]);
}

#[test]
fn the_limits_hold_and_nothing_starts_for_a_job_that_cannot_fit() {
    let world = World::new(1, 5).check(&[
        (&[Register(1, 2)], 1, &[]),
        (&[Request(1, 5), Wait(60)], 1, &[]),
        (&[Request(2, 4)], 2, &[]),
    ]);
    assert_eq!(world.provisioner.over_limit(&world.ledger), BTreeSet::from([job(1)]));
    for (min, max, is_valid) in [(0, 1, false), (0, 2, true), (3, 3, false), (3, 4, true), (u32::MAX, u32::MAX, false)]
    {
        assert_eq!(policy(min, max).is_ok(), is_valid, "{min} to {max}");
    }
}

#[test]
fn a_released_taskmanager_gets_no_job_unless_the_release_fails() {
    let released = || running().check(&[(&[End(1)], 1, &[]), (&[Wait(30)], 0, &[1])]);
    let waiting = released().check(&[(&[Unknown, Request(2, 1)], 1, &[])]);
    assert_eq!(waiting.target.busy, []);
    assert_eq!(waiting.check(&[(&[Wait(30)], 1, &[]), (&[Wait(0)], 1, &[])]).target.busy, [tm(1)]);
    assert_eq!(released().check(&[(&[Abort], 0, &[1]), (&[Abort, Request(2, 1)], 1, &[])]).target.busy, [tm(1)]);
    released().check(&[(&[Lose(1), Register(1, 2)], 0, &[])]);
}

#[test]
fn a_lost_taskmanager_is_replaced_and_then_released_unless_it_returns() {
    let lost = || running().check(&[(&[Lose(1), HeartbeatTimeout(1), Request(1, 2)], 2, &[])]);
    let replaced = lost().check(&[(&[Register(2, 2), Wait(30)], 1, &[1]), (&[Unknown], 1, &[1]), (&[], 1, &[])]);
    assert!(!replaced.ledger.is_cordoned(&tm(1)));
    lost().check(&[(&[Register(1, 2)], 2, &[]), (&[Wait(30)], 1, &[])]);
}

#[test]
fn a_new_leader_only_adds_until_taskmanagers_have_registered() {
    let world = running().check(&[(&[Failover], 1, &[])]);
    assert!(!world.target.may_shrink);
    world.check(&[(&[Register(2, 2), Wait(5)], 2, &[]), (&[Wait(30)], 1, &[2])]);
}

#[test]
fn extra_taskmanagers_do_not_raise_the_count() {
    running().check(&[(&[Register(2, 2), Register(3, 2)], 1, &[]), (&[Wait(30)], 1, &[2, 3])]);
}

#[test]
fn taskmanagers_without_slots_are_replaced_within_a_bound() {
    World::new(0, 100).check(&[
        (&[Request(1, 2), Register(1, 0)], 2, &[]),
        (&[Register(2, 0)], 2, &[]),
        (&[Register(2, 2), Wait(30)], 1, &[1]),
    ]);
}

#[test]
fn taskmanagers_that_never_register_are_overdue_until_the_demand_ends() {
    let world = running().check(&[(&[Request(2, 2)], 2, &[]), (&[Wait(179)], 2, &[])]);
    assert!(!world.target.is_overdue);
    let world = world.check(&[(&[Wait(1)], 2, &[])]);
    assert!(world.target.is_overdue);
    assert!(!world.check(&[(&[End(2)], 2, &[]), (&[Wait(30)], 1, &[])]).target.is_overdue);
}

#[test]
fn taskmanagers_that_do_not_register_are_replaced_once_in_each_timeout() {
    let mut world = World::new(0, 2);
    for (events, replaces) in [
        (&[Request(1, 2)][..], false),
        (&[Wait(180)], true),
        (&[Abort], true),
        (&[Wait(179)], false),
        (&[Wait(1)], true),
        (&[Register(1, 2), Wait(600)], false),
    ] {
        world.step(events);
        assert_eq!(world.target.replaces_unregistered, replaces, "{events:?}");
    }
}

#[test]
fn a_taskmanager_that_outlives_its_release_is_named_until_it_ends_or_is_used() {
    for end in [Lose(1), Request(2, 1)] {
        let mut world = running().check(&[(&[End(1)], 1, &[]), (&[Wait(30)], 0, &[1]), (&[Wait(29)], 0, &[])]);
        assert_eq!(world.target.not_stopped, []);
        world.step(&[Wait(1)]);
        assert_eq!(world.target.not_stopped, [tm(1)]);
        world.step(&[end]);
        assert_eq!(world.target.not_stopped, []);
    }
}

#[test]
fn a_provider_that_keeps_replacing_released_taskmanagers_is_noticed() {
    let mut world = running();
    for round in 1..=3 {
        assert!(!world.target.is_churning, "round {round}");
        world = world.check(&[(&[Lose(2), Register(2, 2)], 1, &[]), (&[Wait(30)], 1, &[2]), (&[Abort], 1, &[2])]);
    }
    assert!(world.target.is_churning);
    assert!(!world.check(&[(&[Lose(2), Wait(300)], 1, &[])]).target.is_churning);
}

/// A provider, with the numbers of its TaskManagers.
#[derive(Default)]
struct Provider(BTreeSet<u32>);

impl Provider {
    fn apply(&mut self, target: &Target) -> Vec<Event> {
        let mut events: Vec<_> =
            self.0.extract_if(.., |number| target.release.contains(&tm(*number))).map(Lose).collect();
        let missing = (target.count as usize).saturating_sub(self.0.len());
        events.extend((0..).filter(|number| self.0.insert(*number)).take(missing).map(|number| Register(number, 2)));
        events
    }

    fn settle(&mut self, world: &mut World) {
        for _ in 0..5 {
            world.step(&[self.apply(&world.target), vec![Wait(30)]].concat());
        }
    }
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => (0u8..4, 0u32..8).prop_map(|(job, slots)| Request(job, slots)),
        3 => (0u8..4).prop_map(End),
        4 => (0u64..40).prop_map(Wait),
        1 => (0u32..6).prop_map(Lose),
        1 => Just(Failover),
    ]
}

proptest! {
    #![proptest_config(seeded(256))]

    /// Each event happens while the provider works on the last target, which it may fail to carry out.
    #[test]
    fn busy_taskmanagers_stay_and_the_cluster_converges(
        min in 0u32..5,
        max in 4u32..14,
        steps in proptest::collection::vec((event(), any::<bool>()), 0..60),
    ) {
        let mut world = World::new(min, max);
        let mut provider = Provider::default();
        for (event, succeeds) in steps {
            if let Request(number, slots) = event {
                world.ledger.request(job(number), slots);
                world.ledger.grant(|| AllocationId::numbered(LeaderEpoch(1), 1));
            }
            prop_assert!(world.ledger.holdings().all(|(_, at)| !world.target.release.contains(&at.taskmanager)));
            let mut events = if succeeds { provider.apply(&world.target) } else { vec![Abort] };
            match event {
                Request(..) => {}
                Lose(number) => {
                    provider.0.remove(&number);
                    events.extend([Lose(number), HeartbeatTimeout(number)]);
                }
                _ => events.push(event),
            }
            world.step(&events);
            let target = &world.target;
            prop_assert!((min..=max).contains(&(target.count * 2)), "{:?}", target);
            prop_assert!(target.count as usize >= target.busy.len());
            prop_assert!(target.may_shrink || target.release.is_empty());
        }
        provider.settle(&mut world);
        let waiting: BTreeSet<JobId> = world.ledger.requests().map(|(job, _)| job).collect();
        prop_assert_eq!(waiting, world.provisioner.over_limit(&world.ledger));
        (0..4).for_each(|number| world.ledger.release(job(number)));
        provider.settle(&mut world);
        prop_assert_eq!(provider.0.len() as u32, min.div_ceil(2));
    }
}
