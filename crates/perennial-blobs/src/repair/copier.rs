//! Copies files to the members that lack them. Each member has its own task, so a slow one delays no other.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use perennial_base::{BoxFuture, boxed};
use perennial_rpc::blob::{Blob, PutBlobError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{ByteSize, FileDigest, JobManagerId};
use tokio::task::JoinSet;
use tracing::info;

use super::{Gap, Lists};
use crate::{BlobHandle, CopyError, Member, Priority, Roster};

/// The repair of each voter that answers. Dropping it stops the tasks.
#[derive(Default)]
pub(super) struct Copier(BTreeMap<JobManagerId, Target>);

struct Target {
    /// The files that the member has lacked since it began to answer this leader. The set never grows, so that late replicas of new
    /// files do not change the health verdict.
    backlog: HashSet<FileDigest>,
    /// At most one.
    task: JoinSet<Copied>,
    /// Whether the task began with files that no majority has.
    is_urgent: bool,
}

/// The result of one member's task.
pub(super) struct Copied {
    pub(super) to: JobManagerId,
    pub(super) files: Vec<Blob>,
    /// The first one.
    pub(super) failure: Option<String>,
    is_full: bool,
}

impl Copier {
    /// Removes the tasks that have ended, and returns their failures.
    pub(super) fn collect(&mut self) -> Vec<String> {
        let mut failures = Vec::new();
        for target in self.0.values_mut() {
            match target.task.try_join_next() {
                Some(Ok(copied)) => {
                    // A full disk is tolerated as long as the other members are a majority.
                    if copied.is_full {
                        target.backlog.clear();
                    }
                    failures.extend(copied.failure);
                }
                Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                _ => {}
            }
        }
        failures
    }

    /// Follows a new count. Returns the size of each backlog that is not empty.
    pub(super) fn update(&mut self, roster: &Roster, lists: &Lists, gaps: &[Gap]) -> BTreeMap<JobManagerId, usize> {
        let answering = Vec::from_iter(roster.voters().map(|voter| voter.id).filter(|id| lists.files.contains_key(id)));
        self.0.retain(|id, _| answering.contains(id));
        for id in answering {
            let lacking: HashSet<_> = gaps.iter().filter(|gap| gap.can_fill(id)).map(|gap| gap.file.digest).collect();
            let known = self.0.entry(id).and_modify(|target| target.backlog.retain(|file| lacking.contains(file)));
            known.or_insert_with(|| Target { backlog: lacking, task: JoinSet::new(), is_urgent: false });
        }
        self.0.iter().map(|(id, target)| (*id, target.backlog.len())).filter(|(_, files)| *files > 0).collect()
    }

    /// Starts a task for each voter that lacks files, has no task and does not lag. Files that no majority has replace a task that began without any,
    /// because its copies pause while jobs restart.
    pub(super) fn start(&mut self, handle: &BlobHandle, roster: &Roster, gaps: &[Gap]) {
        for voter in roster.voters() {
            let is_urgent = gaps.iter().any(|gap| gap.can_fill(voter.id) && gap.copies < roster.needed());
            if let Some(target) = self.0.get_mut(&voter.id)
                && (target.task.is_empty() || (is_urgent && !target.is_urgent))
                && !handle.lagging.contains(voter.id)
                && let Some(task) = copy_to(handle, roster, voter, gaps, Priority::Urgent)
            {
                (target.task, target.is_urgent) = (JoinSet::new(), is_urgent);
                target.task.spawn(task);
            }
        }
    }

    pub(super) fn stop(&mut self) {
        self.0.values_mut().for_each(|target| target.task = JoinSet::new());
    }

    pub(super) fn is_running(&self) -> bool {
        self.0.values().any(|target| !target.task.is_empty())
    }
}

/// The task that fills a member's gaps, if it has any. It copies one file at a time, because checkpoints need the same disk.
/// `priority` is for the files that no majority has.
pub(super) fn copy_to(
    handle: &BlobHandle,
    roster: &Roster,
    to: &Member,
    gaps: &[Gap],
    priority: Priority,
) -> Option<BoxFuture<'static, Copied>> {
    let mut gaps = Vec::from_iter(gaps.iter().filter(|gap| gap.can_fill(to.id)).cloned());
    if gaps.is_empty() {
        return None;
    }
    gaps.sort_by_key(|gap| (gap.copies, gap.file.bytes));
    let mut sources = roster.members.clone();
    // The bytes pass through this member anyway.
    sources.sort_by_key(|member| member.id != roster.this);
    let (handle, to, needed) = (handle.clone(), to.clone(), roster.needed());
    Some(boxed(async move {
        let mut copied = Copied { to: to.id, files: Vec::new(), failure: None, is_full: false };
        let mut is_failing = false;
        for gap in gaps {
            // Each attempt reads a file, so a bad disk is offered only the urgent ones.
            if (copied.is_full || is_failing) && gap.copies >= needed {
                break;
            }
            for from in sources.iter().filter(|member| gap.from.contains(&member.id)) {
                let priority = if gap.copies < needed { priority } else { Priority::Background };
                let Err(error) = handle.copy(gap.file, Duration::ZERO, from, &to, priority).await else {
                    handle.repaired_count.fetch_add(1, Ordering::Relaxed);
                    copied.files.push(gap.file);
                    break;
                };
                copied.failure.get_or_insert_with(|| error.to_string());
                match error {
                    CopyError::Write(
                        _,
                        PutBlobError::NoRoom { .. } | PutBlobError::Unavailable(Unavailable::NoRoom { .. }),
                    ) => copied.is_full = true,
                    CopyError::Write(_, PutBlobError::Unavailable(Unavailable::Store { .. })) => is_failing = true,
                    // The source may be damaged.
                    _ => continue,
                }
                break;
            }
        }
        if !copied.files.is_empty() {
            let bytes = ByteSize(copied.files.iter().map(|file| file.bytes).sum());
            info!(jobmanager = to.name, copies = copied.files.len(), %bytes, "stored files were copied to a JobManager");
        }
        copied
    }))
}
