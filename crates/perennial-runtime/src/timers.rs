//! Timers of keys: what is to happen for a key at a time.

use perennial_state::{DueTimes, KeySelector, KeyedStore, TimeQueue};
use perennial_types::Key;

use crate::timeline::Timeline;
use crate::{ChainEvent, StateContext, TaskError};

/// The state timers lie under in a checkpoint.
const STATE: &str = "timers";

/// The times of one key: event time, then processing time.
type Times = (Timeline<i64>, Timeline<i64>);

/// Which time a timer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TimeDomain {
    /// The watermark.
    EventTime,
    /// The clock of the machine.
    ProcessingTime,
}

/// Fires once its time has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timer {
    /// When, in ms since 1970.
    pub timestamp: i64,
    /// By which time.
    pub domain: TimeDomain,
}

impl Timer {
    /// A timer for when the watermark has come this far.
    pub fn event_time(timestamp: i64) -> Self {
        Self { timestamp, domain: TimeDomain::EventTime }
    }

    /// A timer for this processing time.
    pub fn processing_time(timestamp: i64) -> Self {
        Self { timestamp, domain: TimeDomain::ProcessingTime }
    }
}

/// Timers of one operator in one subtask. Per key a timer exists once; they come out in the order of their times.
///
/// The truth is a store of the keys' timers; beside it lies a queue for each domain that says what
/// is due next. A timer that is deleted leaves its entry in the queue, which is skipped; many of those make it anew.
pub struct Timers<K> {
    /// A key without timers has no entry.
    pending: KeyedStore<K, Times>,
    event_time: TimeQueue<K>,
    processing_time: TimeQueue<K>,
}

impl<K: Key> Timers<K> {
    /// The timers that a checkpoint has of an operator.
    pub fn restore(of: &mut StateContext) -> Result<Self, TaskError> {
        let mut pending: KeyedStore<K, Times> = of.take_store(STATE)?;
        let mut queue = |name, times: DueTimes<'_, Times>| of.take_queue(STATE, name, &mut pending, times);
        let event_time = queue("event time", &|(times, _), due| times.iter().copied().for_each(due))?;
        let processing_time = queue("processing time", &|(_, times), due| times.iter().copied().for_each(due))?;
        Ok(Self { pending, event_time, processing_time })
    }

    /// Has the timers of the keys of these records at hand. Only timers of keys at hand are registered and deleted.
    pub fn begin<T>(&mut self, batch: &[T], selector: &impl KeySelector<T, Key = K>) -> Result<(), TaskError> {
        self.event_time.tidy()?;
        self.processing_time.tidy()?;
        Ok(self.pending.begin(batch, selector)?)
    }

    /// Adds a timer for a key. Returns whether there was none like it.
    pub fn register(&mut self, key: &K, timer: Timer) -> bool {
        let pending = self.pending.get_or_insert_with(key, Default::default);
        if !of_domain(pending, timer.domain).insert_unique(timer.timestamp) {
            return false;
        }
        self.queue(timer.domain).push(timer.timestamp, key);
        true
    }

    /// Adds a timer for a key that need not be loaded.
    pub fn load_and_register(&mut self, key: &K, timer: Timer) -> Result<(), TaskError> {
        self.queue(timer.domain).tidy()?;
        self.pending.load(key)?;
        self.register(key, timer);
        Ok(())
    }

    /// Removes a timer of a key. Returns whether there was one.
    pub fn delete(&mut self, key: &K, timer: Timer) -> bool {
        if !self.take(key, timer) {
            return false;
        }
        if self.queue(timer.domain).has_one_more_stale() {
            self.rebuild(timer.domain);
        }
        true
    }

    /// Takes the first timer of a domain that is due at `until`, with its key, which is at hand then.
    pub fn pop(&mut self, domain: TimeDomain, until: i64) -> Result<Option<(Timer, K)>, TaskError> {
        while let Some((timestamp, key)) = self.queue(domain).pop(until)? {
            self.event_time.tidy()?;
            self.processing_time.tidy()?;
            self.pending.load(&key)?;
            let timer = Timer { timestamp, domain };
            if self.take(&key, timer) {
                return Ok(Some((timer, key)));
            }
            self.queue(domain).skipped();
        }
        Ok(None)
    }

    /// Time of the first timer of a domain, or of an earlier one that was deleted.
    pub fn first(&self, domain: TimeDomain) -> Option<i64> {
        match domain {
            TimeDomain::EventTime => self.event_time.first(),
            TimeDomain::ProcessingTime => self.processing_time.first(),
        }
    }

    /// Does its part in an event of the chain: the timers are in the snapshot of their operator.
    pub fn control(&mut self, of: &StateContext, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        event.keyed(of, STATE, &mut self.pending)?;
        event.queue(of, STATE, &mut self.event_time)?;
        event.queue(of, STATE, &mut self.processing_time)
    }

    /// Removes a timer from what is pending.
    fn take(&mut self, key: &K, timer: Timer) -> bool {
        let Some(pending) = self.pending.get_mut(key) else { return false };
        if !of_domain(pending, timer.domain).remove(timer.timestamp) {
            return false;
        }
        if pending.0.is_empty() && pending.1.is_empty() {
            self.pending.remove(key);
        }
        true
    }

    fn queue(&mut self, domain: TimeDomain) -> &mut TimeQueue<K> {
        match domain {
            TimeDomain::EventTime => &mut self.event_time,
            TimeDomain::ProcessingTime => &mut self.processing_time,
        }
    }

    /// Makes a queue anew. Timers on disk are not read for that: their stale entries are on disk as well, until they are due.
    fn rebuild(&mut self, domain: TimeDomain) {
        let Some(pending) = self.pending.unspilled() else { return };
        let queue = if domain == TimeDomain::EventTime { &mut self.event_time } else { &mut self.processing_time };
        queue.clear();
        for (key, (event, processing)) in pending {
            let times = if domain == TimeDomain::EventTime { event } else { processing };
            times.iter().for_each(|time| queue.push(*time, key));
        }
    }
}

fn of_domain(pending: &mut Times, domain: TimeDomain) -> &mut Timeline<i64> {
    match domain {
        TimeDomain::EventTime => &mut pending.0,
        TimeDomain::ProcessingTime => &mut pending.1,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use perennial_test_seeds::seeded;
    use perennial_types::OperatorId;
    use proptest::prelude::*;

    use super::*;

    fn timers() -> Timers<u8> {
        Timers::restore(&mut StateContext::fresh(OperatorId::of_uid("timers"), "timers")).unwrap()
    }

    #[derive(Debug, Clone)]
    enum On {
        Register(u8, Timer),
        Delete(u8, Timer),
        Advance(TimeDomain, i64),
        Rebuild,
    }

    fn events() -> impl Strategy<Value = Vec<On>> {
        let domain = prop_oneof![Just(TimeDomain::EventTime), Just(TimeDomain::ProcessingTime)];
        let timer = (-20i64..20, domain.clone()).prop_map(|(timestamp, domain)| Timer { timestamp, domain });
        let one = prop_oneof![
            5 => (0u8..4, timer.clone()).prop_map(|(key, timer)| On::Register(key, timer)),
            3 => (0u8..4, timer).prop_map(|(key, timer)| On::Delete(key, timer)),
            2 => (domain, -20i64..20).prop_map(|(domain, until)| On::Advance(domain, until)),
            1 => Just(On::Rebuild),
        ];
        prop::collection::vec(one, 0..200)
    }

    proptest! {
        #![proptest_config(seeded(256))]

        /// As a sorted set of (domain, time, key) does.
        #[test]
        fn timers_fire_once_and_in_order(events in events()) {
            let (mut timers, mut model) = (timers(), BTreeSet::new());
            for on in events {
                match on {
                    On::Register(key, timer) => {
                        prop_assert_eq!(timers.register(&key, timer), model.insert((timer.domain, timer.timestamp, key)));
                    }
                    On::Delete(key, timer) => {
                        prop_assert_eq!(timers.delete(&key, timer), model.remove(&(timer.domain, timer.timestamp, key)));
                    }
                    On::Advance(domain, until) => {
                        let due = |entry: &(TimeDomain, i64, u8)| entry.0 == domain && entry.1 <= until;
                        let mut last = i64::MIN;
                        while let Some((timer, key)) = timers.pop(domain, until).unwrap() {
                            prop_assert!(timer.timestamp >= last && timer.domain == domain);
                            last = timer.timestamp;
                            prop_assert!(due(&(domain, last, key)) && model.remove(&(domain, last, key)));
                        }
                        prop_assert!(!model.iter().any(due));
                    }
                    On::Rebuild => timers.rebuild(TimeDomain::EventTime),
                }
                for domain in [TimeDomain::EventTime, TimeDomain::ProcessingTime] {
                    let first = model.iter().find(|entry| entry.0 == domain).map(|entry| entry.1);
                    prop_assert!(first.is_none_or(|first| timers.first(domain).is_some_and(|told| told <= first)));
                }
            }
        }
    }

    #[test]
    fn one_key_registers_and_deletes_many_timers_in_any_order() {
        const COUNT: i64 = 50_000;
        for stride in [1, COUNT - 1, 7919] {
            let mut timers = timers();
            let all = || (0..COUNT).map(|number| Timer::event_time(number * stride % COUNT));
            assert!(all().all(|timer| timers.register(&1, timer)));
            assert!(!all().any(|timer| timers.register(&1, timer)));
            assert!(all().filter(|timer| timer.timestamp % 3 > 0).all(|timer| timers.delete(&1, timer)));
            let fired = std::iter::from_fn(|| timers.pop(TimeDomain::EventTime, i64::MAX).unwrap());
            assert!(fired.map(|(timer, _)| timer.timestamp).eq((0..COUNT).step_by(3)));
        }
    }

    #[test]
    fn deleted_timers_take_no_memory_for_long() {
        let mut timers = timers();
        for time in 0..100_000 {
            timers.register(&1, Timer::event_time(time + 1_000_000));
            timers.delete(&1, Timer::event_time(time + 999_999));
        }
        assert!(timers.event_time.len() <= 2_050);
        assert_eq!(timers.pop(TimeDomain::EventTime, i64::MAX).unwrap(), Some((Timer::event_time(1_099_999), 1)));
        assert_eq!(timers.pop(TimeDomain::EventTime, i64::MAX).unwrap(), None);
        assert!(timers.pending.unspilled().unwrap().next().is_none());
    }
}
