//! What can be asked of a cluster.
//!
//! A question is a value with the type of its answer. A member passes a question on without knowing which one it is.
//! A new question is declared in [`request`](super::request).

mod activity;
mod autoscaling;
mod explain;
mod health;
mod history;
mod leaders;
mod load;
mod outages;
mod overview;
mod retained;
mod stored;

use std::collections::BTreeMap;

use perennial_types::{
    CheckpointId, CheckpointMetadata, CheckpointStatistics, ExceptionEntry, JobId, RequestId, TaskManagerId, VertexId,
};
use serde::{Deserialize, Serialize};

use super::{
    ClusterStatus, DispatcherGateway, JobDetails, JobSummary, LeadershipSummary, SnapshotOperation, Stale, StateAge,
    TaskManagerSummary, Unavailable,
};
use crate::group::Node;
use crate::taskmanager::{Finding, Inquiry};

pub use activity::{JobActivity, RunningTask};
pub use autoscaling::{Autoscaling, ScalingDecision};
pub use explain::{Cause, Explanation};
pub use health::{ClusterHealth, MemberHealth, Reason, ReasonKind, Setpoint, Verdict};
pub use history::CheckpointHistory;
pub use leaders::LeaderChange;
pub use load::{Load, StateSize};
pub use outages::{LeaderContact, OutageEvent, Outages, QuorumLoss, TaskManagerLoss};
pub use overview::{AttemptOverview, Executions, JobOverview, TaskOverview};
pub use retained::{RetainedSnapshot, RetainedSnapshots, SnapshotOwner};
pub use stored::{StoredAt, StoredFiles};

/// A checkpoint or savepoint whose files are there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct KeptCheckpoint {
    /// Its number.
    pub id: CheckpointId,
    /// Whether a user asked for it, and owns it.
    pub savepoint: bool,
    /// When it was complete, in milliseconds of the Unix epoch.
    pub at_ms: u64,
    /// Bytes of its files.
    pub bytes: u64,
    /// Its directory, as `perennial run -s` takes it.
    pub location: String,
}

/// A question, with the type of its answer.
pub trait Question: Into<Query> + Send {
    /// What it is answered with.
    type Answer: Send;

    /// Its answer among those of all questions; `None` if this answers another one.
    fn read(answer: Answer) -> Option<Self::Answer>;
}

/// Declares questions: each is a type, and a variant of [`Query`] and of [`Answer`].
///
/// The first group travels in protobuf messages of its own, and the second as JSON.
macro_rules! questions {
    (
        messages { $($(#[$about:meta])* $name:ident $(($($part:ty),+))? -> $answer:ty;)* }
        json { $($(#[$json_about:meta])* $json_name:ident $(($($json_part:ty),+))? -> $json_answer:ty;)* }
    ) => {
        $(
            $(#[$about])*
            #[derive(Debug, Clone, PartialEq)]
            pub struct $name $(($(pub $part),+))?;
            question!($name -> $answer);
        )*
        $(
            $(#[$json_about])*
            #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
            pub struct $json_name $(($(pub $json_part),+))?;
            question!($json_name -> $json_answer);
        )*

        /// Any question.
        #[derive(Debug, Clone, PartialEq)]
        #[expect(missing_docs, reason = "each variant holds a type that has them")]
        pub enum Query {
            $($name($name),)*
            $($json_name($json_name),)*
        }

        /// The answer to the question of the same name.
        #[derive(Debug, Clone, PartialEq)]
        #[expect(missing_docs, reason = "each variant answers a type that has them")]
        pub enum Answer {
            $($name($answer),)*
            $($json_name($json_answer),)*
        }

        impl Query {
            pub(super) fn name(&self) -> &'static str {
                match self {
                    $(Self::$name(_) => stringify!($name),)*
                    $(Self::$json_name(_) => stringify!($json_name),)*
                }
            }

            pub(super) fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
                match self {
                    $(Self::$name(_) => Err(serde::ser::Error::custom(
                        "internal error: this query is encoded as protobuf, not as JSON"
                    )),)*
                    $(Self::$json_name(asked) => serde_json::to_vec(asked),)*
                }
            }

            /// `None` if no question of this name travels as JSON.
            pub(super) fn from_json(name: &str, asked: &[u8]) -> Option<Result<Self, serde_json::Error>> {
                match name {
                    $(stringify!($json_name) => Some(serde_json::from_slice(asked).map(Self::$json_name)),)*
                    _ => None,
                }
            }
        }

        impl Answer {
            pub(super) fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
                match self {
                    $(Self::$name(_) => Err(serde::ser::Error::custom(
                        "internal error: this query is encoded as protobuf, not as JSON"
                    )),)*
                    $(Self::$json_name(answer) => serde_json::to_vec(answer),)*
                }
            }

            /// The answer to the question of this name.
            pub(super) fn from_json(name: &str, answer: &[u8]) -> Result<Self, serde_json::Error> {
                match name {
                    $(stringify!($json_name) => serde_json::from_slice(answer).map(Self::$json_name),)*
                    _ => Err(serde::de::Error::custom(format!("this version of Perennial does not support the request `{name}`"))),
                }
            }
        }
    };
}

macro_rules! question {
    ($name:ident -> $answer:ty) => {
        impl From<$name> for Query {
            fn from(question: $name) -> Self {
                Self::$name(question)
            }
        }

        impl Question for $name {
            type Answer = $answer;

            fn read(answer: Answer) -> Option<$answer> {
                if let Answer::$name(answer) = answer { Some(answer) } else { None }
            }
        }
    };
}

questions! {
    messages {
        /// Running and ended jobs, in no particular order.
        Jobs -> Vec<JobSummary>;
        /// One job; `None` when there is no such job.
        Job(JobId) -> Option<JobDetails>;
        /// What has failed of one job, newest first; `None` when there is no such job.
        Exceptions(JobId) -> Option<Vec<ExceptionEntry>>;
        /// What is known of one job's checkpoints; `None` when there is no such job.
        Checkpoints(JobId) -> Option<CheckpointStatistics>;
        /// How far a savepoint, a stop or a checkpoint is; `None` when there is no such job, or nobody has asked for this.
        Snapshot(JobId, RequestId) -> Option<SnapshotOperation>;
        /// Registered TaskManagers.
        TaskManagers -> Vec<TaskManagerSummary>;
        /// What the process of a JobManager or TaskManager says of itself; `None` when none of this name is there.
        Inspect(Node, Inquiry) -> Option<Finding>;
        /// Running and ended jobs as the asked member has applied them, with or without a leader. It may be behind.
        AppliedJobs -> Stale<Vec<JobSummary>>;
        /// One job as the asked member has applied it, with or without a leader.
        AppliedJob(JobId) -> Stale<Option<JobDetails>>;
        /// The JobManager group as the asked member sees it. Answered by that member itself, with or without a leader.
        Cluster -> ClusterStatus;
        /// The newest leaderships and how they began, newest first. Answered by the asked member from what it has applied.
        Leaderships -> Vec<LeadershipSummary>;
    }
    json {
        /// Checkpoints and savepoints from which a job can be started now, newest first; `None` when there is no such job.
        KeptCheckpoints(JobId) -> Option<Vec<KeptCheckpoint>>;
        /// What a checkpoint or savepoint consists of that the cluster keeps at this location; `None` when there is none.
        Metadata(String) -> Option<CheckpointMetadata>;
        /// One job summed up by vertex, with the subtasks of this one; `None` when there is no such job.
        Overview(JobId, Option<VertexId>) -> Option<JobOverview>;
        /// What holds one job up; `None` when there is no such job.
        Explain(JobId) -> Option<Explanation>;
        /// What the jobs do that have not ended.
        Activity -> BTreeMap<JobId, JobActivity>;
        /// The subtasks that run on a TaskManager.
        Tasks(TaskManagerId) -> Vec<RunningTask>;
        /// One job's checkpoints, with the subtasks of this one; `None` when there is no such job.
        History(JobId, Option<CheckpointId>) -> Option<CheckpointHistory>;
        /// The files of checkpoints that the JobManagers keep; `None` until the leader has counted them.
        Stored -> Option<StoredFiles>;
        /// Who has begun to lead while this job lived, the oldest first. Answered by the asked member from what it has applied.
        Leaders(JobId) -> Vec<LeaderChange>;
    }
}

/// Asks a gateway, and gives the answer its type.
pub trait Ask: DispatcherGateway {
    /// Asks this.
    fn ask<Q: Question>(&self, question: Q) -> impl Future<Output = Result<Q::Answer, Unavailable>> + Send {
        let answer = self.answer(question.into());
        async move {
            let other = || Unavailable::Unreachable {
                reason: "internal error: the response belongs to a different query".to_owned(),
            };
            Q::read(answer.await?).ok_or_else(other)
        }
    }
}

impl<G: DispatcherGateway + ?Sized> Ask for G {}

/// The newest answer that can be had: the leader's, or without a leader what the asked member has applied, with its age.
pub async fn newest<T>(
    of_leader: impl Future<Output = Result<T, Unavailable>>,
    applied: impl Future<Output = Result<Stale<T>, Unavailable>>,
) -> Result<(T, Option<StateAge>), Unavailable> {
    match of_leader.await {
        Ok(value) => Ok((value, None)),
        Err(Unavailable::NoLeader { .. } | Unavailable::Unreachable { .. }) => {
            applied.await.map(|Stale { value, age }| (value, Some(age)))
        }
        Err(error) => Err(error),
    }
}
