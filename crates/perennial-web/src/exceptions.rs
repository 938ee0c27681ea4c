//! `GET /jobs/:id/exceptions`: what has failed of a job.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use perennial_client::rest::Exceptions;
use perennial_client::{Ask, query};

use crate::Shared;
use crate::answer::{Parameters, Refusal, job_id};

/// Entries shown when the request says no `maxExceptions`, as in Flink.
const ENTRIES_SHOWN: usize = 20;

pub(crate) async fn exceptions(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<Json<Exceptions>, Refusal> {
    let job = job_id(&id)?;
    let shown = entries_shown(&parameters)?;
    let entries = web.gateway.ask(query::Exceptions(job)).await?.ok_or_else(|| Refusal::no_such_job(job))?;
    // Failures have no labels here, so none has those asked for.
    let wanted = if filters_by_label(&parameters)? { &[] } else { entries.as_slice() };
    Ok(Json(Exceptions::new(entries.first().map(|newest| &newest.root), wanted, shown)))
}

fn entries_shown(parameters: &BTreeMap<String, String>) -> Result<usize, Refusal> {
    let Some(text) = parameters.get("maxExceptions") else { return Ok(ENTRIES_SHOWN) };
    // Flink declares a list of which it reads the first.
    text.split(',').next().unwrap_or_default().trim().parse().map_err(|_| {
        let text = format!("maxExceptions `{text}` is invalid: expected a number such as 10");
        Refusal::new(StatusCode::BAD_REQUEST, text)
    })
}

fn filters_by_label(parameters: &BTreeMap<String, String>) -> Result<bool, Refusal> {
    let Some(text) = parameters.get("failureLabelFilter").filter(|text| !text.is_empty()) else { return Ok(false) };
    if text.split(',').all(|label| label.split_once(':').is_some()) {
        return Ok(true);
    }
    let text = format!("failureLabelFilter `{text}` is invalid: expected key:value pairs joined by commas");
    Err(Refusal::new(StatusCode::BAD_REQUEST, text))
}
