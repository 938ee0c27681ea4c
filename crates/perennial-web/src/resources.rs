//! `/jobs/:id/resource-requirements`: the parallelism of a job's vertices, as Flink's adaptive scheduler shows and takes it.
//!
//! A job runs at the upper bounds. While there are too few slots for them it runs as before, so a lower bound is only checked.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use perennial_client::{Ask, JobDetails, RescaleJobError, query};
use perennial_types::{JobGraph, Parallelism, RequestId, VertexId};
use serde::{Deserialize, Serialize};

use crate::answer::{Answer, Done, Parameters, Refusal, job_id};
use crate::{Shared, read};

/// What is wanted of every vertex.
type Requirements = BTreeMap<VertexId, Vertex>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Vertex {
    parallelism: Bounds,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Bounds {
    lower_bound: u32,
    upper_bound: u32,
}

impl From<RescaleJobError> for Refusal {
    fn from(error: RescaleJobError) -> Self {
        let status = match &error {
            RescaleJobError::UnknownJob { job } => return Self::no_such_job(*job),
            RescaleJobError::AlreadyEnded { .. } => StatusCode::CONFLICT,
            RescaleJobError::Refused { .. } => StatusCode::BAD_REQUEST,
            RescaleJobError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}

pub(crate) async fn show(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<Answer<Requirements>, Refusal> {
    Ok(read::job(&*web.gateway, &id, &parameters).await?.answer(requirements))
}

/// What a job has, or is about to have.
fn requirements(job: &JobDetails) -> Requirements {
    let mut graph = job.graph.clone();
    if let Some(wish) = job.summary.pending_rescale(job.rescale.as_ref()) {
        graph.set_parallelism(&wish.wanted);
    }
    let of = |(id, upper_bound)| (id, Vertex { parallelism: Bounds { lower_bound: 1, upper_bound } });
    graph.parallelism().into_iter().map(of).collect()
}

/// Rescales a job. Answered when the wish is recorded, as in Flink.
pub(crate) async fn want(State(web): Shared, Path(id): Path<String>, body: Bytes) -> Result<Json<Done>, Refusal> {
    let job = job_id(&id)?;
    let bad = |text: String| Refusal::new(StatusCode::BAD_REQUEST, text);
    let wanted: Requirements = serde_json::from_slice(&body).map_err(|error| {
        bad(format!(
            "the body is not a map from vertex id to {{parallelism: {{lowerBound, upperBound}}}}, with bounds of at \
             least 1: {error}"
        ))
    })?;
    let graph = web.gateway.ask(query::Job(job)).await?.ok_or_else(|| Refusal::no_such_job(job))?.graph;
    let wanted = upper_bounds(&graph, wanted).map_err(bad)?;
    web.gateway.rescale_job(job, RequestId::random(), Parallelism::Vertices(wanted)).await?;
    Ok(Json(Done {}))
}

/// The upper bounds, if every vertex has sensible ones. Flink's `JobResourceRequirements.validate`.
fn upper_bounds(graph: &JobGraph, wanted: Requirements) -> Result<BTreeMap<VertexId, u32>, String> {
    if let Some(missing) = graph.vertices.iter().find(|vertex| !wanted.contains_key(&vertex.id)) {
        return Err(format!("the request body has no entry for vertex {} (`{}`)", missing.id, missing.name));
    }
    let bound = |(id, Vertex { parallelism: Bounds { lower_bound, upper_bound } }): (VertexId, Vertex)| {
        if lower_bound == 0 || lower_bound > upper_bound {
            let text = format!(
                "vertex {id}: the lower bound {lower_bound} and the upper bound {upper_bound} are not a valid range \
                 of parallelism; expected 1 <= lowerBound <= upperBound"
            );
            return Err(text);
        }
        Ok((id, upper_bound))
    };
    wanted.into_iter().map(bound).collect()
}
