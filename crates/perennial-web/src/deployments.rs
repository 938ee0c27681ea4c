//! `/cluster/deployments`: the status of what `perennial deploy` has created.

use axum::Json;
use axum::extract::{Path, State};
use perennial_types::deployment::DeploymentStatus;
use serde::Serialize;

use crate::Shared;
use crate::answer::Refusal;

#[derive(Debug, Serialize)]
pub(crate) struct Deployments {
    deployments: Vec<DeploymentStatus>,
}

pub(crate) async fn list(State(web): Shared) -> Result<Json<Deployments>, Refusal> {
    Ok(Json(Deployments { deployments: web.gateway.deployments().await? }))
}

pub(crate) async fn one(State(web): Shared, Path(name): Path<String>) -> Result<Json<DeploymentStatus>, Refusal> {
    let found = web.gateway.deployments().await?.into_iter().find(|status| status.name == name);
    found.map(Json).ok_or_else(|| Refusal::not_found(format!("deployment `{name}` does not exist")))
}
