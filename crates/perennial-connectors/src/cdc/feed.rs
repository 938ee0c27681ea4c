//! The reader's end of the queue to the task.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::SyncSender;

use perennial::{RuntimeContext, UserError};
use tokio::sync::{mpsc, watch};

use super::row::Rows;
use super::{CdcError, ChangeKind, Progress, ReaderState};

/// All tables of a reader.
pub(crate) type Tables<S> = Arc<Vec<Progress<S>>>;

pub(super) struct Batch<S> {
    pub(super) rows: Rows,
    /// After the last row.
    pub(super) tables: Tables<S>,
}

pub(super) enum Message<S> {
    Batch(Batch<S>),
    End(Result<(), UserError>),
}

/// Takes the rows of a reader that has an `S` for each table.
pub(crate) struct Feed<S> {
    pub(crate) context: RuntimeContext,
    /// The tables of a completed checkpoint: the log before their positions may be released.
    pub(crate) committed: watch::Receiver<Tables<S>>,
    /// After the last row of the current batch. Their order is fixed during a connection attempt.
    pub(crate) tables: Tables<S>,
    /// Set by a reader that has created a replication slot, and whose next start would do without it.
    pub(crate) has_created_slot: bool,
    /// Whether it only verifies one table, so that the reader must not look for new ones.
    pub(crate) is_detached: bool,
    /// Whether a checkpoint may have a position in the log.
    pub(super) is_checkpointed: Arc<AtomicBool>,
    pub(super) queue: mpsc::Sender<Message<S>>,
    pub(super) rows: Rows,
    /// Where the reader continues after a lost connection.
    pub(super) sent: Tables<S>,
    /// Of any table, also of one whose state a repair has discarded since. It identifies the server.
    pub(super) latest_state: Option<S>,
    /// Whether the source has restored state or sent a batch.
    pub(super) has_started: bool,
    pub(super) has_sent_rows: bool,
    /// Whether the last batch has ended inside a transaction.
    pub(super) has_split_transaction: bool,
    /// Signalled with the first batch.
    pub(super) resumed: Option<SyncSender<()>>,
    /// Whether the first checkpoint needs that batch: set for a source with state, and after a failed connection.
    pub(super) must_resume: Arc<AtomicBool>,
}

impl<S: ReaderState> Feed<S> {
    /// A feed whose batches go to `queue` instead of the task. The log stays retained for the task.
    pub(super) fn detach(&self, queue: mpsc::Sender<Message<S>>, tables: Vec<Progress<S>>) -> Self {
        Self {
            context: self.context.clone(),
            committed: self.committed.clone(),
            tables: Tables::default(),
            has_created_slot: false,
            is_detached: true,
            is_checkpointed: Arc::default(),
            queue,
            rows: Rows::default(),
            sent: Arc::new(tables),
            latest_state: None,
            has_started: true,
            has_sent_rows: false,
            has_split_transaction: false,
            resumed: None,
            must_resume: Arc::default(),
        }
    }

    /// Discards all since the last batch.
    pub(super) fn rewind(&mut self) {
        (self.rows, self.tables) = (Rows::default(), Arc::clone(&self.sent));
    }

    /// Fails unless the job accepts inexact output.
    pub(super) fn refuse_inexact(&self, problem: &str) -> Result<(), CdcError> {
        self.context.on_inexact_output(problem).map_err(CdcError::Inexact)
    }

    /// Whether a repair has to wait until the reader has [caught up](Self::catch_up).
    pub(crate) fn is_outdated(&self) -> bool {
        self.tables.iter().any(|it| it.integrity.is_outdated)
    }

    /// Says that another job has read beyond the restored state.
    #[cfg(feature = "postgres-cdc")]
    pub(crate) fn mark_outdated(&mut self) {
        for tables in [&mut self.tables, &mut self.sent] {
            Arc::make_mut(tables)
                .iter_mut()
                .for_each(|it| it.integrity.is_outdated = it.table.is_upsert && it.has_rows());
        }
    }

    /// Says that the log has been read as far as any earlier job can have read it.
    pub(crate) fn catch_up(&mut self) {
        Arc::make_mut(&mut self.tables).iter_mut().for_each(|it| it.integrity.is_outdated = false);
    }

    /// Adds a row of one of the [`tables`](Self::tables) to the current batch. Both rows of an update belong in one batch.
    pub(crate) fn push<V: AsRef<[u8]>>(
        &mut self,
        table: usize,
        kind: ChangeKind,
        commit_ms: Option<i64>,
        values: impl IntoIterator<Item = Option<V>>,
    ) {
        if kind != ChangeKind::UpdateBefore || self.tables.get(table).is_some_and(|it| !it.table.is_upsert) {
            self.rows.push(table, kind, commit_ms, values);
        }
    }

    /// Says that a column of the last row keeps its value.
    #[cfg(feature = "postgres-cdc")]
    pub(crate) fn mark_unchanged(&mut self, column: usize) {
        self.rows.mark_unchanged(column);
    }

    /// Whether the current batch has to be sent.
    pub(crate) fn is_full(&self) -> bool {
        self.rows.is_full()
    }

    /// The same while the log is read. Batches end between transactions if possible, because the task emits only whole ones.
    pub(crate) fn is_due(&self, is_in_transaction: bool) -> bool {
        if is_in_transaction { self.is_full() } else { self.has_split_transaction || self.rows.is_nearly_full() }
    }

    /// Sets the state that a table has after the current batch.
    pub(crate) fn update(&mut self, table: usize, state: S) {
        let Some(progress) = Arc::make_mut(&mut self.tables).get_mut(table) else { return };
        if !progress.table.obsolete.is_empty() && state.is_snapshot_complete() {
            self.rows.ended.extend(progress.table.predecessors());
            Arc::make_mut(&mut progress.table).obsolete.clear();
        }
        progress.state = Some(state);
    }

    /// Sends the current batch, which may be empty. Waits while the queue is full. Cancel-safe.
    pub(crate) async fn send(&mut self) {
        // The queue closes when the task ends, which also cancels the reader.
        let Ok(permit) = self.queue.reserve().await else { return std::future::pending().await };
        self.rows.add_to_checksums(Arc::make_mut(&mut self.tables).as_mut_slice());
        self.has_started = true;
        self.has_sent_rows |= !self.rows.is_empty();
        self.has_split_transaction = self.tables.iter().flat_map(|it| &it.state).any(S::is_in_transaction);
        if let Some(resumed) = self.resumed.take() {
            _ = resumed.try_send(());
        }
        self.latest_state = self.tables.iter().find_map(|it| it.state.clone()).or(self.latest_state.take());
        self.sent = Arc::clone(&self.tables);
        permit.send(Message::Batch(Batch { rows: self.rows.take(), tables: Arc::clone(&self.tables) }));
        self.context.waker().wake();
    }
}
