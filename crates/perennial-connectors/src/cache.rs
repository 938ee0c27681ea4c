//! Answers that are remembered for a while.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use perennial::UserError;

/// The rows of keys, for all connections of a lookup in one process.
pub(crate) struct SharedCache<R>(Mutex<Cache<Arc<[R]>>>);

impl<R> SharedCache<R> {
    pub(crate) fn new(entries_max: usize, time: Duration) -> Self {
        Self(Mutex::new(Cache::new(entries_max, time)))
    }

    /// Holds no lock during `load`.
    pub(crate) fn get_or_load(
        &self,
        key: &str,
        load: impl FnOnce() -> Result<Arc<[R]>, UserError>,
    ) -> Result<Arc<[R]>, UserError> {
        let cache = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = cache().get(key, Instant::now());
        known.map_or_else(|| load().inspect(|rows| cache().put(key, Arc::clone(rows), Instant::now())), Ok)
    }
}

/// The newest answers, by key.
#[derive(Debug)]
struct Cache<V> {
    entries_max: usize,
    time: Duration,
    answers: HashMap<String, V>,
    /// Keys in the order in which they came, which is that in which they go.
    order: VecDeque<(Instant, String)>,
}

impl<V: Clone> Cache<V> {
    fn new(entries_max: usize, time: Duration) -> Self {
        Self { entries_max, time, answers: HashMap::new(), order: VecDeque::new() }
    }

    fn get(&mut self, key: &str, now: Instant) -> Option<V> {
        while let Some((_, old)) = self.order.pop_front_if(|(since, _)| now.duration_since(*since) >= self.time) {
            self.answers.remove(&old);
        }
        self.answers.get(key).cloned()
    }

    /// Remembers an answer. One that is there stays: somebody else has asked at the same time.
    fn put(&mut self, key: &str, answer: V, now: Instant) {
        if self.entries_max == 0 || self.answers.contains_key(key) {
            return;
        }
        if self.order.len() >= self.entries_max
            && let Some((_, oldest)) = self.order.pop_front()
        {
            self.answers.remove(&oldest);
        }
        self.answers.insert(key.to_owned(), answer);
        self.order.push_back((now, key.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_go_when_they_are_old_or_too_many() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut cache = Cache::new(2, 10 * second);
        cache.put("a", 1, start);
        cache.put("b", 2, start + second);
        cache.put("b", 3, start + second);
        assert_eq!((cache.get("a", start + 9 * second), cache.get("b", start + 9 * second)), (Some(1), Some(2)));
        cache.put("c", 4, start + 9 * second);
        assert_eq!((cache.get("a", start + 9 * second), cache.get("b", start + 9 * second)), (None, Some(2)));
        assert_eq!((cache.get("b", start + 11 * second), cache.get("c", start + 11 * second)), (None, Some(4)));
        let mut none = Cache::new(0, second);
        none.put("a", 1, start);
        assert_eq!(none.get("a", start), None);
    }
}
