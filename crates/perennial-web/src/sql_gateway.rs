//! The REST API of Flink's SQL gateway. The leader has the sessions, so every JobManager answers every request.

mod result;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::NestedPathRejection;
use axum::extract::{FromRequestParts, NestedPath, Path, Query};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use perennial_base::Sha256;
use perennial_client::request::{SendRequest, SqlSession};
use perennial_client::sql::{Ending, SessionAction, SessionRequest, SessionResponse, Statement};
use perennial_client::{ErrorCode, RequestError, Unavailable};
use perennial_security::{Role, TokenEntry};
use perennial_types::config::{Origin, shown};
use perennial_types::{Configuration, RequestId};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::Web;
use crate::answer::{Done, Parameters, Refusal, part, uuid};

/// Flink's clients use the highest version that both sides have. All are served alike.
pub(crate) const LATER_VERSIONS: [&str; 3] = ["/v2", "/v3", "/v4"];

/// Flink's clients do not retry, so a request waits this long for the next leader. A proxy usually waits for 60 s.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// With this key in `executionConfig`, the statement is a script that is only explained.
const DRY_RUN: &str = "sql-gateway.dry-run";

/// Equal statements of one session that have the same value in this header are one operation.
const IDEMPOTENCY_KEY: &str = "idempotency-key";

type Options = BTreeMap<String, String>;

/// The caller, and the handles in the request's path.
pub(crate) struct Call {
    web: Arc<Web>,
    token: Option<TokenEntry>,
    /// New ones where the path has none.
    session: RequestId,
    operation: RequestId,
    idempotency_key: Option<HeaderValue>,
}

impl FromRequestParts<Arc<Web>> for Call {
    type Rejection = Refusal;

    async fn from_request_parts(request: &mut Parts, web: &Arc<Web>) -> Result<Self, Refusal> {
        let path = Path::<Options>::from_request_parts(request, web).await;
        let Path(path) = path.map_err(|error| Refusal::bad_request(error.body_text()))?;
        let handle = |name| path.get(name).map_or(Ok(RequestId::random()), |text| part(name, &text.replace('-', "")));
        let (web, token) = (Arc::clone(web), request.extensions.get().cloned());
        let idempotency_key = request.headers.get(IDEMPOTENCY_KEY).cloned();
        Ok(Self { web, token, session: handle("session")?, operation: handle("operation")?, idempotency_key })
    }
}

/// A client must not choose the handle itself: closing an operation cancels the job that has its id. The request's
/// body is part of the handle, so that a reused key cannot answer one statement with the result of another.
fn operation_of(session: RequestId, key: &[u8], body: &[u8]) -> RequestId {
    let digest = Sha256::digest(&[session.as_bytes().as_slice(), &Sha256::digest(key), body].concat());
    RequestId::from_bytes(digest.first_chunk().copied().unwrap_or_default())
}

impl Call {
    async fn send(&self, action: SessionAction) -> Result<SessionResponse, Refusal> {
        let owner = self.token.as_ref().map(|token| token.name.clone()).unwrap_or_default();
        let request = SqlSession(Box::new(SessionRequest { session: self.session, owner, action }));
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.web.gateway.request(request.clone()).await {
                Err(RequestError::Unavailable(error))
                    if !matches!(error, Unavailable::NoRoom { .. }) && Instant::now() < deadline =>
                {
                    sleep(RETRY_INTERVAL).await;
                }
                response => return response.map_err(refusal),
            }
        }
    }

    fn is_viewer(&self) -> bool {
        self.token.as_ref().is_some_and(|token| token.role < Role::Submitter)
    }

    /// Why the caller may only list and describe, if so.
    fn restriction(&self) -> Option<&'static str> {
        let disabled =
            (!self.web.features.web_submit).then_some("running SQL through REST is disabled (web.submit.enable)");
        disabled
            .or(self.is_viewer().then_some("this token has the role viewer; this statement needs the role submitter"))
    }

    async fn execute(&mut self, body: &[u8]) -> Result<(), Refusal> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Body {
            statement: String,
            execution_timeout: Option<i64>,
            execution_config: Option<Options>,
        }
        if let Some(key) = &self.idempotency_key {
            self.operation = operation_of(self.session, key.as_bytes(), body);
        }
        let body: Body = parse(body, r#"{"statement": "…"}"#)?;
        if body.execution_timeout > Some(0) {
            return Err(Refusal::bad_request(
                "executionTimeout is not supported (nor is it in Flink); cancel an operation that runs too long",
            ));
        }
        let options = body.execution_config.unwrap_or_default();
        let is_dry_run = options.get(DRY_RUN).is_some_and(|value| !value.eq_ignore_ascii_case("false"));
        let restriction = self.restriction().map(str::to_owned);
        let statement = Statement { text: body.statement, options: known(options)?, restriction, is_dry_run };
        self.send(SessionAction::Execute(self.operation, statement)).await.map(drop)
    }
}

fn refusal(error: RequestError) -> Refusal {
    let status = match &error {
        RequestError::Refused { code: ErrorCode::NotFound, .. } => StatusCode::NOT_FOUND,
        RequestError::Refused { code: ErrorCode::Limit, .. } => StatusCode::TOO_MANY_REQUESTS,
        RequestError::Refused { .. } => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Refusal::new(status, error.to_string())
}

/// The parser's message is left out, because it may quote a password.
fn parse<T: DeserializeOwned>(body: &[u8], example: &str) -> Result<T, Refusal> {
    serde_json::from_slice(if body.is_empty() { b"{}" } else { body }).map_err(|error| {
        Refusal::bad_request(format!(
            "the request body is invalid at line {}, column {}; expected JSON like {example}",
            error.line(),
            error.column()
        ))
    })
}

/// Options of one request. Flink has about a thousand in all.
const OPTIONS_MAX: usize = 2000;

/// The options of SQL and of jobs. Flink's clients send their whole configuration, including the password of a JDBC connection.
fn known(options: Options) -> Result<Options, Refusal> {
    if options.len() > OPTIONS_MAX {
        return Err(Refusal::bad_request(format!(
            "the request has {} options, but the limit is {OPTIONS_MAX}",
            options.len()
        )));
    }
    let origin = Origin::Flag("the request".to_owned());
    let checked = options.keys().try_for_each(|key| perennial_config::check_spelling(key, &origin));
    checked.map_err(|error| Refusal::bad_request(error.to_string()))?;
    let mut kept = Options::new();
    for (key, value) in options.into_iter().filter(|(key, _)| shown(key, "-") == "-") {
        if key.starts_with("table.") || key.starts_with("sql-client.") || key == "execution.runtime-mode" {
            kept.insert(key, value);
        } else if let Some((key, value)) = perennial_config::translated(&key, &value) {
            let mut config = Configuration::new();
            config.set(key, &value, origin.clone()).map_err(|error| Refusal::bad_request(error.to_string()))?;
            kept.extend(config.of_jobs());
        }
    }
    Ok(kept)
}

pub(crate) async fn versions() -> Json<Value> {
    Json(json!({ "versions": ["V1", "V2", "V3", "V4"] }))
}

pub(crate) async fn info() -> Json<Value> {
    Json(json!({ "productName": "Perennial", "version": perennial_base::version::NUMBER }))
}

pub(crate) async fn open(call: Call, body: Bytes) -> Result<Json<Value>, Refusal> {
    #[derive(Deserialize)]
    struct Body {
        properties: Option<Options>,
    }
    let Body { properties } = parse(&body, r#"{"properties": {"key": "value"}}"#)?;
    call.send(SessionAction::Open {
        properties: known(properties.unwrap_or_default())?,
        is_read_only: call.is_viewer(),
    })
    .await?;
    Ok(Json(json!({ "sessionHandle": uuid(call.session) })))
}

pub(crate) async fn options(call: Call) -> Result<Json<Value>, Refusal> {
    let options = if let SessionResponse::Options(options) = call.send(SessionAction::Options).await? {
        options
    } else {
        Options::new()
    };
    Ok(Json(json!({ "properties": Value::from_iter(options.iter().map(|(key, value)| (key, shown(key, value)))) })))
}

pub(crate) async fn heartbeat(call: Call) -> Result<Json<Done>, Refusal> {
    call.send(SessionAction::Options).await.map(|_| Json(Done {}))
}

pub(crate) async fn close(call: Call) -> Result<Json<Value>, Refusal> {
    call.send(SessionAction::Close).await.map(|response| status_of(&response))
}

pub(crate) async fn execute(mut call: Call, body: Bytes) -> Result<Json<Value>, Refusal> {
    call.execute(&body).await.map(|()| Json(json!({ "operationHandle": uuid(call.operation) })))
}

/// Runs a statement to its end, and discards its result.
pub(crate) async fn configure(mut call: Call, body: Bytes) -> Result<Json<Done>, Refusal> {
    call.execute(&body).await?;
    let (deadline, mut response) = (Instant::now() + TIMEOUT, SessionResponse::Running);
    while matches!(response, SessionResponse::Running) && Instant::now() < deadline {
        response = call.send(SessionAction::Fetch { operation: call.operation, token: 0, is_plain_text: true }).await?;
    }
    call.send(SessionAction::CloseOperation(call.operation)).await?;
    match response {
        SessionResponse::Ended(ending) => result::output(ending).map(|_| Json(Done {})),
        SessionResponse::Page { .. } => {
            Err(Refusal::bad_request("configure-session accepts no SELECT; send it to the `statements` endpoint"))
        }
        _ => {
            Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the statement has timed out, but may still take effect"))
        }
    }
}

pub(crate) async fn status(call: Call) -> Result<Json<Value>, Refusal> {
    call.send(SessionAction::Status(call.operation)).await.map(|response| status_of(&response))
}

pub(crate) async fn cancel(call: Call) -> Result<Json<Value>, Refusal> {
    call.send(SessionAction::Cancel(call.operation)).await.map(|response| status_of(&response))
}

pub(crate) async fn close_operation(call: Call) -> Result<Json<Value>, Refusal> {
    call.send(SessionAction::CloseOperation(call.operation)).await.map(|response| status_of(&response))
}

fn status_of(response: &SessionResponse) -> Json<Value> {
    let status = match response {
        SessionResponse::Running => "RUNNING",
        SessionResponse::Ended(Ending::Finished(_)) => "FINISHED",
        SessionResponse::Ended(Ending::Failed(_)) => "ERROR",
        SessionResponse::Ended(Ending::Canceled) => "CANCELED",
        _ => "CLOSED",
    };
    Json(json!({ "status": status }))
}

pub(crate) async fn fetch(
    call: Call,
    Path((_, _, token)): Path<(String, String, String)>,
    Query(parameters): Parameters,
    version: Result<NestedPath, NestedPathRejection>,
) -> Result<Json<result::Fetched>, Refusal> {
    let token = part("token", &token)?;
    let format = parameters.get("rowFormat").map_or("JSON".to_owned(), |format| format.to_ascii_uppercase());
    if !["JSON", "PLAIN_TEXT"].contains(&format.as_str()) {
        return Err(Refusal::bad_request("rowFormat must be JSON or PLAIN_TEXT"));
    }
    let response =
        call.send(SessionAction::Fetch { operation: call.operation, token, is_plain_text: format != "JSON" }).await?;
    let version = version.as_ref().map_or("/v1", NestedPath::as_str);
    let query = if parameters.contains_key("rowFormat") { format!("?rowFormat={format}") } else { String::new() };
    let (session, operation) = (uuid(call.session), uuid(call.operation));
    let uri = |token| format!("{version}/sessions/{session}/operations/{operation}/result/{token}{query}");
    result::fetched(response, token, format, &uri).map(Json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_options_of_sql_and_jobs_are_stored() {
        let keys = [
            "password",
            "user",
            "rest.port",
            "s3.secret-key",
            "table.a.token",
            "table.exec.state.ttl",
            "parallelism.default",
        ];
        let kept = known(keys.map(|key| (key.to_owned(), "2".to_owned())).into()).unwrap();
        assert_eq!(Vec::from_iter(kept.keys()), ["parallelism.default", "table.exec.state.ttl"]);
    }

    #[test]
    fn misspelled_options_are_refused() {
        for key in ["table.local-timezone", "execution.state-recovery.paths", "security.token"] {
            assert!(known([(key.to_owned(), "2".to_owned())].into()).is_err(), "{key}");
        }
    }

    #[test]
    fn a_request_with_too_many_options_is_refused() {
        let options = |count: usize| (0..count).map(|number| (format!("pipeline.x{number}"), "1".to_owned())).collect();
        assert!(known(options(OPTIONS_MAX)).is_ok_and(|kept| kept.is_empty()));
        assert!(known(options(OPTIONS_MAX + 1)).is_err());
    }
}
