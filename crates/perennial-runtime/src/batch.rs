//! How many records go through a chain or an exchange at a time.

use std::mem::needs_drop;
use std::sync::Arc;

use perennial_state::Budget;

use crate::TaskError;

/// Bytes of records that fit the innermost caches all the way down a chain.
const CACHED_BYTES: usize = 64 << 10;

/// Fewest records at a time: each batch has a cost of its own.
const RECORDS_MIN: usize = 64;

/// Most results after which an operator passes them on.
const FLUSH_RECORDS_MAX: usize = 4096;

/// Records of a full batch once state is on disk: each may cost its consumer a read. All slots of a job have about the same state, so the
/// producer judges by its own slot.
const SPILLED_RECORDS: usize = 1024;

/// Results after which an operator passes on what it has, though its input batch is not done: one batch of records which each become many
/// must not fill the memory.
pub(crate) fn flush_records<T>() -> usize {
    batch_records::<T>(FLUSH_RECORDS_MAX)
}

/// Records of a type that go at a time: `most`, unless they are large. A record that owns memory, such as text, has about as many bytes there as it
/// has itself.
pub(crate) fn batch_records<T>(most: usize) -> usize {
    let bytes = size_of::<T>() * if needs_drop::<T>() { 2 } else { 1 };
    CACHED_BYTES.checked_div(bytes).map_or(most, |fit| fit.max(RECORDS_MIN).min(most))
}

/// Pushes a batch in parts of at most so many records, because the state of all its keys would not fit into memory together.
#[cold]
pub(crate) fn push_in_parts<T>(
    batch: &mut Vec<T>,
    records: usize,
    push: &mut dyn FnMut(&mut Vec<T>) -> Result<(), TaskError>,
) -> Result<(), TaskError> {
    let mut rest = batch.drain(..);
    while rest.len() > 0 {
        push(&mut rest.by_ref().take(records).collect())?;
    }
    Ok(())
}

/// How many records a task's exchanges put into a batch.
///
/// After a restore each record may cost its consumer a round trip to the checkpoint. So the first batches are small, and the first
/// results come soon.
pub(crate) struct BatchLimit {
    /// Of the task's slot.
    budget: Option<Arc<Budget>>,
    has_spilled: bool,
    is_restored: bool,
    records: usize,
}

impl BatchLimit {
    pub(crate) fn new(budget: Option<Arc<Budget>>, is_restored: bool) -> Self {
        Self { budget, has_spilled: false, is_restored, records: usize::MAX }
    }

    /// Whether state of the slot was on disk at the last [`change`](Self::change).
    pub(crate) fn has_spilled(&self) -> bool {
        self.has_spilled
    }

    /// The new limit of a task that has sent so many records, if the limit changes.
    #[inline]
    pub(crate) fn change(&mut self, sent: u64) -> Option<usize> {
        self.has_spilled |= self.budget.as_ref().is_some_and(|budget| budget.has_spilled());
        let records = match usize::try_from(sent) {
            Ok(sent) if self.is_restored && sent < SPILLED_RECORDS => sent.max(RECORDS_MIN),
            _ if self.has_spilled => SPILLED_RECORDS,
            _ => usize::MAX,
        };
        (std::mem::replace(&mut self.records, records) != records).then_some(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_begin_small_after_a_restore() {
        let limits = |is_restored| {
            let mut limit = BatchLimit::new(None, is_restored);
            [0, 10, 300, 2000, 9000].map(|sent| limit.change(sent))
        };
        assert_eq!(limits(true), [Some(RECORDS_MIN), None, Some(300), Some(usize::MAX), None]);
        assert_eq!(limits(false), [None; 5]);
    }

    #[test]
    fn large_records_go_in_smaller_batches() {
        assert_eq!((batch_records::<(u64, u64)>(1024), flush_records::<(u64, u64)>()), (1024, 4096));
        assert_eq!((batch_records::<()>(1024), batch_records::<[u64; 1000]>(10)), (1024, 10));
        assert_eq!((batch_records::<[u64; 16]>(1024), batch_records::<[u64; 1000]>(1024)), (512, RECORDS_MIN));
        assert_eq!(batch_records::<([u64; 7], String, String, String)>(1024), 256);
    }
}
