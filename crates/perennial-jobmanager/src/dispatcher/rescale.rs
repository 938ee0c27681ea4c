//! Wishes to run a job at another parallelism: looked at, recorded, and told to the JobMaster.

use std::sync::Arc;
use std::time::Duration;

use perennial_base::unix_ms;
use perennial_coordination::job::Event;
use perennial_coordination::validate;
use perennial_meta::{Command, JobRecord, Outcome, ReadError};
use perennial_rpc::dispatcher::RescaleJobError;
use perennial_types::{JobId, JobStatus, Parallelism, RequestId, Rescale, RescaleStep, VertexParallelism, WaitCause};

use super::Dispatcher;
use crate::error::{unexpected, unreadable, unwritten};
use crate::job_master::masters::{JobMasterHandle, Mail};
use crate::tasks::to_the_end;
use crate::upgrade::is_upgraded;

/// Time in which a JobMaster records that it has given up a rescale. Less than a member that forwards the request waits.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(3);

impl Dispatcher {
    /// Records a user's rescale. It replaces one that still waits for slots or for its checkpoint.
    pub(crate) async fn replace_rescale(
        self: &Arc<Self>,
        job: JobId,
        request: RequestId,
        wanted: Parallelism,
    ) -> Result<(), RescaleJobError> {
        self.meta.read_barrier().await.map_err(unwritten)?;
        let state = self.meta.state();
        // Read before the check of the request, so that a repeated request never withdraws itself.
        let pending = state.rescale(job).map_err(unreadable)?.filter(|(pending, _)| pending.is_under_way());
        if let Some((pending, _)) = pending
            && !state.knows_rescale(job, request).map_err(unreadable)?
            && let Some(record) = state.job(job).map_err(unreadable)?
        {
            // A request that is refused leaves the earlier one in effect.
            let plan = self.plan_rescale(&record, &wanted)?;
            let mut graph = record.graph.clone();
            graph.set_parallelism(&plan);
            // A job that has its new graph loses the way back with the rescale, so only a request that needs fewer slots is worth that.
            if pending.step != RescaleStep::Reshaped
                || plan == pending.before
                || graph.slots_needed() < record.graph.slots_needed()
            {
                self.withdraw_rescale(job, &pending).await?;
            }
        }
        self.rescale(job, request, wanted).await
    }

    /// Asks the JobMaster to give up a rescale, and waits until the log shows whether it has.
    async fn withdraw_rescale(&self, job: JobId, pending: &Rescale) -> Result<(), RescaleJobError> {
        let Rescale { request, step, .. } = *pending;
        let (state, mut applied) = (self.meta.state(), self.meta.applied());
        let deployments = state.deployments().map_err(unreadable)?;
        if let Some(owner) = deployments.iter().find(|it| it.rollout.as_ref().is_some_and(|it| it.request == request)) {
            let reason = format!("deployment {} is rescaling job {job}; try again when that has ended", owner.name);
            return Err(RescaleJobError::Refused { reason });
        }
        let lacks_slots = |master: JobMasterHandle| master.view.borrow().summary.wait_cause == Some(WaitCause::Slots);
        let is_waiting = match step {
            RescaleStep::Wanted => true,
            RescaleStep::Reshaped => is_upgraded(&self.meta) && self.masters.get(job).is_some_and(lacks_slots),
            RescaleStep::Stopping | RescaleStep::Done => false,
        };
        if is_waiting {
            self.masters.tell(job, Mail::Event(Event::RescaleWithdrawn { request, step })).await;
            let is_unchanged = || matches!(state.rescale(job), Ok(Some((now, _))) if now == *pending);
            let changed = async { while is_unchanged() && applied.changed().await.is_ok() {} };
            _ = tokio::time::timeout(WITHDRAWAL_TIMEOUT, changed).await;
        }
        Ok(())
    }

    /// Records a wish for another parallelism. What cannot be is refused before anything is written.
    pub(crate) async fn rescale(
        self: &Arc<Self>,
        job: JobId,
        request: RequestId,
        wanted: Parallelism,
    ) -> Result<(), RescaleJobError> {
        let this = Arc::clone(self);
        to_the_end(async move {
            this.meta.read_barrier().await.map_err(unwritten)?;
            let state = this.meta.state();
            if state.knows_rescale(job, request).map_err(unreadable)? {
                return Ok(());
            }
            let record = state.job(job).map_err(unreadable)?.ok_or(RescaleJobError::UnknownJob { job })?;
            let wanted = this.plan_rescale(&record, &wanted)?;
            let command = Command::RescaleJob { job, request, wanted, at_ms: unix_ms() };
            let written = this.leadership.write(command).await?;
            match written.outcome {
                Outcome::Done | Outcome::Ignored => {}
                Outcome::UnknownJob(job) => return Err(RescaleJobError::UnknownJob { job }),
                Outcome::AlreadyEnded(job, status) => return Err(RescaleJobError::AlreadyEnded { job, status }),
                Outcome::RescaleUnderWay(job) => {
                    let reason = format!("another rescale of job {job} is in progress; try again when it has ended");
                    return Err(RescaleJobError::Refused { reason });
                }
                outcome => return Err(unexpected(&outcome).into()),
            }
            this.tell_rescale(job, written.index).await.map_err(unreadable)?;
            Ok(())
        })
        .await
    }

    /// Tells the JobMaster what the log says of a wish. One that it knows changes nothing.
    pub(super) async fn tell_rescale(&self, job: JobId, index: u64) -> Result<(), ReadError> {
        if let Some((wish, _)) = self.meta.state().rescale(job)?.filter(|(wish, _)| wish.is_under_way()) {
            self.masters.tell(job, Mail::Event(Event::RescaleRequested { index, wish })).await;
        }
        Ok(())
    }

    pub(crate) fn plan_rescale(
        &self,
        record: &JobRecord,
        wanted: &Parallelism,
    ) -> Result<VertexParallelism, RescaleJobError> {
        let (job, status) = (record.job, record.status);
        if record.desired.ends(status) {
            return Err(RescaleJobError::AlreadyEnded { job, status });
        }
        let refused = |reason: String| RescaleJobError::Refused { reason };
        let plan = record.graph.at_parallelism(wanted).map_err(|error| refused(error.to_string()))?;
        let mut graph = record.graph.clone();
        graph.set_parallelism(&plan);
        validate(&graph).map_err(|error| refused(error.to_string()))?;
        let slots = graph.slots_needed();
        let is_growing = slots > record.graph.slots_needed();
        if self.settings.provisioning.as_ref().is_some_and(|it| is_growing && slots > it.policy.headroom(0)) {
            return Err(refused(format!(
                "the job would need {slots} slots, which exceeds slotmanager.number-of-slots.max"
            )));
        }
        let checkpoints = self.settings.checkpointing(&record.plan, &record.graph);
        // One that has not begun has nothing to lose.
        if checkpoints.when.interval.is_none() && status != JobStatus::Initializing {
            return Err(refused(
                "the job takes no checkpoints, so its state and source positions would be lost in a rescale; submit \
                 the job again with execution.checkpointing.interval set"
                    .to_owned(),
            ));
        }
        Ok(plan)
    }
}
