//! What a consumer and its thread share: events on their way out, orders on their way in.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, mem};

use super::{Event, Fetched, Start, TopicPartition};
use crate::error::Error;

/// Events that may wait for the caller. A fetch brings one for each partition.
const EVENTS_MAX: usize = 1024;

/// Both queues, each with its way to wake the other side.
pub(super) struct Shared {
    state: Mutex<State>,
    arrived: Condvar,
    wake_caller: Box<dyn Fn() + Send + Sync>,
    /// A byte in here ends the thread's wait for sockets.
    wake_thread: UnixStream,
}

#[derive(Default)]
struct State {
    events: VecDeque<Event>,
    /// Their events stay in `events` and take no room there, or they would keep the other partitions from being fetched. They are
    /// bounded all the same, because a paused partition is not fetched.
    paused: BTreeSet<TopicPartition>,
    /// Partitions for which the brokers had no further records at the last fetch.
    caught_up: BTreeSet<TopicPartition>,
    failure: Option<Error>,
    /// The last error after which the thread has tried again.
    stall: Option<Error>,
    orders: Orders,
    /// The thread fetches nothing until `events` have become fewer.
    is_full: bool,
}

impl State {
    fn is_available(&self, event: &Event) -> bool {
        !matches!(event, Event::Fetched(fetched) if self.paused.contains(&fetched.partition))
    }

    /// The events that the caller may take.
    fn available(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|event| self.is_available(event))
    }

    fn pop(&mut self) -> Option<Event> {
        let at = self.events.iter().position(|event| self.is_available(event))?;
        let mut event = self.events.remove(at)?;
        if let Event::Fetched(fetched) = &mut event {
            // Queued records are lag too, and only later fetches know of them.
            let newest = self.newest_high_watermark(at, &fetched.partition);
            fetched.high_watermark = newest.unwrap_or(fetched.high_watermark);
        }
        if let Event::NewTopic(topic) = &event {
            // Paused records of the deleted topic must not pass for records of the new one.
            let mut newer = self.events.split_off(at);
            self.events.retain(|older| !matches!(older, Event::Fetched(old) if old.partition.topic == *topic));
            self.events.append(&mut newer);
            self.paused.retain(|partition| partition.topic != *topic);
        }
        Some(event)
    }

    /// The high watermark in the last fetch of a partition among the events from `at` on, before its topic is replaced.
    fn newest_high_watermark(&self, at: usize, partition: &TopicPartition) -> Option<i64> {
        let mut newest = None;
        for event in self.events.iter().skip(at) {
            match event {
                Event::NewTopic(topic) if *topic == partition.topic => break,
                Event::Fetched(later) if later.partition == *partition => newest = Some(later.high_watermark),
                _ => {}
            }
        }
        newest
    }
}

/// What the caller wants of the thread.
#[derive(Debug, Default)]
pub(super) struct Orders {
    pub(super) known: Vec<TopicPartition>,
    pub(super) assign: Vec<(TopicPartition, Start)>,
    pub(super) close: bool,
}

impl Shared {
    /// The second value is readable when there are orders or room.
    pub(super) fn new(wake_caller: Box<dyn Fn() + Send + Sync>) -> io::Result<(Self, UnixStream)> {
        let (wake_thread, woken) = UnixStream::pair()?;
        wake_thread.set_nonblocking(true)?;
        woken.set_nonblocking(true)?;
        Ok((Self { state: Mutex::default(), arrived: Condvar::new(), wake_caller, wake_thread }, woken))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_thread(&self) {
        // A full pipe wakes it as well, and a closed one belongs to a thread that has failed.
        let _ = (&self.wake_thread).write(&[0]);
    }

    /// Gives the thread an order.
    pub(super) fn order(&self, give: impl FnOnce(&mut Orders)) {
        give(&mut self.lock().orders);
        self.wake_thread();
    }

    pub(super) fn note_stall(&self, error: Error) {
        self.lock().stall = Some(error);
    }

    pub(super) fn take_stall(&self) -> Option<Error> {
        self.lock().stall.take()
    }

    /// Takes all orders.
    pub(super) fn orders(&self) -> Orders {
        mem::take(&mut self.lock().orders)
    }

    /// Whether fetches may be sent. If not, the thread is woken when they may.
    pub(super) fn has_room(&self, bytes_max: usize) -> bool {
        let mut state = self.lock();
        let (count, bytes) = state.available().fold((0, 0), |(count, bytes), event| (count + 1, bytes + event.bytes()));
        state.is_full = bytes >= bytes_max || count >= EVENTS_MAX;
        !state.is_full
    }

    /// Hands events to the caller.
    pub(super) fn push(&self, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        let mut state = self.lock();
        let was_empty = state.available().next().is_none();
        state.events.extend(events);
        drop(state);
        if was_empty {
            self.arrived.notify_all();
            (self.wake_caller)();
        }
    }

    pub(super) fn pause(&self, partitions: BTreeSet<TopicPartition>) {
        self.lock().paused = partitions;
        self.wake_thread();
    }

    pub(super) fn paused(&self) -> BTreeSet<TopicPartition> {
        self.lock().paused.clone()
    }

    /// Queues records again, behind those of other partitions. Each partition keeps its order, and no records pass news of topics.
    pub(super) fn put_back(&self, fetched: Fetched) {
        let mut state = self.lock();
        let partition = fetched.partition.clone();
        state.events.push_front(Event::Fetched(fetched));
        let mut runs = state.events.make_contiguous().split_mut(|event| !matches!(event, Event::Fetched(_)));
        if let Some(records) = runs.next() {
            records.sort_by_key(|event| matches!(event, Event::Fetched(queued) if queued.partition == partition));
        }
    }

    pub(super) fn set_caught_up(&self, partitions: BTreeSet<TopicPartition>) {
        self.lock().caught_up = partitions;
    }

    /// The partitions that are caught up and have no records in the queue.
    pub(super) fn drained(&self) -> BTreeSet<TopicPartition> {
        let state = self.lock();
        let mut drained = state.caught_up.clone();
        for event in &state.events {
            if let Event::Fetched(fetched) = event {
                drained.remove(&fetched.partition);
            }
        }
        drained
    }

    /// Ends the events with an error.
    pub(super) fn fail(&self, error: Error) {
        self.lock().failure = Some(error);
        self.arrived.notify_all();
        (self.wake_caller)();
    }

    /// The next event; waits for it for at most as long.
    pub(super) fn next(&self, timeout: Duration) -> Result<Option<Event>, Error> {
        let mut state = self.lock();
        if !timeout.is_zero() {
            let is_idle = |state: &mut State| state.available().next().is_none() && state.failure.is_none();
            let waited = self.arrived.wait_timeout_while(state, timeout, is_idle);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let Some(event) = state.pop() else {
            return state.failure.take().map_or(Ok(None), Err);
        };
        let was_full = mem::take(&mut state.is_full);
        drop(state);
        if was_full {
            self.wake_thread();
        }
        Ok(Some(event))
    }
}

impl Event {
    fn bytes(&self) -> usize {
        match self {
            Self::Partitions(_) | Self::NewTopic(_) => 0,
            Self::Fetched(fetched) => fetched.bytes(),
        }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::Position;

    fn partition(partition: i32) -> TopicPartition {
        TopicPartition { topic: "t".into(), partition }
    }

    fn fetched(number: i32, offset: i64) -> Fetched {
        Fetched {
            partition: partition(number),
            high_watermark: 0,
            last_stable_offset: 0,
            position: Position::new(offset),
            records: vec![0; 10].into(),
            aborted: crate::records::AbortedTransactions::default(),
            open: None,
        }
    }

    fn queue(events: &[(i32, i64)]) -> Shared {
        let (shared, _woken) = Shared::new(Box::new(|| {})).unwrap();
        shared.push(events.iter().map(|(number, offset)| Event::Fetched(fetched(*number, *offset))).collect());
        shared
    }

    fn take_all(shared: &Shared) -> Vec<(i32, i64)> {
        let events = std::iter::from_fn(|| shared.next(Duration::ZERO).unwrap());
        let place = |event| match event {
            Event::Fetched(fetched) => Some((fetched.partition.partition, fetched.position.offset)),
            _ => None,
        };
        events.filter_map(place).collect()
    }

    #[test]
    fn paused_records_wait_and_leave_room_for_others() {
        let shared = queue(&[(0, 1), (1, 1), (0, 2)]);
        assert!(!shared.has_room(20));
        shared.pause([partition(0)].into());
        assert!(shared.has_room(20));
        assert_eq!(take_all(&shared), [(1, 1)]);
        shared.pause(BTreeSet::new());
        assert_eq!(take_all(&shared), [(0, 1), (0, 2)]);
    }

    #[test]
    fn records_that_are_put_back_come_after_other_partitions_and_in_their_order() {
        let shared = queue(&[(0, 2), (1, 1), (0, 3), (2, 1)]);
        shared.put_back(fetched(0, 1));
        assert_eq!(take_all(&shared), [(1, 1), (2, 1), (0, 1), (0, 2), (0, 3)]);
    }

    #[test]
    fn a_fetch_has_the_newest_high_watermark_of_its_partition() {
        let shared = queue(&[]);
        let event = |number, high_watermark| Event::Fetched(Fetched { high_watermark, ..fetched(number, 0) });
        shared.push(vec![
            event(0, 10),
            event(1, 5),
            event(0, 20),
            event(0, 30),
            Event::NewTopic("t".into()),
            event(0, 2),
        ]);
        let events = std::iter::from_fn(|| shared.next(Duration::ZERO).unwrap());
        let high_watermark = |event| match event {
            Event::Fetched(fetched) => Some(fetched.high_watermark),
            _ => None,
        };
        assert_eq!(events.filter_map(high_watermark).collect::<Vec<_>>(), [30, 5, 30, 30, 2]);
    }

    #[test]
    fn paused_records_of_a_deleted_topic_are_dropped() {
        let shared = queue(&[(0, 7)]);
        shared.pause([partition(0)].into());
        shared.push(vec![Event::NewTopic("t".into()), Event::Fetched(fetched(0, 0))]);
        assert_eq!(take_all(&shared), [(0, 0)]);
    }
}
