//! Records that wait for their results, and in which order these go on. Reads no clock.

use std::collections::VecDeque;
use std::time::Duration;

use perennial_exchange::EventTime;

use super::function::Call;
use super::{AsyncSettings, ResultOrder};
use crate::UserError;

/// An event that keeps its position among the records.
#[derive(Clone, Copy)]
pub(super) enum Marker {
    Time(EventTime),
    /// The records that follow are from this split.
    From(u64),
}

/// A record or an event, in the order in which they came.
enum Item<T> {
    Record(T),
    Marker(Marker),
}

/// An item whose turn has come.
enum Entry<T, U> {
    Record {
        record: T,
        state: State<U>,
        attempt: u32,
        deadline: i64,
    },
    Marker(Marker),
    /// Its results have gone on before others in front of it.
    Gone,
}

enum State<U> {
    Called,
    /// The call has failed, and is made again at this time.
    Failed {
        again_at: i64,
    },
    Done(Vec<U>),
}

/// What is to be done for a record.
pub(super) enum Due<T> {
    Call { call: Call, record: T },
    TimedOut { call: Call, record: T },
}

/// The records between an input and its results.
pub(super) struct Queue<T, U> {
    settings: AsyncSettings,
    order: ResultOrder,
    /// Those for which there is no room yet, oldest first.
    waiting: VecDeque<Item<T>>,
    /// The others, oldest first. They were called, or stand behind some that were.
    entries: VecDeque<Entry<T, U>>,
    /// Number of the first entry.
    first: u64,
    /// Entries that are records whose results have not gone on.
    records: usize,
    /// When something has to be done though no answer comes.
    due_at: i64,
    /// The split of the first entry.
    split: Option<u64>,
}

fn after(now_ms: i64, time: Duration) -> i64 {
    now_ms.saturating_add(i64::try_from(time.as_millis()).unwrap_or(i64::MAX))
}

impl<T: Clone, U> Queue<T, U> {
    pub(super) fn new(settings: AsyncSettings, order: ResultOrder) -> Self {
        let (waiting, entries) = (VecDeque::new(), VecDeque::new());
        Self { settings, order, waiting, entries, first: 0, records: 0, due_at: i64::MAX, split: None }
    }

    pub(super) fn push(&mut self, record: T) {
        self.waiting.push_back(Item::Record(record));
    }

    pub(super) fn time(&mut self, time: EventTime) {
        self.waiting.push_back(Item::Marker(Marker::Time(time)));
    }

    /// The next records are from this split. Unordered results belong to none.
    pub(super) fn turn_to(&mut self, split: u64) {
        if self.order != ResultOrder::Unordered {
            self.waiting.push_back(Item::Marker(Marker::From(split)));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.entries.is_empty()
    }

    /// Whether some have to wait for others to be done: no more are to come.
    pub(super) fn is_full(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// When something has to be done though no answer comes; `i64::MAX` is never.
    pub(super) fn due_at(&self) -> i64 {
        self.due_at
    }

    /// The records whose results have not gone on, oldest first, each with its split.
    pub(super) fn records(&self) -> impl Iterator<Item = (&T, Option<u64>)> {
        let called = self.entries.iter().filter_map(|entry| match entry {
            Entry::Record { record, .. } => Some(Item::Record(record)),
            Entry::Marker(marker) => Some(Item::Marker(*marker)),
            Entry::Gone => None,
        });
        let waiting = self.waiting.iter().map(|item| match item {
            Item::Record(record) => Item::Record(record),
            Item::Marker(marker) => Item::Marker(*marker),
        });
        let mut split = self.split;
        called.chain(waiting).filter_map(move |item| match item {
            Item::Record(record) => Some((record, split)),
            Item::Marker(Marker::From(next)) => {
                split = Some(next);
                None
            }
            Item::Marker(Marker::Time(_)) => None,
        })
    }

    /// What is to be done next, until there is nothing.
    pub(super) fn next_due(&mut self, now_ms: i64) -> Option<Due<T>> {
        if now_ms >= self.due_at {
            let late = self.next_late(now_ms);
            if late.is_some() {
                return late;
            }
        }
        while self.records < self.settings.capacity {
            match self.waiting.pop_front()? {
                Item::Marker(marker) => self.entries.push_back(Entry::Marker(marker)),
                Item::Record(record) => {
                    let call = Call { record: self.first + self.entries.len() as u64, attempt: 0 };
                    let deadline = after(now_ms, self.settings.timeout);
                    self.due_at = self.due_at.min(deadline);
                    self.records += 1;
                    let due = Due::Call { call, record: record.clone() };
                    self.entries.push_back(Entry::Record { record, state: State::Called, attempt: 0, deadline });
                    return Some(due);
                }
            }
        }
        None
    }

    /// A record whose time has come. Without one, looks up when the next will be.
    fn next_late(&mut self, now_ms: i64) -> Option<Due<T>> {
        let mut next = i64::MAX;
        for (number, entry) in (self.first..).zip(&mut self.entries) {
            let Entry::Record { record, state, attempt, deadline } = entry else { continue };
            let again_at = match state {
                State::Done(_) => continue,
                State::Called => i64::MAX,
                State::Failed { again_at } => *again_at,
            };
            if *deadline <= now_ms {
                return Some(Due::TimedOut {
                    call: Call { record: number, attempt: *attempt },
                    record: record.clone(),
                });
            }
            if again_at <= now_ms {
                (*state, *attempt) = (State::Called, *attempt + 1);
                return Some(Due::Call { call: Call { record: number, attempt: *attempt }, record: record.clone() });
            }
            next = next.min(again_at).min(*deadline);
        }
        self.due_at = next;
        None
    }

    /// A call has been answered. An error that no further call may mend comes back.
    pub(super) fn answer(
        &mut self,
        call: Call,
        result: Result<Vec<U>, UserError>,
        now_ms: i64,
    ) -> Result<(), UserError> {
        let index = call.record.checked_sub(self.first).and_then(|index| usize::try_from(index).ok());
        let entry = index.and_then(|index| self.entries.get_mut(index));
        let Some(Entry::Record { state: state @ State::Called, attempt, .. }) = entry else { return Ok(()) };
        if *attempt != call.attempt {
            // It was given up, and another call is on its way.
            return Ok(());
        }
        *state = match result {
            Ok(results) => State::Done(results),
            Err(_) if *attempt < self.settings.retries => {
                let again_at = after(now_ms, self.settings.delay);
                self.due_at = self.due_at.min(again_at);
                State::Failed { again_at }
            }
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// The record has these results, whatever a call may still answer.
    pub(super) fn settle(&mut self, call: Call, results: Vec<U>) {
        let index = call.record.checked_sub(self.first).and_then(|index| usize::try_from(index).ok());
        if let Some(Entry::Record { state, .. }) = index.and_then(|index| self.entries.get_mut(index)) {
            *state = State::Done(results);
        }
    }

    /// Appends the results that may go on now, up to the next marker, which comes back. Stops early once `out` has `most` results.
    pub(super) fn emit(&mut self, out: &mut Vec<U>, most: usize) -> Option<Marker> {
        if self.order == ResultOrder::Unordered {
            for entry in &mut self.entries {
                match entry {
                    _ if out.len() >= most => break,
                    Entry::Marker(_) => break,
                    Entry::Record { state: State::Done(results), .. } => {
                        out.append(results);
                        *entry = Entry::Gone;
                        self.records -= 1;
                    }
                    Entry::Record { .. } | Entry::Gone => {}
                }
            }
        }
        loop {
            match self.entries.front_mut()? {
                Entry::Record { state: State::Done(results), .. } if out.len() < most => {
                    out.append(results);
                    self.records -= 1;
                }
                Entry::Record { .. } => return None,
                Entry::Gone => {}
                Entry::Marker(marker) => {
                    let marker = *marker;
                    if let Marker::From(split) = marker {
                        self.split = Some(split);
                    }
                    self.pop();
                    return Some(marker);
                }
            }
            self.pop();
        }
    }

    fn pop(&mut self) {
        self.entries.pop_front();
        self.first += 1;
    }
}
