//! Makes the queue of a restored store.
//!
//! The entries in memory give their times at once. Another thread reads the runs, so the task does not wait for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use perennial_types::{Key, Record};

use super::TimeQueue;
use crate::background::{Background, Patience};
use crate::run::{Entry, Merged, entries_of};
use crate::store::{FrozenRuns, decode};
use crate::{KeyedStore, Run, StateFileError};

/// Time between two looks at runs that are still on their way.
const ARRIVAL_PAUSE: Duration = Duration::from_millis(10);

/// Reports each time at which something is due for one value.
type Times<'a> = &'a mut dyn FnMut(&mut dyn FnMut(i64));

/// Adds the times of an encoded key and value to a queue.
type PushEntry<K> = Box<dyn Fn(&mut TimeQueue<K>, &[u8], &[u8]) -> Result<(), StateFileError> + Send>;

impl<K: Key> TimeQueue<K> {
    /// A queue of the keys of a store. `times` tells each time at which something is due for a value.
    ///
    /// Values that are out of date may give times, too.
    pub fn of<V: Record>(
        store: &KeyedStore<K, V>,
        times: impl Fn(&V, &mut dyn FnMut(i64)) + Send + 'static,
    ) -> Result<Self, StateFileError> {
        let (mut queue, (tables, runs)) = (Self::new(store.home()), store.versions());
        for table in tables {
            for (key, value) in table.iter() {
                queue.push_times(key, &mut |due| times(value, due))?;
            }
        }
        let Some(runs) = runs else { return Ok(queue) };
        let push_entry = move |queue: &mut Self, key: &[u8], value: &[u8]| {
            let (key, value) = (decode::<K, V, K>(key)?, decode::<K, V, V>(value)?);
            queue.push_times(&key, &mut |due| times(&value, due))
        };
        queue.start_reading(runs, Box::new(push_entry))?;
        Ok(queue)
    }

    /// Adds a key at each time that `times` reports.
    #[inline(never)]
    fn push_times(&mut self, key: &K, times: Times<'_>) -> Result<(), StateFileError> {
        times(&mut |time| self.push(time, key));
        self.tidy()
    }

    #[inline(never)]
    fn start_reading(&mut self, runs: FrozenRuns, push_entry: PushEntry<K>) -> Result<(), StateFileError> {
        let (runs, home) = (runs.wait().map_err(StateFileError::Write)?, self.account.home.clone());
        let entries = if is_under_way(&runs) { usize::MAX } else { entries_of(runs.iter().map(Arc::as_ref)) };
        let read = move |stop: &AtomicBool| {
            let (mut queue, mut merged) = (Self::new(&home), Merged::new(&runs));
            let is_wanted = || !stop.load(Ordering::Relaxed);
            // A read would wait for a file, and keep its copy going after the task has ended.
            while is_wanted() && is_under_way(&runs) {
                std::thread::sleep(ARRIVAL_PAUSE);
            }
            while is_wanted()
                && let Some(Entry { key, value, .. }) = merged.next()?
            {
                let Some(value) = value else { continue };
                push_entry(&mut queue, key, value)?;
            }
            Ok(queue)
        };
        self.unread = Some(Background::start_stoppable(entries, read).map_err(StateFileError::Read)?);
        Ok(())
    }

    /// Whether runs of the store are still being read.
    #[inline]
    pub fn has_unread(&mut self) -> Result<bool, StateFileError> {
        self.take_unread(Patience::NONE).map(|()| self.unread.is_some())
    }

    #[inline]
    pub(super) fn take_unread(&mut self, patience: Patience) -> Result<(), StateFileError> {
        let Some(read) = self.unread.as_mut().and_then(|unread| unread.take(patience)) else { return Ok(()) };
        self.unread = None;
        let restored = read?;
        self.len += restored.len;
        self.restored = (!restored.is_empty()).then(|| Box::new(restored));
        Ok(())
    }
}

fn is_under_way(runs: &[Arc<Run>]) -> bool {
    runs.iter().any(|run| run.is_under_way())
}
