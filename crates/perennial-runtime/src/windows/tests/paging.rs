//! Operators whose records are paged, against the same operators without a memory limit.

use std::sync::Arc;

use perennial_state::StateHome;
use perennial_test_seeds::seeds;
use perennial_types::murmur;
use perennial_types::pages::{Page, PageId};

use super::panes::emit;
use super::{Event, Notes, context, event_time, restored};
use crate::operators::{Collector, SideOutputs};
use crate::windows::{
    AllOf, BothSides, CountTrigger, EventTimeTrigger, IntervalJoin, IntervalJoinSetup, JoinContext, PaneOperator,
    Panes, PurgingTrigger, RecordBuffer, RecordPages, Side, Sided, Trigger, WindowContext, WindowOperator, WindowSetup,
    Windows,
};
use crate::{ByOwned, ChainEvent, Output, StateContext, TaskClock, TaskError};

const SEEDS: u64 = 8;
const BATCHES: u32 = 40;
const BATCH_RECORDS: u32 = 100;

type Both = Sided<Event, Event>;

fn page_count(of: &mut StateContext) -> usize {
    let mut count = 0;
    let pages = of.take_store::<PageId, Page>(RecordPages::STATE).unwrap();
    let each = |_: &_, _: &_| {
        count += 1;
        Ok::<_, TaskError>(())
    };
    pages.scan(each).unwrap();
    count
}

/// Two keys have most of the records, and some records are late. The limited operator is restored with changing budgets.
fn compare<T: Clone, U: Ord + Send + 'static>(
    record: fn(Event) -> T,
    build: impl Fn(StateContext, Box<Notes<U>>) -> Box<dyn Output<T>>,
) {
    for seed in seeds(SEEDS) {
        let mut draws = ((seed as u32) << 20..).map(murmur);
        let mut below = |bound: u32| draws.next().unwrap() % bound;
        let disorder = [1, 30, 500, 3000][seed as usize % 4];
        let notes = [Notes::default(), Notes::default()];
        let limited =
            |of, budget| build(StateContext { home: StateHome::alone(budget), ..of }, Box::new(notes[0].clone()));
        let mut operators = [limited(context(), 0), build(context(), Box::new(notes[1].clone()))];
        let mut pages_seen = 0;
        let mut results_seen = 0;
        for batch in 1..=BATCHES {
            let start = batch * BATCH_RECORDS;
            let records = (start..start + BATCH_RECORDS).map(|number| {
                let key = below(2) * below(7) * below(7) + below(2);
                record((key as u8, i64::from(number + below(disorder)) / 4 * 4, number))
            });
            let records: Vec<T> = records.collect();
            let watermark = if batch < BATCHES { i64::from(start / 300 * 300 + 120) } else { i64::MAX };
            for operator in &mut operators {
                operator.push(&mut records.clone()).unwrap();
                operator.control(&mut ChainEvent::Watermark(watermark)).unwrap();
            }
            let [mut actual, mut expected] = notes.each_ref().map(Notes::take);
            actual.sort_unstable();
            expected.sort_unstable();
            assert!(actual == expected, "seed {seed}, batch {batch}");
            results_seen += actual.len();
            if batch % 13 == 0 {
                operators[0] = restored(&mut *operators[0], |mut of| {
                    pages_seen += page_count(&mut of);
                    limited(of, [0, 20_000, u64::MAX][below(3) as usize])
                });
            }
        }
        assert!(pages_seen > 0 && results_seen > 0, "seed {seed}: {pages_seen} pages, {results_seen} results");
        assert_eq!(restored(&mut *operators[0], |mut of| page_count(&mut of)), 0, "seed {seed}: pages have leaked");
    }
}

fn lenient(of: StateContext) -> WindowSetup<Event> {
    WindowSetup { allowed_lateness: 150, ..event_time(of) }
}

fn compare_panes(panes: Panes) {
    compare(std::convert::identity, |of, next| {
        let selector = ByOwned::new(|event: &Event| event.0);
        let functions = (AllOf::default(), emit);
        Box::new(PaneOperator::new(lenient(of), panes, selector, functions, SideOutputs::default(), next).unwrap())
    });
}

fn compare_windows(windows: Windows<Event>, trigger: impl Trigger<Event>) {
    compare(std::convert::identity, |of, next| {
        let selector = ByOwned::new(|event: &Event| event.0);
        // A global window with allowed lateness outlives the input.
        let setup = if matches!(windows, Windows::Global) { event_time(of) } else { lenient(of) };
        let functions = (AllOf::default(), trigger.clone(), emit);
        Box::new(
            WindowOperator::new(setup, windows.clone(), selector, functions, SideOutputs::default(), next).unwrap(),
        )
    });
}

fn sided(event: Event) -> Both {
    Sided { time: event.1, side: if event.2.is_multiple_of(3) { Side::Left(event) } else { Side::Right(event) } }
}

fn key_of_side(record: &Both) -> u8 {
    let (Side::Left(event) | Side::Right(event)) = &record.side;
    event.0
}

#[test]
fn tumbling_windows() {
    compare_panes(Panes::new(1000, 1000, 0));
}

#[test]
fn sliding_windows() {
    compare_panes(Panes::new(1200, 400, 0));
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn sliding_windows_with_a_trigger() {
    compare_windows(Windows::Aligned(Panes::new(1200, 400, 0)), EventTimeTrigger);
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn sessions() {
    compare_windows(Windows::Sessions(Arc::new(|_| 16)), EventTimeTrigger);
}

#[test]
fn purged_global_windows() {
    compare_windows(Windows::Global, PurgingTrigger::of(CountTrigger::of(150)));
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn window_joins() {
    compare(sided, |of, next| {
        type Buffers = (RecordBuffer<Event>, RecordBuffer<Event>);
        let emit = |_: &u8, _: &WindowContext, (left, right): &Buffers, out: &mut Collector<'_, _>| {
            let mut pairs = Vec::new();
            left.cross(right, |left, right| pairs.extend(right.iter().map(|right| (left.2, right.2))))?;
            out.collect(pairs);
            Ok(())
        };
        let timestamps = Some(Arc::new(|record: &Both| record.time) as _);
        let setup = WindowSetup { of, timestamps, clock: TaskClock::standing(0), allowed_lateness: 0, late: None };
        let panes = Panes::new(800, 400, 0);
        Box::new(
            PaneOperator::new(setup, panes, ByOwned::new(key_of_side), (BothSides, emit), SideOutputs::default(), next)
                .unwrap(),
        )
    });
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn interval_joins() {
    for (lower, upper) in [(-40, 200), (900, 912)] {
        compare(sided, |of, next| {
            let pair = |left: &Event, right: &Event, _: &JoinContext, out: &mut Collector<'_, _>| {
                out.collect((left.2, right.2));
                Ok(())
            };
            let setup = IntervalJoinSetup { of, lower, upper, left_late: None, right_late: None };
            Box::new(IntervalJoin::new(setup, ByOwned::new(key_of_side), pair, SideOutputs::default(), next).unwrap())
        });
    }
}
