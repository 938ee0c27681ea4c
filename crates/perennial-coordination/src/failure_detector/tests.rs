use perennial_test_seeds::seeded;
use perennial_types::JobManagerId;
use proptest::prelude::*;

use super::*;

const TIMEOUT_MS: u64 = 5000;
const TICK: Event = Event::Tick { tolerance: Duration::ZERO };

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn tm(name: &str) -> TaskManagerId {
    TaskManagerId(name.to_owned())
}

fn heartbeat(name: &str, stream: u64) -> Event {
    Event::Heartbeat { from: tm(name), stream }
}

fn pulse(name: &str, stream: u64) -> Event {
    Event::Pulse { from: tm(name), stream, executors: None, jobs_with_leases: Vec::new() }
}

/// The first pulse of a stream, from a TaskManager that runs one job with leases.
fn first_pulse(name: &str, stream: u64, job: JobId) -> Event {
    let executors = Some(vec![(job, "host:1".to_owned())]);
    Event::Pulse { from: tm(name), stream, executors, jobs_with_leases: vec![job] }
}

fn closed(stream: u64) -> Event {
    Event::StreamClosed { stream }
}

fn elected(expected: &[&str]) -> Event {
    Event::Elected { expected: expected.iter().copied().map(tm).collect() }
}

fn registered(name: &str, session: u64) -> Event {
    Event::Registered { taskmanager: tm(name), session }
}

fn message(name: &str, session: u64) -> Event {
    Event::Message { from: tm(name), session }
}

fn superseded(name: &str, session: u64) -> Event {
    Event::Superseded { taskmanager: tm(name), session }
}

fn detector() -> FailureDetector {
    FailureDetector::new(ms(TIMEOUT_MS), Some(ms(400)))
}

/// Applies each event at its time in ms, and compares the silences in ms right after it.
fn check(silences: fn(&FailureDetector, Duration) -> Silences, rows: &[(u64, Event, &str)]) {
    let mut detector = detector();
    for (at, event, expected) in rows {
        detector.apply(ms(*at), event.clone());
        let found = silences(&detector, ms(*at));
        let found: Vec<String> = found.iter().map(|(id, silence)| format!("{id}={}", silence.as_millis())).collect();
        assert_eq!(found.join(" "), *expected, "after {event:?} at {at} ms");
    }
}

#[test]
fn a_taskmanager_is_heard_until_its_newest_stream_ends() {
    let rows = [
        (0, heartbeat("a", 1), "a=0"),
        (10, heartbeat("a", 2), "a=0"),
        (20, heartbeat("b", 3), "a=10 b=0"),
        // It has another stream.
        (30, closed(1), "a=20 b=10"),
        // A stream belongs to one TaskManager.
        (40, heartbeat("c", 3), "a=30 c=0"),
        // A pulse is no heartbeat, and a pause counts in full.
        (50, pulse("a", 2), "a=40 c=10"),
        (9000, TICK, "a=8990 c=8960"),
        (9000, closed(2), "c=8960"),
        (9000, closed(3), ""),
    ];
    check(FailureDetector::heartbeat_silences, &rows);
}

#[test]
fn pulses_are_missed_only_while_this_process_runs_on_time() {
    let rows = [
        (0, pulse("a", 1), "a=0"),
        (100, TICK, "a=100"),
        (150, pulse("b", 2), "a=150 b=0"),
        (3000, pulse("c", 3), "a=300 b=150 c=0"),
        (3010, TICK, "a=300 b=150 c=0"),
        (3110, Event::Tick { tolerance: ms(250) }, "a=400 b=250 c=0"),
        (3120, heartbeat("a", 1), "a=410 b=260 c=0"),
        (3120, elected(&[]), "a=410 b=260 c=0"),
        (3210, closed(2), "a=500 c=0"),
        (3210, TICK, "a=500 c=200"),
    ];
    check(FailureDetector::pulse_silences, &rows);
}

#[test]
fn a_leader_misses_the_taskmanagers_that_are_registered_or_expected() {
    let rows = [
        (0, registered("earlier", 1), "earlier=0"),
        (900, heartbeat("a", 1), "earlier=900"),
        (1000, elected(&["a", "b", "c"]), "a=0 b=0 c=0"),
        (2000, heartbeat("a", 1), "a=0 b=1000 c=1000"),
        (2500, registered("b", 1), "a=500 b=0 c=1500"),
        (3000, pulse("b", 2), "a=1000 b=500 c=2000"),
        (6000, TICK, "b=3500"),
        (6100, message("b", 1), "b=0"),
        (6200, superseded("b", 1), ""),
    ];
    check(FailureDetector::leader_silences, &rows);
}

#[test]
fn a_taskmanager_that_has_left_is_not_silent_and_its_executors_are_known() {
    let (mut detector, job) = (detector(), JobId::random());
    for event in [first_pulse("tm", 1, job), pulse("tm", 2), closed(1)] {
        detector.apply(ms(0), event);
    }
    assert_eq!(detector.take_departed(), [], "it has another stream");
    detector.apply(ms(0), closed(2));
    (1..=5).for_each(|tick| detector.apply(ms(100 * tick), TICK));
    assert_eq!(detector.pulse_silences(ms(500)), Silences::new());
    assert_eq!(detector.take_departed(), [(tm("tm"), job, "host:1".to_owned())]);
    assert_eq!(detector.take_departed(), []);
}

#[test]
fn a_new_leader_knows_the_executors_that_departed_within_thirty_seconds() {
    for (ticks, departed) in [(299, 1), (300, 0)] {
        let mut detector = detector();
        detector.apply(ms(0), first_pulse("tm", 1, JobId::random()));
        detector.apply(ms(0), closed(1));
        (1..=ticks).for_each(|tick| detector.apply(ms(100 * tick), TICK));
        detector.apply(ms(100 * ticks), elected(&["tm"]));
        assert_eq!(detector.take_departed().len(), departed);
        assert!(departed == 1 || detector.taskmanagers.is_empty(), "the entry is removed");
    }
}

#[test]
fn only_a_taskmanager_that_has_sent_pulses_is_suspected() {
    for timeout in [Some(ms(400)), None] {
        let (mut detector, job) = (FailureDetector::new(ms(TIMEOUT_MS), timeout), JobId::random());
        for event in [heartbeat("old", 1), registered("old", 1), first_pulse("new", 2, job)] {
            detector.apply(ms(0), event);
        }
        (1..=3).for_each(|tick| detector.apply(ms(100 * tick), TICK));
        assert_eq!(detector.suspicion_candidates(ms(399)), Silences::new());
        assert_eq!(detector.time_to_suspicion(ms(399)) == Some(ms(1)), timeout.is_some());
        assert_eq!(detector.confirm_suspects(ms(400), &[Silences::new()], 3), Silences::new());
        let witness = Silences::from([(tm("old"), ms(400)), (tm("new"), ms(400))]);
        let suspects = Silences::from_iter(timeout.map(|silence| (tm("new"), silence)));
        assert_eq!(detector.confirm_suspects(ms(400), &[witness], 3), suspects);
        assert_eq!(["old", "new"].map(|name| detector.jobs_with_leases(&tm(name))), [vec![], vec![job]]);
    }
}

#[test]
fn the_limit_on_transfers_outlives_a_leadership_and_allows_a_retry() {
    let mut detector = detector();
    let others = [(JobManagerId(2), Silences::from([(tm("a"), ms(0))]))];
    detector.apply(ms(0), elected(&["a"]));
    assert!(!detector.should_poll_for_transfer(ms(2499)));
    assert_eq!(detector.choose_successor(ms(2500), &others), Some(JobManagerId(2)));
    detector.apply(ms(3000), elected(&["a"]));
    assert!(!detector.should_poll_for_transfer(ms(5500)));
    detector.apply(ms(5500), Event::TransferFailed);
    assert!(detector.should_poll_for_transfer(ms(5500)));
}

/// When a TaskManager that has registered at time zero is lost, in ms. The leader checks on time, except during `pause`.
fn lost_at(events: &[(u64, Event)], pause: std::ops::Range<u64>) -> Option<u64> {
    let mut detector = detector();
    detector.apply(ms(0), registered("a", 1));
    (0..60_000).step_by(10).filter(|at| !pause.contains(at)).find(|now| {
        for (_, event) in events.iter().filter(|(at, _)| at == now) {
            detector.apply(ms(*now), event.clone());
        }
        ms(*now) >= detector.next_check() && !detector.take_lost(ms(*now)).is_empty()
    })
}

#[test]
fn a_taskmanager_is_lost_one_timeout_after_the_last_message_of_its_session() {
    let rows = [
        (vec![], 0..0, Some(5000)),
        (vec![(1230, message("a", 1))], 0..0, Some(6230)),
        (vec![(1000, pulse("a", 1)), (2000, closed(1))], 0..0, Some(5000)),
        (vec![(1000, registered("a", 2)), (2000, message("a", 1)), (2000, superseded("a", 1))], 0..0, Some(6000)),
        (vec![(1000, superseded("a", 1))], 0..0, None),
        (vec![(1000, Event::Released { taskmanager: tm("a") })], 0..0, None),
        (vec![(1000, elected(&["a"]))], 0..0, None),
        // The 19 s between two checks count as one.
        (vec![], 1100..20_000, Some(23_000)),
        (vec![(20_010, message("a", 1))], 1100..20_000, Some(25_010)),
    ];
    for (events, pause, expected) in rows {
        assert_eq!(lost_at(&events, pause.clone()), expected, "{events:?}, paused during {pause:?}");
    }
}

proptest! {
    #![proptest_config(seeded(256))]

    /// The model keeps a second clock for pulses, which stops 200 ms after each tick.
    #[test]
    fn no_silence_is_overstated_through_pauses_and_elections(
        steps in proptest::collection::vec((0..8_u8, 0..3_u64, prop_oneof![9 => 0..900_u64, 1 => 0..20_000_u64]), 0..200),
    ) {
        let mut detector = detector();
        let (mut now, mut ticked, mut running_at_tick) = (0, 0, 0);
        let (mut pulses, mut sessions) = (BTreeMap::new(), BTreeMap::new());
        for (kind, number, delay) in steps {
            now += delay;
            let running = running_at_tick + u64::min(now - ticked, 200);
            let name = &number.to_string();
            let event = match kind {
                0 => { pulses.insert(tm(name), running); pulse(name, number) }
                1 => { pulses.remove(&tm(name)); closed(number) }
                2 if number == 0 && delay % 4 == 0 => { sessions.clear(); elected(&[]) }
                2 => { sessions.insert(tm(name), now); registered(name, 1) }
                3 => { sessions.entry(tm(name)).and_modify(|at| *at = now); message(name, 1) }
                4 => heartbeat(name, number),
                _ => { (ticked, running_at_tick) = (now, running); TICK }
            };
            detector.apply(ms(now), event);
            let expected: Silences = pulses.iter().map(|(id, at)| (id.clone(), ms(running - at))).collect();
            prop_assert_eq!(detector.pulse_silences(ms(now)), expected);
            if ms(now) >= detector.next_check() {
                for id in detector.take_lost(ms(now)) {
                    prop_assert!(sessions.remove(&id).is_some_and(|at| now - at >= TIMEOUT_MS), "{id} is lost early");
                }
                prop_assert!(detector.next_check() > ms(now));
            }
            for (id, at) in &sessions {
                prop_assert_eq!(detector.session_silence(ms(now), id), Some(ms(now - at)));
            }
        }
    }
}
