//! Writes the intents of one job to the metadata log, one at a time, so that the log has them in the order in which they were decided.

use std::collections::VecDeque;
use std::time::Duration;

use perennial_base::{Backoff, boxed, next_output};
use perennial_coordination::job::{Event, Intent, IntentKind};
use perennial_meta::{Command, MetaStore, Outcome, WriteError};
use perennial_storage::StorageResolver;
use perennial_types::{JobId, Location};
use tokio::task::JoinSet;
use tracing::warn;

use super::storage;

/// First and longest wait between attempts to record something: the log is not there during an election.
const RECORD_RETRY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// The log entries of one intent.
pub(super) struct Entries {
    pub(super) kind: IntentKind,
    /// The savepoint that has stopped the job. It is marked as committed before the job's end is written.
    pub(super) stop_savepoint: Option<Location>,
    /// Written before `last`.
    pub(super) first: Vec<Command>,
    pub(super) last: Command,
    /// The revision of the exception history that `last` carries.
    pub(super) exceptions_revision: u64,
}

/// See the [module](self).
pub(super) struct LogWriter {
    meta: MetaStore,
    job: JobId,
    resolver: StorageResolver,
    /// Intents behind the one that is being written, oldest first.
    queue: VecDeque<Intent>,
    /// At most one write. It returns its result, and its revision of the exception history.
    writing: JoinSet<(Event, u64)>,
    index: u64,
    exceptions_revision: u64,
}

impl LogWriter {
    pub(super) fn new(meta: MetaStore, job: JobId, resolver: StorageResolver) -> Self {
        Self { meta, job, resolver, queue: VecDeque::new(), writing: JoinSet::new(), index: 0, exceptions_revision: 0 }
    }

    /// The index of the last entry that was written.
    pub(super) fn index(&self) -> u64 {
        self.index
    }

    /// The revision of the exception history that the log has.
    pub(super) fn exceptions_revision(&self) -> u64 {
        self.exceptions_revision
    }

    /// Queues an intent. The end of the job makes all queued intents obsolete.
    pub(super) fn push(&mut self, intent: Intent) {
        if matches!(intent, Intent::End { .. }) {
            self.queue.clear();
        }
        self.queue.push_back(intent);
    }

    /// Whether a queued intent records that the job restarts or fails.
    pub(super) fn has_queued_failure(&self) -> bool {
        self.queue.iter().any(|intent| matches!(intent, Intent::Restarting { .. } | Intent::Failing { .. }))
    }

    /// The intent to [`write`](Self::write) now; `None` while a write is in progress.
    pub(super) fn pop(&mut self) -> Option<Intent> {
        if self.writing.is_empty() { self.queue.pop_front() } else { None }
    }

    pub(super) fn write(&mut self, entries: Entries) {
        let Entries { kind, stop_savepoint, first, last, exceptions_revision } = entries;
        let (meta, job, resolver) = (self.meta.clone(), self.job, self.resolver.clone());
        self.writing.spawn(boxed(async move {
            if let Some(savepoint) = stop_savepoint {
                storage::note_committed(resolver, savepoint).await;
            }
            let recorded = async {
                for command in first {
                    record(&meta, job, command).await?;
                }
                record(&meta, job, last).await
            };
            let event = match recorded.await {
                Ok(index) => Event::Recorded { kind, index },
                Err(reason) => Event::NotRecorded { kind, reason },
            };
            (event, exceptions_revision)
        }));
    }

    /// The result of the write in progress; `None` if there is none. A panic of the write continues here. Cancel-safe.
    pub(super) async fn written(&mut self) -> Option<Event> {
        let (event, exceptions_revision) = next_output(&mut self.writing).await?;
        if let Event::Recorded { index, .. } = event {
            (self.index, self.exceptions_revision) = (index, exceptions_revision);
        }
        Some(event)
    }
}

/// Writes a command until it is committed, and returns where; or why it never will be.
///
/// Ends only with the task it runs in while the metadata store cannot write: a leader that has lost its quorum keeps what
/// it wants to record until it is deposed.
pub(crate) async fn record(meta: &MetaStore, job: JobId, command: Command) -> Result<u64, String> {
    let mut backoff = Backoff::new(RECORD_RETRY.0, RECORD_RETRY.1);
    loop {
        match meta.write(command.clone()).await {
            Ok(written) => {
                return match written.outcome {
                    Outcome::Done | Outcome::Ignored => Ok(written.index),
                    Outcome::UnknownJob(_) => Err("the job is no longer known to the cluster".to_owned()),
                    Outcome::AlreadyEnded(_, status) => Err(format!("the job has ended already: {status}")),
                    outcome => Err(format!("internal error: unexpected result {outcome:?}")),
                };
            }
            Err(error @ WriteError::TooLarge { .. }) => return Err(error.to_string()),
            Err(error) => {
                warn!(job_id = %job, command = command.name(), %error, "cannot write to the Raft log; retrying");
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }
    }
}
