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
use crate::store::decode;
use crate::{KeyedStore, Run, StateFileError};

/// Time between two looks at runs that are still on their way.
const ARRIVAL_PAUSE: Duration = Duration::from_millis(10);

impl<K: Key> TimeQueue<K> {
    /// A queue of the keys of a store. `times` tells each time at which something is due for a value.
    ///
    /// Values that are out of date may give times, too.
    pub fn of<V: Record>(
        store: &KeyedStore<K, V>,
        times: impl Fn(&V, &mut dyn FnMut(i64)) + Send + 'static,
    ) -> Result<Self, StateFileError> {
        let (mut queue, (in_memory, runs)) = (Self::new(store.home()), store.versions());
        for (key, value) in in_memory {
            times(value, &mut |time| queue.push(time, key));
            queue.tidy()?;
        }
        let Some(runs) = runs else { return Ok(queue) };
        let (runs, home) = (runs.wait().map_err(StateFileError::Write)?, store.home().clone());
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
                let key = decode::<K, V, K>(key)?;
                times(&decode::<K, V, V>(value)?, &mut |time| queue.push(time, &key));
                queue.tidy()?;
            }
            Ok(queue)
        };
        queue.unread = Some(Background::start_stoppable(entries, read).map_err(StateFileError::Read)?);
        Ok(queue)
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
