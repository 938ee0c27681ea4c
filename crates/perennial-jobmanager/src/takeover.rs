//! Whether the jobs of a restored cluster may start.
//!
//! ```text
//! Pending ── the predecessors stay silent, or an operator declares them lost ──> Done
//! Drill      (as long as `jobmanager.backup.drill` is set)
//! ```
//! Only jobs that come from the backup wait, and only until the log has the takeover. The [`coordinator`] advances the phase.

pub(crate) mod coordinator;

use std::collections::BTreeMap;

use perennial_meta::{ReadError, StateReader};
use perennial_types::JobId;
use tokio::sync::watch;

/// What a drill has found: the location that a job would resume from, if any, or why it could not resume.
pub(crate) type Finding = Result<Option<String>, String>;

/// Shown for a job that a drill has not checked yet.
pub(crate) const UNCHECKED: &str = "the test restore has not checked this job yet";

/// See the [module](self).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// All jobs may run. A cluster that was never restored begins here.
    Done,
    /// Inherited jobs wait, for this reason.
    Pending(String),
    /// No job runs.
    Drill(BTreeMap<JobId, Finding>),
}

/// The phase under one leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Takeover {
    state: StateReader,
    phase: watch::Sender<Phase>,
}

impl Takeover {
    pub(crate) fn new(state: StateReader, is_drill: bool) -> Result<Self, ReadError> {
        let phase = match state.pending_predecessors()?.first() {
            _ if is_drill => Phase::Drill(BTreeMap::new()),
            Some(first) => Phase::Pending(format!(
                "a check whether cluster {}, which the backup is from, is still running",
                first.cluster
            )),
            None => Phase::Done,
        };
        Ok(Self { state, phase: watch::Sender::new(phase) })
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Has no effect once the takeover is done.
    pub(crate) fn enter(&self, next: Phase) {
        self.phase.send_if_modified(|phase| {
            let changes = *phase != Phase::Done && *phase != next;
            if changes {
                *phase = next;
            }
            changes
        });
    }

    /// Records what a drill has found of a job.
    pub(crate) fn report(&self, job: JobId, finding: Finding) {
        self.phase.send_modify(|phase| {
            if let Phase::Drill(findings) = phase {
                findings.insert(job, finding);
            }
        });
    }

    pub(crate) fn is_drill(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Drill(_))
    }

    /// What anything that comes from the backup waits for.
    pub(crate) fn obstacle(&self) -> Option<String> {
        match &*self.phase.borrow() {
            Phase::Done => None,
            Phase::Pending(reason) => Some(reason.clone()),
            Phase::Drill(_) => Some("the end of the test restore (jobmanager.backup.drill)".to_owned()),
        }
    }

    /// What a job waits for before it may start.
    pub(crate) fn obstacle_for(&self, job: JobId) -> Option<String> {
        let obstacle = self.obstacle()?;
        let Phase::Drill(findings) = &*self.phase.borrow() else {
            return (self.state.is_as_restored(job) != Ok(false)).then_some(obstacle);
        };
        Some(match findings.get(&job) {
            None => format!("{obstacle}; {UNCHECKED}"),
            Some(Ok(Some(location))) => format!("{obstacle}; the job would resume from {location}"),
            Some(Ok(None)) => format!("{obstacle}; the job would start without state"),
            Some(Err(problem)) => format!("{obstacle}; the job could not resume: {problem}"),
        })
    }
}
