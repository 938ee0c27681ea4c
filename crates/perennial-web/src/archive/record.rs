//! What the web UI shows of a job that has ended: the answers to its questions.

use std::collections::BTreeMap;

use perennial_client::query::{self, Executions, JobOverview, LeaderChange, TaskOverview};
use perennial_client::{Ask, DispatcherGateway, Unavailable};
use perennial_types::config::secret::mask_job;
use perennial_types::{CheckpointStatistics, ExceptionEntry, JobId, VertexId};
use serde::{Deserialize, Serialize};

/// A job as its leader knew it at its end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct JobRecord {
    /// Without subtasks.
    pub(crate) overview: JobOverview,
    /// The subtasks of each vertex.
    pub(crate) subtasks: Vec<(VertexId, BTreeMap<u32, TaskOverview>)>,
    pub(crate) checkpoints: CheckpointStatistics,
    /// The newest first.
    pub(crate) exceptions: Vec<ExceptionEntry>,
    pub(crate) leaders: Vec<LeaderChange>,
}

impl JobRecord {
    /// Asks for all of it; `None` when there is no such job.
    pub(super) async fn ask(dispatcher: &dyn DispatcherGateway, job: JobId) -> Result<Option<Self>, Unavailable> {
        let Some(details) = dispatcher.ask(query::Job(job)).await? else { return Ok(None) };
        let exceptions = dispatcher.ask(query::Exceptions(job)).await?.unwrap_or_default();
        let executions =
            Executions { current: &details.executions, previous: &details.previous, exceptions: &exceptions };
        let vertices = details.graph.vertices.iter();
        // An archive outlives its job, usually on shared storage.
        let mut overview = details.overview(None, &exceptions);
        mask_job(&mut overview.plan, &mut overview.graph);
        Ok(Some(Self {
            overview,
            subtasks: vertices.map(|vertex| (vertex.id, executions.subtasks(vertex.id))).collect(),
            checkpoints: dispatcher.ask(query::Checkpoints(job)).await?.unwrap_or_default(),
            leaders: dispatcher.ask(query::Leaders(job)).await?,
            exceptions,
        }))
    }

    /// The job, with the subtasks of this vertex.
    pub(crate) fn with_subtasks(&self, vertex: Option<VertexId>) -> JobOverview {
        let chosen = self.subtasks.iter().find(|(id, _)| Some(*id) == vertex);
        let subtasks = chosen.map(|(_, subtasks)| subtasks.clone()).unwrap_or_default();
        JobOverview { subtasks, ..self.overview.clone() }
    }
}
