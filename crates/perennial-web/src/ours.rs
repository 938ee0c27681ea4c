//! `/cluster/…`: jobs and TaskManagers with what Flink's answers have no field for.
//!
//! Each is Flink's answer with fields of ours added: Flink's own clients refuse fields they do not know, so these have
//! paths of their own.

use axum::Json;
use axum::extract::{Path, Query, State};
use perennial_client::query::{Autoscaling, KeptCheckpoint};
use perennial_client::rest::{Job, JobLine, TaskManager};
use perennial_client::{Ask, query};
use serde::Serialize;

use crate::answer::{Answer, Parameters, Refusal, job_id};
use crate::job::Jobs;
use crate::taskmanager::{TaskManagers, find};
use crate::{Shared, read};

pub(crate) async fn jobs(State(web): Shared, Query(parameters): Parameters) -> Result<Answer<Jobs<JobLine>>, Refusal> {
    Ok(read::jobs(&*web.gateway, &parameters).await?.answer(|jobs| Jobs::new(jobs, JobLine::with_ours)))
}

pub(crate) async fn job(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<Answer<Job>, Refusal> {
    Ok(read::job(&*web.gateway, &id, &parameters).await?.answer(Job::with_ours))
}

pub(crate) async fn autoscaling(State(web): Shared, Path(id): Path<String>) -> Result<Json<Autoscaling>, Refusal> {
    let job = job_id(&id)?;
    web.gateway.autoscaling(job).await?.map(Json).ok_or_else(|| Refusal::no_such_job(job))
}

#[derive(Debug, Serialize)]
pub(crate) struct KeptCheckpoints {
    checkpoints: Vec<KeptCheckpoint>,
}

pub(crate) async fn kept_checkpoints(
    State(web): Shared,
    Path(id): Path<String>,
) -> Result<Json<KeptCheckpoints>, Refusal> {
    let job = job_id(&id)?;
    let kept = web.gateway.ask(query::KeptCheckpoints(job)).await?.ok_or_else(|| Refusal::no_such_job(job))?;
    Ok(Json(KeptCheckpoints { checkpoints: kept }))
}

pub(crate) async fn taskmanagers(State(web): Shared) -> Result<Json<TaskManagers>, Refusal> {
    let all = web.gateway.ask(query::TaskManagers).await?;
    Ok(Json(TaskManagers::new(&all, |one| TaskManager::from(one).with_ours(one))))
}

pub(crate) async fn taskmanager(State(web): Shared, Path(id): Path<String>) -> Result<Json<TaskManager>, Refusal> {
    let found = find(&*web.gateway, &id).await?;
    Ok(Json(TaskManager::with_details(&found).with_ours(&found)))
}
