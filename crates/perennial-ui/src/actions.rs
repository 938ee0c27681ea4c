//! What the buttons do: forms that are posted, answered by a redirect to the page they came from.

mod cluster;
mod deployments;
mod jobs;
mod logs;
mod sql;
mod submit;

use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{Render, html};

use crate::context::{Context, Reader};
use crate::{Ui, layout, link};

pub(crate) fn routes() -> Router<Arc<Ui>> {
    Router::new()
        .merge(jobs::routes())
        .merge(deployments::routes())
        .merge(submit::routes())
        .merge(cluster::routes())
        .merge(logs::routes())
        .merge(sql::routes())
}

/// Why something was not done, with the way back to this page.
fn refused(ui: &Ui, reader: &Reader, status: StatusCode, reason: impl Render, back: &str) -> Response {
    let context = Context::new(ui, reader);
    let main = html! {
        p.note.bad { (reason) }
        p { a.button href=(link::below(back)) { (context.text("Back", "返回")) } }
    };
    (status, layout::bare(&context, context.text("Request failed", "未執行"), &main)).into_response()
}
