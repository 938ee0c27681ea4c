//! State that is forgotten when it has not been used for long.

use std::time::Duration;

use perennial_state::{KeySelector, KeyedStore, Pages, TimeQueue};
use perennial_types::{Key, Record};

use crate::{ChainEvent, StateContext, TaskClock, TaskError};

/// The state under which the times of last use lie.
const STATE: &str = "ttl";

/// Expired keys that are removed with each batch at most, so that many that expire together do not hold up the task.
const SWEEP_MAX: usize = 4096;

/// Shortest time between two looks for expired state while no records come, in ms.
const SWEEP_PAUSE_MS: i64 = 1000;

/// How long the state of a key lives. Flink's `StateTtlConfig`, in processing time; expired state is never returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateTtlConfig {
    pub(super) ttl: Duration,
    pub(super) update: UpdateType,
}

/// What makes the state of a key live on. Flink's `StateTtlConfig.UpdateType`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateType {
    /// That it is made or written to.
    OnCreateAndWrite,
    /// That as well, and any call of the function about the key.
    OnReadAndWrite,
}

impl StateTtlConfig {
    /// State lives for so long after it was last written to; at least a millisecond.
    pub fn new(ttl: Duration) -> Self {
        Self { ttl, update: UpdateType::OnCreateAndWrite }
    }

    /// Says what makes the state of a key live on.
    pub fn update_type(self, update: UpdateType) -> Self {
        Self { update, ..self }
    }
}

/// When each key of an operator was used last.
///
/// That is a state of its own, beside the values: it is there only where somebody wants it. A key has one entry in the queue, for
/// when it would expire if it were not used any more; when that comes and it was, the entry goes back for a later time. An entry for
/// another time than the key's own is stale: it is of a state that was cleared.
pub(super) struct Ttl<K> {
    ttl_ms: i64,
    update: UpdateType,
    used: KeyedStore<K, Use>,
    queue: TimeQueue<K>,
    clock: TaskClock,
    /// Processing time of the batch at hand.
    now_ms: i64,
}

/// When a key was used last, and the time of its entry in the queue.
type Use = (i64, i64);

/// The times of a key's entries in a new queue. A job with a shorter time to live than its checkpoint's has a second, earlier entry.
fn entries((used, own): Use, ttl_ms: i64) -> impl Iterator<Item = i64> {
    Some(used.saturating_add(ttl_ms)).filter(|expires| *expires < own).into_iter().chain([own])
}

impl<K: Key> Ttl<K> {
    /// For an operator with these values. If the checkpoint was taken without a time to live, they count as used now.
    pub(super) fn restore<S: Record>(
        of: &mut StateContext,
        config: StateTtlConfig,
        clock: TaskClock,
        values: &KeyedStore<K, S>,
    ) -> Result<Self, TaskError> {
        let (mut used, now_ms): (KeyedStore<K, Use>, _) = (of.take_store(STATE)?, clock.now_ms());
        let ttl_ms = i64::try_from(config.ttl.as_millis()).unwrap_or(i64::MAX).max(1);
        if used.unspilled().is_some_and(|mut all| all.next().is_none()) {
            values.scan(|key, _| used.set(key.clone(), Some((now_ms, now_ms.saturating_add(ttl_ms)))))?;
        }
        let name = format!("expiry after {ttl_ms} ms");
        let queue = of.take_queue(STATE, &name, &mut used, &|used, due| entries(*used, ttl_ms).for_each(due))?;
        let ttl = Self { ttl_ms, update: config.update, used, queue, clock, now_ms };
        ttl.ask_for_time();
        Ok(ttl)
    }

    /// What follows happens now.
    pub(super) fn read_clock(&mut self) {
        self.now_ms = self.clock.now_ms();
    }

    /// A batch begins.
    pub(super) fn begin<T>(&mut self, batch: &[T], selector: &impl KeySelector<T, Key = K>) -> Result<(), TaskError> {
        self.read_clock();
        self.queue.tidy()?;
        Ok(self.used.begin(batch, selector)?)
    }

    /// Has one key at hand.
    pub(super) fn load(&mut self, key: &K) -> Result<(), TaskError> {
        self.queue.tidy()?;
        Ok(self.used.load(key)?)
    }

    /// Whether the state of the key is there only because it was not removed yet.
    pub(super) fn is_expired(&self, key: &K) -> bool {
        self.used.get(key).is_some_and(|(used, _)| used.saturating_add(self.ttl_ms) <= self.now_ms)
    }

    /// The function was called for a key that has state afterwards.
    pub(super) fn was_used(&mut self, key: &K, written: bool) {
        if let Some((used, _)) = self.used.get_mut(key) {
            if written || self.update == UpdateType::OnReadAndWrite {
                *used = self.now_ms;
            }
        } else {
            let due = self.now_ms.saturating_add(self.ttl_ms);
            self.used.get_or_insert_with(key, || (self.now_ms, due));
            self.queue.push(due, key);
        }
    }

    /// The state of a key is gone, if there was any. Its entry in the queue is skipped when it comes.
    pub(super) fn is_gone(&mut self, key: &K) {
        if self.used.remove(key).is_some()
            && self.queue.has_one_more_stale()
            && let Some(used) = self.used.unspilled()
        {
            self.queue.clear();
            used.for_each(|(key, used)| entries(*used, self.ttl_ms).for_each(|due| self.queue.push(due, key)));
        }
    }

    /// Removes expired keys, some at a time. Expired keys are never returned, so they can stay while lookups are remote.
    fn sweep<S: Record>(&mut self, values: &mut KeyedStore<K, S>, pages: &mut Pages) -> Result<(), TaskError> {
        if self.used.is_downloading() {
            return Ok(());
        }
        for _ in 0..SWEEP_MAX {
            let Some((due, key)) = self.queue.pop(self.now_ms)? else { break };
            self.load(&key)?;
            let is_due = |(used, own): &&mut Use| *own == due || *own > used.saturating_add(self.ttl_ms);
            let Some((used, own)) = self.used.get_mut(&key).filter(is_due) else {
                self.queue.skipped();
                continue;
            };
            let expires = used.saturating_add(self.ttl_ms);
            if expires <= self.now_ms {
                self.used.remove(&key);
                pages.remove(values, key)?;
            } else {
                *own = expires;
                self.queue.push(expires, &key);
            }
        }
        Ok(())
    }

    /// A batch has ended.
    pub(super) fn end<S: Record>(&mut self, values: &mut KeyedStore<K, S>, pages: &mut Pages) -> Result<(), TaskError> {
        self.sweep(values, pages)?;
        self.ask_for_time();
        Ok(())
    }

    /// Does its part in an event of the chain: what has expired goes before a snapshot, as much as with a batch, and when there is
    /// nothing else to do. What is left of it in a snapshot is as expired as before when it comes back.
    pub(super) fn control<S: Record>(
        &mut self,
        of: &StateContext,
        event: &mut ChainEvent<'_>,
        values: &mut KeyedStore<K, S>,
        pages: &mut Pages,
    ) -> Result<(), TaskError> {
        match event {
            ChainEvent::Snapshot(_) => {
                self.read_clock();
                self.sweep(values, pages)?;
            }
            ChainEvent::Time(now_ms) => {
                self.now_ms = *now_ms;
                self.end(values, pages)?;
            }
            _ => {}
        }
        event.keyed(of, STATE, &mut self.used)?;
        event.queue(of, STATE, &mut self.queue)
    }

    fn ask_for_time(&self) {
        let after_pause = self.now_ms.saturating_add(SWEEP_PAUSE_MS);
        if self.used.is_downloading() {
            self.clock.wake_at(after_pause);
        } else if let Some(due) = self.queue.first() {
            // With a pause after each sweep, an idle task would need hours to remove a large state.
            self.clock.wake_at(if due <= self.now_ms { self.now_ms.saturating_add(1) } else { due.max(after_pause) });
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::OperatorId;

    use super::*;

    fn len<V: Record>(store: &KeyedStore<u64, V>) -> usize {
        let mut count = 0;
        let each = |_: &u64, _: &V| {
            count += 1;
            Ok::<_, TaskError>(())
        };
        store.scan(each).unwrap();
        count
    }

    #[test]
    fn keys_on_disk_expire_at_their_time() {
        let mut of = StateContext::fresh(OperatorId::of_uid("ttl"), "ttl");
        of.home = perennial_state::StateHome::alone(100_000);
        let (clock, mut values) = (TaskClock::standing(0), KeyedStore::<u64, u64>::new(&of.home));
        let config = StateTtlConfig::new(Duration::from_secs(30));
        let mut ttl = Ttl::restore(&mut of, config, clock.clone(), &values).unwrap();
        for now_ms in 0..40_000 {
            clock.set(now_ms as i64);
            ttl.read_clock();
            ttl.load(&now_ms).unwrap();
            values.set(now_ms, Some(7)).unwrap();
            ttl.was_used(&now_ms, true);
            ttl.end(&mut values, &mut Pages::new(&of.home, None)).unwrap();
        }
        assert!(values.unspilled().is_none() && ttl.used.unspilled().is_none());
        let mut oldest = u64::MAX;
        let each = |key: &u64, _: &u64| {
            oldest = oldest.min(*key);
            Ok::<_, TaskError>(())
        };
        values.scan(each).unwrap();
        assert_eq!((oldest, len(&values), len(&ttl.used)), (10_000, 30_000, 30_000));
    }

    /// A key has one entry, however often its state is cleared and made again, and however long it lives.
    #[test]
    fn what_is_due_takes_no_more_memory_than_what_lives() {
        let mut of = StateContext::fresh(OperatorId::of_uid("ttl"), "ttl");
        let (clock, mut values) = (TaskClock::standing(0), KeyedStore::<u64, u64>::new(&of.home));
        let config = StateTtlConfig::new(Duration::from_millis(100));
        let mut ttl = Ttl::restore(&mut of, config, clock.clone(), &values).unwrap();
        for now_ms in 0..20_000 {
            clock.set(now_ms);
            ttl.read_clock();
            for key in 0..10 {
                ttl.is_gone(&key);
                values.set(key, Some(7)).unwrap();
                ttl.was_used(&key, true);
            }
            values.set(99, Some(7)).unwrap();
            ttl.was_used(&99, true);
            ttl.end(&mut values, &mut Pages::new(&of.home, None)).unwrap();
            assert!(ttl.queue.len() < 2_500, "{} entries at {now_ms}", ttl.queue.len());
        }
        assert_eq!((len(&values), len(&ttl.used)), (11, 11));
        clock.set(20_200);
        ttl.read_clock();
        ttl.end(&mut values, &mut Pages::new(&of.home, None)).unwrap();
        assert_eq!((len(&values), len(&ttl.used), ttl.queue.len()), (0, 0, 0));
    }
}
