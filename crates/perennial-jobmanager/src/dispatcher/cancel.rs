//! Cancels jobs. A user's cancellation first lets the sinks commit a [final checkpoint](final_checkpoint), because sources may have
//! confirmed rows that the sinks still hold back.
//!
//! The request for that checkpoint is in the log, so any leader enforces its deadline.

use std::sync::Arc;
use std::time::Duration;

use perennial_base::unix_ms;
use perennial_coordination::deployment::awaits_final_commit;
use perennial_coordination::job::Event;
use perennial_meta::{Command, Outcome, ReadError, RequestedSnapshot, StateReader};
use perennial_rpc::dispatcher::{CancelJobError, RequestSnapshotError};
use perennial_types::{JobId, JobStatus, RequestId};
use tokio::time::timeout;
use tracing::warn;

use super::Dispatcher;
use crate::checkpoints::final_checkpoint;
use crate::deployments::request_state;
use crate::error::{unexpected, unreadable};
use crate::job_master::masters::Mail;
use crate::tasks::to_the_end;

/// Begins the id of a cancellation's final checkpoint. The rest is from the id of the cancellation.
const MARK: [u8; 8] = *b"cancel-f";

/// How long the response waits for the final commit, so that the caller's next request finds the job ended. It is well below the
/// deadline of a call.
const RESPONSE_DELAY_MAX: Duration = Duration::from_secs(5);

/// Time between two checks while a cancellation waits.
const POLL: Duration = Duration::from_millis(250);

/// Time between two checks otherwise. A write with an unknown outcome notifies nobody when it is committed.
const RESYNC: Duration = Duration::from_secs(5);

impl Dispatcher {
    /// Ends a job for a user. Returns once the job has ended or is being cancelled, or else a few seconds after the wish is recorded.
    pub(crate) async fn commit_and_cancel(
        self: &Arc<Self>,
        job: JobId,
        request: RequestId,
    ) -> Result<(), CancelJobError> {
        let (state, own) = (self.meta.state(), final_request(request));
        match logged_request(&state, job).map_err(unreadable)? {
            Some(logged) if logged.request.request == own || is_live(&state, job) => {}
            None if self.needs_final_commit(job, request).map_err(unreadable)? => {
                match self.request_final_checkpoint(job, own).await {
                    Ok(()) => self.cancelling.notify_one(),
                    Err(RequestSnapshotError::Unavailable(error)) => return Err(error.into()),
                    Err(_) => return self.cancel(job, request).await,
                }
            }
            _ => return self.cancel(job, request).await,
        }
        let mut applied = self.meta.applied();
        let ended = async { while is_live(&state, job) && applied.changed().await.is_ok() {} };
        _ = timeout(RESPONSE_DELAY_MAX, ended).await;
        Ok(())
    }

    /// Whether a job commits before it ends. One that does not retains the checkpoint with its output.
    ///
    /// More output would keep a job from being restored from the savepoint that it has just taken, and a bounded job from being run
    /// again. A deployment's next job continues from the retained checkpoint.
    fn needs_final_commit(&self, job: JobId, request: RequestId) -> Result<bool, ReadError> {
        let state = self.meta.state();
        let runs = state.job(job)?.is_some_and(|it| it.status == JobStatus::Running && !it.graph.is_bounded());
        Ok(runs
            && self.takeover.obstacle_for(job).is_none()
            && final_checkpoint::has_output_in_checkpoint(&state, job)?
            && state.snapshot_requests(job)?.iter().all(|savepoint| savepoint.request.request != request)
            && state.deployments()?.iter().all(|deployment| deployment.job != Some(job)))
    }

    /// Records the wish to cancel a job at once.
    pub(crate) async fn cancel(self: &Arc<Self>, job: JobId, request: RequestId) -> Result<(), CancelJobError> {
        let this = Arc::clone(self);
        to_the_end(async move {
            let written = this.leadership.write(Command::CancelJob { job, request, at_ms: unix_ms() }).await?;
            match written.outcome {
                Outcome::Done | Outcome::Ignored => {
                    this.tell_cancelled(job, written.index).await;
                    Ok(())
                }
                Outcome::UnknownJob(job) => Err(CancelJobError::UnknownJob { job }),
                Outcome::AlreadyEnded(job, status) => Err(CancelJobError::AlreadyEnded { job, status }),
                outcome => Err(unexpected(&outcome).into()),
            }
        })
        .await
    }

    pub(super) async fn tell_cancelled(&self, job: JobId, index: u64) {
        self.masters.tell(job, Mail::Event(Event::CancelRequested { index })).await;
    }

    /// Cancels the jobs whose final commit has failed or is overdue. Returns whether it has found any cancellation in progress.
    async fn cancel_overdue(self: &Arc<Self>) -> Result<bool, ReadError> {
        let (state, mut has_found) = (self.meta.state(), false);
        for head in state.job_heads()?.into_iter().filter(|head| !head.desired.ends(head.status)) {
            let Some(logged) = logged_request(&state, head.job)? else { continue };
            has_found = true;
            let (request, waited) = (logged.request.request, Duration::from_millis(unix_ms().abs_diff(logged.at_ms)));
            if !awaits_final_commit(head.status, &request_state(logged), waited)
                && let Err(CancelJobError::Unavailable(error)) = self.cancel(head.job, request).await
            {
                warn!(job_id = %head.job, %error, "cannot record the cancellation of a job; retrying");
            }
        }
        Ok(has_found)
    }
}

/// Enforces the deadline of cancellations for as long as this future is polled.
pub(crate) async fn supervise(dispatcher: Arc<Dispatcher>) {
    loop {
        let has_found = dispatcher.cancel_overdue().await.unwrap_or_else(|error| {
            warn!(%error, "cannot read the cancellations from the metadata store");
            false
        });
        _ = timeout(if has_found { POLL } else { RESYNC }, dispatcher.cancelling.notified()).await;
    }
}

fn final_request(cancellation: RequestId) -> RequestId {
    let mut bytes = *cancellation.as_bytes();
    bytes.split_at_mut(MARK.len()).0.copy_from_slice(&MARK);
    RequestId::from_bytes(bytes)
}

/// The final checkpoint that the first cancellation of a job has requested.
fn logged_request(state: &StateReader, job: JobId) -> Result<Option<RequestedSnapshot>, ReadError> {
    Ok(state.snapshot_requests(job)?.into_iter().find(|known| known.request.request.as_bytes().starts_with(&MARK)))
}

fn is_live(state: &StateReader, job: JobId) -> bool {
    state.job_head(job).ok().flatten().is_some_and(|head| !head.desired.ends(head.status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_of_a_cancellation_keeps_its_bytes() {
        let logged = final_checkpoint::request(final_request(RequestId::from_bytes(*b"0123456789abcdef")));
        assert_eq!((logged.request.as_bytes(), &logged.salt.to_be_bytes()), (b"cancel-f89abcdef", b"finalchk"));
    }
}
