//! Starts and releases TaskManagers: a task of the leader that passes the ResourceManager's targets to a provider.
//!
//! The decisions are in `perennial_coordination::provisioning`. A target is an absolute number, so applying it again is harmless,
//! and a new leader needs nothing from the previous one.

mod command;
mod driver;
#[cfg(feature = "kubernetes")]
mod kubernetes;

use async_trait::async_trait;
use perennial_coordination::provisioning::{LimitsError, Policy, Target};
use perennial_types::Configuration;
use perennial_types::config::options;

use self::command::ShellCommand;
pub(crate) use self::driver::run;
#[cfg(feature = "kubernetes")]
use self::kubernetes::Kubernetes;

/// Starts and stops TaskManagers.
#[async_trait]
pub(crate) trait Provider: Send {
    /// Carries out a target within a deadline, without waiting for TaskManagers to register.
    async fn apply(&mut self, target: &Target) -> Outcome;
}

pub(crate) struct Outcome {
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

    pub(crate) fn provider(&self) -> Box<dyn Provider> {
        match self.provider.clone() {
            #[cfg(feature = "kubernetes")]
            ProviderConfig::Kubernetes { deployment } => Box::new(Kubernetes::new(deployment)),
            ProviderConfig::Command(command) => Box::new(command),
        }
    }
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
