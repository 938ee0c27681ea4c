//! The task that passes the ResourceManager's targets to a provider.

use std::time::{Duration, Instant};

use perennial_base::Backoff;
use perennial_coordination::provisioning::{REGISTRATION_TIMEOUT, Target};
use perennial_meta::MetaStore;
use perennial_types::format_duration;
use tracing::{info, warn};

use super::{Effect, Outcome, Provider, Status};
use crate::resource_manager::ResourceManagerHandle;

/// Pause between two plans.
const PLAN_INTERVAL: Duration = Duration::from_millis(200);

/// An unchanged target is applied again after this time, to replace crashed TaskManagers and undo the writes of others. It is also
/// the longest pause after a failure.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);

/// A failure whose text keeps changing is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) async fn run(mut provider: Box<dyn Provider>, resources: ResourceManagerHandle, meta: MetaStore) {
    let mut backoff = Backoff::new(PLAN_INTERVAL, RESYNC_INTERVAL);
    let mut applied: Option<(u32, Instant)> = None;
    let mut logged: Option<(String, Instant)> = None;
    let mut postponed_since: Option<Instant> = None;
    loop {
        tokio::time::sleep(PLAN_INTERVAL).await;
        let Some(target) = resources.plan().await else { return };
        let stops_some = !target.release.is_empty() || target.replaces_unregistered;
        let unchanged = applied.filter(|(count, _)| *count == target.count && !stops_some);
        if unchanged.is_some_and(|(_, at)| at.elapsed() < RESYNC_INTERVAL) {
            continue;
        }
        // Providers know no fences. A leader that was paused or cut off would take busy TaskManagers for idle or lost.
        if meta.read_barrier().await.is_err() {
            resources.abort(target, false).await;
            continue;
        }
        let Outcome { effect, mut status } = provider.apply(&target).await;
        postponed_since = (effect == Effect::Nothing).then(|| postponed_since.unwrap_or_else(Instant::now));
        let postponed = postponed_since.map(|since| since.elapsed()).unwrap_or_default();
        if let Some(problem) = missed_target(&target, postponed).filter(|_| status.failure().is_none()) {
            status = Status::Failing(format!("{problem}: {}", status.text()));
        }
        match status.failure() {
            Some(failure)
                if logged.as_ref().is_none_or(|(text, at)| text != failure && at.elapsed() >= LOG_INTERVAL) =>
            {
                warn!(failure, "provisioning of TaskManagers fails");
                logged = Some((failure.to_owned(), Instant::now()));
            }
            None if logged.take().is_some() => info!("provisioning of TaskManagers works again"),
            _ => {}
        }
        resources.report(status).await;
        applied = (effect == Effect::Applied).then(|| (target.count, Instant::now()));
        if applied.is_some() {
            backoff.reset();
            if unchanged.is_none() {
                info!(count = target.count, released = target.release.len(), "TaskManagers requested");
            }
        } else {
            resources.abort(target, effect == Effect::Unknown).await;
            tokio::time::sleep(backoff.next_wait()).await;
        }
    }
}

/// Why the target is not reached although the provider reports no failure. `postponed` is how long the provider has not acted.
fn missed_target(target: &Target, postponed: Duration) -> Option<String> {
    let timeout = format_duration(REGISTRATION_TIMEOUT);
    let not_stopped: Vec<&str> = target.not_stopped.iter().map(|name| name.0.as_str()).collect();
    Some(if target.is_overdue {
        format!("no new TaskManager has registered for {timeout}")
    } else if !not_stopped.is_empty() {
        format!(
            "the resource provider (resourcemanager.provider.*) has not stopped the released TaskManagers {}; if it \
             did not start them, stop them manually. The provider's last status",
            not_stopped.join(", ")
        )
    } else if target.is_churning {
        let busy: Vec<&str> = target.busy.iter().map(|name| name.0.as_str()).collect();
        format!(
            "the resource provider (resourcemanager.provider.*) keeps starting TaskManagers that are not needed; it \
             probably does not manage one of the busy TaskManagers [{}]",
            busy.join(", ")
        )
    } else if postponed >= REGISTRATION_TIMEOUT {
        format!(
            "removing idle TaskManagers has been postponed for {timeout}, because a Kubernetes rollout is in progress \
             or a pod that runs tasks is not ready"
        )
    } else {
        return None;
    })
}
