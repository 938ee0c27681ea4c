//! Passes the editor's requests to the SQL gateway, because the token's cookie is valid only below `/ui`.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use serde::Deserialize;

use crate::{Shared, Ui};

pub(super) fn routes() -> Router<Arc<Ui>> {
    Router::new().route("/ui/sql/gateway", post(forward))
}

#[derive(Deserialize)]
struct Target {
    method: String,
    /// What follows `/sessions`.
    path: String,
}

async fn forward(State(ui): Shared, Query(target): Query<Target>, mut request: Request) -> Response {
    // The inner routes check no role, and only the gateway has any below `/v2`.
    let (Ok(method), Ok(uri)) = (target.method.parse(), format!("/v2/sessions{}", target.path).parse()) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    (*request.method_mut(), *request.uri_mut()) = (method, uri);
    ui.rest.call(request).await
}
