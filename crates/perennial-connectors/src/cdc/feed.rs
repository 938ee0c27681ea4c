//! The reader's end of the queue to the task.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::SyncSender;

use perennial::{RuntimeContext, UserError};
use tokio::sync::{mpsc, watch};

use super::ChangeKind;
use super::row::Rows;

pub(super) enum Message<S> {
    /// Rows, and the reader's state after the last of them.
    Batch(Rows, S),
    End(Result<(), UserError>),
}

/// Takes the rows of a reader whose state is `S`.
pub(crate) struct Feed<S> {
    pub(crate) context: RuntimeContext,
    /// The state of a completed checkpoint: the log before it may be released.
    #[cfg_attr(not(feature = "postgres-cdc"), expect(dead_code, reason = "MySQL retains no log for a reader"))]
    pub(crate) committed: watch::Receiver<Option<S>>,
    pub(super) queue: mpsc::Sender<Message<S>>,
    pub(super) rows: Rows,
    /// Where the reader continues after a lost connection.
    pub(super) sent: Option<S>,
    pub(super) has_sent_rows: bool,
    /// Signalled with the first batch.
    pub(super) resumed: Option<SyncSender<()>>,
    /// Whether the first checkpoint needs that batch: set for a source with state, and after a failed connection.
    pub(super) must_resume: Arc<AtomicBool>,
}

impl<S: Clone> Feed<S> {
    /// Adds a row to the current batch. Both rows of an update belong in one batch.
    pub(crate) fn push<V: AsRef<[u8]>>(
        &mut self,
        kind: ChangeKind,
        commit_ms: Option<i64>,
        values: impl IntoIterator<Item = Option<V>>,
    ) {
        self.rows.push(kind, commit_ms, values);
    }

    /// Whether the current batch has to be sent.
    pub(crate) fn is_full(&self) -> bool {
        self.rows.is_full()
    }

    /// Sends the current batch, which may be empty, with the state after it. Waits while the queue is full. Cancel-safe.
    pub(crate) async fn send(&mut self, state: &S) {
        // The queue closes when the task ends, which also cancels the reader.
        let Ok(permit) = self.queue.reserve().await else { return std::future::pending().await };
        self.has_sent_rows |= !self.rows.is_empty();
        if let Some(resumed) = self.resumed.take() {
            _ = resumed.try_send(());
        }
        self.sent = Some(state.clone());
        permit.send(Message::Batch(self.rows.take(), state.clone()));
        self.context.waker().wake();
    }
}
