//! What the user's code is to an async operator, and how results come back.

use std::sync::mpsc::Sender;

use crate::{RuntimeContext, UserError, Waker};

/// Asks somebody outside the job about each record, and does not wait for the answer. Flink's `AsyncFunction`.
///
/// It knows no async runtime: an answer may come from any thread, task or callback. [`Blocking`](super::Blocking) makes one of a function that
/// waits.
pub trait AsyncFunction<T, U>: Send {
    /// Called once, first, where the subtask runs: connects to servers, registers metrics. What is open is closed by `Drop`.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let _ = context;
        Ok(())
    }

    /// Begins to ask about a record, and hands `result` to whoever will have the answer.
    fn async_invoke(&mut self, record: T, result: ResultFuture<U>) -> Result<(), UserError>;

    /// Appends the results of a record if they are known without a call, as from a cache. Otherwise returns the record.
    #[doc(hidden)]
    fn try_complete(&mut self, record: T, results: &mut Vec<U>) -> Result<Option<T>, UserError> {
        let _ = results;
        Ok(Some(record))
    }

    /// The results of a record for which no answer came in time. Without this, the task fails.
    fn timeout(&mut self, record: &T) -> Result<Vec<U>, UserError> {
        let _ = record;
        Err("the async function timed out".into())
    }
}

/// A result on its way.
pub(crate) struct Answer<U> {
    pub(crate) call: Call,
    pub(crate) result: Result<Vec<U>, UserError>,
}

/// One call for one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) record: u64,
    pub(crate) attempt: u32,
}

/// Takes the results of one record, from any thread. Flink's `ResultFuture`.
///
/// Dropped without results, it counts as a failed call.
pub struct ResultFuture<U> {
    call: Call,
    /// None once it has been answered.
    reply: Option<Sender<Answer<U>>>,
    waker: Waker,
}

impl<U> ResultFuture<U> {
    pub(crate) fn new(call: Call, (reply, waker): &(Sender<Answer<U>>, Waker)) -> Self {
        Self { call, reply: Some(reply.clone()), waker: waker.clone() }
    }

    /// These are the results: none, one or several.
    pub fn complete(mut self, results: impl IntoIterator<Item = U>) {
        self.answer(Ok(results.into_iter().collect()));
    }

    /// The call has failed: it is made again, or fails the task.
    pub fn complete_exceptionally(mut self, error: impl Into<UserError>) {
        self.answer(Err(error.into()));
    }

    fn answer(&mut self, result: Result<Vec<U>, UserError>) {
        if let Some(reply) = self.reply.take() {
            // A task that has ended wants no answer.
            let _ = reply.send(Answer { call: self.call, result });
            self.waker.wake();
        }
    }
}

impl<U> Drop for ResultFuture<U> {
    fn drop(&mut self) {
        if self.reply.is_some() {
            self.answer(Err("the async function has dropped its `ResultFuture` without a result".into()));
        }
    }
}
