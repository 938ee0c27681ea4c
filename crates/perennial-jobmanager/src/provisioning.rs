//! Starts and releases TaskManagers: a task of the leader that passes the ResourceManager's targets to a provider.
//!
//! The decisions are in `perennial_coordination::provisioning`. A target is an absolute number, so applying it again is harmless,
//! and a new leader needs nothing from the previous one.

mod command;
#[cfg(feature = "kubernetes")]
mod kubernetes;

use std::convert::Infallible;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use perennial_base::{Backoff, OnError, TaskGroup, boxed};
use perennial_coordination::provisioning::{LimitsError, Policy, REGISTRATION_TIMEOUT, Target};
use perennial_meta::MetaStore;
use perennial_types::config::options;
use perennial_types::{Configuration, format_duration};
use tracing::{info, warn};

use self::command::ShellCommand;
#[cfg(feature = "kubernetes")]
use self::kubernetes::Kubernetes;
use crate::resource_manager::ResourceManagerHandle;

/// Pause between two plans.
const PLAN_INTERVAL: Duration = Duration::from_millis(200);

/// An unchanged target is applied again after this time, to replace crashed TaskManagers and undo the writes of others. It is also
/// the longest pause after a failure.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);

/// A failure whose text keeps changing is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Starts and stops TaskManagers.
#[async_trait]
trait Provider: Send {
    /// Carries out a target within a deadline, without waiting for TaskManagers to register.
    async fn apply(&mut self, target: &Target) -> Outcome;
}

struct Outcome {
    effect: Effect,
    status: Status,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Applied,
    Nothing,
    /// Released TaskManagers may be stopping.
    Unknown,
}

/// The state of provisioning, for the log, the health verdict and waiting jobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Status {
    Working(String),
    Failing(String),
}

impl Status {
    pub(crate) fn failure(&self) -> Option<&str> {
        match self {
            Self::Working(_) => None,
            Self::Failing(failure) => Some(failure),
        }
    }

    pub(crate) fn text(&self) -> &str {
        let (Self::Working(text) | Self::Failing(text)) = self;
        text
    }
}

/// The options of provisioning contradict each other.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProvisioningError {
    /// Both providers are configured.
    #[error("set only one of resourcemanager.provider.kubernetes-deployment and resourcemanager.provider.command")]
    TwoProviders,
    /// The Kubernetes provider is configured, but not compiled.
    #[cfg(not(feature = "kubernetes"))]
    #[error(
        "resourcemanager.provider.kubernetes-deployment needs a binary that is built with the feature `kubernetes`"
    )]
    KubernetesNotBuilt,
    /// The limits cannot be met.
    #[error(transparent)]
    Limits(#[from] LimitsError),
}

/// The options of provisioning.
#[derive(Debug, Clone)]
pub(crate) struct Provisioning {
    pub(crate) policy: Policy,
    provider: ProviderConfig,
}

#[derive(Debug, Clone)]
enum ProviderConfig {
    #[cfg(feature = "kubernetes")]
    Kubernetes {
        deployment: String,
    },
    Command(ShellCommand),
}

impl Provisioning {
    /// `None` for a standalone cluster.
    pub(crate) fn new(config: &Configuration) -> Result<Option<Self>, ProvisioningError> {
        let provider = match (config.get(&options::PROVIDER_DEPLOYMENT), config.get(&options::PROVIDER_COMMAND)) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => return Err(ProvisioningError::TwoProviders),
            #[cfg(feature = "kubernetes")]
            (Some(deployment), None) => ProviderConfig::Kubernetes { deployment },
            #[cfg(not(feature = "kubernetes"))]
            (Some(_), None) => return Err(ProvisioningError::KubernetesNotBuilt),
            (None, Some(line)) => ProviderConfig::Command(ShellCommand::new(line, config)),
        };
        Ok(Some(Self { policy: Policy::new(config)?, provider }))
    }

    /// Provisions until the leader's tasks stop.
    pub(crate) fn spawn(&self, tasks: &TaskGroup, resources: ResourceManagerHandle, meta: MetaStore) {
        let provider: Box<dyn Provider> = match self.provider.clone() {
            #[cfg(feature = "kubernetes")]
            ProviderConfig::Kubernetes { deployment } => Box::new(Kubernetes::new(deployment)),
            ProviderConfig::Command(command) => Box::new(command),
        };
        let token = tasks.token().clone();
        tasks.spawn("provisioning", OnError::Report, async move {
            token.run_until_cancelled(boxed(run(provider, resources, meta))).await;
            Ok::<(), Infallible>(())
        });
    }
}

async fn run(mut provider: Box<dyn Provider>, resources: ResourceManagerHandle, meta: MetaStore) {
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

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn options_are_validated_only_with_a_provider() {
        let mut config = Configuration::new();
        let mut add = |key: &str, value| {
            config.set(key, value, Origin::Flag(key.to_owned())).unwrap();
            Provisioning::new(&config)
        };
        assert!(matches!(add(options::SLOTS_MAX.key, "0"), Ok(None)));
        assert!(matches!(add(options::PROVIDER_COMMAND.key, "true"), Err(ProvisioningError::Limits(_))));
        assert!(matches!(add(options::PROVIDER_DEPLOYMENT.key, "workers"), Err(ProvisioningError::TwoProviders)));
    }
}
