//! Makes the event time of a task out of that of its channels. Flink's `StatusWatermarkValve`. Pure: channels are numbers.
//!
//! ```text
//! time of the task = the smallest watermark of the channels that are neither idle nor ended, once it rises
//! ```
//! A channel that comes back from idleness with less than the task has told already is left out until it has caught up. When
//! the last channels become idle the task goes to the largest of their watermarks, since nothing is known to hold it back. The time
//! after the last record, `i64::MAX`, ends its channel, and is told only when no other channel is left.
//!
//! An idle channel is waited for while another channel shows that its [sources](origins) have moved on.

mod origins;

use std::collections::BTreeSet;
use std::ops::Range;

use perennial_exchange::EventTime;

use self::origins::Dependency;

pub use self::origins::WatermarkOrigins;

/// Before any watermark.
const NONE: i64 = i64::MIN;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Active,
    Idle,
    Ended,
}

#[derive(Debug, Clone)]
struct Channel {
    watermark: i64,
    status: Status,
}

/// Knows how far each channel of a task is.
#[derive(Debug, Clone)]
pub(crate) struct Valve {
    channels: Vec<Channel>,
    /// Watermark and number of the channels of each status. Unlike a heap, an ordered set can skip those that are catching up.
    active: BTreeSet<(i64, usize)>,
    idle_channels: BTreeSet<(i64, usize)>,
    dependencies: Vec<Dependency>,
    /// Whether any channel has sent `i64::MAX`.
    has_last_watermark: bool,
    /// What was told last.
    watermark: i64,
    idle: bool,
}

impl Valve {
    /// For a task with so many channels.
    pub(crate) fn new(channels: usize) -> Self {
        let channel = Channel { watermark: NONE, status: Status::Active };
        let active = (0..channels).map(|channel| (NONE, channel)).collect();
        let (channels, idle_channels) = (vec![channel; channels], BTreeSet::new());
        Self {
            channels,
            active,
            idle_channels,
            dependencies: Vec::new(),
            has_last_watermark: false,
            watermark: NONE,
            idle: false,
        }
    }

    /// With the origins and the producing subtasks of each input.
    pub(crate) fn with_origins(self, origins: &[WatermarkOrigins], producers: &[Range<u32>]) -> Self {
        Self { dependencies: origins::dependencies(origins, producers), ..self }
    }

    /// A channel has said how far it is. Returns what the task has to tell: a watermark, idleness, or both, in this order.
    pub(crate) fn time(&mut self, channel: usize, time: EventTime) -> [Option<EventTime>; 2] {
        match time {
            // As the minimum of the active channels, it would make the records of the idle ones late.
            EventTime::Watermark(i64::MAX) => {
                self.update(channel, Status::Ended, NONE);
                self.has_last_watermark = true;
            }
            EventTime::Watermark(watermark) => self.update(channel, Status::Active, watermark),
            EventTime::Idle => self.update(channel, Status::Idle, NONE),
        }
        self.told()
    }

    /// A channel has ended. It holds nothing back any more.
    pub(crate) fn ended(&mut self, channel: usize) -> [Option<EventTime>; 2] {
        self.update(channel, Status::Ended, NONE);
        self.told()
    }

    fn update(&mut self, number: usize, status: Status, watermark: i64) {
        let Some(channel) = self.channels.get_mut(number) else { return };
        match channel.status {
            Status::Active => self.active.remove(&(channel.watermark, number)),
            Status::Idle => self.idle_channels.remove(&(channel.watermark, number)),
            Status::Ended => return,
        };
        *channel = Channel { watermark: watermark.max(channel.watermark), status };
        match status {
            Status::Active => _ = self.active.insert((channel.watermark, number)),
            Status::Idle => _ = self.idle_channels.insert((channel.watermark, number)),
            Status::Ended => {}
        }
    }

    /// The lowest watermark of the idle channels that have yet to receive what their leaders have.
    ///
    /// An idle leader counts only if all channels are idle. It may stay ahead for good, and must not hold back an active input.
    fn lowest_outdated(&self) -> i64 {
        if self.idle_channels.is_empty() {
            return i64::MAX;
        }
        let leading = if self.active.is_empty() { Status::Idle } else { Status::Active };
        let mut lowest = i64::MAX;
        for Dependency { followers, leaders, is_pairwise } in &self.dependencies {
            let [followers, leaders] =
                [followers, leaders].map(|range| self.channels.get(range.clone()).unwrap_or_default());
            let lead = |leader: &Channel| if leader.status == leading { leader.watermark } else { NONE };
            let highest = leaders.iter().map(lead).max();
            for (at, follower) in followers.iter().enumerate().filter(|(_, follower)| follower.status == Status::Idle) {
                let due = if *is_pairwise { leaders.get(at).map(lead) } else { highest };
                if Some(follower.watermark) < due {
                    lowest = lowest.min(follower.watermark);
                }
            }
        }
        lowest
    }

    fn told(&mut self) -> [Option<EventTime>; 2] {
        let told = self.watermark;
        let (idle, target) = if !self.active.is_empty() {
            (false, self.active.range((told, 0)..).next())
        } else {
            // Nobody is left of whom a watermark would come.
            (!self.idle_channels.is_empty(), self.idle_channels.last())
        };
        let last = (self.has_last_watermark && self.active.is_empty()).then_some(i64::MAX);
        let risen = target.map(|(watermark, _)| *watermark).or(last).filter(|target| *target > told);
        let risen = risen.map(|target| target.min(self.lowest_outdated())).filter(|target| *target > told);
        self.watermark = risen.unwrap_or(told);
        let was_idle = std::mem::replace(&mut self.idle, idle);
        // A watermark ends idleness, be it the one that was told before.
        let watermark = risen.or((was_idle && !idle && !self.active.is_empty()).then_some(told));
        [watermark.map(EventTime::Watermark), (idle && (!was_idle || risen.is_some())).then_some(EventTime::Idle)]
    }
}

#[cfg(test)]
mod tests {
    use EventTime::{Idle, Watermark};
    use perennial_test_seeds::seeded;
    use perennial_types::ShipStrategy;
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone, Copy)]
    enum On {
        Mark(usize, i64),
        Idle(usize),
        Ended(usize),
    }

    fn apply(valve: &mut Valve, on: On) -> Vec<EventTime> {
        let told = match on {
            On::Mark(channel, watermark) => valve.time(channel, Watermark(watermark)),
            On::Idle(channel) => valve.time(channel, Idle),
            On::Ended(channel) => valve.ended(channel),
        };
        told.into_iter().flatten().collect()
    }

    /// Applies each event and compares what is told.
    fn check(name: &str, channels: usize, events: &[(On, &[EventTime])]) {
        check_valve(name, Valve::new(channels), events);
    }

    fn check_valve(name: &str, mut valve: Valve, events: &[(On, &[EventTime])]) {
        for (at, (on, expect)) in events.iter().enumerate() {
            assert_eq!(apply(&mut valve, *on), *expect, "{name}, event {at}: {on:?}");
        }
    }

    #[test]
    fn the_slowest_channel_decides() {
        use On::{Ended, Mark};
        check("one", 1, &[(Mark(0, 5), &[Watermark(5)]), (Mark(0, 5), &[]), (Mark(0, 9), &[Watermark(9)])]);
        check(
            "three",
            3,
            &[
                (Mark(0, 10), &[]),
                (Mark(2, 30), &[]),
                (Mark(1, 20), &[Watermark(10)]),
                (Mark(0, 25), &[Watermark(20)]),
                (Mark(0, 7), &[]),
                // What has ended holds nothing back.
                (Ended(1), &[Watermark(25)]),
                (Ended(0), &[Watermark(30)]),
                (Ended(2), &[]),
            ],
        );
        check("one that never said anything", 2, &[(Mark(0, 10), &[]), (Ended(1), &[Watermark(10)])]);
    }

    #[test]
    fn an_idle_channel_is_not_waited_for() {
        use On::{Ended, Mark};
        check(
            "one of two",
            2,
            &[
                (Mark(0, 10), &[]),
                (On::Idle(1), &[Watermark(10)]),
                (Mark(0, 20), &[Watermark(20)]),
                // It is back, but late: left out until it has caught up.
                (Mark(1, 15), &[]),
                (Mark(0, 30), &[Watermark(30)]),
                (Mark(1, 40), &[]),
                (Mark(0, 50), &[Watermark(40)]),
            ],
        );
        check(
            "all",
            2,
            &[
                (Mark(0, 10), &[]),
                (Mark(1, 20), &[Watermark(10)]),
                (On::Idle(1), &[]),
                (On::Idle(0), &[Watermark(20), Idle]),
                (On::Idle(0), &[]),
                // Somebody is to be waited for again.
                (Mark(1, 20), &[Watermark(20)]),
                (On::Idle(1), &[Idle]),
                (Mark(0, 25), &[Watermark(25)]),
                (Ended(0), &[Idle]),
                (Ended(1), &[]),
            ],
        );
        check("idle from the start", 1, &[(On::Idle(0), &[Idle]), (Mark(0, 3), &[Watermark(3)])]);
    }

    #[test]
    fn the_end_of_one_channel_makes_no_record_of_another_late() {
        use On::Mark;
        const END: i64 = i64::MAX;
        check(
            "an idle one",
            2,
            &[
                (Mark(0, 10), &[]),
                (On::Idle(1), &[Watermark(10)]),
                (Mark(0, END), &[Idle]),
                (Mark(1, END), &[Watermark(END)]),
            ],
        );
        check(
            "one that is catching up",
            2,
            &[
                (Mark(0, 10), &[]),
                (On::Idle(1), &[Watermark(10)]),
                (Mark(1, 5), &[]),
                (Mark(0, END), &[]),
                (Mark(1, 20), &[Watermark(20)]),
            ],
        );
    }

    /// A valve whose inputs have two channels each. An input has a generator, and is shuffled on its way or not.
    fn valve_of(inputs: &[(usize, ShipStrategy)]) -> Valve {
        let origins = inputs.iter().map(|(generator, ship)| {
            let mut origins = WatermarkOrigins::default();
            origins.add_input(&WatermarkOrigins::generator(*generator), *ship);
            origins
        });
        Valve::new(2 * inputs.len()).with_origins(&Vec::from_iter(origins), &vec![0..2; inputs.len()])
    }

    /// The same after all channels have become idle at 10.
    fn idle_valve_of(inputs: &[(usize, ShipStrategy)]) -> Valve {
        let mut valve = valve_of(inputs);
        (0..2 * inputs.len()).for_each(|channel| _ = apply(&mut valve, On::Mark(channel, 10)));
        (0..2 * inputs.len()).for_each(|channel| _ = apply(&mut valve, On::Idle(channel)));
        valve
    }

    #[test]
    fn an_idle_channel_is_waited_for_when_its_source_has_returned_on_another_path() {
        use On::Mark;
        use ShipStrategy::{Forward, Hash};
        check_valve(
            "subtasks behind a shuffle",
            idle_valve_of(&[(0, Hash)]),
            &[(Mark(0, 50), &[Watermark(10)]), (On::Idle(0), &[Idle]), (Mark(1, 50), &[Watermark(50)])],
        );
        check_valve(
            "a source and its windows",
            idle_valve_of(&[(0, Forward), (0, Hash)]),
            &[(Mark(0, 50), &[Watermark(10)]), (Mark(2, 50), &[]), (Mark(3, 50), &[Watermark(50)])],
        );
        check_valve(
            "two branches of a source",
            idle_valve_of(&[(0, Forward), (0, Forward)]),
            &[(Mark(1, 50), &[Watermark(10)]), (Mark(3, 50), &[Watermark(50)])],
        );
        check_valve(
            "behind another input",
            idle_valve_of(&[(0, Hash), (1, Forward)]),
            &[(Mark(2, 30), &[Watermark(30)]), (Mark(0, 50), &[]), (Mark(2, 60), &[]), (Mark(1, 50), &[Watermark(50)])],
        );
    }

    #[test]
    fn idle_channels_do_not_hold_back_other_sources_or_subtasks() {
        use ShipStrategy::{Forward, Hash};
        check_valve("a subtask", idle_valve_of(&[(0, Forward)]), &[(On::Mark(0, 50), &[Watermark(50)])]);
        check_valve(
            "a union",
            idle_valve_of(&[(0, Hash), (1, Forward)]),
            &[(On::Mark(0, 20), &[Watermark(10)]), (On::Idle(0), &[Idle]), (On::Mark(2, 50), &[Watermark(50)])],
        );
    }

    fn events(channels: usize) -> impl Strategy<Value = Vec<On>> {
        let one = prop_oneof![
            6 => (0..channels, -20i64..20).prop_map(|(channel, step)| On::Mark(channel, step)),
            2 => (0..channels).prop_map(On::Idle),
            1 => (0..channels).prop_map(On::Ended),
        ];
        prop::collection::vec(one, 0..200)
    }

    proptest! {
        #![proptest_config(seeded(256))]

        /// Against channels that are looked at one by one: nothing is told too early, nothing that could be told is kept back, and
        /// whoever only hears what is told knows whether to wait.
        #[test]
        fn a_watermark_is_never_ahead_of_a_channel_that_counts(mut events in events(4)) {
            let mut valve = Valve::new(4);
            let mut at = [NONE; 4];
            let mut status = [Status::Active; 4];
            let (mut watermark, mut idle) = (NONE, false);
            for on in &mut events {
                match on {
                    On::Mark(channel, step) => {
                        // Channels keep their grammar: watermarks do not fall.
                        let next = if at[*channel] == NONE { *step } else { at[*channel] + (*step).max(0) };
                        *step = next;
                        if status[*channel] != Status::Ended {
                            (at[*channel], status[*channel]) = (next, Status::Active);
                        }
                    }
                    On::Idle(channel) if status[*channel] != Status::Ended => status[*channel] = Status::Idle,
                    On::Idle(_) => {}
                    On::Ended(channel) => status[*channel] = Status::Ended,
                }
                let before = watermark;
                for told in apply(&mut valve, *on) {
                    match told {
                        Watermark(time) => {
                            prop_assert!(time >= watermark, "it never falls");
                            (watermark, idle) = (time, false);
                        }
                        Idle => idle = true,
                    }
                }
                let having = |wanted| (0..4).filter(|c| status[*c] == wanted).map(|c| at[c]).collect::<Vec<_>>();
                let (active, resting) = (having(Status::Active), having(Status::Idle));
                if active.is_empty() {
                    if let Some(most) = resting.iter().max() {
                        prop_assert_eq!((watermark, idle), ((*most).max(before), true));
                    }
                } else {
                    prop_assert!(!idle);
                    let caught_up = active.iter().filter(|time| **time >= before).min();
                    prop_assert_eq!(watermark, caught_up.copied().unwrap_or(before));
                }
            }
        }
    }
}
