//! Forgetting ended jobs, so that a cluster that runs a thousand jobs a day is as small as on its first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_meta::{Command, JobHead, Outcome, StateReader};
use perennial_types::JobId;
use perennial_types::deployment::record::Deployment;
use tracing::{debug, warn};

use super::Dispatcher;

/// How often ended jobs are looked through when none has ended. The age of a job is not a matter of seconds.
const PERIOD: Duration = Duration::from_secs(10);

/// After the end of a job, others that end within this time are forgotten with it in one entry.
const GATHER: Duration = Duration::from_secs(1);

/// Jobs forgotten in one entry.
const BATCH_MAX: usize = 1000;

/// Forgets ended jobs over the number or age to keep, and looks after writes of unknown outcome.
pub(crate) async fn run(dispatcher: Arc<Dispatcher>) {
    let mut ended = Ended::default();
    loop {
        tokio::select! {
            () = dispatcher.job_ended.notified() => tokio::time::sleep(GATHER).await,
            () = tokio::time::sleep(if dispatcher.leadership.is_unsure() { GATHER } else { PERIOD }) => {}
        }
        if dispatcher.leadership.is_unsure() {
            dispatcher.catch_up_all().await;
        }
        forget(&dispatcher, &mut ended).await;
    }
}

/// When this leadership has seen first that a job has ended. Ages are counted from there: the time of day may be hours wrong, here or where the job
/// ended, and a job that is listed longer after a change of leader does no harm.
#[derive(Default)]
struct Ended(BTreeMap<JobId, Instant>);

impl Ended {
    /// Takes note of the jobs that have ended; the others are forgotten.
    fn look(&mut self, heads: &[JobHead], now: Instant) {
        let ended = heads.iter().filter(|head| head.ended_ms.is_some());
        let since = |job| self.0.get(&job).copied().unwrap_or(now);
        self.0 = ended.map(|head| (head.job, since(head.job))).collect();
    }

    fn is_older(&self, job: JobId, than: Duration, now: Instant) -> bool {
        self.0.get(&job).is_some_and(|since| now.saturating_duration_since(*since) >= than)
    }
}

async fn forget(dispatcher: &Dispatcher, ended: &mut Ended) {
    let Dispatcher { meta, settings, masters, .. } = dispatcher;
    let heads = match meta.state().job_heads() {
        Ok(heads) => heads,
        Err(error) => return warn!(%error, "cannot read the jobs from the metadata store"),
    };
    let now = Instant::now();
    ended.look(&heads, now);
    let is_old = |job| ended.is_older(job, settings.job_expiration, now);
    let mut jobs = to_forget(heads, settings.jobs_kept, is_old);
    // The log would refuse to forget these, in one entry after the other.
    for pinned in meta.state().deployments().unwrap_or_default().iter().flat_map(Deployment::pinned_jobs) {
        jobs.retain(|job| *job != pinned);
    }
    if jobs.is_empty() {
        return;
    }
    let successors = match dispatcher.successors() {
        Ok(successors) => successors,
        Err(error) => return warn!(%error, "cannot read the checkpoints of ended jobs"),
    };
    // A job whose executors are still being stopped is not forgotten yet.
    let may_go = |job: &JobId| {
        masters.get(*job).is_none()
            && !successors.contains(job)
            && !keeps_checkpoints(&meta.state(), *job)
            && !dispatcher.prevents_skipping(*job).unwrap_or(true)
    };
    let jobs: Vec<JobId> = jobs.into_iter().filter(may_go).take(BATCH_MAX).collect();
    if jobs.is_empty() {
        return;
    }
    match meta.write(Command::ForgetJobs { jobs }).await {
        Ok(written) => {
            if let Outcome::Forgotten { jobs, artifacts } = written.outcome {
                debug!(jobs = jobs.len(), artifacts = artifacts.len(), "ended jobs forgotten");
            }
        }
        Err(error) => debug!(%error, "ended jobs not forgotten yet"),
    }
}

/// Whether the log's record of a job is all that names a savepoint or a retained checkpoint, because the cluster keeps it. The job is listed until
/// somebody disposes of that.
fn keeps_checkpoints(state: &StateReader, job: JobId) -> bool {
    let completed = state.checkpoints(job).unwrap_or_else(|error| {
        warn!(%error, "cannot read the checkpoints of an ended job");
        Vec::new()
    });
    completed.iter().any(|completed| completed.location.cluster_job() == Some(job))
}

/// The oldest ended jobs over `kept`, and all that ended long ago.
fn to_forget(heads: Vec<JobHead>, kept: usize, is_old: impl Fn(JobId) -> bool) -> Vec<JobId> {
    let mut ended: Vec<(u64, JobId)> = heads.into_iter().filter_map(|head| Some((head.ended_ms?, head.job))).collect();
    ended.sort_unstable();
    let surplus = ended.len().saturating_sub(kept);
    ended
        .into_iter()
        .enumerate()
        .filter(|(position, (_, job))| *position < surplus || is_old(*job))
        .map(|(_, (_, job))| job)
        .collect()
}

#[cfg(test)]
mod tests {
    use perennial_meta::DesiredState;
    use perennial_types::{ArtifactDigest, JobStatus, RequestId};

    use super::*;

    fn head(number: u8, ended_ms: Option<u64>) -> JobHead {
        JobHead {
            job: JobId::from_bytes([number; 16]),
            request: RequestId::from_bytes([number; 16]),
            name: String::new(),
            artifact: ArtifactDigest::from_bytes([0; 32]),
            status: if ended_ms.is_some() { JobStatus::Finished } else { JobStatus::Running },
            desired: DesiredState::Running,
            cancel_request: None,
            submitted_ms: 0,
            ended_ms,
            status_times: Vec::new(),
            failure: None,
            restarts: 0,
        }
    }

    #[test]
    fn the_oldest_over_the_number_and_all_over_the_age_are_forgotten() {
        let heads = || vec![head(1, Some(50)), head(2, None), head(3, Some(10)), head(4, Some(90))];
        let forgotten = |kept, old: &[u8]| -> Vec<u8> {
            let is_old = |job: JobId| old.contains(&job.as_bytes()[0]);
            to_forget(heads(), kept, is_old).iter().map(|job| job.as_bytes()[0]).collect()
        };
        assert_eq!(forgotten(3, &[]), [] as [u8; 0]);
        assert_eq!(forgotten(2, &[]), [3]);
        assert_eq!(forgotten(0, &[]), [3, 1, 4], "running jobs are never forgotten");
        assert_eq!(forgotten(3, &[1, 2, 3]), [3, 1]);
    }

    /// Job 1 ended at a time that this leader's clock takes for long ago, or for years ahead.
    #[test]
    fn the_time_of_day_makes_no_job_older() {
        let (mut ended, start, hour) = (Ended::default(), Instant::now(), Duration::from_secs(3600));
        let job = JobId::from_bytes([1; 16]);
        for (after, ended_ms, is_old) in [
            (hour / 2, Some(0), false),
            (hour, Some(u64::MAX), false),
            (hour * 2, Some(7), true),
            (hour * 3, None, false),
        ] {
            ended.look(&[head(1, ended_ms)], start + after);
            assert_eq!(ended.is_older(job, hour, start + after), is_old, "{after:?}");
        }
    }
}
