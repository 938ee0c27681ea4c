//! Keeps the records a predicate accepts, in their order.

use std::mem::needs_drop;

use crate::cancellation::GROUP;
use crate::{ChainEvent, Output, TaskError, UserError, cancellation};

/// Keeps what a predicate that cannot fail accepts.
pub struct Filter<T, F> {
    predicate: F,
    next: Box<dyn Output<T>>,
}

impl<T, F: FnMut(&T) -> bool> Filter<T, F> {
    /// The operator in front of `next`.
    pub fn new(predicate: F, next: Box<dyn Output<T>>) -> Self {
        Self { predicate, next }
    }
}

impl<T: Send, F: FnMut(&T) -> bool + Send> Output<T> for Filter<T, F> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if needs_drop::<T>() {
            batch.retain(checked(&mut self.predicate));
        } else {
            compact(batch, &mut self.predicate);
        }
        if batch.is_empty() { Ok(()) } else { self.next.push(batch) }
    }

    fn push_copies(&mut self, records: &[T], copies: &mut Vec<T>) -> Result<(), TaskError>
    where
        T: Clone,
    {
        let mut predicate = checked(&mut self.predicate);
        copies.extend(records.iter().filter(|record| predicate(record)).cloned());
        if copies.is_empty() { Ok(()) } else { self.next.push(copies) }
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.next.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.next.finish()
    }
}

/// The predicate, behind a check for cancellation.
#[inline(always)]
fn checked<T, R>(predicate: &mut impl FnMut(&T) -> R) -> impl FnMut(&T) -> R {
    move |record| {
        cancellation::check();
        predicate(record)
    }
}

/// Moves what is kept to the front without a branch that depends on the data: a predicate that is true half of the time
/// costs no mispredictions. Only for types that need no drop: the other records are overwritten or forgotten.
#[expect(unsafe_code, reason = "a swap in place of the copy takes twice as long")]
#[inline(always)]
fn compact<T>(batch: &mut Vec<T>, mut predicate: impl FnMut(&T) -> bool) {
    let (records, len, mut kept) = (batch.as_mut_ptr(), batch.len(), 0);
    // SAFETY: `kept <= at < len`, so each record is read before its place is written. The first `kept` places have each kept record once.
    // The batch is empty meanwhile, so a panic of the predicate leaves no record in it twice.
    unsafe {
        batch.set_len(0);
        let mut visit = |at| {
            let keep = predicate(&*records.add(at));
            records.add(at).copy_to(records.add(kept), 1);
            kept += usize::from(keep);
        };
        for group in 0..len / GROUP {
            cancellation::check();
            (0..GROUP).for_each(|at| visit(group * GROUP + at));
        }
        (len / GROUP * GROUP..len).for_each(visit);
        batch.set_len(kept);
    }
}

/// Keeps what a predicate accepts; its first error ends the task.
pub struct TryFilter<T, F> {
    name: String,
    predicate: F,
    next: Box<dyn Output<T>>,
}

impl<T, F> TryFilter<T, F> {
    /// The operator `name` in front of `next`.
    pub fn new(name: &str, predicate: F, next: Box<dyn Output<T>>) -> Self {
        Self { name: name.to_owned(), predicate, next }
    }
}

impl<T, E, F> Output<T> for TryFilter<T, F>
where
    T: Send,
    E: Into<UserError>,
    F: FnMut(&T) -> Result<bool, E> + Send,
{
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        let mut failed = None;
        batch.retain(|record| {
            failed.is_none()
                && checked(&mut self.predicate)(record).unwrap_or_else(|error| {
                    failed = Some(error);
                    false
                })
        });
        if let Some(error) = failed {
            return Err(TaskError::user(&self.name, error));
        }
        if batch.is_empty() { Ok(()) } else { self.next.push(batch) }
    }

    fn push_copies(&mut self, records: &[T], copies: &mut Vec<T>) -> Result<(), TaskError>
    where
        T: Clone,
    {
        for record in records {
            if checked(&mut self.predicate)(record).map_err(|error| TaskError::user(&self.name, error))? {
                copies.push(record.clone());
            }
        }
        if copies.is_empty() { Ok(()) } else { self.next.push(copies) }
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.next.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.next.finish()
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeds;

    use super::*;

    #[test]
    fn compaction_keeps_what_retain_keeps() {
        for seed in seeds(50) {
            let numbers: Vec<u64> =
                (0..seed % 50 * 7).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15 ^ seed) >> 7).collect();
            let (mut expect, mut got) = (numbers.clone(), numbers);
            expect.retain(|n| n % 3 != 0);
            compact(&mut got, |n| n % 3 != 0);
            assert_eq!(got, expect);
        }
    }
}
