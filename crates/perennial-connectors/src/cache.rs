//! Lookups by key whose results are cached.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial::{AsyncFunction, ResultFuture, RuntimeContext, UserError};
use perennial_types::lock;

type Join<T, R, U> = dyn Fn(T, &[R]) -> Result<Vec<U>, UserError> + Send + Sync;

/// The functions and cached rows of a lookup, for all its subtasks and connections in one process.
pub(crate) struct CachedJoin<T, K, R, U> {
    cache: Mutex<Cache<K, Arc<[R]>>>,
    key: Box<dyn Fn(&T) -> K + Send + Sync>,
    join: Box<Join<T, R, U>>,
}

impl<T, K: Clone + Eq + Hash, R, U> CachedJoin<T, K, R, U> {
    pub(crate) fn new(
        entries_max: usize,
        time: Duration,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
        join: impl Fn(T, &[R]) -> Result<Vec<U>, UserError> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { cache: Mutex::new(Cache::new(entries_max, time)), key: Box::new(key), join: Box::new(join) })
    }

    fn cached(&self, key: &K) -> Option<Arc<[R]>> {
        lock(&self.cache).get(key, Instant::now())
    }

    /// Joins a record that has missed the cache. An earlier record may have loaded its key since. Holds no lock during `load`.
    pub(crate) fn load_and_join(
        &self,
        (record, key): (T, K),
        load: impl FnOnce(&K) -> Result<Arc<[R]>, UserError>,
    ) -> Result<Vec<U>, UserError> {
        let rows = match self.cached(&key) {
            Some(rows) => rows,
            None => load(&key).inspect(|rows| lock(&self.cache).put(key, Arc::clone(rows), Instant::now()))?,
        };
        (self.join)(record, &rows)
    }
}

/// Answers cache hits on the task's thread, because a switch to another thread costs more than the join.
pub(crate) struct CacheFirst<J, F> {
    pub(crate) join: Arc<J>,
    /// Gets the other records, with their keys.
    pub(crate) on_miss: F,
}

impl<J, F: Clone> Clone for CacheFirst<J, F> {
    fn clone(&self) -> Self {
        Self { join: Arc::clone(&self.join), on_miss: self.on_miss.clone() }
    }
}

impl<T, K, R, U, F> AsyncFunction<T, U> for CacheFirst<CachedJoin<T, K, R, U>, F>
where
    K: Clone + Eq + Hash + Send,
    R: Send + Sync,
    F: AsyncFunction<(T, K), U>,
{
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.on_miss.open(context)
    }

    fn async_invoke(&mut self, record: T, result: ResultFuture<U>) -> Result<(), UserError> {
        let key = (self.join.key)(&record);
        let Some(rows) = self.join.cached(&key) else { return self.on_miss.async_invoke((record, key), result) };
        match (self.join.join)(record, &rows) {
            Ok(results) => result.complete(results),
            Err(error) => result.complete_exceptionally(error),
        }
        Ok(())
    }

    fn try_complete(&mut self, record: T, results: &mut Vec<U>) -> Result<Option<T>, UserError> {
        let Some(rows) = self.join.cached(&(self.join.key)(&record)) else { return Ok(Some(record)) };
        results.append(&mut (self.join.join)(record, &rows)?);
        Ok(None)
    }
}

/// The newest answers, by key.
#[derive(Debug)]
struct Cache<K, V> {
    entries_max: usize,
    time: Duration,
    answers: HashMap<K, V>,
    /// Keys in the order in which they came, which is that in which they go.
    order: VecDeque<(Instant, K)>,
}

impl<K: Clone + Eq + Hash, V: Clone> Cache<K, V> {
    fn new(entries_max: usize, time: Duration) -> Self {
        Self { entries_max, time, answers: HashMap::new(), order: VecDeque::new() }
    }

    fn get(&mut self, key: &K, now: Instant) -> Option<V> {
        while let Some((_, old)) = self.order.pop_front_if(|(since, _)| now.duration_since(*since) >= self.time) {
            self.answers.remove(&old);
        }
        self.answers.get(key).cloned()
    }

    /// Remembers an answer. One that is there stays: somebody else has asked at the same time.
    fn put(&mut self, key: K, answer: V, now: Instant) {
        if self.entries_max == 0 || self.answers.contains_key(&key) {
            return;
        }
        if self.order.len() >= self.entries_max
            && let Some((_, oldest)) = self.order.pop_front()
        {
            self.answers.remove(&oldest);
        }
        self.answers.insert(key.clone(), answer);
        self.order.push_back((now, key));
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
        assert_eq!((cache.get(&"a", start + 9 * second), cache.get(&"b", start + 9 * second)), (Some(1), Some(2)));
        cache.put("c", 4, start + 9 * second);
        assert_eq!((cache.get(&"a", start + 9 * second), cache.get(&"b", start + 9 * second)), (None, Some(2)));
        assert_eq!((cache.get(&"b", start + 11 * second), cache.get(&"c", start + 11 * second)), (None, Some(4)));
        let mut none = Cache::new(0, second);
        none.put("a", 1, start);
        assert_eq!(none.get(&"a", start), None);
    }
}
