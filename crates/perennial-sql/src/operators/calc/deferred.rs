//! Errors on rows that a later change may retract, such as a division by a count that is still 0.
//!
//! A retraction repeats the values of its row and passes the same subtask, so it raises the same error. The errors that no
//! retraction has cancelled when the input ends are those of final rows.

use std::collections::BTreeMap;

use perennial::{FunctionInitializationContext, FunctionSnapshotContext, UserError};
use perennial_sql_expr::{EvalError, RowKind};

/// A message may quote a value. An error with yet another message fails the job at once.
const MESSAGES_MAX: usize = if cfg!(test) { 3 } else { 10_000 };

/// Checkpoints contain this name.
const STATE_NAME: &str = "errors-0";

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct FinalRowError(String);

/// How often each error has occurred in rows that are not retracted.
#[derive(Clone, Default)]
pub(super) struct DeferredErrors(BTreeMap<String, u64>);

impl DeferredErrors {
    /// Counts the error of a change, or returns it if it cannot be deferred.
    #[cold]
    pub(super) fn record(&mut self, error: EvalError, kind: RowKind) -> Result<(), EvalError> {
        let message = error.to_string();
        match (self.0.get(&message).copied(), kind.is_retraction()) {
            (Some(1), true) => _ = self.0.remove(&message),
            (Some(count), true) => _ = self.0.insert(message, count - 1),
            (Some(count), false) => _ = self.0.insert(message, count + 1),
            (None, false) if self.0.len() < MESSAGES_MAX => _ = self.0.insert(message, 1),
            (None, _) => return Err(error),
        }
        Ok(())
    }

    /// The input has ended.
    pub(super) fn check(&self) -> Result<(), FinalRowError> {
        self.0.keys().next().map_or(Ok(()), |message| Err(FinalRowError(message.clone())))
    }

    pub(super) fn snapshot(&self, state: &mut FunctionSnapshotContext) {
        if !self.0.is_empty() {
            state.list_state(STATE_NAME, self.0.clone());
        }
    }

    /// After rescaling, an error and its retraction may be in different subtasks. The job then fails, and no error is lost.
    pub(super) fn restore(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        for (message, count) in state.list_state::<(String, u64)>(STATE_NAME)? {
            *self.0.entry(message).or_default() += count;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(number: usize) -> EvalError {
        EvalError::Argument(number.to_string().into())
    }

    #[test]
    fn only_the_errors_of_rows_that_remain_count() {
        let mut errors = DeferredErrors::default();
        for (number, kind) in [(1, RowKind::Insert), (2, RowKind::Insert), (2, RowKind::UpdateAfter)] {
            errors.record(error(number), kind).unwrap();
        }
        for (number, remaining) in [(1, Some("2")), (2, Some("2")), (2, None)] {
            errors.record(error(number), RowKind::Delete).unwrap();
            assert_eq!(errors.check().err().map(|error| error.to_string()).as_deref(), remaining);
        }
        assert!(errors.record(error(2), RowKind::Delete).is_err(), "its row has passed without an error");
    }

    #[test]
    fn the_messages_are_bounded() {
        let mut errors = DeferredErrors::default();
        (0..MESSAGES_MAX).for_each(|number| errors.record(error(number), RowKind::Insert).unwrap());
        assert!(errors.record(error(0), RowKind::Insert).is_ok());
        assert!(errors.record(error(MESSAGES_MAX), RowKind::Insert).is_err());
    }
}
