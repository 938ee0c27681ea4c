//! Actions on deployments. The deployment's page shows their progress.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Form, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::post;
use perennial_client::{DeploymentError, RollBackDeployment};
use serde::Deserialize;

use super::refused;
use crate::context::Reader;
use crate::{Shared, Ui, link};

pub(super) fn routes() -> Router<Arc<Ui>> {
    Router::new()
        .route("/ui/deployments/{name}/rollback", post(roll_back))
        .route("/ui/deployments/{name}/abort", post(abort))
}

/// Always names the revision, so that an outdated page cannot act on another one.
#[derive(Deserialize)]
struct Target {
    revision: u64,
    #[serde(default)]
    allow_non_restored_state: bool,
}

async fn roll_back(State(ui): Shared, Path(name): Path<String>, reader: Reader, Form(to): Form<Target>) -> Response {
    let mut request = RollBackDeployment::new(&name);
    (request.revision, request.allow_non_restored_state) = (Some(to.revision), to.allow_non_restored_state);
    answer(&ui, &reader, &name, ui.gateway.roll_back_deployment(request).await.map(|_| ()))
}

async fn abort(State(ui): Shared, Path(name): Path<String>, reader: Reader, Form(target): Form<Target>) -> Response {
    answer(&ui, &reader, &name, ui.gateway.abort_deployment(name.clone(), target.revision).await)
}

fn answer(ui: &Ui, reader: &Reader, name: &str, result: Result<(), DeploymentError>) -> Response {
    let back = format!("/ui/deployments/{}", link::escape(name));
    let Err(error) = result else { return Redirect::to(&back).into_response() };
    let is_unavailable = matches!(error, DeploymentError::Unavailable(_));
    let status = if is_unavailable { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::CONFLICT };
    refused(ui, reader, status, error.to_string(), &back)
}
