use std::collections::VecDeque;

use perennial_test_seeds::seeded;
use perennial_types::VertexId;
use proptest::prelude::*;

use super::*;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Times are in ms.
#[derive(Debug, Clone, Copy)]
enum Event {
    Run(u64),
    Pause(u64),
    /// With the time of the request, and the delay.
    Grant(u64, u64),
}

use Event::{Grant, Pause, Run};

/// Each row has an event, whether the sink may write after it, and whether a request is due. The lease is created at 1,000 ms.
fn check(kind: Kind, rows: &[(Event, bool, bool)]) {
    let mut holder = Holder::new(kind, ms(1000));
    for (index, (event, may_write, is_due)) in rows.iter().copied().enumerate() {
        match event {
            Run(time) => (0..time / 100).for_each(|_| holder.observe(holder.now + TICK)),
            Pause(time) => holder.observe(holder.now + ms(time)),
            Grant(sent, delay) => holder.grant(ms(sent), ms(delay)),
        }
        assert_eq!((holder.may_write(), holder.is_due()), (may_write, is_due), "row {index}: {event:?}");
    }
}

#[test]
fn an_exclusive_lease_begins_after_its_delay_and_ends_a_term_after_its_request() {
    let rows = [
        (Grant(999, 0), false, true),
        (Grant(1001, 0), false, true),
        (Grant(1000, 3000), false, true),
        (Grant(1000, 200), false, true),
        (Run(200), true, false),
        (Grant(1200, 3000), true, false),
        (Run(1900), true, true),
        (Run(100), false, true),
        (Pause(6800), false, true),
        (Grant(3200, 0), false, true),
        (Run(60_000), false, true),
        (Grant(70_000, 3000), true, false),
    ];
    check(Kind::Exclusive, &rows);
}

#[test]
fn an_advisory_lease_waits_only_after_a_pause_and_only_once_without_a_quorum() {
    let rows = [
        (Run(9000), true, false),
        (Pause(300), false, true),
        (Grant(10_000, 0), false, true),
        (Grant(10_300, 3000), true, false),
        (Pause(700), false, true),
        (Pause(9000), false, true),
        (Run(2600), false, true),
        (Run(100), true, true),
        (Pause(300), true, true),
        (Grant(23_000, 0), true, false),
        (Pause(300), false, true),
    ];
    check(Kind::Advisory, &rows);
}

fn attempt(number: usize) -> ExecutionAttemptId {
    ExecutionAttemptId { vertex: VertexId::from_bytes([0; 16]), subtask: 0, attempt: number as u32 }
}

/// Every second attempt belongs to a new job, as after an upgrade.
fn executor(number: usize) -> (JobId, Incarnation) {
    (JobId::from_bytes([number as u8 / 2; 16]), Incarnation::from_bytes([number as u8; 16]))
}

#[test]
fn a_successor_waits_only_for_leases_that_were_not_released() {
    let mut grants = Grants::default();
    let only = |number| move |_, id| id == attempt(number);
    assert_eq!(grants.delay(ms(1000), only(0)), ms(2000), "an earlier leader may have granted one");
    grants.renew(ms(10_000), executor(0), &[attempt(0)], only(0));
    assert_eq!(grants.delay(ms(10_000), only(0)), ms(0));
    grants.renew(ms(11_000), executor(0), &[attempt(0)], only(1));
    assert_eq!(grants.delay(ms(11_000), only(1)), ms(2000));
    grants.renew(ms(11_000), executor(0), &[], only(1));
    assert_eq!((grants.delay(ms(11_000), only(1)), grants.jobs().count()), (ms(0), 0));
}

/// An attempt with its messages in flight.
struct Writer {
    holder: Holder,
    requests: VecDeque<Duration>,
    grants: VecDeque<(Duration, Duration)>,
    /// Until when its process is paused, its requests are held, and its grants are held.
    faults: [Duration; 3],
}

/// Attempts that are never cancelled. The last one is current.
#[derive(Default)]
struct World {
    now: Duration,
    elected: Duration,
    grants: Grants,
    writers: Vec<Writer>,
    /// Which attempt wrote last, and when.
    last_write: Option<(usize, Duration)>,
}

impl World {
    fn replace(&mut self) {
        let holder = Holder::new(Kind::Exclusive, self.now);
        self.writers.push(Writer { holder, requests: VecDeque::new(), grants: VecDeque::new(), faults: [self.now; 3] });
    }

    fn tick(&mut self) {
        self.now += TICK;
        let current = self.writers.len() - 1;
        let is_current = |_, id| id == attempt(current);
        for (number, writer) in self.writers.iter_mut().enumerate() {
            let [runs, sends, receives] = writer.faults.map(|until| until <= self.now);
            while sends && let Some(sent) = writer.requests.pop_front() {
                self.grants.renew(self.now - self.elected, executor(number), &[attempt(number)], is_current);
                let delay = self.grants.delay(self.now - self.elected, is_current);
                writer.grants.extend((number == current).then_some((sent, delay)));
            }
            if !runs {
                continue;
            }
            writer.holder.observe(self.now);
            while receives && let Some((sent, delay)) = writer.grants.pop_front() {
                writer.holder.grant(sent, delay);
            }
            writer.requests.extend(writer.holder.is_due().then_some(self.now));
            if writer.holder.may_write()
                && let Some((last, at)) = self.last_write.replace((number, self.now))
            {
                assert!(last == number || (last < number && self.now - at >= ms(1000)), "{number} writes after {last}");
            }
        }
    }
}

proptest! {
    #![proptest_config(seeded(100))]

    #[test]
    fn attempts_write_one_after_the_other_through_pauses_partitions_and_elections(
        steps in proptest::collection::vec((0..5_usize, 0..6000_u64, 0..30), 0..20),
    ) {
        let mut world = World::default();
        world.replace();
        for (fault, lasts, ticks) in steps {
            match fault {
                3 => world.replace(),
                4 => (world.grants, world.elected) = (Grants::default(), world.now),
                _ => world.writers.last_mut().unwrap().faults[fault] = world.now + ms(lasts),
            }
            (0..ticks).for_each(|_| world.tick());
        }
        (0..100).for_each(|_| world.tick());
        prop_assert_eq!(world.last_write, Some((world.writers.len() - 1, world.now)));
    }
}
