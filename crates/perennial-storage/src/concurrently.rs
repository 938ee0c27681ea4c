//! Hides the latency of a storage by waiting for several requests at once.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maps items with up to so many threads, among them the caller's. Starts no item after an error.
pub fn concurrently<T: Sync, U: Send + Sync, E: Send + Sync>(
    items: &[T],
    threads: usize,
    map: &(dyn Fn(&T) -> Result<U, E> + Sync),
) -> Result<Vec<U>, E> {
    let results: Vec<_> = items.iter().map(|item| (item, OnceLock::new())).collect();
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some((item, result)) = results.get(next.fetch_add(1, Ordering::Relaxed)) {
            if result.get_or_init(|| map(item)).is_err() {
                next.store(items.len(), Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        // The other threads do the work of one that cannot be started.
        (1..threads.min(items.len())).for_each(|_| drop(std::thread::Builder::new().spawn_scoped(scope, work)));
        work();
    });
    results.into_iter().filter_map(|(_, result)| result.into_inner()).collect()
}
