//! The plans of earlier SQL planners, which the state in older savepoints needs.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::PlanRequest;
use crate::config::options::PIPELINE_SQL_QUERY_TIME;

/// A plan that a SQL job gets only with a job argument or an option. It is displayed as that argument in backticks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OlderPlan {
    /// The plan of the planner's first version.
    FirstPlanner,
    /// The plan of the planner's second version.
    SecondPlanner,
    /// A plan in which `TO_TIMESTAMP_LTZ` parses only milliseconds.
    TruncatedTimes,
    /// The plan in the time zone of the state, for a script that sets none.
    TimeZone(String),
    /// The plan of a batch query with the current time of the state, in milliseconds since 1970.
    QueryTime(i64),
}

impl OlderPlan {
    /// The flag and the value of the job argument that selects the plan.
    fn argument(&self) -> [String; 2] {
        let argument = match self {
            Self::FirstPlanner => ["--planner", "1"],
            Self::SecondPlanner => ["--planner", "2"],
            Self::TruncatedTimes => ["--parsed-time-digits", "3"],
            Self::TimeZone(zone) => ["--time-zone", zone],
            Self::QueryTime(millis) => ["-D", &format!("{}={millis}", PIPELINE_SQL_QUERY_TIME.key)],
        };
        argument.map(str::to_owned)
    }

    /// The request that gives this plan; `None` if `request` has the argument already, so that planning again ends.
    pub fn request(self, request: &PlanRequest) -> Option<PlanRequest> {
        if let Self::QueryTime(millis) = self {
            let mut timed = request.clone();
            timed.config.insert(PIPELINE_SQL_QUERY_TIME.key.to_owned(), millis.to_string());
            return (timed != *request).then_some(timed);
        }
        let argument = self.argument();
        let [flag, _] = &argument;
        (!request.args.contains(flag))
            .then(|| PlanRequest { args: [&request.args[..], &argument].concat(), ..request.clone() })
    }
}

impl fmt::Display for OlderPlan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [flag, value] = self.argument();
        write!(formatter, "`{flag} {value}`")
    }
}
