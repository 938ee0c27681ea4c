//! The stateful branches of the job.

use std::time::Duration;

use perennial::prelude::*;

use super::{
    COLD_RECORDS, COUNT_EVERY, GROUP, JOIN_DISTANCE, Keys, Line, Operator, SESSION_GAP, SLIDING_WINDOW, WINDOW,
};
use crate::running_sums::number_of;

/// Only the watermark at the end of the input reaches this time.
const END_OF_INPUT: i64 = i64::MAX - 1;

/// A map of a hot key grows to many pages, and then its entries are updated.
const MAP_ENTRIES: u64 = 20_000;

/// List entries for each record of the cold state: 2 MB in all.
const COLD_ENTRIES: u64 = 256;

/// The same for the large state: 24 MB in all.
const LARGE_ENTRIES: u64 = 3000;

pub(super) fn apply(operator: Operator, numbers: &DataStream<u64>, keys: Keys) -> DataStream<Line> {
    let keyed = |numbers: &DataStream<u64>| numbers.key_by(move |number| keys.of(*number));
    let ms = Duration::from_millis;
    let emit = move |key: &u64, context: &WindowContext, sum: u64, out: &mut Collector<'_, Line>| {
        out.collect(operator.line(*key, context.window.start, sum));
        Ok::<_, UserError>(())
    };
    match operator {
        Operator::Value => keyed(numbers).process_with(Accumulate::<u64> { operator, add, sum: |sum| *sum }),
        Operator::List => keyed(numbers).process_with(Accumulate::<ListState<u64>> {
            operator,
            add: ListState::add,
            sum: |list| checksum(list.get()),
        }),
        Operator::Map => keyed(numbers).process_with(Accumulate::<MapState<u64, u64>> {
            operator,
            add: |map, number| add(map.get_or_insert_with(number % MAP_ENTRIES, || 0), number),
            sum: |map| map.values().copied().fold(0, u64::wrapping_add),
        }),
        Operator::ColdState | Operator::LargeState => {
            let append: fn(&mut ListState<u64>, u64) =
                if operator == Operator::LargeState { add_shares::<LARGE_ENTRIES> } else { add_shares::<COLD_ENTRIES> };
            keyed(&numbers.filter(|number| *number < COLD_RECORDS)).process_with(Accumulate::<ListState<u64>> {
                operator,
                add: append,
                sum: |list| list.get().iter().copied().fold(0, u64::wrapping_add),
            })
        }
        Operator::Timers => keyed(numbers).process_with(SumPeriods),
        Operator::Tumbling => keyed(numbers).window(TumblingEventTimeWindows::of(ms(WINDOW))).aggregate_with(Sum, emit),
        Operator::Sliding => {
            keyed(numbers).window(SlidingEventTimeWindows::of(ms(SLIDING_WINDOW), ms(WINDOW))).aggregate_with(Sum, emit)
        }
        Operator::Session => keyed(numbers)
            .window(EventTimeSessionWindows::with_gap(ms(SESSION_GAP)))
            .process(move |key, context, numbers, out| emit(key, context, checksum(numbers), out)),
        Operator::Join => {
            let side = |nth: u64| keyed(&numbers.filter(move |number| number % GROUP == nth));
            let distance = JOIN_DISTANCE as i64;
            side(0).interval_join(&side(1)).between(-distance, distance).process(move |left, right, _, out| {
                out.collect(operator.line(keys.of(*left), *left as i64, *right));
                Ok::<_, UserError>(())
            })
        }
    }
}

fn add(sum: &mut u64, number: u64) {
    *sum = sum.wrapping_add(number_of(number));
}

/// Appends entries that cannot be compressed, and that add up to the record's part of the checksum.
fn add_shares<const ENTRIES: u64>(list: &mut ListState<u64>, number: u64) {
    let mut rest = number_of(number);
    for share in (1..ENTRIES).map(|index| number_of(number * ENTRIES + index)) {
        rest = rest.wrapping_sub(share);
        list.add(share);
    }
    list.add(rest);
}

pub(super) fn checksum(numbers: &[u64]) -> u64 {
    numbers.iter().map(|number| number_of(*number)).fold(0, u64::wrapping_add)
}

/// Keeps all records of a key in state of type `S`. The final sum reads all of it, so it proves cold state too.
#[derive(Clone)]
struct Accumulate<S> {
    operator: Operator,
    add: fn(&mut S, u64),
    sum: fn(&S) -> u64,
}

impl<S: Record + Clone + Default> KeyedProcessFunction<u64, u64, (u64, S), Line> for Accumulate<S> {
    fn process_element(
        &mut self,
        context: &mut KeyContext<'_, u64>,
        number: u64,
        state: &mut KeyState<'_, (u64, S)>,
        out: &mut Collector<'_, Line>,
    ) -> Result<(), UserError> {
        if state.0 == 0 {
            context.register_event_time_timer(END_OF_INPUT);
        }
        state.0 += 1;
        (self.add)(&mut state.1, number);
        if state.0.is_multiple_of(COUNT_EVERY) {
            out.collect(self.operator.line(*context.key(), state.0 as i64, 0));
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        context: &mut KeyContext<'_, u64>,
        state: &mut KeyState<'_, (u64, S)>,
        out: &mut Collector<'_, Line>,
    ) -> Result<(), UserError> {
        out.collect(self.operator.line(*context.key(), state.0 as i64, (self.sum)(&state.1)));
        Ok(())
    }
}

/// A tumbling window made of timers.
#[derive(Clone)]
struct SumPeriods;

impl KeyedProcessFunction<u64, u64, MapState<i64, u64>, Line> for SumPeriods {
    fn process_element(
        &mut self,
        context: &mut KeyContext<'_, u64>,
        number: u64,
        sums: &mut KeyState<'_, MapState<i64, u64>>,
        _: &mut Collector<'_, Line>,
    ) -> Result<(), UserError> {
        let end = ((number / WINDOW + 1) * WINDOW) as i64;
        add(sums.get_or_insert_with(end, || 0), number);
        context.register_event_time_timer(end);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyContext<'_, u64>,
        sums: &mut KeyState<'_, MapState<i64, u64>>,
        out: &mut Collector<'_, Line>,
    ) -> Result<(), UserError> {
        let sum = sums.remove(&timer.timestamp).ok_or("a timer fired for a period that has no records")?;
        out.collect(Operator::Timers.line(*context.key(), timer.timestamp - WINDOW as i64, sum));
        if sums.is_empty() {
            sums.clear();
        }
        Ok(())
    }
}

#[derive(Clone)]
struct Sum;

impl AggregateFunction<u64> for Sum {
    type Accumulator = u64;
    type Output = u64;

    fn create_accumulator(&self) -> u64 {
        0
    }

    fn add(&self, sum: &mut u64, number: u64) {
        add(sum, number);
    }

    fn get_result(&self, sum: &u64) -> u64 {
        *sum
    }

    fn merge(&self, sum: &mut u64, other: &u64) {
        *sum = sum.wrapping_add(*other);
    }
}
