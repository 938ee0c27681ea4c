//! The plans of earlier SQL planners, which the state in older savepoints needs.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A plan that a SQL job gets only with a job argument.
///
/// It is displayed as that argument in backticks. **This spelling is a wire format:** clients up to release 0.1.5 search a leader's refusal
/// for it, and leaders up to that release report the plan in no other way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OlderPlan {
    /// The plan of the planner's first version.
    FirstPlanner,
    /// A plan in which `TO_TIMESTAMP_LTZ` parses only milliseconds.
    TruncatedTimes,
}

impl OlderPlan {
    /// The flag and the value of the job argument that selects the plan.
    pub fn argument(self) -> [&'static str; 2] {
        match self {
            Self::FirstPlanner => ["--planner", "1"],
            Self::TruncatedTimes => ["--parsed-time-digits", "3"],
        }
    }

    /// Decodes the refusal of a leader up to release 0.1.5.
    pub fn from_released_refusal(refusal: &str) -> Option<Self> {
        [Self::FirstPlanner, Self::TruncatedTimes].into_iter().find(|plan| refusal.contains(&plan.to_string()))
    }
}

impl fmt::Display for OlderPlan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [flag, value] = self.argument();
        write!(formatter, "`{flag} {value}`")
    }
}
