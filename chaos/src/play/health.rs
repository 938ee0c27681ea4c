//! Steps that wait for the cluster's health verdict.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial_client::query::{Reason, ReasonKind, Verdict};
use perennial_types::{CheckpointCause, JobId};

use super::Play;
use crate::evidence::{Stop, What};
use crate::journal::Now;

/// A cause must be reported for this long. An election or a restart that ends sooner does not explain a lasting stall.
const CAUSE_LASTS: Duration = Duration::from_secs(2);

impl Play<'_> {
    /// Waits until output advances, or the health verdict names why it does not.
    pub(super) fn wait_progress(&mut self) -> Result<(), Stop> {
        let first = self.journal.now().transactions.len();
        let mut unexplained = Instant::now();
        let cause = self.wait("job output, or a health status that explains why there is none", |play, now| {
            // The barriers of the first may have passed before the fault.
            if now.checkpoints_committed_from(first) >= 2 {
                return Ok(None);
            }
            let cause = play.cause_of_stall(now).inspect_err(|_| unexplained = Instant::now())?;
            ensure!(
                unexplained.elapsed() >= CAUSE_LASTS,
                "the job has no output; the health check reports `{cause}`, but that is too recent to explain it"
            );
            Ok(Some(cause))
        })?;
        if let Some(cause) = cause {
            self.journal.record(What::Stalled(cause));
        }
        Ok(())
    }

    fn cause_of_stall(&self, now: &Now) -> Result<String> {
        if self.leader(now, &[]).is_err() {
            ensure!(self.may_lack_quorum(), "a majority of the JobManagers is running, but there is no leader");
            return Ok("no leader".to_owned());
        }
        let reasons = self.reasons(now)?;
        let cause = reasons.iter().find(|reason| stops_job(reason, now.job, self.turns_slow()));
        cause.map(describe).with_context(|| {
            format!(
                "the health check reports no problem that would stop the job; it reports [{}]",
                Vec::from_iter(reasons.iter().map(describe)).join("; ")
            )
        })
    }

    /// Waits until the verdict has nothing against the JobManagers, their files and the TaskManagers.
    pub(super) fn wait_healthy(&mut self) -> Result<(), Stop> {
        self.wait("a healthy cluster", |play, now| {
            let problem = play.reasons(now)?.iter().find(|it| it.verdict != Verdict::Healthy && it.job.is_none());
            problem.map_or(Ok(()), |problem| anyhow::bail!(describe(problem)))
        })
    }

    fn reasons<'n>(&self, now: &'n Now) -> Result<&'n [Reason]> {
        let health = now.health.as_ref().filter(|(asked, _)| *asked > self.changed);
        Ok(&health.context("the leader does not report the cluster's health")?.1)
    }
}

/// A degraded group or another job's trouble is no reason for this job to stand still.
fn stops_job(reason: &Reason, job: Option<JobId>, turns_slow: bool) -> bool {
    // Every stall makes a checkpoint slow, so accepting this reason would also excuse a lost barrier or a deadlock.
    // A leader of 0.1.5 names no cause, so its reason may be such a one.
    match (reason.kind, reason.checkpoint_cause) {
        (_, Some(CheckpointCause::BusySubtask)) => return turns_slow && reason.job == job,
        (ReasonKind::Checkpoints, None | Some(CheckpointCause::SilentSubtask)) => return false,
        _ => {}
    }
    reason.verdict == Verdict::Unavailable
        || reason.kind == ReasonKind::FilesLost
        || (reason.verdict == Verdict::Degraded && reason.job.is_some() && reason.job == job)
}

fn describe(reason: &Reason) -> String {
    if reason.detail.is_empty() { reason.to_string() } else { format!("{reason} ({})", reason.detail) }
}
