//! The table that replaces a nearly full one, while a background thread allocates it.
//!
//! The kernel takes up to seconds to provide a gigabyte. A task that used up its table meanwhile would pause for most of that time, so
//! it adds keys no faster than the allocation advances.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use perennial_types::{Key, Record};

use crate::KeyedTable;
use crate::background::{Background, Patience};
use crate::memory::Progress;

/// How often a throttled task checks the progress.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

pub(super) struct NextTable<K, V> {
    table: Background<KeyedTable<K, V>>,
    progress: Arc<Progress>,
    /// The task is throttled once the current table has fewer free entries.
    throttled_below: usize,
}

impl<K: Key, V: Record> NextTable<K, V> {
    /// Starts to allocate a table for so many entries.
    pub(super) fn start(current: &KeyedTable<K, V>, entries: usize) -> io::Result<Self> {
        let progress = Arc::default();
        let table = Background::start(current.len(), current.successor(entries, Arc::clone(&progress)))?;
        // The first quarter gives the thread time to start.
        Ok(Self { table, progress, throttled_below: current.room() / 4 * 3 })
    }

    /// Whether the allocation is over. Waits for a moment if it is not, so that a caller can ask in a loop.
    pub(super) fn is_ready(&mut self) -> bool {
        self.table.peek(Patience::For(POLL_INTERVAL));
        self.table.is_finished()
    }

    /// Returns the table if it is ready. Otherwise waits until the task may use `wanted` of the current table's `free` entries.
    pub(super) fn take(&mut self, free: usize, wanted: usize) -> Option<KeyedTable<K, V>> {
        let Some(left) = free.checked_sub(wanted) else { return self.table.take(Patience::Endless) };
        let used = self.throttled_below.saturating_sub(left) as f64 / self.throttled_below.max(1) as f64;
        while wanted > 0 && self.progress.fraction() < used {
            if let Some(table) = self.table.take(Patience::For(POLL_INTERVAL)) {
                return Some(table);
            }
        }
        self.table.take(Patience::NONE)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;
    use crate::store::Behind;
    use crate::store::tests::restored;

    #[test]
    fn a_task_waits_for_its_share_of_the_allocation_and_not_for_all_of_it() {
        let (finish, finished) = channel::<()>();
        let allocate = move || {
            _ = finished.recv();
            KeyedTable::<u64, u64>::new()
        };
        let progress = Arc::<Progress>::default();
        let table = Background::start(usize::MAX, allocate).unwrap();
        let mut next = NextTable { table, progress: Arc::clone(&progress), throttled_below: 1000 };
        assert!(next.take(1200, 100).is_none(), "many entries are free");
        assert!(next.take(10, 0).is_none(), "no entry is wanted");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(50 * POLL_INTERVAL);
                progress.set(0.5);
            });
            assert!(next.take(600, 100).is_none());
            assert!(progress.fraction() >= 0.5);
        });
        drop(finish);
        assert!(next.take(99, 100).is_some());
    }

    #[test]
    fn a_restored_store_leaves_its_free_entries_to_records_while_the_next_table_is_allocated() {
        let (finish, finished) = channel::<()>();
        let allocate = move || {
            _ = finished.recv();
            KeyedTable::with_capacity(10_000)
        };
        let table = Background::start(usize::MAX, allocate).unwrap();
        let mut store = restored(5000);
        store.table.reserve(5000);
        store.behind = Behind::Larger(NextTable { table, progress: Arc::default(), throttled_below: 0 });
        assert!(store.continue_loading().unwrap() && store.table.is_empty());
        drop(finish);
        while store.continue_loading().unwrap() {}
        assert_eq!(store.unspilled().unwrap().count(), 5000);
    }

    #[test]
    fn an_allocation_reports_its_progress() {
        let mut next = NextTable::start(&KeyedTable::<u64, u64>::new(), 200_000).unwrap();
        assert!(next.take(0, 1).unwrap().capacity() >= 200_000);
        assert!(next.progress.fraction() >= 1.0);
    }
}
