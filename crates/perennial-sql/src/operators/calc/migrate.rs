//! The deferred errors of releases up to 0.1.5, which emitted a failed value as null and counted its error by message.

use std::collections::BTreeMap;

use perennial::{FunctionInitializationContext, FunctionSnapshotContext, UserError};
use perennial_sql_expr::EvalError;

/// Checkpoints contain this name.
const STATE_NAME: &str = "errors-0";

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct FinalRowError(String);

/// How often each error has occurred in emitted rows that are not retracted.
#[derive(Clone, Default)]
pub(super) struct NulledErrors(BTreeMap<String, u64>);

impl NulledErrors {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the errors of a retraction. Returns whether they are among these, so that its row was emitted with nulls.
    pub(super) fn cancel(&mut self, errors: &[EvalError]) -> bool {
        let mut remaining = self.0.clone();
        for error in errors {
            let Some(count) = remaining.get_mut(&error.to_string()).filter(|count| **count > 0) else { return false };
            *count -= 1;
        }
        remaining.retain(|_, count| *count > 0);
        self.0 = remaining;
        true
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

    #[test]
    fn a_retraction_cancels_all_its_errors_or_none() {
        let error = |text: &str| EvalError::Argument(text.into());
        let mut errors = NulledErrors([("a".to_owned(), 2), ("b".to_owned(), 1)].into());
        assert!(!errors.cancel(&[error("a"), error("b"), error("b")]));
        assert!(errors.cancel(&[error("a"), error("b")]));
        assert_eq!(errors.check().unwrap_err().to_string(), "a");
        assert!(errors.cancel(&[error("a")]) && errors.is_empty());
    }
}
