//! Decides which subtasks upload their small files together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use perennial_rpc::taskmanager::{CheckpointReport, NotifyCheckpoint};
use perennial_types::{CheckpointId, Declined, ExecutionAttemptId, lock};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::pack::Positions;
use super::upload::{HashedFile, has_files};

/// How long a batch waits for more subtasks. The checkpoint needs them anyway, but its statistics should show which ones are slow.
const LINGER: Duration = Duration::from_secs(1);

/// The batches of one job.
#[derive(Default)]
pub(crate) struct Batches {
    /// The checkpoints in flight whose files are packed.
    pending: BTreeMap<CheckpointId, Pending>,
    /// Subtasks whose last snapshot had no files. Nobody waits for them, so an upload overlaps with the flush of a sink.
    without_files: BTreeSet<ExecutionAttemptId>,
}

struct Pending {
    awaited: BTreeSet<ExecutionAttemptId>,
    latest: Weak<Batch>,
}

impl Pending {
    fn stop_awaiting(&mut self, attempt: ExecutionAttemptId) {
        self.awaited.remove(&attempt);
        if let Some(batch) = self.latest.upgrade().filter(|_| self.awaited.is_empty()) {
            batch.closed.cancel();
        }
    }
}

impl Batches {
    /// A checkpoint with packs is triggered while these subtasks run here. A repeated trigger has no effect.
    pub(crate) fn begin(&mut self, checkpoint: CheckpointId, running: &BTreeSet<ExecutionAttemptId>) {
        self.without_files.retain(|attempt| running.contains(attempt));
        let awaited = running - &self.without_files;
        self.pending.entry(checkpoint).or_insert(Pending { awaited, latest: Weak::new() });
    }

    pub(super) fn is_packed(&self, checkpoint: CheckpointId) -> bool {
        self.pending.contains_key(&checkpoint)
    }

    /// Adds the files of a subtask to the open batch, or to a new one. Returns none if there is nothing to upload.
    pub(super) fn join(
        &mut self,
        checkpoint: CheckpointId,
        attempt: ExecutionAttemptId,
        mut files: Vec<HashedFile>,
    ) -> Option<Arc<Batch>> {
        let pending = self.pending.get_mut(&checkpoint)?;
        let batch = (!files.is_empty()).then(|| {
            let open = pending.latest.upgrade().filter(|batch| batch.try_append(&mut files));
            let batch = open.unwrap_or_else(|| Arc::new(Batch::new(files)));
            pending.latest = Arc::downgrade(&batch);
            batch
        });
        pending.stop_awaiting(attempt);
        batch
    }

    /// A subtask has acknowledged or declined a checkpoint.
    pub(crate) fn reported(&mut self, report: &CheckpointReport) {
        let Some(pending) = self.pending.get_mut(&report.checkpoint) else { return };
        pending.stop_awaiting(report.attempt);
        match &report.result {
            Ok(snapshot) if !has_files(snapshot) => self.without_files.insert(report.attempt),
            _ => self.without_files.remove(&report.attempt),
        };
    }

    /// A subtask has reached a terminal state.
    pub(crate) fn ended(&mut self, attempt: ExecutionAttemptId) {
        self.pending.values_mut().for_each(|pending| pending.stop_awaiting(attempt));
    }

    pub(crate) fn settle(&mut self, notice: &NotifyCheckpoint) {
        self.pending.retain(|checkpoint, _| !notice.settles(*checkpoint));
    }
}

/// Files that are uploaded together. The reports that wait for it own it, so an aborted checkpoint cancels the upload.
pub(super) struct Batch {
    files: Mutex<Vec<HashedFile>>,
    deadline: Instant,
    closed: CancellationToken,
    /// The result of the upload, which one of the reports performs for all.
    pub(super) uploaded: OnceCell<Result<Positions, Declined>>,
}

impl Batch {
    fn new(files: Vec<HashedFile>) -> Self {
        let deadline = Instant::now() + LINGER;
        Self { files: Mutex::new(files), deadline, closed: CancellationToken::new(), uploaded: OnceCell::new() }
    }

    fn try_append(&self, more: &mut Vec<HashedFile>) -> bool {
        // Locked first, so that `files` cannot miss what is appended.
        let mut files = lock(&self.files);
        let is_open = !self.closed.is_cancelled();
        if is_open {
            files.append(more);
        }
        is_open
    }

    /// Waits until the batch is closed, and returns its files.
    pub(super) async fn files(&self) -> Vec<HashedFile> {
        _ = timeout_at(self.deadline, self.closed.cancelled()).await;
        self.closed.cancel();
        lock(&self.files).clone()
    }
}
