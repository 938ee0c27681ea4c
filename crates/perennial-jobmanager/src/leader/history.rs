//! The timing history: measures how this leadership took over, and records it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_base::boxed;
use perennial_base::{next_output, unix_ms};
use perennial_meta::{Beginning, Command};
use perennial_rpc::dispatcher::query::{OutageEvent, QuorumLoss};
use perennial_types::{ElectionCause, JobId, JobStatus, TakeOver, TaskManagerId};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::dispatcher::ended::EndedJobs;
use crate::job_master::masters::Masters;
use crate::leadership::Leadership;
use crate::outages::contacts::Contacts;
use crate::outages::{OutageRecorder, QUORUM_LOSS_MIN};
use crate::resource_manager::session::Sessions;

/// A phase that takes longer is not recorded.
const PHASE_TIMEOUT: Duration = Duration::from_secs(60);

/// How often an incomplete take-over is recorded, if it has advanced. A quick one costs a single log entry.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// What a take-over is complete with.
#[derive(Default)]
pub(crate) struct Awaited {
    /// TaskManagers that run something by the log.
    pub(crate) taskmanagers: BTreeSet<TaskManagerId>,
    /// Jobs that have been deployed, and how often each had been restarted.
    pub(crate) jobs: Vec<(JobId, u32)>,
}

pub(super) struct FailoverTimer {
    pub(super) leadership: Arc<Leadership>,
    pub(super) sessions: Arc<Sessions>,
    pub(super) masters: Arc<Masters>,
    pub(super) ended: EndedJobs,
    pub(super) contacts: Contacts,
    pub(super) outages: OutageRecorder,
}

impl FailoverTimer {
    /// Records the phases of the take-over as they end. Some never do, as when a TaskManager was lost with the old leader.
    pub(super) fn start(self, awaited: Awaited) {
        let leadership = Arc::clone(&self.leadership);
        let Leadership { meta, epoch, .. } = &*leadership;
        let Some(beginning) = meta.beginning().filter(|beginning| beginning.epoch == *epoch) else { return };
        // A leader that no quorum heard for a moment begins again in its epoch. How it took over is told once.
        if matches!(meta.state().take_over(*epoch), Ok(Some(TakeOver { adopted_us: Some(_), .. }))) {
            return;
        }
        leadership.spawn("take-over-history", self.measure_take_over(beginning, awaited));
    }

    async fn measure_take_over(self, beginning: Beginning, awaited: Awaited) {
        let Beginning { cause, lost, .. } = beginning;
        let since_lost = |at: Instant| at.saturating_duration_since(lost).as_micros() as u64;
        let mut take_over = TakeOver {
            cause,
            lost_ms: unix_ms().saturating_sub(lost.elapsed().as_millis() as u64),
            elected_us: since_lost(beginning.elected),
            first_commit_us: since_lost(beginning.serving),
            attached_us: None,
            adopted_us: None,
            first_checkpoint_us: None,
            taskmanagers: awaited.taskmanagers.len() as u32,
            jobs_adopted: 0,
            jobs_restarted: 0,
        };
        let (progress, mut measured) = watch::channel(take_over);
        measured.mark_changed();
        let attached = async {
            let at = self.all_attached(&awaited.taskmanagers).await;
            progress.send_modify(|phases| phases.attached_us = Some(since_lost(at)));
        };
        let adopted = async {
            let at = self.all_reconciled(&awaited.jobs).await;
            progress.send_modify(|phases| phases.adopted_us = Some(since_lost(at)));
        };
        let checkpoint = async {
            let at = self.first_checkpoint(&awaited.jobs).await;
            progress.send_modify(|phases| phases.first_checkpoint_us = at.map(since_lost));
        };
        let ended = CancellationToken::new();
        let measure = async {
            _ = timeout(PHASE_TIMEOUT, async { tokio::join!(attached, adopted, checkpoint) }).await;
            ended.cancel();
        };
        // Concurrent, so that a slow write does not lengthen a phase.
        let record = async {
            let gap = self.measure_outage(beginning, take_over).await;
            let mut is_last = false;
            while !is_last {
                is_last = timeout(RECORD_INTERVAL, ended.cancelled()).await.is_ok();
                if measured.has_changed().unwrap_or(false) {
                    take_over = with_gap(*measured.borrow_and_update(), gap);
                    (take_over.jobs_adopted, take_over.jobs_restarted) = self.count_adopted(&awaited.jobs);
                    self.write_take_over(take_over).await;
                }
            }
        };
        tokio::join!(boxed(measure), boxed(record));
        info!(epoch = %self.leadership.epoch, %cause, ?take_over, "took over");
    }

    /// Records the time before this leadership if it was an outage. Returns the time from the last quorum until the election, unless
    /// `measured` is more precise: this member's own measurement begins at its start at the earliest.
    async fn measure_outage(&self, beginning: Beginning, measured: TakeOver) -> Option<Duration> {
        let Beginning { epoch, cause, elected, .. } = beginning;
        let leaderships = self.leadership.meta.state().leaderships().ok()?;
        let previous =
            leaderships.iter().rfind(|it| it.epoch < epoch).filter(|_| cause != ElectionCause::HandedOver)?;
        let is_restart = cause == ElectionCause::FirstStart;
        let is_slow = |take_over: TakeOver| Duration::from_micros(take_over.first_commit_us) >= QUORUM_LOSS_MIN;
        let gap = self.contacts.gap_after(previous.epoch, elected).await;
        let gap = gap.filter(|gap| is_restart || is_slow(measured) || *gap >= QUORUM_LOSS_MIN);
        let take_over = with_gap(measured, gap);
        // Without a known contact, a start may be that of a cluster which was restored from a backup.
        if (is_restart && gap.is_some()) || (!is_restart && is_slow(take_over)) {
            let (start_ms, end_ms) = (take_over.lost_ms, take_over.lost_ms + take_over.first_commit_us / 1000);
            self.outages.record(OutageEvent::QuorumRegained(QuorumLoss { epoch, start_ms, end_ms }));
        }
        gap
    }

    async fn write_take_over(&self, take_over: TakeOver) {
        let epoch = self.leadership.epoch;
        if let Err(error) = self.leadership.meta.write(Command::RecordTakeOver { epoch, take_over }).await {
            warn!(%epoch, %error, "cannot record how long the JobManager failover took");
        }
    }

    /// Resolves when all these TaskManagers have registered.
    async fn all_attached(&self, taskmanagers: &BTreeSet<TaskManagerId>) -> Instant {
        let mut registered = self.sessions.registrations();
        loop {
            registered.borrow_and_update();
            if taskmanagers.iter().all(|taskmanager| self.sessions.get(taskmanager).is_some()) {
                return Instant::now();
            }
            if registered.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Resolves when none of these jobs waits for reports any more.
    async fn all_reconciled(&self, jobs: &[(JobId, u32)]) -> Instant {
        for (job, _) in jobs {
            let Some(handle) = self.masters.get(*job) else { continue };
            let mut view = handle.view;
            // A JobMaster that has ended waits for nothing.
            _ = view.wait_for(|view| view.summary.status != JobStatus::Reconciling).await;
        }
        Instant::now()
    }

    /// Resolves when one of these jobs has completed a checkpoint under this leader; to nothing when none takes any.
    async fn first_checkpoint(&self, jobs: &[(JobId, u32)]) -> Option<Instant> {
        let mut waiting = JoinSet::new();
        for (job, _) in jobs {
            let Some(handle) = self.masters.get(*job) else { continue };
            if handle.about.checkpointing.when.interval.is_some() {
                let mut view = handle.view;
                waiting.spawn(boxed(async move {
                    view.wait_for(|view| view.first_checkpoint.is_some()).await.ok()?.first_checkpoint
                }));
            }
        }
        while let Some(first) = next_output(&mut waiting).await {
            // A job that has ended completes none.
            if first.is_some() {
                return first;
            }
        }
        None
    }

    /// How many of these jobs were adopted as they were, and how many lost tasks.
    fn count_adopted(&self, jobs: &[(JobId, u32)]) -> (u32, u32) {
        let (mut adopted, mut restarted) = (0, 0);
        for (job, restarts) in jobs {
            let live = self.masters.get(*job).map(|handle| handle.view.borrow().summary.clone());
            let summary = live.or_else(|| Some(self.ended.get(*job)?.summary.clone()));
            match summary.map(|summary| (summary.status, summary.restarts)) {
                Some((JobStatus::Reconciling, _)) | None => {}
                Some((JobStatus::Restarting | JobStatus::Failing | JobStatus::Failed, _)) => restarted += 1,
                Some((_, now)) if now > *restarts => restarted += 1,
                Some(_) => adopted += 1,
            }
        }
        (adopted, restarted)
    }
}

/// The same phases, measured from `gap` before the election.
fn with_gap(measured: TakeOver, gap: Option<Duration>) -> TakeOver {
    let Some(gap) = gap else { return measured };
    let gap_us = gap.as_micros() as u64;
    let shift = |us: u64| us.saturating_sub(measured.elected_us).saturating_add(gap_us);
    TakeOver {
        lost_ms: (measured.lost_ms + measured.elected_us / 1000).saturating_sub(gap_us / 1000),
        elected_us: gap_us,
        first_commit_us: shift(measured.first_commit_us),
        attached_us: measured.attached_us.map(shift),
        adopted_us: measured.adopted_us.map(shift),
        first_checkpoint_us: measured.first_checkpoint_us.map(shift),
        ..measured
    }
}
