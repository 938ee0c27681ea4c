//! The history server as the web UI asks it: like a cluster whose jobs have all ended, and in which nothing can be changed.

use std::sync::{Arc, PoisonError};

use async_trait::async_trait;
use perennial_client::query::CheckpointHistory;
use perennial_client::request::{AnyRequest, AnyResponse};
use perennial_client::{
    Answer, ChangedMember, DispatcherGateway, GroupError, GroupGateway, Instruction, LeaderTransfer, LeaseStep,
    MemberChange, Node, Place, Query, RequestError, SnapshotContent, Unavailable, query,
};
use perennial_types::{JobId, RequestId};

use super::History;
use crate::archive::JobRecord;

fn refused() -> Unavailable {
    Unavailable::NoLeader {
        reason: "this request needs a running cluster, but a history server serves only archives of ended jobs"
            .to_owned(),
    }
}

impl History {
    /// What is kept of a job. A page asks several questions about one, and again while somebody looks, so the last one stays in memory.
    async fn record(self: Arc<Self>, job: JobId) -> Option<Arc<JobRecord>> {
        if !self.listed.read().unwrap_or_else(PoisonError::into_inner).contains_key(&job) {
            return None;
        }
        let read = move || {
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            if last.as_ref().is_none_or(|(known, _)| *known != job) {
                *last = (self.open)(job).ok().and_then(|archive| Some((job, Arc::new(archive.record(job)?))));
            }
            last.as_ref().map(|(_, record)| Arc::clone(record))
        };
        perennial_base::spawn_blocking(read).await.ok().flatten()
    }
}

/// The archives, as [`DispatcherGateway`] and [`GroupGateway`].
pub struct HistoryGateway(pub Arc<History>);

#[async_trait]
impl DispatcherGateway for HistoryGateway {
    async fn dispatch(&self, request: AnyRequest) -> Result<AnyResponse, RequestError> {
        let query = match request {
            AnyRequest::Query(query) => query,
            AnyRequest::Autoscaling(_) => return Ok(AnyResponse::Autoscaling(None)),
            _ => return Err(refused().into()),
        };
        let record = |job| Arc::clone(&self.0).record(job);
        let answer = match query {
            Query::Jobs(_) => Answer::Jobs(self.0.summaries()),
            Query::Activity(_) => Answer::Activity(Default::default()),
            Query::Overview(query::Overview(job, vertex)) => {
                Answer::Overview(record(job).await.map(|it| it.with_subtasks(vertex)))
            }
            Query::History(query::History(job, chosen)) => {
                Answer::History(record(job).await.map(|it| CheckpointHistory::new(&it.checkpoints, chosen)))
            }
            Query::Exceptions(query::Exceptions(job)) => {
                Answer::Exceptions(record(job).await.map(|it| it.exceptions.clone()))
            }
            Query::Leaders(query::Leaders(job)) => {
                Answer::Leaders(record(job).await.map(|it| it.leaders.clone()).unwrap_or_default())
            }
            _ => return Err(refused().into()),
        };
        Ok(AnyResponse::Query(Box::new(answer)))
    }
}

#[async_trait]
impl GroupGateway for HistoryGateway {
    async fn shut_down(&self) -> Result<(), GroupError> {
        Err(refused().into())
    }

    async fn transfer_leader(&self, _: Option<String>) -> Result<LeaderTransfer, GroupError> {
        Err(refused().into())
    }

    async fn change_member(&self, _: MemberChange) -> Result<ChangedMember, GroupError> {
        Err(refused().into())
    }

    async fn find_place(&self, _: String) -> Result<Option<Place>, GroupError> {
        Err(refused().into())
    }

    async fn lease_files(&self, _: RequestId, _: LeaseStep) -> Result<(), GroupError> {
        Err(refused().into())
    }

    async fn instruct(&self, _: Node, _: Instruction) -> Result<(), GroupError> {
        Err(refused().into())
    }

    async fn save_snapshot(&self) -> Result<SnapshotContent, GroupError> {
        Err(refused().into())
    }
}
