//! What the autoscaler has decided for a job. Its rule is in the crate `perennial-diagnosis`.

use serde::{Deserialize, Serialize};

/// The autoscaler of one job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Autoscaling {
    /// The result of the latest evaluation; `None` if no autoscaler runs for the job.
    pub current: Option<ScalingDecision>,
    /// Rescales, recommendations and withheld scale-ups, newest first.
    pub decisions: Vec<ScalingDecision>,
}

/// One decision of the autoscaler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ScalingDecision {
    /// When it was made, in milliseconds of the Unix epoch.
    pub at_ms: u64,
    /// A word for programs, such as `scale-up` or `skewed-key`.
    pub kind: String,
    /// What was decided and why, for people.
    pub reason: String,
}

impl ScalingDecision {
    /// A decision.
    pub fn new(at_ms: u64, kind: &str, reason: String) -> Self {
        Self { at_ms, kind: kind.to_owned(), reason }
    }
}
