//! What clients ask a job for, until they are answered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use perennial_coordination::checkpoint::{self, StoredCheckpoint};
use perennial_coordination::job;
use perennial_rpc::executor::ExecutorAction;
use perennial_types::{
    CheckpointId, ExecutionAttemptId, ExecutionState, JobStatus, RequestId, SnapshotKind, SnapshotRequest,
};

use super::checkpoints::absolute;
use super::client::{Request, Snapshot};
use super::job_master::JobMaster;
use crate::TaskError;
use crate::slot::TaskEvent;

/// A checkpoint is complete before the sinks have committed it, of which nobody is told. So long it takes to look again.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

type Answer<T> = Sender<Result<T, String>>;

/// Whoever waits for something. Dropped, an answer says that the job has ended.
#[derive(Default)]
pub(super) struct Requests {
    snapshots: BTreeMap<RequestId, Answer<Snapshot>>,
    /// Snapshots on their way, each with its request and the directory that a savepoint has.
    begun: BTreeMap<CheckpointId, (RequestId, Option<String>)>,
    /// Complete, but perhaps not committed.
    complete: Vec<(Answer<Snapshot>, Snapshot)>,
    /// Attempts that are to fail.
    failing: BTreeSet<ExecutionAttemptId>,
    failures: Vec<Answer<()>>,
}

impl Requests {
    /// A snapshot is taken.
    pub(super) fn begun(&mut self, snapshot: &checkpoint::Snapshot) {
        if let Some(request) = snapshot.request {
            self.begun.insert(snapshot.checkpoint, (request, snapshot.location.clone()));
        }
    }

    /// A snapshot is complete. It answers also what was asked for with those that it replaces.
    pub(super) fn completed(&mut self, stored: &StoredCheckpoint) {
        let id = stored.checkpoint();
        let is_answered = |begun: &CheckpointId, (_, own): &mut (_, Option<String>)| {
            *begun == id || (*begun < id && own.is_none() && !stored.kind.is_savepoint())
        };
        for (_, (request, _)) in self.begun.extract_if(.., is_answered) {
            let snapshot = Snapshot { id, location: stored.location.to_string() };
            self.complete.extend(self.snapshots.remove(&request).map(|answer| (answer, snapshot)));
        }
    }

    /// A snapshot will never be complete; another one is taken unless the request fails with it. Returns the directory of a savepoint.
    pub(super) fn aborted(
        &mut self,
        checkpoint: CheckpointId,
        reason: &str,
        fails: Option<RequestId>,
    ) -> Option<String> {
        if let Some(answer) = fails.and_then(|request| self.snapshots.remove(&request)) {
            // Who has asked may wait no more.
            let _ = answer.send(Err(reason.to_owned()));
        }
        self.begun.remove(&checkpoint)?.1
    }

    /// When there may be an answer though nothing is heard.
    pub(super) fn look_again(&self) -> Option<Instant> {
        (!self.complete.is_empty()).then(|| Instant::now() + LOOK_AGAIN)
    }

    /// Says which snapshots are there.
    pub(super) fn answer_complete(&mut self) {
        for (answer, snapshot) in self.complete.drain(..) {
            let _ = answer.send(Ok(snapshot));
        }
    }
}

impl JobMaster {
    /// Takes what a client asks for.
    pub(super) fn take(&mut self, request: Request) {
        match request {
            Request::Cancel => self.next.push_back(job::Event::CancelRequested { index: 0 }),
            Request::Snapshot { kind, directory, answer } => self.take_snapshot(kind, directory, answer),
            Request::Fail { task, answer } => self.fail(task, answer),
        }
    }

    fn take_snapshot(&mut self, kind: SnapshotKind, directory: Option<String>, answer: Answer<Snapshot>) {
        let request = RequestId::random();
        let number = request.as_bytes().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let below = |directory: String| format!("{}/savepoint-{:06x}", absolute(directory), number >> 40);
        let directory = directory.map(below);
        self.requests.snapshots.insert(request, answer);
        let wanted = SnapshotRequest { request, kind, directory, salt: number };
        self.next.push_back(job::Event::SnapshotRequested(wanted));
    }

    /// Cancels tasks that are to fail: a task ends in the same way, and only what is said of it differs.
    fn fail(&mut self, task: Option<(String, u32)>, answer: Answer<()>) {
        let executions = self.job.executions();
        let alive = executions.executions().filter(|(_, execution)| !execution.state().is_terminal());
        let attempts = alive.map(|(attempt, _)| attempt).filter(|attempt| {
            task.as_ref().is_none_or(|(vertex, subtask)| {
                attempt.subtask == *subtask && executions.name_of(*attempt).contains(vertex.as_str())
            })
        });
        let attempts: Vec<ExecutionAttemptId> = attempts.collect();
        if attempts.is_empty() {
            let _ = answer.send(Err("the task is not running".to_owned()));
            return;
        }
        self.requests.failing.extend(&attempts);
        self.requests.failures.push(answer);
        // Cancelling is never refused.
        let _ = self.tasks.obey(ExecutorAction::Cancel { attempts });
    }

    /// A task that was asked to fail has.
    pub(super) fn fail_if_asked(&self, event: &mut TaskEvent) {
        if event.state == ExecutionState::Canceled && self.requests.failing.contains(&event.attempt) {
            event.state = ExecutionState::Failed;
            event.error = Some(TaskError::user(
                &self.job.executions().name_of(event.attempt),
                "the failure was injected on \
                    purpose, for a test",
            ));
        }
    }

    /// What was asked to fail counts as lost: it would not fail again.
    pub(super) fn forgive(&mut self, event: &mut job::Event) {
        if let job::Event::Execution { update, .. } = event
            && update.state.is_terminal()
            && self.requests.failing.remove(&update.attempt)
        {
            update.peer_lost = true;
        }
    }

    /// Answers those whose wish is fulfilled.
    pub(super) fn answer(&mut self) {
        // A stop is over with the job.
        let stops = self.job.checkpoints().completed().is_some_and(|newest| newest.kind.ends_job());
        if !self.requests.complete.is_empty() && !stops && self.tasks.have_obeyed() {
            self.requests.answer_complete();
        }
        if self.requests.failing.is_empty() && self.job.status() == JobStatus::Running {
            for answer in self.requests.failures.drain(..) {
                let _ = answer.send(Ok(()));
            }
        }
    }
}
