//! Flink's `FetchResultsResponseBody`.

use perennial_client::sql::{Ending, Output, SessionResponse};
use perennial_types::JobId;
use perennial_types::sql_result::Page;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::answer::Refusal;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Fetched {
    result_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    is_query_result: Option<bool>,
    #[serde(rename = "jobID", skip_serializing_if = "Option::is_none")]
    job: Option<JobId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_kind: Option<&'static str>,
    /// Raw, so that decimals keep all their digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    results: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_result_uri: Option<String>,
}

pub(super) fn output(ending: Ending) -> Result<Output, Refusal> {
    match ending {
        Ending::Finished(output) => Ok(output),
        Ending::Failed(message) => Err(Refusal::bad_request(message)),
        Ending::Canceled => Err(Refusal::bad_request("the operation was cancelled")),
    }
}

/// `uri` gives the address of a token.
pub(super) fn fetched(
    response: SessionResponse,
    token: u64,
    format: String,
    uri: &dyn Fn(u64) -> String,
) -> Result<Fetched, Refusal> {
    let is_query = matches!(response, SessionResponse::Page { .. });
    let mut kind = "SUCCESS_WITH_CONTENT";
    let (job, columns, page) = match response {
        SessionResponse::Page { job, columns, page } => (Some(job), columns, page),
        SessionResponse::Ended(ending) => {
            let mut output = output(ending)?;
            if output.columns.is_empty() {
                (kind, output) = ("SUCCESS", Output::column("result", vec!["OK".to_owned()]));
            }
            let text = json!({ "type": "VARCHAR", "nullable": true, "length": i32::MAX });
            let columns =
                output.columns.iter().map(|name| json!({ "name": name, "logicalType": text, "comment": null }));
            let rows = Value::from_iter(output.rows.iter().map(|fields| json!({ "kind": "INSERT", "fields": fields })));
            (
                output.job,
                Value::from_iter(columns).to_string(),
                if token == 0 { Page::Rows(rows.to_string()) } else { Page::End },
            )
        }
        _ => return Ok(Fetched { result_type: "NOT_READY", next_result_uri: Some(uri(token)), ..Fetched::default() }),
    };
    let (result_type, data, next) = match &page {
        Page::Empty => ("PAYLOAD", "[]", Some(token)),
        Page::Rows(rows) => ("PAYLOAD", rows.as_str(), token.checked_add(1)),
        Page::End => ("EOS", "[]", None),
        Page::Refused(reason) => return Err(Refusal::bad_request(reason)),
    };
    let results = RawValue::from_string(format!(r#"{{"columns":{columns},"rowFormat":"{format}","data":{data}}}"#));
    let results =
        Some(results.map_err(|error| Refusal::bad_request(format!("the result is not valid JSON: {error}")))?);
    Ok(Fetched {
        result_type,
        is_query_result: Some(is_query),
        job,
        result_kind: Some(kind),
        results,
        next_result_uri: next.map(uri),
    })
}
